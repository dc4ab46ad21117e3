# A log of three members, and a Deployment of workers.
# Before Kubernetes 1.36 its pods need `kubectl synod inject`: see README.md.
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: jobs
spec:
  replicas: 3
  storage:
    size: 1Gi
  retention:
    maxEntries: 1000000
    rules:
      # Without this, the stream of each job would be kept forever.
      - { category: job, truncate: true }
  access:
    grants:
      - name: jobs
        serviceAccounts:
          - name: jobs-app
        allow: [read, append, consume]
        # Without this, the queue would have to be called jobs/compress.
        allConsumers: true
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: jobs-app
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: jobs-app
spec:
  replicas: 2
  selector:
    matchLabels: { app: jobs-app }
  template:
    metadata:
      labels:
        app: jobs-app
        synod.dev/log: jobs
    spec:
      serviceAccountName: jobs-app
      securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: jobs
          image: REGISTRY/jobs:0.6.0
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
