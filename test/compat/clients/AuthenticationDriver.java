// Each argument is a properties file. Produces with it until the client has re-authenticated, and
// prints "ok" or the name of the exception.

import java.io.FileReader;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;

public class AuthenticationDriver {
  public static void main(String[] files) throws Exception {
    for (String file : files) {
      Properties settings = new Properties();
      settings.load(new FileReader(file));
      boolean usesSasl = settings.containsKey("sasl.mechanism");
      try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
        do {
          producer.send(new ProducerRecord<>("java", "value")).get();
          Thread.sleep(200);
        } while (usesSasl && !hasReauthenticated(producer));
        System.out.println("ok");
      } catch (ExecutionException error) {
        System.out.println(error.getCause().getClass().getSimpleName());
      }
    }
  }

  static boolean hasReauthenticated(Producer<?, ?> producer) {
    return producer.metrics().values().stream()
        .anyMatch(metric -> metric.metricName().name().equals("successful-reauthentication-total")
            && (Double) metric.metricValue() > 0);
  }
}
