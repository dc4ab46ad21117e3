# An operator for two namespaces without any right in the rest of the cluster, scraped by a Prometheus.
watchNamespaces: [shop, billing]
readNodes: false
replicas: 2
crd: {install: false}
monitoring: {scrape: true, labels: {release: prometheus}}
injection:
  enabled: false
