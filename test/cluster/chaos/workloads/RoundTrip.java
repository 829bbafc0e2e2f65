import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A Java client for client_versions.ts, which describes the arguments and the output. */
public class RoundTrip {
  public static void main(String[] args) {
    String topic = args[1];
    Map<String, Object> producerConfig = Map.of("bootstrap.servers", args[0], "acks", "all");
    var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer());
    Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(() -> {
      String value = Long.toString(System.currentTimeMillis());
      for (int partition = 0; partition < Integer.parseInt(args[2]); partition++)
        producer.send(new ProducerRecord<>(topic, partition, null, value), (result, error) -> {
          if (error == null) report("wrote", result.partition(), value);
          else System.out.println(error);
        });
    }, 0, 250, TimeUnit.MILLISECONDS);

    Map<String, Object> consumerConfig =
        Map.of("bootstrap.servers", args[0], "group.id", topic, "auto.offset.reset", "earliest");
    var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer());
    consumer.subscribe(List.of(topic));
    while (true)
      for (var record : consumer.poll(Duration.ofSeconds(1))) report("read", record.partition(), record.value());
  }

  static void report(String verb, int partition, String value) {
    System.out.println(verb + " " + partition + " " + value + " " + System.currentTimeMillis());
  }
}
