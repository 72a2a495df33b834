apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: analyticsbackups.raftduck.io
spec:
  group: raftduck.io
  names:
    categories:
    - analytics
    kind: AnalyticsBackup
    plural: analyticsbackups
    shortNames:
    - ab
    singular: analyticsbackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.conditions[0].reason
      name: State
      type: string
    - jsonPath: .status.backup
      name: Backup
      type: string
    - jsonPath: .status.rows
      name: Rows
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One full backup of an AnalyticsCluster. Deleting the resource keeps the backup's files.
        properties:
          spec:
            description: What to back up, and where to.
            properties:
              cluster:
                description: The name of an AnalyticsCluster in the same namespace.
                maxLength: 40
                minLength: 1
                type: string
              location:
                description: The name of one of the cluster's spec.locations, or a directory in it. If absent, its spec.backup.location.
                maxLength: 1024
                minLength: 1
                type: string
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: 'a backup cannot be changed: create another'
              rule: self == oldSelf
          status:
            description: How far a backup is.
            properties:
              backup:
                description: The backup's id, for spec.bootstrap.restore.backup.
                type: string
              bytes:
                default: 0
                description: The size of the files that are written.
                format: int64
                type: integer
              clusterUuid:
                description: The UUID of the cluster that wrote it.
                type: string
              conditions:
                description: The condition Ready, with the reason Pending, Running, Retrying or Complete.
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      format: int64
                      minimum: 0.0
                      type: integer
                    reason:
                      maxLength: 1024
                      minLength: 1
                      type: string
                    status:
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      maxLength: 316
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              location:
                description: The location that has it.
                type: string
              rows:
                default: 0
                description: The rows that are written.
                format: int64
                type: integer
              time:
                description: The time of its restore point, once it is complete.
                type: string
            type: object
        required:
        - spec
        title: AnalyticsBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
