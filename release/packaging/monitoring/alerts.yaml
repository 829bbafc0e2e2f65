# Prometheus alert rules for Pyralog, with one job per cluster. Every alert keeps the label namespace, by
# which the Prometheus Operator routes it.
groups:
  - name: pyralog
    rules:
      - alert: PyralogNodeDown
        expr: up == 0 and on (namespace, job) max_over_time(pyralog_build_info[1d])
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes"
          runbook: docs/operations/runbook.md#pyralognodedown
      - alert: PyralogNodeMissing
        # A pod without an address is no target, so its `up` series ends instead of becoming 0.
        expr: >-
          max by (namespace, job) (pyralog_nodes{state=~"fenced|lost"}) > 0
          unless on (namespace, job) (up == 0 or pyralog_machine_stopped_nodes > 0)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "a node of {{ $labels.job }} is offline"
          runbook: docs/operations/runbook.md#pyralognodemissing
      - alert: PyralogClusterMissing
        expr: count by (namespace, job) (last_over_time(pyralog_build_info[1d])) unless on (namespace, job) up
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus finds no node of {{ $labels.job }}"
          runbook: docs/operations/runbook.md#pyralogclustermissing
      - alert: PyralogNodeStopped
        expr: pyralog_machine_stopped_nodes > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} runs {{ $value }} fewer nodes than server.nodes"
          runbook: docs/operations/runbook.md#pyralognodestopped
      - alert: PyralogNoController
        expr: pyralog_has_controller == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach a controller"
          runbook: docs/operations/runbook.md#pyralognocontroller
      - alert: PyralogPartitionsUnavailable
        # A node that is cut off reports the other nodes' partitions as unavailable, so its counts
        # are used only if no node has a controller.
        expr: >-
          max by (namespace, job, state) (pyralog_partitions{state=~"leaderless|unavailable|under_min_isr"}
          unless on (namespace, job, instance) (pyralog_has_controller == 0 and on (namespace, job) pyralog_has_controller == 1)) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are {{ $labels.state }}"
          runbook: docs/operations/runbook.md#pyralogpartitionsunavailable
      - alert: PyralogRequestsFailing
        expr: max by (namespace, job) (pyralog_health_status) == 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "a node of {{ $labels.job }} reports that some requests fail"
          runbook: docs/operations/runbook.md#pyralogrequestsfailing
      - alert: PyralogConnectionsRejected
        expr: increase(pyralog_rejections_total{reason="too many connections"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting the connections of a client that has used its allowance"
          runbook: docs/operations/runbook.md#pyralogconnectionsrejected
      - alert: PyralogStateRejected
        expr: increase(pyralog_rejections_total{reason="state memory exhausted"}[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejects a client that has used its allowance of the state pool"
          runbook: docs/operations/runbook.md#pyralogstaterejected
      - alert: PyralogUnderReplicated
        expr: max by (namespace, job) (pyralog_partitions{state="under_replicated"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} lack an in-sync replica"
          runbook: docs/operations/runbook.md#pyralogunderreplicated
      - alert: PyralogRepairStalled
        expr: pyralog_repair_partitions > 0 and rate(pyralog_repair_received_bytes_total[10m]) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has partitions to repair but receives no data"
          runbook: docs/operations/runbook.md#pyralogrepairstalled
      - alert: PyralogNodesFlapping
        expr: max by (namespace, job) (increase(pyralog_node_fencings_total[30m])) > 2 * max by (namespace, job) (pyralog_nodes{state="active"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "nodes of {{ $labels.job }} are fenced repeatedly"
          runbook: docs/operations/runbook.md#pyralognodesflapping
      - alert: PyralogControllerUnstable
        expr: max by (namespace, job) (increase(pyralog_controller_elections_total[15m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the controller of {{ $labels.job }} changes repeatedly"
          runbook: docs/operations/runbook.md#pyralogcontrollerunstable
      - alert: PyralogDiskLow
        expr: pyralog_disk_free_bytes / pyralog_disk_total_bytes < 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk free"
          runbook: docs/operations/runbook.md#pyralogdisklow
      - alert: PyralogDiskFull
        expr: pyralog_disk_writable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot store records because its disk is full"
          runbook: docs/operations/runbook.md#pyralogdiskfull
      - alert: PyralogDiskImpaired
        expr: pyralog_disk_impaired == 1 or pyralog_disk_wait_seconds > 5
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "the disk of {{ $labels.instance }} is stalled, slow or full"
          runbook: docs/operations/runbook.md#pyralogdiskimpaired
      - alert: PyralogCorruption
        expr: increase(pyralog_corrupt_frames_total[1h]) > 0 or increase(pyralog_scrub_corruptions_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} found corrupt data"
          runbook: docs/operations/runbook.md#pyralogcorruption
      - alert: PyralogProduceSlow
        expr: histogram_quantile(0.99, rate(pyralog_request_duration_seconds_bucket{api="Produce"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "p99 produce latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          runbook: docs/operations/runbook.md#pyralogproduceslow
      - alert: PyralogConsumerLagGrowing
        expr: max by (namespace, job, group, topic) (pyralog_consumer_group_lag) > 10000 and max by (namespace, job, group, topic) (deriv(pyralog_consumer_group_lag[15m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "group {{ $labels.group }} is {{ $value }} offsets behind on {{ $labels.topic }}"
          runbook: docs/operations/runbook.md#pyralogconsumerlaggrowing
      - alert: PyralogUnreadRecordsOld
        expr: max by (namespace, job, group, topic) (pyralog_consumer_group_lag_seconds) > 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the oldest record that group {{ $labels.group }} has not read in {{ $labels.topic }} is {{ $value | humanizeDuration }} old"
          runbook: docs/operations/runbook.md#pyralogunreadrecordsold
      - alert: PyralogJobsOld
        expr: max by (namespace, job, group, topic) (pyralog_share_group_lag_seconds) > 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the oldest unfinished job of share group {{ $labels.group }} in {{ $labels.topic }} is {{ $value | humanizeDuration }} old"
          runbook: docs/operations/runbook.md#pyralogjobsold
      - alert: PyralogQueueNoWorker
        expr: max by (namespace, job, group, topic) (pyralog_share_group_standstill{cause="no-worker"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the jobs of queue {{ $labels.group }} in {{ $labels.topic }} wait without a worker"
          runbook: docs/operations/runbook.md#pyralogqueuenoworker
      - alert: PyralogQueueFailing
        expr: max by (namespace, job, group, topic) (pyralog_share_group_standstill{cause="failing"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "all recent jobs of queue {{ $labels.group }} in {{ $labels.topic }} have died"
          runbook: docs/operations/runbook.md#pyralogqueuefailing
      - alert: PyralogQueueStalled
        expr: >-
          max by (namespace, job, group, topic) (min_over_time(pyralog_share_group_lag[10m])) > 0
          unless max by (namespace, job, group, topic) (changes(pyralog_share_finished_jobs_total[10m])) > 0
          unless on (namespace, job, group, topic) pyralog_share_group_limited
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "share group {{ $labels.group }} has {{ $value }} unfinished records in {{ $labels.topic }} and finishes none"
          runbook: docs/operations/runbook.md#pyralogqueuestalled
      - alert: PyralogDelayedRecordsLate
        expr: max by (namespace, job, topic) (pyralog_delayed_lateness_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "delayed records of {{ $labels.topic }} are {{ $value | humanizeDuration }} late"
          runbook: docs/operations/runbook.md#pyralogdelayedrecordslate
      - alert: PyralogDelayedRecordsNearLimit
        expr: max by (namespace, job, topic) (pyralog_delayed_bytes_ratio) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "delayed records of {{ $labels.topic }} take {{ $value | humanizePercentage }} of their limit"
          runbook: docs/operations/runbook.md#pyralogdelayedrecordsnearlimit
      - alert: PyralogNewDeadLetters
        # A topic's series begins with its first records, which `increase` would miss.
        expr: >-
          count by (namespace, job, topic) (increase(pyralog_dead_letters_total[15m]) > 0
          or (pyralog_dead_letters_total > 0 unless pyralog_dead_letters_total offset 15m)) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.topic }} has new dead letters"
          runbook: docs/operations/runbook.md#pyralognewdeadletters
      - alert: PyralogDeadLettersStuck
        expr: sum by (namespace, job, group, topic) (min_over_time(pyralog_share_records{state="archiving"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "share group {{ $labels.group }} cannot write the dead letters of {{ $labels.topic }}"
          runbook: docs/operations/runbook.md#pyralogdeadlettersstuck
      - alert: PyralogMirrorBehind
        expr: max by (namespace, job, topic) (pyralog_mirror_lag_seconds) > 300 or max by (namespace, job, topic) (pyralog_mirror_stopped_partitions) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the mirror of {{ $labels.topic }} has stopped or is over five minutes behind"
          runbook: docs/operations/runbook.md#pyralogmirrorbehind
      - alert: PyralogTransactionHanging
        expr: pyralog_open_transaction_age_seconds_max > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a transaction on {{ $labels.instance }} blocks read_committed consumers"
          runbook: docs/operations/runbook.md#pyralogtransactionhanging
      - alert: PyralogCompactionFailing
        expr: pyralog_cleaner_uncleanable_partitions > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot compact {{ $value }} partitions"
          runbook: docs/operations/runbook.md#pyralogcompactionfailing
      - alert: PyralogKeyIndexFailing
        expr: pyralog_key_index_failing_partitions > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot index the keys of {{ $value }} partitions"
          runbook: docs/operations/runbook.md#pyralogkeyindexfailing
      - alert: PyralogBucketFailing
        expr: pyralog_remote_failing == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the tiered storage bucket"
          runbook: docs/operations/runbook.md#pyralogbucketfailing
      - alert: PyralogUploadsBehind
        expr: pyralog_remote_backlog_seconds > 7200
        labels: { severity: warning }
        annotations:
          summary: "records on {{ $labels.instance }} have waited over two hours for their upload"
          runbook: docs/operations/runbook.md#pyraloguploadsbehind
      - alert: PyralogCertificateExpiring
        expr: pyralog_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires within 14 days"
          runbook: docs/operations/runbook.md#pyralogcertificateexpiring
      - alert: PyralogUpgradeNotFinalized
        expr: max by (namespace, job) (pyralog_feature_level{kind="supported"}) > max by (namespace, job) (pyralog_feature_level{kind="finalized"})
        for: 12h
        labels: { severity: info }
        annotations:
          summary: "an upgrade of {{ $labels.job }} is not finalized"
          runbook: docs/operations/runbook.md#pyralogupgradenotfinalized
