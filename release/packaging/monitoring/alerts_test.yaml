# For `promtool test rules`. Each cluster is healthy for 30 minutes and then has one fault.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="a",instance="n"}'
        values: 1x30 0x90
      - series: 'pyralog_build_info{job="a",instance="n"}'
        values: 1x30
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogNodeDown"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'up{namespace="prod",job="a",instance="n"}'
        values: 1x120
      - series: 'pyralog_nodes{namespace="prod",job="a",instance="n",state="fenced"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogNodeMissing",namespace="prod"}', value: 1 }]
  - interval: 1m
    input_series:
      # A cluster of the same name in another namespace keeps running.
      - series: 'up{namespace="prod",job="a",instance="n"}'
        values: 1x30 stale
      - series: 'pyralog_build_info{namespace="prod",job="a",instance="n"}'
        values: 1x30 stale
      - series: 'up{namespace="staging",job="a",instance="m"}'
        values: 1x120
      - series: 'pyralog_build_info{namespace="staging",job="a",instance="m"}'
        values: 1x120
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogClusterMissing",namespace="prod"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_machine_stopped_nodes{job="a",instance="n",node_id="1"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogNodeStopped"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_has_controller{job="a",instance="n"}'
        values: 1x30 0x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogNoController"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_partitions{state="unavailable",job="a",instance="n"}'
        values: 0x30 3x90
      - series: 'pyralog_partitions{state="all",job="a",instance="n"}'
        values: 9x120
      # Node m is cut off from the start. After 30 minutes, node n has no controller either.
      - series: 'pyralog_partitions{state="unavailable",job="a",instance="m"}'
        values: 9x120
      - series: 'pyralog_has_controller{job="a",instance="m"}'
        values: 0x120
      - series: 'pyralog_has_controller{job="a",instance="n"}'
        values: 1x30 0x90
    promql_expr_test:
      - { expr: 'ALERTS{alertname!="PyralogNoController"}', eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname!="PyralogNoController"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogPartitionsUnavailable"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_health_status{job="a",instance="n"}'
        values: 1x30 2x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{ labels: '{alertname="PyralogRequestsFailing"}', value: 1 }]
  - interval: 1m
    input_series:
      # A single burst does not fire.
      - series: 'pyralog_rejections_total{job="a",instance="n",reason="too many connections"}'
        values: 0x10 50x19 51+1x90
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 22m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: [{ labels: '{alertname="PyralogConnectionsRejected"}', value: 1 }]
  - interval: 1m
    input_series:
      # One rejection fires, because it can be fatal to a producer.
      - series: 'pyralog_rejections_total{job="a",instance="n",reason="state memory exhausted"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogStateRejected"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_partitions{state="under_replicated",job="a",instance="n"}'
        values: 0x30 3x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogUnderReplicated"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_repair_partitions{job="a",instance="n"}'
        values: 4x120
      - series: 'pyralog_repair_received_bytes_total{job="a",instance="n"}'
        values: 0+10x30 300x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples: [{ labels: '{alertname="PyralogRepairStalled"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_node_fencings_total{job="a",instance="n"}'
        values: 0+1x3 3x26 4+1x90
      - series: 'pyralog_nodes{state="active",job="a",instance="n"}'
        values: 3x120
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogNodesFlapping"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_controller_elections_total{job="a",instance="n"}'
        values: 0x30 1+1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogControllerUnstable"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_disk_free_bytes{job="a",instance="n"}'
        values: 50x30 10x90
      - series: 'pyralog_disk_total_bytes{job="a",instance="n"}'
        values: 100x120
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: [{ labels: '{alertname="PyralogDiskLow"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_disk_writable{job="a",instance="n"}'
        values: 1x30 0x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogDiskFull"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_disk_impaired{job="a",instance="n"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 33m
        exp_samples: [{ labels: '{alertname="PyralogDiskImpaired"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_scrub_corruptions_total{job="a",instance="n"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogCorruption"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_request_duration_seconds_bucket{api="Produce",le="0.1",job="a",instance="n"}'
        values: 0+10x30 300x90
      - series: 'pyralog_request_duration_seconds_bucket{api="Produce",le="1",job="a",instance="n"}'
        values: 0+10x120
      - series: 'pyralog_request_duration_seconds_bucket{api="Produce",le="+Inf",job="a",instance="n"}'
        values: 0+10x120
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogProduceSlow"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_consumer_group_lag{group="g",topic="t",job="a",instance="n"}'
        values: 90000-1000x30 60000+1000x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: [{ labels: '{alertname="PyralogConsumerLagGrowing"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_consumer_group_lag_seconds{namespace="prod",job="a",instance="n",group="g",topic="t"}'
        values: 5x30 3601+60x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogUnreadRecordsOld"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_share_group_lag_seconds{namespace="prod",job="a",instance="n",group="g",topic="t"}'
        values: 5x30 3601+60x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogJobsOld"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_share_group_standstill{job="a",instance="n",group="g",topic="t",cause="no-worker"}'
        values: _x10 1 1 stale _x17 1x90
      - series: 'pyralog_share_group_standstill{job="a",instance="n",group="h",topic="t",cause="failing"}'
        values: _x30 1x90
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 16m }
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="PyralogQueueNoWorker"}', value: 1 }
          - { labels: '{alertname="PyralogQueueFailing"}', value: 1 }
  - interval: 1m
    input_series:
      - series: 'pyralog_share_group_lag{job="a",instance="n",group="g",topic="t"}'
        values: 7x120
      - series: 'pyralog_share_finished_jobs_total{job="a",instance="n",group="g",topic="t"}'
        values: 0+1x30 30x90
      # A queue of the same name in another namespace keeps working.
      - series: 'pyralog_share_finished_jobs_total{namespace="staging",job="a",instance="m",group="g",topic="t"}'
        values: 0+1x120
      # Skipped duplicates are no progress.
      - series: 'pyralog_share_finished_offsets{job="a",instance="n",group="g",topic="t"}'
        values: 0+1x120
      # A paused queue has not stalled.
      - series: 'pyralog_share_group_lag{job="a",instance="n",group="p",topic="t"}'
        values: 7x120
      - series: 'pyralog_share_group_limited{job="a",instance="n",group="p",topic="t",cause="paused"}'
        values: 1x120
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 115m
        exp_samples: [{ labels: '{alertname="PyralogQueueStalled"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_delayed_lateness_seconds{job="a",instance="n",topic="t"}'
        values: 0x10 90 0x19 60+60x90
      - series: 'pyralog_delayed_bytes_ratio{job="a",instance="n",topic="t"}'
        values: 0.5x30 0.9x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - { labels: '{alertname="PyralogDelayedRecordsLate"}', value: 1 }
          - { labels: '{alertname="PyralogDelayedRecordsNearLimit"}', value: 1 }
  - interval: 1m
    input_series:
      - series: 'pyralog_dead_letters_total{namespace="prod",job="a",instance="n",topic="dlq.g"}'
        values: _x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 60m }
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogNewDeadLetters"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_share_records{job="a",instance="n",group="g",topic="t",state="archiving"}'
        values: 0x10 5 0x19 5x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: [{ labels: '{alertname="PyralogDeadLettersStuck"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_mirror_lag_seconds{job="a",instance="n",topic="t"}'
        values: 1x30 60+60x90
      - series: 'pyralog_mirror_stopped_partitions{job="a",instance="n",topic="u"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: [{ labels: '{alertname="PyralogMirrorBehind"}', value: 2 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_open_transaction_age_seconds_max{job="a",instance="n"}'
        values: 60x30 1000x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{ labels: '{alertname="PyralogTransactionHanging"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_cleaner_uncleanable_partitions{job="a",instance="n"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: [{ labels: '{alertname="PyralogCompactionFailing"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_key_index_failing_partitions{job="a",instance="n"}'
        values: 0x30 2x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogKeyIndexFailing"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_remote_failing{job="a",instance="n"}'
        values: 0x30 1x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogBucketFailing"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_remote_backlog_seconds{job="a",instance="n"}'
        values: 3600x30 8000x90
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{ labels: '{alertname="PyralogUploadsBehind"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_certificate_expiry_timestamp_seconds{job="a",instance="n"}'
        values: 1211520x120
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{alertname="PyralogCertificateExpiring"}', value: 1 }]
  - interval: 1m
    input_series:
      - series: 'pyralog_feature_level{kind="supported",job="a",instance="n"}'
        values: 1x30 2x730
      - series: 'pyralog_feature_level{kind="finalized",job="a",instance="n"}'
        values: 1x760
    promql_expr_test:
      - { expr: ALERTS, eval_time: 29m }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 755m
        exp_samples: [{ labels: '{alertname="PyralogUpgradeNotFinalized"}', value: 1 }]
