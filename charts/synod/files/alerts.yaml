# The alerts of Synod. Each has a page in docs/operate/runbooks, and its tests in tests/process/monitoring/alerts.yaml.
# The chart makes a PrometheusRule of them (monitoring.rules); a Prometheus without operator reads this file.
groups:
  - name: synod
    rules:
      - alert: SynodUnavailable
        expr: >-
          max by (namespace, paxoscluster) (synod_has_leader) == 0
          unless on (namespace, paxoscluster) synod_operator_cluster_condition{condition="Available",
          reason="NotBootstrapped"}
          or max by (namespace, paxoscluster) (synod_operator_cluster_condition{condition="Available",
          reason!~"Hibernated|NotBootstrapped|DiskFull"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The log {{ $labels.namespace }}/{{ $labels.paxoscluster }} accepts no appends.
          description: No leader is known, or too few members are reachable. Appends and linearizable reads wait or fail.
      - alert: SynodAppendsRejected
        expr: >-
          max by (namespace, paxoscluster) (synod_appends_rejected_disk_full
          and on (namespace, paxoscluster, pod) synod_is_leader == 1) == 1
          or max by (namespace, paxoscluster) (
          synod_operator_cluster_condition{condition="Available", reason="DiskFull"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The log {{ $labels.namespace }}/{{ $labels.paxoscluster }} rejects appends because a disk is full.
          description: Less than the reserve is free on the leader's disk, or on those of too many voters.
      - alert: SynodRequestsFailing
        expr: >-
          sum by (namespace, paxoscluster) (rate(synod_requests_total{reason=~
          "NO_LEADER|OUTCOME_UNKNOWN|DEADLINE.*|BACKPRESSURE|NO_CAPACITY.*|DISK_FULL|UNAVAILABLE/DISK|DAMAGED.*|INTERNAL"}[5m]))
          / sum by (namespace, paxoscluster) (rate(synod_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the requests to {{ $labels.namespace }}/{{ $labels.paxoscluster }} fail.
          description: These are failures that the client did not cause. The label reason of synod_requests_total names them.
      - alert: SynodStalled
        expr: >-
          max by (namespace, paxoscluster, reason) (synod_operator_cluster_condition{condition="Stalled"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The operator is stalled on {{ $labels.namespace }}/{{ $labels.paxoscluster }}: {{ $labels.reason }}.
          description: This needs manual action; the condition Stalled says which.
      - alert: SynodMemberNotReady
        expr: >-
          (max by (namespace, paxoscluster, pod) (synod_ready) == 0
          or max by (namespace, paxoscluster, pod) (synod_leader_unreachable) == 1
          or max by (namespace, paxoscluster, pod) (label_replace(
          synod_peer_lag_seconds > 30 and synod_peer_round_trip_seconds, "pod", "$1", "peer", "(.*)")))
          unless on (namespace, paxoscluster) synod_operator_cluster_condition{condition="Ready",
          reason=~"Standby|Restoring"}
          or on (namespace, paxoscluster) max by (namespace, paxoscluster) (
          synod_operator_cluster_condition{condition="Degraded", reason=~"VoterDown|VoterLagging|DiskFull|DiskStalled"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member of {{ $labels.namespace }}/{{ $labels.paxoscluster }} is not active, lags, or cannot reach the leader.
          description: The log continues without it. The next loss may stop the log.
      - alert: SynodMemberStopped
        expr: max by (namespace, paxoscluster, pod, state) (synod_member_state{state=~"QUARANTINED|HALTED"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The member {{ $labels.namespace }}/{{ $labels.pod }} is {{ $labels.state | toLower }}.
          description: Its disk has lost acknowledged data (quarantined), or continuing would be unsafe (halted).
      - alert: SynodDiskLow
        expr: max by (namespace, paxoscluster, pod) (synod_disk_low) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.namespace }}/{{ $labels.pod }} will be full soon.
          description: Less than four times the reserve is free. Below the reserve, appends are rejected.
      - alert: SynodDiskSlow
        expr: >-
          sum by (namespace, paxoscluster, pod) (rate(synod_commit_seconds_sum[5m]))
          / sum by (namespace, paxoscluster, pod) (rate(synod_commit_seconds_count[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.namespace }}/{{ $labels.pod }} takes {{ $value | humanizeDuration }} for a write.
          description: If it is the leader's, or one of a majority, each append waits for it.
      - alert: SynodDiskDamaged
        expr: >-
          max by (namespace, paxoscluster, pod) (synod_rows_awaiting_repair > 0 or synod_wal_undecided > 0
          or synod_history_files_missing > 0 and delta(synod_history_files_missing[10m]) >= 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Entries on the disk of {{ $labels.namespace }}/{{ $labels.pod }} are damaged and not healed.
          description: No peer has supplied them. Reads of these entries fail at this member.
      - alert: SynodSessionTableFull
        expr: >-
          max by (namespace, paxoscluster) (synod_session_rows / (synod_session_rows_limit > 0)) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The session table of {{ $labels.namespace }}/{{ $labels.paxoscluster }} is {{ $value | humanizePercentage }} full.
          description: At 100%, new clients fail with QUOTA_EXCEEDED/SESSION.
      - alert: SynodQueueFailing
        expr: >-
          max by (namespace, paxoscluster, queue, type) (max_over_time(synod_queue_undeclared_jobs[2m])) > 0
          or on (namespace, paxoscluster, queue) max by (namespace, paxoscluster, queue) (
            max_over_time(synod_queue_dead_letters[2m]) + max_over_time(synod_queue_stalled[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The queue {{ $labels.queue }} of {{ $labels.namespace }}/{{ $labels.paxoscluster }} {{ if $labels.type }}has no worker for jobs of the type {{ $labels.type }}{{ else }}has dead letters or is stalled{{ end }}.
          description: The log is not trimmed past these jobs until they are finished, retried or cancelled.
      # Each member counts the replicas of the whole log. Only a member that has a leader is believed, since another may be behind.
      - alert: SynodReplicaFailing
        expr: >-
          max by (namespace, paxoscluster, machine, state) (synod_machine_replicas{state=~"stopped|differs"}
          and on (namespace, paxoscluster, pod) max_over_time(synod_has_leader[2m]) == 1) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A replica of the machine {{ $labels.machine }} in {{ $labels.namespace }}/{{ $labels.paxoscluster }} has the state {{ $labels.state }}.
          description: A stopped replica applies no commands, and one that differs may give wrong answers. `kubectl synod why` has the reason.
      - alert: SynodClockWasAhead
        expr: >-
          min by (namespace, paxoscluster) (synod_schedule_ahead_seconds) > 0
          or min by (namespace, paxoscluster) (delta(synod_entry_time_ahead_seconds[1h])) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The clocks of {{ $labels.namespace }}/{{ $labels.paxoscluster }} have been ahead.
          description: Scheduled jobs may have run early, and schedules may wait until you reset the clock.
      - alert: SynodChangePending
        expr: >-
          max by (namespace, paxoscluster, reason) (synod_operator_cluster_condition{condition="ChangesPending"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A change of {{ $labels.namespace }}/{{ $labels.paxoscluster }} could lose entries or jobs, and waits ({{ $labels.reason }}).
          description: With GracePeriod it applies by itself unless it is reverted. The condition ChangesPending says what is at stake, and when.
      - alert: SynodNotAsDeclared
        expr: >-
          max by (namespace, paxoscluster, condition, reason) (
          synod_operator_cluster_condition{condition=~"JobsReady|SiteReady|SiteRedundant|ZoneRedundant", reason!="ChangeBlocked"}) == 0
          unless on (namespace, paxoscluster) synod_operator_cluster_condition{condition="Available"} == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The condition {{ $labels.condition }} of {{ $labels.namespace }}/{{ $labels.paxoscluster }} is false.
          description: A queue or a schedule is not applied, the sites disagree, or the loss of one zone or site would stop the log.
      - alert: SynodBacklogGrowing
        expr: >-
          max by (namespace, paxoscluster, queue) (synod_queue_backlog_jobs)
          > max by (namespace, paxoscluster, queue) (synod_queue_backlog_jobs offset 30m)
          and max by (namespace, paxoscluster, queue) (synod_queue_oldest_job_age_seconds) > 900
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backlog of the queue {{ $labels.queue }} of {{ $labels.namespace }}/{{ $labels.paxoscluster }} keeps growing.
          description: Its oldest job has waited for more than 15 minutes. Unfinished jobs do not expire.
      - alert: SynodAccessFailing
        expr: >-
          sum by (namespace, paxoscluster, grant, reason) (
          increase(synod_remote_denials_total{reason!="INTERRUPTED/TOKEN"}[15m])) > 10
          or label_replace(sum by (namespace, paxoscluster) (rate(synod_key_fetch_failures_total[3m])) > 0,
          "reason", "KEY_FETCH_FAILED", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Remote access to {{ $labels.namespace }}/{{ $labels.paxoscluster }} fails with {{ $labels.reason }}.
          description: The audit log names the clients. KEY_FETCH_FAILED means that a member cannot fetch the signing keys of an issuer.
      # The shortest hold is 10 minutes, so this fires about 4 minutes before its end.
      - alert: SynodGrantHoldsRetention
        expr: >-
          max by (namespace, paxoscluster, grant) (
          synod_grant_retention_hold_seconds > synod_grant_retention_hold_limit_seconds / 2
          or synod_grant_retention_hold_seconds > 0 and synod_grant_revoked == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The grant {{ $labels.grant }} holds back the retention of {{ $labels.namespace }}/{{ $labels.paxoscluster }}.
          description: It is revoked, so the disks will fill; or it has used half of its retentionHold, after which it loses entries.
      - alert: SynodPurgeOverdue
        expr: max by (namespace, paxoscluster) (synod_purge_overdue_seconds) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Erased data of {{ $labels.namespace }}/{{ $labels.paxoscluster }} is on the volumes after its deadline.
          description: The status says what the purge waits for.
      - alert: SynodRetentionNotMet
        expr: max by (namespace, paxoscluster) (synod_streams_exceed_retention) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Streams keep {{ $labels.namespace }}/{{ $labels.paxoscluster }} beyond its default retention.
          description: Give their categories a retention rule, which may keep them forever.
      - alert: SynodLeaderUnstable
        expr: >-
          max by (namespace, paxoscluster) (changes(synod_fencing_epoch[30m])) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader of {{ $labels.namespace }}/{{ $labels.paxoscluster }} changed {{ $value }} times in 30 minutes.
          description: Appends wait during each change, for about as long as the election timeout.
      - alert: SynodCertificateExpires
        expr: >-
          min by (namespace, paxoscluster, pod) (synod_certificate_expires_seconds) < 7 * 86400
          or min by (namespace, paxoscluster, pod) (synod_ca_certificate_expires_seconds) < 7 * 86400
          or max by (namespace, paxoscluster, pod) (synod_certificate_stale) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.namespace }}/{{ $labels.pod }} is not renewed.
          description: Members with an expired certificate cannot connect to each other.
      - alert: SynodBackupFailing
        expr: >-
          max by (namespace, paxoscluster) (synod_backup_failing
          and on (namespace, paxoscluster, pod) synod_is_leader == 1) == 1
          or max by (namespace, paxoscluster) (synod_operator_cluster_condition{condition="BackupReady",
          reason=~"BackupFailing|BackupPending"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: New entries of {{ $labels.namespace }}/{{ $labels.paxoscluster }} are not archived.
          description: They would be lost with the volumes. The condition BackupReady has the error of the object store.
      - alert: SynodBackupUnverified
        expr: >-
          max by (namespace, paxoscluster) (synod_backup_verification_failed) == 1
          or max by (namespace, paxoscluster) (synod_history_remote_files_damaged) > 0
          or time() - max by (namespace, paxoscluster) (synod_backup_verified_timestamp_seconds > 0) > 3 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The archive of {{ $labels.namespace }}/{{ $labels.paxoscluster }} may not be restorable.
          description: It is damaged, or was not verified for three days. A tiered log may have no other copy.
      - alert: SynodBackupConflict
        expr: >-
          max by (namespace, paxoscluster) (synod_backup_conflict) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Another branch or log competes with {{ $labels.namespace }}/{{ $labels.paxoscluster }} for its archive.
          description: Clients may be writing to two logs, and the next restore will need a choice.
      - alert: SynodStandbyStale
        expr: >-
          max by (namespace, paxoscluster) (synod_standby_lag_seconds) > 180
          or max by (namespace, paxoscluster) (synod_standby_source_silence_seconds) > 180
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby {{ $labels.namespace }}/{{ $labels.paxoscluster }} is not up to date.
          description: It lags behind the archive, or its source has stopped writing to it.
      - alert: SynodOperatorAbsent
        expr: absent(synod_operator_leader == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No Synod operator holds the lease.
          description: Logs stay available, but lost members are not replaced, certificates are not renewed, and changes are not applied.
