# Makes kustomize treat a PaxosCluster like a StatefulSet. Copy this folder, and list it under `components` in the
# kustomization that has the PaxosCluster. See docs/operate/gitops.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configurations: [fields.yaml]
# The order matters.
components: [built-in-schema, schema]
