// A peer that asks without a pause gets one answer per turn of the loop, so that others are served in
// between, and one per millisecond where it does not stop.

import { expect, test } from "bun:test";
import { connectionTurnsMax } from "../../src/base/limits.ts";
import { apis } from "../../src/wire/apis.ts";
import { encodeRequestFrame } from "../../src/wire/frame.ts";
import { Writer } from "../../src/wire/writer.ts";
import { DoorNode, Peer } from "../fuzz/door.ts";

const asked = connectionTurnsMax + 40;

function metadataTimes(count: number): Uint8Array {
  const writer = new Writer();
  const everything = {
    topics: null,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
  };
  for (let id = 0; id < count; id += 1)
    encodeRequestFrame(apis.Metadata, 9, id, "flood", writer, everything);
  return writer.written().slice();
}

/** Correlation ids of whole answers. */
function answersOf(peer: Peer): number[] {
  const bytes = peer.take();
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const ids: number[] = [];
  for (let at = 0; at < bytes.length; at += 4 + view.getInt32(at)) ids.push(view.getInt32(at + 4));
  return ids;
}

test("server: a flood of requests is answered one per turn, in order, and others in between", () => {
  const node = new DoorNode({});
  const [flooding, other] = [new Peer(), new Peer()];
  const flood = node.connect(flooding);
  const patient = node.connect(other);
  node.receive(flood, metadataTimes(asked));
  expect(answersOf(flooding)).toEqual([0]);
  expect(flooding.paused).toBe(true);
  node.receive(patient, metadataTimes(1));
  expect(answersOf(other)).toEqual([0]);
  expect(answersOf(flooding)).toEqual([]);
  node.settle();
  expect(answersOf(flooding)).toEqual(Array.from({ length: asked - 1 }, (_, i) => i + 1));
  expect(flooding.paused).toBe(false);
  expect(node.delays).toEqual([
    ...Array.from({ length: connectionTurnsMax }, () => 0),
    ...Array.from({ length: asked - 1 - connectionTurnsMax }, () => 1),
  ]);
});
