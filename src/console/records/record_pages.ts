// Parses a page whose items have a record's key, value and headers.

import { JsonScanner } from "../../text/json_scanner.ts";
import type { Paged } from "../ui/pager.tsx";
import { type LogRecord, parseRecord } from "./record.ts";

export type WithContents<T> = T & { readonly contents: LogRecord };

const scanner = new JsonScanner(["items"]);
const decoder = new TextDecoder();

/** The values keep their source text, because JSON.parse rounds numbers. */
export async function parseRecordPage<T>(response: Response): Promise<Paged<WithContents<T>>> {
  const bytes = new Uint8Array(await response.arrayBuffer());
  const page = JSON.parse(decoder.decode(bytes)) as Paged<T>; // proof: the route's schema
  const [list = bytes] = scanner.reset(bytes).readFields() ?? [];
  const lines = scanner.reset(list).readElements();
  const items = page.items.map((each, i) => ({
    ...each,
    contents: parseRecord(decoder.decode(lines[i])),
  }));
  return { ...page, items };
}
