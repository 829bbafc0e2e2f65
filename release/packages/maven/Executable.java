package io.pyralog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;

/** Unpacks the executable of this platform from its jar, once per user and release. */
final class Executable {
  static final boolean IS_WINDOWS = System.getProperty("os.name").startsWith("Windows");

  private Executable() {}

  private static String platform() {
    String name = System.getProperty("os.name");
    String arch = System.getProperty("os.arch").equals("aarch64") ? "arm64" : "x64";
    if (IS_WINDOWS) return "windows-" + arch;
    if (name.startsWith("Mac")) return "darwin-" + arch;
    if (!name.equals("Linux")) throw new IllegalStateException("pyralog does not run on " + name);
    return "linux-" + arch + (Files.exists(Path.of("/etc/alpine-release")) ? "-musl" : "");
  }

  private static InputStream open(String file) {
    InputStream stream = Executable.class.getResourceAsStream(platform() + "/" + file);
    if (stream != null) return stream;
    throw new IllegalStateException(
        "pyralog: add the test dependency io.pyralog:pyralog-" + platform());
  }

  static synchronized Path path() throws IOException {
    String hash;
    try (InputStream stream = open("sha256")) {
      hash = new String(stream.readAllBytes(), UTF_8);
    }
    String home = System.getProperty("user.home");
    String cache = System.getenv().getOrDefault("XDG_CACHE_HOME", home + "/.cache");
    Path path = Path.of(cache, "pyralog", hash, IS_WINDOWS ? "pyralog.exe" : "pyralog");
    if (Files.isExecutable(path)) return path;
    // Several JVMs may do this at once, and the rename is atomic.
    Path partial = Files.createTempFile(Files.createDirectories(path.getParent()), "partial", "");
    try (InputStream stream = open("pyralog")) {
      Files.copy(stream, partial, StandardCopyOption.REPLACE_EXISTING);
      partial.toFile().setExecutable(true, false);
      return Files.move(partial, path, StandardCopyOption.ATOMIC_MOVE);
    } catch (IOException error) {
      // Windows cannot replace the copy that another JVM has unpacked and started.
      if (Files.isExecutable(path)) return path;
      throw error;
    } finally {
      Files.deleteIfExists(partial);
    }
  }
}
