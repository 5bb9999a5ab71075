# Alerts for Prometheus, which scrapes the HTTP port of each node. Each cluster is a job of
# its own, whose name begins with baton:
#
#   rule_files: [alerts.yaml]
#   scrape_configs:
#     - job_name: baton
#       static_configs: [{ targets: ['n1:7402', 'n2:7402', 'n3:7402'] }]
#
# With the Helm chart, set metrics.podMonitor.enabled, which names the job in that way.
#
# All cells of a cluster belong to the same job. Once there are several, the metrics have the label "cell".
groups:
  - name: baton
    rules:
      - alert: BatonNodeIsDown
        expr: up{job=~"baton.*"} == 0
        for: 1m
        annotations: { summary: "{{ $labels.instance }} does not answer. Start it again, or a new node if its machine is lost; baton status shows how the others are." }
      - alert: BatonVoterIsLost # also where Prometheus no longer knows the node, for example a pod without a machine
        expr: min by (job, cell) (sum by (job, cell, instance) (baton_raft_voters{state=~"lost|missing"})) > 0
        for: 3m
        annotations: { summary: "{{ $value }} of the votes are lost, and the cluster may not survive the next loss: baton status says which, and what to do." }
      - alert: BatonNodeIsNotReady
        expr: baton_ready == 0
        for: 1m
        annotations: { summary: "{{ $labels.instance }} cannot do its part: /readyz says why, and baton status." }
      - alert: BatonHasNoLeader # a node that is ready hears the leader
        expr: count by (job) (up{job=~"baton.*"}) unless sum by (job) (baton_raft_leader) + sum by (job) (baton_ready) > 0
        for: 30s
        annotations: { summary: "Nothing can be written: baton status says why. Start lost nodes again on their data; if that is gone, see baton recover --help." }
      - alert: BatonCellHasNoLeader # reported by the leaders of the other cells
        expr: max by (job, other) (baton_cell_unreachable) > 0
        for: 30s
        annotations: { summary: "Cell {{ $labels.other }} has no leader, or is cut off, so its sessions are not served: baton status says why." }
      - alert: BatonHandoffIsStuck
        expr: max by (job, cell) (baton_cell_handoff_stuck) > 0
        for: 5m
        annotations: { summary: "Slots do not move out of cell {{ $labels.cell }}: for the obstacle, run baton cells." }
      - alert: BatonLeaderChanges
        expr: max by (job, cell) (delta(baton_raft_term[15m])) > 8
        annotations: { summary: "There were {{ printf \"%.0f\" $value }} elections in 15 minutes, and writes waited for each. Look at processors, disks and the network; on busy machines, start the nodes with --profile wan." }
      - alert: BatonIsOverloaded
        expr: sum by (job, cell, bottleneck) (rate(baton_calls_shed_total[1m])) > 0
        for: 5m
        annotations: { summary: "Calls are refused, because they would wait too long for: {{ $labels.bottleneck }}. Add capacity there; baton top shows which methods take the time." }
      - alert: BatonIsFull
        expr: max by (job, cell) (baton_redis_budget_bytes{what="used"}) / max by (job, cell) (baton_redis_budget_bytes{what="limit"}) > 0.8
        annotations: { summary: "Over 80 % of the Redis budget is used. Past it Redis keys are refused: see baton settings set --help." }
      - alert: BatonDiskBudgetIsFull
        expr: max by (job, cell) (baton_disk_budget_bytes{what="used"}) / max by (job, cell) (baton_disk_budget_bytes{what="limit"}) > 0.8
        annotations: { summary: "Over 80 % of the disk budget is used. Past it writes are refused: see baton settings set --help." }
      - alert: BatonKeysAreFull
        expr: max by (job, cell, prefix) (baton_key_quota_bytes{what="used"}) / max by (job, cell, prefix) (baton_key_quota_bytes{what="limit"}) > 0.8
        annotations: { summary: "The Redis keys {{ $labels.prefix }}* use over 80 % of their limit. Past it writes are refused: see baton settings set --help." }
      - alert: BatonDiskIsFull # without room for a second database, which a snapshot or a repair brings, and for the reserve
        expr: baton_disk_free_bytes - baton_database_bytes < 1.5e9
        annotations: { summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left beside a second database. When 1 GiB is free, the node steps aside." }
      - alert: BatonDiskIsLow
        expr: baton_disk_state > 0
        for: 1m
        annotations: { summary: "The disk of {{ $labels.instance }} is below its reserve. If most voters are, sessions cannot grow: enlarge it, or delete sessions or other files." }
      - alert: BatonErasureIsOverdue
        expr: baton_erasure_overdue > 0
        for: 15m
        annotations: { summary: "{{ $labels.instance }} may still have data that was deleted before the limit erase-within: baton status says why." }
      - alert: BatonCompactionsLag
        expr: baton_database_compaction_debt_bytes > 4e9 or rate(baton_database_stalls_total[5m]) > 0.1
        for: 15m
        annotations: { summary: "The disk of {{ $labels.instance }} does not keep up with the writes: give it a faster one, or add a cell." }
      - alert: BatonCacheMisses
        expr: >-
          rate(baton_database_cache_lookups_total{outcome="miss"}[15m]) > 10000
          and ignoring (outcome) rate(baton_database_cache_lookups_total{outcome="miss"}[15m]) > ignoring (outcome) rate(baton_database_cache_lookups_total{outcome="hit"}[15m])
        for: 30m
        annotations: { summary: "{{ $labels.instance }} reads most blocks from its files: if its disk is busy, give it more memory." }
      - alert: BatonSnapshotsFail
        expr: baton_snapshot_backlog_bytes > 1e9
        for: 5m
        annotations: { summary: "{{ $labels.instance }} takes no snapshots, so its log grows and a restart takes long: its log says why." }
      - alert: BatonDatabaseIsDamaged
        expr: baton_scrub_damage > 0
        for: 15m
        annotations: { summary: "The database of {{ $labels.instance }} is damaged, and no other node has replaced it: baton status says what was found." }
      - alert: BatonDatabaseWasRepaired
        expr: baton_scrub_repairs_total > 0
        annotations: { summary: "{{ $labels.instance }} had damaged files in its database, and has replaced them: check its disk." }
      - alert: BatonMemoryIsFull
        expr: process_resident_memory_bytes / ignoring (cell) group_right baton_memory_limit_bytes > 0.85
        for: 1m
        annotations: { summary: "{{ $labels.instance }} takes {{ $value | humanizePercentage }} of the memory of its machine or container. All nodes hold the same data and may be killed together: give them more memory, or lower the Redis budget." }
      - alert: BatonIsSlow
        expr: histogram_quantile(0.99, sum by (le, job, instance) (rate(baton_commit_seconds_bucket[5m]))) > 0.25
        for: 5m
        annotations: { summary: "Writes at {{ $labels.instance }} wait for a majority. If BatonDiskIsSlow is silent, look at processors and the network." }
      - alert: BatonDiskIsSlow
        expr: histogram_quantile(0.99, sum by (le, job, instance) (rate(baton_log_write_seconds_bucket[5m]))) > 0.1
        for: 5m
        annotations: { summary: "The disk of {{ $labels.instance }} is slow to sync: look for what else writes to it, or give the node a disk of its own." }
      - alert: BatonDiskWasDamaged
        expr: baton_damaged_directories > 0
        annotations: { summary: "{{ $labels.instance }} had damaged files or another state than most voters, and has set its files aside: follow the advice of baton status." }
      - alert: BatonHandlerPanics
        expr: sum by (job, instance) (increase(baton_handler_panics_total[15m])) > 0
        annotations: { summary: "A handler of the application panicked at {{ $labels.instance }}: the stack is in its log." }
      - alert: BatonMethodFails
        expr: >-
          sum by (job, method) (rate(baton_method_errors_total{code!~"application_error|unknown_method|cancelled|permission_denied"}[5m]))
          / sum by (job, method) (rate(baton_method_seconds_count[5m])) > 0.05
        for: 10m
        annotations: { summary: "{{ $value | humanizePercentage }} of the runs of {{ $labels.method }} fail: baton report lists the error codes." }
      - alert: BatonMethodIsSlow
        expr: histogram_quantile(0.99, sum by (le, job, method) (rate(baton_method_seconds_bucket{kind!~"task|query"}[5m]))) > 1
        for: 10m
        annotations: { summary: "The handler of {{ $labels.method }} blocks its session for over a second: see baton top, and move slow work to a task." }
      - alert: BatonFailover
        expr: sum by (job) (increase(baton_failover_seconds_count[15m])) > 0
        annotations: { summary: "A node was lost while it had clients: baton report --since 20m shows what that cost." }
      - alert: BatonFollowerLags
        expr: baton_replication_lag_entries > 5000
        for: 5m
        annotations: { summary: "{{ $labels.follower }} lacks {{ $value }} entries of the log: look at its disk and its network." }
      - alert: BatonLinkBroken
        expr: baton_broken_links > 0
        for: 5m
        annotations: { summary: "{{ $labels.instance }} cannot connect to the {{ $labels.port }} port of another node: baton status names the link." }
      - alert: BatonVersionsDiffer
        expr: count by (job) (count by (job, version) (baton_build_info)) > 1
        for: 1h
        annotations: { summary: "The nodes have run different versions for an hour: finish the deploy, or roll it back." }
      - alert: BatonApplicationLosesWork
        expr: >-
          increase(baton_alarm_runs_total{outcome="failed"}[15m]) > 0 or increase(baton_messages_total{outcome="dropped"}[15m]) > 0
          or increase(baton_hook_failures_total[15m]) > 0 or increase(baton_handler_timeouts_total[15m]) > 0
        annotations: { summary: "At {{ $labels.instance }} an alarm, a hook or a handler failed for good, or a message was dropped: its log names the session." }
      - alert: BatonHasFailedWork
        expr: max by (job, cell) (baton_failed_work) > 0
        annotations: { summary: "{{ $value }} tasks, alarms, messages or hooks keep failing: see baton session list --failures and baton session dead-letters, and fix or roll back the code." }
      - alert: BatonRefusesClients
        expr: >-
          rate(baton_user_refused_total[5m]) > 0 or rate(baton_redis_refused_total[5m]) > 0
          or rate(baton_clients_shed_total{pool!="sessions"}[5m]) > 0
        for: 10m
        annotations: { summary: "{{ $labels.instance }} turns clients away, as it has too many connections for its limits or its memory: see baton clients --connections, and add nodes." }
      - alert: BatonRefusesRedisCommands # a series begins with its first refusal
        expr: increase(baton_redis_unsupported_total[15m]) > 0 or (baton_redis_unsupported_total > 0 unless baton_redis_unsupported_total offset 15m)
        annotations: { summary: "The Redis port has refused {{ $labels.name }}, and its client may hide that: see docs/reference/redis-commands.md." }
      - alert: BatonFilesRunOut # each client of the Redis and web ports is one
        expr: process_open_fds{job=~"baton.*"} / process_max_fds > 0.8
        annotations: { summary: "{{ $labels.instance }} has over 80 % of the open files that it may have. Then it refuses clients, and stops when it cannot open its log: raise LimitNOFILE, or ulimit -n." }
      - alert: BatonClockIsWrong
        expr: baton_clock_ahead_seconds != 0
        for: 1m
        annotations: { summary: "The clock of {{ $labels.instance }} differs from those of most nodes by {{ $value | humanizeDuration }}: is NTP running there?" }
      - alert: BatonSessionsUnreadable
        expr: max by (job, cell) (baton_sessions_unreadable) > 0
        for: 2m
        annotations: { summary: "{{ $value }} sessions have no owner, because no node can read their state version: start a build that can." }
      - alert: BatonTimeJumpWaits
        expr: max by (job) (baton_time_jump_seconds{state="pending"}) > 0
        for: 1m
        annotations: { summary: "After an outage or a step of the clocks of {{ $value | humanizeDuration }}, the cluster serves nothing until you decide: check the clocks, then run baton time-jump confirm." }
      - alert: BatonBackupIsBehind # whatever the cause, also if an upload hangs
        expr: max by (job, cell) (baton_backup_unarchived_age_seconds) > 60
        for: 4m
        annotations: { summary: "Writes of the last five minutes are not in the backup: baton status shows why." }
      - alert: BatonBackupHasGap
        expr: max by (job, cell) (baton_backup_gaps_total) > max by (job, cell) (baton_backup_gaps_total offset 1h)
        annotations: { summary: "Some moments of the last hour cannot be restored: see baton snapshot list." }
      - alert: BatonBackupTargetIsUnreachable
        expr: baton_backup_target_unreachable > 0
        for: 15m
        annotations: { summary: "This node could not write the backup if it were the leader: baton status shows the error." }
      - alert: BatonBackupIsPaused
        expr: max by (job) (baton_backup_paused) > 0
        for: 1m
        annotations: { summary: "The backups wait for an operator, after a lock-out, a clone or a rollback: baton status says what to do." }
      - alert: BatonCertificateEnds
        expr: baton_certificate_end_timestamp_seconds - time() < 14 * 86400
        annotations: { summary: "The {{ $labels.of }} certificate of {{ $labels.instance }} ends within two weeks, or has ended: baton status says how to renew it." }
      - alert: BatonTokenEnds
        expr: min by (job, token) (baton_token_end_timestamp_seconds) - time() < 14 * 86400
        annotations: { summary: "The API token {{ $labels.token }} ends within two weeks: create another, give it to its holder, and revoke this one." }
      - alert: BatonOperatorEnds
        expr: min by (job, operator) (baton_operator_end_timestamp_seconds) - time() < 14 * 86400
        annotations: { summary: "The certificate of operator {{ $labels.operator }} ends within two weeks: create another with baton token create, or revoke it." }
      - alert: BatonTokenQuotaIsFull # anonymous logins do not count, because they yield
        expr: >-
          max by (job, cell, token, unit) (
            (baton_token_quota{what="used"} - ignoring (what) baton_token_quota{what="anonymous"}) / ignoring (what) baton_token_quota{what="limit"}
          ) > 0.8
        annotations: { summary: "The API token {{ $labels.token }} uses over 80 % of its quota of {{ $labels.unit }}. Past it nobody can log in: give its holder a token with a larger quota." }
      - alert: BatonSiteIsRefused # by operation, because a full quota refuses only saves; condition_failed is a conflict of two requests
        expr: >-
          sum by (job, site, operation, code) (rate(baton_login_refusals_total{code!~"condition_failed|cancelled"}[3m]))
          / ignoring (code) group_left sum by (job, site, operation) (rate(baton_login_request_seconds_count[3m])) > 0.05
        for: 5m
        annotations: { summary: "{{ $value | humanizePercentage }} of the {{ $labels.operation }} requests of site {{ $labels.site }} fail with {{ $labels.code }}: baton status says what to do." }
      - alert: BatonSiteIsSlow
        expr: histogram_quantile(0.99, sum by (le, job, site, operation) (rate(baton_login_request_seconds_bucket{operation=~"load|save"}[5m]))) > 0.5
        for: 10m
        annotations: { summary: "The {{ $labels.operation }} requests of site {{ $labels.site }} take over half a second: look at the disks, the processors, and the rate in baton token list." }
