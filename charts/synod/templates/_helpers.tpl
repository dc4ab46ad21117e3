{{- define "synod.labels" -}}
app.kubernetes.io/name: synod-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "synod.clusterName" -}}
synod-operator-{{ .Release.Namespace }}
{{- end }}

{{- define "synod.subjects" -}}
- kind: ServiceAccount
  name: {{ .Values.serviceAccount.name }}
  namespace: {{ .Release.Namespace }}
{{- end }}

{{/* What the operator may do in the namespaces it watches. The same as
     manifests/install.yaml, which is generated: a test compares the two. */}}
{{- define "synod.rules" -}}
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
{{- end }}

{{- define "synod.podSecurity" -}}
runAsNonRoot: true
{{- if eq .Values.podSecurity "Restricted" }}
runAsUser: 65532
runAsGroup: 65532
{{- end }}
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{- define "synod.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{- define "synod.image" -}}
{{ .repository }}{{ if hasPrefix "sha256:" .tag }}@{{ else }}:{{ end }}{{ .tag }}
{{- end }}

{{- define "synod.env" -}}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: POD_NAMESPACE
  valueFrom:
    fieldRef:
      fieldPath: metadata.namespace
- name: SYNOD_SIDECAR_IMAGE
  value: {{ include "synod.image" .Values.sidecarImage | quote }}
- name: SYNOD_CLUSTER_DOMAIN
  value: {{ .Values.clusterDomain | quote }}
- name: SYNOD_MAX_ROLLOUTS
  value: {{ .Values.rollouts.maxConcurrent | quote }}
- name: SYNOD_LOG
  value: {{ .Values.log | quote }}
{{- with .Values.watchNamespaces }}
- name: SYNOD_WATCH_NAMESPACES
  value: {{ join "," . | quote }}
{{- end }}
{{- with .Values.imagePullSecrets }}
- name: SYNOD_PULL_SECRETS
  value: "{{ range $position, $secret := . }}{{ if $position }},{{ end }}{{ $secret.name }}{{ end }}"
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "synod.monitorLabels" -}}
{{ include "synod.labels" . }}
{{- with .Values.monitoring.labels }}
{{ toYaml . }}
{{- end }}
{{- end }}
