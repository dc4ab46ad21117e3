# A log of three members, and the service with a volume for its read model.
# Before Kubernetes 1.36 its pods need `kubectl synod inject`: see README.md.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: orders
spec:
  replicas: 3
  storage:
    size: 1Gi
  access:
    grants:
      - name: orders
        serviceAccounts:
          - name: orders-app
        allow: [read, append, consume, delete, lock]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: orders-app
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders-app
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: orders-app}
  template:
    metadata:
      labels:
        app: orders-app
        synod.dev/log: orders
    spec:
      serviceAccountName: orders-app
      securityContext: {runAsNonRoot: true, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: orders
          image: REGISTRY/orders:0.6.0
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env:
            - {name: DATABASE, value: /data/orders.db}
            - {name: WEBHOOK_URL, value: "http://fulfilment/webhooks"}
          startupProbe: {httpGet: {path: /healthz, port: 8000}, periodSeconds: 2, failureThreshold: 90}
          livenessProbe: {httpGet: {path: /healthz, port: 8000}, timeoutSeconds: 5}
          volumeMounts:
            - {name: read-model, mountPath: /data}
      volumes:
        - {name: read-model, persistentVolumeClaim: {claimName: orders-app}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: orders-app
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Service
metadata:
  name: orders-app
spec:
  selector: {app: orders-app}
  ports:
    - {port: 80, targetPort: 8000}
