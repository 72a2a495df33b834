apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: analyticsclusters.raftduck.io
spec:
  group: raftduck.io
  names:
    categories:
    - analytics
    kind: AnalyticsCluster
    plural: analyticsclusters
    shortNames:
    - ac
    singular: analyticscluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Workers that are ready.
      jsonPath: .status.readyReplicas
      name: Ready
      type: integer
    - description: Workers that the spec requests.
      jsonPath: .spec.workers.replicas
      name: Desired
      type: integer
    - jsonPath: .status.partitionMap.partitions
      name: Partitions
      type: integer
    - description: Partitions with fewer copies than specified.
      jsonPath: .status.partitionMap.underReplicated
      name: Under-replicated
      type: integer
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .status.endpoint
      name: Endpoint
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'An analytics database: DuckDB''s SQL, every row on several volumes through Raft.'
        properties:
          spec:
            description: The desired state.
            properties:
              auth:
                default: {}
                description: Authentication of clients.
                properties:
                  oidc:
                    description: Single sign-on.
                    properties:
                      audiences:
                        description: Audiences that are accepted beside the client's id.
                        items:
                          type: string
                        type: array
                      clientId:
                        description: The client's id.
                        maxLength: 253
                        minLength: 1
                        type: string
                      groupsClaim:
                        description: The claim with the user's groups. By default, groups.
                        type: string
                      issuer:
                        description: The issuer's URL.
                        maxLength: 2048
                        pattern: ^https://\S+$
                        type: string
                      scopes:
                        description: The scopes to ask for. By default, openid, email and profile.
                        items:
                          type: string
                        type: array
                      secretName:
                        description: A Secret with the key `clientSecret`, which gateways read when they start. Absent for a public client.
                        type: string
                      userClaim:
                        description: The claim with the user's name. By default, email.
                        type: string
                    required:
                    - clientId
                    - issuer
                    type: object
                  roles:
                    description: Users and roles that the operator keeps as they are declared. One that is left out stays as it is.
                    items:
                      description: A role, or with a Secret a user.
                      properties:
                        createSecret:
                          description: |-
                            If false, the operator waits for the Secret, which something else creates, such as Sealed Secrets or External
                            Secrets. By default, true.
                          type: boolean
                        ensure:
                          default: Present
                          description: Whether it is created or dropped.
                          enum:
                          - Present
                          - Absent
                          type: string
                        inRoles:
                          description: All roles that it is a member of, such as read, write or admin.
                          items:
                            type: string
                          type: array
                        name:
                          description: Its name in SQL.
                          maxLength: 63
                          pattern: ^[a-z_][-a-z0-9_.]*$
                          type: string
                        oidcGroups:
                          description: The issuer's groups whose members have this role.
                          items:
                            type: string
                          type: array
                        secretName:
                          description: |-
                            The Secret with the user's `password`. If there is none, the operator creates it, also with `username`, `host`,
                            `url` and `uri`. If absent, the role cannot log in.
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 256
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  tokenSecret:
                    description: |-
                      The Secret with the clients' tokens, one `token role` per line. Gateways read it again when it changes. If
                      absent, the operator creates one.
                    properties:
                      key:
                        default: tokens
                        description: The key.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: The Secret's name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                type: object
              autoSplit:
                description: Whether partitions split by themselves when they get large, or too few for the workers.
                type: boolean
              backup:
                description: The continuous archive, and scheduled backups. If absent, there are none.
                properties:
                  continuous:
                    default: true
                    description: Whether changes are archived all the time, so that the cluster can be restored to a point in time.
                    type: boolean
                  intervalSeconds:
                    description: The time between two restore points of the archive. If absent, 10 seconds.
                    format: int32
                    maximum: 3600.0
                    minimum: 1.0
                    type: integer
                  location:
                    description: The name of one of spec.locations, or a directory in it, such as backups/flights.
                    type: string
                  retention:
                    default: 7d
                    description: How long restore points and scheduled backups are kept, such as 36h or 30d. The newest always stays.
                    pattern: ^[1-9][0-9]{0,3}[hd]$
                    type: string
                  schedule:
                    description: 'When to take a full backup: cron''s five fields, or a name such as @daily. The first is taken at once.'
                    type: string
                  timeZone:
                    description: The schedule's time zone, such as Europe/Paris. If absent, UTC.
                    type: string
                required:
                - location
                type: object
              bootstrap:
                description: Where the data of a new resource comes from. If absent, from existing volumes, if there are any.
                properties:
                  adopt:
                    description: Adopts the volumes that an earlier cluster of this name left.
                    properties:
                      clusterUuid:
                        description: Its UUID, as its claims' label `raftduck.io/cluster-uuid` says.
                        pattern: ^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$
                        type: string
                    required:
                    - clusterUuid
                    type: object
                  new:
                    description: The cluster is new. Existing volumes are an error.
                    type: object
                  recover:
                    description: 'Reserved: the volumes that remain after a majority was lost.'
                    type: object
                  restore:
                    description: A new cluster begins with a backup. If volumes exist, their cluster continues instead.
                    properties:
                      at:
                        description: Takes the last restore point up to this time, such as 2026-03-01T09:30:00Z. If absent, the latest.
                        type: string
                      backup:
                        description: The id of a backup or archive there. Needed if the location has those of several clusters.
                        type: string
                      location:
                        description: The name of one of spec.locations, or a directory in it.
                        type: string
                    required:
                    - location
                    type: object
                type: object
                x-kubernetes-validations:
                - message: bootstrap takes exactly one of new, adopt, restore and recover
                  rule: '(has(self.new) ? 1 : 0) + (has(self.adopt) ? 1 : 0) + (has(self.restore) ? 1 : 0) + (has(self.recover) ? 1 : 0) == 1'
                - message: 'recover is reserved: this release makes a new cluster, adopts one''s volumes, or restores a backup'
                  rule: '!has(self.recover)'
              connections:
                description: The PostgreSQL and Kafka servers that sources may read.
                items:
                  description: A PostgreSQL database or a Kafka cluster.
                  properties:
                    caSecretName:
                      description: A Secret whose ca.crt has the authority of the server's certificate.
                      type: string
                    certificateSecretName:
                      description: A Secret whose tls.crt and tls.key identify the gateways to the server.
                      type: string
                    name:
                      description: The name by which CREATE SOURCE refers to it.
                      maxLength: 40
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    secretKeys:
                      description: Other names for the keys of these Secrets.
                      properties:
                        ca:
                          description: In caSecretName, instead of `ca.crt`.
                          type: string
                        certificate:
                          description: In certificateSecretName, instead of `tls.crt`. Strimzi's is `user.crt`.
                          type: string
                        password:
                          description: In secretName, instead of `password`.
                          type: string
                        privateKey:
                          description: In certificateSecretName, instead of `tls.key`. Strimzi's is `user.key`.
                          type: string
                        uri:
                          description: In secretName, instead of `uri`.
                          type: string
                      type: object
                    secretName:
                      description: |-
                        A Secret with the key `password`, or, if there is no url, with the whole URL in the key `uri`. Gateways read it again
                        whenever they connect.
                      type: string
                    url:
                      description: '`postgres://user@host/database` or `kafka://user@host:9092`, with options, and without a password.'
                      maxLength: 4096
                      pattern: ^(postgres|postgresql|kafka)://([^:@\s]+@)?[^@\s]+$
                      type: string
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: a connection needs url or secretName
                    rule: has(self.url) || has(self.secretName)
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              control:
                default:
                  replicas: 2
                  resources: {}
                  service:
                    type: ClusterIP
                description: The gateways that take rows and SQL.
                properties:
                  autoscaled:
                    description: Leaves the number of gateways to an autoscaler of their Deployment. They only start with that of replicas.
                    type: boolean
                  busyWaitMilliseconds:
                    description: How long new rows wait while workers have no room for them, before their request gets 429. If absent, 10 s.
                    format: int32
                    maximum: 30000.0
                    minimum: 100.0
                    type: integer
                  exports:
                    description: The volume to which scheduled queries export rows. If absent, such exports fail.
                    properties:
                      claimName:
                        description: A PersistentVolumeClaim of the cluster's namespace that all gateways can mount at once (ReadWriteMany).
                        maxLength: 253
                        minLength: 1
                        type: string
                      subPath:
                        description: The directory of the volume that the gateways use. If absent, all of it.
                        maxLength: 1024
                        minLength: 1
                        type: string
                    required:
                    - claimName
                    type: object
                  flightSql:
                    description: Serves Arrow Flight SQL on port 32010 of the Service.
                    type: boolean
                  ingress:
                    description: The Ingress for clients outside the Kubernetes cluster. If absent, there is none.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Its annotations. Many controllers cap a request's body below control's 64 MiB unless told otherwise here.
                        type: object
                      className:
                        description: The Ingress class. If absent, the Kubernetes cluster's default.
                        type: string
                      host:
                        description: The host name that clients use.
                        maxLength: 253
                        minLength: 1
                        type: string
                      path:
                        default: /
                        description: 'Which paths reach the gateways, unchanged: all of them, or only those below /v1.'
                        pattern: ^/
                        type: string
                      tlsSecretName:
                        description: The Secret with the host's certificate. If absent, clients use plain HTTP.
                        type: string
                    required:
                    - host
                    type: object
                  memory:
                    description: DuckDB's memory in each gateway, such as 1Gi. If absent, a quarter of the memory limit.
                    pattern: ^[0-9]{1,18}(\.[0-9]{1,3})?([KMGTPE]iB?|[kMGTP])?$
                    type: string
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of the nodes that gateways may run on.
                    type: object
                  pod:
                    description: Additions to the gateways' pods.
                    properties:
                      affinity:
                        description: As in a pod. The operator's anti-affinity stays.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations of the pods.
                        type: object
                      containerSecurityContext:
                        description: Replaces the container's security context.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      env:
                        description: Further variables, as in a container. One that the operator also sets replaces the operator's.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      envFrom:
                        description: Secrets and ConfigMaps with variables, as in a container.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels of the pods.
                        type: object
                      securityContext:
                        description: Replaces the pods' security context. On OpenShift, set it to {}.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      serviceAccountAnnotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the pods' service account, such as those for workload identity.
                        type: object
                      topologySpreadConstraints:
                        description: As in a pod. A constraint without a labelSelector counts these pods.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      volumeMounts:
                        description: Their mounts, as in a container.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      volumes:
                        description: Further volumes, as in a pod.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                    type: object
                  postgres:
                    description: Serves PostgreSQL's protocol on port 5432 of the Service.
                    type: boolean
                  priorityClassName:
                    description: The priority class of the gateways' pods.
                    type: string
                  replicas:
                    default: 2
                    description: The number of gateways.
                    format: int32
                    maximum: 64.0
                    minimum: 1.0
                    type: integer
                  resources:
                    default: {}
                    description: CPUs and memory of each gateway.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        description: What it may take at the most.
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        description: 'What the scheduler sets aside: cpu, memory, ephemeral-storage.'
                        type: object
                    type: object
                  service:
                    default:
                      type: ClusterIP
                    description: The Service through which clients reach the gateways.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: The Service's annotations, such as a load balancer's settings.
                        type: object
                      type:
                        default: ClusterIP
                        description: The Service's type.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                  tls:
                    description: Encryption of clients' connections to the gateways. If absent, clients use plain HTTP.
                    properties:
                      secretName:
                        description: A Secret of the type kubernetes.io/tls in the cluster's namespace. Gateways read it again when it changes.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  tolerations:
                    description: Taints of nodes that gateways tolerate.
                    items:
                      properties:
                        effect:
                          enum:
                          - NoSchedule
                          - PreferNoSchedule
                          - NoExecute
                          type: string
                        key:
                          type: string
                        operator:
                          enum:
                          - Exists
                          - Equal
                          type: string
                        tolerationSeconds:
                          format: int64
                          type: integer
                        value:
                          type: string
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
              desiredState:
                default: Running
                description: Whether the cluster's pods run. A stopped cluster keeps its volumes, whatever their policy.
                enum:
                - Running
                - Stopped
                type: string
              image:
                description: The image of workers and gateways.
                maxLength: 1024
                minLength: 1
                type: string
              imagePullPolicy:
                description: When nodes pull the image.
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets with the credentials for pulling the image.
                items:
                  description: A Secret with the credentials for pulling the image.
                  properties:
                    name:
                      description: The Secret's name, in the cluster's namespace.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              level:
                description: |-
                  The level of all data on disk and on the wire. It is raised once every worker's release supports it. Afterwards,
                  older releases are refused. If absent, the level does not change.
                format: int32
                minimum: 1.0
                type: integer
              locations:
                description: The buckets and volumes that backups and COPY may use.
                items:
                  description: A directory in a bucket, or a volume.
                  properties:
                    access:
                      default: Backup
                      description: 'What it may be used for: backups and restores (Backup), COPY FROM and restores (Read), or everything (Write).'
                      enum:
                      - Backup
                      - Read
                      - Write
                      type: string
                    account:
                      description: Azure's storage account.
                      type: string
                    caSecretName:
                      description: A Secret whose ca.crt has the authority of the server's certificate.
                      type: string
                    claimName:
                      description: |-
                        Instead of a bucket, a PersistentVolumeClaim that all gateways, and with movedRows all workers, can mount at once
                        (ReadWriteMany).
                      type: string
                    endpoint:
                      description: The server's URL, if it is not the cloud's own.
                      type: string
                    identity:
                      description: Who the pods are to a bucket, without a Secret.
                      enum:
                      - Machine
                      - Anonymous
                      type: string
                    movedRows:
                      description: |-
                        Whether tables may move their old rows here, with the option `move_to`. Workers then get its Secrets and its
                        claim too, so a change restarts them one by one.
                      type: boolean
                    name:
                      description: The name by which backups and statements refer to it.
                      maxLength: 40
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    region:
                      description: S3's region.
                      type: string
                    secretName:
                      description: |-
                        A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or
                        AZURE_STORAGE_ACCOUNT_KEY. It is read again when it changes.
                      type: string
                    url:
                      description: 'The bucket and directory: `s3://bucket/folder`, `gs://bucket/folder` or `az://container/folder`.'
                      maxLength: 1024
                      pattern: ^(s3|gs|az)://[^?@]+$
                      type: string
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: a location has either url or claimName
                    rule: has(self.url) != has(self.claimName)
                  - message: a bucket needs either secretName or identity
                    rule: '!has(self.url) || has(self.secretName) != has(self.identity)'
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              monitoring:
                default:
                  podMonitor: WhereKnown
                description: Scraping of metrics by Prometheus.
                properties:
                  labels:
                    additionalProperties:
                      type: string
                    description: The PodMonitor's labels, by which Prometheus finds it.
                    type: object
                  podMonitor:
                    default: WhereKnown
                    description: Whether the operator creates a PodMonitor.
                    enum:
                    - WhereKnown
                    - Never
                    type: string
                  scraperNamespace:
                    description: The namespace whose pods may scrape metrics. If absent, none may, where network policies are enforced.
                    maxLength: 63
                    minLength: 1
                    type: string
                type: object
              partitions:
                default: 12
                description: The number of partitions, which can be raised. With `autoSplit`, the least number.
                format: int32
                maximum: 4096.0
                minimum: 1.0
                type: integer
              paused:
                default: false
                description: If true, the operator only reports the status, and keeps volumes if whenDeleted is Retain.
                type: boolean
              replicationFactor:
                default: 3
                description: 'Copies of each partition, each on a different worker: 1, 3 or 5.'
                format: int32
                type: integer
                x-kubernetes-validations:
                - messageExpression: '''replicationFactor must be 1, 3 or 5, not %d: an even number survives no more than the one below it''.format([self])'
                  rule: self in [1, 3, 5]
              tls:
                description: Encryption between the cluster's processes. For that of clients, see control.tls. If absent, there is none.
                properties:
                  optional:
                    default: false
                    description: Whether connections without TLS stay allowed. Needed before tls is removed, and while its authority changes.
                    type: boolean
                  secretName:
                    description: |-
                      A Secret of the cluster's namespace, as cert-manager writes it: a certificate for the name raftduck-worker, its
                      key, and the authority's certificate. Pods read it again when it changes.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - secretName
                type: object
              workers:
                description: The processes that hold the rows.
                properties:
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of the nodes that workers may run on.
                    type: object
                  pod:
                    description: Additions to the workers' pods.
                    properties:
                      affinity:
                        description: As in a pod. The operator's anti-affinity stays.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations of the pods.
                        type: object
                      containerSecurityContext:
                        description: Replaces the container's security context.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      env:
                        description: Further variables, as in a container. One that the operator also sets replaces the operator's.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      envFrom:
                        description: Secrets and ConfigMaps with variables, as in a container.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels of the pods.
                        type: object
                      securityContext:
                        description: Replaces the pods' security context. On OpenShift, set it to {}.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      serviceAccountAnnotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the pods' service account, such as those for workload identity.
                        type: object
                      topologySpreadConstraints:
                        description: As in a pod. A constraint without a labelSelector counts these pods.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      volumeMounts:
                        description: Their mounts, as in a container.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                      volumes:
                        description: Further volumes, as in a pod.
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                        x-kubernetes-list-type: atomic
                    type: object
                  priorityClassName:
                    description: The priority class of the workers' pods.
                    type: string
                  replicas:
                    default: 3
                    description: The number of workers. Nothing else decides the cluster's size.
                    format: int32
                    maximum: 64.0
                    minimum: 1.0
                    type: integer
                  resources:
                    default: {}
                    description: CPUs and memory of each worker.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        description: What it may take at the most.
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        description: 'What the scheduler sets aside: cpu, memory, ephemeral-storage.'
                        type: object
                    type: object
                  settings:
                    default: {}
                    description: Limits within each worker.
                    properties:
                      applyDelayMilliseconds:
                        description: How long acknowledged rows may wait for others before DuckDB gets them. If absent, 50 ms.
                        format: int32
                        maximum: 10000.0
                        minimum: 0.0
                        type: integer
                      logSize:
                        description: The size of the log, such as 2Gi, beyond which a worker that returns gets a snapshot instead.
                        pattern: ^[0-9]{1,18}(\.[0-9]{1,3})?([KMGTPE]iB?|[kMGTP])?$
                        type: string
                      memory:
                        description: DuckDB's memory, such as 2Gi. If absent, a quarter of the memory limit.
                        pattern: ^[0-9]{1,18}(\.[0-9]{1,3})?([KMGTPE]iB?|[kMGTP])?$
                        type: string
                      replaceAfter:
                        description: How long a worker may be unreachable before its copies are created on others, such as 10m.
                        pattern: ^[1-9][0-9]{0,5}[smh]$
                        type: string
                      spill:
                        description: The most that queries may spill to the volume, such as 4Gi.
                        pattern: ^[0-9]{1,18}(\.[0-9]{1,3})?([KMGTPE]iB?|[kMGTP])?$
                        type: string
                      threads:
                        description: Threads for queries. If absent, as many as the worker has CPUs.
                        format: int32
                        maximum: 1024.0
                        minimum: 1.0
                        type: integer
                      watchHistory:
                        description: Memory for recent changes of keys and jobs, which clients can watch, such as 96Mi.
                        pattern: ^[0-9]{1,18}(\.[0-9]{1,3})?([KMGTPE]iB?|[kMGTP])?$
                        type: string
                    type: object
                  spread:
                    default: Preferred
                    description: Whether two workers may share a node if there are too few nodes.
                    enum:
                    - Preferred
                    - Required
                    type: string
                  storage:
                    description: The volume of each worker.
                    properties:
                      className:
                        description: The volume's storage class. If absent, the Kubernetes cluster's default.
                        type: string
                      maxSize:
                        description: If set, a volume with less than a quarter free grows by half, up to this size.
                        maxLength: 32
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: write the size as a number and Gi or Ti, such as 1Ti
                          rule: isQuantity(self)
                      replaceLost:
                        default: Never
                        description: Whether a lost volume is replaced automatically.
                        enum:
                        - Never
                        - AfterNodeDeleted
                        type: string
                      size:
                        description: The volume's size, such as 100Gi. It can grow, but never shrink.
                        maxLength: 32
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: write the size as a number and Gi or Ti, such as 100Gi
                          rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))
                        - messageExpression: '''a volume only grows: its size is '' + oldSelf + '' and cannot become '' + self + ''. If no volume has that size yet, delete the resource with --cascade=orphan and apply it again'''
                          rule: '!isQuantity(self) || !isQuantity(oldSelf) || quantity(self).compareTo(quantity(oldSelf)) >= 0'
                      whenDeleted:
                        default: Retain
                        description: What happens to the volumes when this resource is deleted.
                        enum:
                        - Retain
                        - Delete
                        type: string
                      whenScaled:
                        default: Retain
                        description: What happens to a removed worker's volume, once its data has moved to other workers.
                        enum:
                        - Retain
                        - Delete
                        type: string
                    required:
                    - size
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .className
                      message: 'a volume''s class cannot be changed: make another cluster with that class and copy the rows'
                      rule: has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className == oldSelf.className)
                  tolerations:
                    description: Taints of nodes that workers tolerate.
                    items:
                      properties:
                        effect:
                          enum:
                          - NoSchedule
                          - PreferNoSchedule
                          - NoExecute
                          type: string
                        key:
                          type: string
                        operator:
                          enum:
                          - Exists
                          - Equal
                          type: string
                        tolerationSeconds:
                          format: int64
                          type: integer
                        value:
                          type: string
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                required:
                - storage
                type: object
            required:
            - image
            - workers
            type: object
            x-kubernetes-validations:
            - fieldPath: .workers.replicas
              messageExpression: '''replicationFactor is %d and workers.replicas is %d: there must be a worker for each copy''.format([self.replicationFactor, self.workers.replicas])'
              rule: self.replicationFactor <= self.workers.replicas
            - fieldPath: .tls
              message: 'first set tls.optional, and wait until all pods have restarted: then tls can be removed'
              rule: has(self.tls) || !has(oldSelf.tls) || oldSelf.tls.optional
          status:
            description: The last observed state.
            properties:
              backup:
                description: What the cluster can be restored to.
                properties:
                  archive:
                    description: The id of the continuous archive, for spec.bootstrap.restore.backup.
                    type: string
                  firstRestorableTime:
                    description: The time of the archive's oldest restore point.
                    type: string
                  lastRestorableTime:
                    description: The time of the archive's newest restore point, or without an archive, of the newest AnalyticsBackup.
                    type: string
                type: object
              clusterUuid:
                description: The cluster's UUID, which never changes.
                type: string
              conditions:
                description: 'Conditions: Ready, Available, Progressing, Degraded, StorageLow, NameConflict, VolumesFound and others.'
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
              endpoint:
                description: The URL of the gateways within the Kubernetes cluster.
                type: string
              members:
                description: The workers, by pod.
                items:
                  description: 'A worker: its pod, its store and its volume.'
                  properties:
                    claim:
                      description: The PersistentVolumeClaim of its volume.
                      type: string
                    copies:
                      default: 0
                      description: The number of copies of partitions that it holds.
                      format: int32
                      type: integer
                    leads:
                      default: 0
                      description: The number of partitions that it leads.
                      format: int32
                      type: integer
                    name:
                      description: The pod's name.
                      type: string
                    node:
                      description: The node that the pod runs on.
                      type: string
                    state:
                      description: The worker's state.
                      enum:
                      - Joining
                      - Serving
                      - Draining
                      - Drained
                      - Away
                      type: string
                    store:
                      description: The UUID of the store on its volume, which is not the pod's.
                      type: string
                    zone:
                      description: The zone of that node.
                      type: string
                  required:
                  - name
                  - state
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                type: integer
              partitionMap:
                description: The partitions and their copies.
                properties:
                  epoch:
                    default: ''
                    description: 'The map''s epoch. As text: it may pass 2^53, beyond which many clients round numbers.'
                    type: string
                  moving:
                    default: 0
                    description: Partitions of which a copy is being moved.
                    format: int32
                    type: integer
                  partitions:
                    default: 0
                    description: The number of partitions.
                    format: int32
                    type: integer
                  underReplicated:
                    default: 0
                    description: Partitions with fewer copies than specified.
                    format: int32
                    type: integer
                  withoutLeader:
                    default: 0
                    description: Partitions without a leader. The meta group counts as one.
                    format: int32
                    type: integer
                type: object
              raft:
                description: The meta group and the level.
                properties:
                  leader:
                    description: The pod whose store leads the meta group. Absent while none does.
                    type: string
                  level:
                    default: 0
                    description: The cluster's level.
                    format: int32
                    type: integer
                type: object
              readyReplicas:
                default: 0
                description: The number of ready worker pods.
                format: int32
                type: integer
              replicas:
                default: 0
                description: The number of worker pods.
                format: int32
                type: integer
              selector:
                description: The worker pods' label selector, for `kubectl scale` and autoscalers.
                type: string
              templateRevision:
                description: |-
                  The revision of the operator's own templates that the pods are made from. It moves with the spec only, so that
                  another operator restarts no pod.
                format: int32
                type: integer
              version:
                description: The release that the workers run. If they differ, the oldest.
                type: string
            type: object
        required:
        - spec
        title: AnalyticsCluster
        type: object
        x-kubernetes-validations:
        - message: the name must begin with a lower-case letter, have only lower-case letters, digits and hyphens, not end in a hyphen, and have at most 40 characters
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$') && self.metadata.name.size() <= 40
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.workers.replicas
        statusReplicasPath: .status.replicas
      status: {}
