// The Kafka APIs that the node supports. Listing a handler here advertises it in ApiVersions.

import { assert } from "../../base/assert.ts";
import { type AnyApi, apis } from "../../wire/apis.ts";
import type { RulesByKey } from "./access/access.ts";
import { apiRules } from "./access/api_rules.ts";
import { produce } from "./api/00_produce.ts";
import { fetchApi } from "./api/01_fetch.ts";
import { listOffsets } from "./api/02_list_offsets.ts";
import { metadata } from "./api/03_metadata.ts";
import { offsetCommit } from "./api/08_offset_commit.ts";
import { offsetFetch } from "./api/09_offset_fetch.ts";
import { findCoordinator } from "./api/10_find_coordinator.ts";
import { joinGroup } from "./api/11_join_group.ts";
import { heartbeat } from "./api/12_heartbeat.ts";
import { leaveGroup } from "./api/13_leave_group.ts";
import { syncGroup } from "./api/14_sync_group.ts";
import { describeGroups } from "./api/15_describe_groups.ts";
import { listGroups } from "./api/16_list_groups.ts";
import { saslHandshake } from "./api/17_sasl_handshake.ts";
import { apiVersions } from "./api/18_api_versions.ts";
import { createTopics } from "./api/19_create_topics.ts";
import { deleteTopics } from "./api/20_delete_topics.ts";
import { deleteRecords } from "./api/21_delete_records.ts";
import { initProducerId } from "./api/22_init_producer_id.ts";
import { offsetForLeaderEpoch } from "./api/23_offset_for_leader_epoch.ts";
import { addPartitionsToTxn } from "./api/24_add_partitions_to_txn.ts";
import { addOffsetsToTxn } from "./api/25_add_offsets_to_txn.ts";
import { endTxn } from "./api/26_end_txn.ts";
import { writeTxnMarkers } from "./api/27_write_txn_markers.ts";
import { txnOffsetCommit } from "./api/28_txn_offset_commit.ts";
import { describeAcls } from "./api/29_describe_acls.ts";
import { createAcls } from "./api/30_create_acls.ts";
import { deleteAcls } from "./api/31_delete_acls.ts";
import { describeConfigs } from "./api/32_describe_configs.ts";
import { alterConfigs } from "./api/33_alter_configs.ts";
import { alterReplicaLogDirs } from "./api/34_alter_replica_log_dirs.ts";
import { describeLogDirs } from "./api/35_describe_log_dirs.ts";
import { saslAuthenticate } from "./api/36_sasl_authenticate.ts";
import { createPartitions } from "./api/37_create_partitions.ts";
import { createDelegationToken } from "./api/38_create_delegation_token.ts";
import { renewDelegationToken } from "./api/39_renew_delegation_token.ts";
import { expireDelegationToken } from "./api/40_expire_delegation_token.ts";
import { describeDelegationToken } from "./api/41_describe_delegation_token.ts";
import { deleteGroups } from "./api/42_delete_groups.ts";
import { electLeaders } from "./api/43_elect_leaders.ts";
import { incrementalAlterConfigs } from "./api/44_incremental_alter_configs.ts";
import { alterPartitionReassignments } from "./api/45_alter_partition_reassignments.ts";
import { listPartitionReassignments } from "./api/46_list_partition_reassignments.ts";
import { offsetDelete } from "./api/47_offset_delete.ts";
import { describeClientQuotas } from "./api/48_describe_client_quotas.ts";
import { alterClientQuotas } from "./api/49_alter_client_quotas.ts";
import { describeUserScramCredentials } from "./api/50_describe_user_scram_credentials.ts";
import { alterUserScramCredentials } from "./api/51_alter_user_scram_credentials.ts";
import { describeQuorum } from "./api/55_describe_quorum.ts";
import { updateFeatures } from "./api/57_update_features.ts";
import { describeCluster } from "./api/60_describe_cluster.ts";
import { describeProducers } from "./api/61_describe_producers.ts";
import { unregisterBroker } from "./api/64_unregister_broker.ts";
import { describeTransactions } from "./api/65_describe_transactions.ts";
import { listTransactions } from "./api/66_list_transactions.ts";
import { consumerGroupHeartbeat } from "./api/68_consumer_group_heartbeat.ts";
import { consumerGroupDescribe } from "./api/69_consumer_group_describe.ts";
import { listConfigResources } from "./api/74_list_config_resources.ts";
import { describeTopicPartitions } from "./api/75_describe_topic_partitions.ts";
import { shareGroupHeartbeat } from "./api/76_share_group_heartbeat.ts";
import { shareGroupDescribe } from "./api/77_share_group_describe.ts";
import { shareFetch } from "./api/78_share_fetch.ts";
import { shareAcknowledge } from "./api/79_share_acknowledge.ts";
import { describeShareGroupOffsets } from "./api/90_describe_share_group_offsets.ts";
import { alterShareGroupOffsets } from "./api/91_alter_share_group_offsets.ts";
import { deleteShareGroupOffsets } from "./api/92_delete_share_group_offsets.ts";
import { describeShareProgress } from "./api/1030_describe_share_progress.ts";
import { declareQueue } from "./api/1031_declare_queue.ts";
import { useQueue } from "./api/1032_use_queue.ts";
import { exportShareState } from "./api/1040_export_share_state.ts";
import { importShareState } from "./api/1041_import_share_state.ts";
import { retryShareRecords } from "./api/1033_retry_share_records.ts";
import { listQueues } from "./api/1034_list_queues.ts";
import { describeDelays } from "./api/1050_describe_delays.ts";
import { lookUpDelayed } from "./api/1051_look_up_delayed.ts";
import { cancelDelayed } from "./api/1052_cancel_delayed.ts";
import { listSchedules } from "./api/1053_list_schedules.ts";
import { describeJobs } from "./api/1070_describe_jobs.ts";
import { alterJobs } from "./api/1071_alter_jobs.ts";
import { describeErasures } from "./api/1080_describe_erasures.ts";
import { describeDeadJobs } from "./api/1073_describe_dead_jobs.ts";
import { alterDeadJobs } from "./api/1074_alter_dead_jobs.ts";
import { countDeadJobs } from "./api/1075_count_dead_jobs.ts";
import { confirmJobs } from "./api/1072_confirm_jobs.ts";
import { listDelayed } from "./api/1054_list_delayed.ts";
import { cancelDelayedByKey } from "./api/1055_cancel_delayed_by_key.ts";
import { describeCopysets } from "./api/1000_describe_copysets.ts";
import { describeTraffic } from "./api/1010_describe_traffic.ts";
import { describeTopicStats } from "./api/1011_describe_topic_stats.ts";
import { describeProgress } from "./api/1020_describe_progress.ts";
import { describeBacklog } from "./api/1021_describe_backlog.ts";
import { previewRetention } from "./api/1022_preview_retention.ts";
import { describeStorage } from "./api/1001_describe_storage.ts";
import { describeHealth } from "./api/1002_describe_health.ts";
import { checkBucket } from "./api/1004_check_bucket.ts";
import { shutdownNode } from "./api/1003_shutdown_node.ts";
import { gatewayApiKeys } from "./api/gateway_apis.ts";
import type { ApiHandler, ApiRange } from "./broker.ts";

export { changesState, isWrite } from "./access/api_rules.ts";
export { type GatewayApis, gatewayApiKeys, handleGatewayApi } from "./api/gateway_apis.ts";

export const handlers: readonly ApiHandler[] = [
  produce,
  fetchApi,
  listOffsets,
  metadata,
  offsetCommit,
  offsetFetch,
  findCoordinator,
  joinGroup,
  heartbeat,
  leaveGroup,
  syncGroup,
  describeGroups,
  listGroups,
  saslHandshake,
  apiVersions,
  createTopics,
  deleteTopics,
  deleteRecords,
  initProducerId,
  offsetForLeaderEpoch,
  addPartitionsToTxn,
  addOffsetsToTxn,
  endTxn,
  writeTxnMarkers,
  txnOffsetCommit,
  describeAcls,
  createAcls,
  deleteAcls,
  describeConfigs,
  alterConfigs,
  alterReplicaLogDirs,
  describeLogDirs,
  saslAuthenticate,
  createPartitions,
  createDelegationToken,
  renewDelegationToken,
  expireDelegationToken,
  describeDelegationToken,
  deleteGroups,
  electLeaders,
  incrementalAlterConfigs,
  alterPartitionReassignments,
  listPartitionReassignments,
  offsetDelete,
  describeClientQuotas,
  alterClientQuotas,
  describeUserScramCredentials,
  alterUserScramCredentials,
  describeQuorum,
  updateFeatures,
  describeCluster,
  describeProducers,
  unregisterBroker,
  describeTransactions,
  listTransactions,
  consumerGroupHeartbeat,
  consumerGroupDescribe,
  listConfigResources,
  describeTopicPartitions,
  shareGroupHeartbeat,
  shareGroupDescribe,
  shareFetch,
  shareAcknowledge,
  describeShareGroupOffsets,
  alterShareGroupOffsets,
  deleteShareGroupOffsets,
  describeCopysets,
  describeStorage,
  describeHealth,
  shutdownNode,
  checkBucket,
  describeTraffic,
  describeTopicStats,
  describeProgress,
  describeBacklog,
  previewRetention,
  describeShareProgress,
  declareQueue,
  useQueue,
  retryShareRecords,
  listQueues,
  exportShareState,
  importShareState,
  describeDelays,
  lookUpDelayed,
  cancelDelayed,
  listSchedules,
  listDelayed,
  cancelDelayedByKey,
  describeJobs,
  alterJobs,
  confirmJobs,
  describeDeadJobs,
  alterDeadJobs,
  countDeadJobs,
  describeErasures,
];

/**
 * Produce is advertised from v0 because librdkafka up to 2.11.0 otherwise disables compression
 * (KAFKA-18659). Requests with v0-2 are still rejected.
 */
const advertisedMin = new Map([["Produce", 0]]);

function schemaOf(handler: ApiHandler): AnyApi {
  return apis[handler.name];
}

/** Indexed by API key; undefined if unsupported. */
export const handlerByKey: readonly (ApiHandler | undefined)[] = (() => {
  const byKey: (ApiHandler | undefined)[] = [];
  for (const handler of handlers) byKey[schemaOf(handler).key] = handler;
  return byKey;
})();

/** The version ranges in the ApiVersions response. */
export const ranges: readonly ApiRange[] = handlers.map((handler) => {
  const schema = schemaOf(handler);
  return {
    apiKey: schema.key,
    minVersion: advertisedMin.get(handler.name) ?? schema.versions[0],
    maxVersion: schema.versions[1],
  };
});

export const rulesByKey: RulesByKey = new Map(
  Object.entries(apiRules).map(([api, rule]) => {
    const key =
      gatewayApiKeys.get(api) ?? Object.values(apis).find(({ name }) => name === api)?.key;
    assert(key !== undefined, "every access rule belongs to an API");
    return [key, { ...rule, api }];
  }),
);
