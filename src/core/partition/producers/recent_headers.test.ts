import { expect, test } from "bun:test";
import { leaderEpoch, offset, slot as slotOf } from "../../../base/ids.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import { RecentHeaders } from "./recent_headers.ts";

test.each([
  [80, 80],
  [81, undefined],
])("recent headers: a marker is served whole, or left to the store (%d bytes)", (size, served) => {
  const slot = slotOf(0);
  const headers = new RecentHeaders({ settings: {} } as never);
  headers.limits.ring = 4;
  headers.onSlotsAdded(1);
  const marker = Buffer.alloc(size);
  marker.writeInt32BE(size - 12, 8);
  marker.writeInt16BE(Attribute.control, 21);
  headers.add(slot, leaderEpoch(1), offset(0), marker);
  expect(headers.read(slot, offset(0), offset(1))?.headers.byteLength).toBe(served);
});
