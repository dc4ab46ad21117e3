# A platform that chooses users itself, a registry of its own, and nodes for operators.
image: {repository: registry.example/synod-operator, tag: 0.6.0}
sidecarImage: {repository: registry.example/synod-sidecar, tag: 0.6.0}
imagePullSecrets: [{name: registry}]
podSecurity: Platform
nodeSelector: {pool: system}
tolerations: [{key: system, operator: Exists}]
crd: {install: false}
injection:
  enabled: false
