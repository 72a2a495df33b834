apiVersion: v2
name: raftduck
description: The operator of Raftduck, an analytics database for Kubernetes
type: application
version: 0.5.0
appVersion: 0.5.0
# Validation rules of the resource need 1.29, the pods' preStop sleep 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [database, analytics, duckdb, raft]
