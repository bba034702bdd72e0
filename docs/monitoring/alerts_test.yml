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
      - { series: 'holdfast_applied_index{instance="fs1:8450",job="holdfast"}', values: '0+90000x2000' }
      - { series: 'holdfast_applied_index{instance="fs2:8450",job="holdfast"}', values: '20000+90000x2000' }
      - { series: 'holdfast_leader_changes_total{instance="fs1:8450",job="holdfast"}', values: '7x2000' }
      - { series: 'holdfast_audit_lost_total{instance="fs1:8450",job="holdfast"}', values: '0x2000' }
      - { series: 'holdfast_log_lines_lost_total{instance="fs1:8450",job="holdfast"}', values: '0x2000' }
      - { series: 'holdfast_health_findings{code="node_down",job="holdfast",severity="critical"}', values: '0x2000' }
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
      - { series: 'holdfast_health_findings{code="node_down",job="holdfast",severity="critical"}', values: '1x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastHealthCritical",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'holdfast_health_findings{code="disk_low",job="holdfast",severity="warning"}', values: '1x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="HoldfastHealthWarning",alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]
