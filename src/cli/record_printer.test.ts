import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { decodeUtf8 } from "../record_codec/record_codec.ts";
import { localTime } from "./format.ts";
import { printer } from "./record_printer.ts";
import { colorize, escapeControls } from "./terminal.ts";

const text = fc.string({ unit: "binary", maxLength: 40 });
// Two halves of a character are binary data, although they are text when printed side by side.
const field = fc.oneof(
  text.map((each) => new TextEncoder().encode(each)),
  fc.constantFrom(null, Uint8Array.of(0xc3), Uint8Array.of(0xbc), Uint8Array.of(0xef, 0xbb, 0xbf)),
);
const record = fc.record({
  offset: fc.oneof(fc.nat(), fc.maxSafeNat()),
  timestamp: fc.oneof(fc.integer({ min: -1, max: 2000 }), fc.maxSafeNat()),
  key: field,
  value: field.filter((each) => each?.[0] !== 0),
  headers: fc.array(fc.record({ key: text, value: field }), { maxLength: 2 }),
});

const shown = (bytes: Uint8Array | null): string =>
  bytes === null ? "" : escapeControls(decodeUtf8(bytes) ?? `0x${bytes.toHex()}`);

test("consume: every format shows text as it is, and binary data in hexadecimal", async () => {
  const wide = printer("wide", {});
  const template = printer("table", { format: "ü%t/%p@%o %T %k%s%%%h\\n" });
  const property = fc.property(
    fc.array(record),
    fc.constantFrom("a", "b"),
    fc.nat(1),
    (records, topic, partition) => {
      let lines = "";
      let formatted = "";
      for (const { offset, timestamp, key, value, headers } of records) {
        const place = `${topic}/${partition}@${offset}`;
        const pairs = headers
          .map((each) => `${escapeControls(each.key)}=${shown(each.value)}`)
          .join();
        const columns = [
          colorize("dim", `${localTime(timestamp)}  ${place}`),
          colorize("cyan", shown(key)),
          value === null ? colorize("red", "(null)") : shown(value),
        ];
        lines += `${[...columns, ...(pairs === "" ? [] : [pairs])].join("  ")}\n`;
        formatted += `ü${place} ${timestamp} ${shown(key)}${shown(value)}%${pairs}\n`;
      }
      expect(Buffer.from(wide(topic, partition, records)).toString()).toBe(lines);
      expect(Buffer.from(template(topic, partition, records)).toString()).toBe(formatted);
    },
  );
  await fc.assert(property, { seed: 1, numRuns: 100 });
});

test("consume: a time has its own milliseconds, whichever time came before it", () => {
  for (const ms of [5, 999, 1000, 5, 86_400_005]) {
    const date = new Date(ms);
    const clock = `${date.toTimeString().slice(0, 8)}.${date.toISOString().slice(20, 23)}`;
    expect(localTime(ms)).toEndWith(`${date.getDate()} ${clock}`);
  }
});
