# The image of the operator. Clusters name theirs in spec.image.
image:
  repository: raftduck
  # If empty, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of operators. Only the holder of the Lease acts, and the others wait for it.
replicas: 1

# The namespaces to watch. If empty, all. Otherwise, the operator gets a Role in each of them.
watchNamespaces: []

# Whether the operator may read nodes and persistent volumes, which belong to no namespace. Without this permission,
# stores are not spread over zones, and a volume on a deleted node is not noticed.
readNodes: true

crd:
  # Whether the chart installs and upgrades the definitions of AnalyticsCluster and AnalyticsBackup.
  install: true
  # Whether they stay when the chart is uninstalled. Otherwise, all clusters are deleted with them.
  keep: true

log:
  level: info
  format: json

resources:
  requests:
    cpu: 20m
    memory: 64Mi
  limits:
    memory: 128Mi

nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""

# Further variables of the operator's container.
env: []

# Leaves the operator's user and group to the platform, as OpenShift requires.
arbitraryUser: false

serviceAccount:
  annotations: {}

podAnnotations: {}
podLabels: {}

# A PodMonitor for the operator itself. Those of clusters are set in their spec.monitoring. Needs Prometheus Operator.
podMonitor:
  enabled: false
  labels: {}

# Alerts for clusters and for the operator, each with a procedure. Needs Prometheus Operator. Also installs the
# operator's PodMonitor, since without it, the alert RaftduckOperatorAbsent would always fire.
alerts:
  enabled: false
  labels: {}
  # The address of the procedures. The alert's name is appended to it.
  runbookUrl: https://example.com/raftduck/procedures.md#

# A Grafana dashboard that shows one cluster at a time, as a ConfigMap. Grafana's sidecar finds it by these labels.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
