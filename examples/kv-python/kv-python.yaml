# A log of three members, and a store beside each.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: kv-python
spec:
  replicas: 3
  storage:
    size: 1Gi
  retention:
    maxEntries: 1000000
  template:
    spec:
      containers:
        - name: kv-python
          image: REGISTRY/kv-python:0.2.0
