import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** A Java consumer for consumers.ts, which describes the arguments and the output. */
public class Follow {
  public static void main(String[] args) {
    Map<String, Object> config = Map.of(
        "bootstrap.servers", args[0],
        "group.id", args[1],
        "group.protocol", args[2],
        "auto.offset.reset", "earliest");
    var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    consumer.subscribe(List.of(args).subList(3, args.length));
    while (true)
      for (var record : consumer.poll(Duration.ofSeconds(1)))
        System.out.println("record " + record.topic() + "/" + record.partition() + " " + record.offset());
  }
}
