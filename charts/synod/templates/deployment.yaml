{{- /* A second operator for the same namespaces would do nothing. Only a cluster-wide installation has the
        permissions to check this; otherwise the condition Contested reports it. */}}
{{- if not .Values.watchNamespaces }}
{{- range (lookup "apps/v1" "Deployment" "" "").items }}
{{- if and (eq (dig "labels" "app.kubernetes.io/name" "" .metadata) "synod-operator") (ne .metadata.namespace $.Release.Namespace) }}
{{- fail (printf "An operator is installed in namespace %s. Upgrade or uninstall that one, or give both their own watchNamespaces." .metadata.namespace) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: synod-operator
  namespace: {{ .Release.Namespace }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "synod.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "synod.labels" . | nindent 8 }}
        {{- with omit .Values.podLabels "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Values.serviceAccount.name }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext: {{- include "synod.podSecurity" . | nindent 8 }}
      terminationGracePeriodSeconds: 30
      containers:
        - name: operator
          image: {{ include "synod.image" .Values.image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [synod-operator]
          env: {{- include "synod.env" . | nindent 12 }}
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "synod.containerSecurity" . | nindent 12 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
