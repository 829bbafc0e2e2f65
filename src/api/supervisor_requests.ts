// Executes the supervisor's requests as the node's own principal, so no login or ACL applies.

import * as admin from "../admin/admin.ts";
import type { Command, Outcome } from "../contracts/host/commands.ts";
import { internalCaller } from "../contracts/host/node_contract.ts";
import type { Setup, SupervisorRequest, TopicSetup } from "../contracts/operations/supervision.ts";
import type { Gateway } from "./gateway/gateway.ts";
import { Session } from "./gateway/session.ts";
import type { Host } from "../server/host/host.ts";
import { loadedRegistry } from "./schemas/loader.ts";
import { InjectedFailures } from "../server/supervised/injected_failures.ts";

const retryIntervalMs = 5;
const retryMsMax = 50_000;

/** Rejects with a message for the user. */
export async function execute(
  host: Host,
  gateway: Gateway,
  request: SupervisorRequest,
): Promise<unknown> {
  const session = new Session(gateway, internalCaller);
  session.release();
  switch (request.kind) {
    case "await-brokers":
      return retry(() => findMissingBroker(session, request.nodes));
    case "sync":
      // This command changes nothing, and its outcome arrives after all earlier metadata.
      await retry(() => propose(host, { kind: "describe-quorum" }));
      return loadedRegistry(gateway)?.store.sync();
    case "set-up":
      return setUp(session, request.setup);
    case "create-topic":
      return admin.createTopic(session, request.topic).catch(naming(`topic ${request.topic.name}`));
    case "reset":
      return retry(() => propose(host, { kind: "reset" }));
    case "inject":
      return (host.failures ??= new InjectedFailures(host)).replace(request.failures);
  }
}

/** `attempt` returns its problem, or null on success. */
async function retry(attempt: () => Promise<string | null>): Promise<void> {
  const deadline = performance.now() + retryMsMax;
  for (let problem = await attempt(); problem !== null; problem = await attempt()) {
    if (performance.now() > deadline) throw new Error(problem);
    await Bun.sleep(retryIntervalMs);
  }
}

async function findMissingBroker(session: Session, nodes: readonly number[]) {
  const { brokers } = await session.request("Metadata", {
    topics: [],
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: false,
    skipsLeaderPings: false,
  });
  const missing = nodes.find((node) => brokers.every(({ nodeId }) => nodeId !== node));
  return missing === undefined ? null : `node ${missing} has not joined the cluster`;
}

async function propose(host: Host, command: Command): Promise<string | null> {
  const outcome = await new Promise<Outcome>((resolve) =>
    host.propose(host.node.broker.proposals.add(resolve), command),
  );
  if (outcome.kind !== "rejected") return null;
  return outcome.result.message ?? "the cluster has no controller";
}

function naming(subject: string): (error: Error) => never {
  return (error) => {
    throw new Error(`${subject}: ${error.message}`);
  };
}

async function setUp(
  session: Session,
  { topics = [], groups = [], users = [], acls = [] }: Setup,
): Promise<void> {
  for (const topic of topics) await setUpTopic(session, topic).catch(naming(`topic ${topic.name}`));
  for (const { name, configs } of groups)
    await admin.alterConfigs(session, { group: name }, configs).catch(naming(`group ${name}`));
  for (const { name, password } of users)
    await admin.setTestPassword(session, name, password).catch(naming(`user ${name}`));
  if (acls.length > 0) await admin.createAcls(session, acls).catch(naming("ACLs"));
}

/** A client that is still running can create the topic automatically at any time. */
async function setUpTopic(session: Session, topic: TopicSetup): Promise<void> {
  const { name, partitions = 1, configs } = topic;
  try {
    await admin.createTopic(session, topic);
  } catch (error) {
    const existing = session.findTopic(name);
    if (existing === undefined) throw error;
    if (existing.slots.length < partitions) await admin.addPartitions(session, name, partitions);
    if (Object.keys(configs).length > 0)
      await admin.alterConfigs(session, { topic: name }, configs);
  }
}
