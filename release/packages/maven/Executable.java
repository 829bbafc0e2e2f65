package io.pyralog;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.DataInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.math.BigInteger;
import java.net.URI;
import java.net.URL;
import java.net.URLConnection;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.DigestOutputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Properties;
import java.util.zip.GZIPInputStream;

/**
 * Fetches the executable of this platform from the release's archive, once per user and release. The
 * jar has the hash of each executable, so the source of the archive need not be trusted.
 */
final class Executable {
  static final boolean IS_WINDOWS = System.getProperty("os.name").startsWith("Windows");
  private static final String NAME = IS_WINDOWS ? "pyralog.exe" : "pyralog";
  private static final int TIMEOUT_MS = 60_000;
  private static final int BUFFER_BYTES = 65_536;
  private static final int TAR_BLOCK_BYTES = 512;

  private Executable() {}

  private static String platform() {
    String name = System.getProperty("os.name");
    String arch = System.getProperty("os.arch").equals("aarch64") ? "arm64" : "x64";
    if (IS_WINDOWS) return "windows-" + arch;
    if (name.startsWith("Mac")) return "darwin-" + arch;
    if (!name.equals("Linux")) throw new IllegalStateException("pyralog does not run on " + name);
    return "linux-" + arch + (Files.exists(Path.of("/etc/alpine-release")) ? "-musl" : "");
  }

  static synchronized Path path() throws IOException {
    Properties release = new Properties();
    try (InputStream stream = Executable.class.getResourceAsStream("release.properties")) {
      release.load(stream);
    }
    String hash = release.getProperty(platform());
    if (hash == null)
      throw new IllegalStateException("pyralog: this release was built without " + platform());
    String home = System.getProperty("user.home");
    String cache = System.getenv().getOrDefault("XDG_CACHE_HOME", home + "/.cache");
    Path path = Path.of(cache, "pyralog", hash, NAME);
    if (Files.isExecutable(path)) return path;

    String folder = "pyralog-v" + release.getProperty("version") + "-" + platform();
    String source = System.getenv().getOrDefault("PYRALOG_URL", release.getProperty("url"));
    // A folder is no relative URL: it can start with a drive letter, or contain "#" and "%".
    URL archive =
        source.matches("(?i)(https?|file):.*")
            ? URI.create(source + "/" + folder + ".tar.gz").toURL()
            : Path.of(source, folder + ".tar.gz").toUri().toURL();
    // Several JVMs may do this at once, and the rename is atomic.
    Path partial = Files.createTempFile(Files.createDirectories(path.getParent()), "partial", "");
    try {
      if (!download(archive, folder + "/" + NAME, partial).equals(new BigInteger(hash, 16)))
        throw new IOException("its executable does not match the checksum of this release");
      partial.toFile().setExecutable(true, false);
      return Files.move(partial, path, StandardCopyOption.ATOMIC_MOVE);
    } catch (IOException | NoSuchAlgorithmException error) {
      // Windows cannot replace the copy that another JVM has installed and started.
      if (Files.isExecutable(path)) return path;
      String remedy = "set PYRALOG_URL to a folder or a URL that has this archive";
      throw new IOException("cannot install " + archive + ": " + error + "; " + remedy, error);
    } finally {
      Files.deleteIfExists(partial);
    }
  }

  /** Writes one file of a .tar.gz in the ustar format to {@code target}, and returns its SHA-256. */
  private static BigInteger download(URL archive, String file, Path target)
      throws IOException, NoSuchAlgorithmException {
    URLConnection connection = archive.openConnection();
    connection.setConnectTimeout(TIMEOUT_MS);
    connection.setReadTimeout(TIMEOUT_MS);
    MessageDigest digest = MessageDigest.getInstance("SHA-256");
    try (InputStream body = connection.getInputStream();
        DataInputStream tar = new DataInputStream(new GZIPInputStream(body, BUFFER_BYTES));
        OutputStream output = new DigestOutputStream(Files.newOutputStream(target), digest)) {
      byte[] header = new byte[TAR_BLOCK_BYTES];
      for (tar.readFully(header); header[0] != 0; tar.readFully(header)) {
        long size = Long.parseLong(new String(header, 124, 12, US_ASCII).trim(), 8);
        if (new String(header, 0, 100, US_ASCII).trim().equals(file)) {
          copy(tar, size, output);
          return new BigInteger(1, digest.digest());
        }
        copy(tar, size + Math.floorMod(-size, TAR_BLOCK_BYTES), OutputStream.nullOutputStream());
      }
    }
    throw new IOException("it does not contain " + file);
  }

  private static void copy(DataInputStream input, long size, OutputStream output)
      throws IOException {
    byte[] buffer = new byte[BUFFER_BYTES];
    for (long left = size; left > 0; left -= BUFFER_BYTES) {
      int length = (int) Math.min(left, BUFFER_BYTES);
      input.readFully(buffer, 0, length);
      output.write(buffer, 0, length);
    }
  }
}
