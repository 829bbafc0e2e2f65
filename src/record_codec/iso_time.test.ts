import { expect, test } from "bun:test";
import { parseTime } from "../text/time.ts";
import { parseTimeAt } from "./iso_time.ts";

test("a time is parsed alike, whichever time came before it", () => {
  const minutes = [
    "2026-01-02T03:04:",
    "2026-01-02T24:00:",
    "1969-12-31T23:59:",
    "2026-02-30T03:04:",
  ];
  const rests = ["00.000Z", "59.999Z", "60.000Z", "05,678Z", "0x.678Z", "05.678z", "05.67Z", "05Z"];
  const texts = minutes.flatMap((minute) => [...rests, "0.+1:00"].map((rest) => minute + rest));
  const parse = (text: string) =>
    parseTimeAt(Buffer.from(`"${text}"`), 1, text.length + 1, () => text);
  for (const earlier of texts)
    for (const text of texts) {
      parse(earlier);
      expect([text, parse(text)]).toEqual([text, parseTime(text)]);
    }
});
