apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "raftduck.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "raftduck.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
# For the Lease, whose holder acts.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "raftduck.name" . }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "raftduck.labels" . | nindent 4 }}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "raftduck.name" . }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "raftduck.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "raftduck.name" . }}-lease
subjects:
- kind: ServiceAccount
  name: {{ include "raftduck.name" . }}
  namespace: {{ .Release.Namespace | quote }}
{{- if .Values.readNodes }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "raftduck.clusterWide" . }}-nodes
  labels: {{- include "raftduck.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "raftduck.clusterWide" . }}-nodes
  labels: {{- include "raftduck.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "raftduck.clusterWide" . }}-nodes
subjects:
- kind: ServiceAccount
  name: {{ include "raftduck.name" . }}
  namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- $global := . }}
{{- range $namespace := .Values.watchNamespaces | default (list "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $namespace }}Role{{ else }}ClusterRole{{ end }}
metadata:
  {{- if $namespace }}
  name: {{ include "raftduck.name" $global }}
  namespace: {{ $namespace | quote }}
  {{- else }}
  name: {{ include "raftduck.clusterWide" $global }}
  {{- end }}
  labels: {{- include "raftduck.labels" $global | nindent 4 }}
rules:
{{ include "raftduck.rules" $global }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $namespace }}RoleBinding{{ else }}ClusterRoleBinding{{ end }}
metadata:
  {{- if $namespace }}
  name: {{ include "raftduck.name" $global }}
  namespace: {{ $namespace | quote }}
  {{- else }}
  name: {{ include "raftduck.clusterWide" $global }}
  {{- end }}
  labels: {{- include "raftduck.labels" $global | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  {{- if $namespace }}
  kind: Role
  name: {{ include "raftduck.name" $global }}
  {{- else }}
  kind: ClusterRole
  name: {{ include "raftduck.clusterWide" $global }}
  {{- end }}
subjects:
- kind: ServiceAccount
  name: {{ include "raftduck.name" $global }}
  namespace: {{ $global.Release.Namespace | quote }}
{{- end }}
{{- if .Values.crd.install }}
---
# Who administers or edits a namespace may have clusters there, and who views it sees them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "raftduck.clusterWide" . }}-edit
  labels:
    {{- include "raftduck.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
- apiGroups: [raftduck.io]
  resources: [analyticsclusters, analyticsclusters/scale, analyticsbackups]
  verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "raftduck.clusterWide" . }}-view
  labels:
    {{- include "raftduck.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
- apiGroups: [raftduck.io]
  resources: [analyticsclusters, analyticsclusters/scale, analyticsbackups]
  verbs: [get, list, watch]
{{- end }}
