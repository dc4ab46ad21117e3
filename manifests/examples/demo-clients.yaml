# An ordinary Deployment and a Job in another namespace, which use the log of demo.yaml through the proxy.
# On Kubernetes 1.36 apply this file as it is; on older versions: kubectl synod inject -f FILE | kubectl apply -f -
apiVersion: v1
kind: Namespace
metadata:
  name: synod-demo-clients
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: writer
  namespace: synod-demo-clients
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: synod-demo-clients
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web, synod.dev/log: demo, synod.dev/log-namespace: synod-demo}
    spec:
      serviceAccountName: writer
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: journal
          image: registry.invalid/journal:0.6.0
          args: [write, --id=web, --until-signal, --rate=10, --timeout=120]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: import
  namespace: synod-demo-clients
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {app: import, synod.dev/log: demo, synod.dev/log-namespace: synod-demo}
    spec:
      serviceAccountName: writer
      restartPolicy: Never
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: journal
          image: registry.invalid/journal:0.6.0
          # Half an hour of work, unless SIGTERM ends it earlier.
          args: [write, --id=import, --count=18000, --rate=10, --timeout=120]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
