// A producer and consumer groups with the Java client's default settings.
//
// Arguments: BOOTSTRAP TOPIC GROUPS MODE. The mode "lz4" compresses the batches, and "transactions"
// commits every 100 ms, as Kafka Streams does.
//
// Prints "ready" once every group has all partitions. For each
// input line "RECORDS_PER_SECOND COUNT", it produces that many records of 1 KB, waits until every
// group has them, and prints the median and p99 of the end-to-end latency in microseconds.
//
// Each client connects from a loopback address of its own, as if it ran on its own machine.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class Typical {
  static final int RECORD_BYTES = 1000;
  static final int TIMEOUT_SECONDS = 120;
  static final int COMMITS_PER_SECOND = 10;

  static boolean isTransactional;

  /** Gets a permit when a group is ready, and for each record that a group receives. */
  static final Semaphore progress = new Semaphore(0);
  static final AtomicInteger received = new AtomicInteger();
  static volatile long[] latencies;

  /** A client's background threads inherit the address from the thread that creates the client. */
  static final ThreadLocal<String> sourceHost = new InheritableThreadLocal<>();

  /** The Java client has no setting for its source address. */
  public static class BoundSockets extends sun.nio.ch.EPollSelectorProvider {
    @Override
    public SocketChannel openSocketChannel() throws IOException {
      return super.openSocketChannel().bind(new InetSocketAddress(sourceHost.get(), 0));
    }
  }

  public static void main(String[] args) throws Exception {
    System.setProperty("java.nio.channels.spi.SelectorProvider", BoundSockets.class.getName());
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
    String bootstrap = args[0];
    String topic = args[1];
    int groups = Integer.parseInt(args[2]);
    isTransactional = args[3].equals("transactions");
    for (int i = 0; i < groups; i++) {
      String group = topic + "-" + i;
      sourceHost.set("127.0.0." + (3 + i));
      new Thread(() -> consume(bootstrap, topic, group)).start();
    }
    sourceHost.set("127.0.0.2");
    var configs = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap));
    if (args[3].equals("lz4")) configs.put("compression.type", "lz4");
    if (isTransactional) configs.put("transactional.id", topic);
    var producer =
        new KafkaProducer<>(configs, new ByteArraySerializer(), new ByteArraySerializer());
    if (isTransactional) producer.initTransactions();
    producer.partitionsFor(topic);
    await(groups);
    System.out.println("ready");
    var input = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = input.readLine()) != null; ) {
      int rate = Integer.parseInt(line.split(" ")[0]);
      int count = Integer.parseInt(line.split(" ")[1]);
      latencies = new long[count * groups];
      received.set(0);
      produce(producer, topic, rate, count);
      await(latencies.length);
      Arrays.sort(latencies);
      System.out.println(percentile(0.5) + " " + percentile(0.99));
    }
    Runtime.getRuntime().halt(0);
  }

  /** A record carries the time at which it was due, so a producer that falls behind counts too. */
  static void produce(KafkaProducer<byte[], byte[]> producer, String topic, int rate, int count) {
    byte[] text = text();
    int perTransaction = rate / COMMITS_PER_SECOND;
    long start = System.nanoTime();
    for (int i = 0; i < count; i++) {
      long due = start + i * 1_000_000_000L / rate;
      while (System.nanoTime() < due) LockSupport.parkNanos(due - System.nanoTime());
      int from = i % (text.length / RECORD_BYTES) * RECORD_BYTES;
      byte[] value = Arrays.copyOfRange(text, from, from + RECORD_BYTES);
      ByteBuffer.wrap(value).putLong(due);
      if (isTransactional && i % perTransaction == 0) producer.beginTransaction();
      producer.send(
          new ProducerRecord<>(topic, value),
          (metadata, error) -> {
            if (error != null) fail(error);
          });
      if (isTransactional && ((i + 1) % perTransaction == 0 || i + 1 == count))
        producer.commitTransaction();
    }
  }

  /** JSON with random numbers. It is longer than a batch, so that no record repeats in one. */
  static byte[] text() {
    var random = new Random(1);
    var text = new StringBuilder();
    while (text.length() < 500 * RECORD_BYTES) {
      text.append("{\"order\":").append(random.nextInt(1_000_000_000));
      text.append(",\"status\":\"shipped\",\"cents\":").append(random.nextInt(100_000)).append('}');
    }
    return text.toString().getBytes();
  }

  static void consume(String bootstrap, String topic, String group) {
    String isolation = isTransactional ? "read_committed" : "read_uncommitted";
    var consumer =
        new KafkaConsumer<>(
            Map.<String, Object>of(
                "bootstrap.servers", bootstrap, "group.id", group, "isolation.level", isolation),
            new ByteArrayDeserializer(),
            new ByteArrayDeserializer());
    consumer.subscribe(List.of(topic));
    while (consumer.assignment().isEmpty()) consumer.poll(Duration.ofMillis(100));
    // A group starts at the end of the log, so it must find that before the first record.
    consumer.assignment().forEach(consumer::position);
    progress.release();
    while (true) {
      var records = consumer.poll(Duration.ofSeconds(1));
      long now = System.nanoTime();
      for (var record : records)
        latencies[received.getAndIncrement()] = now - ByteBuffer.wrap(record.value()).getLong();
      progress.release(records.count());
    }
  }

  static long percentile(double fraction) {
    return latencies[(int) Math.ceil(fraction * latencies.length) - 1] / 1000;
  }

  static void await(int permits) throws InterruptedException {
    if (!progress.tryAcquire(permits, TIMEOUT_SECONDS, TimeUnit.SECONDS))
      fail(new IllegalStateException("the consumer groups made no progress"));
  }

  static void fail(Throwable error) {
    error.printStackTrace();
    Runtime.getRuntime().halt(1);
  }
}
