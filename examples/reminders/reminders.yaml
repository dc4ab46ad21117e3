# A log of three members, and a Deployment of Celery workers.
# Before Kubernetes 1.36 its pods need `kubectl synod inject`: see README.md.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: reminders
spec:
  replicas: 3
  storage:
    size: 1Gi
  access:
    grants:
      # A grant may consume the queues that begin with its name, which is therefore the broker's namespace.
      - name: celery
        serviceAccounts:
          - name: reminders-app
        allow: [read, append, consume]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: reminders-app
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: reminders-app
spec:
  replicas: 2
  selector:
    matchLabels: { app: reminders-app }
  template:
    metadata:
      labels:
        app: reminders-app
        synod.dev/log: reminders
    spec:
      serviceAccountName: reminders-app
      securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: reminders
          image: REGISTRY/reminders:0.6.0
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
