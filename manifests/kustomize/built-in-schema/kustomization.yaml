# A custom schema replaces kustomize's own, after which a patch to a Deployment would replace its containers. kustomize
# keeps both schemas only if it has already read an object of a kind that Kubernetes does not have. This transformer is
# such an object, and changes nothing.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
transformers:
  - '{apiVersion: builtin, kind: LabelTransformer, metadata: {name: no-labels}}'
