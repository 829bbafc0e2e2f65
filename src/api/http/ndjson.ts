// Streaming produce: one record per NDJSON line, acknowledged in order while the upload continues. One group
// of lines is written at a time, which keeps them in order, and the lines that arrive meanwhile form the
// next one. Reading pauses while too much waits, which includes acknowledgments that the client has not read.

import { afterWhitespace } from "../../text/json_scanner.ts";
import { streamBytesInFlightMax, streamLinesInFlightMax } from "../../limits/limits.ts";
import type { Gateway, Stream } from "../gateway/gateway.ts";
import { loginEnded, noMemory, Problem, shuttingDown } from "../gateway/problems.ts";
import type { Holding, Reservation } from "../../limits/budget.ts";
import { memoryOfBody } from "../gateway/bodies.ts";
import type { Session } from "../gateway/session.ts";
import { BodyReader } from "../gateway/body_reader.ts";
import { toProblem } from "./errors.ts";
import { MediaType, negotiate } from "./media_types.ts";
import { respond, respondStream } from "./responses.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { findLayoutProblem, lineBytesMaxOf } from "../../text/export_line.ts";
import { LineGroup, renderAcks, Upload, type UploadOptions } from "./upload_lines.ts";
import { Utf8Stream } from "../../text/decode.ts";

const newline = 0x0a;
const encoder = new TextEncoder();
/** Failed lines listed in a summary response. */
const summaryProblemsMax = 100;
/** Lines parsed before yielding to the event loop. */
const linesPerTurnMax = 2048;
/** Estimated memory of an unacknowledged line. A line with its own problem counts as many. */
const lineBytes = 32;
const linesPerProblem = 32;
/** Bun allocates this much for a body that is read as a stream, even before its first byte. */
const readerBytes = 256 * 1024;

class Group extends LineGroup {
  /** The memory of the chunks that end in this group. */
  readonly reservations: Reservation[] = [];
  /** Its lines, and what they count toward `streamLinesInFlightMax`. */
  count = 0;
  weight = 0;
}

/** Splits chunks into lines, buffering at most `bytesMax` of an incomplete one. */
class LineSplitter {
  readonly bytesMax: number;
  #buffer = new Uint8Array(0);
  /** Length of the incomplete line, including any part that was too long to buffer. */
  #length = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  get bufferedBytes(): number {
    return this.#buffer.length;
  }

  get incompleteBytes(): number {
    return Math.min(this.#length, this.bytesMax);
  }

  /** Yields each completed line, valid until the next one, or null for a line that is too long. */
  *split(source: Uint8Array): Generator<Uint8Array | null> {
    // `subarray` is much slower on a Buffer than on a plain Uint8Array.
    const chunk = new Uint8Array(source.buffer, source.byteOffset, source.byteLength);
    let start = 0;
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline, start)) {
      let line = chunk.subarray(start, end);
      const length = this.#length + line.length;
      if (this.#length > 0) {
        this.#append(line);
        line = this.#buffer.subarray(0, length);
        this.#length = 0;
      }
      yield length > this.bytesMax ? null : line;
      start = end + 1;
    }
    this.#append(chunk.subarray(start));
  }

  #append(part: Uint8Array): void {
    this.#length += part.length;
    if (this.#length > this.bytesMax) return;
    if (this.#length > this.#buffer.length) {
      const larger = new Uint8Array(Math.min(this.bytesMax, this.#length * 2));
      larger.set(this.#buffer);
      this.#buffer = larger;
    }
    this.#buffer.set(part, this.#length - part.length);
  }
}

class ProduceStream implements Stream {
  readonly #session: Session;
  readonly #gateway: Gateway;
  readonly #name: string;
  /** Undefined until the first valid line has created it. */
  #topic: Topic | undefined;
  readonly #body: BodyReader;
  readonly #upload: Upload;
  readonly #splitter: LineSplitter;
  /** Why a whole group has failed. The lines after it must not be stored either. */
  #failure: Problem | null = null;
  #group = new Group();
  /** Groups that have been written but not yet acknowledged to the client, oldest first. */
  readonly #written: Group[] = [];
  #lineNumber = 0;
  #linesInFlight = 0;
  readonly #counts = { lines: 0, failed: 0 };
  /** Why reading stopped. Null while it continues. */
  #outcome: Problem | "complete" | null = null;
  #response: ReadableStreamDefaultController | undefined;
  #wakeWriter: () => void = () => {};
  #wakeReader: () => void = () => {};
  /** When the client last sent or read data, in monotonic ms. */
  #lastActive: number;
  /** Whether a group is being written. */
  #isWriting = false;

  /** What the stream holds besides its batches: the reader, unsent input and unread results. */
  readonly #memory: Holding;
  readonly #ended = new AbortController();
  readonly #closeStream: () => void;

  constructor(session: Session, request: Request, name: string, options: UploadOptions) {
    const { gateway } = session;
    this.#session = session;
    this.#gateway = gateway;
    this.#memory = gateway.readAhead.hold(session.owner);
    this.#name = name;
    this.#topic = session.findTopic(name);
    this.#upload = new Upload(session, options);
    const batchBytesMax = this.#topic?.maxMessageBytes ?? gateway.defaultMessageBytesMax;
    this.#splitter = new LineSplitter(lineBytesMaxOf(batchBytesMax));
    this.#body = new BodyReader(session.owner, request);
    this.#lastActive = gateway.now();
    this.#closeStream = session.openStream(this);
    this.#readBody().then(
      () => this.end("complete"),
      (error: unknown) => this.end(toProblem(error, gateway.log)),
    );
  }

  /** Stops reading. The lines that have been read are still written and acknowledged. */
  end(outcome: Problem | "complete" = shuttingDown()): void {
    this.#outcome ??= outcome;
    this.#ended.abort();
    this.#body.close();
    this.#wakeReader();
    this.#wakeWriter();
  }

  expire(): void {
    const problem = new Problem(
      "timed-out",
      "the stream was idle for longer than connections.max.idle.ms. Resend the unacknowledged lines.",
    );
    this.end(problem);
    this.#close();
    this.#response?.error(problem);
  }

  checkLogin(): void {
    if (!this.#session.identity.isValid()) this.end(loginEnded());
  }

  #charge(chunkBytes: number): void {
    const { owner } = this.#session;
    const inputBytes = readerBytes + this.#splitter.bufferedBytes + chunkBytes;
    const bytes = inputBytes + lineBytes * this.#linesInFlight;
    if (this.#outcome === null && !this.#gateway.tryReadAhead(owner, this.#memory, bytes))
      throw noMemory(owner);
  }

  #close(): void {
    this.#memory.resize(0);
    this.#closeStream();
  }

  /** Responds with one line per record, then a line with the totals. */
  async respondPerLine(): Promise<Response> {
    // A topic that cannot be created gets an error status.
    while (this.#topic === undefined && this.#written.length === 0 && !this.#isFinished)
      await new Promise<void>((resolve) => (this.#wakeWriter = resolve));
    if (this.#topic === undefined && this.#outcome instanceof Problem) {
      this.#close();
      throw this.#outcome;
    }
    const source: Bun.UnderlyingSource<Uint8Array> = {
      start: (controller) => {
        this.#response = controller;
      },
      pull: async (controller) => {
        const group = await this.#nextCompleted();
        const text = group === null ? `${JSON.stringify(this.#totals())}\n` : renderAcks(group);
        controller.enqueue(encoder.encode(text));
        if (group === null) controller.close();
      },
      cancel: () => {
        this.end();
        this.#close();
      },
    };
    return respondStream(
      this.#session,
      new ReadableStream(source, { highWaterMark: 0 }).getReader(),
      {
        headers: { "content-type": MediaType.ndjson },
      },
    );
  }

  /** Responds once, after the whole body has been processed. */
  async respondWithSummary(): Promise<Response> {
    const problems: object[] = [];
    for (
      let group = await this.#nextCompleted();
      group !== null;
      group = await this.#nextCompleted()
    ) {
      const failed = [...group.problems].sort(([a], [b]) => a - b);
      for (const [line, problem] of failed.slice(0, summaryProblemsMax - problems.length))
        problems.push({ line, problem: problem.body() });
    }
    if (this.#outcome instanceof Problem) throw this.#outcome;
    return respond(this.#session, JSON.stringify({ ...this.#totals(), problems }), {
      status: problems.length > 0 ? 207 : 200,
      headers: { "content-type": MediaType.json },
    });
  }

  #totals(): object {
    if (!(this.#outcome instanceof Problem))
      return { done: true, ...this.#counts, ...this.#upload.findings };
    return { done: false, ...this.#counts, problem: this.#outcome.body() };
  }

  /** A client that waits for an acknowledgment is not idle. */
  get lastActive(): number {
    return this.#isWriting ? this.#gateway.now() : this.#lastActive;
  }

  async #readBody(): Promise<void> {
    const { gateway, owner } = this.#session;
    const text = new Utf8Stream("the body");
    for (let isLast = false; !isLast && this.#outcome === null;) {
      this.#charge(0);
      const received = await this.#body.read();
      this.#lastActive = gateway.now();
      isLast = received === null;
      // The last line may lack its newline.
      const chunk = isLast ? Uint8Array.of(...text.convert(null), newline) : text.convert(received);
      this.#charge(chunk.length);
      const bytes = memoryOfBody(this.#splitter.incompleteBytes + chunk.length);
      const reservation = await gateway.reserve(owner, bytes, this.#ended.signal);
      try {
        await this.#addChunk(chunk);
      } finally {
        this.#group.reservations.push(reservation);
        this.#flush();
      }
      await this.#waitForWindow();
    }
  }

  async #addChunk(chunk: Uint8Array): Promise<void> {
    const session = this.#session;
    await session.nextSlice();
    this.#group.plain.records.side.reserve(chunk.length);
    for (const line of this.#splitter.split(chunk)) {
      if (this.#outcome !== null) return;
      this.#addLine(line);
      if (this.#lineNumber % linesPerTurnMax !== 0) continue;
      this.#flush();
      await this.#waitForWindow();
      await session.gateway.endOfTurn;
      await session.nextSlice();
    }
  }

  #addLine(line: Uint8Array | null): void {
    this.#lineNumber += 1;
    if (line !== null && afterWhitespace(line, 0) === line.length) return;
    const group = this.#group;
    let weight = 1;
    try {
      if (line === null) {
        const { bytesMax } = this.#splitter;
        const detail = `the line exceeds ${bytesMax} bytes. Raise the topic's max.message.bytes, or send a smaller record.`;
        throw new Problem("body-too-large", detail, { bytesMax });
      }
      group.add(line, this.#lineNumber, this.#upload.jsonOptions);
    } catch (error) {
      const layout = line && this.#lineNumber === 1 ? findLayoutProblem(line) : null;
      const problem = layout === null ? error : new Problem("malformed-json", layout);
      group.problems.set(this.#lineNumber, toProblem(problem, this.#gateway.log));
      weight += linesPerProblem;
    }
    group.count += 1;
    group.weight += weight;
    this.#linesInFlight += weight;
  }

  /** Writes the current group, unless an earlier one is being written. */
  #flush(): void {
    const group = this.#group;
    if (this.#isWriting || group.count + group.reservations.length === 0) return;
    this.#group = new Group();
    this.#isWriting = true;
    this.#wakeReader();
    void this.#write(group).then(() => {
      for (const reservation of group.reservations) reservation.release();
      if (group.count > 0) this.#written.push(group);
      this.#isWriting = false;
      this.#lastActive = this.#gateway.now();
      this.#flush();
      this.#wakeWriter();
    });
  }

  /** Never rejects. */
  async #write(group: Group): Promise<void> {
    if (group.parts.length === 0) return;
    try {
      // Like a Kafka producer, an upload continues in a topic that has been created again.
      this.#topic = this.#session.findTopic(this.#name) ?? this.#topic;
      this.#topic ??= await this.#session.createTopicForWrite(this.#name);
      if (this.#failure !== null) throw this.#failure;
      await this.#upload.process(this.#topic, group);
    } catch (error) {
      const problem = toProblem(error, this.#gateway.log);
      group.failRest(problem);
      this.#failure = problem;
      // The body may be complete already.
      this.#outcome = problem;
      this.end(problem);
    }
  }

  /** Waits until more may be read. */
  async #waitForWindow(): Promise<void> {
    while (
      this.#outcome === null &&
      (this.#linesInFlight > streamLinesInFlightMax ||
        this.#group.bytes > streamBytesInFlightMax / 2)
    )
      await new Promise<void>((resolve) => (this.#wakeReader = resolve));
  }

  get #isFinished(): boolean {
    return this.#outcome !== null && !this.#isWriting;
  }

  /** Waits for the results of the oldest group. Returns null after the last one. */
  async #nextCompleted(): Promise<Group | null> {
    while (this.#written.length === 0 && !this.#isFinished)
      await new Promise<void>((resolve) => (this.#wakeWriter = resolve));
    const group = this.#written.shift();
    if (group === undefined) {
      this.#close();
      return null;
    }
    this.#lastActive = this.#gateway.now();
    this.#linesInFlight -= group.weight;
    this.#counts.lines += group.count;
    this.#counts.failed += group.problems.size;
    this.#wakeReader();
    return group;
  }
}

/** Acknowledges each line if the client prefers NDJSON, and otherwise responds with a JSON summary. */
export async function produceNdjson(
  session: Session,
  request: Request,
  name: string,
  options: UploadOptions,
): Promise<Response> {
  const mediaType = negotiate(request, [MediaType.json, MediaType.ndjson]);
  const stream = new ProduceStream(session, request, name, options);
  return mediaType === MediaType.json ? stream.respondWithSummary() : stream.respondPerLine();
}
