// A Kafka Streams application that emits a running sum per key, through a repartition topic and a
// state store with a changelog.

import java.io.FileReader;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;

public class StreamsApp {
  public static void main(String[] args) throws Exception {
    var builder = new StreamsBuilder();
    builder.<String, String>stream("input")
        .groupBy((key, value) -> key)
        .reduce((sum, value) -> Long.toString(Long.parseLong(sum) + Long.parseLong(value)))
        .toStream()
        .to("output");
    var config = new Properties();
    if (args.length > 2) config.load(new FileReader(args[2]));
    config.putAll(Map.of(
        "bootstrap.servers", args[0],
        "application.id", "app",
        "processing.guarantee", "exactly_once_v2",
        "main.consumer.group.instance.id", args[1],
        "state.dir", args[1],
        // Without a cache, every update is emitted.
        "statestore.cache.max.bytes", 0,
        // Restoring the store should also read a compacted changelog.
        "topic.segment.ms", "5000",
        "default.key.serde", Serdes.StringSerde.class,
        "default.value.serde", Serdes.StringSerde.class));
    var streams = new KafkaStreams(builder.build(), new StreamsConfig(config));
    streams.setStateListener((state, previous) -> {
      if (state == KafkaStreams.State.ERROR) Runtime.getRuntime().halt(1);
    });
    Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    streams.start();
  }
}
