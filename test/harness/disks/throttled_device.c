// throttled_device IMAGE MOUNTPOINT IOPS BYTES_PER_SECOND
//
// A FUSE file system that serves IMAGE as the file "disk", at the speed of a network volume. Reads and
// writes share both limits. An operation is up to 256 KiB, and adjacent requests count as one. The file
// "traffic" has the totals as JSON. While the file IMAGE.failing exists, a write that contains the text
// "<fail this write>" fails with EIO.

#define _GNU_SOURCE
#define FUSE_USE_VERSION 31
#define _FILE_OFFSET_BITS 64
#include <errno.h>
#include <fcntl.h>
#include <fuse3/fuse.h>
#include <math.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

struct direction {
  double latency_s;
  size_t operations, bytes;
  // Where the last request ended, and how many more bytes its operation can take.
  size_t end, room;
};

static const size_t operation_bytes = 256 << 10;
// An idle device saves up this much time for a burst.
static const double burst_s = 0.05;

static const char failing_text[] = "<fail this write>";

static int image;
static char *failing_path;
static double iops, bytes_per_s;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct direction reads = {.latency_s = 0.0005}, writes = {.latency_s = 0.0008};
// When each limit has served all requests so far.
static double operations_due_s, bytes_due_s;

// Counts a request, and returns when it completes.
static struct timespec schedule(struct direction *direction, size_t position, size_t size) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  double now_s = now.tv_sec + now.tv_nsec / 1e9;
  pthread_mutex_lock(&lock);
  size_t room = position == direction->end ? direction->room : 0, operations = 0;
  for (; room < size; room += operation_bytes) operations++;
  direction->room = room - size;
  direction->end = position + size;
  direction->operations += operations;
  direction->bytes += size;
  operations_due_s = fmax(operations_due_s, now_s - burst_s) + operations / iops;
  bytes_due_s = fmax(bytes_due_s, now_s - burst_s) + size / bytes_per_s;
  double due_s = fmax(now_s + direction->latency_s, fmax(operations_due_s, bytes_due_s));
  pthread_mutex_unlock(&lock);
  return (struct timespec){.tv_sec = due_s, .tv_nsec = fmod(due_s, 1) * 1e9};
}

static int complete(struct timespec due, ssize_t result) {
  if (result < 0) return -errno;
  clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL);
  return result;
}

static int on_getattr(const char *path, struct stat *status, struct fuse_file_info *file) {
  if (strcmp(path, "/disk") == 0) return fstat(image, status) < 0 ? -errno : 0;
  *status = (struct stat){.st_mode = path[1] ? S_IFREG | 0400 : S_IFDIR | 0700, .st_nlink = 1};
  return path[1] && strcmp(path, "/traffic") != 0 ? -ENOENT : 0;
}

static int on_open(const char *path, struct fuse_file_info *file) {
  file->direct_io = 1;
  return 0;
}

static int on_read(const char *path, char *out, size_t size, off_t position,
                   struct fuse_file_info *file) {
  if (strcmp(path, "/disk") == 0) {
    struct timespec due = schedule(&reads, position, size);
    return complete(due, pread(image, out, size, position));
  }
  if (position > 0) return 0;
  pthread_mutex_lock(&lock);
  size_t length = snprintf(
      out, size,
      "{\"reads\":%zu,\"readBytes\":%zu,\"writes\":%zu,\"writtenBytes\":%zu,\"cpuSeconds\":%f}",
      reads.operations, reads.bytes, writes.operations, writes.bytes,
      (double)clock() / CLOCKS_PER_SEC);
  pthread_mutex_unlock(&lock);
  return length < size ? (int)length : -EINVAL;
}

static int on_write(const char *path, const char *in, size_t size, off_t position,
                    struct fuse_file_info *file) {
  if (strcmp(path, "/disk") != 0) return -EACCES;
  if (access(failing_path, F_OK) == 0 && memmem(in, size, failing_text, sizeof failing_text - 1))
    return -EIO;
  struct timespec due = schedule(&writes, position, size);
  return complete(due, pwrite(image, in, size, position));
}

static void *on_init(struct fuse_conn_info *connection, struct fuse_config *config) {
  connection->max_background = connection->congestion_threshold = 32;
  return NULL;
}

int main(int argc, char **argv) {
  if (argc != 5) return 2;
  image = open(argv[1], O_RDWR);
  if (image < 0) {
    perror(argv[1]);
    return 1;
  }
  if (asprintf(&failing_path, "%s.failing", argv[1]) < 0) return 1;
  iops = atof(argv[3]);
  bytes_per_s = atof(argv[4]);
  struct fuse_operations operations = {
      .getattr = on_getattr, .open = on_open, .read = on_read, .write = on_write, .init = on_init};
  char *arguments[] = {argv[0], argv[2], "-o", "max_threads=32"};
  return fuse_main(4, arguments, &operations, NULL);
}
