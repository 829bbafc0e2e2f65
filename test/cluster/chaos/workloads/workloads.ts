// The list of workloads. The header of each file says what it checks.

import { fail } from "node:assert/strict";
import { needNginx } from "../../../harness/servers/nginx.ts";
import { kafkaLibs } from "../../../harness/tools/kafka_jars.ts";
import { needPrometheus } from "../../../harness/tools/monitoring.ts";
import { needTool } from "../../../harness/tools/tools.ts";
import type { Plan } from "../presets.ts";
import type { WorkloadKind } from "../workload.ts";
import { startAlerts } from "./alerts.ts";
import { billingCommand, connectCommand } from "./application.ts";
import { startArchive } from "./archive.ts";
import { Billing } from "./billing.ts";
import { ChangeCapture } from "./change_capture.ts";
import { installClientVersions, startClientVersions } from "./client_versions.ts";
import { installConsumers, startConsumers } from "./consumers.ts";
import { crashingHandlers } from "./crashing_handlers.ts";
import { handlers } from "./slow_handlers.ts";
import { Hostile } from "./hostile.ts";
import { startHttpRetries } from "./http_retries.ts";
import { HttpService } from "./http_service.ts";
import { startKafkaJs } from "./kafkajs.ts";
import { startLargeRecords } from "./large_records.ts";
import { startLargeTable } from "./large_table.ts";
import { startLedger } from "./ledger.ts";
import { startMirror } from "./mirror.ts";
import { startMoves } from "./moves.ts";
import { ownClientOn } from "./own_client.ts";
import { installPostgres } from "../../../harness/tools/postgres.ts";
import { installProducers, startProducers } from "./producers.ts";
import { Queue } from "./queue.ts";
import { startRecords } from "./records.ts";
import { startResources } from "./resources.ts";
import { startRetention } from "./retention.ts";
import { startStableLeaders } from "./stable_leaders.ts";
import { Standby } from "./standby.ts";
import { Tables, tableSettings } from "./table.ts";
import { Tiered, tieredSettings } from "./tiered.ts";
import { startTransactions } from "./transactions.ts";
import { startTransfers } from "./transfers.ts";
import { jobIds } from "./job_ids.ts";
import { jobs } from "./jobs.ts";
import { webhooks } from "./webhooks.ts";
import { startWorkers } from "./workers.ts";
import { startDelays } from "./delays.ts";

const needKcat = () => needTool("kcat", "kcat");

export const workloadKinds: Readonly<Record<string, WorkloadKind>> = {
  records: { start: startRecords },
  "large-records": { start: startLargeRecords, needs: ["security"] },
  "stable-leaders": { start: startStableLeaders },
  "bun-client": ownClientOn("bun"),
  "node-client": ownClientOn("node"),
  archive: { start: startArchive },
  transactions: {
    start: startTransactions,
    settings: ({ sizes, machines }) => ({
      "kafka.transaction_state_log_num_partitions": sizes.partitions ?? machines,
    }),
  },
  kafkajs: { start: startKafkaJs, needs: ["plaintext"] },
  table: { start: Tables.start, settings: tableSettings },
  "large-table": { start: startLargeTable },
  retention: {
    start: startRetention,
    needs: ["bucket"],
    settings: () => ({ "storage.remote.upload_interval_ms": 1000 }),
  },
  tiered: {
    start: Tiered.start,
    needs: ["plaintext", "bucket"],
    install: needKcat,
    settings: tieredSettings,
  },
  queue: { start: Queue.start, needs: ["bucket"] },
  workers: {
    start: startWorkers,
    needs: ["plaintext"],
    settings: () => ({ "kafka.offsets_topic_num_partitions": 1 }),
  },
  delays: { start: startDelays, needs: ["bucket"] },
  "restored-delays": {
    start: (fixture) => startDelays(fixture, true),
    needs: ["plaintext", "bucket"],
    settings: () => ({ "storage.remote.upload_interval_ms": 1000 }),
  },
  transfers: { start: startTransfers },
  handlers,
  webhooks,
  jobs,
  "job-ids": jobIds,
  "crashing-handlers": crashingHandlers,
  producers: { start: startProducers, needs: ["plaintext"], install: installProducers },
  consumers: { start: startConsumers, needs: ["plaintext"], install: installConsumers },
  "client-versions": {
    start: startClientVersions,
    needs: ["plaintext"],
    install: installClientVersions,
  },
  http: { start: HttpService.start, needs: ["plaintext"], install: needNginx },
  "http-retries": { start: startHttpRetries, needs: ["plaintext"] },
  mirror: { start: startMirror, needs: ["security"], install: () => [kafkaLibs(), needKcat()] },
  billing: { start: Billing.start, needs: ["security", "bucket"], install: billingCommand },
  "change-capture": {
    start: ChangeCapture.start,
    needs: ["security", "bucket"],
    install: () => [connectCommand(), installPostgres()],
  },
  standby: { start: Standby.start, needs: ["security"] },
  hostile: { start: Hostile.start, needs: ["security"] },
  alerts: { start: startAlerts, needs: ["plaintext"], install: () => needPrometheus("prometheus") },
  ledger: { start: startLedger },
  moves: { start: startMoves },
  resources: { start: startResources },
};

export function workloadsOf({ workloads }: Plan): WorkloadKind[] {
  const names = workloads.split(",").filter(Boolean);
  return names.map(
    (name) => workloadKinds[name] ?? fail(`there is no workload "${name}"; see --help`),
  );
}
