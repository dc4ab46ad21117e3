# What the operator needs in a namespace that denies by default. Its members need `spec.networkPolicy` of their
# PaxosCluster: docs/operate/deploy.md, "Platform requirements".
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: synod-operator
  namespace: synod-system
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: synod-operator
  policyTypes: [Ingress, Egress]
  ingress:
    # Probes and metrics.
    - ports:
        - port: 8080
  egress:
    # The API server, at the port of its Service or its own: network plugins differ in which one they compare.
    - ports:
        - port: 443
        - port: 6443
    # The members of every log.
    - to:
        - namespaceSelector: {}
          podSelector:
            matchExpressions:
              - key: synod.dev/cluster
                operator: Exists
      ports:
        - port: 7401
