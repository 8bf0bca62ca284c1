# Alerts for Prometheus. docs/operate/troubleshoot.md has their runbooks, and alerts-test*.yaml test them.
#
# The labels `namespace` and `job` together identify a cluster, and `instance` a node. Outside Kubernetes the first may
# be absent. Scrape every 5 s: with a longer interval, one sample can make a failover look like an outage.
groups:
  - name: ringhold-availability
    interval: 5s
    rules:
      # Selects the targets of clusters that have served requests in the last day, whatever their job is called.
      - record: instance:ringhold_up
        expr: up and on (namespace, job) max_over_time(ringhold_ready[1d]) == 1

      # Also if nodes are running, but all are cut off or can't confirm their access rules.
      - alert: RingholdClusterDown
        expr: group by (namespace, job) (instance:ringhold_up) unless on (namespace, job) ringhold_ready == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} is ready, or Prometheus reaches none."
          runbook: docs/operate/troubleshoot.md#cannot-connect-to-the-cluster

      # Each half alone misleads: a node that is cut off sees no leader, and one that is not scraped reports none.
      - alert: RingholdPartitionsUnavailable
        expr: |
          max by (namespace, job) (ringhold_partitions) - sum by (namespace, job) (ringhold_partitions_led) > 0
          and max by (namespace, job) (ringhold_partitions_leaderless) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader."
          runbook: docs/operate/troubleshoot.md#no-leader-or-no-quorum

      # Not the mistakes of callers, and not NOT_READY and DRAINING, with which each restart sends clients elsewhere.
      # A failover fails a few attempts, which clients repeat. In a quiet cluster these alone would exceed the share.
      - alert: RingholdRequestsFailing
        expr: |
          sum by (namespace, job) (increase(ringhold_request_errors_total{
            reason=~"NO_QUORUM|NO_PEERS|RULES_OUTDATED|TIMED_OUT|IN_DOUBT|INCOMPLETE|UNKNOWN|DISK_FULL|DEDUPE_FULL|NO_HEALTHY_REPLICA"
          }[1m])) > 10
          > 0.01 * sum by (namespace, job) (increase(ringhold_request_duration_seconds_count[1m]))
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} requests to {{ $labels.job }} have failed in the last minute."
          runbook: docs/operate/troubleshoot.md#requests-are-failing

      # A replica is missing during most of a rolling restart, so each start of a node begins the wait again. A node that
      # starts slowly is older than 20 s at its first scrape, and is recognised by its new start time.
      - alert: RingholdUnderReplicated
        expr: |
          (
            max by (namespace, job) (ringhold_partitions_under_replicated) > 0
            or max by (namespace, job) (ringhold_system_group_under_replicated) > 0
          )
          unless on (namespace, job) (
            time() - process_start_time_seconds < 20
            or process_start_time_seconds > max_over_time(process_start_time_seconds[5m] offset 20s)
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "At least {{ $value }} partitions of {{ $labels.job }}, or its system group, have too few working replicas."
          runbook: docs/operate/troubleshoot.md#partitions-are-under-replicated

      - alert: RingholdNodeDown
        expr: instance:ringhold_up == 0 or ringhold_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down or not ready."
          runbook: docs/operate/troubleshoot.md#a-node-is-down-or-keeps-crashing

      # Kubernetes kills the pod when its grace period ends. Until then the Service of the peers keeps it as a target.
      - alert: RingholdDecommissionRefused
        expr: ringhold_decommission_refused == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} was scaled away and will be killed, but the replication factor needs it."
          runbook: docs/operate/troubleshoot.md#a-scale-down-is-refused

      # Only the leader of the system group reports it, so the sum goes on when another node takes over.
      - alert: RingholdHealingBlocked
        expr: sum by (namespace, job) (ringhold_healing_blocked_nodes) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} can't rebuild the replicas of {{ $value }} dead nodes."
          runbook: docs/operate/troubleshoot.md#healing-is-blocked

      # A copy that repeats has no series between two attempts.
      - alert: RingholdCopyStalled
        expr: max_over_time(ringhold_copy_stalled[45s]) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The transfer of partition {{ $labels.partition }} to {{ $labels.instance }} is stalled: {{ $labels.reason }}."
          runbook: docs/operate/troubleshoot.md#a-snapshot-transfer-is-stalled

      - alert: RingholdTransactionsStuck
        expr: sum by (namespace, job) (ringhold_transaction_parts_overdue) > 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} parts of transactions in {{ $labels.job }} keep their keys locked."
          runbook: docs/operate/troubleshoot.md#lock-contention-and-stuck-transactions

      - alert: RingholdDiskFull
        expr: ringhold_disk_full == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has only its reserve of disk space left, and stores no new data."
          runbook: docs/operate/troubleshoot.md#a-disk-is-full

  - name: ringhold-nodes
    interval: 30s
    rules:
      - alert: RingholdNodeRestarting
        expr: changes(process_start_time_seconds[15m]) > 2 and instance:ringhold_up
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 15 minutes."
          runbook: docs/operate/troubleshoot.md#a-node-is-down-or-keeps-crashing

      - alert: RingholdPeerUnreachable
        expr: ringhold_peers_unreachable > 0 unless on (namespace, job) (instance:ringhold_up == 0 or ringhold_ready == 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to {{ $value }} other nodes."
          runbook: docs/operate/troubleshoot.md#network-problems-and-frequent-elections

      # A rolling restart moves each leadership two or three times.
      - alert: RingholdLeadersUnstable
        expr: |
          sum by (namespace, job) (increase(ringhold_leader_changes_total[15m]))
          / max by (namespace, job) (ringhold_partitions > 0) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The partitions of {{ $labels.job }} have had {{ $value | humanize }} leaders each in 15 minutes."
          runbook: docs/operate/troubleshoot.md#network-problems-and-frequent-elections

      # The node tries to lead again after each pause. The range bridges these attempts, and one pause alone is too short.
      - alert: RingholdLinkSlow
        expr: max_over_time(ringhold_leadership_blocked{reason="link slow"}[5m]) == 1
        for: 7m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} repeatedly lacks the bandwidth to lead."
          runbook: docs/operate/troubleshoot.md#network-problems-and-frequent-elections

      - alert: RingholdOverloaded
        expr: |
          sum without (reason) (rate(ringhold_request_errors_total{reason="OVERLOADED"}[5m]))
          / sum without (method) (rate(ringhold_request_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanizePercentage }} of its requests because of load."
          runbook: docs/operate/troubleshoot.md#overload

      - alert: RingholdCommitsSlow
        expr: histogram_quantile(0.99, rate(ringhold_commit_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 of commits on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: docs/operate/troubleshoot.md#slow-requests-and-high-latency

      # A sync that never ends is in no histogram.
      - alert: RingholdDiskSlow
        expr: |
          histogram_quantile(0.99, rate(ringhold_sync_duration_seconds_bucket[5m])) > 0.5
          or ringhold_sync_running_seconds > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }}."
          runbook: docs/operate/troubleshoot.md#a-disk-is-slow-or-hangs

      # The verdict of the node itself, which compares its syncs with those of its peers.
      - alert: RingholdDiskFailing
        expr: sum without (reason) (ringhold_leadership_blocked{reason=~"disk slow|disk stalled"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs, or is far slower than the other nodes' disks."
          runbook: docs/operate/troubleshoot.md#a-disk-is-slow-or-hangs

      - alert: RingholdDiskFillingUp
        expr: (ringhold_disk_free_bytes + ringhold_disk_reusable_bytes) / ringhold_disk_size_bytes < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left."
          runbook: docs/operate/troubleshoot.md#a-disk-is-full

      # The range bridges the time until a new leader of the system group has made its first forecast.
      - alert: RingholdNoRoomToHeal
        expr: max by (namespace, job) (max_over_time(ringhold_no_room_to_heal[2m])) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} lacks the disk space to heal the loss of a host."
          runbook: docs/operate/troubleshoot.md#healing-is-blocked

      - alert: RingholdMemoryOverBudget
        expr: ringhold_memory_resident_bytes / ringhold_memory_budget_bytes > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory budget."
          runbook: docs/operate/troubleshoot.md#high-memory-usage

      - alert: RingholdReplicasDiffer
        expr: max by (namespace, job, partition, replica, keys) (ringhold_replica_differs) > 0
        labels: {severity: critical}
        annotations:
          summary: "Partition {{ $labels.partition }} differs on {{ $labels.replica }} in {{ $labels.keys }}."
          runbook: docs/operate/troubleshoot.md#replicas-differ

      - alert: RingholdReplicasNotCompared
        expr: ringhold_replica_comparison_failing_seconds > 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has failed to compare a replica for {{ $value | humanizeDuration }}."
          runbook: docs/operate/troubleshoot.md#verify-data-integrity-with-a-scrub

      - alert: RingholdDataDamaged
        expr: increase(ringhold_scrub_damage_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A scrub has found damaged data on {{ $labels.instance }}."
          runbook: docs/operate/troubleshoot.md#data-corruption

      # A cluster that has become a standby still knows its last backup. The range bridges a change of the leader.
      - alert: RingholdBackupOverdue
        expr: |
          time() - max by (namespace, job) (ringhold_last_backup_timestamp_seconds != 0) > 2 * 24 * 3600
          unless on (namespace, job) max_over_time(ringhold_standby_point_timestamp_seconds[10m]) != 0
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old."
          runbook: docs/operate/troubleshoot.md#a-backup-is-overdue-or-was-interrupted

      # The range keeps a restart or an outage from beginning the wait again.
      - alert: RingholdBackupMissing
        expr: |
          max by (namespace, job) (max_over_time(ringhold_backup_needed[1h])) == 1
          unless on (namespace, job) ringhold_last_backup_timestamp_seconds != 0
        for: 2d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has held records for two days, and has never completed a backup."
          runbook: docs/operate/troubleshoot.md#a-backup-is-overdue-or-was-interrupted

      # The wait is in the threshold, because `for` would begin again whenever the system group changes its leader.
      - alert: RingholdContinuousBackupLagging
        expr: time() - max by (namespace, job) (ringhold_last_point_timestamp_seconds != 0) > 300
        labels: {severity: warning}
        annotations:
          summary: "The last restore point of {{ $labels.job }} is {{ $value | humanizeDuration }} old."
          runbook: docs/operate/troubleshoot.md#the-continuous-backup-is-lagging

      - alert: RingholdStandbyLagging
        expr: time() - max by (namespace, job) (ringhold_standby_point_timestamp_seconds != 0) > 300
        labels: {severity: warning}
        annotations:
          summary: "The standby {{ $labels.job }} is {{ $value | humanizeDuration }} behind its source."
          runbook: docs/operate/troubleshoot.md#a-standby-is-lagging

      # A standby that has a whole point refuses writes too, and is healthy.
      - alert: RingholdFrozenOrIncomplete
        expr: |
          sum by (namespace, job) (ringhold_read_only_partitions) > 0
          unless on (namespace, job) ringhold_standby_point_timestamp_seconds != 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is frozen or an incomplete standby: {{ $value }} partitions refuse writes."
          runbook: docs/operate/troubleshoot.md#the-cluster-is-read-only

      - alert: RingholdRestoreUnfinished
        expr: sum by (namespace, job) (ringhold_unfinished_restores) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A restore of {{ $labels.job }} has been unfinished for an hour."
          runbook: docs/operate/troubleshoot.md#a-restore-is-unfinished

      - alert: RingholdQuotaNearlyUsed
        expr: max by (namespace, job, prefix) (ringhold_quota_used_bytes / (ringhold_quota_bytes > 0)) >= 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The prefix '{{ $labels.prefix }}' of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota."
          runbook: docs/operate/troubleshoot.md#a-quota-is-nearly-used-up

      - alert: RingholdOutcomesNearlyFull
        expr: ringhold_outcomes_fullest_ratio >= 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A partition led by {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its table of outcomes."
          runbook: docs/operate/troubleshoot.md#a-table-of-outcomes-is-nearly-full

      - alert: RingholdScrubOverdue
        expr: ringhold_scrub_age_seconds > 7 * 24 * 3600
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has completed no scrub for {{ $value | humanizeDuration }}."
          runbook: docs/operate/troubleshoot.md#verify-data-integrity-with-a-scrub

      - alert: RingholdCertificateExpiring
        expr: ringhold_certificate_expires_in_seconds < 30 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }}, or its CA, expires in {{ $value | humanizeDuration }}."
          runbook: docs/operate/troubleshoot.md#expiring-certificate-or-wrong-cluster-secret

      # A day gets its series 23 days before its end, so the alert fires about two weeks ahead. A token that is made for a
      # week or less never completes the wait. The range bridges an outage. A standby has the tokens of its source.
      - alert: RingholdTokenExpiring
        expr: |
          min by (namespace, job, day) (last_over_time(ringhold_expiring_users[1h])) > 0
          unless on (namespace, job) ringhold_standby_point_timestamp_seconds != 0
        for: 9d
        labels: {severity: warning}
        annotations:
          summary: "The last token of {{ $value }} users of {{ $labels.job }} expires on {{ $labels.day }}."
          runbook: docs/operate/troubleshoot.md#a-token-is-about-to-expire

      - alert: RingholdWrongClusterSecret
        expr: rate(ringhold_peers_not_authenticated_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A peer is connecting to {{ $labels.instance }} without the cluster secret."
          runbook: docs/operate/troubleshoot.md#expiring-certificate-or-wrong-cluster-secret
