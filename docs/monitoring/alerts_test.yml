# Each alert with the numbers of its fault, and a healthy node that raises none:
#   promtool test rules docs/monitoring/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - interval: 1m
    input_series:
      - { series: 'up{instance="fs1:8450",job="holdfast"}', values: '1x2000' }
      - { series: 'holdfast_leads{instance="fs1:8450",job="holdfast"}', values: '1x2000' }
      - { series: 'holdfast_lease_valid{instance="fs1:8450",job="holdfast"}', values: '1x2000' }
      - { series: 'holdfast_handles_away{instance="fs1:8450",job="holdfast"}', values: '0x2000' }
      - { series: 'holdfast_waiting_requests{instance="fs1:8450",job="holdfast"}', values: '0x2000' }
      - { series: 'holdfast_applied_index{instance="fs1:8450",job="holdfast"}', values: '0+90000x2000' }
      - { series: 'holdfast_applied_index{instance="fs2:8450",job="holdfast"}', values: '20000+90000x2000' }
      - { series: 'holdfast_disk_free_bytes{instance="fs1:8450",job="holdfast"}', values: '9000000000x2000' }
      - { series: 'holdfast_descriptors{instance="fs1:8450",job="holdfast"}', values: '300x2000' }
      - { series: 'holdfast_descriptors_max{instance="fs1:8450",job="holdfast"}', values: '65536x2000' }
      - { series: 'holdfast_certificate_seconds{instance="fs1:8450",job="holdfast"}', values: '30000000x2000' }
      - { series: 'holdfast_format_level{instance="fs1:8450",job="holdfast"}', values: '4x2000' }
      - { series: 'holdfast_newest_format_level{instance="fs1:8450",job="holdfast"}', values: '4x2000' }
      - { series: 'holdfast_leader_changes_total{instance="fs1:8450",job="holdfast"}', values: '7x2000' }
      - { series: 'holdfast_audit_lost_total{instance="fs1:8450",job="holdfast"}', values: '0x2000' }
      - { series: 'holdfast_log_lines_lost_total{instance="fs1:8450",job="holdfast"}', values: '0x2000' }
    promql_expr_test:
      - expr: 'count(ALERTS) or vector(0)'
        eval_time: 1500m
        exp_samples: [{ labels: '{}', value: 0 }]
  - interval: 1m
    input_series:
      - { series: 'up{instance="fs1:8450",job="holdfast"}', values: '0x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastNodeUnreachable",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_nodes{instance="fs1:8450",job="holdfast",state="down"}', values: '1x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastNodeDown",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_leads{instance="fs1:8450",job="holdfast"}', values: '0x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastNoLeader",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_lease_valid{instance="fs1:8450",job="holdfast"}', values: '0x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastNotServing",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_share_troubles{instance="fs1:8450",job="holdfast",trouble="missing"}', values: '1x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastShareTrouble",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'smb_share_oldest_call_seconds{instance="fs1:8450",job="holdfast",share="vms"}', values: '60+60x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastShareHangs",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_handles_away{instance="fs1:8450",job="holdfast"}', values: '3x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastHandlesAway",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_waiting_requests{instance="fs1:8450",job="holdfast"}', values: '2x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastClientsWait",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_applied_index{instance="fs1:8450",job="holdfast"}', values: '7x20' }
      - { series: 'holdfast_applied_index{instance="fs2:8450",job="holdfast"}', values: '7+5x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastBehind",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_commit_seconds_bucket{instance="fs1:8450",job="holdfast",le="0.1"}', values: '0+10x20' }
      - { series: 'holdfast_commit_seconds_bucket{instance="fs1:8450",job="holdfast",le="1"}', values: '0+100x20' }
      - { series: 'holdfast_commit_seconds_bucket{instance="fs1:8450",job="holdfast",le="+Inf"}', values: '0+100x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastSlowCommits",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_leader_changes_total{instance="fs1:8450",job="holdfast"}', values: '1+1x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastLeaderChanges",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_disk_free_bytes{instance="fs1:8450",job="holdfast"}', values: '1000000000x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastDiskFull",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_descriptors{instance="fs1:8450",job="holdfast"}', values: '900x20' }
      - { series: 'holdfast_descriptors_max{instance="fs1:8450",job="holdfast"}', values: '1000x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastDescriptors",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_certificate_seconds{instance="fs1:8450",job="holdfast"}', values: '86400x100' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastCertificate",alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_newest_format_level{instance="fs1:8450",job="holdfast"}', values: '4x2000' }
      - { series: 'holdfast_format_level{instance="fs1:8450",job="holdfast"}', values: '3x2000' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastOldVersions",alertstate="firing"}) or vector(0)'
        eval_time: 1500m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'smb_logon_failures_total{instance="fs1:8450",job="holdfast",reason="password"}', values: '0+600x30' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastLogonsRefused",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_audit_lost_total{instance="fs1:8450",job="holdfast"}', values: '0+1x20' }
      - { series: 'holdfast_log_lines_lost_total{instance="fs1:8450",job="holdfast"}', values: '0x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastRecordsLost",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_nodes_fence_failed{instance="fs1:8450",job="holdfast"}', values: '1x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastFenceFailed",alertstate="firing"}) or vector(0)'
        eval_time: 1m
        exp_samples: [{ labels: '{}', value: 1 }]
