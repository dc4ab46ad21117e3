# The directory, two shards, and the ServiceAccount that may use them.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: directory
spec:
  storage:
    size: 1Gi
  access:
    grants:
      - {name: shards, serviceAccounts: [{name: shards}], allow: [read, append]}
---
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: shard-a
spec:
  storage:
    size: 1Gi
  access:
    grants:
      - {name: shards, serviceAccounts: [{name: shards}], allow: [read, append]}
---
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: shard-b
spec:
  storage:
    size: 1Gi
  access:
    grants:
      - {name: shards, serviceAccounts: [{name: shards}], allow: [read, append]}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shards
