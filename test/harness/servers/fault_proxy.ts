// A TCP proxy that delays and breaks HTTP/1.1 requests. A request starts with the first bytes after
// a response, so the proxy needs no parser and leaves signatures valid.
//
//   bun test/harness/servers/fault_proxy.ts PORT UPSTREAM_PORT DELAY_MS

import { connect, createServer, type Server, type Socket } from "node:net";

/** After a "timeout" the server has handled the request, but the response never arrives. */
const faults = ["timeout", "503", "truncation"] as const;
type Fault = (typeof faults)[number];

export class FaultProxy {
  /** Every this many requests, one gets the next kind of fault. 0 disables them. */
  faultInterval = 0;
  readonly injected: Record<Fault, number> = { timeout: 0, "503": 0, truncation: 0 };
  /** Resets every request. */
  isDown = false;
  /** Includes the HTTP headers. */
  responseBytes = 0;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  #requestCount = 0;

  constructor(port: number, upstreamPort: number, delayMs = 0) {
    this.#server = createServer({ noDelay: true }, (client) =>
      this.#relay(
        client,
        connect({ host: "127.0.0.1", port: upstreamPort, noDelay: true }),
        delayMs,
      ),
    ).listen(port, "127.0.0.1");
  }

  #relay(client: Socket, server: Socket, delayMs: number): void {
    let isIdle = true;
    let fault: Fault | undefined;
    this.#sockets.add(client);
    client.on("error", () => client.destroy());
    server.on("error", () => client.destroy());
    server.on("end", () => client.end());
    client.on("close", () => {
      this.#sockets.delete(client);
      server.destroy();
    });
    client.on("data", (bytes) => {
      if (this.isDown) return void client.destroy();
      if (isIdle) {
        isIdle = false;
        fault = this.#nextFault();
        if (fault === "503")
          client.end("HTTP/1.1 503 Slow Down\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        server.cork();
        setTimeout(() => server.uncork(), delayMs);
      }
      if (fault !== "503") server.write(bytes);
    });
    server.on("data", (bytes) => {
      isIdle = true;
      this.responseBytes += bytes.length;
      if (fault === undefined) client.write(bytes);
      else if (fault === "truncation" && client.writable) client.end(bytes.slice(0, -3));
    });
  }

  #nextFault(): Fault | undefined {
    this.#requestCount += 1;
    // The index is a fraction between two faults.
    const fault = faults[(this.#requestCount / this.faultInterval) % faults.length];
    if (fault !== undefined) this.injected[fault] += 1;
    return fault;
  }

  [Symbol.dispose](): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}

if (import.meta.main) {
  const [port = 0, upstreamPort = 0, delayMs] = process.argv.slice(2).map(Number);
  void new FaultProxy(port, upstreamPort, delayMs);
}
