// `sink BOOTSTRAP CONNECTOR_JSON` runs a Kafka Connect worker with that connector.
// `read TABLE_PATH` prints the rows of an Iceberg table.

import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.HashMap;
import java.util.Map;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.hadoop.HadoopTables;
import org.apache.kafka.connect.cli.ConnectDistributed;

public class IcebergApp {
  public static void main(String[] args) throws Exception {
    if (args[0].equals("read")) {
      for (var row : IcebergGenerics.read(new HadoopTables().load(args[1])).build()) {
        System.out.println(row.getField("id") + " " + row.getField("customer"));
      }
      return;
    }
    var converter = "org.apache.kafka.connect.json.JsonConverter";
    var worker = new HashMap<>(Map.of(
        "bootstrap.servers", args[1],
        "group.id", "connect",
        "listeners", "http://127.0.0.1:0",
        "plugin.discovery", "service_load",
        // An idle task reads the control topic only this often.
        "offset.flush.interval.ms", "500",
        "key.converter", converter,
        "value.converter", converter));
    for (var store : new String[] {"config", "offset", "status"}) {
      worker.put(store + ".storage.topic", "connect-" + store);
    }
    var connector = new ObjectMapper().readValue(args[2], new TypeReference<Map<String, String>>() {});
    connector.put("name", "orders");
    var connect = new ConnectDistributed().startConnect(worker);
    connect.herder().putConnectorConfig("orders", connector, true, (error, created) -> {
      if (error != null) error.printStackTrace();
    });
    connect.awaitStop();
  }
}
