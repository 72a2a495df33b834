{{- define "raftduck.name" -}}
{{- if contains "raftduck" .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ printf "%s-raftduck" .Release.Name | trunc 50 | trimSuffix "-" }}{{ end }}
{{- end }}

{{- /* The name of objects without a namespace, since releases in different namespaces may have the same name. */ -}}
{{- define "raftduck.clusterWide" -}}
{{ include "raftduck.name" . }}-{{ .Release.Namespace }}
{{- end }}

{{- define "raftduck.selector" -}}
app.kubernetes.io/name: raftduck-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "raftduck.labels" -}}
{{ include "raftduck.selector" . }}
app.kubernetes.io/part-of: raftduck
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- /* Flux appends such a suffix to the version: +4f1b2c. */}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "raftduck.podSecurityContext" -}}
runAsNonRoot: true
{{- if not .Values.arbitraryUser }}
runAsUser: 10001
runAsGroup: 10001
{{- end }}
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{- define "raftduck.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /*
The operator's permissions in each namespace with clusters. Each rule is needed by a step of a reconcile. Some API
servers, such as OpenShift's, require the permission to delete an object for changing its owner. The operator sets the
owner of objects that have lost theirs: after `kubectl delete --cascade=orphan`, or if they were restored from a backup.
*/ -}}
{{- define "raftduck.rules" -}}
- apiGroups: [raftduck.io]
  resources: [analyticsclusters]
  verbs: [get, list, watch]
# A schedule creates backups, and the retention deletes them.
- apiGroups: [raftduck.io]
  resources: [analyticsbackups]
  verbs: [list, create, delete]
- apiGroups: [raftduck.io]
  resources: [analyticsclusters/status, analyticsbackups/status]
  verbs: [get, patch]
# To set a cluster as the owner of its objects, if the API server requires this permission.
- apiGroups: [raftduck.io]
  resources: [analyticsclusters/finalizers]
  verbs: [update]
# A StatefulSet is recreated without its pods if its template for volumes changes.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [serviceaccounts, configmaps]
  verbs: [get, create, patch, delete]
# The operator reads the credential and the certificate of a cluster's processes, and creates the credential. It creates
# tokens and passwords. It reads them, and the gateways' certificate, only for backups, restores and declared roles.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create]
# A worker is restarted by deleting its pod.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [get, create, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end }}
