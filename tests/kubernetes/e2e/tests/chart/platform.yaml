---
# Source: synod/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: synod-operator
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
---
# Source: synod/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: synod-operator-synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
rules:
  - apiGroups: [synod.dev]
    resources: [paxosclusters]
    verbs: [get, list, watch, patch]
  - apiGroups: [synod.dev]
    resources: [paxosrecoveries]
    verbs: [get, list, watch]
  - apiGroups: [synod.dev]
    resources: [paxosclusters/status]
    verbs: [patch, update]
  - apiGroups: [synod.dev]
    resources: [paxosrecoveries/status]
    verbs: [update]
  - apiGroups: [synod.dev]
    resources: [paxosclusters/finalizers]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [services, configmaps]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch, delete]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, patch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, patch, delete]
  - apiGroups: [""]
    resources: [events]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [synod-operator]
    verbs: [get]
---
# Source: synod/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: synod-operator-synod-system-nodes
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
rules:
  - apiGroups: [""]
    resources: [nodes, persistentvolumes]
    verbs: [get, list, watch]
---
# Source: synod/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: synod-operator-synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: synod-operator-synod-system
subjects:
  - kind: ServiceAccount
    name: synod-operator
    namespace: synod-system
---
# Source: synod/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: synod-operator-synod-system-nodes
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: synod-operator-synod-system-nodes
subjects:
  - kind: ServiceAccount
    name: synod-operator
    namespace: synod-system
---
# Source: synod/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: synod-operator
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [synod-operator]
    verbs: [get, update]
---
# Source: synod/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: synod-operator
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: synod-operator
subjects:
  - kind: ServiceAccount
    name: synod-operator
    namespace: synod-system

---
# Source: synod/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: synod-operator
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: synod-operator
      app.kubernetes.io/instance: synod
  template:
    metadata:
      labels:
        app.kubernetes.io/name: synod-operator
        app.kubernetes.io/instance: synod
    spec:
      serviceAccountName: synod-operator
      imagePullSecrets:
        - name: registry
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 30
      containers:
        - name: operator
          image: "registry.example/synod-operator:0.6.0"
          imagePullPolicy: IfNotPresent
          command: [synod-operator]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SYNOD_SIDECAR_IMAGE
              value: "registry.example/synod-sidecar:0.6.0"
            - name: SYNOD_CLUSTER_DOMAIN
              value: "cluster.local"
            - name: SYNOD_MAX_ROLLOUTS
              value: "1"
            - name: SYNOD_LOG
              value: "info"
            - name: SYNOD_PULL_SECRETS
              value: "registry"
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      nodeSelector:
        pool: system
      tolerations:
        - key: system
          operator: Exists
---
# Source: synod/templates/tests/installation.yaml
apiVersion: v1
kind: Pod
metadata:
  name: synod-operator-test
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator-test
    app.kubernetes.io/instance: synod
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  serviceAccountName: synod-operator
  restartPolicy: Never
  imagePullSecrets:
    - name: registry
  securityContext:
    runAsNonRoot: true
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: test
      image: "registry.example/synod-operator:0.6.0"
      imagePullPolicy: IfNotPresent
      command: [synod-operator, check]
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: SYNOD_SIDECAR_IMAGE
          value: "registry.example/synod-sidecar:0.6.0"
        - name: SYNOD_CLUSTER_DOMAIN
          value: "cluster.local"
        - name: SYNOD_MAX_ROLLOUTS
          value: "1"
        - name: SYNOD_LOG
          value: "info"
        - name: SYNOD_PULL_SECRETS
          value: "registry"
      resources:
        limits:
          memory: 256Mi
        requests:
          cpu: 50m
          memory: 64Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
  nodeSelector:
    pool: system
  tolerations:
    - key: system
      operator: Exists

