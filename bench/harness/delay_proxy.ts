// Adds latency to TCP connections without limiting their bandwidth. It works where the kernel has no
// netem, at the cost of copying every byte in this process.

import { connect, createServer, type Server, type Socket } from "node:net";

/** The address that nodes advertise so that their peers connect through the proxy. */
export const proxyHost = "127.0.0.2";

export class DelayProxy implements Disposable {
  /** Applies to each direction. Timers round it up. */
  delayMs = 0;
  readonly #servers: Server[] = [];
  readonly #sockets = new Set<Socket>();

  /** Forwards `proxyHost:port` to `127.0.0.1:port`. */
  forward(port: number): void {
    const server = createServer({ noDelay: true }, (client) => {
      const upstream = connect({ host: "127.0.0.1", port, noDelay: true });
      this.#relay(client, upstream);
      this.#relay(upstream, client);
    });
    this.#servers.push(server.listen(port, proxyHost));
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
      if (this.delayMs === 0 && delayed.length === 0) return void to.write(bytes);
      delayed.push(bytes);
      setTimeout(() => to.write(delayed.shift() ?? ""), this.delayMs);
    });
  }

  [Symbol.dispose](): void {
    for (const server of this.#servers) server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}
