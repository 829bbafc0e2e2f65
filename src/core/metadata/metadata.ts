// Cluster metadata (nodes, topics, configs, leader epochs, log start offsets and producer IDs) as a
// deterministic state machine with two halves:
//
//   plan(image, command, random)  validates a command and returns records; mutates nothing
//   image.apply(record, index)    applies one record; makes no decisions
//
// The controller appends the records to the metadata log in between. Every node applies the same
// records in the same order and therefore builds the same image. `snapshotRecords` serializes an
// image as records.
//
// A slot is a dense partition handle, assigned in apply order (see `releaseSlot`). Slots index the
// per-partition arrays of other modules. They are local to one image and are never persisted.
//
// A placement describes which nodes store the replicas. Each partition has the placement of its
// current epoch and a desired placement, which the leader adopts with its next epoch. When nodes
// join or leave, one record reassigns the leaders and copysets of all affected partitions.
//
// A leader never resumes an epoch after a restart. Registering a node moves every partition that it
// leads to a new, recovering epoch. `commit-seals` then ends the previous epoch at the offset that
// epoch recovery found and opens the new one there.

export {
  type ConfigSpec,
  configTypeCodes,
  documentationOf,
  formatValue,
  listOf,
  numberOf,
} from "./configs/config_spec.ts";
export { type Authorizer, needsOwnAcl } from "./access/authorizer.ts";
export type { Quota } from "./access/quota_table.ts";
export { formatHold, holdsConfig } from "../../contracts/operations/queue_holds.ts";
export { digestOf, holdOperations } from "./configs/queue_holds.ts";
export {
  type DelayLink,
  delayLinkOf,
  formatPlace,
  orderingGroupsOf,
  parsePlace,
} from "./delay_links.ts";
export type { ShareRules } from "./configs/share_rules.ts";
export { brokerConfigByName, brokerConfigs } from "./configs/broker_configs.ts";
export {
  ConfigResource,
  Configs,
  ConfigSource,
  brokerConfigNames,
  validateStaticBrokerConfig,
  type SourcedValue,
  specsOf,
} from "./configs/configs.ts";
export {
  ClusterImage,
  type MetadataChange,
} from "./image/image.ts";
export type { Node } from "./image/metadata_view.ts";
export { canLead, isImpaired, leaderPool, storageNodes } from "./placement/node_roles.ts";
export { assignManually } from "./placement/placement.ts";
export {
  type BalancePlan,
  Balancer,
  type DiskUsage,
  type PlannedMove,
} from "./placement/balancer.ts";
export { leastCrowded, type Location } from "./placement/failure_domains.ts";
export { plan } from "./plan/plan.ts";
export { fileDefaultsOf } from "./configs/deleting_defaults.ts";
export { checkUnforcedChange } from "./plan/plan_configs.ts";
export { tooLarge } from "./plan/plan_result.ts";
export { coveredAgesMax, metadataWeightMaxOf } from "./metadata_weights.ts";
export {
  hasTooManyChunks,
  hasTooManyRanges,
  metadataWeightsOf,
  totalMetadataWeightOf,
} from "./plan/metadata_space.ts";
export {
  type BulkCommand,
  isBulk,
  joinOutcomes,
  planningWorkOf,
  splitCommand,
  validateResourceSizes,
} from "./plan/bulk_commands.ts";
export {
  partitionLimitOf,
  requestedPartitions,
  validateAddedPartitions,
  coordinatorTopic,
} from "./plan/plan_topics.ts";
export { EpochAge } from "./image/epoch_age.ts";
export { findLeaderTransfers } from "./plan/plan_partitions.ts";
export {
  describeOldLevel,
  featureLevelMax,
  featureLevelMin,
  mayRaiseOldLevel,
} from "./plan/plan_features.ts";
export {
  findDiskConflict,
  findIdConflict,
  findReplacementConflict,
  validateUnregister,
} from "./plan/plan_nodes.ts";
export {
  type LocalFaults,
  type Observations,
  PartitionStatuses,
} from "./image/partition_status.ts";
export {
  hasOnlineQuorum,
  hasRecords,
  isCaughtUp,
  minIsrOf,
  conflictingReplicas,
  ReplicaStates,
} from "./image/replica_states.ts";
export { snapshotRecords, snapshotSteps } from "./image/snapshot.ts";
export { needsTracking } from "./configs/share_rules.ts";
export { topicConfigs } from "./configs/topic_configs.ts";
export { isInternalTopic, schemasTopic, validateTopicName } from "./image/topic_names.ts";
export { Topic } from "./image/topics.ts";
export {
  planRestore,
  restoredTopics,
  restoreEntries,
  validateRestore,
} from "./plan/plan_restore.ts";
export { Users } from "./image/users.ts";
export {
  previewUncleanElection,
  type UncleanPreview,
} from "./plan/plan_unclean.ts";
export { hasOtherCredentials, loggedOut, requesterOf } from "./plan/requester.ts";
export { inheritedRetention, pauseRetention } from "./configs/recovered_retention.ts";
export { singleReplicaConfig } from "./configs/broker_configs.ts";
export { isAwaitingReplicas } from "./image/single_replicas.ts";
export { findRegistryProblem } from "./plan/internal_topics.ts";
export { validateConfigLevels } from "./configs/topic_configs.ts";
