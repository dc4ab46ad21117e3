{{- /* The policy is generated (files/injection.yaml, the same as manifests/injection.yaml). Kubernetes serves its API from
       1.36 on, and from 1.34 on with a feature gate. */}}
{{- $version := "" }}
{{- range list "admissionregistration.k8s.io/v1beta1" "admissionregistration.k8s.io/v1" }}
{{- if $.Capabilities.APIVersions.Has (printf "%s/MutatingAdmissionPolicy" .) }}
{{- $version = . }}
{{- end }}
{{- end }}
{{- /* `helm upgrade --reuse-values` from a version without this value does not apply the default of values.yaml. */}}
{{- $injection := .Values.injection | default (dict "enabled" true) }}
{{- if and $injection.enabled $version }}
{{- $text := .Files.Get "files/injection.yaml" }}
{{- $text = replace "synod-operator-synod-system" (include "synod.clusterName" .) $text }}
{{- $text = regexReplaceAllLiteral "registry.invalid/synod-sidecar:[^\"\\\\]+" $text (include "synod.image" .Values.sidecarImage) }}
{{- range splitList "\n---\n" $text }}
{{- $object := fromYaml . }}
{{- $_ := set $object "apiVersion" $version }}
{{- $_ := set $object.metadata "labels" (include "synod.labels" $ | fromYaml) }}
{{- if and (eq $object.kind "MutatingAdmissionPolicyBinding") $.Values.watchNamespaces }}
{{- $watched := dict "key" "kubernetes.io/metadata.name" "operator" "In" "values" $.Values.watchNamespaces }}
{{- $_ := set $object.spec "matchResources" (dict "namespaceSelector" (dict "matchExpressions" (list $watched))) }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
