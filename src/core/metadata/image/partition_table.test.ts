import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { type NodeId, nodeId, offset, type Slot } from "../../../base/ids.ts";
import { PartitionTable } from "./partition_table.ts";

const one = nodeId(1);
const two = nodeId(2);

/** Starts a new epoch for every partition of `leader`, as its registration does. */
function assignAll(table: PartitionTable, leader: NodeId): void {
  for (let at = 0 as Slot; at < table.count; at = (at + 1) as Slot)
    if (table.leaderAt(at) === leader) table.assign(at, leader);
}

function seal(table: PartitionTable, at: Slot, by: number, end: number): boolean {
  return table.seal(at, table.targetOf(at), by, end, false);
}

/** Restarts `leader` and opens the next epoch of the partition at `end`. */
function restart(table: PartitionTable, at: Slot, leader: NodeId, end: number): boolean {
  assignAll(table, leader);
  return seal(table, at, table.epochOf(at), end);
}

function chain(table: PartitionTable, at: Slot): [number, number][] {
  const target = { epoch: table.targetOf(at), start: table.targetStartOf(at) };
  return [...table.sealedOf(at).list(), target].map(({ epoch, start }) => [epoch, start]);
}

describe("metadata: partition table", () => {
  test("a new partition is open in epoch 1 from offset 0", () => {
    const table = new PartitionTable();
    const at = table.add(0, 0, one, 0);
    expect(table.isOpen(at)).toBe(true);
    expect(chain(table, at)).toEqual([[1, 0]]);
    expect(table.epochEnd(at, 1, offset(7))).toEqual({ epoch: 1, end: 7 } as never);
  });

  test("a registration starts recovery only for that leader's partitions", () => {
    const table = new PartitionTable();
    const mine = table.add(0, 0, one, 0);
    const other = table.add(0, 1, two, 0);
    assignAll(table, one);
    expect([table.epochOf(mine), table.leaderSinceOf(mine), table.isOpen(mine)]).toEqual([
      2,
      2,
      false,
    ] as never);
    expect([table.epochOf(other), table.isOpen(other)]).toEqual([1, true] as never);
  });

  test("an empty epoch is removed from the chain", () => {
    const table = new PartitionTable();
    const at = table.add(0, 0, one, 0);
    for (let start = 0; start < 5; start += 1) restart(table, at, one, 0);
    expect(chain(table, at)).toEqual([[6, 0]]);
    restart(table, at, one, 10);
    restart(table, at, one, 10);
    expect(chain(table, at)).toEqual([
      [6, 0],
      [8, 10],
    ]);
  });

  test("the chain keeps epochs with records and skips empty ones", () => {
    const table = new PartitionTable();
    const at = table.add(0, 0, one, 0);
    restart(table, at, one, 10);
    assignAll(table, one);
    restart(table, at, one, 25);
    expect(chain(table, at)).toEqual([
      [1, 0],
      [2, 10],
      [4, 25],
    ]);
    const ends = [0, 1, 2, 3, 4, 5].map((epoch) =>
      Object.values(table.epochEnd(at, epoch, offset(30))),
    );
    expect(ends).toEqual([
      [0, 0],
      [1, 10],
      [2, 25],
      [2, 25],
      [4, 30],
      [-1, -1],
    ]);
  });

  test("a seal is rejected if stale, repeated, or before the epoch start or log start", () => {
    const table = new PartitionTable();
    const at = table.add(0, 0, one, 0);
    expect(seal(table, at, 1, 5)).toBe(false);
    restart(table, at, one, 5);
    expect(seal(table, at, 2, 9)).toBe(false);
    assignAll(table, one);
    expect(seal(table, at, 2, 9)).toBe(false);
    expect(seal(table, at, 3, 4)).toBe(false);
    table.trim(at, 8);
    expect(seal(table, at, 3, 7)).toBe(false);
    expect(seal(table, at, 3, 8)).toBe(true);
  });

  test("the log start only increases, and earlier epochs leave the chain", () => {
    const table = new PartitionTable();
    const at = table.add(0, 0, one, 0);
    for (const end of [10, 20, 30]) restart(table, at, one, end);
    expect(table.trim(at, 15)).toBe(true);
    expect(table.trim(at, 15)).toBe(false);
    expect(table.trim(at, 3)).toBe(false);
    expect(chain(table, at)).toEqual([
      [2, 10],
      [3, 20],
      [4, 30],
    ]);
    expect(table.epochEnd(at, 1, offset(40))).toEqual({ epoch: 1, end: 15 } as never);
    table.trim(at, 30);
    expect(chain(table, at)).toEqual([[4, 30]]);
  });

  test("an epoch that was trimmed to its end leaves the chain when it is sealed", () => {
    const table = new PartitionTable();
    const at = table.add(0, 0, one, 0);
    table.trim(at, 50);
    restart(table, at, one, 50);
    expect(chain(table, at)).toEqual([[2, 50]]);
  });

  test("trimmed and removed epochs are freed", () => {
    const table = new PartitionTable();
    const a = table.add(0, 0, one, 0);
    let end = 0;
    for (let i = 0; i < 10; i += 1) restart(table, a, one, (end += 1));
    const bytes = table.bytes;
    for (let i = 0; i < 1000; i += 1) {
      restart(table, a, one, (end += 1));
      table.trim(a, end - 5);
    }
    expect(table.bytes).toBeLessThanOrEqual(bytes);
    table.remove(a);
    const b = table.add(1, 0, one, 0);
    for (let i = 1; i <= 10; i += 1) restart(table, b, one, i);
    expect(table.bytes).toBeLessThanOrEqual(bytes);
    expect([a, b, table.topicOf(a)]).toEqual([0, 1, -1] as never);
  });

  test("the chain matches a reference model for any history", async () => {
    const action = fc.oneof(
      fc.record({ kind: fc.constant("restart" as const), end: fc.nat(40), opens: fc.boolean() }),
      fc.record({ kind: fc.constant("trim" as const), to: fc.nat(60) }),
    );
    await fc.assert(
      fc.property(fc.array(action, { maxLength: 30 }), (actions) => {
        const table = new PartitionTable();
        const at = table.add(0, 0, one, 0);
        let epoch = 1;
        let starts: [number, number][] = [[1, 0]];
        let logStart = 0;
        let open = true;
        const drop = (): void => {
          starts = starts.filter(
            (_, i) => i === starts.length - 1 || (starts[i + 1]?.[1] ?? 0) > logStart,
          );
        };
        for (const act of actions) {
          if (act.kind === "restart") {
            assignAll(table, one);
            epoch += 1;
            open = false;
            if (act.opens) {
              const last = starts.at(-1) ?? [0, 0];
              const isValid = act.end >= last[1] && act.end >= logStart;
              expect(seal(table, at, epoch, act.end)).toBe(isValid);
              if (isValid) {
                if (act.end === last[1]) starts.pop();
                starts.push([epoch, act.end]);
                open = true;
              }
            }
          } else {
            expect(table.trim(at, act.to)).toBe(act.to > logStart);
            logStart = Math.max(logStart, act.to);
          }
          drop();
          expect(chain(table, at)).toEqual(starts);
          expect(table.isOpen(at)).toBe(open);
        }
        const copy = new PartitionTable();
        const restored = copy.add(0, 0, two, 0);
        copy.restore(restored, table.stateOf(at));
        expect(copy.stateOf(restored)).toEqual(table.stateOf(at));
      }),
    );
  });
});
