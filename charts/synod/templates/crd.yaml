{{- if .Values.crd.install }}
{{- /* The definitions are generated (files/crd.yaml, the same as manifests/crd.yaml). They are a template and
       not in crds/, so that an upgrade of the release upgrades them too. */}}
{{- $definitions := list }}
{{- $foreign := list }}
{{- $owner := "an installation without Helm" }}
{{- $fields := "" }}
{{- range splitList "\n---\n" (.Files.Get "files/crd.yaml") }}
{{- $crd := fromYaml . }}
{{- $definitions = append $definitions $crd }}
{{- with lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $crd.metadata.name }}
{{- $annotations := .metadata.annotations | default dict }}
{{- $name := get $annotations "meta.helm.sh/release-name" }}
{{- $namespace := get $annotations "meta.helm.sh/release-namespace" }}
{{- if or (ne $name $.Release.Name) (ne $namespace $.Release.Namespace) }}
{{- $foreign = append $foreign (printf "crd/%s" $crd.metadata.name) }}
{{- if $name }}
{{- $owner = printf "release %s in namespace %s" $name $namespace }}
{{- else }}
{{- /* Otherwise the next upgrade conflicts with what kubectl has applied. */}}
{{- $fields = `sed 's/"manager": "kubectl"/"manager": "helm"/' | kubectl replace -f -` }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- /* Helm refuses to change objects of another release, and does not say how to fix it. */}}
{{- with join " " $foreign }}
{{- $fields = ternary (printf "\n  kubectl get %s -o json --show-managed-fields | %s" . $fields) "" (ne $fields "") }}
{{- $label := printf "kubectl label %s app.kubernetes.io/managed-by=Helm --overwrite" . }}
{{- $release := printf "meta.helm.sh/release-name=%s meta.helm.sh/release-namespace=%s" $.Release.Name $.Release.Namespace }}
{{- $annotate := printf "kubectl annotate %s %s --overwrite" . $release }}
{{- fail (printf "\n\nThe resource definitions are there already, from %s. Hand them to this release, which changes no log:\n%s\n  %s\n  %s\n\nOr add --set crd.install=false, and apply manifests/crd.yaml yourself before each upgrade.\n" $owner $fields $label $annotate) }}
{{- end }}
{{- range $crd := $definitions }}
{{- if $.Values.crd.keep }}
{{- $_ := set $crd.metadata "annotations" (dict "helm.sh/resource-policy" "keep") }}
{{- end }}
{{- $_ := set $crd.metadata "labels" (include "synod.labels" $ | fromYaml) }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
