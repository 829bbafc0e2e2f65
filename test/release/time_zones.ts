// Compares the time zone rules of schedules with the latest IANA release, for each day of the next two years.
// It fails if a zone differs. It needs Python with pip.
//
//   bun run time-zones

import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { $ } from "bun";
import { timeZoneRulesVersion } from "../../src/contracts/operations/time_zones.ts";
import { calendar } from "../../src/calendar/calendar.ts";

const days = Array.from({ length: 730 }, (_, day) => Date.now() + day * 86_400_000);

/** Without a search path, zoneinfo reads the package instead of the system's files. */
const program = `
import datetime, json, sys, tzdata, zoneinfo
zoneinfo.reset_tzpath([])
days = json.loads(sys.argv[1])
def offsets(zone):
    return [1000 * datetime.datetime.fromtimestamp(ms / 1000, zone).utcoffset().total_seconds() for ms in days]
zones = {name: offsets(zoneinfo.ZoneInfo(name)) for name in zoneinfo.available_timezones() - {"Factory"}}
json.dump({"version": tzdata.IANA_VERSION, "zones": zones}, sys.stdout)
`;

async function latestRules(): Promise<{ version: string; zones: Record<string, number[]> }> {
  await using folder = await mkdtempDisposable(join(tmpdir(), "pyralog-tzdata-"));
  await $`python3 -m pip install --quiet --no-compile --target ${folder.path} tzdata`.quiet();
  return await $`PYTHONPATH=${folder.path} python3 -c ${program} ${JSON.stringify(days)}`.json();
}

const { version, zones } = await latestRules();
console.log(`${Object.keys(zones).length} zones: ${timeZoneRulesVersion} against ${version}`);
for (const [name, offsets] of Object.entries(zones)) {
  const isKnown = calendar.validate("@daily", name) === null;
  const wrong = days.filter(
    (time, i) => !isKnown || calendar.utcOffsetAt(name, time) !== offsets[i],
  );
  if (wrong.length === 0) continue;
  const dates = [wrong[0], wrong.at(-1)].map((ms) => new Date(ms ?? 0).toISOString().slice(0, 10));
  console.log(`${name} differs on ${wrong.length} days, from ${dates.join(" to ")}`);
  process.exitCode = 1;
}
if (process.exitCode === 1) console.error("update moment-timezone and timeZoneRulesVersion");
