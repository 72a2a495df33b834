# Three workers with a copy of everything each, two gateways. The operator makes the tokens:
#   kubectl get secret flights-tokens -o jsonpath='{.data.admin}' | base64 -d
apiVersion: raftduck.io/v1alpha1
kind: AnalyticsCluster
metadata:
  name: flights
spec:
  image: raftduck:0.5.0
  autoSplit: true
  workers:
    storage:
      size: 10Gi
