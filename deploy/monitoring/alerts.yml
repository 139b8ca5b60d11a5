# Alert rules for Prometheus. Most follow a finding of the server and have its title as their summary.
# `runbook` is a page of Bixi's documentation.
groups:
  - name: bixi
    rules:
      - alert: BixiNoQuorum
        expr: bixi_finding{code="no_quorum"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The metadata does not answer.
          runbook: docs/runbooks/no-quorum.md

      - alert: BixiDataUnreadable
        expr: max without (instance, level) (bixi_finding{code="data_unreadable"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Some data cannot be read.
          runbook: docs/runbooks/data-unreadable.md

      - alert: BixiDataDamaged
        expr: max without (instance, level) (bixi_finding{code="data_damaged"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Some data is damaged.
          runbook: docs/runbooks/data-damaged.md

      - alert: BixiReadOnly
        expr: max without (instance, level) (bixi_finding{code="read_only"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: New data cannot be written.
          runbook: docs/runbooks/read-only.md

      - alert: BixiNoRoomToRebuild
        expr: max without (instance, level) (bixi_finding{code="no_room_to_rebuild"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: There is no room to rebuild.
          runbook: docs/runbooks/no-room-to-rebuild.md

      - alert: BixiMachineDown
        expr: max without (instance, level) (bixi_finding{code="machine_down"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A machine does not answer.
          runbook: docs/runbooks/machine-down.md

      - alert: BixiDiskDead
        expr: max without (instance, level) (bixi_finding{code="disk_dead"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A disk is out of service.
          runbook: docs/runbooks/disk-dead.md

      - alert: BixiDiskFilling
        expr: max without (instance, level) (bixi_finding{code="disk_filling"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A disk will soon be full.
          runbook: docs/runbooks/disk-filling.md

      - alert: BixiDiskSlow
        expr: max without (instance, level) (bixi_finding{code="disk_slow"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A disk is slow.
          runbook: docs/runbooks/disk-slow.md

      - alert: BixiDiskHanging
        expr: max without (instance, level) (bixi_finding{code="disk_hanging"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A disk hangs.
          runbook: docs/runbooks/disk-hanging.md

      - alert: BixiMachineSlow
        expr: max without (instance, level) (bixi_finding{code="machine_slow"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A machine is slow.
          runbook: docs/runbooks/machine-slow.md

      - alert: BixiLinkSlow
        expr: max without (instance, level) (bixi_finding{code="link_slow"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A link between machines is slow.
          runbook: docs/runbooks/link-slow.md

      - alert: BixiLinkCut
        expr: max without (instance, level) (bixi_finding{code="link_cut"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Two machines cannot reach each other.
          runbook: docs/runbooks/link-cut.md

      - alert: BixiClassSlow
        expr: max without (instance, level) (bixi_finding{code="class_slow"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Too many disks or machines are slow to be avoided.
          runbook: docs/runbooks/class-slow.md

      - alert: BixiReplicaDamaged
        expr: max without (instance, level) (bixi_finding{code="replica_damaged"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A copy of the metadata is damaged or has stopped.
          runbook: docs/runbooks/replica-damaged.md

      - alert: BixiReplicaLagging
        expr: max without (instance, level) (bixi_finding{code="replica_lagging"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A copy of the metadata lags behind.
          runbook: docs/runbooks/replica-lagging.md

      - alert: BixiBackupBehind
        expr: max without (instance, level) (bixi_finding{code="backup_behind"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The backup of the metadata is behind.
          runbook: docs/runbooks/backup-behind.md

      - alert: BixiNoMetadataBackup
        expr: max without (instance, level) (bixi_finding{code="no_metadata_backup"}) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: The metadata has no backup.
          runbook: docs/runbooks/no-metadata-backup.md

      - alert: BixiSiteBehind
        expr: max without (instance, level) (bixi_finding{code="site_behind"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The standby site is behind.
          runbook: docs/runbooks/site-behind.md

      - alert: BixiSiteNotWritable
        expr: max without (instance, level) (bixi_finding{code="site_not_writable"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: This site has stopped taking writes.
          runbook: docs/runbooks/site-not-writable.md

      - alert: BixiSiteDiffers
        expr: max without (instance, level) (bixi_finding{code="site_differs"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The sites hold different data.
          runbook: docs/runbooks/site-differs.md

      - alert: BixiSiteWentBack
        expr: max without (instance, level) (bixi_finding{code="site_went_back"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The primary site has gone back in time.
          runbook: docs/runbooks/site-went-back.md

      - alert: BixiSiteUnmirrored
        expr: max without (instance, level) (bixi_finding{code="site_unmirrored"}) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: Some data is not mirrored.
          runbook: docs/runbooks/site-unmirrored.md

      - alert: BixiProtectionLeftBehind
        expr: max without (instance, level) (bixi_finding{code="protection_left_behind"}) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: Backups or settings have stayed behind.
          runbook: docs/runbooks/protection-left-behind.md

      - alert: BixiRemoteDown
        expr: max without (instance, level) (bixi_finding{code="remote_down"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A remote does not work.
          runbook: docs/runbooks/remote-down.md

      - alert: BixiBackupOverdue
        expr: max without (instance, level) (bixi_finding{code="backup_overdue"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A backup is overdue.
          runbook: docs/runbooks/backup-overdue.md

      - alert: BixiBackupDamaged
        expr: max without (instance, level) (bixi_finding{code="backup_damaged"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A backup is damaged.
          runbook: docs/runbooks/backup-damaged.md

      - alert: BixiReplicationBehind
        expr: max without (instance, level) (bixi_finding{code="replication_behind"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Replication is behind.
          runbook: docs/runbooks/replication-behind.md

      - alert: BixiReplicationFailed
        expr: max without (instance, level) (bixi_finding{code="replication_failed"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Some objects are not replicated.
          runbook: docs/runbooks/replication-failed.md

      - alert: BixiTieringStuck
        expr: max without (instance, level) (bixi_finding{code="tiering_stuck"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Objects cannot be moved to or from a remote.
          runbook: docs/runbooks/tiering-stuck.md

      - alert: BixiCacheFailing
        expr: max without (instance, level) (bixi_finding{code="cache_failing"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A cache of cold data is failing.
          runbook: docs/runbooks/cache-failing.md

      - alert: BixiEventTargetDown
        expr: max without (instance, level) (bixi_finding{code="event_target_down"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A target for events is down.
          runbook: docs/runbooks/event-target-down.md

      - alert: BixiCheckOverdue
        expr: max without (instance, level) (bixi_finding{code="check_overdue"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A periodic check is overdue.
          runbook: docs/runbooks/check-overdue.md

      - alert: BixiWorkerFailing
        expr: max without (instance, level) (bixi_finding{code="worker_failing"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Background work keeps failing.
          runbook: docs/runbooks/worker-failing.md

      - alert: BixiCounterWrong
        expr: max without (instance, level) (bixi_finding{code="counter_wrong"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A counter in the metadata was wrong.
          runbook: docs/runbooks/counter-wrong.md

      - alert: BixiChangesSaved
        expr: max without (instance, level) (bixi_finding{code="changes_saved"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A mount could not commit some changes.
          runbook: docs/runbooks/changes-saved.md

      - alert: BixiClockDrift
        expr: max without (instance, level) (bixi_finding{code="clock_drift"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A clock drifts.
          runbook: docs/runbooks/clock-drift.md

      - alert: BixiCertificateExpiring
        expr: max without (instance, level) (bixi_finding{code="certificate_expiring"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A certificate is expiring.
          runbook: docs/runbooks/certificate-expiring.md

      - alert: BixiOneCopy
        expr: max without (instance, level) (bixi_finding{code="one_copy"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Only one copy of the data is kept.
          runbook: docs/runbooks/one-copy.md

      - alert: BixiMixedVersions
        expr: max without (instance, level) (bixi_finding{code="mixed_versions"}) > 0
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: The machines run different versions.
          runbook: docs/runbooks/mixed-versions.md

      - alert: BixiRootKeyUnavailable
        expr: max without (instance, level) (bixi_finding{code="root_key_unavailable"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A machine lacks the root encryption key.
          runbook: docs/runbooks/root-key-unavailable.md

      - alert: BixiRootKeyCheckFailing
        expr: max without (instance, level) (bixi_finding{code="root_key_check_failing"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The root encryption key would not survive a restart.
          runbook: docs/runbooks/root-key-check-failing.md

      - alert: BixiRootKeyExposed
        expr: max without (instance, level) (bixi_finding{code="root_key_exposed"}) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: A stolen disk could reveal the root encryption key.
          runbook: docs/runbooks/root-key-exposed.md

      - alert: BixiRotationUnfinished
        expr: max without (instance, level) (bixi_finding{code="rotation_unfinished"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A rotation of the secrets has not ended.
          runbook: docs/runbooks/rotation-unfinished.md

      - alert: BixiOldSecretsInUse
        expr: max without (instance, level) (bixi_finding{code="old_secrets_in_use"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Secrets from before the rotation are still in use.
          runbook: docs/runbooks/old-secrets-in-use.md

      - alert: BixiScrapeFailing
        expr: up{job="bixi"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A server does not answer Prometheus.
          runbook: docs/runbooks/scrape-failing.md

      - alert: BixiNearlyFull
        expr: min without (instance) (bixi_cluster_free_bytes / bixi_cluster_capacity_bytes) < 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Less than a tenth of the room is left.
          runbook: docs/runbooks/nearly-full.md

      - alert: BixiS3Errors
        expr: >-
          sum without (operation, status) (rate(bixi_s3_requests_total{status=~"500|503"}[5m]))
          / sum without (operation, status) (rate(bixi_s3_requests_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: More than 5% of S3 requests fail.
          runbook: docs/runbooks/s3-errors.md

      - alert: BixiFrequentElections
        expr: max without (instance) (changes(bixi_raft_term[15m])) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The metadata keeps changing its leader.
          runbook: docs/runbooks/frequent-elections.md

      - alert: BixiDamageFound
        expr: increase(bixi_rot_found_total[1h]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A disk returned damaged bytes.
          runbook: docs/runbooks/damage-found.md
