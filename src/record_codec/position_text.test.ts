import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { ByteWriter } from "./byte_writer.ts";
import { formatPositions } from "./page.ts";
import { PositionText } from "./position_text.ts";

test("position text: every step equals the formatted position", async () => {
  const partitions = [11, 1, 0, 110, 10];
  const offset = fc.oneof(fc.nat(11), fc.nat(), fc.maxSafeNat());
  const steps = fc.array(fc.tuple(fc.constantFrom(...partitions), offset), { maxLength: 30 });
  const check = fc.property(steps, fc.constantFrom("", "@1abc"), (all, tag) => {
    const positions = new Map(partitions.map((partition) => [partition, partition]));
    const text = new PositionText(positions, tag);
    for (const [partition, next] of all) {
      const writer = new ByteWriter(0);
      text.advance(partition, next);
      text.writeTo(writer);
      const expected = formatPositions(positions.set(partition, next), tag);
      expect(Buffer.from(writer.view()).toString()).toBe(expected);
    }
  });
  await fc.assert(check, { seed: 1 });
});
