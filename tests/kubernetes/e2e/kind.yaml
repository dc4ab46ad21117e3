# The cluster of the kind job in .github/workflows/scheduled.yml.
apiVersion: kind.x-k8s.io/v1alpha4
kind: Cluster
nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
containerdConfigPatches:
  - |
    [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "/etc/containerd/certs.d"
kubeadmConfigPatches:
  # As on the local cluster: pods see a changed Secret after 10 s, and not after a minute.
  - |
    kind: KubeletConfiguration
    syncFrequency: 10s
