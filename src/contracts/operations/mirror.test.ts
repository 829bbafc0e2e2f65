import { expect, test } from "bun:test";
import { type MirrorReport, parseMirrorReport } from "./mirror.ts";

const report: MirrorReport = {
  reportedAt: 2,
  syncedAt: 1,
  isFirstCopy: false,
  isSkipped: false,
  offsets: 1e21,
  lag: 3,
  remainingMs: null,
  stoppedPartitions: 0,
  hasSchemaConflict: false,
  hasUncomparedSchemas: false,
  isWarning: false,
  error: null,
};

test("mirror reports: only flat JSON with few fields is parsed", () => {
  const parse = (value: object) => parseMirrorReport(JSON.stringify(value));
  for (const each of [report, { ...report, error: 'a "b" {[\n' }])
    expect(parse({ future: 1, ...each })).toEqual(each);
  const padding = Array.from({ length: 1000 }, () => ({}));
  for (const each of [
    { padding, ...report },
    { 999: 0, ...report },
    { ...report, padding },
    { ...report, error: padding },
    { ...Object.fromEntries(padding.map((_, i) => [`f${i}`, 0])), ...report },
  ])
    expect(parse(each)).toBeNull();
});
