// When nodes are offline, most other health reasons follow from that. This names the cause once, with
// one remedy, so that the CLI and the console can list the consequences under it.

import type { HealthReason } from "../contracts/operations/health.ts";
import {
  leaderProblems,
  localProblems,
  replicaProblems,
} from "../contracts/operations/partition_problems.ts";
import { nodeList } from "../text/plural.ts";

const consequenceCodes: ReadonlySet<string> = new Set([
  ...["no-controller", "under-min-isr", "under-replicated"],
  localProblems.writesBlocked.code,
  localProblems.producersBlocked.code,
  localProblems.lookupsFailing.code,
  localProblems.recordsAwaited.code,
]);

/** All unavailable partitions share one code, and some need more than their nodes' return. */
const consequenceRemedies: ReadonlySet<string> = new Set(
  [
    leaderProblems.leaderOffline,
    leaderProblems.leaderUnconfirmed,
    leaderProblems.failoverBlocked,
    replicaProblems.noWriteQuorum,
    replicaProblems.recordsOffline,
  ].map(({ remedy }) => remedy),
);

const noController =
  "there is no active controller: topics cannot be changed and partitions cannot fail over";

const isCause = ({ code }: HealthReason): boolean => code === "node-offline";

/** Returns the outage, or null if no node is offline, and the reasons with the offline nodes first. */
export function explainOutage(reasons: readonly HealthReason[], hasController: boolean) {
  const causes = reasons.filter(isCause).sort((a, b) => a.node - b.node);
  const isConsequence = ({ code, remedy }: HealthReason): boolean =>
    causes.length > 0 &&
    (consequenceCodes.has(code) ||
      consequenceRemedies.has(remedy) ||
      (!hasController && remedy === leaderProblems.failoverStalled.remedy));
  const rank = ({ severity }: HealthReason): number => Number(severity === "degraded");
  const others = reasons.filter((each) => !isCause(each)).sort((a, b) => rank(a) - rank(b));
  const nodes = causes.map(({ node }) => node);
  const [they, are] = nodes.length === 1 ? ["it", "is"] : ["they", "are"];
  const ifLost = hasController
    ? `if ${they} cannot return, drain and remove ${nodes.length === 1 ? "it" : "them"}`
    : `if ${they} ${are} running, check that all nodes can connect to each other's peer ports`;
  const outage = {
    nodes,
    message: `${nodeList(nodes)} ${are} offline`,
    remedy: `start ${nodeList(nodes)}; ${ifLost}`,
    // Every node that responds reports the missing controller.
    consequences: [
      ...new Set(
        others
          .filter(isConsequence)
          .map(({ code, message }) => (code === "no-controller" ? noController : message)),
      ),
    ],
  };
  return {
    outage: causes.length === 0 ? null : outage,
    reasons: [...causes, ...others].map((reason) => ({
      ...reason,
      isPartOfOutage: isCause(reason) || isConsequence(reason),
    })),
  };
}
