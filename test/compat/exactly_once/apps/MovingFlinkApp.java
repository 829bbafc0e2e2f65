// A Flink job like FlinkApp that can move to another cluster. It stops with a savepoint once the file
// "stop" exists, and the next run starts from that savepoint.

import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.kafka.clients.producer.ProducerRecord;

public class MovingFlinkApp {
  public static void main(String[] args) throws Exception {
    var stop = Path.of("stop");
    var savepoint = Path.of("savepoint");
    var config = new Configuration();
    config.setString("rest.bind-address", "127.0.0.1");
    config.setString("jobmanager.bind-host", "127.0.0.1");
    if (Files.exists(savepoint)) {
      config.setString("execution.state-recovery.path", Files.readString(savepoint));
      config.setString("execution.state-recovery.ignore-unclaimed-state", "true");
    }
    var environment = StreamExecutionEnvironment.createLocalEnvironment(1, config);
    environment.enableCheckpointing(1000);
    var source = KafkaSource.<String>builder()
        .setBootstrapServers(args[0])
        .setTopics("input")
        .setValueOnlyDeserializer(new SimpleStringSchema())
        .build();
    var sink = KafkaSink.<String>builder()
        .setBootstrapServers(args[0])
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .setTransactionalIdPrefix("flink")
        .setProperty("transaction.timeout.ms", "600000")
        .setRecordSerializer((value, context, timestamp) -> new ProducerRecord<>("copies", value.getBytes()))
        .build();
    // The sink's state names transactions of the old cluster, so it gets a new uid.
    environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input").uid("source")
        .sinkTo(sink).uid("sink-" + args[0]);
    var job = environment.executeAsync();
    while (!Files.deleteIfExists(stop)) Thread.sleep(100);
    var folder = Path.of("savepoints").toAbsolutePath().toUri().toString();
    Files.writeString(savepoint, job.stopWithSavepoint(false, folder, SavepointFormatType.CANONICAL).get());
    System.exit(0);
  }
}
