# A log of three members; the command runs beside the one that leads.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: singleton
spec:
  replicas: 3
  storage:
    size: 1Gi
  retention:
    maxEntries: 100000
  template:
    spec:
      containers:
        - name: singleton
          image: REGISTRY/singleton:0.6.0
