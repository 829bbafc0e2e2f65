// Routes to inspect and abort the transactions of Kafka producers (KIP-664).

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { timeOf } from "../../gateway/positions.ts";
import { partitionOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import {
  emptyResponse,
  isoTime,
  model,
  noQuery,
  nullable,
  offsetSchema,
  pageQuery,
  pageResponses,
  paginate,
  parseIntegers,
  problems,
  responseSchema,
  strictObject,
  timeParameter,
  timeSchema,
  topicPartition,
} from "../schemas.ts";
import {
  describeProducers,
  describeTransaction,
  fenceProducer,
  findAbortable,
  listTransactions,
  openTransactions,
  scanOpenTransactions,
  selectHanging,
  type TransactionHost,
} from "../../../admin/admin.ts";
import { listTopics } from "../../gateway/topic_list.ts";

const listing = model("TransactionListing", {
  transactionalId: Type.String(),
  state: Type.String({ examples: ["Ongoing"] }),
  producerId: Type.Integer(),
});
const description = model("TransactionDescription", {
  ...listing.properties,
  producerEpoch: Type.Integer(),
  timeoutMs: Type.Integer(),
  startedAt: nullable(timeSchema),
  partitions: Type.Array(topicPartition),
});
const producer = model("ProducerState", {
  producerId: Type.Integer(),
  producerEpoch: Type.Integer(),
  lastSequence: Type.Integer({ description: "-1 if the producer has no batch in this epoch." }),
  lastTimestamp: nullable(timeSchema),
  transactionStartOffset: nullable(offsetSchema, "null unless a transaction is open."),
});
const hanging = model("HangingTransaction", {
  ...topicPartition.properties,
  startOffset: offsetSchema,
  producerId: Type.Integer(),
  lastTimestamp: nullable(timeSchema),
});

/** Without the topic there is no coordinator, and a read should not create one. */
function checkCoordinator(session: Session, id: string): void {
  if (session.gateway.describeTopic("__transaction_state") === undefined)
    throw session.errorOf(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, `transaction ${id}`, null);
}

async function describe(session: Session, id: string): Promise<Static<typeof description>> {
  checkCoordinator(session, id);
  const found = await describeTransaction(session, id);
  return { ...found, startedAt: isoTime(found.startedAt) };
}

async function abort(session: Session, transactionalId: string, seen?: string): Promise<void> {
  const startedAt = seen === undefined ? undefined : timeOf(seen, "startedAt");
  checkCoordinator(session, transactionalId);
  const { timeoutMs } = await findAbortable(session, transactionalId, startedAt);
  session.checkAuditBacklog();
  const { pendingAudits } = session.gateway;
  const auditInDoubt = () =>
    session.audit("AbortTransaction", { transactionalId }, ErrorCode.REQUEST_TIMED_OUT);
  pendingAudits.add(auditInDoubt);
  try {
    await fenceProducer(session, { transactionalId, timeoutMs });
  } catch (error) {
    // Even a denial may be that of a retry, after the first attempt has begun the abort.
    if (pendingAudits.delete(auditInDoubt)) auditInDoubt();
    throw error;
  }
  pendingAudits.delete(auditInDoubt);
  session.audit("AbortTransaction", { transactionalId });
}

async function listProducers(
  session: Session,
  { topic, partition }: Static<typeof topicPartition>,
): Promise<Static<typeof producer>[]> {
  const id = { topic, partition: partitionOf(session.topic(topic), partition) };
  return (await describeProducers(session, id)).map((each) => ({
    producerId: each.producerId,
    producerEpoch: each.producerEpoch,
    lastSequence: each.lastSequence,
    lastTimestamp: isoTime(each.lastTimestamp),
    transactionStartOffset: each.currentTxnStartOffset < 0 ? null : each.currentTxnStartOffset,
  }));
}

async function listHanging(session: Session): Promise<Static<typeof hanging>[]> {
  const isWanted = ({ name }: { name: string }) => session.isAllowed("Read", "Topic", name);
  const partitions = (await listTopics(session, { isWanted })).flatMap(({ name, slots }) =>
    Array.from(slots, (_, partition) => ({ topic: name, partition })),
  );
  const host: TransactionHost = {
    open: (id) => openTransactions(session, id),
    list: () => listTransactions(session),
    describe: (id) => describeTransaction(session, id),
    canDescribe: async (id) => session.isAllowed("Describe", "TransactionalId", id),
    errorOf: (code, subject, message) => session.errorOf(code, subject, message),
  };
  const found = await selectHanging(host, await scanOpenTransactions(session, partitions));
  return found.map(({ topic, partition, startOffset, producerId, lastTimestamp }) => ({
    topic,
    partition,
    startOffset,
    producerId,
    lastTimestamp: isoTime(lastTimestamp),
  }));
}

export function transactionRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Transactions"] })
    .onTransform(parseIntegers("partition", "limit"))
    .get(
      "/v1/transactions",
      async ({ session, query }) =>
        paginate(await listTransactions(session), ({ transactionalId }) => transactionalId, query),
      {
        detail: {
          operationId: "listTransactions",
          summary: "List transactional ids",
          description:
            "Returns the transactional IDs that the caller may describe, with the state of each one's latest transaction.",
        },
        query: pageQuery,
        response: pageResponses(listing, "transactional ids"),
      },
    )
    .get(
      "/v1/hanging-transactions",
      async ({ session, query }) =>
        paginate(
          await listHanging(session),
          ({ topic, partition, startOffset }) => `${topic}/${partition}@${startOffset}`,
          query,
        ),
      {
        detail: {
          operationId: "listHangingTransactions",
          summary: "List the transactions that no coordinator knows",
          description:
            "Such a transaction never times out, and blocks read_committed consumers. The search covers the available partitions of the topics that the caller may read.",
        },
        query: pageQuery,
        response: pageResponses(hanging, "hanging transactions"),
      },
    )
    .get("/v1/transactions/:id", async ({ session, params }) => describe(session, params.id), {
      detail: {
        operationId: "describeTransaction",
        summary: "Describe the latest transaction of a transactional id",
        description:
          "Returns the transaction's state, its producer and the partitions that it has written to.",
      },
      query: noQuery,
      response: { 200: responseSchema(description, "The transaction."), ...problems(404) },
    })
    .post(
      "/v1/transactions/:id/abort",
      async ({ session, params, query, status }) => {
        await abort(session, params.id, query.startedAt);
        return status(204, undefined);
      },
      {
        detail: {
          operationId: "abortTransaction",
          summary: "Abort an ongoing transaction and fence its producer",
          description:
            "Use this if a producer has left a transaction open, which blocks read_committed consumers. The producer must initialize again before it can write.",
        },
        query: strictObject({
          startedAt: Type.Optional(
            timeParameter("Abort only the transaction with this `startedAt`, and no later one."),
          ),
        }),
        parse: "none",
        response: { 204: emptyResponse("The transaction has ended."), ...problems(404, 409) },
      },
    )
    .get(
      "/v1/topics/:topic/partitions/:partition/producers",
      async ({ session, params, query }) =>
        paginate(await listProducers(session, params), ({ producerId }) => `${producerId}`, query),
      {
        detail: {
          operationId: "listProducers",
          summary: "List a partition's producers and their open transactions",
          description:
            "Use this to find the open transaction that keeps read_committed consumers of a partition waiting.",
        },
        params: Type.Object(topicPartition.properties),
        query: pageQuery,
        response: pageResponses(producer, "producers", 404),
      },
    );
}
