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
kind: Role
metadata:
  name: synod-operator-synod-system
  namespace: shop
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
kind: Role
metadata:
  name: synod-operator-synod-system
  namespace: billing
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
  name: synod-operator-synod-system
  namespace: shop
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: synod-operator-synod-system
subjects:
  - kind: ServiceAccount
    name: synod-operator
    namespace: synod-system

---
# Source: synod/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: synod-operator-synod-system
  namespace: billing
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: synod-operator-synod-system
subjects:
  - kind: ServiceAccount
    name: synod-operator
    namespace: synod-system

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
# Source: synod/templates/monitoring.yaml
apiVersion: v1
kind: Service
metadata:
  name: synod-operator
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
  ports:
    - name: http
      port: 8080
      targetPort: http
      protocol: TCP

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
  replicas: 2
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
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 30
      containers:
        - name: operator
          image: "registry.invalid/synod-operator:0.6.0"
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
              value: "registry.invalid/synod-sidecar:0.6.0"
            - name: SYNOD_CLUSTER_DOMAIN
              value: "cluster.local"
            - name: SYNOD_MAX_ROLLOUTS
              value: "1"
            - name: SYNOD_LOG
              value: "info"
            - name: SYNOD_WATCH_NAMESPACES
              value: "shop,billing"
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

---
# Source: synod/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: synod-members
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
    release: prometheus
spec:
  namespaceSelector:
    matchNames:
      - shop
      - billing
  selector:
    matchExpressions:
      - key: synod.dev/cluster
        operator: Exists
  podMetricsEndpoints:
    # The member's port has the second name if the application has a port with the first.
    - port: health
      interval: 30s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_container_name]
          regex: synod
          action: keep
        - sourceLabels: [__meta_kubernetes_pod_label_synod_dev_cluster]
          targetLabel: paxoscluster
    - port: synod-health
      interval: 30s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_container_name]
          regex: synod
          action: keep
        - sourceLabels: [__meta_kubernetes_pod_label_synod_dev_cluster]
          targetLabel: paxoscluster

---
# Source: synod/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: synod-operator
  namespace: synod-system
  labels:
    app.kubernetes.io/name: synod-operator
    app.kubernetes.io/instance: synod
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: synod-operator
      app.kubernetes.io/instance: synod
  endpoints:
    - port: http
      interval: 30s
      # The operator says itself which namespace a metric is about.
      honorLabels: true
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
  securityContext:
    runAsNonRoot: true
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: test
      image: "registry.invalid/synod-operator:0.6.0"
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
          value: "registry.invalid/synod-sidecar:0.6.0"
        - name: SYNOD_CLUSTER_DOMAIN
          value: "cluster.local"
        - name: SYNOD_MAX_ROLLOUTS
          value: "1"
        - name: SYNOD_LOG
          value: "info"
        - name: SYNOD_WATCH_NAMESPACES
          value: "shop,billing"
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

