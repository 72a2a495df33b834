{{- /* A template, so that upgrading the chart upgrades the definition: Helm never upgrades what is in crds/. */ -}}
{{- if .Values.crd.install }}
{{- $annotations := dict }}
{{- if .Values.crd.keep }}
{{- /* For Helm, Flux and Argo CD: deleting the definition would delete every cluster. */ -}}
{{- $_ := set $annotations "helm.sh/resource-policy" "keep" }}
{{- $_ := set $annotations "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- $_ := set $annotations "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- end }}
{{- range list "files/analyticsclusters.yaml" "files/analyticsbackups.yaml" }}
{{- $crd := $.Files.Get . | fromYaml }}
{{- $_ := set $crd.metadata "labels" (include "raftduck.labels" $ | fromYaml) }}
{{- $_ := set $crd.metadata "annotations" $annotations }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
