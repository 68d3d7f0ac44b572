# Alerts for Prometheus, over what controllers say at /metrics. Every controller knows the same, so `max` takes one of them.
groups:
  - name: berth
    rules:
      - alert: BerthHasNoLeader
        expr: count(berth_condition{kind="no-leader"}) == count(berth_raft_has_leader) or absent(berth_raft_has_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and accepts no writes. Containers keep running.
          description: "`berth controller list` shows which controllers are missing; see docs/operate/controllers.md for recovery."
      - alert: BerthConditionFailed
        expr: max by (id, kind) (berth_condition{severity="failed", state="firing", kind!="no-leader"})
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.id }}"
          description: "`berth status` has the cause and the cure."
      - alert: BerthConditionWarning
        expr: max by (id, kind) (berth_condition{severity="warning", state="firing", kind!="no-leader"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.id }}"
          description: "`berth status` has the cause and the cure."
  # These need a history of samples, which only Prometheus has.
  - name: berth-trends
    rules:
      - alert: BerthLogIsSlow
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(berth_raft_log_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} takes more than 100 ms to sync a write.
      - alert: BerthBlobsAreDamaged
        expr: increase(berth_blobs_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found blobs that do not match their digests. Check its disk."
      - alert: BerthServiceIsBusy
        expr: |
          max by (region, ClusterName, ServiceName) (
            berth_metric{namespace="AWS/ECS", metric="CPUUtilization", statistic="Average", ServiceName!=""}
          ) > 90
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The tasks of {{ $labels.ClusterName }}/{{ $labels.ServiceName }} use {{ $value | printf "%.0f" }} % of their CPU.
