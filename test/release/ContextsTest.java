// However a class gets its cluster, Spring uses that one. The classes have the same Spring
// configuration, so only the cluster keeps them from sharing a cached context.
package contexts;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import io.pyralog.*;
import java.util.List;
import java.util.Map;
import java.util.concurrent.*;
import org.junit.jupiter.api.*;
import org.junit.jupiter.api.extension.*;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Import;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.*;

@SpringBootApplication
class Application {}

@SpringBootTest(
    properties = {
      "spring.kafka.producer.bootstrap-servers=production:9092",
      "spring.kafka.consumer.auto-offset-reset=earliest"
    })
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
abstract class Base {
  @Autowired KafkaTemplate<String, String> kafka;

  @Test
  void springUsesTheCluster(Pyralog cluster) {
    Map<String, Object> configs = kafka.getProducerFactory().getConfigurationProperties();
    assertEquals(List.of(cluster.bootstrapServers()), configs.get("bootstrap.servers"));
  }
}

@ExtendWith(PyralogExtension.class)
class ContextsTest extends Base {}

class RegisteredTest extends Base {
  @RegisterExtension static PyralogExtension extension = new PyralogExtension();
}

@PyralogTest(topics = "prices 3 cleanup.policy=compact", users = "a=b \"c\\")
class OptionsTest extends Base {
  @Nested
  class Inner {
    @Test
    void hasTheOuterCluster(@Autowired Pyralog bean, Pyralog cluster) {
      assertEquals(cluster, bean);
      assertEquals(3, kafka.partitionsFor("prices").size());
    }
  }
}

@PyralogTest(topics = "orders")
@Import(ListenerTest.Billing.class)
class ListenerTest extends Base {
  static class Billing {
    final BlockingQueue<String> orders = new LinkedBlockingQueue<>();

    @KafkaListener(topics = "orders", groupId = "billing")
    void onOrder(String order) {
      orders.add(order);
    }
  }

  @Autowired KafkaListenerEndpointRegistry listeners;

  @Test
  void aContextOutlivesAReset(Pyralog cluster, @Autowired Billing billing) throws Exception {
    for (String order : new String[] {"first", "second", "third"}) {
      kafka.send("orders", order).get();
      assertEquals(order, billing.orders.poll(60, SECONDS));
      listeners.stop();
      cluster.reset();
      cluster.setUp();
      listeners.start();
    }
  }
}
