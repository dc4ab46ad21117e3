apiVersion: v2
name: synod
description: The operator of Synod, replicated logs for applications in Kubernetes
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.33.0-0"
keywords: [log, consensus, paxos, replication, event-sourcing, operator]
annotations:
  artifacthub.io/category: database
  artifacthub.io/license: Apache-2.0
  artifacthub.io/prerelease: "true"
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Deep Insights
  artifacthub.io/images: |
    - name: operator
      image: registry.invalid/synod-operator:0.6.0
    - name: sidecar
      image: registry.invalid/synod-sidecar:0.6.0
  artifacthub.io/crds: |
    - kind: PaxosCluster
      version: v1alpha1
      name: paxosclusters.synod.dev
      displayName: Replicated log
      description: A log, its members and, with a template, the application that runs beside them
    - kind: PaxosRecovery
      version: v1alpha1
      name: paxosrecoveries.synod.dev
      displayName: Recovery from a lost quorum
      description: Reports what would be kept and lost, and recovers the log once you approve the report
  artifacthub.io/crdsExamples: |
    - apiVersion: synod.dev/v1alpha1
      kind: PaxosCluster
      metadata:
        name: demo
      spec:
        replicas: 3
