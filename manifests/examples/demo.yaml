# A log of three members and an application beside each. The application, a
# journal, uses only the socket at $SYNOD_SOCKET.
apiVersion: v1
kind: Namespace
metadata:
  name: synod-demo
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: synod.dev/v1alpha1
kind: PaxosCluster
metadata:
  name: demo
  namespace: synod-demo
spec:
  replicas: 3
  storage:
    size: 1Gi
  # The pods of demo-clients.yaml.
  access:
    grants:
      - name: writers
        serviceAccounts: [{namespace: synod-demo-clients, name: writer}]
        allow: [read, append]
  template:
    spec:
      # No two members on one node where there are enough: the loss of a node
      # is then never the loss of the quorum.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              synod.dev/cluster: demo
      containers:
        - name: journal
          image: registry.invalid/journal:0.6.0
          imagePullPolicy: IfNotPresent
          args: [run]
          # What the namespace's Pod Security level requires.
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
