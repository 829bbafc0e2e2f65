// The code behind the console's forms and lists, without a browser. test/node/console covers the pages.

import { spyOn } from "bun:test";
import { produce } from "../../../../src/console/records/produce.ts";
import type { Payload } from "../../../../src/console/records/record.ts";
import { initialProgress, Scan } from "../../../../src/console/records/scan.ts";
import type { TestNode } from "../node.ts";
import { type Adapter, jsonLines } from "./adapter.ts";

/** Resolves the console's relative URLs, as its page would. */
export async function inPage<T>(node: TestNode, run: () => Promise<T>): Promise<T> {
  const original = globalThis.fetch;
  const resolving = (url: string, init: RequestInit) => original(new URL(url, node.base), init);
  const spy = spyOn(globalThis, "fetch").mockImplementation(resolving as typeof fetch);
  return run().finally(() => spy.mockRestore());
}

function valueOf({ kind, text }: Payload): unknown {
  if (kind === "null") return null;
  if (kind === "binary") return Buffer.from(text, "base64").toString();
  return kind === "json" ? JSON.parse(text) : text;
}

export const consoleAdapter: Adapter = {
  async write(node, topic, records) {
    const file = new File([jsonLines(records)], "records.ndjson");
    await inPage(node, () => produce(topic, () => "", file));
  },

  async read(node, topic) {
    let progress = initialProgress();
    const request = { topic, isLive: false, search: { order: "oldest", limit: 1000 } } as const;
    const scan = new Scan(request);
    await inPage(node, () => scan.run((next) => (progress = next), new AbortController().signal));
    if (progress.error !== null) throw progress.error;
    return progress.records.map(({ partition, offset, key, value }) => ({
      partition,
      offset,
      key: key.kind === "null" ? null : key.text,
      value: valueOf(value),
    }));
  },
};
