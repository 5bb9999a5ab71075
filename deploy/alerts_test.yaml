# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: the whole cluster is lost, one node after the other
    interval: 15s
    input_series:
      - { series: 'up{job="baton", instance="n1"}', values: '1x8 0x40' }
      - { series: 'up{job="baton", instance="n2"}', values: '1x16 0x32' }
      - { series: 'baton_ready{job="baton", instance="n1"}', values: '1x8 stale' }
      - { series: 'baton_ready{job="baton", instance="n2"}', values: '1x8 0x7 stale' }
      - { series: 'baton_raft_leader{job="baton", instance="n1"}', values: '1x8 stale' }
      - { series: 'baton_raft_leader{job="baton", instance="n2"}', values: '0x16 stale' }
    alert_rule_test:
      - { eval_time: 2m, alertname: BatonHasNoLeader }
      - { eval_time: 3m, alertname: BatonHasNoLeader, exp_alerts: [ &leaderless { exp_labels: { job: baton }, exp_annotations: { summary: "Nothing can be written: baton status says why. Start lost nodes again on their data; if that is gone, see baton recover --help." } } ] }
      - { eval_time: 10m, alertname: BatonHasNoLeader, exp_alerts: [ *leaderless ] }
  - name: a rolling restart, 20 s for each node, and 10 s until the next
    interval: 10s
    input_series:
      - { series: 'baton_raft_voters{job="baton", instance="n1", state="lost"}', values: '0x6 1 1 0 1 1 0 1 1 0x6' }
      - { series: 'baton_raft_voters{job="baton", instance="n1", state="missing"}', values: '0x20' }
      - { series: 'baton_raft_term{job="baton", instance="n1"}', values: '7x9 8x2 9x2 10x6' }
    alert_rule_test:
      - { eval_time: 2m, alertname: BatonVoterIsLost }
      - { eval_time: 3m, alertname: BatonLeaderChanges }
  - name: a dead voter was removed, and no other node has its vote
    interval: 15s
    input_series:
      - { series: 'baton_raft_voters{job="baton", instance="n1", state="lost"}', values: '0x40' }
      - { series: 'baton_raft_voters{job="baton", instance="n1", state="missing"}', values: '1x40' }
      - { series: 'baton_raft_voters{job="baton", instance="n2", state="lost"}', values: '0x40' }
      - { series: 'baton_raft_voters{job="baton", instance="n2", state="missing"}', values: '1x40' }
    alert_rule_test:
      - { eval_time: 5m, alertname: BatonVoterIsLost, exp_alerts: [ { exp_labels: { job: baton }, exp_annotations: { summary: "1 of the votes are lost, and the cluster may not survive the next loss: baton status says which, and what to do." } } ] }
  - name: the first panic of a handler, and a disk that two nodes share with others
    interval: 15s
    input_series:
      - { series: 'baton_handler_panics_total{job="baton", instance="n1"}', values: '0x20 1x20' }
      - { series: 'baton_disk_free_bytes{job="baton", instance="n1"}', values: '3e9x40' }
      - { series: 'baton_disk_free_bytes{job="baton", instance="n2"}', values: '5e9x40' }
      - { series: 'baton_database_bytes{job="baton", instance="n1"}', values: '2.5e9x40' }
      - { series: 'baton_database_bytes{job="baton", instance="n2"}', values: '2.5e9x40' }
    alert_rule_test:
      - { eval_time: 4m, alertname: BatonHandlerPanics }
      - { eval_time: 6m, alertname: BatonHandlerPanics, exp_alerts: [ { exp_labels: { job: baton, instance: n1 }, exp_annotations: { summary: "A handler of the application panicked at n1: the stack is in its log." } } ] }
      - { eval_time: 6m, alertname: BatonDiskIsFull, exp_alerts: [ { exp_labels: { job: baton, instance: n1 }, exp_annotations: { summary: "The disk of n1 has 476.8MiB left beside a second database. When 1 GiB is free, the node steps aside." } } ] }
  - name: the continuous backup stalls from 70m to 80m and gets a gap; a follower lacks credentials
    interval: 1m
    input_series:
      - { series: 'baton_backup_unarchived_age_seconds{job="baton", instance="n1"}', values: '5x69 60+60x9 5x20' }
      - { series: 'baton_backup_unarchived_age_seconds{job="baton", instance="n2"}', values: '0x100' }
      - { series: 'baton_backup_gaps_total{job="baton", instance="n1"}', values: '0x78 1x21' }
      - { series: 'baton_backup_target_unreachable{job="baton", instance="n2"}', values: '1x100' }
    alert_rule_test:
      - { eval_time: 72m, alertname: BatonBackupIsBehind }
      - { eval_time: 77m, alertname: BatonBackupIsBehind, exp_alerts: [ { exp_labels: { job: baton }, exp_annotations: { summary: "Writes of the last five minutes are not in the backup: baton status shows why." } } ] }
      - { eval_time: 85m, alertname: BatonBackupIsBehind }
      - { eval_time: 77m, alertname: BatonBackupHasGap }
      - { eval_time: 85m, alertname: BatonBackupHasGap, exp_alerts: [ { exp_labels: { job: baton }, exp_annotations: { summary: "Some moments of the last hour cannot be restored: see baton snapshot list." } } ] }
      - { eval_time: 20m, alertname: BatonBackupTargetIsUnreachable, exp_alerts: [ { exp_labels: { job: baton, instance: n2 }, exp_annotations: { summary: "This node could not write the backup if it were the leader: baton status shows the error." } } ] }
  - name: a lock-out pauses the backups from 10m to 20m
    interval: 1m
    input_series:
      - { series: 'baton_backup_paused{job="baton", instance="n1"}', values: '0x9 1x9 0x10' }
    alert_rule_test:
      - { eval_time: 15m, alertname: BatonBackupIsPaused, exp_alerts: [ { exp_labels: { job: baton }, exp_annotations: { summary: "The backups wait for an operator, after a lock-out, a clone or a rollback: baton status says what to do." } } ] }
      - { eval_time: 25m, alertname: BatonBackupIsPaused }
  - name: the memory of a container is nearly full
    interval: 15s
    input_series:
      - { series: 'process_resident_memory_bytes{job="baton", instance="n1"}', values: '9e8x20' }
      - { series: 'process_resident_memory_bytes{job="baton", instance="n2"}', values: '8e8x20' }
      - { series: 'baton_memory_limit_bytes{job="baton", instance="n1"}', values: '1e9x20' }
      - { series: 'baton_memory_limit_bytes{job="baton", instance="n2"}', values: '1e9x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: BatonMemoryIsFull, exp_alerts: [ { exp_labels: { job: baton, instance: n1 }, exp_annotations: { summary: "n1 takes 90% of the memory of its machine or container. All nodes hold the same data and may be killed together: give them more memory, or lower the Redis budget." } } ] }
  - name: an app is overloaded
    interval: 15s
    input_series:
      - { series: 'baton_calls_shed_total{job="baton", instance="n1", bottleneck="app"}', values: '0+100x40' }
      - { series: 'baton_calls_shed_total{job="baton", instance="n1", bottleneck="log"}', values: '7x40' }
    alert_rule_test:
      - { eval_time: 7m, alertname: BatonIsOverloaded, exp_alerts: [ { exp_labels: { job: baton, bottleneck: app }, exp_annotations: { summary: "Calls are refused, because they would wait too long for: app. Add capacity there; baton top shows which methods take the time." } } ] }
  - name: of three cells one is down, one has lost a voter and its backups, and one is well
    interval: 15s
    input_series:
      - { series: 'baton_cell_unreachable{job="baton", instance="n1", cell="first", other="c"}', values: '1x60' }
      - { series: 'baton_cell_unreachable{job="baton", instance="n1", cell="first", other="b"}', values: '0x60' }
      - { series: 'baton_cell_handoff_stuck{job="baton", instance="n1", cell="first"}', values: '1x60' }
      - { series: 'baton_raft_voters{job="baton", instance="n1", cell="first", state="lost"}', values: '0x60' }
      - { series: 'baton_raft_voters{job="baton", instance="n4", cell="b", state="lost"}', values: '1x60' }
      - { series: 'baton_backup_unarchived_age_seconds{job="baton", instance="n1", cell="first"}', values: '0x60' }
      - { series: 'baton_backup_unarchived_age_seconds{job="baton", instance="n4", cell="b"}', values: '0+15x60' }
    alert_rule_test:
      - { eval_time: 1m, alertname: BatonCellHasNoLeader, exp_alerts: [ { exp_labels: { job: baton, other: c }, exp_annotations: { summary: "Cell c has no leader, or is cut off, so its sessions are not served: baton status says why." } } ] }
      - { eval_time: 6m, alertname: BatonHandoffIsStuck, exp_alerts: [ { exp_labels: { job: baton, cell: first }, exp_annotations: { summary: "Slots do not move out of cell first: for the obstacle, run baton cells." } } ] }
      - { eval_time: 6m, alertname: BatonVoterIsLost, exp_alerts: [ { exp_labels: { job: baton, cell: b }, exp_annotations: { summary: "1 of the votes are lost, and the cluster may not survive the next loss: baton status says which, and what to do." } } ] }
      - { eval_time: 14m, alertname: BatonBackupIsBehind, exp_alerts: [ { exp_labels: { job: baton, cell: b }, exp_annotations: { summary: "Writes of the last five minutes are not in the backup: baton status shows why." } } ] }
