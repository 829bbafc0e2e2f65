// The record codec of the HTTP API, the RPC service and the CLI. It turns the body of a request into a
// `RecordList` and then into batches, and a `Page` of stored batches into the body of a response. Its
// JSON code handles single records without building an object or a string for them (ADR 158). It needs
// the native library.

export { ByteWriter } from "./byte_writer.ts";
export {
  copiedMarkerOf,
  describeUnregistered,
  ImportCheck,
  type ImportTarget,
  statedSchemasOf,
} from "./import_check.ts";
export { isoTime, timeMsMax } from "./iso_time.ts";
export {
  type JsonOptions,
  parseJson,
  parseJsonBody,
  parseJsonRecord,
  RecordError,
  tooManyRecords,
} from "./json_parser.ts";
export { type Decoded, decodeUtf8, type Formats, JsonWriter, renderRecord } from "./json_writer.ts";
export {
  formatPositions,
  keyTextOf,
  Page,
  forEachRecord,
  pagesByKey,
  type PagePart,
  type PageRecord,
  type Receipts,
  recordsOf,
} from "./page.ts";
export {
  keyColumn,
  numberAt,
  RecordList,
  type Selection,
  unset,
  valueColumn,
  writeBatch,
} from "./record_list.ts";
export { type Layout, type Rendered, render } from "./render.ts";
export { library, resolveLibrary } from "../storage/storage.ts";
