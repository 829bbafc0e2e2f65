// Produce and consume over a WebSocket.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { controlFramesMax } from "../../../src/server/listeners/http/routes/websocket.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { curl, type HttpServer, send, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
});

afterAll(() => node.server.dispose());

type Message = Readonly<Record<string, ReturnType<typeof JSON.parse>>>;

/** A socket whose messages can be waited for. */
class SocketClient {
  readonly received: Message[] = [];
  readonly closed: Promise<number>;
  readonly #socket: WebSocket;
  #wake: () => void = () => {};

  private constructor(socket: WebSocket) {
    this.#socket = socket;
    socket.onmessage = ({ data }) => {
      this.received.push(JSON.parse(String(data)));
      this.#wake();
    };
    this.closed = new Promise((resolve) => {
      socket.onclose = ({ code }) => resolve(code);
    });
  }

  static open(): Promise<SocketClient> {
    const socket = new WebSocket(`${base.replace("http", "ws")}/v1/stream`);
    const client = new SocketClient(socket);
    return new Promise((resolve, reject) => {
      socket.onopen = () => resolve(client);
      socket.onerror = () => reject(new Error("no socket"));
    });
  }

  send(message: object | string): void {
    this.#socket.send(typeof message === "string" ? message : JSON.stringify(message));
  }

  sendControlFrames(method: "ping" | "pong", count: number): void {
    const socket = this.#socket as WebSocket & Record<typeof method, () => void>; // proof: Bun's extension
    for (let i = 0; i < count; i += 1) socket[method]();
  }

  async until(condition: () => boolean): Promise<void> {
    while (!condition()) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  close(): void {
    this.#socket.close();
  }
}

test("[system] http: one WebSocket produces and consumes, byte for byte and in order", async () => {
  await send(`${base}/v1/topics`, "POST", { name: "chat", partitions: 1 });
  const client = await SocketClient.open();
  client.send({ op: "consume", id: 1, topic: "chat", from: "earliest" });
  client.send('{"op":"produce","id":2,"topic":"chat","record":{"value":{"x":1.0, "y":10e2}}}');
  for (let i = 0; i < 200; i += 1)
    client.send({ op: "produce", id: 100 + i, topic: "chat", record: { value: i } });
  const records = () =>
    client.received.filter(({ id, record }) => id === 1 && record !== undefined);
  await client.until(() => records().length === 201);
  const replies = client.received.filter(({ offset }) => offset !== undefined);
  await client.until(
    () => client.received.filter(({ offset }) => offset !== undefined).length === 201,
  );
  expect(replies[0]).toEqual({ id: 2, partition: 0, offset: 0 });
  expect(records().map(({ record }) => record.offset)).toEqual([...Array(201).keys()]);
  expect(records()[200]?.["next"]).toBe("0:201");
  // A new connection resumes from `next`.
  client.close();
  await client.closed;
  const again = await SocketClient.open();
  again.send({ op: "consume", id: 1, topic: "chat", from: records()[198]?.["next"] });
  await again.until(() => again.received.length === 2);
  expect(again.received.map(({ record }) => record.value)).toEqual([198, 199]);
  again.send({ op: "stop", id: 1 });
  again.send({ op: "produce", id: 3, topic: "chat", record: { value: "after" } });
  await again.until(() => again.received.some(({ id }) => id === 3));
  again.send({ op: "consume", id: 1, topic: "chat", from: "-1" });
  await again.until(() => again.received.filter(({ id }) => id === 1).length === 3);
  expect(again.received.at(-1)?.["record"].value).toBe("after");
  again.close();
  const stored = await kcat(node.server.address, ["-C", "-t", "chat", "-c", "1", "-q"]);
  expect(stored.toString()).toBe('{"x":1.0, "y":10e2}\n');
});

test("http: an invalid message gets an error and the WebSocket stays open", async () => {
  await send(`${base}/v1/topics`, "POST", { name: "strict", partitions: 1 });
  const client = await SocketClient.open();
  for (const message of [
    "no json",
    '{"op":"produce","id":1,"topic":"absent","record":{"value":1}}',
    '{"op":"consume","id":2,"topic":"strict","form":"earliest"}',
    '{"op":"produce","id":3,"topic":"strict","record":{"valu":1}}',
    '{"op":"fly","id":4}',
    `{"op":"produce","id":5,"topic":"strict","record":{"value":${"[".repeat(31)}${"]".repeat(31)}}}`,
    `"${"x".repeat(1_100_000)}"`,
  ])
    client.send(message);
  await client.until(() => client.received.length === 7);
  expect(client.received.map(({ id, problem }) => [id, problem.status])).toEqual([
    ...[
      [null, 400],
      [1, 404],
      [2, 422],
      [3, 422],
      [null, 422],
      [null, 422],
      [null, 413],
    ],
  ]);
  client.send({ op: "produce", id: 9, topic: "strict", record: { value: 9 } });
  await client.until(() => client.received.length === 8);
  expect(client.received[7]?.["offset"]).toBe(0);
  client.close();
});

test("[system] http: a plain request to the WebSocket path is 426 (HTTP/1.1 and HTTP/2)", async () => {
  for (const version of ["--http1.1", "--http2-prior-knowledge"]) {
    const [text = "", status] = await curl([version, `${base}/v1/stream`]);
    expect([version, status, JSON.parse(text).status]).toEqual([version, "426", 426]);
  }
});

test("http: reusing a subscription id is an error that leaves the subscription running", async () => {
  await send(`${base}/v1/topics`, "POST", { name: "twice" });
  const client = await SocketClient.open();
  for (let i = 0; i < 2; i += 1)
    client.send({ op: "consume", id: 1, topic: "twice", from: "earliest" });
  await client.until(() => client.received.length === 1);
  await send(`${base}/v1/topics/twice/records`, "POST", { value: 1 });
  await client.until(() => client.received.length === 2);
  expect(client.received).toMatchObject([{ problem: { status: 422 } }, { record: { value: 1 } }]);
  client.close();
});

test("http: a flood of pings or pongs closes the WebSocket", async () => {
  for (const method of ["ping", "pong"] as const) {
    const client = await SocketClient.open();
    client.sendControlFrames(method, controlFramesMax);
    client.send("x");
    await client.until(() => client.received.length > 0);
    client.sendControlFrames(method, 10 * controlFramesMax);
    expect(await client.closed).toBe(1006);
  }
});

test("http: shutdown closes WebSockets with code 1001", async () => {
  await send(`${base}/v1/topics`, "POST", { name: "last" });
  const client = await SocketClient.open();
  client.send({ op: "consume", id: 1, topic: "last", from: "latest" });
  client.send({ op: "produce", id: 2, topic: "last", record: { value: "last" } });
  await client.until(() => client.received.some(({ id }) => id === 2));
  await node.server.stop();
  expect(await client.closed).toBe(1001);
});
