// Preloaded into a node. A read fails with EIO if it would return the bytes of PATTERN. Like a real bad
// sector, such a place outlasts a restart, and is readable again once it has been overwritten.

#define _GNU_SOURCE
#include <errno.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int file, void *buffer, size_t size, off64_t position) {
  ssize_t count = syscall(SYS_pread64, file, buffer, size, position);
  if (count <= 0 || !memmem(buffer, count, PATTERN, strlen(PATTERN))) return count;
  errno = EIO;
  return -1;
}

ssize_t pread(int file, void *buffer, size_t size, off_t position) {
  return pread64(file, buffer, size, position);
}
