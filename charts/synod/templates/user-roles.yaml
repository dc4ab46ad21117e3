{{- if and .Values.aggregateRoles .Values.crd.install }}
{{- /* admin includes edit, which includes view. */}}
{{- $resources := dict "view" "paxosclusters, paxosrecoveries" "edit" "paxosclusters, paxosclusters/scale" "admin" "paxosrecoveries" }}
{{- range $role, $names := $resources }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "synod.clusterName" $ }}-{{ $role }}
  labels: {{- include "synod.labels" $ | nindent 4 }}
    {{- if or (eq $role "view") $.Values.aggregateWriteRoles }}
    rbac.authorization.k8s.io/aggregate-to-{{ $role }}: "true"
    {{- end }}
rules:
  - apiGroups: [synod.dev]
    resources: [{{ $names }}]
    verbs: [{{ eq $role "view" | ternary "get, list, watch" "get, create, update, patch, delete, deletecollection" }}]
{{- end }}
{{- end }}
