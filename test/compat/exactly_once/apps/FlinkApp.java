// A Flink job that copies a topic into an exactly-once Kafka sink.

import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.kafka.clients.producer.ProducerRecord;

public class FlinkApp {
  public static void main(String[] args) throws Exception {
    var config = new Configuration();
    config.setString("rest.bind-address", "127.0.0.1");
    config.setString("jobmanager.bind-host", "127.0.0.1");
    var environment = StreamExecutionEnvironment.createLocalEnvironment(1, config);
    environment.enableCheckpointing(500);
    var source = KafkaSource.<String>builder()
        .setBootstrapServers(args[0])
        .setTopics("input")
        .setValueOnlyDeserializer(new SimpleStringSchema())
        .build();
    var sink = KafkaSink.<String>builder()
        .setBootstrapServers(args[0])
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .setTransactionalIdPrefix("app")
        // Flink's default of one hour exceeds transaction.max.timeout.ms, as it does with Kafka.
        .setProperty("transaction.timeout.ms", "600000")
        .setRecordSerializer((value, context, timestamp) -> {
          // The same key as in the input.
          var key = Long.toString(Long.parseLong(value) % 100);
          return new ProducerRecord<>("output", key.getBytes(), value.getBytes());
        })
        .build();
    environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input").sinkTo(sink);
    environment.execute();
  }
}
