// Stands for libSystem.B.dylib in the model of a Mac. It is preloaded into every process.
//
// FLUSH_LOG names a file that gets the path of each file that is synced with F_FULLFSYNC.
// With SHARE_PORTS, a listener may bind 127.0.0.1 beside one on all addresses, as on macOS. Linux then
// also allows two listeners on the same address, which macOS does not, so this is not the default.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { F_FULLFSYNC = 51 };

int *__error(void) { return &errno; }

static int full_fsync(int file) {
  const char *log_path = getenv("FLUSH_LOG");
  if (log_path != NULL) {
    char link[32], line[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t size = readlink(link, line, sizeof line - 1);
    if (size < 0) return -1;
    line[size] = '\n';
    int log = open(log_path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
    if (write(log, line, size + 1) < 0) abort();
    close(log);
  }
  return fsync(file);
}

int fcntl(int file, int command, ...) {
  if (command == F_FULLFSYNC) return full_fsync(file);
  va_list rest;
  va_start(rest, command);
  void *argument = va_arg(rest, void *);
  va_end(rest);
  return syscall(SYS_fcntl, file, command, argument);
}

int setsockopt(int socket, int level, int name, const void *value, socklen_t size) {
  if (level == SOL_SOCKET && name == SO_REUSEADDR && getenv("SHARE_PORTS") != NULL)
    syscall(SYS_setsockopt, socket, level, SO_REUSEPORT, value, size);
  return syscall(SYS_setsockopt, socket, level, name, value, size);
}
