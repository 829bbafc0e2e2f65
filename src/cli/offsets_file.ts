// Reads the offsets for `group reset --to file:PATH`, as `kafka-consumer-groups.sh --export` writes
// them or a spreadsheet saves them.

import { readFileSync } from "node:fs";
import { CsvError, parse } from "csv-parse/sync";
import type { PartitionOffset } from "../client/client.ts";
import { decodeText } from "../text/decode.ts";
import { usageError } from "./command_error.ts";

const columns = ["topic", "partition", "offset"];
const expected = "expected TOPIC,PARTITION,OFFSET";

interface Row {
  readonly cells: readonly string[];
  readonly line: number;
}

function readRows(path: string): Row[] {
  const rows: Row[] = [];
  try {
    parse(decodeText(readFileSync(path), path), {
      delimiter: [",", ";", "\t"],
      trim: true,
      relax_column_count: true,
      skip_records_with_empty_values: true,
      on_record: (cells, { lines }) => void rows.push({ cells, line: lines }),
    });
  } catch (error) {
    throw error instanceof CsvError ? usageError(`${path}: ${error.message}`, expected) : error;
  }
  return rows;
}

/** A header may name the columns in any order. */
export function readOffsetsFile(path: string): PartitionOffset[] {
  const rows = readRows(path);
  const header = rows[0]?.cells.map((cell) => cell.toLowerCase()) ?? [];
  const hasHeader = columns.every((name) => header.includes(name));
  const names = hasHeader ? header : columns;
  return rows.slice(hasHeader ? 1 : 0).map(({ cells, line }) => {
    const [topic = "", partition = "", offset = ""] = columns.map(
      (name) => cells[names.indexOf(name)],
    );
    const isValid = /^[\w.-]+$/.test(topic) && /^\d{1,9}$/.test(partition);
    // An offset with a thousands separator would have more cells.
    if (!isValid || !/^\d{1,15}$/.test(offset) || cells.slice(names.length).some(Boolean))
      throw usageError(`${path}:${line}: ${expected}`);
    return { topic, partition: Number(partition), offset: Number(offset) };
  });
}
