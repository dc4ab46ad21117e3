# Places one order. It needs a proxy for each log: see README.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: order
spec:
  template:
    spec:
      serviceAccountName: shards
      restartPolicy: Never
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: shards
          image: REGISTRY/shards:0.6.0
          args: [order, acme, kettle]
          env:
            - {name: OPEN_SHARDS, value: shard-a shard-b}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
