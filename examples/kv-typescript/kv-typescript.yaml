# A log of three members, and a store with its page beside each.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: kv-typescript
spec:
  replicas: 3
  storage:
    size: 1Gi
  retention:
    maxEntries: 1000000
  template:
    spec:
      containers:
        - name: kv-typescript
          image: REGISTRY/kv-typescript:0.6.0
          ports:
            - containerPort: 8080
