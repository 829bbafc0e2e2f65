// Starts a test cluster from the jars.

import io.pyralog.Pyralog;
import java.net.URI;
import java.nio.file.Files;

class TestCluster {
  public static void main(String[] args) throws Exception {
    Pyralog cluster = Pyralog.builder().topic("orders", 2).start();
    try (cluster; var body = URI.create(cluster.httpUrl() + "/v1/topics").toURL().openStream()) {
      if (!new String(body.readAllBytes()).contains("orders")) throw new Error("no topic");
      cluster.reset();
    }
    if (Files.exists(cluster.directory())) throw new Error("the directory remains");
    System.out.println("the jars started a cluster");
  }
}
