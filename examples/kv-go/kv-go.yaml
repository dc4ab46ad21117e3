# A log of three members, and a store beside each.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: kv-go
spec:
  replicas: 3
  storage:
    size: 1Gi
  retention:
    maxEntries: 1000000
  template:
    spec:
      containers:
        - name: kv-go
          image: REGISTRY/kv-go:0.6.0
          ports:
            - containerPort: 8080
