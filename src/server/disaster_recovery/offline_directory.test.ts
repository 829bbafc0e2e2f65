import { afterEach, expect, test } from "bun:test";
import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { partitionIndex, topicId } from "../../base/ids.ts";
import { batchesOf } from "../../wire/batch.ts";
import { buildBatch } from "../../wire/records.ts";
import { loadConfig } from "../config/config.ts";
import { OfflineDirectory } from "./offline_directory.ts";

const set = [`storage.segment_max_size=${16 * 1024 * 1024}`];
const config = loadConfig({ file: null, set, env: {}, readFile: () => "", warn: () => {} });
const topic = topicId("AAAAAAAAAAAAAAAAAAAAAQ");
const partition = partitionIndex(0);
const batchCount = 70;
let path = "";

afterEach(() => fs.rmSync(path, { recursive: true, force: true }));

const namesIn = (): string[] => fs.readdirSync(path, { recursive: true, encoding: "utf8" }).sort();
const indexes = (): string[] =>
  namesIn().flatMap((name) => (name.endsWith(".index") ? join(path, name) : []));

function fingerprint(): string[] {
  return [".", ...namesIn()].map((name) => {
    const stat = fs.statSync(join(path, name), { bigint: true });
    return `${name} ${stat.ctimeNs} ${stat.isFile() && Bun.hash(fs.readFileSync(join(path, name)))}`;
  });
}

function create(): OfflineDirectory {
  path = fs.mkdtempSync(join(tmpdir(), "offline-"));
  return new OfflineDirectory(config, path, "write");
}

const faults: Record<string, (runningBoot: Uint8Array) => void> = {
  "a crash during a merge": (runningBoot) => {
    fs.writeFileSync(join(path, "boot"), runningBoot);
    fs.writeFileSync(join(path, "log", "merge.new"), "partial");
  },
  "missing files": () => {
    for (const file of [indexes()[0] ?? "", join(path, "LOCK"), join(path, "reserve")])
      fs.rmSync(file);
  },
  "corrupt indexes": () => {
    for (const file of indexes()) fs.writeFileSync(file, fs.readFileSync(file).fill(7, 4096));
  },
};

test.each(Object.entries(faults))(
  "offline directory: reading finds every batch and changes nothing (%s)",
  async (_, inject) => {
    const written = create();
    const runningBoot = fs.readFileSync(join(path, "boot"));
    const records = [{ key: null, value: new Uint8Array(500_000), timestamp: 1 }];
    for (let baseOffset = 0; baseOffset < batchCount; baseOffset += 1)
      await written.log.append(topic, partition, [buildBatch(records, { baseOffset })]);
    while (indexes().length < 2) await Bun.sleep(10);
    written.close();
    inject(runningBoot);

    const before = fingerprint();
    const directory = new OfflineDirectory(config, path, "read");
    const entry = directory.log.find(topic, partition);
    let count = 0;
    for await (const page of entry === null ? [] : directory.log.pages(entry, 0))
      count += [...batchesOf(page)].length;
    expect(directory.chunks.list()).toEqual([]);
    directory.close();
    expect(count).toBe(batchCount);
    expect(fingerprint()).toEqual(before);
  },
);

test("offline directory: a reader and a writer exclude each other", () => {
  const writer = create();
  expect(() => new OfflineDirectory(config, path, "read")).toThrow(`${path} is in use`);
  writer.close();
  const reader = new OfflineDirectory(config, path, "read");
  expect(() => new OfflineDirectory(config, path, "write")).toThrow(`${path} is in use`);
  reader.close();
});
