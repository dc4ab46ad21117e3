# One pod template, with every kind of reference, in a StatefulSet and in a PaxosCluster.
apiVersion: v1
kind: List
items:
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: control}
    spec:
      volumeClaimTemplates: &claims [{metadata: {name: state}, spec: {storageClassName: fast}}]
      template: &template
        metadata: {labels: {app: shop}, annotations: {note: base}}
        spec:
          serviceAccountName: account
          priorityClassName: high
          imagePullSecrets: [{name: keys}]
          initContainers: &containers
            - name: app
              image: shop:1
              ports: [{containerPort: 80}]
              envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: keys}}]
              env:
                - {name: A, valueFrom: {configMapKeyRef: {name: settings, key: A}}}
                - {name: B, valueFrom: {secretKeyRef: {name: keys, key: B}}}
          containers: *containers
          volumes:
            - {name: a, configMap: {name: settings}}
            - {name: b, secret: {secretName: keys}}
            - {name: c, projected: {sources: [{configMap: {name: settings}}, {secret: {name: keys}}]}}
            - {name: d, persistentVolumeClaim: {claimName: shared}}
            - {name: scratch, emptyDir: {}}
  - apiVersion: synod.dev/v1alpha1
    kind: PaxosCluster
    metadata: {name: shop}
    spec:
      volumeClaimTemplates: *claims
      template: *template
      image: sidecar:1
      storage: {storageClassName: fast}
      backup: {credentials: {secretName: keys}}
      queues: [{name: emails, types: [email]}, {name: charges, types: [charge]}]
      access:
        grants: [{name: all, serviceAccounts: [{name: account}, {name: account, namespace: other}]}]
  - {apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {name: bare}, spec: {replicas: 3}}
  - apiVersion: autoscaling/v2
    kind: HorizontalPodAutoscaler
    metadata: {name: scaler}
    spec: {scaleTargetRef: {apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, name: shop}}
  - {apiVersion: synod.dev/v1alpha1, kind: PaxosRecovery, metadata: {name: recovery}, spec: {clusterRef: {name: shop}}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: account}}
  - {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: shared}}
  - {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}}
  - {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}}
