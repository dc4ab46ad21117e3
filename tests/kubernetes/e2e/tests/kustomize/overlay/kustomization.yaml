resources: [../base]
namespace: production
namePrefix: prod-
labels:
  - {pairs: {stage: prod}, includeSelectors: true}
  - {pairs: {team: sales}, includeTemplates: true}
commonAnnotations: {owner: sales}
images: [{name: shop, newTag: '2'}, {name: sidecar, newTag: '2'}]
replicas: [{name: shop, count: 5}, {name: control, count: 5}]
patches:
  - target: {name: shop|control}
    patch: |
      kind: Any
      metadata: {name: any}
      spec:
        template:
          spec:
            containers:
              - {name: app, resources: {limits: {memory: 1Gi}}, env: [{name: C, value: '3'}], ports: [{containerPort: 81}]}
            volumes: [{name: scratch, $patch: delete}]
  - patch: |
      apiVersion: synod.dev/v1alpha1
      kind: PaxosCluster
      metadata: {name: shop}
      spec: {queues: [{name: emails, maxAttempts: 3}]}
