# Alerts for Prometheus, over what controllers say at /metrics. Every controller knows the same, so `max` takes one of them.
groups:
  - name: berth
    rules:
      - alert: BerthHasNoLeader
        expr: max(berth_raft_has_leader) == 0 or absent(berth_raft_has_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and accepts no writes. Containers keep running.
          description: "`berth controller list` shows which controllers are missing; see docs/operations.md for recovery."
      - alert: BerthControllerIsSilent
        expr: max(berth_raft_silent_members) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} controllers are unreachable from the leader."
      - alert: BerthVolumeIsUnreachable
        expr: max(berth_volumes_unreachable) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} persistent volumes are on hosts that are not connected. Their services cannot start elsewhere."
          description: See "If the host is lost" in docs/storage.md.
      - alert: BerthKeyIsQuarantined
        expr: max by (reconciler) (berth_reconciler_quarantined_keys) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.reconciler }} reconciler panics or hangs on {{ $value }} keys.
          description: "`berth reconciler list` shows the keys and the errors."
      - alert: BerthClockIsWrong
        expr: abs(berth_raft_clock_offset_seconds) > 5 or berth_raft_clock_skew_seconds > 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} differs from cluster time or from another controller's.
          description: See "Wrong clocks" in docs/operations.md.
      - alert: BerthStatesDiffer
        expr: berth_raft_diverged_members > 0
        labels: {severity: critical}
        annotations:
          summary: The state of {{ $labels.instance }} differs from that of {{ $value }} other controllers.
          description: See "States that differ" in docs/operations.md.
      - alert: BerthLogIsSlow
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(berth_raft_log_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} takes more than 100 ms to sync a write.
      - alert: BerthStateIsNearlyFull
        expr: max(berth_state_bytes / berth_state_budget_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster state uses {{ $value | humanizePercentage }} of its budget. At 100%, new resources are rejected.
      - alert: BerthBlobsAreMissing
        expr: berth_blobs_missing > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} blobs of images or S3 objects. Its disk may be full."
      - alert: BerthBlobsAreDamaged
        expr: increase(berth_blobs_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found blobs that do not match their digests. Check its disk."
      - alert: BerthTasksAreLost
        expr: max(berth_tasks_lost) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks are on lost hosts and have not been replaced yet."
      - alert: BerthTasksWait
        expr: max(berth_tasks_pending) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Tasks have been pending for 15 minutes. `berth ps` lists them, and `berth task explain` shows why.
      - alert: BerthServiceIsBusy
        expr: |
          max by (region, ClusterName, ServiceName) (
            berth_metric{namespace="AWS/ECS", metric="CPUUtilization", statistic="Average", ServiceName!=""}
          ) > 90
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The tasks of {{ $labels.ClusterName }}/{{ $labels.ServiceName }} use {{ $value | printf "%.0f" }} % of their CPU.
      - alert: BerthBackupIsOld
        expr: |
          time() - max by (repository) (berth_backup_last_success_timestamp_seconds)
            > 2 * max by (repository) (berth_backup_interval_seconds)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.repository }} has no recent backup. `berth backup list` shows why."
      - alert: BerthBackupFails
        expr: max by (repository) (berth_backup_failed) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backup of {{ $labels.repository }} or its verification fails. `berth backup list` shows why.
