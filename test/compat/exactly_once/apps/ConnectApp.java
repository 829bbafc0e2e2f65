// A Kafka Connect worker with exactly-once source support, and a source connector that copies a topic.

import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.connect.cli.ConnectDistributed;

public class ConnectApp {
  public static void main(String[] args) {
    var converter = "org.apache.kafka.connect.converters.ByteArrayConverter";
    var worker = new HashMap<>(Map.of(
        "bootstrap.servers", args[0],
        "group.id", "app",
        "exactly.once.source.support", "enabled",
        "listeners", "http://127.0.0.1:0",
        "plugin.discovery", "service_load",
        "scheduled.rebalance.max.delay.ms", "0",
        "key.converter", converter,
        "value.converter", converter));
    for (var store : new String[] {"config", "offset", "status"}) {
      worker.put(store + ".storage.topic", "connect-" + store);
    }
    var connector = new HashMap<>(Map.of(
        "name", "copy",
        "connector.class", "org.apache.kafka.connect.mirror.MirrorSourceConnector",
        "topics", "input",
        "sync.topic.acls.enabled", "false",
        "transforms", "rename",
        "transforms.rename.type", "org.apache.kafka.connect.transforms.RegexRouter",
        "transforms.rename.regex", ".*",
        "transforms.rename.replacement", "output"));
    for (var side : new String[] {"source", "target"}) {
      connector.put(side + ".cluster.alias", side);
      connector.put(side + ".cluster.bootstrap.servers", args[0]);
    }
    var connect = new ConnectDistributed().startConnect(worker);
    connect.herder().putConnectorConfig("copy", connector, true, (error, created) -> {
      if (error != null) error.printStackTrace();
    });
    connect.awaitStop();
  }
}
