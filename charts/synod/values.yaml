# Images of your own registry; the sidecar's is the default of every PaxosCluster
# whose spec names none. A tag may be a digest: sha256:...
# Set both repositories: no image is published, and registry.invalid does not exist.
image:
  repository: registry.invalid/synod-operator
  tag: 0.6.0
  pullPolicy: IfNotPresent
sidecarImage:
  repository: registry.invalid/synod-sidecar
  tag: 0.6.0
# For the operator, and for members whose template names none. Each namespace with
# a PaxosCluster needs its own copy of these Secrets.
imagePullSecrets: []

# Replicas of the operator; one holds the lease, the others stand by.
replicas: 1

# Namespaces whose PaxosClusters are run. Empty: all of them, by a ClusterRole.
# Named ones get a Role each, and the operator has no permissions anywhere else.
watchNamespaces: []

# Whether the operator may read nodes and volumes of the whole cluster. Without
# it the loss of a node must be declared manually (annotation synod.dev/replace),
# and a rolling restart does not check whether a node is cordoned.
readNodes: true

# Whether to install the ClusterRoles for users, by which the built-in roles
# view, edit and admin can read Synod's resources. They are installed only
# together with the definitions.
aggregateRoles: true

# Whether edit and admin can also write those resources. Every editor of a
# namespace can then have the operator create a ConfigMap in any other one.
aggregateWriteRoles: false

crd:
  # Whether the chart installs the CustomResourceDefinitions.
  install: true
  # Whether they stay when the release is removed. Removing them deletes every
  # PaxosCluster. Before that, delete those with storage.whenDeleted: Delete while
  # the operator still runs: it has to delete their volumes.
  keep: true

injection:
  # Whether pods with the label synod.dev/log get the proxy, by a MutatingAdmissionPolicy. It is installed
  # only if Kubernetes has that API (1.36 or newer); elsewhere use `kubectl synod inject`.
  enabled: true

# DNS domain of the cluster.
clusterDomain: cluster.local

serviceAccount:
  name: synod-operator
  annotations: {}

rollouts:
  # Maximum number of clusters that are rolled at once after an operator upgrade.
  maxConcurrent: 1

# Platform: the operator runs as the user that the platform assigns, as OpenShift requires,
# or else as the image's user 65532. Restricted: its pod asks for user 65532.
# Members follow podSecurity of their own PaxosCluster.
podSecurity: Platform

# Log level: off, error, warn, info, debug or trace; optionally per module,
# as in info,synod_operator=debug.
log: info

resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

nodeSelector: {}
tolerations: []
affinity: {}
podAnnotations: {}
podLabels: {}
priorityClassName: ""
# More environment variables for the operator, as in a container.
extraEnv: []

# docs/operate/monitor.md. The first two need the Prometheus operator.
monitoring:
  # A PodMonitor for the members, a Service and a ServiceMonitor for the operator.
  scrape: false
  # A PrometheusRule. Each alert has a page in docs/operate/runbooks.
  alerts: false
  # A ConfigMap with a Grafana dashboard.
  dashboard: false
  # Time between two scrapes.
  interval: 30s
  # Labels by which your Prometheus selects monitors and rules.
  labels: {}
  # Labels by which your Grafana finds dashboards.
  dashboardLabels:
    grafana_dashboard: "1"
  # Base URL of the runbooks that the alerts link to: a copy of docs/operate/runbooks.
  runbooks: docs/operate/runbooks
