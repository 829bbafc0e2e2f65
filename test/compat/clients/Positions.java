// Reads partition 0 of some topics with Kafka's consumers; see unused_offsets.test.ts.

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public class Positions {
  public static void main(String[] args) {
    var text = new StringDeserializer();
    var config = new HashMap<String, Object>(Map.of("bootstrap.servers", args[0], "group.id", "java-share"));
    var worker = new KafkaShareConsumer<>(config, text, text);
    config.putAll(Map.of(
        "group.id", "java",
        "auto.offset.reset", "earliest",
        "auto.commit.interval.ms", 200,
        "isolation.level", "read_committed"));
    var consumer = new KafkaConsumer<>(config, text, text);
    var topics = List.of(args).subList(1, args.length);
    consumer.subscribe(topics);
    worker.subscribe(topics);
    while (true) {
      for (var record : consumer.poll(Duration.ofMillis(200)))
        System.out.println("record java " + record.topic() + " " + record.offset());
      for (var record : worker.poll(Duration.ofMillis(200)))
        System.out.println("record java-share " + record.topic() + " " + record.offset());
      for (var each : consumer.assignment())
        System.out.println("position java " + each.topic() + " " + consumer.position(each));
    }
  }
}
