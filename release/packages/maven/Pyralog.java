package io.pyralog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * A temporary Kafka-compatible cluster for tests. Nodes are numbered from 1. A method throws
 * {@link IllegalStateException} with the cluster's message if the cluster rejects it.
 */
public final class Pyralog implements AutoCloseable {
  private static final Path SETSID = Path.of("/usr/bin/setsid");

  private final Process process;
  private final BufferedReader responses;
  private List<String> addresses;

  private Pyralog(Process process) {
    this.process = process;
    this.responses = new BufferedReader(new InputStreamReader(process.getInputStream(), UTF_8));
  }

  /** Starts one node on free ports, and returns when it accepts clients. */
  public static Pyralog start() {
    return builder().start();
  }

  public static Builder builder() {
    return new Builder();
  }

  /** The options of a cluster. */
  public static final class Builder {
    private final List<String> args = new ArrayList<>();
    private final Map<String, Integer> topics = new LinkedHashMap<>();

    private Builder() {}

    /** 1 to 5. With three or more, topics get three replicas. */
    public Builder nodes(int count) {
      args.add("--nodes=" + count);
      return this;
    }

    public Builder topic(String name, int partitions) {
      topics.put(name, partitions);
      return this;
    }

    /** A setting of node.toml, such as {@code kafka.auto_create_topics_enable}. */
    public Builder setting(String name, Object value) {
      args.add("--set=" + name + "=" + value);
      return this;
    }

    public Pyralog start() {
      Pyralog cluster;
      try {
        List<String> command = new ArrayList<>(List.of(Executable.path().toString(), "test-cluster"));
        command.addAll(args);
        // In its own session, the cluster outlives a SIGKILL of our process group and can clean up.
        if (Files.isExecutable(SETSID)) command.add(0, SETSID.toString());
        ProcessBuilder builder = new ProcessBuilder(command);
        cluster = new Pyralog(builder.redirectError(ProcessBuilder.Redirect.INHERIT).start());
      } catch (IOException error) {
        throw new UncheckedIOException("pyralog: the executable could not be started", error);
      }
      try {
        cluster.addresses = cluster.receive();
        topics.forEach(cluster::createTopic);
        return cluster;
      } catch (RuntimeException error) {
        cluster.close();
        throw error;
      }
    }
  }

  /** The Kafka addresses, comma-separated. */
  public String bootstrapServers() {
    return addresses.get(0);
  }

  /** The HTTP API of node 1. */
  public String httpUrl() {
    return httpUrls().get(0);
  }

  public List<String> httpUrls() {
    return List.of(addresses.get(1).split(","));
  }

  /** The schema registry of node 1. */
  public String registryUrl() {
    return registryUrls().get(0);
  }

  public List<String> registryUrls() {
    return List.of(addresses.get(2).split(","));
  }

  /** Holds the nodes' data and logs until the cluster stops. */
  public Path directory() {
    return Path.of(addresses.get(3));
  }

  public void createTopic(String name, int partitions) {
    createTopic(name, partitions, Map.of());
  }

  /** Creates a topic, and waits until every running node knows it. */
  public void createTopic(String name, int partitions, Map<String, ?> configs) {
    List<String> words = new ArrayList<>(List.of("create-topic", name, "" + partitions));
    configs.forEach((key, value) -> words.add(key + "=" + value));
    send(words);
  }

  /** Crashes a node with SIGKILL. */
  public void kill(int node) {
    send(List.of("kill", "" + node));
  }

  /** Starts a killed node on its former ports and data, and waits until it has rejoined. */
  public void restart(int node) {
    send(List.of("start", "" + node));
  }

  /** Suspends a node with SIGSTOP. */
  public void pause(int node) {
    send(List.of("pause", "" + node));
  }

  public void resume(int node) {
    send(List.of("resume", "" + node));
  }

  /** Ends the nodes and deletes their data. That also happens when this JVM ends. */
  @Override
  public void close() {
    process.destroy();
    process.onExit().join();
  }

  private synchronized void send(List<String> words) {
    if (String.join("", words).chars().anyMatch(each -> "\t\r\n".indexOf(each) >= 0))
      throw new IllegalArgumentException("pyralog: a name or value contains a tab or a line break");
    try {
      process.getOutputStream().write((String.join("\t", words) + "\n").getBytes(UTF_8));
      process.getOutputStream().flush();
    } catch (IOException error) {
      throw new IllegalStateException("pyralog: the cluster has stopped", error);
    }
    receive();
  }

  private List<String> receive() {
    String line;
    try {
      line = responses.readLine();
    } catch (IOException error) {
      throw new IllegalStateException("pyralog: the cluster has stopped", error);
    }
    if (line == null) throw new IllegalStateException("pyralog: the cluster has stopped");
    List<String> fields = List.of(line.split("\t"));
    List<String> values = fields.subList(1, fields.size());
    if (fields.get(0).equals("ok")) return values;
    throw new IllegalStateException("pyralog: " + String.join(" ", values));
  }
}
