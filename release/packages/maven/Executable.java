package io.pyralog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;

/** Unpacks the executable of this platform from its jar, once per user and release. */
final class Executable {
  private Executable() {}

  private static String platform() {
    String name = System.getProperty("os.name");
    String arch = System.getProperty("os.arch").equals("aarch64") ? "arm64" : "x64";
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
    Path path = Path.of(cache, "pyralog", hash, "pyralog");
    if (Files.isExecutable(path)) return path;
    // Several JVMs may do this at once, and the rename is atomic.
    Path partial = Files.createTempFile(Files.createDirectories(path.getParent()), "partial", "");
    try (InputStream stream = open("pyralog")) {
      Files.copy(stream, partial, StandardCopyOption.REPLACE_EXISTING);
      Files.setPosixFilePermissions(partial, PosixFilePermissions.fromString("rwxr-xr-x"));
      return Files.move(partial, path, StandardCopyOption.ATOMIC_MOVE);
    } finally {
      Files.deleteIfExists(partial);
    }
  }
}
