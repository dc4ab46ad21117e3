{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.scrape }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: synod-members
  namespace: {{ .Release.Namespace }}
  labels: {{- include "synod.monitorLabels" . | nindent 4 }}
spec:
  namespaceSelector:
    {{- if .Values.watchNamespaces }}
    matchNames: {{- toYaml .Values.watchNamespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchExpressions:
      - key: synod.dev/cluster
        operator: Exists
  podMetricsEndpoints:
    # The member's port has the second name if the application has a port with the first.
    {{- range list "health" "synod-health" }}
    - port: {{ . }}
      interval: {{ $monitoring.interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_container_name]
          regex: synod
          action: keep
        - sourceLabels: [__meta_kubernetes_pod_label_synod_dev_cluster]
          targetLabel: paxoscluster
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: synod-operator
  namespace: {{ .Release.Namespace }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "synod.labels" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      targetPort: http
      protocol: TCP
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: synod-operator
  namespace: {{ .Release.Namespace }}
  labels: {{- include "synod.monitorLabels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "synod.labels" . | nindent 6 }}
  endpoints:
    - port: http
      interval: {{ $monitoring.interval }}
      # The operator says itself which namespace a metric is about.
      honorLabels: true
{{- end }}
{{- if $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: synod
  namespace: {{ .Release.Namespace }}
  labels: {{- include "synod.monitorLabels" . | nindent 4 }}
spec:
  {{- $rules := .Files.Get "files/alerts.yaml" | fromYaml }}
  {{- range $rules.groups }}
  {{- range .rules }}
  {{- $_ := set .annotations "runbook_url" (printf "%s/%s.md" $monitoring.runbooks .alert) }}
  {{- end }}
  {{- end }}
  {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: synod-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "synod.labels" . | nindent 4 }}
    {{- with $monitoring.dashboardLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  synod.json: |-
    {{- .Files.Get "files/dashboard.json" | trim | replace "docs/operate/runbooks" $monitoring.runbooks | nindent 4 }}
{{- end }}
