# Alert rules for Prometheus. Scrape all instances and storage nodes of a cluster in one job, whose name begins with "redoubt".
groups:
  - name: redoubt
    rules:
      - alert: RedoubtInstanceDown
        expr: up{job=~"redoubt.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: An instance or a storage node does not answer Prometheus.
      - alert: RedoubtNoWriter
        expr: count by (job) (up{job=~"redoubt.*"}) unless on (job) redoubt_is_writer == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No instance is the writer. Check etcd and the storage nodes.
      - alert: RedoubtMetadataUnwritable
        expr: redoubt_metadata_writable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: etcd is full, unreachable or refuses an instance. There can be no failover.
      - alert: RedoubtNoWriteQuorum
        expr: redoubt_write_failures_tolerated < 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Commits wait for storage nodes. See redoubt ctl status.
      - alert: RedoubtCopiesMissing
        expr: redoubt_copies_missing > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A protection group lacks a copy. See redoubt ctl status.
      - alert: RedoubtDataAtRisk
        expr: redoubt_data_failures_tolerated < 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The loss of one more storage node may lose data.
      - alert: RedoubtCommitsStalled
        expr: redoubt_unacked_bytes > 0 and changes(redoubt_vdl[2m]) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The durable end of the log stands still. A disk may be full.
      - alert: RedoubtReaderLagging
        expr: redoubt_reader_lag_seconds > 5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A reader is more than five seconds behind.
      - alert: RedoubtArchiveLagging
        expr: redoubt_archive_lag_seconds > 300
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The archive lacks more than five minutes of commits.
      - alert: RedoubtArchiveStopped
        expr: count by (job) (last_over_time(redoubt_archive_lsn[1d])) unless on (job) redoubt_archive_lsn
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The cluster was archived within the last day, and is not now.
      - alert: RedoubtArchiveGap
        expr: increase(redoubt_archive_gaps_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: Some moments cannot be restored. See redoubt ctl backup list.
      - alert: RedoubtArchiveRetentionCut
        expr: redoubt_archive_retention_cut > 0
        labels: { severity: warning }
        annotations:
          summary: Backups have expired early for lack of space. See redoubt status.
      - alert: RedoubtSlotLost
        expr: redoubt_slots_lost > 0
        labels: { severity: warning }
        annotations:
          summary: The changes of a replication slot were discarded. See redoubt status.
      - alert: RedoubtArchiveDamaged
        expr: increase(redoubt_archive_damaged_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: An archived object was read back damaged.
      - alert: RedoubtArchiveDrillFailed
        expr: redoubt_archive_drill_failed == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: A drill could not restore the archive. See redoubt ctl status.
      - alert: RedoubtArchiveUnproven
        expr: time() - redoubt_archive_proven_timestamp_seconds > 2 * (redoubt_archive_drill_interval_seconds > 0)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: No drill has proven the archive for two of its intervals.
      - alert: RedoubtArchiveUnshared
        expr: redoubt_archive_unshared_instances > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: An instance does not see the writer's archive. See redoubt ctl status.
      - alert: RedoubtDamagedReads
        expr: increase(redoubt_damaged_reads_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: A storage node had a damaged copy of a page. Check its disk.
      - alert: RedoubtDataDamaged
        expr: redoubt_unresolved_damage > 0
        labels: { severity: critical }
        annotations:
          summary: Data are lost or damaged. See redoubt status.
      - alert: RedoubtConfigurationDiffers
        expr: redoubt_configuration_differences > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: An instance's configuration is not the cluster's. See redoubt ctl config status.
      - alert: RedoubtDiskLow
        expr: redoubt_disk_free_bytes / redoubt_disk_size_bytes < 0.1 or redoubt_disk_free_bytes < 1024 ^ 3
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Less than a tenth of a disk, or less than 1 GB, is free. Writes fail when it is full.
      - alert: RedoubtDiskFilling
        expr: >-
          predict_linear(redoubt_disk_free_bytes[6h], 86400) < 0
          and redoubt_disk_free_bytes / redoubt_disk_size_bytes < 0.4
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: At the rate of the last six hours, a disk is full within a day.
      - alert: RedoubtMemoryLow
        expr: redoubt_memory_resident_bytes > 0.9 * (redoubt_memory_limit_bytes > 0)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: An instance is near its memory limit, above which statements fail. See redoubt_session_memory().
      - alert: RedoubtSlotBehind
        expr: >-
          redoubt_slots_retained_bytes > 0.5 * (redoubt_slots_limit_bytes > 0)
          or redoubt_slots_retained_bytes > on (job) group_left 0.25 * min by (job) (redoubt_disk_free_bytes)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A replication slot retains half its limit, or a quarter of the free disk. See pg_replication_slots.
      - alert: RedoubtTransactionOld
        expr: redoubt_oldest_transaction_seconds > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A transaction has been open for an hour, and may keep VACUUM from freeing rows. See pg_stat_activity.
      - alert: RedoubtPreparedTransactionOld
        expr: redoubt_oldest_prepared_transaction_seconds > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A transaction has been prepared for ten minutes, and holds its locks. See pg_prepared_xacts.
