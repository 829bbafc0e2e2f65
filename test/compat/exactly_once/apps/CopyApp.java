// Consume-transform-produce with the Java client, which uses transaction version 2.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class CopyApp {
  public static void main(String[] args) throws Exception {
    Map<String, Object> config = Map.of(
        "bootstrap.servers", args[0],
        "transactional.id", args[1],
        "group.id", "app",
        "group.instance.id", args[1],
        "enable.auto.commit", false,
        "auto.offset.reset", "earliest");
    var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    producer.initTransactions();
    consumer.subscribe(List.of("input"));
    while (true) {
      var records = consumer.poll(Duration.ofMillis(100));
      if (records.isEmpty()) continue;
      // An aborted attempt before each commit must leave no trace in the output.
      for (boolean commits : new boolean[] {false, true}) {
        producer.beginTransaction();
        for (var record : records) {
          producer.send(new ProducerRecord<>("output", record.key(), record.value()));
        }
        producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
        producer.flush();
        if (commits) producer.commitTransaction();
        else producer.abortTransaction();
      }
    }
  }
}
