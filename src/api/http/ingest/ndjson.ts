// Streaming produce: one record per NDJSON line, acknowledged in order while the upload continues. Lines
// that arrive together form a group, with one batch per partition. Reading pauses while too much is in
// flight, which includes acknowledgments that the client has not read yet.

import { isJsonWhitespace } from "../../../text/json_scanner.ts";
import {
  jsonBytesMax,
  streamBytesInFlightMax,
  streamLinesInFlightMax,
} from "../../../limits/limits.ts";
import type { Gateway, Stream } from "../../gateway/gateway.ts";
import { loginEnded, noMemory, Problem, shuttingDown } from "../../gateway/problems.ts";
import {
  ProduceResults,
  type RecordBatcher,
  sliceForResults,
} from "../../gateway/record_batcher.ts";
import type { Holding } from "../../../limits/budget.ts";
import { memoryOfBody } from "../../gateway/bodies.ts";
import type { Session } from "../../gateway/session.ts";
import { BodyReader } from "../../gateway/body_reader.ts";
import { toProblem } from "../errors.ts";
import { MediaType, negotiate } from "../media_types.ts";
import { parseJsonRecord } from "../record_json.ts";
import { respond, respondStream } from "../responses.ts";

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

class LineGroup {
  /** The 1-based number of each non-blank line. */
  readonly lines: number[] = [];
  readonly results = new ProduceResults();
  readonly appends: Promise<void>[] = [];
  /** What it counts toward `streamLinesInFlightMax`. */
  weight = 0;
}

/** Splits chunks into lines, buffering at most `jsonBytesMax` of an incomplete one. */
class LineSplitter {
  #buffer = new Uint8Array(0);
  /** Length of the incomplete line, including any part that was too long to buffer. */
  #length = 0;

  get bufferedBytes(): number {
    return this.#buffer.length;
  }

  get incompleteBytes(): number {
    return Math.min(this.#length, jsonBytesMax);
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
      yield length > jsonBytesMax ? null : line;
      start = end + 1;
    }
    this.#append(chunk.subarray(start));
  }

  #append(part: Uint8Array): void {
    this.#length += part.length;
    if (this.#length > jsonBytesMax) return;
    if (this.#length > this.#buffer.length) {
      const larger = new Uint8Array(Math.min(jsonBytesMax, this.#length * 2));
      larger.set(this.#buffer);
      this.#buffer = larger;
    }
    this.#buffer.set(part, this.#length - part.length);
  }
}

class ProduceStream implements Stream {
  readonly #session: Session;
  readonly #gateway: Gateway;
  readonly #batcher: RecordBatcher;
  readonly #body: BodyReader;
  readonly #defaultPartition: number | null;
  readonly #splitter = new LineSplitter();
  #group = new LineGroup();
  /** Groups that were sent to the broker but not yet acknowledged to the client, oldest first. */
  readonly #inFlight: LineGroup[] = [];
  #lineNumber = 0;
  #linesInFlight = 0;
  /** Resolves when the appends of all groups that were sent have ended. */
  #appended: Promise<void> = Promise.resolve();
  readonly #counts = { lines: 0, failed: 0 };
  /** Why reading stopped. Null while it continues. */
  #outcome: Problem | "complete" | null = null;
  #response: ReadableStreamDefaultController | undefined;
  #wakeWriter: () => void = () => {};
  #wakeReader: () => void = () => {};
  /** When the client last sent or read data, in monotonic ms. */
  #lastActive: number;
  #isAppending = false;

  /** What the stream holds besides its batches: the reader, unsent input and unread results. */
  readonly #memory: Holding;
  readonly #ended = new AbortController();

  constructor(
    session: Session,
    request: Request,
    batcher: RecordBatcher,
    defaultPartition: number | null,
  ) {
    const { gateway } = session;
    this.#session = session;
    this.#gateway = gateway;
    this.#memory = gateway.readAhead.hold(session.owner);
    this.#batcher = batcher;
    this.#defaultPartition = defaultPartition;
    this.#body = new BodyReader(session.owner, request);
    this.#lastActive = gateway.now();
    gateway.addStream(session.owner, this);
    this.#readBody().then(
      () => this.end("complete"),
      (error: unknown) => this.end(toProblem(error, gateway.log)),
    );
  }

  /** Stops reading. Lines already sent to the broker are still acknowledged. */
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
    this.#gateway.removeStream(this);
  }

  /** Responds with one line per record, then a line with the totals. */
  respondPerLine(): Response {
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
    return respondStream(this.#session, new ReadableStream(source, { highWaterMark: 0 }), {
      headers: { "content-type": MediaType.ndjson },
    });
  }

  /** Responds once, after the whole body has been processed. */
  async respondWithSummary(): Promise<Response> {
    const problems: object[] = [];
    for (
      let group = await this.#nextCompleted();
      group !== null;
      group = await this.#nextCompleted()
    ) {
      for (const [i, problem] of group.results.problems
        .entries()
        .take(summaryProblemsMax - problems.length))
        problems.push({ line: group.lines[i], problem: problem.body() });
    }
    if (this.#outcome instanceof Problem) throw this.#outcome;
    return respond(this.#session, JSON.stringify({ ...this.#totals(), problems }), {
      status: problems.length > 0 ? 207 : 200,
      headers: { "content-type": MediaType.json },
    });
  }

  #totals(): object {
    if (!(this.#outcome instanceof Problem)) return { done: true, ...this.#counts };
    return { done: false, ...this.#counts, problem: this.#outcome.body() };
  }

  /** A client that waits for an acknowledgment is not idle. */
  get lastActive(): number {
    return this.#isAppending ? this.#gateway.now() : this.#lastActive;
  }

  async #readBody(): Promise<void> {
    const { gateway, owner } = this.#session;
    for (let isLast = false; !isLast && this.#outcome === null; ) {
      this.#charge(0);
      const received = await this.#body.read();
      this.#lastActive = gateway.now();
      isLast = received === null;
      // The last line may lack its newline.
      const chunk = received ?? Uint8Array.of(newline);
      this.#charge(chunk.length);
      const bytes = memoryOfBody(this.#splitter.incompleteBytes + chunk.length);
      const reservation = await gateway.reserve(owner, bytes, this.#ended.signal);
      try {
        await this.#addChunk(chunk);
      } finally {
        void this.#appended.then(() => reservation.release());
      }
      await this.#waitForWindow();
    }
  }

  async #addChunk(chunk: Uint8Array): Promise<void> {
    const { gateway, owner } = this.#session;
    await gateway.nextSlice(owner);
    for (const line of this.#splitter.split(chunk)) {
      if (this.#outcome !== null) return;
      this.#addLine(line);
      if (this.#lineNumber % linesPerTurnMax !== 0) continue;
      this.#flush();
      await this.#waitForWindow();
      await gateway.endOfTurn;
      await gateway.nextSlice(owner);
    }
    this.#flush();
  }

  #addLine(line: Uint8Array | null): void {
    this.#lineNumber += 1;
    if (line?.every(isJsonWhitespace)) return;
    const { lines, results, appends } = this.#group;
    lines.push(this.#lineNumber);
    try {
      if (line === null) {
        const detail = `the line exceeds ${jsonBytesMax} bytes. Send the record as application/octet-stream.`;
        throw new Problem("body-too-large", detail, { bytesMax: jsonBytesMax });
      }
      const record = parseJsonRecord(line, this.#gateway.wallMs());
      const partition = this.#batcher.partitionFor({
        key: record.key,
        partition: record.partition ?? this.#defaultPartition,
      });
      this.#batcher.add(record, partition, results, appends);
    } catch (error) {
      results.addFailure(toProblem(error, this.#gateway.log));
    }
  }

  /** Sends the current group. */
  #flush(): void {
    const group = this.#group;
    if (group.lines.length === 0) return;
    this.#group = new LineGroup();
    this.#batcher.flush(group.results, group.appends);
    this.#inFlight.push(group);
    this.#appended = Promise.allSettled([this.#appended, ...group.appends]).then(() => {});
    group.weight = group.lines.length + linesPerProblem * group.results.problems.size;
    this.#linesInFlight += group.weight;
    this.#wakeWriter();
  }

  /** Waits until more may be in flight. */
  async #waitForWindow(): Promise<void> {
    while (
      this.#outcome === null &&
      (this.#linesInFlight > streamLinesInFlightMax ||
        this.#batcher.bytesInFlight > streamBytesInFlightMax)
    )
      await new Promise<void>((resolve) => (this.#wakeReader = resolve));
  }

  /** Waits for the results of the oldest group. Returns null after the last one. */
  async #nextCompleted(): Promise<LineGroup | null> {
    while (this.#inFlight.length === 0 && this.#outcome === null)
      await new Promise<void>((resolve) => (this.#wakeWriter = resolve));
    const group = this.#inFlight.shift();
    if (group === undefined) {
      this.#close();
      return null;
    }
    this.#isAppending = true;
    await Promise.all(group.appends).finally(() => (this.#isAppending = false));
    // A summary renders nothing for a group.
    if (this.#response !== undefined) await sliceForResults(this.#session, group.results);
    this.#lastActive = this.#gateway.now();
    this.#linesInFlight -= group.weight;
    this.#counts.lines += group.lines.length;
    this.#counts.failed += group.results.problems.size;
    this.#wakeReader();
    return group;
  }
}

function renderAcks({ lines, results: { offsets, partitions, problems } }: LineGroup): string {
  let text = "";
  for (let i = 0; i < lines.length; i += 1) {
    const problem = problems.get(i);
    text +=
      problem === undefined
        ? `{"line":${lines[i]},"partition":${partitions[i]},"offset":${offsets[i]}}\n`
        : `${JSON.stringify({ line: lines[i], problem: problem.body() })}\n`;
  }
  return text;
}

/** Acknowledges each line if the client prefers NDJSON, and otherwise responds with a JSON summary. */
export async function produceNdjson(
  session: Session,
  request: Request,
  batcher: RecordBatcher,
  defaultPartition: number | null,
): Promise<Response> {
  const mediaType = negotiate(request, [MediaType.json, MediaType.ndjson]);
  session.gateway.admitStream(session.owner);
  const stream = new ProduceStream(session, request, batcher, defaultPartition);
  return mediaType === MediaType.json ? stream.respondWithSummary() : stream.respondPerLine();
}
