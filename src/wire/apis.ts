// The schemas of all Kafka APIs, by name and by API key. The broker's handler registry, not this
// list, determines which APIs are advertised.

import { DescribeAcls } from "../../proto/kafka/29_describe_acls.ts";
import { CreateAcls } from "../../proto/kafka/30_create_acls.ts";
import { DeleteAcls } from "../../proto/kafka/31_delete_acls.ts";
import { DescribeClientQuotas } from "../../proto/kafka/48_describe_client_quotas.ts";
import { AlterClientQuotas } from "../../proto/kafka/49_alter_client_quotas.ts";
import type { Api, Fields } from "../../proto/schema.ts";
import { Produce } from "../../proto/kafka/00_produce.ts";
import { Fetch } from "../../proto/kafka/01_fetch.ts";
import { ListOffsets } from "../../proto/kafka/02_list_offsets.ts";
import { Metadata } from "../../proto/kafka/03_metadata.ts";
import { OffsetCommit } from "../../proto/kafka/08_offset_commit.ts";
import { OffsetFetch } from "../../proto/kafka/09_offset_fetch.ts";
import { FindCoordinator } from "../../proto/kafka/10_find_coordinator.ts";
import { JoinGroup } from "../../proto/kafka/11_join_group.ts";
import { Heartbeat } from "../../proto/kafka/12_heartbeat.ts";
import { LeaveGroup } from "../../proto/kafka/13_leave_group.ts";
import { SyncGroup } from "../../proto/kafka/14_sync_group.ts";
import { DescribeGroups } from "../../proto/kafka/15_describe_groups.ts";
import { ListGroups } from "../../proto/kafka/16_list_groups.ts";
import { SaslHandshake } from "../../proto/kafka/17_sasl_handshake.ts";
import { ApiVersions } from "../../proto/kafka/18_api_versions.ts";
import { CreateTopics } from "../../proto/kafka/19_create_topics.ts";
import { DeleteTopics } from "../../proto/kafka/20_delete_topics.ts";
import { DeleteRecords } from "../../proto/kafka/21_delete_records.ts";
import { InitProducerId } from "../../proto/kafka/22_init_producer_id.ts";
import { OffsetForLeaderEpoch } from "../../proto/kafka/23_offset_for_leader_epoch.ts";
import { AddPartitionsToTxn } from "../../proto/kafka/24_add_partitions_to_txn.ts";
import { AddOffsetsToTxn } from "../../proto/kafka/25_add_offsets_to_txn.ts";
import { EndTxn } from "../../proto/kafka/26_end_txn.ts";
import { WriteTxnMarkers } from "../../proto/kafka/27_write_txn_markers.ts";
import { TxnOffsetCommit } from "../../proto/kafka/28_txn_offset_commit.ts";
import { DescribeConfigs } from "../../proto/kafka/32_describe_configs.ts";
import { AlterConfigs } from "../../proto/kafka/33_alter_configs.ts";
import { AlterReplicaLogDirs } from "../../proto/kafka/34_alter_replica_log_dirs.ts";
import { DescribeLogDirs } from "../../proto/kafka/35_describe_log_dirs.ts";
import { SaslAuthenticate } from "../../proto/kafka/36_sasl_authenticate.ts";
import { CreatePartitions } from "../../proto/kafka/37_create_partitions.ts";
import { CreateDelegationToken } from "../../proto/kafka/38_create_delegation_token.ts";
import { RenewDelegationToken } from "../../proto/kafka/39_renew_delegation_token.ts";
import { ExpireDelegationToken } from "../../proto/kafka/40_expire_delegation_token.ts";
import { DescribeDelegationToken } from "../../proto/kafka/41_describe_delegation_token.ts";
import { DeleteGroups } from "../../proto/kafka/42_delete_groups.ts";
import { ElectLeaders } from "../../proto/kafka/43_elect_leaders.ts";
import { IncrementalAlterConfigs } from "../../proto/kafka/44_incremental_alter_configs.ts";
import { AlterPartitionReassignments } from "../../proto/kafka/45_alter_partition_reassignments.ts";
import { ListPartitionReassignments } from "../../proto/kafka/46_list_partition_reassignments.ts";
import { OffsetDelete } from "../../proto/kafka/47_offset_delete.ts";
import { DescribeUserScramCredentials } from "../../proto/kafka/50_describe_user_scram_credentials.ts";
import { AlterUserScramCredentials } from "../../proto/kafka/51_alter_user_scram_credentials.ts";
import { DescribeQuorum } from "../../proto/kafka/55_describe_quorum.ts";
import { UpdateFeatures } from "../../proto/kafka/57_update_features.ts";
import { DescribeCluster } from "../../proto/kafka/60_describe_cluster.ts";
import { DescribeProducers } from "../../proto/kafka/61_describe_producers.ts";
import { UnregisterBroker } from "../../proto/kafka/64_unregister_broker.ts";
import { DescribeTransactions } from "../../proto/kafka/65_describe_transactions.ts";
import { ListTransactions } from "../../proto/kafka/66_list_transactions.ts";
import { ConsumerGroupHeartbeat } from "../../proto/kafka/68_consumer_group_heartbeat.ts";
import { ConsumerGroupDescribe } from "../../proto/kafka/69_consumer_group_describe.ts";
import { ListConfigResources } from "../../proto/kafka/74_list_config_resources.ts";
import { DescribeTopicPartitions } from "../../proto/kafka/75_describe_topic_partitions.ts";
import { ShareGroupHeartbeat } from "../../proto/kafka/76_share_group_heartbeat.ts";
import { ShareGroupDescribe } from "../../proto/kafka/77_share_group_describe.ts";
import { ShareFetch } from "../../proto/kafka/78_share_fetch.ts";
import { ShareAcknowledge } from "../../proto/kafka/79_share_acknowledge.ts";
import { DescribeShareGroupOffsets } from "../../proto/kafka/90_describe_share_group_offsets.ts";
import { AlterShareGroupOffsets } from "../../proto/kafka/91_alter_share_group_offsets.ts";
import { DeleteShareGroupOffsets } from "../../proto/kafka/92_delete_share_group_offsets.ts";
import { DescribeShareProgress } from "../../proto/kafka/1030_describe_share_progress.ts";
import { DeclareQueue } from "../../proto/kafka/1031_declare_queue.ts";
import { UseQueue } from "../../proto/kafka/1032_use_queue.ts";
import { ExportShareState } from "../../proto/kafka/1040_export_share_state.ts";
import { ImportShareState } from "../../proto/kafka/1041_import_share_state.ts";
import { RetryShareRecords } from "../../proto/kafka/1033_retry_share_records.ts";
import { ListQueues } from "../../proto/kafka/1034_list_queues.ts";
import { DescribeDelays } from "../../proto/kafka/1050_describe_delays.ts";
import { LookUpDelayed } from "../../proto/kafka/1051_look_up_delayed.ts";
import { CancelDelayed } from "../../proto/kafka/1052_cancel_delayed.ts";
import { ListSchedules } from "../../proto/kafka/1053_list_schedules.ts";
import { DescribeJobs } from "../../proto/kafka/1070_describe_jobs.ts";
import { AlterJobs } from "../../proto/kafka/1071_alter_jobs.ts";
import { DescribeDeadJobs } from "../../proto/kafka/1073_describe_dead_jobs.ts";
import { AlterDeadJobs } from "../../proto/kafka/1074_alter_dead_jobs.ts";
import { CountDeadJobs } from "../../proto/kafka/1075_count_dead_jobs.ts";
import { DescribeErasures } from "../../proto/kafka/1080_describe_erasures.ts";
import { ConfirmJobs } from "../../proto/kafka/1072_confirm_jobs.ts";
import { ListDelayed } from "../../proto/kafka/1054_list_delayed.ts";
import { CancelDelayedByKey } from "../../proto/kafka/1055_cancel_delayed_by_key.ts";
import { DescribeCopysets } from "../../proto/kafka/1000_describe_copysets.ts";
import { DescribeTraffic } from "../../proto/kafka/1010_describe_traffic.ts";
import { DescribeTopicStats } from "../../proto/kafka/1011_describe_topic_stats.ts";
import { DescribeProgress } from "../../proto/kafka/1020_describe_progress.ts";
import { DescribeBacklog } from "../../proto/kafka/1021_describe_backlog.ts";
import { PreviewRetention } from "../../proto/kafka/1022_preview_retention.ts";
import { DescribeStorage } from "../../proto/kafka/1001_describe_storage.ts";
import { DescribeHealth } from "../../proto/kafka/1002_describe_health.ts";
import { CheckBucket } from "../../proto/kafka/1004_check_bucket.ts";
import { ShutdownNode } from "../../proto/kafka/1003_shutdown_node.ts";

export type AnyApi = Api<Fields, Fields>;

export const apis = {
  Produce,
  Fetch,
  ListOffsets,
  Metadata,
  OffsetCommit,
  OffsetFetch,
  FindCoordinator,
  JoinGroup,
  Heartbeat,
  LeaveGroup,
  SyncGroup,
  DescribeGroups,
  ListGroups,
  SaslHandshake,
  ApiVersions,
  CreateTopics,
  DeleteTopics,
  DeleteRecords,
  InitProducerId,
  OffsetForLeaderEpoch,
  AddPartitionsToTxn,
  AddOffsetsToTxn,
  EndTxn,
  WriteTxnMarkers,
  TxnOffsetCommit,
  DescribeAcls,
  CreateAcls,
  DeleteAcls,
  DescribeConfigs,
  AlterConfigs,
  AlterReplicaLogDirs,
  DescribeLogDirs,
  SaslAuthenticate,
  CreatePartitions,
  CreateDelegationToken,
  RenewDelegationToken,
  ExpireDelegationToken,
  DescribeDelegationToken,
  DeleteGroups,
  ElectLeaders,
  IncrementalAlterConfigs,
  AlterPartitionReassignments,
  ListPartitionReassignments,
  OffsetDelete,
  DescribeClientQuotas,
  AlterClientQuotas,
  DescribeUserScramCredentials,
  AlterUserScramCredentials,
  DescribeQuorum,
  UpdateFeatures,
  DescribeCluster,
  DescribeProducers,
  UnregisterBroker,
  DescribeTransactions,
  ListTransactions,
  ConsumerGroupHeartbeat,
  ConsumerGroupDescribe,
  ListConfigResources,
  DescribeTopicPartitions,
  ShareGroupHeartbeat,
  ShareGroupDescribe,
  ShareFetch,
  ShareAcknowledge,
  DescribeShareGroupOffsets,
  AlterShareGroupOffsets,
  DeleteShareGroupOffsets,
  DescribeCopysets,
  DescribeStorage,
  DescribeHealth,
  ShutdownNode,
  CheckBucket,
  DescribeTraffic,
  DescribeTopicStats,
  DescribeProgress,
  DescribeBacklog,
  PreviewRetention,
  DescribeShareProgress,
  DeclareQueue,
  UseQueue,
  RetryShareRecords,
  ListQueues,
  ExportShareState,
  ImportShareState,
  DescribeDelays,
  LookUpDelayed,
  CancelDelayed,
  ListSchedules,
  ListDelayed,
  CancelDelayedByKey,
  DescribeJobs,
  AlterJobs,
  ConfirmJobs,
  DescribeDeadJobs,
  AlterDeadJobs,
  CountDeadJobs,
  DescribeErasures,
} as const;
export type ApiName = keyof typeof apis;

const byKey = new Map<number, AnyApi>();
for (const api of Object.values(apis)) byKey.set(api.key, api);

/** Returns undefined for an unknown API key. */
export function apiOf(key: number): AnyApi | undefined {
  return byKey.get(key);
}

/** Whether the API's responses carry record batches, in `responses[].partitions[].records`. */
export function isFetch(key: number): boolean {
  return key === Fetch.key || key === ShareFetch.key;
}
