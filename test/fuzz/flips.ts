// Flips bits in data directories and reads back everything.
//
//   bun test/fuzz/flips.ts [--count 2000] [--seed N] [--only INDEX]
//
// The production library writes three directories: after a clean stop, after a kill, and after a
// power loss whose last commit group has no sync marker yet. Flips rotate through the classes of
// bytes, at a random position in each. About one in four hits a store that is already open.
//
// Invariants:
// - Reads return only bytes that were written.
// - A lost batch is reported as corrupt, with its segment, position and stream.
// - A flip loses at most one batch, and none if the bytes are unused.
// - Only a flip in the last, unmarked commit group may be treated as a torn write.
//
// Prints a JSON summary. Exits with 1 at the first violation.

import { closeSync, openSync, readSync, writeSync } from "node:fs";
import { join } from "node:path";
import { exitOnSignals, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Random } from "../cluster/chaos/payload.ts";
import {
  batchKind,
  type ByteClass,
  classes,
  type Frame,
  type Image,
  type Span,
} from "./store/image.ts";
import { StoreFixture, type ReadResult, type StoredBatch } from "./store/fixture.ts";

export interface FlipsReport {
  readonly seed: number;
  readonly count: number;
  /** Flips and corrupt batches for each class of bytes. */
  readonly classes: Readonly<Record<ByteClass, { flips: number; corrupt: number }>>;
  readonly images: Readonly<Record<string, number>>;
  readonly whileOpen: number;
  /** Flips in the last commit group that were truncated as a torn write. */
  readonly torn: number;
}

class Violation extends Error {
  override readonly name = "Violation";
}

interface Subject {
  readonly name: string;
  readonly image: Image;
  readonly spans: ReadonlyMap<ByteClass, readonly Span[]>;
}

function subjectOf(name: string, image: Image): Subject {
  const spans = Map.groupBy(image.spans(), (span) => span.class);
  for (const each of classes) {
    if (!spans.has(each)) throw new Error(`the ${name} directory has no ${each}`);
  }
  return { name, image, spans };
}

interface Flip {
  readonly subject: Subject;
  readonly span: Span;
  readonly at: number;
  readonly bit: number;
  readonly whileOpen: boolean;
}

function choose(subjects: readonly Subject[], seed: number, index: number): Flip {
  const random = new Random(seed, index);
  const subject = subjects[index % subjects.length];
  const byteClass = classes[Math.floor(index / subjects.length) % classes.length];
  const spans = byteClass === undefined ? undefined : subject?.spans.get(byteClass);
  if (subject === undefined || spans === undefined)
    throw new Error("no bytes of the selected class");
  let left = random.below(spans.reduce((sum, span) => sum + span.end - span.start, 0));
  const span = spans.find((each) => {
    left -= each.end - each.start;
    return left < 0;
  });
  if (span === undefined) throw new Error("position is outside all spans");
  const bit = random.below(8);
  return { subject, span, at: span.end + left, bit, whileOpen: random.chance(25) };
}

function flipBit(path: string, at: number, bit: number): void {
  const fd = openSync(path, "r+");
  const byte = new Uint8Array(1);
  readSync(fd, byte, 0, 1, at);
  byte[0] = (byte[0] ?? 0) ^ (1 << bit);
  writeSync(fd, byte, 0, 1, at);
  closeSync(fd);
}

/** Checks the effect of one flip. Returns the batches lost and whether the tail was truncated. */
function checkFlip(flip: Flip, result: ReadResult): { corrupt: number; torn: boolean } {
  const { span } = flip;
  const { frame } = span;
  if (result.openError !== null)
    throw new Violation(`the directory failed to open: ${result.openError}`);
  if (result.wrong !== null) throw new Violation(result.wrong);
  if (result.missing > 0 && span.class !== "last-group") {
    throw new Violation(`${result.missing} batches were lost silently`);
  }
  const [lost] = result.corrupt;
  if (lost === undefined) return { corrupt: 0, torn: result.missing > 0 };
  if (result.corrupt.length > 1) throw new Violation(`${result.corrupt.length} batches are lost`);
  if (frame === null) throw new Violation(`a batch is lost by a flip in ${span.class}`);
  checkReport(frame, lost, result);
  return { corrupt: 1, torn: result.missing > 0 };
}

/** Checks that the corruption report has the right segment, position and stream. */
function checkReport(frame: Frame, lost: StoredBatch, result: ReadResult): void {
  if (frame.kind !== batchKind) throw new Violation("a batch is lost by a flip in another frame");
  if (lost.stream !== frame.stream || lost.base !== frame.base) {
    throw new Violation(`batch ${lost.base} of stream ${lost.stream} is lost by a flip in another`);
  }
  const match = result.reports.find(
    (report) =>
      report.segment === frame.slot &&
      report.stream === frame.stream &&
      report.position >= frame.position &&
      report.position < frame.position + frame.bytes,
  );
  if (match === undefined) {
    const reports = JSON.stringify(result.reports);
    throw new Violation(`corruption was not reported at the flipped position: ${reports}`);
  }
}

function describeFlip(flip: Flip, index: number, seed: number): string {
  const { subject, span, at, bit, whileOpen } = flip;
  const frame = span.frame === null ? "" : ` frame ${JSON.stringify(span.frame)}`;
  return (
    `${subject.name} directory, ${span.file} position ${at} bit ${bit} (${span.class})${frame}` +
    `${whileOpen ? ", while open" : ""}\n` +
    `reproduce: bun test/fuzz/flips.ts --seed ${seed} --only ${index}`
  );
}

async function flipAndRead(fixture: StoreFixture, flip: Flip, folder: string): Promise<ReadResult> {
  flip.subject.image.write(folder);
  const hit = (): void => flipBit(join(folder, flip.span.file), flip.at, flip.bit);
  if (!flip.whileOpen) hit();
  return fixture.read(folder, flip.whileOpen ? hit : () => {}, flip.span.frame !== null);
}

/** Runs `count` flips, or just the flip with index `only`. */
export async function flips(
  seed: number,
  count: number,
  only: number | null = null,
): Promise<FlipsReport> {
  const folder = scratchDir("flips");
  const zero = (): { flips: number; corrupt: number } => ({ flips: 0, corrupt: 0 });
  const byClass = Object.fromEntries(classes.map((each) => [each, zero()])) as Record<
    ByteClass,
    { flips: number; corrupt: number }
  >; // proof: one entry for every class
  const images: Record<string, number> = {};
  let tornTails = 0;
  let whileOpen = 0;
  try {
    const fixture = new StoreFixture();
    const originals = await fixture.build(join(folder, "original"), seed);
    const subjects = [
      subjectOf("clean", originals.clean),
      subjectOf("killed", originals.killed),
      subjectOf("cut", originals.killed.withoutLastMark().afterReboot()),
    ];
    for (const { name, image } of subjects) {
      image.write(join(folder, "intact"));
      const { openError, wrong, missing, corrupt, reports } = await fixture.read(
        join(folder, "intact"),
      );
      const isIntact = openError === null && wrong === null && missing === 0;
      if (!isIntact || corrupt.length > 0 || reports.length > 0)
        throw new Error(`the ${name} directory is corrupt before any flip: ${wrong ?? openError}`);
    }
    for (let index = only ?? 0; index < (only === null ? count : only + 1); index += 1) {
      const flip = choose(subjects, seed, index);
      try {
        const result = await flipAndRead(fixture, flip, join(folder, "flipped"));
        const { corrupt, torn } = checkFlip(flip, result);
        const sum = byClass[flip.span.class];
        sum.flips += 1;
        sum.corrupt += corrupt;
        images[flip.subject.name] = (images[flip.subject.name] ?? 0) + 1;
        if (flip.whileOpen) whileOpen += 1;
        if (torn) tornTails += 1;
      } catch (error) {
        if (!(error instanceof Violation)) throw error;
        throw new Violation(`${error.message}\n${describeFlip(flip, index, seed)}`);
      }
    }
  } finally {
    removeScratchDir(folder);
  }
  return { seed, count, classes: byClass, images, whileOpen, torn: tornTails };
}

if (import.meta.main) {
  exitOnSignals();
  const args = process.argv.slice(2);
  const value = (name: string): number | null => {
    const at = args.indexOf(name);
    return at < 0 ? null : Number(args[at + 1]);
  };
  const seed = value("--seed") ?? Math.floor(Math.random() * 2 ** 31);
  try {
    const report = await flips(seed, value("--count") ?? 2000, value("--only"));
    console.log(JSON.stringify({ case: "flips", ...report }));
  } catch (error) {
    if (!(error instanceof Violation)) throw error;
    console.log(error.message);
    process.exit(1);
  }
}
