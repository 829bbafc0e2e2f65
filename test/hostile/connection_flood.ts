// `bun connection_flood.ts PORT` opens connections, sends a few bytes and resets them until it is
// killed. It uses system calls, because it must be faster than a node accepts.

import { dlopen } from "bun:ffi";

const libc = dlopen("libc.so.6", {
  socket: { args: ["i32", "i32", "i32"], returns: "i32" },
  setsockopt: { args: ["i32", "i32", "i32", "buffer", "u32"], returns: "i32" },
  connect: { args: ["i32", "buffer", "u32"], returns: "i32" },
  send: { args: ["i32", "buffer", "u64", "i32"], returns: "i32" },
  close: { args: ["i32"], returns: "i32" },
}).symbols;

/** Source: sys/socket.h. */
const [ipv4, nonblockingStream, socketLevel, linger, noSignal] = [2, 0x801, 1, 13, 0x4000];
const port = Number(process.argv[2]);
const address = Uint8Array.of(ipv4, 0, port >> 8, port, 127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0);
const resetOnClose = Int32Array.of(1, 0);
const garbage = Buffer.from("\x01\x02\r\n\r\n");
const parent = process.ppid;

for (let count = 1; process.ppid === parent; count += 1) {
  const descriptor = libc.socket(ipv4, nonblockingStream, 0);
  libc.setsockopt(descriptor, socketLevel, linger, resetOnClose, 8);
  libc.connect(descriptor, address, address.length);
  libc.send(descriptor, garbage, garbage.length, noSignal);
  libc.close(descriptor);
  if (count === 5000) console.log("flooding");
}
