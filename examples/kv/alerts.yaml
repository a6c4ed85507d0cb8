# The counters are compared with an hour ago, since `increase` misses what a start finds.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The process does not answer. Its output says why it has stopped."
      - alert: QuorateClusterDown
        expr: max by (job) (up{job=~"quorate.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No process answers."
      - alert: QuorateNodeUnhealthy
        expr: quorate_cluster_healthy == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The node may not serve {{ $labels.service }}. Its /ready route says why."
      - alert: QuorateNoLeader
        expr: max by (job, group) (quorate_raft_has_leader) == 0 and on (job, group) quorate_cluster_healthy
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node knows a leader. Start a majority."
      - alert: QuorateNoFaultTolerance
        expr: max by (job, group) (quorate_raft_fault_tolerance) == 0 and on (job, group) quorate_cluster_healthy
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One more failure stops the group. Start or replace a node."
      - alert: QuorateDamage
        expr: quorate_raft_damage_total > 0 unless quorate_raft_damage_total == quorate_raft_damage_total offset 1h
        labels: { severity: warning }
        annotations:
          summary: "The node has found damaged data. Check its disk."
      - alert: QuorateDivergence
        expr: quorate_raft_divergences_total > 0 unless quorate_raft_divergences_total == quorate_raft_divergences_total offset 1h
        labels: { severity: critical }
        annotations:
          summary: "Replicas differ. Check that apply is deterministic."
      - alert: QuorateMigrationFailed
        expr: quorate_raft_has_failed_migration == 1
        labels: { severity: warning }
        annotations:
          summary: "The upgrade cannot be committed. Roll the node back."
      - alert: QuorateStoreNearlyFull
        expr: quorate_kv_data_bytes / quorate_kv_data_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Delete keys, or raise the limit with quorate-admin limits."
