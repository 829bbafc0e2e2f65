// Arranges the OpenAPI document for a person who reads /docs. /openapi.json stays as it is, because
// client generators name their classes after its tags, and validators need each of its statuses.

import type { OpenApiDocument, Operation } from "./document.ts";
import { responseExamples, unknownTopicExample } from "./examples.ts";

const firstTag = "Getting started";
const firstOperations = ["createTopic", "produce", "consume", "poll", "acknowledge"];
/** Swagger UI lists operations in the order of their paths. These need the result of an earlier one. */
const pathOrder = [...firstOperations, "declareQueue", "registerSchema"];

const tags = Object.entries({
  [firstTag]:
    "Open each operation in turn and press Execute. You create a topic, write a record and read its key. To write only if the key has not changed, paste the `version` of that read into `ifVersion`. Then you read it as a member of a group, which remembers what you have acknowledged.",
  Records: `Look up and search records. Produce and Consume are under ${firstTag}.`,
  Groups: "Manage consumer groups, and use a share group as a work queue.",
  Topics: "Change and inspect topics and their partitions.",
  "Schema registry": "Store Avro, Protobuf and JSON schemas, with the API of Confluent's registry.",
  Transactions: "Inspect and abort the transactions of Kafka producers.",
  Users: "Manage passwords and sessions.",
  Security: "Manage ACLs and quotas.",
  Cluster: "Inspect, configure and maintain the nodes.",
  Monitoring: "Probes and metrics.",
}).map(([name, description]) => ({ name, description }));

const description =
  "Produce and consume records, and manage topics, consumer groups and nodes. Execute sends a real request to this node. To generate a client, use [/openapi.json](/openapi.json).";

/** These come first within a path, so that its GET finds something. */
const creates = (method: string): boolean => method === "post" || method === "put";

export function arrangeForPage(document: OpenApiDocument) {
  const rankOf = (operations: Record<string, Operation>): number => {
    const ids = Object.values(operations).map(({ operationId }) => operationId);
    const index = pathOrder.findIndex((id) => ids.includes(id));
    return index < 0 ? pathOrder.length : index;
  };
  const paths = Object.entries(document.paths)
    .sort(([, a], [, b]) => rankOf(a) - rankOf(b))
    .map(([path, operations]) => {
      const arranged = Object.entries(operations)
        .sort(([a], [b]) => Number(creates(b)) - Number(creates(a)))
        .map(([method, each]) => [method, arrange(each)] as const);
      return [path, Object.fromEntries(arranged)] as const;
    });
  return {
    ...document,
    info: { ...document.info, description },
    tags,
    components: withSmallIntegers(document.components),
    paths: Object.fromEntries(paths),
  };
}

/** Swagger UI would show each integer with its maximum, such as partition 2147483647. */
function withSmallIntegers(schema: unknown): unknown {
  if (Array.isArray(schema)) return schema.map(withSmallIntegers);
  if (typeof schema !== "object" || schema === null) return schema;
  if ("format" in schema && (schema.format === "int32" || schema.format === "int64"))
    return { examples: ["minimum" in schema ? schema.minimum : 0], ...schema };
  return Object.fromEntries(
    Object.entries(schema).map(([key, value]) => [key, withSmallIntegers(value)]),
  );
}

/** The example is for the response's first media type. */
function withExample(response: Operation["responses"][string] = {}, example: object | undefined) {
  const [first] = Object.entries(response.content ?? {});
  if (first === undefined || example === undefined) return response;
  return { ...response, content: { ...response.content, [first[0]]: { ...first[1], example } } };
}

/** The errors of an operation have one schema, so they become one response. */
function arrange(operation: Operation): Operation {
  const all = Object.entries(operation.responses);
  const errors = all.filter(([status]) => Number(status) >= 400);
  const examples = responseExamples[operation.operationId];
  const responses = Object.fromEntries(
    all
      .filter(([status]) => Number(status) < 400)
      .map(([status, response]) => [status, withExample(response, examples?.[status])]),
  );
  const needsTopic =
    "404" in operation.responses && operation.parameters?.some(({ name }) => name === "topic");
  const statuses = errors.map(([status]) => status).join(", ");
  const error = {
    ...withExample(errors[0]?.[1], needsTopic ? unknownTopicExample : undefined),
    description: `An error, with one of the statuses ${statuses}.`,
  };
  return {
    ...operation,
    tags: firstOperations.includes(operation.operationId) ? [firstTag] : operation.tags,
    // The errors of a probe differ from each other.
    responses: errors.length > 2 ? { ...responses, default: error } : operation.responses,
  };
}
