// Where the copies of a record lie, and why: what the epoch of its batch was opened with says it. Every
// node computes the same; the batch has to be looked up, since its base offset chooses the row.

import { type Static, Type } from "@sinclair/typebox";
import { memberAt, rowOf, rowsOf } from "../../../base/copyset.ts";
import type { PartitionIndex } from "../../../base/ids.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { batchBaseOffset, batchHeaderBytes, batchLastOffsetDelta } from "../../../wire/batch.ts";
import { type Session, partitionOf } from "../../gateway/session.ts";
import { Poll } from "../../gateway/poll.ts";
import { Problem } from "../../gateway/problems.ts";
import { type Exchange, json, noQuery, numberParam, param, type Route, route } from "../routes.ts";
import { nodeSchema, offsetSchema, partitionSchema } from "./schemas.ts";

const copiesSchema = Type.Object({
  topic: Type.String(),
  partition: partitionSchema,
  offset: offsetSchema,
  nodes: Type.Array(nodeSchema, { description: "Each keeps a copy of the record." }),
  strategy: Type.String({ description: "copyset_strategy of the epoch that wrote it." }),
  writeQuorum: Type.Integer({ description: "So many copies were durable when it was committed." }),
  epoch: Type.Integer({ description: "Leader epoch that wrote it." }),
  epochLeader: nodeSchema,
  firstOffset: Type.Integer({ description: "Of its batch: it chooses the row." }),
  lastOffset: Type.Integer({ description: "Of its batch." }),
  row: Type.Integer({ description: "Of the copyset table, from 0 on." }),
  rows: Type.Integer({ description: "In the copyset table." }),
});

export function copiesRoute(session: Session): Route {
  return route(
    "GET",
    "/v1/topics/:topic/partitions/:partition/records/:offset/copies",
    noQuery,
    {
      tag: "Records",
      summary: "Which nodes hold a record, and why",
      answers: {
        200: { description: "The copies.", content: { "application/json": copiesSchema } },
      },
      problems: [404],
    },
    async (exchange) => json(await copiesOf(session, exchange)),
  );
}

async function copiesOf(
  session: Session,
  exchange: Exchange,
): Promise<Static<typeof copiesSchema>> {
  const topic = session.topic(param(exchange, "topic"));
  const partition = partitionOf(topic, numberParam(exchange, "partition"));
  const asked = numberParam(exchange, "offset");
  const { firstOffset, lastOffset } = await batchAt(session, topic, partition, asked);
  const epoch = await session.request("DescribeEpoch", {
    topicId: topic.id,
    partition,
    offset: firstOffset,
  });
  if (epoch === null) throw missing(topic, partition, asked);
  const { placement } = epoch;
  const { table, writeQuorum } = placement;
  const row = rowOf(placement, firstOffset);
  return {
    topic: topic.name,
    partition,
    offset: asked,
    nodes: Array.from({ length: table.width }, (_, position) => memberAt(table, row, position)),
    strategy: table.strategy,
    writeQuorum,
    epoch: epoch.epoch,
    epochLeader: epoch.leader,
    firstOffset,
    lastOffset,
    row,
    rows: rowsOf(table),
  };
}

async function batchAt(
  session: Session,
  topic: Topic,
  partition: PartitionIndex,
  at: number,
): Promise<{ readonly firstOffset: number; readonly lastOffset: number }> {
  const poll = new Poll(session, topic, new Map([[partition, at]]), 1, true);
  try {
    const batch = await poll.batch();
    if (batch.byteLength < batchHeaderBytes) throw missing(topic, partition, at);
    const view = new DataView(batch.buffer, batch.byteOffset, batch.byteLength);
    const firstOffset = batchBaseOffset(view, 0);
    if (firstOffset > at) throw missing(topic, partition, at);
    return { firstOffset, lastOffset: firstOffset + batchLastOffsetDelta(view, 0) };
  } finally {
    poll.stop();
  }
}

function missing(topic: Topic, partition: number, at: number): Problem {
  const ends = `HEAD /v1/topics/${topic.name}/records tells where it begins and ends.`;
  const words = `partition ${partition} of "${topic.name}" has no record ${at}. ${ends}`;
  return new Problem("not-found", words);
}
