// Produce and consume over one WebSocket (HTTP/1.1 only). Each message is a JSON object:
//
//   -> { "op": "produce", "id": 1, "topic": "t", "record": { "value": ... } }
//   <- { "id": 1, "partition": 0, "offset": 12 }
//   -> { "op": "consume", "id": 2, "topic": "t", "from": "earliest", "partition": 0 }
//   <- { "id": 2, "next": "0:13", "record": { ... } }      for each record, until
//   -> { "op": "stop", "id": 2 }
//   <- { "id": 1, "problem": { ... } }                     if a request fails
//
// The client chooses the ids. A subscription's records arrive in order, and produce acknowledgments
// arrive as they complete. Subscriptions pause while the client is not reading.

import { type Static, Type } from "@sinclair/typebox";
import { type ElysiaWS, websocket } from "elysia/ws";
import { freeBuffer } from "../../../../base/arrays.ts";
import { JsonScanner } from "../../../../text/json_scanner.ts";
import {
  gatewayRequestBytes,
  httpWaitMsMax,
  jsonBytesMax,
  smallRequestBytesMax,
  socketProducesMax,
  socketSubscriptionsMax,
} from "../../../../limits/limits.ts";
import type { Holding, Reservation } from "../../../../limits/budget.ts";
import { memoryOfBody } from "../../../gateway/bodies.ts";
import type { Gateway, Stream } from "../../../gateway/gateway.ts";
import { Poll } from "../../../gateway/poll.ts";
import { positionsFrom } from "../../../gateway/positions.ts";
import { busy, loginEnded, Problem, shuttingDown } from "../../../gateway/problems.ts";
import {
  type ProduceResults,
  sendRecords,
  RecordBatcher,
} from "../../../gateway/record_batcher.ts";
import type { Session } from "../../../gateway/session.ts";
import { toProblem, validator } from "../errors.ts";
import { parseEnvelope } from "../json.ts";
import { parseJsonRecord } from "../record_json.ts";
import { authorizePage, renderPage } from "../../../records/record_workers.ts";
import { formatQuery } from "../record_view.ts";
import { routeGroup } from "../route_group.ts";
import {
  emptyResponse,
  isolationSchema,
  noQuery,
  partitionSchema,
  problems,
  strictObject,
  topicNameSchema,
} from "../schemas.ts";

const envelope = {
  op: Type.Union([Type.Literal("produce"), Type.Literal("consume"), Type.Literal("stop")]),
  id: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
};
const consumeSchema = strictObject({
  ...envelope,
  ...formatQuery.properties,
  topic: topicNameSchema,
  isolation: Type.Optional(isolationSchema),
  from: Type.Optional(Type.String()),
  partition: Type.Optional(partitionSchema),
});
const validateEnvelope = validator(Type.Object(envelope));
const validateProduce = validator(
  strictObject({ ...envelope, topic: topicNameSchema, record: Type.Unknown() }),
);
const validateConsume = validator(consumeSchema);
const validateStop = validator(strictObject(envelope));
const decoder = new TextDecoder();
const scanner = new JsonScanner(["record"]);

const messageBytesMax = 2 * jsonBytesMax;
/** Messages that may wait for memory or a time slice. Bun cannot pause a WebSocket, so one more closes it. */
const waitingMax = socketProducesMax + 2 * socketSubscriptionsMax;
const waitingMessageBytes = 512;
/** Of a client's frame, with its mask. Source: RFC 6455, 5.2. */
const frameHeaderBytesMin = 6;
/** Per second. Bun handles every ping of a read at once, with a system call for each pong. */
export const controlFramesMax = 100;

/** Source: RFC 6455, 7.4, and the IANA close code registry. */
const CloseCode = { goingAway: 1001, policyViolation: 1008, tryAgainLater: 1013 } as const;
type CloseReason = readonly [code: number, text: string];
const shutdown: CloseReason = [CloseCode.goingAway, "the node is shutting down"];
const overflow: CloseReason = [
  CloseCode.tryAgainLater,
  "too much input waits; send less at a time",
];

/**
 * Server options that hand every message to Elysia as bytes. It would run a text message through
 * JSON.parse before any hook, which loses the source text of record values.
 */
export const rawMessages: Bun.WebSocketHandler<unknown> = {
  // Up to this size, an oversized message gets an error. A larger one closes the socket.
  maxPayloadLength: messageBytesMax,
  message: (socket, message) => websocket.message(socket as never, Buffer.from(message)), // proof: Elysia redeclares the same socket type
};

type Socket = Pick<ElysiaWS, "sendText" | "close" | "terminate"> & { readonly raw: object };

/** `poll` is null until the start offsets have been looked up. */
interface Subscription {
  poll: Poll | null;
}

export class Connection implements Stream {
  /** No idle timeout: Bun pings the client and closes the socket if it does not respond. */
  readonly lastActive = null;
  readonly #session: Session;
  readonly #subscriptions = new Map<number, Subscription>();
  #socket: Socket | null = null;
  #producesInFlight = 0;
  /** Set once the socket is ending. */
  #closeReason: CloseReason | null = null;
  /** Whether it ends without a close frame. */
  #mustReset = false;
  /** Set while the socket applies backpressure. */
  #drained: PromiseWithResolvers<void> | null = null;

  /** Bun's buffers: the part of a message that has arrived, and unsent messages. */
  readonly #input: Holding;
  readonly #output: Holding;
  /** Messages that wait for memory or a time slice. */
  readonly #waiting: Holding;
  readonly #closed = new AbortController();
  readonly #waitingMessages: Uint8Array[] = [];
  /**
   * Where in the connection's bytes the last complete message ends, at the earliest. Any allowance for
   * framing or TLS would let many small messages hide an unfinished one.
   */
  #consumedBytes = 0;
  /** What Bun had read at the last scan. Later messages end after it, so framing does not add up. */
  #scannedBytes = 0;
  /** Bun keeps the buffer in which it assembled the largest message until the connection ends. */
  #largestBytes = 0;
  /** False if the socket table will not report the end of the connection. */
  #isWatched = false;
  /** Pings and pongs since `#controlWindowStart`, in monotonic ms. */
  #controlFrames = 0;
  #controlWindowStart = 0;

  constructor(session: Session) {
    this.#session = session;
    this.#input = session.gateway.readAhead.hold(session.owner);
    this.#waiting = session.gateway.readAhead.hold(session.owner);
    this.#output = session.holdOutput(() => this.expire());
  }

  onOpen(socket: Socket): void {
    this.#socket = socket;
    const { gateway, owner, socket: connection } = this.#session;
    // Until a scan, the connections from one client port have one entry, which watches one socket.
    connection?.onEnd?.();
    if (connection?.isClosed === true) this.#onEnd();
    else if (connection !== null) {
      this.#isWatched = true;
      connection.onScan = (readBytes) => this.#onScan(readBytes);
      connection.onEnd = () => this.#onEnd();
    }
    gateway.addStream(owner, this);
  }

  /** Nothing would charge the input of a socket that stayed open. The table may be about to reset it. */
  #onEnd(): void {
    this.#isWatched = false;
    if (this.#socket === null) this.#release();
    else setImmediate(() => this.expire());
  }

  #onScan(readBytes: number): void {
    if (this.#socket === null) return;
    this.#consumedBytes = Math.min(this.#consumedBytes, readBytes);
    this.#scannedBytes = readBytes;
    const partialBytes = Math.min(readBytes - this.#consumedBytes, messageBytesMax);
    this.#chargeInput(Math.max(partialBytes, this.#largestBytes));
  }

  #chargeInput(bytes: number): void {
    const { gateway, owner } = this.#session;
    if (gateway.tryReadAhead(owner, this.#input, bytes > smallRequestBytesMax ? bytes : 0)) return;
    // Bun holds these bytes until the connection ends, which a close frame leaves to the client.
    this.#input.resize(bytes);
    this.#mustReset = true;
    this.#overflow();
  }

  #release(): void {
    this.#input.resize(0);
    this.#output.resize(0);
  }

  #chargeOutput(): void {
    const raw = this.#socket?.raw as Bun.ServerWebSocket | undefined; // proof: Elysia wraps Bun's socket
    if (raw !== undefined) this.#output.resize(raw.getBufferedAmount());
  }

  /** Takes over the buffer of `bytes`, and may free it. */
  onMessage(bytes: Uint8Array): void {
    const end = this.#consumedBytes + frameHeaderBytesMin + bytes.byteLength;
    this.#consumedBytes = Math.max(end, this.#scannedBytes);
    const { gateway, owner } = this.#session;
    gateway.checkMemory();
    if (bytes.byteLength > this.#largestBytes && this.#socket !== null) {
      this.#largestBytes = bytes.byteLength;
      this.#chargeInput(bytes.byteLength);
    }
    if (this.#socket === null) return freeBuffer(bytes);
    const waitingBytes = this.#waiting.amount + bytes.byteLength + waitingMessageBytes;
    const isFull = this.#waitingMessages.length >= waitingMax;
    if (isFull || !gateway.tryReadAhead(owner, this.#waiting, waitingBytes)) {
      freeBuffer(bytes);
      return this.#overflow();
    }
    if (this.#waitingMessages.push(bytes) === 1) void this.#handleWaiting();
  }

  /** The produces in flight still get their results, so that the client knows what to send again. */
  #overflow(): void {
    if (this.#closeReason !== null) return;
    const { gateway, caller } = this.#session;
    gateway.countRejection("too much WebSocket input waits", caller.clientAddress);
    this.end(overflow);
  }

  /** Bun has queued the pong for a ping, whether or not the client reads. */
  onControlFrame(): void {
    const now = performance.now();
    if (now - this.#controlWindowStart > 1000)
      [this.#controlWindowStart, this.#controlFrames] = [now, 0];
    this.#controlFrames += 1;
    if (this.#controlFrames > controlFramesMax) return this.expire();
    this.#session.gateway.checkMemory();
    this.#chargeOutput();
  }

  /** The socket has one place in its owner's queues, however many messages wait. */
  async #handleWaiting(): Promise<void> {
    const { gateway, owner } = this.#session;
    const messages = this.#waitingMessages;
    for (let bytes = messages[0]; bytes !== undefined; bytes = messages[0]) {
      const needed = gatewayRequestBytes + memoryOfBody(bytes.byteLength);
      const memory = await gateway.reserve(owner, needed, this.#closed.signal);
      await gateway.nextSlice(owner);
      if (messages.shift() === undefined) return memory.release();
      this.#waiting.resize(this.#waiting.amount - bytes.byteLength - waitingMessageBytes);
      const producesInFlight = this.#producesInFlight;
      this.#handle(bytes, memory);
      if (this.#producesInFlight > producesInFlight) continue;
      freeBuffer(bytes);
      memory.release();
    }
  }

  /** If this starts a produce, that releases `memory`. */
  #handle(bytes: Uint8Array, memory: Reservation): void {
    if (!this.checkLogin()) return;
    let id: number | null = null;
    try {
      if (bytes.byteLength > jsonBytesMax)
        throw new Problem(
          "body-too-large",
          `the message exceeds ${jsonBytesMax} bytes. POST the record as application/octet-stream instead.`,
        );
      const [record] = scanner.reset(bytes).readFields() ?? [];
      const message = validateEnvelope(parseEnvelope(bytes, [record]), "the message");
      id = message.id;
      if (this.#closeReason !== null)
        throw this.#closeReason === shutdown ? shuttingDown() : busy();
      if (message.op === "produce")
        this.#produce(id, validateProduce(message, "the message").topic, record ?? bytes, memory);
      else if (message.op === "consume") this.#subscribe(validateConsume(message, "the message"));
      else this.#unsubscribe(validateStop(message, "the message").id);
    } catch (error) {
      this.#sendError(id, error);
    }
  }

  /** Closes the socket if the login has ended, once the produces in flight have their results. */
  checkLogin(): boolean {
    if (this.#session.identity.isValid()) return true;
    if (this.#closeReason !== null) return false;
    this.#sendError(null, loginEnded());
    this.end([CloseCode.policyViolation, "the login has ended"]);
    return false;
  }

  onDrain(): void {
    this.#chargeOutput();
    this.#drained?.resolve();
    this.#drained = null;
  }

  onClose(): void {
    this.#socket = null;
    this.#closed.abort();
    for (const bytes of this.#waitingMessages.splice(0)) freeBuffer(bytes);
    this.#waiting.resize(0);
    this.#session.gateway.removeStream(this);
    // Bun keeps its buffers while it waits for the client to close the connection.
    if (!this.#isWatched) this.#release();
    else if (this.#input.amount + this.#output.amount > 0) this.#session.gateway.sockets.scanSoon();
    this.end();
    this.onDrain();
  }

  /** Closes the socket once the produces in flight have been acknowledged. */
  end(reason: CloseReason = shutdown): void {
    this.#closeReason ??= reason;
    for (const id of this.#subscriptions.keys()) this.#unsubscribe(id);
    if (this.#producesInFlight > 0) return;
    if (this.#mustReset) this.expire();
    else this.#socket?.close(...this.#closeReason);
  }

  expire(): void {
    this.#socket?.terminate();
  }

  #send(text: string): void {
    const result = this.#socket?.sendText(text);
    // 0 means that Bun dropped the message. Closing makes the client resume instead of missing it.
    if (result === 0)
      this.#socket?.close(CloseCode.tryAgainLater, "the client is reading too slowly");
    if (result !== -1) return;
    this.#drained ??= Promise.withResolvers();
    this.#chargeOutput();
  }

  #sendError(id: number | null, error: unknown): void {
    this.#send(JSON.stringify({ id, problem: toProblem(error, this.#session.gateway.log).body() }));
  }

  #produce(id: number, topic: string, source: Uint8Array, memory: Reservation): void {
    if (this.#producesInFlight >= socketProducesMax) throw busy();
    const batcher = new RecordBatcher(this.#session, this.#session.topic(topic), -1);
    const record = parseJsonRecord(source, this.#session.gateway.wallMs());
    void sendRecords(batcher, [record]).then((results) => {
      memory.release();
      this.#acknowledge(id, results);
    });
    this.#producesInFlight += 1;
  }

  #acknowledge(id: number, results: ProduceResults): void {
    this.#producesInFlight -= 1;
    if (results.problems.has(0)) this.#sendError(id, results.problems.get(0));
    else
      this.#send(
        JSON.stringify({ id, partition: results.partitions[0], offset: results.offsets[0] }),
      );
    if (this.#closeReason !== null) this.end();
  }

  #subscribe(request: Static<typeof consumeSchema>): void {
    if (this.#subscriptions.has(request.id))
      throw new Problem(
        "validation",
        `subscription ${request.id} already exists. Stop it first, or use another id.`,
      );
    if (this.#subscriptions.size >= socketSubscriptionsMax) throw busy();
    void this.#consume(request);
  }

  #unsubscribe(id: number): void {
    this.#subscriptions.get(id)?.poll?.stop();
    this.#subscriptions.delete(id);
    // Its page is no longer charged, so it must stop waiting for the client.
    this.#drained?.resolve();
    this.#drained &&= Promise.withResolvers();
  }

  async #consume({ id, from = "latest", ...request }: Static<typeof consumeSchema>): Promise<void> {
    const subscription: Subscription = { poll: null };
    this.#subscriptions.set(id, subscription);
    const isActive = () => this.#subscriptions.get(id) === subscription;
    try {
      const topic = this.#session.topic(request.topic);
      const positions = await positionsFrom(
        this.#session,
        topic,
        request.partition,
        from,
        request.isolation,
      );
      while (isActive()) {
        subscription.poll ??= new Poll(
          this.#session,
          topic,
          positions,
          jsonBytesMax,
          false,
          request.isolation,
        );
        await this.#sendPage(id, subscription.poll, request, isActive);
      }
    } catch (error) {
      // Stopping a subscription fails its pending poll, which is not an error for the client.
      if (!isActive()) return;
      this.#unsubscribe(id);
      this.#sendError(id, error);
    }
  }

  /** As part of `#consume`, its variables would keep the page while the subscription is idle. */
  async #sendPage(
    id: number,
    poll: Poll,
    request: Omit<Static<typeof consumeSchema>, "id" | "from">,
    isActive: () => boolean,
  ): Promise<void> {
    const layout = { kind: "messages", id, positions: new Map(poll.positions) } as const;
    const page = await poll.next(poll.streamRecordsMax, httpWaitMsMax);
    const subjects = new Set<string>();
    const lines = await renderPage(this.#session, page, layout, request, subjects);
    // The bytes and their text. Each message repeats the positions of all partitions.
    poll.holdRendered(3 * lines.length);
    for (const message of decoder.decode(lines).split("\n").slice(0, -1)) {
      // Decoding can make a page larger than the socket's buffer.
      while (this.#drained !== null && isActive()) {
        await this.#drained.promise;
        authorizePage(this.#session, request, subjects);
      }
      if (!isActive()) return;
      this.#send(message);
    }
    while (this.#drained !== null && isActive()) await this.#drained.promise;
  }
}

export function webSocketRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Records"] })
    .get(
      "/v1/stream",
      () => {
        const detail =
          "this endpoint requires a WebSocket. Connect with ws:// over HTTP/1.1, or use /v1/topics/{topic}/records.";
        throw new Problem("upgrade-required", detail, {}, { upgrade: "websocket" });
      },
      {
        detail: {
          operationId: "openWebSocket",
          summary: "Produce and consume over a WebSocket (HTTP/1.1)",
          description:
            'Messages are JSON. {"op":"produce","id":1,"topic":"t","record":{"value":1}} returns {"id":1,"partition":0,"offset":0}. {"op":"consume","id":2,"topic":"t","from":"earliest"} returns {"id":2,"next":"0:1","record":{...}} for each record, until the client sends {"op":"stop","id":2}. A consume message also accepts partition, isolation, keyFormat and valueFormat.',
        },
        response: { 101: emptyResponse("The WebSocket is open."), ...problems(426) },
      },
    )
    .resolve(({ session }) => {
      gateway.admitStream(session.owner);
      return { connection: new Connection(session) };
    })
    .ws("/v1/stream", {
      query: noQuery,
      body: Type.Uint8Array(),
      open: (socket) => socket.data.connection.onOpen(socket),
      message: (socket, bytes) => socket.data.connection.onMessage(bytes),
      ping: (socket) => socket.data.connection.onControlFrame(),
      pong: (socket) => socket.data.connection.onControlFrame(),
      drain: (socket) => socket.data.connection.onDrain(),
      close: (socket) => socket.data.connection.onClose(),
    });
}
