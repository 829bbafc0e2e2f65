// The HTTP produce routes without a log, as a control. They use the real record schema and NDJSON
// parser, but store nothing.

import { Elysia } from "elysia";
import { noTopicId, offset } from "../../src/base/ids.ts";
import type { Topic } from "../../src/core/metadata/metadata.ts";
import type { Session, AppendResult } from "../../src/server/gateway/session.ts";
import { BodyBudget } from "../../src/server/gateway/bodies.ts";
import { RecordBatcher } from "../../src/server/gateway/record_batcher.ts";
import { produceNdjson } from "../../src/server/http/ingest/ndjson.ts";
import { recordSchema } from "../../src/server/http/record_json.ts";
import { noQuery } from "../../src/server/http/schemas.ts";
import { sampleSchema } from "../load/schemas.ts";

const topic = {
  id: noTopicId,
  name: "bare",
  slots: new Int32Array(1),
  maxMessageBytes: 1024 * 1024,
} as Partial<Topic> as Topic; // proof: all that NDJSON ingest uses

/** Acknowledges every batch immediately. */
class NoLog implements Partial<Session> {
  readonly gateway = {
    bodies: new BodyBudget(() => 0),
    streams: new Set(),
    now: () => performance.now(),
    wallMs: () => Date.now(),
    nextRoundRobin: () => 0,
  } as never; // proof: all that NDJSON ingest uses
  #end = 0;

  produce(_id: unknown, _index: unknown, batch: Uint8Array): Promise<AppendResult> {
    const baseOffset = offset(this.#end);
    this.#end += new DataView(batch.buffer, batch.byteOffset).getInt32(57);
    const produced = { errorCode: 0, baseOffset, logAppendTimeMs: -1 };
    return Promise.resolve(produced as Partial<AppendResult> as AppendResult); // proof: all that NDJSON ingest uses
  }
}

const session = new NoLog() as unknown as Session; // proof: all that NDJSON ingest uses
const schema = sampleSchema(1);
let next = 0;

const app = new Elysia({ normalize: false, serve: { http2: true } })
  .post(
    "/v1/topics/:topic/records",
    () => {
      next += 1;
      return { offsets: [{ partition: 0, offset: next, timestamp: new Date().toISOString() }] };
    },
    { body: recordSchema, query: noQuery },
  )
  .post(
    "/v1/topics/:topic/lines",
    ({ request }) =>
      produceNdjson(session.gateway, request, new RecordBatcher(session, topic, -1), null),
    { parse: "none" },
  )
  .get("/registry/schemas/ids/:id", () => ({ schema }))
  .listen({ hostname: "127.0.0.1", port: Number(process.argv[2] ?? 0), reusePort: false });

process.on("SIGTERM", () => process.exit(0));
console.log(`listening 127.0.0.1:${app.server?.port}`);
