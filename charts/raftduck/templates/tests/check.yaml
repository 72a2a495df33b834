# `helm test`: whether the operator is at work, asked as its own account.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "raftduck.name" . }}-check
  namespace: {{ .Release.Namespace | quote }}
  labels:
    app.kubernetes.io/name: raftduck-check
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  serviceAccountName: {{ include "raftduck.name" . }}
  restartPolicy: Never
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext: {{- include "raftduck.podSecurityContext" . | nindent 4 }}
  containers:
  - name: check
    image: {{ include "raftduck.image" . }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    command: [raftduck-operator]
    args:
    - check
    - --namespace={{ .Release.Namespace }}
    {{- with .Values.watchNamespaces }}
    - --watch-namespaces={{ join "," . }}
    {{- end }}
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop: [ALL]
      readOnlyRootFilesystem: true
