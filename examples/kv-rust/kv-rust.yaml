# A log of three members, and a store beside each.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: kv-rust
spec:
  replicas: 3
  storage:
    size: 1Gi
  retention:
    maxEntries: 1000000
  template:
    spec:
      containers:
        - name: kv-rust
          image: REGISTRY/kv-rust:0.6.0
          ports:
            - containerPort: 8080
