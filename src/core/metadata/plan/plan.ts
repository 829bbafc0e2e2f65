// Validates a command and turns it into metadata records, without mutating the image. The
// controller's image includes uncommitted entries, so consecutive commands can be planned without
// waiting for the disk.

import { assert, assertNever } from "../../../base/assert.ts";
import type { OutcomeOf, PlannedCommand } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { keyedProducerIdMin } from "../../../base/ids.ts";
import type { Random } from "../../../base/random.ts";
import type { ClusterImage } from "../image/image.ts";
import { planCreateAcls, planDeleteAcls } from "./plan_acls.ts";
import { planConfigs } from "./plan_configs.ts";
import { planFeatures } from "./plan_features.ts";
import { planIsr } from "./plan_isr.ts";
import {
  planNodeMarks,
  planDrain,
  planLiveness,
  planRegister,
  planUnregister,
  resumeDrains,
} from "./plan_nodes.ts";
import {
  planBlockSizes,
  planBumps,
  planCaughtUp,
  planReassign,
  planResigns,
  planSeals,
  planTransfer,
} from "./plan_partitions.ts";
import { planLinkKey } from "./plan_link_key.ts";
import { planKeyIndex } from "./plan_key_index.ts";
import { planPrefix } from "./plan_prefix.ts";
import { planQuotas } from "./plan_quotas.ts";
import { planCancelRebalance, planRebalance } from "./plan_rebalance.ts";
import { planReplicationFactor } from "./plan_replication_factor.ts";
import { planCreatePartitions, planCreateTopics, planDeleteTopics } from "./plan_topics.ts";
import { planReset } from "./plan_reset.ts";
import { success, type Plan } from "./plan_result.ts";
import { planUncleanElections } from "./plan_unclean.ts";
import { planTrims } from "./plan_trims.ts";
import { planEndSession, planUsers } from "./plan_users.ts";
import { planBucket, planClaim, planUpload } from "./plan_remote.ts";
import { validateRequester } from "./requester.ts";

export function plan(image: ClusterImage, command: PlannedCommand, random: Random): Plan {
  const requester = "requester" in command ? command.requester : null;
  const denial = requester && validateRequester(image, requester);
  if (denial) return { records: [], outcome: { kind: "rejected", result: denial } };
  switch (command.kind) {
    case "register":
      return planRegister(image, command);
    case "fence":
    case "unfence":
    case "declare-lost":
    case "repaired":
      return planLiveness(image, command);
    case "mark-node":
    case "mark-fullness":
    case "mark-stopping":
      return planNodeMarks(image, command);
    case "drain":
    case "undrain":
      return planDrain(image, command);
    case "resume-drains":
      return { records: resumeDrains(image), outcome: { kind: command.kind } };
    case "unregister":
      return planUnregister(image, command);
    case "create-topics":
      return withholdIf(command.validateOnly, planCreateTopics(image, command, random));
    case "delete-topics":
      return planDeleteTopics(image, command);
    case "reset":
      return planReset(image);
    case "create-partitions":
      return withholdIf(command.validateOnly, planCreatePartitions(image, command, random));
    case "alter-configs":
      return withholdIf(command.validateOnly, planConfigs(image, command));
    case "alter-users":
      return planUsers(image, command);
    case "end-session":
      return planEndSession(image, command);
    case "allocate-producer-ids":
      return planProducerIds(image, command);
    case "create-acls":
      return planCreateAcls(image, command.acls);
    case "delete-acls":
      return planDeleteAcls(image.authorizer.acls, command.filters);
    case "alter-quotas":
      return planQuotas(image, command.changes, command.validateOnly);
    case "update-features":
      return planFeatures(image, command);
    case "set-link-key":
      return planLinkKey(image, command);
    case "commit-seals":
      return planSeals(command);
    case "soft-bumps":
      return planBumps(command);
    case "resigns":
      return planResigns(image, command);
    case "transfer":
      return planTransfer(image, command);
    case "elect-unclean":
      return planUncleanElections(image, command);
    case "reassign":
      return planReassign(image, command);
    case "caught-up":
      return planCaughtUp(image, command);
    case "alter-isr":
      return planIsr(image, command);
    case "rebalance":
      return planRebalance(image, command);
    case "cancel-rebalance":
      return planCancelRebalance(image, command);
    case "set-replication-factor":
      return planReplicationFactor(image, command);
    case "trim":
      return planTrims(image, command);
    case "resize-blocks":
      return planBlockSizes(image, command);
    case "choose-bucket":
      return planBucket(image, command.marker);
    case "claim-bucket":
      return planClaim(image, command.claim);
    case "commit-upload":
      return planUpload(image, command);
    case "commit-key-index":
      return planKeyIndex(image, command);
    case "commit-prefix":
      return planPrefix(image, command);
    default:
      return assertNever(command);
  }
}

function withholdIf(validateOnly: boolean, planned: Plan): Plan {
  return validateOnly ? { ...planned, records: [], validated: planned.records } : planned;
}

type CommandOf<K extends PlannedCommand["kind"]> = Extract<PlannedCommand, { kind: K }>;

function planProducerIds(
  image: ClusterImage,
  command: CommandOf<"allocate-producer-ids">,
): Plan<OutcomeOf<CommandOf<"allocate-producer-ids">>> {
  assert(command.count > 0, "a block of producer ids is not empty");
  const first = image.nextProducerId;
  if (first + command.count > keyedProducerIdMin) {
    const result = {
      code: ErrorCode.UNKNOWN_SERVER_ERROR,
      message: "Producer IDs are exhausted",
    };
    return {
      records: [],
      outcome: { kind: "allocate-producer-ids", result, first: -1, count: 0 },
    };
  }
  return {
    records: [{ kind: "producer-ids", first, count: command.count }],
    outcome: { kind: "allocate-producer-ids", result: success, first, count: command.count },
  };
}
