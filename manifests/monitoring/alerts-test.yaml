# Tests of alerts.yaml: `promtool test rules manifests/monitoring/alerts-test.yaml`.
# Each check lists all alerts that fire at its time, so it also shows that no other one does.
rule_files: [alerts.yaml]
evaluation_interval: 5s
tests:
  - name: all nodes stop, and another job is down
    interval: 5s
    input_series:
      - {series: 'up{job="db", instance="a"}', values: 1 1 0x40}
      - {series: 'ringhold_ready{job="db", instance="a"}', values: 1 1 stale}
      - {series: 'up{job="other", instance="x"}', values: 0x42}
    promql_expr_test:
      - eval_time: 15s
        expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
      - eval_time: 20s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdClusterDown"}', value: 1}
      - eval_time: 135s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdClusterDown"}', value: 1}
          - {labels: '{alertname="RingholdNodeDown", instance="a"}', value: 1}

  - name: all nodes refuse requests for a moment, and then while the system group has no quorum
    interval: 5s
    input_series:
      - {series: 'up{job="db", instance="a"}', values: 1x20}
      - {series: 'up{job="db", instance="b"}', values: 1x20}
      - {series: 'ringhold_ready{job="db", instance="a"}', values: 1 0 0 1 1 0x5 1x9}
      - {series: 'ringhold_ready{job="db", instance="b"}', values: 1 0 0 1 1 0x5 1x9}
    promql_expr_test:
      - {eval_time: 10s, expr: *firing}
      - {eval_time: 30s, expr: *firing}
      - eval_time: 35s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdClusterDown"}', value: 1}
      - {eval_time: 1m, expr: *firing}

  - name: one node is cut off, and is still scraped
    interval: 5s
    input_series:
      - {series: 'up{job="db", instance="a"}', values: 1x30}
      - {series: 'up{job="db", instance="b"}', values: 1x30}
      - {series: 'ringhold_ready{job="db", instance="a"}', values: 1x30}
      - {series: 'ringhold_ready{job="db", instance="b"}', values: 1 0x29}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing}
      - eval_time: 125s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdNodeDown", instance="b"}', value: 1}

  - name: a new cluster waits for its nodes
    interval: 5s
    input_series:
      - {series: 'up{job="db", instance="a"}', values: 1x40}
      - {series: 'ringhold_ready{job="db", instance="a"}', values: 0x40}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - eval_time: 2m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdNodeDown", instance="a"}', value: 1}

  - name: one pod is refused until the StatefulSet is scaled up, and another only for a moment
    interval: 30s
    input_series:
      - {series: 'ringhold_decommission_refused{job="db", instance="a"}', values: 1x5 0x3}
      - {series: 'ringhold_decommission_refused{job="db", instance="b"}', values: 1 1 0x7}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - eval_time: 2m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdDecommissionRefused", instance="a"}', value: 1}
      - {eval_time: 4m, expr: *firing}

  - name: healing is blocked, and another node leads the system group meanwhile
    interval: 5s
    input_series:
      - {series: 'ringhold_healing_blocked_nodes{job="db", instance="a", reason="NO_ROOM"}', values: 1x5 0x20}
      - {series: 'ringhold_healing_blocked_nodes{job="db", instance="b", reason="NO_ROOM"}', values: 0x5 1x10 0x9}
    promql_expr_test:
      - {eval_time: 55s, expr: *firing}
      - eval_time: 1m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdHealingBlocked"}', value: 1}
      - {eval_time: 100s, expr: *firing}

  - name: there is no room to heal, and a new leader of the system group takes a minute to notice
    interval: 1m
    input_series:
      - {series: 'ringhold_no_room_to_heal{job="db", instance="a"}', values: 1x5 0x15}
      - {series: 'ringhold_no_room_to_heal{job="db", instance="b"}', values: 0x6 1x9 0x4}
    promql_expr_test:
      - {eval_time: 14m, expr: *firing}
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdNoRoomToHeal"}', value: 1}
      - {eval_time: 19m, expr: *firing}

  - name: one link is too slow twice, and another only once
    interval: 30s
    input_series:
      - {series: 'ringhold_leadership_blocked{job="db", instance="a", reason="link slow"}', values: 1x2 0 1x4 0x12}
      - {series: 'ringhold_leadership_blocked{job="db", instance="b", reason="link slow"}', values: 1x2 0x18}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing}
      - eval_time: 7m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdLinkSlow", instance="a"}', value: 1}
      - {eval_time: 10m, expr: *firing}

  - name: one copy repeats until it completes, and another is stalled for a moment
    interval: 5s
    input_series:
      - {series: 'ringhold_copy_stalled{job="db", instance="a", partition="3", reason="REPEATING"}', values: 1x5 stale 1x8 stale}
      - {series: 'ringhold_copy_stalled{job="db", instance="b", partition="4", reason="NO_DATA"}', values: 1 1 stale}
    promql_expr_test:
      - {eval_time: 55s, expr: *firing}
      - eval_time: 1m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdCopyStalled", instance="a"}', value: 1}
      - {eval_time: 130s, expr: *firing}
    alert_rule_test:
      - eval_time: 1m
        alertname: RingholdCopyStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: db, instance: a, partition: "3", reason: REPEATING}
            exp_annotations:
              summary: "The transfer of partition 3 to a is stalled: REPEATING."
              runbook: docs/operate/troubleshoot.md#a-snapshot-transfer-is-stalled

  - name: a failover, and then an outage
    interval: 5s
    input_series:
      - {series: 'ringhold_partitions{job="db", instance="a"}', values: 8x12}
      - {series: 'ringhold_partitions_led{job="db", instance="a"}', values: 8 5 5 8 8 0 0 0 8}
      - {series: 'ringhold_partitions_leaderless{job="db", instance="a"}', values: 0 3 3 0 0 8 8 8 0}
    promql_expr_test:
      - {eval_time: 10s, expr: *firing}
      - {eval_time: 15s, expr: *firing}
      - eval_time: 35s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdPartitionsUnavailable"}', value: 1}
      - {eval_time: 40s, expr: *firing}

  - name: a node is not scraped, and later one is cut off
    interval: 5s
    input_series:
      - {series: 'ringhold_partitions{job="db", instance="a"}', values: 8x12}
      - {series: 'ringhold_partitions_led{job="db", instance="a"}', values: 4x5 8x6}
      - {series: 'ringhold_partitions_leaderless{job="db", instance="b"}', values: 0x5 8x6}
    promql_expr_test:
      - {eval_time: 25s, expr: *firing}
      - {eval_time: 55s, expr: *firing}

  - name: mistakes of callers and restarts, and then failures
    interval: 5s
    input_series:
      - {series: 'ringhold_request_duration_seconds_count{job="db", instance="a"}', values: 0+50x40}
      - {series: 'ringhold_request_errors_total{job="db", instance="a", reason="KEY_NOT_FOUND"}', values: 0+50x40}
      - {series: 'ringhold_request_errors_total{job="db", instance="a", reason="DRAINING"}', values: 0+50x40}
      - {series: 'ringhold_request_errors_total{job="db", instance="a", reason="NO_PEERS"}', values: 0x12 30x27}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - eval_time: 80s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdRequestsFailing"}', value: 1}
      - {eval_time: 150s, expr: *firing}

  - name: a few attempts fail in a quiet cluster, and a small share in a busy one
    interval: 5s
    input_series:
      - {series: 'ringhold_request_duration_seconds_count{job="db", instance="a"}', values: 0+1x15 15+5000x20}
      - {series: 'ringhold_request_errors_total{job="db", instance="a", reason="NO_QUORUM"}', values: 0 0 3x17 30x16}
    promql_expr_test:
      - {eval_time: 30s, expr: *firing}
      - {eval_time: 2m, expr: *firing}

  - name: a rolling restart, whose last node does not catch up
    interval: 30s
    input_series:
      - {series: 'ringhold_partitions_under_replicated{job="db", instance="a"}', values: 8x16}
      - {series: 'process_start_time_seconds{job="db", instance="a"}', values: -1000x2 90x13}
      - {series: 'process_start_time_seconds{job="db", instance="b"}', values: -1000x5 180x10}
    promql_expr_test:
      - {eval_time: 170s, expr: *firing}
      - {eval_time: 5m, expr: *firing}
      - eval_time: 330s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdUnderReplicated"}', value: 1}

  - name: the same with nodes that are first scraped 30 s after their start
    interval: 30s
    input_series:
      - {series: 'ringhold_partitions_under_replicated{job="db", instance="c"}', values: 8x16}
      - {series: 'process_start_time_seconds{job="db", instance="a"}', values: -1000 stale _ 60x13}
      - {series: 'process_start_time_seconds{job="db", instance="b"}', values: -1000x3 stale _ 150x10}
    promql_expr_test:
      - {eval_time: 170s, expr: *firing}
      - {eval_time: 5m, expr: *firing}
      - eval_time: 330s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdUnderReplicated"}', value: 1}

  - name: a voter of the system group is stuck, while all partitions have their replicas
    interval: 30s
    input_series:
      - {series: 'ringhold_partitions_under_replicated{job="db", instance="a"}', values: 0x16}
      - {series: 'ringhold_system_group_under_replicated{job="db", instance="a"}', values: 0 1x15}
      - {series: 'process_start_time_seconds{job="db", instance="a"}', values: -1000x16}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing}
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdUnderReplicated"}', value: 1}

  - name: a disk fills up
    interval: 1m
    input_series:
      - {series: 'ringhold_disk_size_bytes{job="db", instance="a"}', values: 100x20}
      - {series: 'ringhold_disk_free_bytes{job="db", instance="a"}', values: 5x20}
      - {series: 'ringhold_disk_reusable_bytes{job="db", instance="a"}', values: 20 5x19}
      - {series: 'ringhold_disk_full{job="db", instance="a"}', values: 0x17 1x2}
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - eval_time: 17m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdDiskFillingUp", instance="a"}', value: 1}
      - eval_time: 19m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdDiskFillingUp", instance="a"}', value: 1}
          - {labels: '{alertname="RingholdDiskFull", instance="a"}', value: 1}

  - name: a node and another program restart
    interval: 1m
    input_series:
      - {series: 'up{job="db", instance="a"}', values: 1x5}
      - {series: 'ringhold_ready{job="db", instance="a"}', values: 1x5}
      - {series: 'process_start_time_seconds{job="db", instance="a"}', values: 0 50 110 110 230}
      - {series: 'process_start_time_seconds{job="other", instance="x"}', values: 0+60x5}
    promql_expr_test:
      - {eval_time: 3m, expr: *firing}
      - eval_time: 270s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdNodeRestarting", instance="a"}', value: 1}

  - name: a peer is unreachable, at first because it is down
    interval: 1m
    input_series:
      - {series: 'up{job="db", instance="b"}', values: 0x6 1x8}
      - {series: 'ringhold_ready{job="db", instance="a"}', values: 1x15}
      - {series: 'ringhold_peers_unreachable{job="db", instance="a"}', values: 1x15}
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdNodeDown", instance="b"}', value: 1}
      - {eval_time: 11m, expr: *firing}
      - eval_time: 13m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdPeerUnreachable", instance="a"}', value: 1}

  - name: leaders change in a restart, and then all the time
    interval: 1m
    input_series:
      - {series: 'ringhold_partitions{job="db", instance="a"}', values: 8x30}
      - {series: 'ringhold_leader_changes_total{job="db", instance="a"}', values: 0 24x14 24+40x15}
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdLeadersUnstable"}', value: 1}

  - name: a node is overloaded
    interval: 1m
    input_series:
      - {series: 'ringhold_request_duration_seconds_count{job="db", instance="a"}', values: 0+1000x10}
      - {series: 'ringhold_request_errors_total{job="db", instance="a", reason="OVERLOADED"}', values: 0+100x10}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - eval_time: 7m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdOverloaded", instance="a"}', value: 1}

  - name: syncs and commits are slow on one node, and hang on another
    interval: 1m
    input_series:
      - {series: 'ringhold_sync_duration_seconds_bucket{job="db", instance="a", le="1.0"}', values: 0+90x12}
      - {series: 'ringhold_sync_duration_seconds_bucket{job="db", instance="a", le="2.5"}', values: 0+100x12}
      - {series: 'ringhold_sync_duration_seconds_bucket{job="db", instance="a", le="+Inf"}', values: 0+100x12}
      - {series: 'ringhold_commit_duration_seconds_bucket{job="db", instance="a", le="1.0"}', values: 0+90x12}
      - {series: 'ringhold_commit_duration_seconds_bucket{job="db", instance="a", le="2.5"}', values: 0+100x12}
      - {series: 'ringhold_commit_duration_seconds_bucket{job="db", instance="a", le="+Inf"}', values: 0+100x12}
      - {series: 'ringhold_sync_running_seconds{job="db", instance="b"}', values: 0+60x12}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdCommitsSlow", instance="a"}', value: 1}
          - {labels: '{alertname="RingholdDiskSlow", instance="a"}', value: 1}
          - {labels: '{alertname="RingholdDiskSlow", instance="b"}', value: 1}

  - name: a disk is slow and then stalled, while another node stops
    interval: 1m
    input_series:
      - {series: 'ringhold_leadership_blocked{job="db", instance="a", reason="disk slow"}', values: 0 1 1 0 0}
      - {series: 'ringhold_leadership_blocked{job="db", instance="a", reason="disk stalled"}', values: 0 0 0 1 1}
      - {series: 'ringhold_leadership_blocked{job="db", instance="b", reason="draining"}', values: 1x4}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdDiskFailing", instance="a"}', value: 1}

  - name: two nodes report the same differing replica
    interval: 1m
    input_series:
      - {series: 'ringhold_replica_differs{job="db", instance="a", partition="3", replica="b", keys="key k"}', values: 1x2}
      - {series: 'ringhold_replica_differs{job="db", instance="b", partition="3", replica="b", keys="key k"}', values: 1x2}
    promql_expr_test:
      - eval_time: 1m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdReplicasDiffer"}', value: 1}
    alert_rule_test:
      - eval_time: 1m
        alertname: RingholdReplicasDiffer
        exp_alerts:
          - exp_labels: {severity: critical, job: db, partition: "3", replica: b, keys: key k}
            exp_annotations:
              summary: Partition 3 differs on b in key k.
              runbook: docs/operate/troubleshoot.md#replicas-differ

  - name: comparisons keep failing on one node, and failed briefly on another
    interval: 1m
    input_series:
      - {series: 'ringhold_replica_comparison_failing_seconds{job="db", instance="a"}', values: 86400 90000 0}
      - {series: 'ringhold_replica_comparison_failing_seconds{job="db", instance="b"}', values: 45x2}
    promql_expr_test:
      - {eval_time: 30s, expr: *firing}
      - eval_time: 1m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdReplicasNotCompared", instance="a"}', value: 1}
      - {eval_time: 2m, expr: *firing}

  - name: a node needs attention
    interval: 1m
    input_series:
      - {series: 'ringhold_memory_budget_bytes{job="db", instance="a"}', values: 100x12}
      - {series: 'ringhold_memory_resident_bytes{job="db", instance="a"}', values: 99 101x11}
      - {series: 'ringhold_scrub_damage_total{job="db", instance="a"}', values: 0 1x11}
      - {series: 'ringhold_scrub_age_seconds{job="db", instance="a"}', values: 604800+60x12}
      - {series: 'ringhold_certificate_expires_in_seconds{job="db", instance="a"}', values: 2592000-60x12}
      - {series: 'ringhold_peers_not_authenticated_total{job="db", instance="a"}', values: 0+5x12}
    promql_expr_test:
      - {eval_time: 30s, expr: *firing}
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdMemoryOverBudget", instance="a"}', value: 1}
          - {labels: '{alertname="RingholdDataDamaged", instance="a"}', value: 1}
          - {labels: '{alertname="RingholdScrubOverdue", instance="a"}', value: 1}
          - {labels: '{alertname="RingholdCertificateExpiring", instance="a"}', value: 1}
          - {labels: '{alertname="RingholdWrongClusterSecret", instance="a"}', value: 1}

  - name: one cluster stops making backups, and another never had one
    interval: 1m
    input_series:
      - {series: 'ringhold_last_backup_timestamp_seconds{job="db", instance="a"}', values: -172700x3}
      - {series: 'ringhold_last_backup_timestamp_seconds{job="other", instance="x"}', values: 0x3}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdBackupOverdue"}', value: 1}

  - name: an archiver pauses while the leader changes, another is stopped for good, and a third keeps up
    interval: 1m
    input_series:
      - {series: 'ringhold_last_point_timestamp_seconds{job="db", instance="a"}', values: 1x4 0x4}
      - {series: 'ringhold_last_point_timestamp_seconds{job="db", instance="b"}', values: 0x4 1 1 410 470}
      - {series: 'ringhold_last_point_timestamp_seconds{job="stopped", instance="x"}', values: 1 0x8}
      - {series: 'ringhold_last_point_timestamp_seconds{job="other", instance="y"}', values: 1+60x8}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdContinuousBackupLagging"}', value: 1}
      - {eval_time: 8m, expr: *firing}

  - name: a standby falls behind, and is promoted
    interval: 1m
    input_series:
      - {series: 'ringhold_standby_point_timestamp_seconds{job="db", instance="a"}', values: 1x17 0 0}
      - {series: 'ringhold_read_only_partitions{job="db", instance="a"}', values: 8x17 0 0}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - eval_time: 17m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdStandbyLagging"}', value: 1}
      - {eval_time: 19m, expr: *firing}

  - name: one cluster refuses writes without a whole point, and a healthy standby has the same job in another namespace
    interval: 1m
    input_series:
      - {series: 'ringhold_read_only_partitions{namespace="old", job="db", instance="a"}', values: 8x16 0 0}
      - {series: 'ringhold_standby_point_timestamp_seconds{namespace="old", job="db", instance="a"}', values: 0x18}
      - {series: 'ringhold_read_only_partitions{namespace="new", job="db", instance="x"}', values: 8x18}
      - {series: 'ringhold_standby_point_timestamp_seconds{namespace="new", job="db", instance="x"}', values: 0x18}
      - {series: 'ringhold_standby_point_timestamp_seconds{namespace="new", job="db", instance="y"}', values: 1+60x18}
    promql_expr_test:
      - {eval_time: 14m, expr: *firing}
      - eval_time: 16m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdFrozenOrIncomplete"}', value: 1}
      - {eval_time: 18m, expr: *firing}

  - name: one prefix nears its quota, one has room, and one must not grow at all
    interval: 1m
    input_series:
      - {series: 'ringhold_quota_bytes{job="db", instance="a", prefix="a/"}', values: 100x4}
      - {series: 'ringhold_quota_used_bytes{job="db", instance="a", prefix="a/"}', values: 80+5x4}
      - {series: 'ringhold_quota_bytes{job="db", instance="a", prefix="b/"}', values: 100x4}
      - {series: 'ringhold_quota_used_bytes{job="db", instance="a", prefix="b/"}', values: 50x4}
      - {series: 'ringhold_quota_bytes{job="db", instance="a", prefix="c/"}', values: 0x4}
      - {series: 'ringhold_quota_used_bytes{job="db", instance="a", prefix="c/"}', values: 50x4}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing}
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdQuotaNearlyUsed"}', value: 1}

  - name: a hot key fills a table of outcomes
    interval: 1m
    input_series:
      - {series: 'ringhold_outcomes_fullest_ratio{job="db", instance="a"}', values: 0.3+0.1x4}
      - {series: 'ringhold_outcomes_fullest_ratio{job="db", instance="b"}', values: 0.43x4}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdOutcomesNearlyFull", instance="a"}', value: 1}

  - name: a restore does not end
    interval: 1m
    input_series:
      - {series: 'ringhold_unfinished_restores{job="db", instance="a"}', values: 1x62}
    promql_expr_test:
      - {eval_time: 59m, expr: *firing}
      - eval_time: 61m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdRestoreUnfinished"}', value: 1}

  - name: parts of transactions are overdue, in one cluster only for a moment
    interval: 5s
    input_series:
      - {series: 'ringhold_transaction_parts_overdue{job="db", instance="a"}', values: 0 2 0 0 0 0}
      - {series: 'ringhold_transaction_parts_overdue{job="db", instance="b"}', values: 0 0 2 2 2 0}
      - {series: 'ringhold_transaction_parts_overdue{job="other", instance="x"}', values: 0 1 1 0 0 0}
    promql_expr_test:
      - {eval_time: 10s, expr: *firing}
      - eval_time: 15s
        expr: *firing
        exp_samples:
          - {labels: '{alertname="RingholdTransactionsStuck"}', value: 1}
      - {eval_time: 25s, expr: *firing}
