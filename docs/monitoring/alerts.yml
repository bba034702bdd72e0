# Alert rules for Prometheus; docs/operations/monitoring.md says how to use them.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastHealthCritical
        expr: 'max by (job, code) (holdfast_health_findings{severity="critical"}) > 0'
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: 'health finding {{ $labels.code }}'
          description: '`holdfast status` shows the details and the fix.'
      - alert: HoldfastHealthWarning
        expr: 'max by (job, code) (holdfast_health_findings{severity="warning"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'health finding {{ $labels.code }}'
          description: '`holdfast status` shows the details and the fix.'
      - alert: HoldfastNodeUnreachable
        expr: 'up{job="holdfast"} == 0'
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: 'Check the machine; its clients have failed over.'
      - alert: HoldfastNoLeader
        expr: 'sum by (job) (holdfast_leads) == 0'
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: 'the cluster has no leader: no file can be opened'
          description: 'A quorum of nodes must run and reach each other: docs/operations/trouble.md.'
      - alert: HoldfastNotServing
        expr: 'holdfast_lease_valid == 0'
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} serves no client'
          description: '`holdfast status` on that node shows the reason.'
      - alert: HoldfastShareHangs
        expr: 'smb_share_oldest_call_seconds > 10'
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: 'the file system of {{ $labels.share }} has not answered {{ $labels.instance }} for {{ $value }} s'
          description: 'Check its mount and its servers.'
      - alert: HoldfastHandlesAway
        expr: 'max by (job) (holdfast_handles_away) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} handles wait for disconnected clients'
          description: '`holdfast handles` lists them; other clients may be refused meanwhile.'
      - alert: HoldfastBehind
        expr: '(max by (job) (holdfast_applied_index offset 1m)) - on (job) group_right holdfast_applied_index > 0'
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} lacks {{ $value }} entries that others had a minute ago'
          description: 'It is isolated, or its disk or CPU is too slow: `holdfast status --all`.'
      - alert: HoldfastSlowCommits
        expr: 'histogram_quantile(0.99, sum by (instance, le) (rate(holdfast_commit_seconds_bucket[5m]))) > 0.1'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'one commit in a hundred takes {{ $value }} s at {{ $labels.instance }}'
          description: '`holdfast doctor` measures the disks and the clocks.'
      - alert: HoldfastLeaderChanges
        expr: 'increase(holdfast_leader_changes_total[10m]) > 5'
        labels: { severity: warning }
        annotations:
          summary: 'the leader has changed {{ $value | printf "%.0f" }} times in ten minutes'
          description: 'Check the network between the nodes.'
      - alert: HoldfastLogonsRefused
        expr: 'sum by (instance) (rate(smb_logon_failures_total[5m])) > 1'
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} logons are refused each second at {{ $labels.instance }}'
          description: 'Its log messages name clients and reasons.'
      - alert: HoldfastRecordsLost
        expr: 'increase(holdfast_audit_lost_total[1h]) + increase(holdfast_log_lines_lost_total[1h]) > 0'
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} could not write all of its audit log or log messages'
          description: 'Check its disk.'
