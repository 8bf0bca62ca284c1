# Like alerts-test.yaml, for the alerts that wait for days. Evaluating them every 5 s would take many minutes.
rule_files: [alerts.yaml]
evaluation_interval: 30m
tests:
  - name: a cluster has no backup for two days, during which it is down once, and then makes one
    interval: 30m
    input_series:
      - {series: 'ringhold_backup_needed{job="db", instance="a"}', values: 1x40 _ 0x60}
      - {series: 'ringhold_backup_needed{job="db", instance="b"}', values: 0x40 _ 1x60}
      - {series: 'ringhold_last_backup_timestamp_seconds{job="db", instance="a"}', values: 0x99 180000x2}
      - {series: 'ringhold_last_backup_timestamp_seconds{job="db", instance="b"}', values: 0x102}
    promql_expr_test:
      - eval_time: 47h
        expr: &firing count by (alertname, job, day) (ALERTS{alertstate="firing"})
      - eval_time: 49h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdBackupMissing", job="db"}', value: 1}
      - {eval_time: 50h, expr: *firing}

  - name: a development cluster has no backup, and a standby has one from when it was the source
    interval: 30m
    input_series:
      - {series: 'ringhold_backup_needed{job="dev", instance="a"}', values: 0x100}
      - {series: 'ringhold_last_backup_timestamp_seconds{job="dev", instance="a"}', values: 0x100}
      - {series: 'ringhold_backup_needed{job="standby", instance="x"}', values: 0x100}
      - {series: 'ringhold_last_backup_timestamp_seconds{job="standby", instance="x"}', values: 1x100}
      - {series: 'ringhold_standby_point_timestamp_seconds{job="standby", instance="x"}', values: 1+1800x100}
    promql_expr_test:
      - {eval_time: 50h, expr: *firing}

  - name: a token nears its end, through an outage, and is renewed while a node is down
    interval: 30m
    input_series:
      - {series: 'ringhold_expiring_users{job="db", instance="a", day="1970-01-23"}', values: 1x99 _ 1x339 0x2}
      - {series: 'ringhold_expiring_users{job="db", instance="b", day="1970-01-23"}', values: 1x99 _ 1x339}
      - {series: 'ringhold_expiring_users{job="standby", instance="x", day="1970-01-23"}', values: 1x443}
      - {series: 'ringhold_standby_point_timestamp_seconds{job="standby", instance="x"}', values: 1+1800x443}
    promql_expr_test:
      - {eval_time: 8d23h, expr: *firing}
      - eval_time: 9d1h
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdTokenExpiring", job="db", day="1970-01-23"}', value: 1}
      - {eval_time: 9d4h30m, expr: *firing}

  - name: some user always has a token for a week, and one is left to expire at the start of its day
    interval: 30m
    input_series:
      - {series: 'ringhold_expiring_users{job="db", instance="a", day="1970-01-08"}', values: 1x384}
      - {series: 'ringhold_expiring_users{job="db", instance="a", day="1970-01-13"}', values: 0x239 1x240}
    promql_expr_test:
      - {eval_time: 10d, expr: 'count_over_time(ALERTS{alertstate="firing"}[10d])'}
