# A log of three members, and a database beside each.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: sqlite
spec:
  replicas: 3
  storage:
    size: 1Gi
  retention:
    rules:
      - {types: [sql], maxAge: 7d}
  template:
    spec:
      containers:
        - name: sqlite
          image: REGISTRY/sqlite:0.6.0
          volumeMounts:
            - {name: replica, mountPath: /data}
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
  volumeClaimTemplates:
    - metadata: {name: replica}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
