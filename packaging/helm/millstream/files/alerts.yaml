# Alerts for Millstream. Name this file in `rule_files` of Prometheus, and scrape each broker's admin listener as the
# job `millstream`, at least once a minute. Change the thresholds to fit your load.
#
# A broker shows the metrics of its own process, partitions and stages. The `cluster` metrics are the same on all brokers.
groups:
  - name: millstream-brokers
    rules:
      - alert: MillstreamNoBrokers
        expr: absent(up{job="millstream"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus knows no broker, so no other alert can fire.
          description: Check that the brokers exist, and that Prometheus scrapes them as the job {{ $labels.job }}.

      - alert: MillstreamBrokerDown
        expr: up{job="millstream"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Broker {{ $labels.instance }} does not answer Prometheus.
          description: >-
            Run `millstream cluster status` with another broker. If this one runs, check the login and the certificate
            authority of Prometheus.

      - alert: MillstreamBrokerRestarts
        expr: changes(process_start_time_seconds{job="millstream"}[15m]) >= 2
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.instance }} has restarted {{ $value }} times in 15 minutes.
          description: Its log ends with the reason. If there is none, the system has killed it. Give it more memory.

      - alert: MillstreamOpenFilesNearLimit
        expr: process_open_fds{job="millstream"} / process_max_fds{job="millstream"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit of open files.
          description: It will soon refuse connections. Raise the limit, which is LimitNOFILE in systemd.

      - alert: MillstreamConnectionsRefused
        expr: rate(millstream_connections_refused_total{job="millstream"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.instance }} refuses connections, because there are too many.
          description: >-
            Its log names the addresses and the limit. Stop the client that leaks connections, or raise max.connections
            or max.connections.per.ip.

      - alert: MillstreamCertificateExpires
        expr: millstream_certificate_valid_seconds{job="millstream"} < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} has less than two weeks left.
          description: Renew it, as "Certificates that expire" in docs/guides/security.md describes.

  - name: millstream-disks
    rules:
      - alert: MillstreamDiskFillsUp
        expr: >-
          millstream_log_dir_disk_free_bytes{job="millstream"}
          / millstream_log_dir_disk_size_bytes{job="millstream"} < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.dir }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free.
          description: >-
            Enlarge the disk, lower retention.ms or retention.bytes, delete topics, or move replicas away with
            `millstream cluster move`.

      - alert: MillstreamLogDirNotWritable
        expr: millstream_log_dir_writable{job="millstream"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The log dir {{ $labels.dir }} on {{ $labels.instance }} takes no records.
          description: >-
            `millstream cluster status` says if its disk is full or has failed. Make room on a full disk. Check a failed
            one, and restart the broker.

      - alert: MillstreamDamagedRecords
        expr: increase(millstream_log_damaged_batches_total{job="millstream"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.instance }} has found damaged records on its disk.
          description: It copies them again from other replicas, if there are any. Its log names the partitions. Replace the disk.

      - alert: MillstreamDamagedPartitions
        expr: millstream_log_dir_damaged_partitions{job="millstream"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Consumers can't read past damaged records in {{ $labels.dir }} on {{ $labels.instance }}.
          description: >-
            No other replica has replaced them. `millstream cluster status` names the partitions. Stop the broker, and
            run `millstream storage salvage`.

  - name: millstream-buckets
    rules:
      - alert: MillstreamBackupOverdue
        expr: >-
          time() - max by (job, namespace) (millstream_backup_last_success_timestamp_seconds{job="millstream"})
          > 2 * max by (job, namespace) (millstream_backup_interval_seconds{job="millstream"} > 0)
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no backup from the last two intervals of its schedule.
          description: >-
            `millstream backup status` shows the last jobs. If they take too long, raise backup.interval.ms or
            backup.max.bytes.per.second.

      - alert: MillstreamBackupFailing
        expr: max by (job, namespace) (millstream_backup_failing{job="millstream"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last backup has failed.
          description: >-
            `millstream backup status` shows the reason. Mend it, and run `millstream backup create`.

      - alert: MillstreamNewestBackupDamaged
        expr: max by (job, namespace) (millstream_backup_newest_damaged{job="millstream"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The newest backup can't be restored whole.
          description: >-
            Run `millstream backup create`, which copies the damaged parts again, and check the bucket.

      - alert: MillstreamBackupDamaged
        expr: max by (job, namespace) (millstream_backup_damaged{job="millstream"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Backups are damaged or unreadable.
          description: >-
            `millstream backup list` shows them, and `millstream backup verify ID` names the objects. Put these back and
            verify again, or delete the backups once a newer one is intact.

      - alert: MillstreamTieredStorageDamaged
        expr: max by (job, namespace) (millstream_tiered_damaged_chunks{job="millstream"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Records in tiered storage are damaged or missing.
          description: >-
            Their consumers wait, and backups lack them. `millstream status` names the object and its offsets. Put the
            object back, or delete these records.

      - alert: MillstreamTieredStorageFailing
        expr: rate(millstream_tiered_errors_total{job="millstream"}[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Requests of broker {{ $labels.instance }} to tiered storage keep failing.
          description: >-
            Records stay on its disks until they are uploaded, and consumers of old records may wait. `millstream status`
            shows the reason. Check the bucket and the credentials.

  - name: millstream-partitions
    rules:
      - alert: MillstreamPartitionsWithoutLeader
        expr: max by (job, namespace) (millstream_cluster_partitions_without_leader{job="millstream"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader, and can't be read or written."
          description: Start the brokers that have their replicas. `millstream cluster status` names them.

      - alert: MillstreamPartitionsUnderMinIsr
        expr: max by (job, namespace) (millstream_cluster_partitions_under_min_isr{job="millstream"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have fewer replicas in sync than min.insync.replicas."
          description: Producers with acks=all are refused. Start the brokers that `millstream cluster status` names.

      - alert: MillstreamPartitionsUnderReplicated
        expr: max by (job, namespace) (millstream_cluster_partitions_under_replicated{job="millstream"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have replicas that are not in sync."
          description: >-
            A broker is down, or its disk or network is too slow. `millstream cluster status` names it. Restart no other
            broker meanwhile.

  - name: millstream-clients
    rules:
      # NOT_LEADER_OR_FOLLOWER is a normal answer while leaders move.
      - alert: MillstreamProducersRefused
        expr: rate(millstream_request_errors_total{job="millstream",api="Produce",error!="NOT_LEADER_OR_FOLLOWER"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.instance }} keeps refusing records with {{ $labels.error }}.
          description: >-
            For KAFKA_STORAGE_ERROR and NOT_ENOUGH_REPLICAS, run `millstream cluster status`. For other errors, check
            the producer's settings and permissions.

      - alert: MillstreamProduceIsSlow
        expr: >-
          histogram_quantile(0.99, rate(millstream_request_duration_seconds_bucket{job="millstream",api="Produce"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The slowest 1 % of produce requests take {{ $value | humanizeDuration }} or more on {{ $labels.instance }}.
          description: >-
            If millstream_log_commit_duration_seconds is high too, this broker's disk is slow. Otherwise check its
            followers, and the ingests in `millstream top`.

      # Only the broker that coordinates a group shows its lag.
      - alert: MillstreamGroupFallsBehind
        expr: >-
          max by (job, namespace, group, topic) (
            millstream_group_lag_records{job="millstream"} > 10000
            and millstream_group_lag_records{job="millstream"} >= millstream_group_lag_records{job="millstream"} offset 10m
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} is {{ $value }} records behind in {{ $labels.topic }}, and does not catch up.
          description: >-
            Run `millstream group describe {{ $labels.group }}`. Start more consumers, or delete the group if nobody
            needs it. `millstream txn list --longer-than 60` shows transactions that hold it up.

      - alert: MillstreamGroupLagNotShown
        expr: millstream_group_lag_left_out{job="millstream"} > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: Broker {{ $labels.instance }} coordinates so many groups that it does not show the lag of all.
          description: Delete the groups that nobody needs, with `millstream group delete`.

  - name: millstream-pipelines
    rules:
      - alert: MillstreamStageStalled
        expr: >-
          sum by (job, namespace, pipeline, stage) (millstream_stage_lag{job="millstream"}) > 0
          and sum by (job, namespace, pipeline, stage) (rate(millstream_stage_commits_total{job="millstream"}[5m])) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Stage {{ $labels.pipeline }}/{{ $labels.stage }} commits nothing, and {{ $value }} records wait for it.
          description: >-
            `millstream status` says if it has stopped, waits or is paused, and why. No record is lost while its input
            topic keeps them.

      # The offsets pass parked records, so no lag shows them. Records that only wait for their time cause no errors.
      - alert: MillstreamQueueFailing
        expr: >-
          sum by (job, namespace, pipeline, stage) (millstream_stage_parked_records{job="millstream"}) > 0
          and sum by (job, namespace, pipeline, stage) (increase(millstream_stage_errors_total{job="millstream"}[15m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Sink {{ $labels.pipeline }}/{{ $labels.stage }} keeps failing, and {{ $value }} records wait in its queue.
          description: >-
            `millstream queue list` shows them with their last errors. No record is lost.

      - alert: MillstreamInputExpiring
        expr: sum by (job, namespace, pipeline, stage) (millstream_stage_expiring_records{job="millstream"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Stage {{ $labels.pipeline }}/{{ $labels.stage }} has not read {{ $value }} records that may be deleted soon.
          description: >-
            Let the stage catch up, or raise the retention of its input. `millstream status` names the topic and the setting.

      - alert: MillstreamInputLost
        expr: sum by (job, namespace, pipeline, stage) (millstream_stage_lost_records{job="millstream"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Up to {{ $value }} records were deleted before stage {{ $labels.pipeline }}/{{ $labels.stage }} read them.
          description: >-
            Its results are incomplete. `millstream status` says how to repair them, and `millstream pipeline acknowledge`
            accepts the loss.

      # A series of errors begins with its first error, which increase() does not see.
      - alert: MillstreamPluginStopped
        expr: >-
          increase(millstream_stage_errors_total{job="millstream",kind="stop"}[1h]) > 0
          or (
            millstream_stage_errors_total{job="millstream",kind="stop"}
            unless last_over_time(millstream_stage_errors_total{job="millstream",kind="stop"}[1h] offset 1h)
          )
        labels: {severity: warning}
        annotations:
          summary: A plugin has stopped {{ $labels.pipeline }}/{{ $labels.stage }} in the last hour.
          description: It stays stopped when this alert ends. `millstream status` shows the plugin's reason and the remedy.

      - alert: MillstreamStageKeepsFailing
        expr: sum by (job, namespace, pipeline, stage, kind) (rate(millstream_stage_errors_total{job="millstream"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pipeline }}/{{ $labels.stage }} keeps failing with errors of the kind {{ $labels.kind }}."
          description: "`millstream status` shows the last error, and `millstream plugin logs` the plugin's log."

      - alert: MillstreamPluginRolledBack
        expr: sum by (job, namespace, pipeline, stage) (increase(millstream_stage_plugin_rollbacks_total{job="millstream"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: A new version of a plugin has crashed in {{ $labels.pipeline }}/{{ $labels.stage }}, and was rolled back.
          description: The earlier version runs. `millstream plugin list` shows the versions. Deploy a corrected one.

      # A stage can count late records before its series is first scraped, which increase() does not see.
      - alert: MillstreamLateRecords
        expr: >-
          sum by (job, namespace, pipeline, stage) (
            increase(millstream_stage_records_late_total{job="millstream"}[1h]) > 0
            or (
              millstream_stage_records_late_total{job="millstream"} > 0
              unless last_over_time(millstream_stage_records_late_total{job="millstream"}[1h] offset 1h)
            )
          )
        labels: {severity: warning}
        annotations:
          summary: Late records of the last hour are missing from the results of {{ $labels.pipeline }}/{{ $labels.stage }}.
          description: >-
            `millstream status` counts them. Raise `grace` or `idle`, or send them to a dead letter topic with
            `late: reject`.
