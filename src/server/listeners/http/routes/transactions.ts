// Routes to inspect and abort the transactions of Kafka producers (KIP-664).

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../../base/error_code.ts";
import { none } from "../../../../base/ids.ts";
import { internalCaller } from "../../../../contracts/host/node_contract.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { Problem, problemOf } from "../../../gateway/problems.ts";
import { partitionOf, type Session } from "../../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import {
  emptyResponse,
  isoTime,
  noQuery,
  nullable,
  offsetSchema,
  pageQuery,
  pageSchema,
  paginate,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  timeSchema,
} from "../schemas.ts";

const listing = Type.Object({
  transactionalId: Type.String(),
  state: Type.String({ examples: ["Ongoing"] }),
  producerId: Type.Integer(),
});
const topicPartition = Type.Object({ topic: Type.String(), partition: partitionSchema });
const description = Type.Object({
  ...listing.properties,
  producerEpoch: Type.Integer(),
  timeoutMs: Type.Integer(),
  startedAt: nullable(timeSchema),
  partitions: Type.Array(topicPartition),
});
const producer = Type.Object({
  producerId: Type.Integer(),
  producerEpoch: Type.Integer(),
  lastSequence: Type.Integer({ description: "-1 if the producer has no batch in this epoch." }),
  lastTimestamp: nullable(timeSchema),
  transactionStartOffset: nullable(offsetSchema, "null unless a transaction is open."),
});

async function describe(
  session: Session,
  transactionalId: string,
): Promise<Static<typeof description>> {
  // Without the topic there is no coordinator, and a read should not create one.
  const [found] =
    session.gateway.describeTopic(internalCaller, "__transaction_state") === null
      ? []
      : (await session.request("DescribeTransactions", { transactionalIds: [transactionalId] }))
          .transactionStates;
  if (found?.errorCode !== ErrorCode.NONE)
    throw problemOf(
      found?.errorCode ?? ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
      `transactional id "${transactionalId}" could not be found`,
    );
  return {
    transactionalId,
    state: found.transactionState,
    producerId: found.producerId,
    producerEpoch: found.producerEpoch,
    timeoutMs: found.transactionTimeoutMs,
    startedAt: isoTime(found.transactionStartTimeMs),
    partitions: found.topics.flatMap(({ topic, partitions }) =>
      partitions.map((partition) => ({ topic, partition })),
    ),
  };
}

async function abort(session: Session, transactionalId: string): Promise<void> {
  const { state, timeoutMs } = await describe(session, transactionalId);
  if (state !== "Ongoing")
    throw new Problem(
      "transaction-not-ongoing",
      `transaction "${transactionalId}" is ${state}. If consumers are stuck, run "pyralog txn list --hanging".`,
    );
  const { errorCode } = await session.request("InitProducerId", {
    transactionalId,
    transactionTimeoutMs: timeoutMs,
    producerId: none,
    producerEpoch: -1,
  });
  if (errorCode !== ErrorCode.NONE)
    throw problemOf(errorCode, `transaction "${transactionalId}" has not ended yet`);
}

async function listProducers(
  session: Session,
  { topic, partition }: Static<typeof topicPartition>,
): Promise<Static<typeof producer>[]> {
  const partitionIndexes = [partitionOf(session.topic(topic), partition)];
  const { topics } = await session.request("DescribeProducers", {
    topics: [{ name: topic, partitionIndexes }],
  });
  const found = topics[0]?.partitions[0];
  if (found?.errorCode !== ErrorCode.NONE)
    throw problemOf(
      found?.errorCode ?? ErrorCode.UNKNOWN_SERVER_ERROR,
      `partition ${partition} of "${topic}" is unavailable`,
    );
  return found.activeProducers.map((each) => ({
    producerId: each.producerId,
    producerEpoch: each.producerEpoch,
    lastSequence: each.lastSequence,
    lastTimestamp: isoTime(each.lastTimestamp),
    transactionStartOffset: each.currentTxnStartOffset < 0 ? null : each.currentTxnStartOffset,
  }));
}

export function transactionRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Transactions"] })
    .onTransform(parseIntegers("partition", "limit"))
    .get(
      "/v1/transactions",
      async ({ session, query }) => {
        const { errorCode, transactionStates } = await session.request("ListTransactions", {
          stateFilters: [],
          producerIdFilters: [],
          durationFilter: -1,
          transactionalIdPattern: null,
        });
        if (errorCode !== ErrorCode.NONE)
          throw problemOf(
            errorCode,
            "some transaction coordinators are unavailable, so the list would be incomplete",
          );
        const listings = transactionStates.map(
          ({ transactionalId, transactionState: state, producerId }) => ({
            transactionalId,
            state,
            producerId,
          }),
        );
        return paginate(listings, ({ transactionalId }) => transactionalId, query);
      },
      {
        detail: { summary: "List transactional ids" },
        query: pageQuery,
        response: {
          200: responseSchema(pageSchema(listing), "A page of transactional ids."),
          ...problems(),
        },
      },
    )
    .get("/v1/transactions/:id", async ({ session, params }) => describe(session, params.id), {
      detail: { summary: "Describe the latest transaction of a transactional id" },
      query: noQuery,
      response: { 200: responseSchema(description, "The transaction."), ...problems(404) },
    })
    .post(
      "/v1/transactions/:id/abort",
      async ({ session, params, status }) => {
        await abort(session, params.id);
        session.audit("AbortTransaction", { transactionalId: params.id });
        return status(204, undefined);
      },
      {
        detail: { summary: "Abort an ongoing transaction and fence its producer" },
        query: noQuery,
        parse: "none",
        response: { 204: emptyResponse("The transaction has ended."), ...problems(404, 409) },
      },
    )
    .get(
      "/v1/topics/:topic/partitions/:partition/producers",
      async ({ session, params, query }) =>
        paginate(await listProducers(session, params), ({ producerId }) => `${producerId}`, query),
      {
        detail: { summary: "List a partition's producers and their open transactions" },
        params: topicPartition,
        query: pageQuery,
        response: {
          200: responseSchema(pageSchema(producer), "A page of producers."),
          ...problems(404),
        },
      },
    );
}
