rule_files: [alerts.yaml]
tests:
  # The job `good` is sound. Everything is wrong with `bad`, whose counters are already raised at its first scrape.
  - interval: 1m
    input_series:
      - { series: 'quorate_cluster_healthy{job="good", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_cluster_healthy{job="bad", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_has_leader{job="good", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_has_leader{job="good", group="1", node="2"}', values: 0x90 }
      - { series: 'quorate_raft_has_leader{job="bad", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_fault_tolerance{job="good", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_fault_tolerance{job="good", group="1", node="2"}', values: 0x90 }
      - { series: 'quorate_raft_fault_tolerance{job="bad", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_damage_total{job="good", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_damage_total{job="bad", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_divergences_total{job="good", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_divergences_total{job="bad", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_raft_has_failed_migration{job="good", group="1", node="1"}', values: 0x90 }
      - { series: 'quorate_raft_has_failed_migration{job="bad", group="1", node="1"}', values: 1x90 }
      - { series: 'quorate_kv_data_bytes{job="good", group="1", node="1"}', values: 10x90 }
      - { series: 'quorate_kv_data_bytes{job="bad", group="1", node="1"}', values: 90x90 }
      - { series: 'quorate_kv_data_limit_bytes{job="good", group="1", node="1"}', values: 100x90 }
      - { series: 'quorate_kv_data_limit_bytes{job="bad", group="1", node="1"}', values: 100x90 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{job="bad"}', value: 7 }]
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{ labels: '{job="bad"}', value: 5 }]
