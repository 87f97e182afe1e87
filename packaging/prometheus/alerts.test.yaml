# promtool test rules alerts.test.yaml
#
# Each test has a time at which its alert fires, and one at which it does not. Most also have a healthy series.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  # The only broker disappears.
  - interval: 1m
    input_series:
      - {series: 'up{job="millstream",instance="a"}', values: 1x9 stale}
    promql_expr_test:
      - expr: &NoBrokers sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamNoBrokers",alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - {expr: *NoBrokers, eval_time: 16m, exp_samples: [{value: 1, labels: '{severity="critical"}'}]}

  # Broker b only restarts.
  - interval: 1m
    input_series:
      - {series: 'up{job="millstream",instance="a"}', values: 1 0x9}
      - {series: 'up{job="millstream",instance="b"}', values: 1 0 1x8}
    promql_expr_test:
      - expr: &BrokerDown sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamBrokerDown",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *BrokerDown, eval_time: 3m, exp_samples: [{value: 1, labels: '{instance="a",severity="critical"}'}]}

  # Broker b restarts once.
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="millstream",instance="a"}', values: 1 1 2 2 3 3}
      - {series: 'process_start_time_seconds{job="millstream",instance="b"}', values: 1 1 2 2 2 2}
    promql_expr_test:
      - expr: &BrokerRestarts sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamBrokerRestarts",alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - {expr: *BrokerRestarts, eval_time: 5m, exp_samples: [{value: 1, labels: '{instance="a",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="millstream",instance="a"}', values: 81x20}
      - {series: 'process_open_fds{job="millstream",instance="b"}', values: 79x20}
      - {series: 'process_max_fds{job="millstream",instance="a"}', values: 100x20}
      - {series: 'process_max_fds{job="millstream",instance="b"}', values: 100x20}
    promql_expr_test:
      - expr: &OpenFilesNearLimit sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamOpenFilesNearLimit",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *OpenFilesNearLimit, eval_time: 11m, exp_samples: [{value: 1, labels: '{instance="a",severity="warning"}'}]}

  # Broker b refuses one burst.
  - interval: 1m
    input_series:
      - {series: 'millstream_connections_refused_total{job="millstream",instance="a"}', values: 0+1x20}
      - {series: 'millstream_connections_refused_total{job="millstream",instance="b"}', values: 0 0 500x18}
    promql_expr_test:
      - expr: &ConnectionsRefused sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamConnectionsRefused",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *ConnectionsRefused, eval_time: 12m, exp_samples: [{value: 1, labels: '{instance="a",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_certificate_valid_seconds{job="millstream",instance="a",listener="ADMIN"}', values: 1209700-60x9}
      - {series: 'millstream_certificate_valid_seconds{job="millstream",instance="b",listener="ADMIN"}', values: 9000000x9}
    promql_expr_test:
      - expr: &CertificateExpires sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamCertificateExpires",alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - {expr: *CertificateExpires, eval_time: 3m, exp_samples: [{value: 1, labels: '{instance="a",listener="ADMIN",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_log_dir_disk_free_bytes{job="millstream",instance="a",dir="/d"}', values: 14x20}
      - {series: 'millstream_log_dir_disk_free_bytes{job="millstream",instance="b",dir="/d"}', values: 16x20}
      - {series: 'millstream_log_dir_disk_size_bytes{job="millstream",instance="a",dir="/d"}', values: 100x20}
      - {series: 'millstream_log_dir_disk_size_bytes{job="millstream",instance="b",dir="/d"}', values: 100x20}
    promql_expr_test:
      - expr: &DiskFillsUp sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamDiskFillsUp",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *DiskFillsUp, eval_time: 11m, exp_samples: [{value: 1, labels: '{instance="a",dir="/d",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_log_dir_writable{job="millstream",instance="a",dir="/d"}', values: 1 1 0x5}
      - {series: 'millstream_log_dir_writable{job="millstream",instance="b",dir="/d"}', values: 1x7}
    promql_expr_test:
      - expr: &LogDirNotWritable sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamLogDirNotWritable",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *LogDirNotWritable, eval_time: 4m, exp_samples: [{value: 1, labels: '{instance="a",dir="/d",severity="critical"}'}]}

  # Broker b found damage long ago.
  - interval: 1m
    input_series:
      - {series: 'millstream_log_damaged_batches_total{job="millstream",instance="a"}', values: 0 0 0 1x70}
      - {series: 'millstream_log_damaged_batches_total{job="millstream",instance="b"}', values: 3x73}
    promql_expr_test:
      - expr: &DamagedRecords sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamDamagedRecords",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *DamagedRecords, eval_time: 4m, exp_samples: [{value: 1, labels: '{instance="a",severity="warning"}'}]}
      - {expr: *DamagedRecords, eval_time: 70m, exp_samples: []}

  # Broker b copies its partition again from another replica.
  - interval: 1m
    input_series:
      - {series: 'millstream_log_dir_damaged_partitions{job="millstream",instance="a",dir="/d"}', values: 0 0 1x70}
      - {series: 'millstream_log_dir_damaged_partitions{job="millstream",instance="b",dir="/d"}', values: 0 0 1 0x69}
    promql_expr_test:
      - expr: &DamagedPartitions sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamDamagedPartitions",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *DamagedPartitions, eval_time: 70m, exp_samples: [{value: 1, labels: '{instance="a",dir="/d",severity="critical"}'}]}

  # Both brokers report it, and one alert fires.
  - interval: 1m
    input_series:
      - {series: 'millstream_cluster_partitions_without_leader{job="millstream",instance="a"}', values: 0 0 3 3 3 0}
      - {series: 'millstream_cluster_partitions_without_leader{job="millstream",instance="b"}', values: 0 0 3 3 3 0}
    promql_expr_test:
      - expr: &PartitionsWithoutLeader sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamPartitionsWithoutLeader",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *PartitionsWithoutLeader, eval_time: 4m, exp_samples: [{value: 1, labels: '{severity="critical"}'}]}
      - {expr: *PartitionsWithoutLeader, eval_time: 5m, exp_samples: []}

  - interval: 1m
    input_series:
      - {series: 'millstream_cluster_partitions_under_min_isr{job="millstream",instance="a"}', values: 0 0 3 3 3 0}
      - {series: 'millstream_cluster_partitions_under_min_isr{job="millstream",instance="b"}', values: 0 0 3 3 3 0}
    promql_expr_test:
      - expr: &PartitionsUnderMinIsr sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamPartitionsUnderMinIsr",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *PartitionsUnderMinIsr, eval_time: 4m, exp_samples: [{value: 1, labels: '{severity="critical"}'}]}
      - {expr: *PartitionsUnderMinIsr, eval_time: 5m, exp_samples: []}

  # The first five minutes are a rolling restart.
  - interval: 1m
    input_series:
      - {series: 'millstream_cluster_partitions_under_replicated{job="millstream",instance="a"}', values: 9x5 0 9x15}
      - {series: 'millstream_cluster_partitions_under_replicated{job="millstream",instance="b"}', values: 9x5 0 9x15}
    promql_expr_test:
      - expr: &PartitionsUnderReplicated sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamPartitionsUnderReplicated",alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - {expr: *PartitionsUnderReplicated, eval_time: 18m, exp_samples: [{value: 1, labels: '{severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_request_errors_total{job="millstream",instance="a",api="Produce",error="NOT_ENOUGH_REPLICAS"}', values: 1+1x20}
      - {series: 'millstream_request_errors_total{job="millstream",instance="a",api="Produce",error="NOT_LEADER_OR_FOLLOWER"}', values: 1+1x20}
      - {series: 'millstream_request_errors_total{job="millstream",instance="a",api="Metadata",error="UNKNOWN_TOPIC_OR_PARTITION"}', values: 1+1x20}
    promql_expr_test:
      - expr: &ProducersRefused sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamProducersRefused",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *ProducersRefused, eval_time: 12m, exp_samples: [{value: 1, labels: '{instance="a",api="Produce",error="NOT_ENOUGH_REPLICAS",severity="warning"}'}]}

  # A tenth of the requests of a are slow, and a thousandth of those of b.
  - interval: 1m
    input_series:
      - {series: 'millstream_request_duration_seconds_bucket{job="millstream",instance="a",api="Produce",le="0.8192"}', values: 0+900x20}
      - {series: 'millstream_request_duration_seconds_bucket{job="millstream",instance="b",api="Produce",le="0.8192"}', values: 0+999x20}
      - {series: 'millstream_request_duration_seconds_bucket{job="millstream",instance="a",api="Produce",le="1.6384"}', values: 0+1000x20}
      - {series: 'millstream_request_duration_seconds_bucket{job="millstream",instance="b",api="Produce",le="1.6384"}', values: 0+1000x20}
      - {series: 'millstream_request_duration_seconds_bucket{job="millstream",instance="a",api="Produce",le="+Inf"}', values: 0+1000x20}
      - {series: 'millstream_request_duration_seconds_bucket{job="millstream",instance="b",api="Produce",le="+Inf"}', values: 0+1000x20}
    promql_expr_test:
      - expr: &ProduceIsSlow sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamProduceIsSlow",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *ProduceIsSlow, eval_time: 12m, exp_samples: [{value: 1, labels: '{instance="a",api="Produce",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_group_lag_records{job="millstream",instance="a",group="stuck",topic="t"}', values: 20000x30}
      - {series: 'millstream_group_lag_records{job="millstream",instance="a",group="catches-up",topic="t"}', values: 90000-1000x30}
      - {series: 'millstream_group_lag_records{job="millstream",instance="a",group="close",topic="t"}', values: 50+1x30}
    promql_expr_test:
      - expr: &GroupFallsBehind sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamGroupFallsBehind",alertstate="firing"})
        eval_time: 24m
        exp_samples: []
      - {expr: *GroupFallsBehind, eval_time: 26m, exp_samples: [{value: 1, labels: '{group="stuck",topic="t",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_group_lag_left_out{job="millstream",instance="a"}', values: 5x40}
      - {series: 'millstream_group_lag_left_out{job="millstream",instance="b"}', values: 0x40}
    promql_expr_test:
      - expr: &GroupLagNotShown sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamGroupLagNotShown",alertstate="firing"})
        eval_time: 29m
        exp_samples: []
      - {expr: *GroupLagNotShown, eval_time: 31m, exp_samples: [{value: 1, labels: '{instance="a",severity="info"}'}]}

  # Stage t is behind and commits, and stage u is idle.
  - interval: 1m
    input_series:
      - {series: 'millstream_stage_lag{job="millstream",instance="a",pipeline="p",stage="s"}', values: 7x20}
      - {series: 'millstream_stage_commits_total{job="millstream",instance="a",pipeline="p",stage="s"}', values: 3x20}
      - {series: 'millstream_stage_lag{job="millstream",instance="a",pipeline="p",stage="t"}', values: 7x20}
      - {series: 'millstream_stage_commits_total{job="millstream",instance="a",pipeline="p",stage="t"}', values: 3+1x20}
      - {series: 'millstream_stage_lag{job="millstream",instance="a",pipeline="p",stage="u"}', values: 0x20}
      - {series: 'millstream_stage_commits_total{job="millstream",instance="a",pipeline="p",stage="u"}', values: 3x20}
    promql_expr_test:
      - expr: &StageStalled sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamStageStalled",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *StageStalled, eval_time: 12m, exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",severity="critical"}'}]}

  # The records of sink t only wait for their time.
  - interval: 1m
    input_series:
      - {series: 'millstream_stage_parked_records{job="millstream",instance="a",pipeline="p",stage="s"}', values: 7x40}
      - {series: 'millstream_stage_errors_total{job="millstream",instance="a",pipeline="p",stage="s"}', values: 3+1x40}
      - {series: 'millstream_stage_parked_records{job="millstream",instance="a",pipeline="p",stage="t"}', values: 7x40}
    promql_expr_test:
      - expr: &QueueFailing sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamQueueFailing",alertstate="firing"})
        eval_time: 29m
        exp_samples: []
      - {expr: *QueueFailing, eval_time: 33m, exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",severity="warning"}'}]}

  # The first error begins the series. The second one comes two hours later.
  - interval: 1m
    input_series:
      - {series: 'millstream_stage_errors_total{job="millstream",instance="a",pipeline="p",stage="s",kind="stop"}', values: _x5 1x120 2x9}
      - {series: 'millstream_stage_errors_total{job="millstream",instance="a",pipeline="p",stage="t",kind="retry"}', values: _x5 1x130}
    promql_expr_test:
      - expr: &PluginStopped sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamPluginStopped",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - {expr: *PluginStopped, eval_time: 6m, exp_samples: [{value: 1, labels: '{instance="a",pipeline="p",stage="s",kind="stop",severity="warning"}'}]}
      - {expr: *PluginStopped, eval_time: 70m, exp_samples: []}
      - {expr: *PluginStopped, eval_time: 130m, exp_samples: [{value: 1, labels: '{instance="a",pipeline="p",stage="s",kind="stop",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_stage_errors_total{job="millstream",instance="a",pipeline="p",stage="s",kind="retry"}', values: 1+1x20}
      - {series: 'millstream_stage_errors_total{job="millstream",instance="a",pipeline="p",stage="t",kind="port"}', values: 1 2x19}
    promql_expr_test:
      - expr: &StageKeepsFailing sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamStageKeepsFailing",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - {expr: *StageKeepsFailing, eval_time: 12m, exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",kind="retry",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_stage_plugin_rollbacks_total{job="millstream",instance="a",pipeline="p",stage="s"}', values: 0 0 0 1x70}
      - {series: 'millstream_stage_plugin_rollbacks_total{job="millstream",instance="b",pipeline="p",stage="s"}', values: 0x73}
    promql_expr_test:
      - expr: &PluginRolledBack sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamPluginRolledBack",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *PluginRolledBack, eval_time: 4m, exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",severity="warning"}'}]}
      - {expr: *PluginRolledBack, eval_time: 70m, exp_samples: []}

  # The input of stage s is about to expire, is then lost, and the loss is acknowledged. Broker b does not report it.
  - interval: 1m
    input_series:
      - {series: 'millstream_stage_expiring_records{job="millstream",instance="a",pipeline="p",stage="s"}', values: 0 300x4 0x20}
      - {series: 'millstream_stage_lost_records{job="millstream",instance="a",pipeline="p",stage="s"}', values: 0x5 300x9 0x9}
      - {series: 'millstream_stage_lost_records{job="millstream",instance="b",pipeline="p",stage="s"}', values: 0x25}
    promql_expr_test:
      - expr: &InputExpiring sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamInputExpiring",alertstate="firing"})
        eval_time: 4m
        exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",severity="warning"}'}]
      - {expr: *InputExpiring, eval_time: 10m, exp_samples: []}
      - expr: &InputLost sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamInputLost",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - {expr: *InputLost, eval_time: 10m, exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",severity="critical"}'}]}
      - {expr: *InputLost, eval_time: 20m, exp_samples: []}

  # Stage s has late records at its first scrape, and again two hours later.
  - interval: 1m
    input_series:
      - {series: 'millstream_stage_records_late_total{job="millstream",instance="a",pipeline="p",stage="s"}', values: _x5 3x120 4x9}
      - {series: 'millstream_stage_records_late_total{job="millstream",instance="a",pipeline="p",stage="t"}', values: 0x135}
    promql_expr_test:
      - expr: &LateRecords sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamLateRecords",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - {expr: *LateRecords, eval_time: 6m, exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",severity="warning"}'}]}
      - {expr: *LateRecords, eval_time: 70m, exp_samples: []}
      - {expr: *LateRecords, eval_time: 130m, exp_samples: [{value: 1, labels: '{pipeline="p",stage="s",severity="warning"}'}]}

  # Cluster b keeps its schedule, and c has none.
  - interval: 1m
    input_series:
      - {series: 'millstream_backup_last_success_timestamp_seconds{job="millstream",namespace="a"}', values: 60x60}
      - {series: 'millstream_backup_last_success_timestamp_seconds{job="millstream",namespace="b"}', values: 0+60x60}
      - {series: 'millstream_backup_last_success_timestamp_seconds{job="millstream",namespace="c"}', values: 0x60}
      - {series: 'millstream_backup_interval_seconds{job="millstream",namespace="a"}', values: 600x60}
      - {series: 'millstream_backup_interval_seconds{job="millstream",namespace="b"}', values: 600x60}
      - {series: 'millstream_backup_interval_seconds{job="millstream",namespace="c"}', values: 0x60}
    promql_expr_test:
      - expr: &BackupOverdue sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamBackupOverdue",alertstate="firing"})
        eval_time: 50m
        exp_samples: []
      - {expr: *BackupOverdue, eval_time: 53m, exp_samples: [{value: 1, labels: '{namespace="a",severity="critical"}'}]}

  # The next backup of cluster b succeeds.
  - interval: 1m
    input_series:
      - {series: 'millstream_backup_failing{job="millstream",namespace="a"}', values: 1x20}
      - {series: 'millstream_backup_failing{job="millstream",namespace="b"}', values: 1x5 0x14}
    promql_expr_test:
      - expr: &BackupFailing sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamBackupFailing",alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - {expr: *BackupFailing, eval_time: 16m, exp_samples: [{value: 1, labels: '{namespace="a",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_backup_newest_damaged{job="millstream",namespace="a"}', values: 1x5 0x5}
    promql_expr_test:
      - expr: &NewestBackupDamaged sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamNewestBackupDamaged",alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - {expr: *NewestBackupDamaged, eval_time: 2m, exp_samples: [{value: 1, labels: '{namespace="a",severity="critical"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_backup_damaged{job="millstream",namespace="a"}', values: 1x5 0x5}
    promql_expr_test:
      - expr: &BackupDamaged sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamBackupDamaged",alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - {expr: *BackupDamaged, eval_time: 2m, exp_samples: [{value: 1, labels: '{namespace="a",severity="warning"}'}]}

  - interval: 1m
    input_series:
      - {series: 'millstream_tiered_damaged_chunks{job="millstream",namespace="a"}', values: 1x5 0x5}
    promql_expr_test:
      - expr: &TieredStorageDamaged sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamTieredStorageDamaged",alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - {expr: *TieredStorageDamaged, eval_time: 2m, exp_samples: [{value: 1, labels: '{namespace="a",severity="critical"}'}]}

  # Broker b has one error.
  - interval: 1m
    input_series:
      - {series: 'millstream_tiered_errors_total{job="millstream",instance="a"}', values: 0+1x20}
      - {series: 'millstream_tiered_errors_total{job="millstream",instance="b"}', values: 0 1x19}
    promql_expr_test:
      - expr: &TieredStorageFailing sum without (alertname, alertstate, job) (ALERTS{alertname="MillstreamTieredStorageFailing",alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - {expr: *TieredStorageFailing, eval_time: 17m, exp_samples: [{value: 1, labels: '{instance="a",severity="warning"}'}]}
