# promtool test rules alerts.test.yml. In each test all is well for 20 minutes, and then not.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'redoubt_metadata_writable{job="redoubt"}', values: 1+0x5 0+0x5 }
    alert_rule_test:
      - { alertname: RedoubtMetadataUnwritable, eval_time: 5m }
      - alertname: RedoubtMetadataUnwritable
        eval_time: 9m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: etcd is full, unreachable or refuses an instance. There can be no failover.
  - interval: 1m
    input_series:
      - { series: 'up{job="redoubt"}', values: 1+0x20 0+0x20 }
    alert_rule_test:
      - { alertname: RedoubtInstanceDown, eval_time: 20m }
      - alertname: RedoubtInstanceDown
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: An instance or a storage node does not answer Prometheus.
  - interval: 1m
    input_series:
      - { series: 'redoubt_is_writer{job="redoubt"}', values: 1+0x20 0+0x20 }
      - { series: 'up{job="redoubt"}', values: 1+0x41 }
    alert_rule_test:
      - { alertname: RedoubtNoWriter, eval_time: 20m }
      - alertname: RedoubtNoWriter
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: No instance is the writer. Check etcd and the storage nodes.
  - interval: 1m
    input_series:
      - { series: 'redoubt_write_failures_tolerated{job="redoubt"}', values: 0+0x20 -1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtNoWriteQuorum, eval_time: 20m }
      - alertname: RedoubtNoWriteQuorum
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: Commits wait for storage nodes. See redoubt ctl status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_copies_missing{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtCopiesMissing, eval_time: 20m }
      - alertname: RedoubtCopiesMissing
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: A protection group lacks a copy. See redoubt ctl status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_data_failures_tolerated{job="redoubt"}', values: 1+0x20 0+0x20 }
    alert_rule_test:
      - { alertname: RedoubtDataAtRisk, eval_time: 20m }
      - alertname: RedoubtDataAtRisk
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: The loss of one more storage node may lose data.
  - interval: 1m
    input_series:
      - { series: 'redoubt_vdl{job="redoubt"}', values: 0+1x20 20+0x20 }
      - { series: 'redoubt_unacked_bytes{job="redoubt"}', values: 100+0x41 }
    alert_rule_test:
      - { alertname: RedoubtCommitsStalled, eval_time: 20m }
      - alertname: RedoubtCommitsStalled
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: The durable end of the log stands still. A disk may be full.
  - interval: 1m
    input_series:
      - { series: 'redoubt_reader_lag_seconds{job="redoubt"}', values: 0.01+0x20 6+0x20 }
    alert_rule_test:
      - { alertname: RedoubtReaderLagging, eval_time: 20m }
      - alertname: RedoubtReaderLagging
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: A reader is more than five seconds behind.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_lag_seconds{job="redoubt"}', values: 1+0x20 400+0x20 }
    alert_rule_test:
      - { alertname: RedoubtArchiveLagging, eval_time: 20m }
      - alertname: RedoubtArchiveLagging
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: The archive lacks more than five minutes of commits.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_lsn{job="redoubt"}', values: 0+1x20 stale }
    alert_rule_test:
      - { alertname: RedoubtArchiveStopped, eval_time: 20m }
      - alertname: RedoubtArchiveStopped
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: The cluster was archived within the last day, and is not now.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_gaps_total{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtArchiveGap, eval_time: 20m }
      - alertname: RedoubtArchiveGap
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: Some moments cannot be restored. See redoubt ctl backup list.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_damaged_total{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtArchiveDamaged, eval_time: 20m }
      - alertname: RedoubtArchiveDamaged
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: An archived object was read back damaged.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_drill_failed{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtArchiveDrillFailed, eval_time: 20m }
      - alertname: RedoubtArchiveDrillFailed
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: A drill could not restore the archive. See redoubt ctl status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_proven_timestamp_seconds{job="redoubt"}', values: 600+0x200 }
      - { series: 'redoubt_archive_drill_interval_seconds{job="redoubt"}', values: 1800+0x200 }
    alert_rule_test:
      - { alertname: RedoubtArchiveUnproven, eval_time: 120m }
      - alertname: RedoubtArchiveUnproven
        eval_time: 140m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: No drill has proven the archive for two of its intervals.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_unshared_instances{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtArchiveUnshared, eval_time: 20m }
      - alertname: RedoubtArchiveUnshared
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: An instance does not see the writer's archive. See redoubt ctl status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_damaged_reads_total{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtDamagedReads, eval_time: 20m }
      - alertname: RedoubtDamagedReads
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: A storage node had a damaged copy of a page. Check its disk.
  - interval: 1m
    input_series:
      - { series: 'redoubt_unresolved_damage{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtDataDamaged, eval_time: 20m }
      - alertname: RedoubtDataDamaged
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: Data are lost or damaged. See redoubt status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_configuration_differences{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtConfigurationDiffers, eval_time: 20m }
      - alertname: RedoubtConfigurationDiffers
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: An instance's configuration is not the cluster's. See redoubt ctl config status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_archive_retention_cut{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtArchiveRetentionCut, eval_time: 20m }
      - alertname: RedoubtArchiveRetentionCut
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: Backups have expired early for lack of space. See redoubt status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_slots_lost{job="redoubt"}', values: 0+0x20 1+0x20 }
    alert_rule_test:
      - { alertname: RedoubtSlotLost, eval_time: 20m }
      - alertname: RedoubtSlotLost
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: The changes of a replication slot were discarded. See redoubt status.
  - interval: 1m
    input_series:
      - { series: 'redoubt_disk_free_bytes{job="redoubt"}', values: 50e9+0x20 5e9+0x20 }
      - { series: 'redoubt_disk_size_bytes{job="redoubt"}', values: 100e9+0x41 }
    alert_rule_test:
      - { alertname: RedoubtDiskLow, eval_time: 20m }
      - alertname: RedoubtDiskLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: Less than a tenth of a disk, or less than 1 GB, is free. Writes fail when it is full.
  - interval: 1m
    input_series:
      - { series: 'redoubt_disk_free_bytes{job="redoubt"}', values: 2e9+0x20 9e8+0x20 }
      - { series: 'redoubt_disk_size_bytes{job="redoubt"}', values: 4e9+0x41 }
    alert_rule_test:
      - { alertname: RedoubtDiskLow, eval_time: 20m }
      - alertname: RedoubtDiskLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: critical }
            exp_annotations:
              summary: Less than a tenth of a disk, or less than 1 GB, is free. Writes fail when it is full.
  - interval: 1m
    input_series:
      - { series: 'redoubt_disk_free_bytes{job="redoubt"}', values: 30e9+0x20 29e9-4e8x20 }
      - { series: 'redoubt_disk_size_bytes{job="redoubt"}', values: 100e9+0x41 }
    alert_rule_test:
      - { alertname: RedoubtDiskFilling, eval_time: 20m }
      - alertname: RedoubtDiskFilling
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: At the rate of the last six hours, a disk is full within a day.
  - interval: 1m
    input_series:
      - { series: 'redoubt_memory_resident_bytes{job="redoubt"}', values: 5e9+0x41 }
      - { series: 'redoubt_memory_limit_bytes{job="redoubt"}', values: 0+0x10 8e9+0x9 5.2e9+0x20 }
    alert_rule_test:
      - { alertname: RedoubtMemoryLow, eval_time: 20m }
      - alertname: RedoubtMemoryLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: An instance is near its memory limit, above which statements fail. See redoubt_session_memory().
  - interval: 1m
    input_series:
      - { series: 'redoubt_slots_retained_bytes{job="redoubt"}', values: 1e8+0x20 6e8+0x20 }
      - { series: 'redoubt_slots_limit_bytes{job="redoubt"}', values: 1e9+0x41 }
    alert_rule_test:
      - { alertname: RedoubtSlotBehind, eval_time: 20m }
      - alertname: RedoubtSlotBehind
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: A replication slot retains half its limit, or a quarter of the free disk. See pg_replication_slots.
  - interval: 1m
    input_series:
      - { series: 'redoubt_slots_retained_bytes{job="redoubt"}', values: 1e9+0x20 6e9+0x20 }
      - { series: 'redoubt_slots_limit_bytes{job="redoubt"}', values: -1+0x41 }
      - { series: 'redoubt_disk_free_bytes{job="redoubt", instance="node"}', values: 20e9+0x41 }
    alert_rule_test:
      - { alertname: RedoubtSlotBehind, eval_time: 20m }
      - alertname: RedoubtSlotBehind
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: A replication slot retains half its limit, or a quarter of the free disk. See pg_replication_slots.
  - interval: 1m
    input_series:
      - { series: 'redoubt_oldest_transaction_seconds{job="redoubt"}', values: 2300+60x41 }
    alert_rule_test:
      - { alertname: RedoubtTransactionOld, eval_time: 20m }
      - alertname: RedoubtTransactionOld
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: A transaction has been open for an hour, and may keep VACUUM from freeing rows. See pg_stat_activity.
  - interval: 1m
    input_series:
      - { series: 'redoubt_oldest_prepared_transaction_seconds{job="redoubt"}', values: 0+0x10 60+60x30 }
    alert_rule_test:
      - { alertname: RedoubtPreparedTransactionOld, eval_time: 20m }
      - alertname: RedoubtPreparedTransactionOld
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: redoubt, severity: warning }
            exp_annotations:
              summary: A transaction has been prepared for ten minutes, and holds its locks. See pg_prepared_xacts.
