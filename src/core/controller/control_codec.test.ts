import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { memberId } from "../../base/ids.ts";
import type { Entry, Message } from "../raft/raft.ts";
import { isRejected } from "../../wire/rejection.ts";
import { type ControlMessage, decodeControl, encodeControl } from "./control_codec.ts";

const member = fc.constantFrom("one", "two", "three").map(memberId);
const members = fc.uniqueArray(member, { maxLength: 3 });
const count = fc.oneof(fc.nat(100), fc.constant(Number.MAX_SAFE_INTEGER));
const bytes = fc.uint8Array({ maxLength: 40 });
const configuration = fc.record({
  voters: members,
  outgoing: members,
  learners: members,
  removed: members,
});

/** Consecutive log entries starting at index `first`. */
function entries(first: number): fc.Arbitrary<readonly Entry[]> {
  const body = fc.oneof(
    fc.record({ kind: fc.constant("command" as const), payload: bytes }),
    fc.record({ kind: fc.constant("no-op" as const) }),
    fc.record({ kind: fc.constant("configuration" as const), configuration }),
  );
  const steps = fc.array(fc.tuple(body, fc.nat(2)), { maxLength: 6 });
  return steps.map((list) => {
    let term = 1;
    return list.map(([each, step], i): Entry => {
      term += step;
      return { ...each, index: first + i, term };
    });
  });
}

const head = { from: member, to: member, term: count };
const place = { index: count, term: count };

function message<K extends ControlMessage["kind"], T>(
  kind: K,
  fields: { [F in keyof T]: fc.Arbitrary<T[F]> },
): fc.Arbitrary<T & { kind: K }> {
  return fc.record({ ...fields, kind: fc.constant(kind) }) as fc.Arbitrary<T & { kind: K }>; // proof: the fields and the kind
}

const repairReply = fc.record({ index: fc.nat(50).map((n) => n + 1) }).chain(({ index }) =>
  fc.record({
    kind: fc.constant("repair-reply" as const),
    ...head,
    index: fc.constant(index),
    entryTerm: count,
    entry: fc.option(
      entries(index)
        .filter((list) => list.length > 0)
        .map((list) => list[0] as Entry),
    ),
    prevTerm: count,
    nextTerm: count,
    committed: fc.boolean(),
  }),
);

const raftMessage: fc.Arbitrary<Message> = fc.oneof(
  message("vote-request", {
    ...head,
    pre: fc.boolean(),
    transfer: fc.boolean(),
    campaign: count,
    lastIndex: count,
    lastTerm: count,
  }),
  message("vote-reply", {
    ...head,
    pre: fc.boolean(),
    campaign: count,
    granted: fc.boolean(),
    isUnverified: fc.boolean(),
    commit: count,
  }),
  fc.nat(50).chain((prevIndex) =>
    message("append", {
      ...head,
      prevIndex: fc.constant(prevIndex),
      prevTerm: count,
      commit: count,
      entries: entries(prevIndex + 1),
    }),
  ),
  message("append-reply", {
    ...head,
    accepted: fc.boolean(),
    index: count,
    hintIndex: count,
    hintTerm: count,
  }),
  message("heartbeat", { ...head, commit: count, round: count }),
  message("heartbeat-reply", { ...head, round: count }),
  message("snapshot-chunk", {
    ...head,
    snapshot: fc.record({ ...place, configuration, bytes: count }),
    position: count,
    chunk: bytes,
  }),
  message("snapshot-reply", { ...head, index: count, position: count }),
  message("timeout-now", head),
  message("repair-request", { ...head, index: count, entryTerm: fc.constantFrom(-1, 0, 7) }),
  repairReply,
);

test("controller: every Raft message survives encoding and decoding", async () => {
  await fc.assert(
    fc.property(raftMessage, (sent) => {
      expect(decodeControl(encodeControl(sent))).toEqual(sent);
    }),
    { numRuns: 2000 },
  );
});

test("controller: a corrupt control message is rejected or decodes consistently", async () => {
  const flips = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 4 });
  await fc.assert(
    fc.property(raftMessage, flips, fc.nat(), (sent, changes, length) => {
      const mutated = new Uint8Array(encodeControl(sent));
      for (const [at, byte] of changes) mutated[at % mutated.byteLength] = byte;
      const read = decodeControl(mutated.subarray(0, 1 + (length % mutated.byteLength)));
      if (isRejected(read) || read.kind !== "append") return;
      for (const [i, entry] of read.entries.entries())
        expect(entry.index).toBe(read.prevIndex + 1 + i);
    }),
    { numRuns: 5000 },
  );
});
