// Runs several of Kafka's command line tools in one JVM, and prints "---" after each one.
// Arguments: the bootstrap server, then one "ClassName arguments" string per tool.

import org.apache.kafka.common.utils.internals.Exit;

public class ToolRunner {
  public static void main(String[] args) throws Exception {
    Exit.setExitProcedure((code, message) -> {
      if (code != 0) System.exit(code);
    });
    for (int i = 1; i < args.length; i++) {
      var parts = args[i].split(" ", 2);
      Object toolArgs = ("--bootstrap-server " + args[0] + " " + parts[1]).split(" ");
      var tool = Class.forName("org.apache.kafka.tools." + parts[0]);
      tool.getMethod("main", String[].class).invoke(null, toolArgs);
      System.out.println("---");
    }
    System.exit(0);
  }
}
