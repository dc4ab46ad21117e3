# Everything that install.yaml has, as a base for kustomize. docs/operate/deploy.md has an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - install.yaml
