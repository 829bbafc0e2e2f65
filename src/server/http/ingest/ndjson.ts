// NDJSON produce: one line in, one line out, in order, while the request is still open. What arrives
// in one chunk of the body becomes one batch per partition; its lines are answered together. The
// body is read no further while too much waits for its answer, or for a client that does not read.

import {
  httpStreamsMax,
  jsonBytesMax,
  streamBytesInFlightMax,
  streamLinesInFlightMax,
} from "../../../base/limits.ts";
import type { Stream } from "../../gateway/gateway.ts";
import { busy, Problem, stopped } from "../../gateway/problems.ts";
import { linesMedia, type Producing } from "./produce_target.ts";
import { RecordReader } from "./record_json.ts";
import { json } from "../routes.ts";
import { Outcomes, Spread } from "../../gateway/record_batcher.ts";

const newline = 0x0a;
const encoder = new TextEncoder();
/** Problems that a summary names. */
const summaryProblemsMax = 100;

/** So many plain records in a row pay for the batches that they and their neighbours become. */
const plainLinesWorth = 32;

/** Lines that arrived together. */
interface Group {
  /** Number of each line, from 1. */
  readonly lines: readonly number[];
  readonly outcomes: Outcomes;
  readonly sent: readonly Promise<void>[];
}

/** Whole lines, each with its end; valid during the call. */
type TakeLines = (lines: Uint8Array<ArrayBuffer>) => void;

/** Where the rest of one chunk and the next chunk come together. */
let joint = new Uint8Array(0);

/** Cuts a body behind its last whole line; a line that is too long is told and passed over. */
class LineCutter {
  #rest = new Uint8Array(0);
  #restBytes = 0;
  #skipping = false;
  readonly #lines: TakeLines;
  readonly #tooLong: () => void;

  constructor(lines: TakeLines, tooLong: () => void) {
    this.#lines = lines;
    this.#tooLong = tooLong;
  }

  push(chunk: Uint8Array<ArrayBuffer>): void {
    let from = 0;
    if (this.#skipping) {
      const end = chunk.indexOf(newline);
      if (end < 0) return;
      this.#skipping = false;
      from = end + 1;
    }
    const end = chunk.lastIndexOf(newline) + 1;
    if (end > from) {
      this.#lines(this.#joined(chunk.subarray(from, end)));
      from = end;
    }
    this.#keep(chunk.subarray(from));
  }

  /** The body is over: what is left is a line as well. */
  finish(): void {
    if (this.#restBytes > 0) this.#lines(this.#joined(Uint8Array.of(newline)));
  }

  #joined(lines: Uint8Array<ArrayBuffer>): Uint8Array<ArrayBuffer> {
    if (this.#restBytes === 0) return lines;
    const length = this.#restBytes + lines.byteLength;
    if (length > joint.byteLength) joint = new Uint8Array(length * 2);
    joint.set(this.#rest.subarray(0, this.#restBytes));
    joint.set(lines, this.#restBytes);
    this.#restBytes = 0;
    return joint.subarray(0, length);
  }

  #keep(part: Uint8Array): void {
    const length = this.#restBytes + part.byteLength;
    if (length > jsonBytesMax) {
      this.#skipping = true;
      this.#restBytes = 0;
      return this.#tooLong();
    }
    if (length > this.#rest.byteLength) {
      const wider = new Uint8Array(Math.min(jsonBytesMax, Math.max(length, 4096) * 2));
      wider.set(this.#rest.subarray(0, this.#restBytes));
      this.#rest = wider;
    }
    this.#rest.set(part, this.#restBytes);
    this.#restBytes = length;
  }
}

export class LineStream {
  readonly #producing: Producing;
  readonly #spread: Spread;
  readonly #reader = new RecordReader();
  readonly #cutter: LineCutter;
  readonly #body: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>> | null;
  readonly #groups: Group[] = [];
  #lines: number[] = [];
  #outcomes = new Outcomes();
  #sent: Promise<void>[] = [];
  /** How many lines are read one by one before plain ones are looked for again. */
  #alone = 1;
  /** Lines of the body so far, and of groups without an answer. */
  #line = 0;
  #linesInFlight = 0;
  /** Why no more is read; null = the body is over. */
  #ended: Problem | "body" | null = null;
  /** Wakes whoever waits for a group, and the reader that waits for room. */
  #wakeWriter: () => void = () => {};
  #wakeReader: () => void = () => {};
  answered = 0;
  failed = 0;
  /** Monotonic ms when the client sent or took something last. */
  lastActive: number;

  constructor(producing: Producing) {
    this.#producing = producing;
    this.lastActive = producing.session.gateway.now();
    this.#spread = new Spread(producing.session, producing.topic, producing.acks);
    this.#cutter = new LineCutter(
      (lines) => this.#take(lines),
      () => this.#tooLong(),
    );
    const { body } = producing.exchange.request;
    this.#body = body === null ? null : body.getReader();
  }

  get ended(): Problem | "body" | null {
    return this.#ended;
  }

  /** Reads the body to its end. Never fails. */
  async read(): Promise<void> {
    try {
      for (;;) {
        while (this.#full) await this.#room();
        if (this.#ended !== null) break;
        const next = await this.#body?.read();
        if (next === undefined || next.done) break;
        const { value: chunk } = next;
        this.lastActive = this.#producing.session.gateway.now();
        // Plain: `subarray` of a Buffer is slow, and so are its views.
        this.#cutter.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
        this.#group();
      }
      if (this.#ended === null) {
        this.#cutter.finish();
        this.#group();
        this.#ended = "body";
      }
    } catch {
      // The client went away while it sent. Lines that are answered stay valid.
      this.#ended = new Problem("bad-parameter", "the request ended early. Send the rest again.");
    }
    this.#wakeWriter();
  }

  /** No more is read; what was taken is answered. */
  end(why: Problem): void {
    this.#ended ??= why;
    void this.#body?.cancel().catch(() => {});
    this.#wakeReader();
    this.#wakeWriter();
  }

  /** The next lines with all their answers; null after the last. */
  async next(): Promise<Group | null> {
    for (;;) {
      const group = this.#groups[0];
      if (group !== undefined) {
        await Promise.all(group.sent);
        this.#groups.shift();
        this.lastActive = this.#producing.session.gateway.now();
        this.#linesInFlight -= group.lines.length;
        this.answered += group.lines.length;
        this.failed += group.outcomes.problems.size;
        this.#wakeReader();
        return group;
      }
      if (this.#ended !== null) return null;
      await new Promise<void>((resolve) => {
        this.#wakeWriter = resolve;
      });
    }
  }

  get #full(): boolean {
    if (this.#ended !== null) return false;
    if (this.#linesInFlight > streamLinesInFlightMax) return true;
    return this.#spread.bytesInFlight > streamBytesInFlightMax;
  }

  #room(): Promise<void> {
    return new Promise((resolve) => {
      this.#wakeReader = resolve;
    });
  }

  /**
   * Plain records are taken at once. What is none is read by itself, and more behind it each time
   * that few plain ones came before: they may all be so.
   */
  #take(lines: Uint8Array<ArrayBuffer>): void {
    for (let at = 0; at < lines.byteLength; ) {
      const first = this.#line;
      at += this.#takePlain(lines, at);
      const isWorth = this.#line - first >= plainLinesWorth;
      this.#alone = isWorth ? 1 : Math.min(this.#alone * 2, streamLinesInFlightMax);
      for (let i = 0; i < this.#alone && at < lines.byteLength; i += 1) {
        const end = lines.indexOf(newline, at);
        this.#read(lines, at, end);
        at = end + 1;
      }
      // The next plain records must not overtake these.
      if (at < lines.byteLength) this.#spread.flush(this.#outcomes, this.#sent);
    }
  }

  /** Bytes of the plain records from `start` on. */
  #takePlain(lines: Uint8Array<ArrayBuffer>, start: number): number {
    const partition = this.#producing.query.partition ?? null;
    let at = start;
    for (let taken = 1; taken > 0 && at < lines.byteLength; at += taken) {
      const rest = at === 0 ? lines : lines.subarray(at);
      taken = this.#spread.takeLines(rest, partition, this.#count, this.#outcomes, this.#sent);
    }
    return at - start;
  }

  readonly #count = (blank: boolean): void => {
    this.#line += 1;
    if (!blank) this.#lines.push(this.#line);
  };

  #read(bytes: Uint8Array<ArrayBuffer>, start: number, end: number): void {
    if (end - start > jsonBytesMax) return this.#tooLong();
    const blank = isBlank(bytes, start, end);
    this.#count(blank);
    if (blank) return;
    const { session, query } = this.#producing;
    try {
      const wall = session.gateway.wallMs();
      const record = this.#reader.read(bytes, start, end, wall, 0, "the record");
      const partition = record.partition ?? query.partition ?? null;
      const place = this.#spread.place({ key: record.key, partition });
      this.#spread.add(record, place, this.#outcomes, this.#sent);
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      this.#outcomes.refused(error);
    }
  }

  #tooLong(): void {
    this.#line += 1;
    this.#lines.push(this.#line);
    const next = "Send it as application/octet-stream.";
    const words = `the line is longer than ${jsonBytesMax} bytes. ${next}`;
    this.#outcomes.refused(new Problem("body-too-large", words, { bytesMax: jsonBytesMax }));
  }

  #group(): void {
    if (this.#lines.length === 0) return;
    this.#spread.flush(this.#outcomes, this.#sent);
    this.#groups.push({ lines: this.#lines, outcomes: this.#outcomes, sent: this.#sent });
    this.#linesInFlight += this.#lines.length;
    this.#lines = [];
    this.#outcomes = new Outcomes();
    this.#sent = [];
    this.#wakeWriter();
  }
}

function isBlank(bytes: Uint8Array, start: number, end: number): boolean {
  for (let at = start; at < end; at += 1) {
    const byte = bytes[at] ?? 0;
    if (byte !== 0x20 && byte !== 0x0d && byte !== 0x09) return false;
  }
  return true;
}

export function produceLines(producing: Producing): Response | Promise<Response> {
  const { session, exchange } = producing;
  if (session.gateway.streams.size >= httpStreamsMax) throw busy();
  exchange.patient();
  const stream = new LineStream(producing);
  let answers: ReadableStreamDefaultController | null = null;
  const running: Stream = {
    end: () => stream.end(stopped()),
    get lastActive() {
      return stream.lastActive;
    },
    expire: () => {
      stream.end(
        new Problem("timed-out", "the client was silent for too long. Send the rest again."),
      );
      over();
      answers?.error(new Error("the client was silent for too long"));
    },
  };
  session.gateway.streams.add(running);
  const over = (): boolean => session.gateway.streams.delete(running);
  void stream.read();
  const accepts = exchange.request.headers.get("accept") ?? "";
  if (!accepts.includes(linesMedia)) return summary(stream).finally(over);
  const body = new ReadableStream({
    start(controller) {
      answers = controller;
    },
    async pull(controller) {
      const group = await stream.next();
      if (group !== null) return controller.enqueue(encoder.encode(answersOf(group)));
      over();
      controller.enqueue(encoder.encode(`${JSON.stringify(lastLine(stream))}\n`));
      controller.close();
    },
    cancel() {
      over();
      stream.end(new Problem("bad-parameter", "the client went away."));
    },
  });
  return new Response(body, { headers: { "content-type": linesMedia } });
}

function answersOf({ lines, outcomes }: Group): string {
  const { offsets, partitions, problems } = outcomes;
  let text = "";
  for (let i = 0; i < lines.length; i += 1) {
    const problem = problems.size === 0 ? undefined : problems.get(i);
    text +=
      problem === undefined
        ? `{"line":${lines[i]},"partition":${partitions[i]},"offset":${offsets[i]}}\n`
        : `${JSON.stringify({ line: lines[i], problem: problem.body() })}\n`;
  }
  return text;
}

function lastLine(stream: LineStream): object {
  const { answered, failed, ended } = stream;
  const counts = { lines: answered, failed };
  return ended instanceof Problem
    ? { done: false, ...counts, problem: ended.body() }
    : { done: true, ...counts };
}

/** One answer when the body is over. */
async function summary(stream: LineStream): Promise<Response> {
  const problems: object[] = [];
  for (let group = await stream.next(); group !== null; group = await stream.next()) {
    for (const [i, problem] of group.outcomes.problems) {
      if (problems.length < summaryProblemsMax)
        problems.push({ line: group.lines[i], problem: problem.body() });
    }
  }
  if (stream.ended instanceof Problem) throw stream.ended;
  const body = { ...lastLine(stream), problems };
  return json(body, stream.failed > 0 ? 207 : 200);
}
