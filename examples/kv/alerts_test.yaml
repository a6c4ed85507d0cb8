rule_files: [alerts.yaml]
tests:
  # The job `quorate-good` is sound. Everything is wrong with `quorate-bad`, whose counters are already raised at its first scrape.
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate-good"}', values: 1x90 }
      - { series: 'up{job="quorate-bad"}', values: 0x90 }
      # A range that has been merged away.
      - { series: 'quorate_raft_has_leader{job="quorate-good", group="2", node="1"}', values: 0x90 }
      - { series: 'quorate_cluster_healthy{job="quorate-good", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_cluster_healthy{job="quorate-bad", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_has_leader{job="quorate-good", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_has_leader{job="quorate-good", group="1", node="2"}', values: 0x90 }
      - { series: 'quorate_raft_has_leader{job="quorate-bad", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_fault_tolerance{job="quorate-good", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_fault_tolerance{job="quorate-good", group="1", node="2"}', values: 0x90 }
      - { series: 'quorate_raft_fault_tolerance{job="quorate-bad", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_damage_total{job="quorate-good", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_damage_total{job="quorate-bad", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_divergences_total{job="quorate-good", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_divergences_total{job="quorate-bad", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_has_failed_migration{job="quorate-good", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_has_failed_migration{job="quorate-bad", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_kv_data_bytes{job="quorate-good", group="1", node="1"}', values: 10x90 }
      - { series: 'quorate_kv_data_bytes{job="quorate-bad", group="1", node="1"}', values: 90x90 }
      - { series: 'quorate_kv_data_limit_bytes{job="quorate-good", group="1", node="1"}', values: 100x90 }
      - { series: 'quorate_kv_data_limit_bytes{job="quorate-bad", group="1", node="1"}', values: 100x90 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{job="quorate-bad"}', value: 9 }]
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{ labels: '{job="quorate-bad"}', value: 7 }]
