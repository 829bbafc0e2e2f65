import java.io.File;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Java producers for producers.ts, which describes the arguments and the output. */
public class Count {
  public static void main(String[] args) {
    for (String pauseMs : args[2].split(",")) new Thread(() -> write(args, pauseMs)).start();
  }

  static void write(String[] args, String pauseMs) {
    Map<String, Object> config = Map.of("bootstrap.servers", args[0], "enable.idempotence", true);
    String key = "java-" + pauseMs;
    int count = 0;
    try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      for (; !new File(args[1]).exists(); count++) {
        for (String topic : List.of(args).subList(4, args.length))
          for (int partition = 0; partition < Integer.parseInt(args[3]); partition++)
            producer.send(new ProducerRecord<>(topic, partition, key, "" + count), (metadata, error) -> exitOn(error));
        Thread.sleep(Integer.parseInt(pauseMs));
      }
    } catch (Exception error) {
      exitOn(error);
    }
    System.out.println("delivered " + key + " " + count);
  }

  static void exitOn(Exception error) {
    if (error == null) return;
    System.out.println("failed: " + error);
    Runtime.getRuntime().halt(1);
  }
}
