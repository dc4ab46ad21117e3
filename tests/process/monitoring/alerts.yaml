# Tests of charts/synod/files/alerts.yaml for `promtool test rules`: each alert is quiet at first, then fires.
rule_files: [../../../charts/synod/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: "SynodUnavailable: one member still knows a leader; then none does"
    interval: 1m
    input_series:
      - {series: 'synod_has_leader{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1 1 0x10'}
      - {series: 'synod_has_leader{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '0 0 0x10'}
    alert_rule_test:
      - {eval_time: 1m, alertname: SynodUnavailable, exp_alerts: []}
      - eval_time: 3m
        alertname: SynodUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The log ns/shop accepts no appends."
              description: "No leader is known, or too few members are reachable. Appends and linearizable reads wait or fail."
  - name: "SynodChangePending"
    interval: 1m
    input_series:
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="ChangesPending", reason="GracePeriod"}', values: '1x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: SynodChangePending, exp_alerts: []}
      - eval_time: 2m
        alertname: SynodChangePending
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ns, paxoscluster: shop, reason: GracePeriod}
            exp_annotations:
              summary: "A change of ns/shop could lose entries or jobs, and waits (GracePeriod)."
              description: "With GracePeriod it applies by itself unless it is reverted. The condition ChangesPending says what is at stake, and when."
  - name: "SynodNotAsDeclared"
    interval: 1m
    input_series:
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="JobsReady", reason="Rejected"}', values: '0x40'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="ZoneRedundant", reason="AsDesired"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodNotAsDeclared, exp_alerts: []}
      - eval_time: 35m
        alertname: SynodNotAsDeclared
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, condition: JobsReady, reason: Rejected}
            exp_annotations:
              summary: "The condition JobsReady of ns/shop is false."
              description: "A queue or a schedule is not applied, the sites disagree, or the loss of one zone or site would stop the log."
  - name: "SynodBacklogGrowing"
    interval: 1m
    input_series:
      - {series: 'synod_queue_backlog_jobs{namespace="ns", paxoscluster="shop", queue="mail"}', values: '0+10x60'}
      - {series: 'synod_queue_oldest_job_age_seconds{namespace="ns", paxoscluster="shop", queue="mail"}', values: '0+60x60'}
      - {series: 'synod_queue_backlog_jobs{namespace="ns", paxoscluster="shop", queue="draining"}', values: '900-10x60'}
      - {series: 'synod_queue_oldest_job_age_seconds{namespace="ns", paxoscluster="shop", queue="draining"}', values: '0+60x60'}
    alert_rule_test:
      - {eval_time: 35m, alertname: SynodBacklogGrowing, exp_alerts: []}
      - eval_time: 50m
        alertname: SynodBacklogGrowing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, queue: mail}
            exp_annotations:
              summary: "The backlog of the queue mail of ns/shop keeps growing."
              description: "Its oldest job has waited for more than 15 minutes. Unfinished jobs do not expire."
  - name: "SynodUnavailable: no member can be scraped, and the operator says it; a hibernated log is not meant"
    interval: 1m
    input_series:
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Available", reason="QuorumLost"}', values: '0x10'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="asleep", condition="Available", reason="Hibernated"}', values: '0x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: SynodUnavailable, exp_alerts: []}
      - eval_time: 3m
        alertname: SynodUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The log ns/shop accepts no appends."
              description: "No leader is known, or too few members are reachable. Appends and linearizable reads wait or fail."
  - name: "SynodUnavailable: members that wait for the first pods of a new log have no leader yet"
    interval: 1m
    input_series:
      - {series: 'synod_has_leader{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0x10'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Available", reason="NotBootstrapped"}', values: '0x10'}
    alert_rule_test:
      - {eval_time: 5m, alertname: SynodUnavailable, exp_alerts: []}
  - name: "SynodAppendsRejected: the leader's disk; a follower with a full disk stops no other"
    interval: 1m
    input_series:
      - {series: 'synod_appends_rejected_disk_full{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0 0 1x10'}
      - {series: 'synod_is_leader{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1x12'}
      - {series: 'synod_appends_rejected_disk_full{namespace="ns", paxoscluster="web", pod="web-0"}', values: '1x12'}
      - {series: 'synod_is_leader{namespace="ns", paxoscluster="web", pod="web-0"}', values: '0x12'}
      - {series: 'synod_is_leader{namespace="ns", paxoscluster="web", pod="web-1"}', values: '1x12'}
      - {series: 'synod_appends_rejected_disk_full{namespace="ns", paxoscluster="web", pod="web-1"}', values: '0x12'}
    alert_rule_test:
      - {eval_time: 1m, alertname: SynodAppendsRejected, exp_alerts: []}
      - eval_time: 3m
        alertname: SynodAppendsRejected
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The log ns/shop rejects appends because a disk is full."
              description: "Less than the reserve is free on the leader's disk, or on those of too many voters."
  - name: "Members that wait for space have no metrics, and the operator says it: of all, or of one"
    interval: 1m
    input_series:
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Available", reason="DiskFull"}', values: '0x22'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="web", condition="Degraded", reason="DiskFull"}', values: '1x22'}
    alert_rule_test:
      - eval_time: 3m
        alertname: SynodAppendsRejected
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The log ns/shop rejects appends because a disk is full."
              description: "Less than the reserve is free on the leader's disk, or on those of too many voters."
      - eval_time: 11m
        alertname: SynodMemberNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: web}
            exp_annotations:
              summary: "A member of ns/web is not active, lags, or cannot reach the leader."
              description: "The log continues without it. The next loss may stop the log."
  - name: "SynodRequestsFailing: a failed condition is the caller's business; a missing leader is not"
    interval: 1m
    input_series:
      - {series: 'synod_requests_total{namespace="ns", paxoscluster="shop", pod="shop-0", method="Log.Append", reason="OK"}', values: '0+80x40'}
      - {series: 'synod_requests_total{namespace="ns", paxoscluster="shop", pod="shop-0", method="Log.Append", reason="CONDITION_FAILED"}', values: '0+10x40'}
      - {series: 'synod_requests_total{namespace="ns", paxoscluster="shop", pod="shop-0", method="Log.Append", reason="NO_LEADER"}', values: '0x15 10+10x24'}
    alert_rule_test:
      - {eval_time: 15m, alertname: SynodRequestsFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: SynodRequestsFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "10% of the requests to ns/shop fail."
              description: "These are failures that the client did not cause. The label reason of synod_requests_total names them."
  - name: "SynodStalled"
    interval: 1m
    input_series:
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Stalled", reason="NotStalled"}', values: '0 0 _x10'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Stalled", reason="Rejected"}', values: '_ _ 1x10'}
    alert_rule_test:
      - {eval_time: 1m, alertname: SynodStalled, exp_alerts: []}
      - eval_time: 8m
        alertname: SynodStalled
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, reason: Rejected}
            exp_annotations:
              summary: "The operator is stalled on ns/shop: Rejected."
              description: "This needs manual action; the condition Stalled says which."
  - name: "SynodMemberNotReady: the member says it"
    interval: 1m
    input_series:
      - {series: 'synod_ready{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1 1 0x20'}
      - {series: 'synod_ready{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '1x22'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodMemberNotReady, exp_alerts: []}
      - eval_time: 13m
        alertname: SynodMemberNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0}
            exp_annotations:
              summary: "A member of ns/shop is not active, lags, or cannot reach the leader."
              description: "The log continues without it. The next loss may stop the log."
  - name: "SynodMemberNotReady: its pod is gone, and the operator says it"
    interval: 1m
    input_series:
      - {series: 'synod_ready{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '1x22'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Degraded", reason="VoterDown"}', values: '1x22'}
    alert_rule_test:
      - {eval_time: 9m, alertname: SynodMemberNotReady, exp_alerts: []}
      - eval_time: 11m
        alertname: SynodMemberNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "A member of ns/shop is not active, lags, or cannot reach the leader."
              description: "The log continues without it. The next loss may stop the log."
  - name: "SynodMemberNotReady: one peer falls behind, one has slow syncs, and one catches up after a restart"
    interval: 1m
    input_series:
      - {series: 'synod_peer_lag_seconds{namespace="ns", paxoscluster="shop", pod="shop-0", peer="shop-1"}', values: '0+20x22'}
      - {series: 'synod_peer_lag_seconds{namespace="ns", paxoscluster="shop", pod="shop-0", peer="shop-2"}', values: '15x22'}
      - {series: 'synod_peer_lag_seconds{namespace="ns", paxoscluster="shop", pod="shop-0", peer="shop-3"}', values: '600 660 720 0x19'}
      - {series: 'synod_peer_round_trip_seconds{namespace="ns", paxoscluster="shop", pod="shop-0", peer="shop-1"}', values: '0.08x22'}
      - {series: 'synod_peer_round_trip_seconds{namespace="ns", paxoscluster="shop", pod="shop-0", peer="shop-2"}', values: '0.08x22'}
      - {series: 'synod_peer_round_trip_seconds{namespace="ns", paxoscluster="shop", pod="shop-0", peer="shop-3"}', values: '0.08x22'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodMemberNotReady, exp_alerts: []}
      - eval_time: 13m
        alertname: SynodMemberNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-1}
            exp_annotations:
              summary: "A member of ns/shop is not active, lags, or cannot reach the leader."
              description: "The log continues without it. The next loss may stop the log."
  - name: "SynodMemberNotReady: a ready member cannot reach the leader"
    interval: 1m
    input_series:
      - {series: 'synod_ready{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '1x22'}
      - {series: 'synod_leader_unreachable{namespace="ns", paxoscluster="shop", pod="shop-1", peer="shop-0"}', values: '0 0 1x20'}
      - {series: 'synod_leader_unreachable{namespace="ns", paxoscluster="shop", pod="shop-1", peer="shop-2"}', values: '0x22'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodMemberNotReady, exp_alerts: []}
      - eval_time: 13m
        alertname: SynodMemberNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-1}
            exp_annotations:
              summary: "A member of ns/shop is not active, lags, or cannot reach the leader."
              description: "The log continues without it. The next loss may stop the log."
  - name: "SynodMemberNotReady: the operator says that a voter lags"
    interval: 1m
    input_series:
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Degraded", reason="VoterLagging"}', values: '_ _ 1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodMemberNotReady, exp_alerts: []}
      - eval_time: 13m
        alertname: SynodMemberNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "A member of ns/shop is not active, lags, or cannot reach the leader."
              description: "The log continues without it. The next loss may stop the log."
  - name: "SynodMemberNotReady: a standby has no log to be ready for"
    interval: 1m
    input_series:
      - {series: 'synod_ready{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0x22'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="shop", condition="Ready", reason="Standby"}', values: '1x22'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodMemberNotReady, exp_alerts: []}
  - name: "SynodMemberStopped"
    interval: 1m
    input_series:
      - {series: 'synod_member_state{namespace="ns", paxoscluster="shop", pod="shop-0", state="QUARANTINED"}', values: '0 0 1x20'}
      - {series: 'synod_member_state{namespace="ns", paxoscluster="shop", pod="shop-0", state="ACTIVE"}', values: '1 1 0x20'}
    alert_rule_test:
      - {eval_time: 1m, alertname: SynodMemberStopped, exp_alerts: []}
      - eval_time: 13m
        alertname: SynodMemberStopped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0, state: QUARANTINED}
            exp_annotations:
              summary: "The member ns/shop-0 is quarantined."
              description: "Its disk has lost acknowledged data (quarantined), or continuing would be unsafe (halted)."
  - name: "SynodSessionTableFull"
    interval: 1m
    input_series:
      - {series: 'synod_session_rows{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '700x9 900x20'}
      - {series: 'synod_session_rows_limit{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1000x30'}
    alert_rule_test:
      - {eval_time: 9m, alertname: SynodSessionTableFull, exp_alerts: []}
      - eval_time: 17m
        alertname: SynodSessionTableFull
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The session table of ns/shop is 90% full."
              description: "At 100%, new clients fail with QUOTA_EXCEEDED/SESSION."
  - name: "SynodQueueFailing: dead letters, across a change of the leader"
    interval: 1m
    input_series:
      - {series: 'synod_queue_dead_letters{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail"}', values: '0x4 3x7 stale'}
      - {series: 'synod_queue_dead_letters{namespace="ns", paxoscluster="shop", pod="shop-1", queue="mail"}', values: '_x13 3x20'}
      - {series: 'synod_queue_stalled{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail"}', values: '0x4 0x7 stale'}
      - {series: 'synod_queue_stalled{namespace="ns", paxoscluster="shop", pod="shop-1", queue="mail"}', values: '_x13 0x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodQueueFailing, exp_alerts: []}
      - eval_time: 22m
        alertname: SynodQueueFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, queue: mail}
            exp_annotations:
              summary: "The queue mail of ns/shop has dead letters or is stalled."
              description: "The log is not trimmed past these jobs until they are finished, retried or cancelled."
  - name: "SynodQueueFailing: a group fills the table"
    interval: 1m
    input_series:
      - {series: 'synod_queue_dead_letters{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail"}', values: '0x4 0x7 stale'}
      - {series: 'synod_queue_dead_letters{namespace="ns", paxoscluster="shop", pod="shop-1", queue="mail"}', values: '_x13 0x20'}
      - {series: 'synod_queue_stalled{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail"}', values: '0x4 1x7 stale'}
      - {series: 'synod_queue_stalled{namespace="ns", paxoscluster="shop", pod="shop-1", queue="mail"}', values: '_x13 1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodQueueFailing, exp_alerts: []}
      - eval_time: 22m
        alertname: SynodQueueFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, queue: mail}
            exp_annotations:
              summary: "The queue mail of ns/shop has dead letters or is stalled."
              description: "The log is not trimmed past these jobs until they are finished, retried or cancelled."
  - name: "SynodQueueFailing: a release is rolled back"
    interval: 1m
    input_series:
      - {series: 'synod_queue_undeclared_jobs{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail", type=""}', values: '0x4 stale'}
      - {series: 'synod_queue_undeclared_jobs{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail", type="sms"}', values: '_x5 3x25'}
      - {series: 'synod_queue_dead_letters{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail"}', values: '0x30'}
      - {series: 'synod_queue_stalled{namespace="ns", paxoscluster="shop", pod="shop-0", queue="mail"}', values: '0x4 1x25'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodQueueFailing, exp_alerts: []}
      - eval_time: 22m
        alertname: SynodQueueFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, queue: mail, type: sms}
            exp_annotations:
              summary: "The queue mail of ns/shop has no worker for jobs of the type sms."
              description: "The log is not trimmed past these jobs until they are finished, retried or cancelled."
  - name: "SynodReplicaFailing: a replica stops; its release is reverted, which a member that is cut off does not learn"
    interval: 1m
    input_series:
      - {series: 'synod_has_leader{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1x30'}
      - {series: 'synod_has_leader{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '1x12 0x17'}
      - {series: 'synod_machine_replicas{namespace="ns", paxoscluster="shop", pod="shop-0", machine="bank", state="agreed"}', values: '2x30'}
      - {series: 'synod_machine_replicas{namespace="ns", paxoscluster="shop", pod="shop-0", machine="bank", state="unverified"}', values: '1x30'}
      - {series: 'synod_machine_replicas{namespace="ns", paxoscluster="shop", pod="shop-0", machine="bank", state="stopped"}', values: '0x4 1x9 0x15'}
      - {series: 'synod_machine_replicas{namespace="ns", paxoscluster="shop", pod="shop-1", machine="bank", state="stopped"}', values: '0x4 1x25'}
    alert_rule_test:
      - {eval_time: 6m, alertname: SynodReplicaFailing, exp_alerts: []}
      - eval_time: 8m
        alertname: SynodReplicaFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, machine: bank, state: stopped}
            exp_annotations:
              summary: "A replica of the machine bank in ns/shop has the state stopped."
              description: "A stopped replica applies no commands, and one that differs may give wrong answers. `kubectl synod why` has the reason."
      - {eval_time: 20m, alertname: SynodReplicaFailing, exp_alerts: []}
  - name: "SynodReplicaFailing: a replica differs"
    interval: 1m
    input_series:
      - {series: 'synod_has_leader{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1x30'}
      - {series: 'synod_machine_replicas{namespace="ns", paxoscluster="shop", pod="shop-0", machine="bank", state="differs"}', values: '0x4 2x25'}
    alert_rule_test:
      - {eval_time: 6m, alertname: SynodReplicaFailing, exp_alerts: []}
      - eval_time: 8m
        alertname: SynodReplicaFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, machine: bank, state: differs}
            exp_annotations:
              summary: "A replica of the machine bank in ns/shop has the state differs."
              description: "A stopped replica applies no commands, and one that differs may give wrong answers. `kubectl synod why` has the reason."
  - name: "SynodClockWasAhead: a schedule is ahead of every clock"
    interval: 1m
    input_series:
      - {series: 'synod_schedule_ahead_seconds{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0x4 86400x90'}
      - {series: 'synod_schedule_ahead_seconds{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '0x14 86400x80'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodClockWasAhead, exp_alerts: []}
      - eval_time: 20m
        alertname: SynodClockWasAhead
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The clocks of ns/shop have been ahead."
              description: "Scheduled jobs may have run early, and schedules may wait until you reset the clock."
  - name: "SynodClockWasAhead: for an hour after the correction"
    interval: 1m
    input_series:
      - {series: 'synod_entry_time_ahead_seconds{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0x4 86400x90'}
      - {series: 'synod_entry_time_ahead_seconds{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '0x14 86400x80'}
    alert_rule_test:
      - {eval_time: 90m, alertname: SynodClockWasAhead, exp_alerts: []}
      - eval_time: 20m
        alertname: SynodClockWasAhead
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The clocks of ns/shop have been ahead."
              description: "Scheduled jobs may have run early, and schedules may wait until you reset the clock."
  - name: "SynodDiskLow"
    interval: 1m
    input_series:
      - {series: 'synod_disk_low{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0 0 1x20'}
    alert_rule_test:
      - {eval_time: 1m, alertname: SynodDiskLow, exp_alerts: []}
      - eval_time: 8m
        alertname: SynodDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0}
            exp_annotations:
              summary: "The disk of ns/shop-0 will be full soon."
              description: "Less than four times the reserve is free. Below the reserve, appends are rejected."
  - name: "SynodDiskSlow: a write takes 10 ms, then 200 ms"
    interval: 1m
    input_series:
      - {series: 'synod_commit_seconds_sum{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0+1x20 32+20x20'}
      - {series: 'synod_commit_seconds_count{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0+100x41'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodDiskSlow, exp_alerts: []}
      - eval_time: 41m
        alertname: SynodDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0}
            exp_annotations:
              summary: "The disk of ns/shop-0 takes 200ms for a write."
              description: "If it is the leader's, or one of a majority, each append waits for it."
  - name: "SynodDiskDamaged: damage that peers heal within minutes is no alert"
    interval: 1m
    input_series:
      - {series: 'synod_rows_awaiting_repair{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '2x9 0x5 3x30'}
    alert_rule_test:
      - {eval_time: 12m, alertname: SynodDiskDamaged, exp_alerts: []}
      - eval_time: 32m
        alertname: SynodDiskDamaged
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0}
            exp_annotations:
              summary: "Entries on the disk of ns/shop-0 are damaged and not healed."
              description: "No peer has supplied them. Reads of these entries fail at this member."
  - name: "SynodDiskDamaged: a member that stays undecided"
    interval: 1m
    input_series:
      - {series: 'synod_wal_undecided{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 17m
        alertname: SynodDiskDamaged
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0}
            exp_annotations:
              summary: "Entries on the disk of ns/shop-0 are damaged and not healed."
              description: "No peer has supplied them. Reads of these entries fail at this member."
  - name: "SynodLeaderUnstable"
    interval: 1m
    input_series:
      - {series: 'synod_fencing_epoch{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '5x40 6 9 12 15 18 21 24'}
    alert_rule_test:
      - {eval_time: 40m, alertname: SynodLeaderUnstable, exp_alerts: []}
      - eval_time: 47m
        alertname: SynodLeaderUnstable
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The leader of ns/shop changed 7 times in 30 minutes."
              description: "Appends wait during each change, for about as long as the election timeout."
  - name: "SynodCertificateExpires: it is renewed 30 days before its end; here it is not"
    interval: 1m
    input_series:
      - {series: 'synod_certificate_expires_seconds{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '2592000x70 604000x70'}
    alert_rule_test:
      - {eval_time: 70m, alertname: SynodCertificateExpires, exp_alerts: []}
      - eval_time: 135m
        alertname: SynodCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0}
            exp_annotations:
              summary: "A certificate of ns/shop-0 is not renewed."
              description: "Members with an expired certificate cannot connect to each other."
  - name: "SynodBackupFailing: a follower alone is no cause; the leader or a slow store is"
    interval: 1m
    input_series:
      - {series: 'synod_is_leader{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1x40'}
      - {series: 'synod_is_leader{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '0x40'}
      - {series: 'synod_backup_failing{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0x15 1x24'}
      - {series: 'synod_backup_failing{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '1x40'}
      - {series: 'synod_operator_cluster_condition{namespace="ns", paxoscluster="web", condition="BackupReady", reason="BackupFailing"}', values: '_x16 0x24'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodBackupFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: SynodBackupFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "New entries of ns/shop are not archived."
              description: "They would be lost with the volumes. The condition BackupReady has the error of the object store."
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: web}
            exp_annotations:
              summary: "New entries of ns/web are not archived."
              description: "They would be lost with the volumes. The condition BackupReady has the error of the object store."
  - name: "SynodBackupConflict: any member reports it"
    interval: 1m
    input_series:
      - {series: 'synod_backup_conflict{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0x20 1x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodBackupConflict, exp_alerts: []}
      - eval_time: 35m
        alertname: SynodBackupConflict
        exp_alerts:
          - exp_labels: {severity: critical, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "Another branch or log competes with ns/shop for its archive."
              description: "Clients may be writing to two logs, and the next restore will need a choice."
  - name: "SynodStandbyStale: lag, or silence beyond a heartbeat's interval"
    interval: 1m
    input_series:
      - {series: 'synod_standby_lag_seconds{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1x20 60+60x20'}
      - {series: 'synod_standby_source_silence_seconds{namespace="ns", paxoscluster="web", pod="web-0"}', values: '60x20 120+60x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodStandbyStale, exp_alerts: []}
      - eval_time: 35m
        alertname: SynodStandbyStale
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The standby ns/shop is not up to date."
              description: "It lags behind the archive, or its source has stopped writing to it."
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: web}
            exp_annotations:
              summary: "The standby ns/web is not up to date."
              description: "It lags behind the archive, or its source has stopped writing to it."
  - name: "SynodOperatorAbsent: a follower does not act"
    interval: 1m
    input_series:
      - {series: 'synod_operator_leader{pod="a"}', values: '1x5 0x20'}
    alert_rule_test:
      - {eval_time: 5m, alertname: SynodOperatorAbsent, exp_alerts: []}
      - eval_time: 17m
        alertname: SynodOperatorAbsent
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "No Synod operator holds the lease."
              description: "Logs stay available, but lost members are not replaced, certificates are not renewed, and changes are not applied."
  - name: "SynodAccessFailing: a burst of denials, but not a few, and not tokens that are renewed"
    interval: 1m
    input_series:
      - {series: 'synod_remote_denials_total{namespace="ns", paxoscluster="shop", grant="web", reason="PERMISSION_DENIED"}', values: '1x5 3x14 100x20'}
      - {series: 'synod_remote_denials_total{namespace="ns", paxoscluster="shop", grant="web", reason="INTERRUPTED/TOKEN"}', values: '0+50x40'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodAccessFailing, exp_alerts: []}
      - eval_time: 27m
        alertname: SynodAccessFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, grant: web, reason: PERMISSION_DENIED}
            exp_annotations:
              summary: "Remote access to ns/shop fails with PERMISSION_DENIED."
              description: "The audit log names the clients. KEY_FETCH_FAILED means that a member cannot fetch the signing keys of an issuer."
  - name: "SynodAccessFailing: key fetches that keep failing"
    interval: 1m
    input_series:
      - {series: 'synod_key_fetch_failures_total{namespace="ns", paxoscluster="shop"}', values: '0x4 6x15 12+6x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodAccessFailing, exp_alerts: []}
      - eval_time: 27m
        alertname: SynodAccessFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, reason: KEY_FETCH_FAILED}
            exp_annotations:
              summary: "Remote access to ns/shop fails with KEY_FETCH_FAILED."
              description: "The audit log names the clients. KEY_FETCH_FAILED means that a member cannot fetch the signing keys of an issuer."
  - name: "SynodGrantHoldsRetention: before the shortest hold ends, and not for an unlimited one"
    interval: 1m
    input_series:
      - {series: 'synod_grant_retention_hold_seconds{namespace="ns", paxoscluster="shop", grant="web"}', values: '0+60x10'}
      - {series: 'synod_grant_retention_hold_limit_seconds{namespace="ns", paxoscluster="shop", grant="web"}', values: '600x10'}
      - {series: 'synod_grant_retention_hold_seconds{namespace="ns", paxoscluster="shop", grant="other"}', values: '9000+60x10'}
      - {series: 'synod_grant_revoked{namespace="ns", paxoscluster="shop", grant="other"}', values: '0x10'}
    alert_rule_test:
      - {eval_time: 5m, alertname: SynodGrantHoldsRetention, exp_alerts: []}
      - eval_time: 7m
        alertname: SynodGrantHoldsRetention
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, grant: web}
            exp_annotations:
              summary: "The grant web holds back the retention of ns/shop."
              description: "It is revoked, so the disks will fill; or it has used half of its retentionHold, after which it loses entries."
  - name: "SynodGrantHoldsRetention: a revoked grant, only if it holds entries"
    interval: 1m
    input_series:
      - {series: 'synod_grant_retention_hold_seconds{namespace="ns", paxoscluster="shop", grant="web"}', values: '60+60x20'}
      - {series: 'synod_grant_revoked{namespace="ns", paxoscluster="shop", grant="web"}', values: '0x10 1x10'}
      - {series: 'synod_grant_retention_hold_seconds{namespace="ns", paxoscluster="shop", grant="other"}', values: '0x20'}
      - {series: 'synod_grant_revoked{namespace="ns", paxoscluster="shop", grant="other"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: SynodGrantHoldsRetention, exp_alerts: []}
      - eval_time: 13m
        alertname: SynodGrantHoldsRetention
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, grant: web}
            exp_annotations:
              summary: "The grant web holds back the retention of ns/shop."
              description: "It is revoked, so the disks will fill; or it has used half of its retentionHold, after which it loses entries."
  - name: "SynodBackupUnverified: a history object that stays damaged, and not one that is repaired"
    interval: 1m
    input_series:
      - {series: 'synod_history_remote_files_damaged{namespace="ns", paxoscluster="shop"}', values: '1x5 0x5 2x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: SynodBackupUnverified, exp_alerts: []}
      - eval_time: 28m
        alertname: SynodBackupUnverified
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The archive of ns/shop may not be restorable."
              description: "It is damaged, or was not verified for three days. A tiered log may have no other copy."
  - name: "SynodPurgeOverdue: only after the deadline"
    interval: 1m
    input_series:
      - {series: 'synod_purge_overdue_seconds{namespace="ns", paxoscluster="shop"}', values: '0x10 60+60x10'}
    alert_rule_test:
      - {eval_time: 14m, alertname: SynodPurgeOverdue, exp_alerts: []}
      - eval_time: 17m
        alertname: SynodPurgeOverdue
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "Erased data of ns/shop is on the volumes after its deadline."
              description: "The status says what the purge waits for."
  - name: "SynodRetentionNotMet: after an hour"
    interval: 1m
    input_series:
      - {series: 'synod_streams_exceed_retention{namespace="ns", paxoscluster="shop"}', values: '0x10 1x70'}
    alert_rule_test:
      - {eval_time: 69m, alertname: SynodRetentionNotMet, exp_alerts: []}
      - eval_time: 73m
        alertname: SynodRetentionNotMet
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "Streams keep ns/shop beyond its default retention."
              description: "Give their categories a retention rule, which may keep them forever."
  - name: "SynodDiskDamaged: a history file that stays missing, and not a member that is fetching them"
    interval: 1m
    input_series:
      - {series: 'synod_history_files_missing{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '1x30'}
      - {series: 'synod_history_files_missing{namespace="ns", paxoscluster="shop", pod="shop-1"}', values: '500-10x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: SynodDiskDamaged
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop, pod: shop-0}
            exp_annotations:
              summary: "Entries on the disk of ns/shop-0 are damaged and not healed."
              description: "No peer has supplied them. Reads of these entries fail at this member."
