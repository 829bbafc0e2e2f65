import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { Deadlines } from "./deadlines.ts";

test("deadlines: an entry expires once, at its latest deadline, unless it is canceled", async () => {
  const operation = fc.record({
    kind: fc.constantFrom("set", "cancel", "advance"),
    entry: fc.nat(8),
    ms: fc.oneof(fc.nat(40), fc.nat(20_000)),
  });
  await fc.assert(
    fc.property(fc.array(operation, { maxLength: 200, size: "max" }), (operations) => {
      const deadlines = new Deadlines<number>();
      const model = new Map<number, number>();
      let now = 0;
      for (const { kind, entry, ms } of operations) {
        if (kind === "set") {
          deadlines.set(entry, now + ms);
          model.set(entry, now + ms);
        } else if (kind === "cancel") {
          deadlines.cancel(entry);
          model.delete(entry);
        } else {
          now += ms;
          deadlines.advance(now, (expired) => {
            expect(model.get(expired)).toBeLessThanOrEqual(now);
            model.delete(expired);
          });
          for (const deadline of model.values()) expect(deadline).toBeGreaterThan(now - 10);
        }
        expect(deadlines.size).toBe(model.size);
      }
    }),
  );
});

test("deadlines: an expiring entry can set itself again and cancel another in its bucket", () => {
  const deadlines = new Deadlines<string>();
  const expired: string[] = [];
  for (const entry of ["a", "b"]) deadlines.set(entry, 100);
  for (const now of [100, 150, 200])
    deadlines.advance(now, (entry) => {
      expired.push(`${entry}@${now}`);
      deadlines.cancel("b");
      deadlines.set("a", now + 100);
    });
  expect(expired).toEqual(["a@100", "a@200"]);
});
