// Adds latency to TCP connections without limiting their bandwidth. It works where the kernel has no
// netem, at the cost of copying every byte in this process.

import { connect, createServer, type Server, type Socket } from "node:net";
import { freePort } from "../../test/harness/process/child.ts";
import { parseAddress } from "../../test/harness/kafka/connection.ts";

export class DelayProxy implements Disposable {
  readonly #delayMs: number;
  readonly #servers: Server[] = [];
  readonly #sockets = new Set<Socket>();

  /** The delay applies to each direction. Timers round it up. */
  constructor(delayMs: number) {
    this.#delayMs = delayMs;
  }

  /** Returns an address whose connections are forwarded to `address`. */
  forward(address: string): string {
    const { hostname: host, port } = parseAddress(address);
    const server = createServer({ noDelay: true }, (client) => {
      const upstream = connect({ host, port, noDelay: true });
      this.#relay(client, upstream);
      this.#relay(upstream, client);
    });
    const ownPort = freePort();
    this.#servers.push(server.listen(ownPort, host));
    return `${host}:${ownPort}`;
  }

  #relay(from: Socket, to: Socket): void {
    const delayed: Buffer[] = [];
    this.#sockets.add(from);
    from.on("error", () => from.destroy());
    from.on("close", () => {
      this.#sockets.delete(from);
      to.destroy();
    });
    from.on("data", (bytes: Buffer) => {
      delayed.push(bytes);
      setTimeout(() => to.write(delayed.shift() ?? ""), this.#delayMs);
    });
  }

  [Symbol.dispose](): void {
    for (const server of this.#servers) server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}
