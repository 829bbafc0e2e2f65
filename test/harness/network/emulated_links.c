// A switch whose links have a delay, a rate and losses, for kernels without netem (ADR 370).
//
//   emulated_links STATE_FILE PORT_COUNT
//
// It creates the TUN devices port0, port1 and so on, prints a line, and forwards IPv4 packets until its
// stdin closes. The last byte of an address is its port, except that .254 is port 0. A packet passes the
// sender's link and then the receiver's. Each direction of a link is a queue that drops at its tail.
//
// STATE_FILE is an array of `struct state`, which emulated_links.ts maps too. That side writes the
// settings and this side the counters, each as one aligned double, so neither needs a lock.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <math.h>
#include <net/if.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

enum { ports_max = 16, mtu = 1500, reads_per_turn = 64, queue_packets_min = 16 };
// A queue holds what its link sends in this time, like the buffer of a router.
static const double queue_ms = 50;

struct state {
  double delay_ms;
  double bits_per_second;
  double loss_ratio;
  double received_bytes;
};

struct packet {
  struct packet *next;
  double due_ms;
  size_t size;
  unsigned char bytes[mtu];
};

struct queue {
  struct packet *first;
  struct packet *last;
  // When the link will have sent every packet that it has accepted.
  double idle_at_ms;
};

static volatile struct state *states;
static int port_count;
// The devices, and then stdin.
static struct pollfd descriptors[ports_max + 1];
static struct queue uplinks[ports_max];
static struct queue downlinks[ports_max];

static double now_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return 1e3 * (double)time.tv_sec + (double)time.tv_nsec / 1e6;
}

// Takes ownership of a packet that reaches the link at its `due_ms`.
static void enqueue(struct queue *queue, int port, struct packet *packet) {
  double ms_per_byte = 8e3 / states[port].bits_per_second;
  double wait_ms = fmax(0, queue->idle_at_ms - packet->due_ms);
  bool is_full = wait_ms > fmax(queue_ms, queue_packets_min * mtu * ms_per_byte);
  if (is_full || drand48() < states[port].loss_ratio) {
    free(packet);
    return;
  }
  queue->idle_at_ms = packet->due_ms + wait_ms + (double)packet->size * ms_per_byte;
  packet->due_ms = queue->idle_at_ms + states[port].delay_ms;
  packet->next = NULL;
  if (queue->first == NULL) queue->first = packet;
  else queue->last->next = packet;
  queue->last = packet;
}

static struct packet *take_due(struct queue *queue, double now) {
  struct packet *packet = queue->first;
  if (packet == NULL || packet->due_ms > now) return NULL;
  queue->first = packet->next;
  return packet;
}

static void read_packets(int port) {
  for (int i = 0; i < reads_per_turn; i++) {
    struct packet *packet = malloc(sizeof *packet);
    if (packet == NULL) err(1, "malloc");
    ssize_t size = read(descriptors[port].fd, packet->bytes, mtu);
    if (size < 0) {
      if (errno != EAGAIN) err(1, "read from port %d", port);
      free(packet);
      return;
    }
    packet->size = (size_t)size;
    packet->due_ms = now_ms();
    enqueue(&uplinks[port], port, packet);
  }
}

static void route(struct packet *packet) {
  bool is_ipv4 = packet->size >= 20 && packet->bytes[0] >> 4 == 4;
  int port = is_ipv4 ? packet->bytes[19] % 254 : port_count;
  if (port < port_count) enqueue(&downlinks[port], port, packet);
  else free(packet);
}

// Forwards the packets that are due, and returns when the next one is.
static double forward(void) {
  double now = now_ms();
  double next_ms = now + 1000;
  struct packet *packet;
  for (int port = 0; port < port_count; port++) {
    while ((packet = take_due(&uplinks[port], now)) != NULL) route(packet);
    if (uplinks[port].first != NULL) next_ms = fmin(next_ms, uplinks[port].first->due_ms);
  }
  for (int port = 0; port < port_count; port++) {
    while ((packet = take_due(&downlinks[port], now)) != NULL) {
      // A device that is not up yet rejects the packet.
      if (write(descriptors[port].fd, packet->bytes, packet->size) > 0)
        states[port].received_bytes += (double)packet->size;
      free(packet);
    }
    if (downlinks[port].first != NULL) next_ms = fmin(next_ms, downlinks[port].first->due_ms);
  }
  return next_ms;
}

static int open_device(int port) {
  struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
  snprintf(request.ifr_name, IFNAMSIZ, "port%d", port);
  int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0) err(1, "create %s", request.ifr_name);
  return device;
}

int main(int argc, char **argv) {
  port_count = argc == 3 ? atoi(argv[2]) : 0;
  if (port_count < 1 || port_count > ports_max)
    errx(2, "usage: emulated_links STATE_FILE PORT_COUNT, with at most %d ports", ports_max);
  size_t size = (size_t)port_count * sizeof *states;
  states = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, open(argv[1], O_RDWR), 0);
  if (states == MAP_FAILED) err(1, "map %s", argv[1]);
  for (int port = 0; port < port_count; port++)
    descriptors[port] = (struct pollfd){.fd = open_device(port), .events = POLLIN};
  descriptors[port_count] = (struct pollfd){.fd = STDIN_FILENO, .events = POLLIN};
  // A real network does not wait for the hosts' processes.
  if (setpriority(PRIO_PROCESS, 0, -10) < 0) warn("delays will grow when the cores are busy");
  prctl(PR_SET_TIMERSLACK, 1000);
  puts("ready");
  fflush(stdout);

  while (descriptors[port_count].revents == 0) {
    long long wait_ns = (long long)(1e6 * fmax(0, forward() - now_ms()));
    struct timespec timeout = {.tv_sec = wait_ns / 1000000000, .tv_nsec = wait_ns % 1000000000};
    if (ppoll(descriptors, (nfds_t)port_count + 1, &timeout, NULL) < 0) err(1, "ppoll");
    for (int port = 0; port < port_count; port++)
      if (descriptors[port].revents != 0) read_packets(port);
  }
  return 0;
}
