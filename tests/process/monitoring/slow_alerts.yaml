# Tests of the alerts that take days to fire. Evaluating all rules for each minute of those would take minutes.
rule_files: [../../../charts/synod/files/alerts.yaml]
evaluation_interval: 20m
tests:
  - name: "SynodBackupUnverified: damage, or an old verification; not a log without a backup"
    interval: 1m
    input_series:
      - {series: 'synod_backup_verification_failed{namespace="ns", paxoscluster="shop", pod="shop-0"}', values: '0x4320 1x60'}
      - {series: 'synod_backup_verified_timestamp_seconds{namespace="ns", paxoscluster="web", pod="web-0"}', values: '60x4380'}
      - {series: 'synod_backup_verified_timestamp_seconds{namespace="ns", paxoscluster="none", pod="none-0"}', values: '0x4380'}
    alert_rule_test:
      - {eval_time: 72h, alertname: SynodBackupUnverified, exp_alerts: []}
      - eval_time: 73h
        alertname: SynodBackupUnverified
        exp_alerts:
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: shop}
            exp_annotations:
              summary: "The archive of ns/shop may not be restorable."
              description: "It is damaged, or was not verified for three days. A tiered log may have no other copy."
          - exp_labels: {severity: warning, namespace: ns, paxoscluster: web}
            exp_annotations:
              summary: "The archive of ns/web may not be restorable."
              description: "It is damaged, or was not verified for three days. A tiered log may have no other copy."
