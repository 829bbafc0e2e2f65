// Consume-transform-produce: each order yields an invoice and a balance update, in one transaction.
// billing.ts has the model of this output.

import java.io.FileReader;
import java.time.Duration;
import java.util.HashSet;
import java.util.Properties;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.UnknownMemberIdException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Billing {
  static final SubscriptionPattern orderTopics = new SubscriptionPattern("orders\\..*");

  public static void main(String[] args) throws Exception {
    var config = new Properties();
    config.load(new FileReader(args[0]));
    var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new ByteArrayDeserializer());
    producer.initTransactions();
    consumer.subscribe(orderTopics);
    var seenTopics = new HashSet<String>();
    for (long attempt = 1; ; attempt++) {
      var orders = poll(consumer);
      if (orders.isEmpty()) continue;
      boolean commits = attempt % 10 != 0;
      // Even the shortest run has an aborted transaction in every topic.
      for (var partition : orders.partitions()) if (seenTopics.add(partition.topic())) commits = false;
      producer.beginTransaction();
      for (var order : orders) bill(producer, order, commits);
      try {
        producer.sendOffsetsToTransaction(orders.nextOffsets(), consumer.groupMetadata());
      } catch (CommitFailedException rebalanced) {
        commits = false;
      }
      producer.flush();
      // Keeps a transaction open most of the time, so that faults interrupt one.
      Thread.sleep(1000);
      if (commits) {
        producer.commitTransaction();
        continue;
      }
      producer.abortTransaction();
      rewind(consumer);
    }
  }

  // After a leader change, the consumer's network thread can invalidate a position while poll() is
  // advancing it. That poll drops the records that it has collected, so they must be read again.
  static ConsumerRecords<String, byte[]> poll(KafkaConsumer<String, byte[]> consumer) {
    try {
      return consumer.poll(Duration.ofSeconds(1));
    } catch (IllegalStateException error) {
      if (!String.valueOf(error.getMessage()).startsWith("Cannot set a new position")) throw error;
      error.printStackTrace();
      rewind(consumer);
      return ConsumerRecords.empty();
    }
  }

  // Resuming from the group's offsets turns a wrong offset into a lost or duplicated invoice.
  static void rewind(KafkaConsumer<String, byte[]> consumer) {
    try {
      var committed = consumer.committed(consumer.assignment());
      for (var partition : consumer.assignment()) {
        var position = committed.get(partition);
        consumer.seek(partition, position == null ? 0 : position.offset());
      }
    } catch (UnknownMemberIdException expired) {
      // A fault outlasted the session. A new member starts at the group's offsets.
      consumer.unsubscribe();
      consumer.subscribe(orderTopics);
    }
  }

  static void bill(
      KafkaProducer<String, String> producer, ConsumerRecord<String, byte[]> order, boolean commits) {
    var strategy = order.topic().substring("orders.".length());
    var checksum = new CRC32();
    checksum.update(order.value());
    var invoice = commits ? Long.toString(checksum.getValue()) : "aborted";
    producer.send(new ProducerRecord<>("invoices." + strategy, order.partition(), order.key(), invoice));

    long number = Long.parseLong(order.key());
    var account = order.partition() + "/" + (number % 97 < 2 ? "cold" + number / 97 : number % 100);
    var balance = !commits ? "aborted" : number % 7 == 0 ? null : order.key();
    producer.send(new ProducerRecord<>("balances." + strategy, order.partition(), account, balance));
  }
}
