resources: [deployment.yaml]
components: [../synod]
patches:
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web}
      spec: {template: {spec: {containers: [{name: app, tty: true}]}}}
