# Each alert has a procedure of its name in charts/raftduck/procedures.md.
alerts:
- name: RaftduckPartitionWithoutLeader
  severity: critical
  for: 1m
  expr: max by (namespace, app_kubernetes_io_instance) (raftduck_partitions_without_leader) > 0
  summary: "{{ $labels.app_kubernetes_io_instance }}: {{ $value }} partitions have no leader, their rows cannot be written or read"
# Group 0 is the meta group, which has the catalog and the partition map.
- name: RaftduckMetaGroupWithoutLeader
  severity: critical
  for: 1m
  expr: max by (namespace, app_kubernetes_io_instance) (raft_state{group="0"}) < 3
  summary: "{{ $labels.app_kubernetes_io_instance }}: the meta group has no leader, no table and no worker can be added or moved"
# If there is a worker to scrape, there is a cluster, even if the worker does not answer. A stopped cluster has no pods.
# A gateway only counts if it knows the partitions: one that started while all workers were down answers scrapes, but no
# clients.
- name: RaftduckNoControl
  severity: critical
  for: 3m
  expr: group by (namespace, app_kubernetes_io_instance) (up{app_kubernetes_io_name="raftduck", app_kubernetes_io_component="worker"}) unless group by (namespace, app_kubernetes_io_instance) (raftduck_map_epoch > 0)
  summary: "{{ $labels.app_kubernetes_io_instance }}: no gateway responds with data, nobody can write or read"
- name: RaftduckStoreAway
  severity: warning
  for: 5m
  expr: max by (namespace, app_kubernetes_io_instance) (raftduck_stores{state="missing"}) > 0
  summary: "{{ $labels.app_kubernetes_io_instance }}: {{ $value }} stores do not respond; one more may stop writes"
# Counts restarts, since a process that restarts each time is never absent for long. Workers have no metric with their
# start time, but a counter that starts again from 0. Only restarted containers count: a replaced pod has another
# address, and thus other series.
- name: RaftduckRestarts
  severity: warning
  for: 1m
  expr: max by (namespace, app_kubernetes_io_instance, pod) (resets(raftduck_log_syncs_total[1h]) or changes(process_start_time_seconds{app_kubernetes_io_name="raftduck", app_kubernetes_io_component="control"}[1h])) > 2
  summary: "{{ $labels.app_kubernetes_io_instance }}: {{ $labels.pod }} has ended {{ $value }} times within an hour"
- name: RaftduckCopyStopped
  severity: warning
  for: 1m
  expr: count by (namespace, app_kubernetes_io_instance) (raft_state < 0)
  summary: "{{ $labels.app_kubernetes_io_instance }}: {{ $value }} replicas have stopped, and need manual recovery"
- name: RaftduckVolumeFull
  severity: critical
  for: 1m
  expr: sum by (namespace, app_kubernetes_io_instance) (increase(raftduck_http_problems_total{code="disk_full"}[5m])) > 0
  summary: "{{ $labels.app_kubernetes_io_instance }}: rows are refused, a volume is nearly full"
# Fires before a worker refuses rows, which it does with less than 15 % and less than 16 GiB free.
- name: RaftduckVolumeNearlyFull
  severity: warning
  for: 10m
  expr: min by (namespace, app_kubernetes_io_instance) (raftduck_volume_free_bytes / raftduck_volume_bytes < 0.2 and raftduck_volume_free_bytes < 32 * 2 ^ 30)
  summary: "{{ $labels.app_kubernetes_io_instance }}: a worker's volume has only {{ $value | humanizePercentage }} free; below 15 % rows are refused"
- name: RaftduckKeysNearlyFull
  severity: warning
  for: 5m
  expr: max by (namespace, app_kubernetes_io_instance) (raftduck_value_bytes / raftduck_value_limit_bytes) > 0.85
  summary: "{{ $labels.app_kubernetes_io_instance }}: keys and jobs take {{ $value | humanizePercentage }} of the memory that a worker has for them; beyond that new ones are refused"
# Counts groups that elect a leader at least twice in every five minutes. A rolling restart changes the leaders of all
# groups, but each only a few times. `for` is for new clusters: they first spread their leaders over the workers, and
# have no earlier samples.
- name: RaftduckElections
  severity: warning
  for: 10m
  expr: count by (namespace, app_kubernetes_io_instance) (min_over_time((max by (namespace, app_kubernetes_io_instance, group) (rate(raft_elections_total[5m])))[10m:1m]) > 0.005)
  summary: "{{ $labels.app_kubernetes_io_instance }}: {{ $value }} groups change their leader all the time"
# Each route counts by itself. Otherwise, a route with few requests, all of which fail, would stay below 5 % of all
# requests. `for` is longer than the range of the rates, so a single failure is not enough if there are hardly any
# requests.
- name: RaftduckErrors
  severity: warning
  for: 10m
  expr: max by (namespace, app_kubernetes_io_instance) (sum by (namespace, app_kubernetes_io_instance, route) (rate(raftduck_http_requests_total{route=~"/v1/.*", status=~"5.."}[5m])) / sum by (namespace, app_kubernetes_io_instance, route) (rate(raftduck_http_requests_total{route=~"/v1/.*"}[5m]))) > 0.05
  summary: "{{ $labels.app_kubernetes_io_instance }}: more than 5 % of one kind of request fail"
# Uses the age of the archive, which also grows if archiving hangs without an error. Every gateway reports it.
- name: RaftduckArchiveBehind
  severity: warning
  for: 1m
  expr: min by (namespace, app_kubernetes_io_instance) (raftduck_archive_lag_seconds - (raftduck_archive_interval_seconds > 0)) > 300
  summary: "{{ $labels.app_kubernetes_io_instance }}: a restore point is more than 5 minutes overdue, newer writes are in no backup"
- name: RaftduckRowsNotMoving
  severity: warning
  for: 15m
  expr: max by (namespace, app_kubernetes_io_instance) (raftduck_failing_moves) > 0
  summary: "{{ $labels.app_kubernetes_io_instance }}: old rows cannot move to their location, and stay on the volumes"
# The lag also grows while a source has failed or has a stale table, and is absent while it is paused. A source is also
# failing while a verification has found a difference, or a repair does not succeed.
- name: RaftduckSourceBehind
  severity: warning
  for: 5m
  expr: max by (namespace, app_kubernetes_io_instance, source) (raftduck_source_lag_seconds > 900 or raftduck_source_failing > 0)
  summary: "{{ $labels.app_kubernetes_io_instance }}: source {{ $labels.source }} fails, differs from its upstream, or is more than 15 minutes behind"
- name: RaftduckFileError
  severity: warning
  for: 2m
  expr: max by (namespace, app_kubernetes_io_instance, pod) (raftduck_file_errors) > 0
  summary: "{{ $labels.app_kubernetes_io_instance }}: {{ $labels.pod }} cannot use all of a file of tokens or certificates"
- name: RaftduckQueueWaits
  severity: warning
  for: 15m
  expr: max by (namespace, app_kubernetes_io_instance, queue) (raftduck_queue_oldest_ready_seconds) > 900
  summary: "{{ $labels.app_kubernetes_io_instance }}: a job of queue {{ $labels.queue }} has been ready for {{ $value }} seconds, and nobody does it"
# Counts the jobs that died within the last hour. Dead jobs are kept for a week, so the lowest number of that hour is
# subtracted, whichever store led the queue. From a new queue, nothing is subtracted, since its first number may already
# be above 0. There are two cases in which a queue only seems new. After a whole cluster was down, its dead jobs are
# old: no attempt has failed since. And if the cluster has no samples from an hour ago, but earlier ones, Prometheus was
# down.
# Releases before level 6 keep dead jobs for an hour only, have no sample if there are none, and lack
# `raftduck_value_bytes`.
- name: RaftduckJobsDead
  severity: warning
  for: 5m
  expr: (sum by (namespace, app_kubernetes_io_instance, queue) (raftduck_queue_jobs{state="dead"} unless on (namespace, pod) raftduck_value_bytes) or max by (namespace, app_kubernetes_io_instance, queue) (raftduck_queue_jobs{state="dead"}) - (0 * max by (namespace, app_kubernetes_io_instance, queue) (raftduck_queue_jobs{state="dead"}) unless on (namespace, app_kubernetes_io_instance, queue) raftduck_queue_jobs{state="dead"} offset 1h unless on (namespace, app_kubernetes_io_instance) (present_over_time(raftduck_value_bytes[1d] offset 1h) unless on (namespace, app_kubernetes_io_instance) raftduck_value_bytes offset 1h) and on (namespace, app_kubernetes_io_instance, queue) max_over_time(raftduck_jobs_total{what="failed"}[1h]) > 0 or min by (namespace, app_kubernetes_io_instance, queue) (min_over_time(raftduck_queue_jobs{state="dead"}[1h])))) > 0
  summary: "{{ $labels.app_kubernetes_io_instance }}: {{ $value }} more jobs of queue {{ $labels.queue }} failed as often as they may"
- name: RaftduckReconcileFails
  severity: warning
  for: 15m
  expr: sum by (namespace) (rate(raftduck_operator_reconciles_total{result="error"}[10m])) > 0
  summary: "The operator in {{ $labels.namespace }} cannot look after its clusters"
# Uses `up`, since an operator without any cluster has no counters yet. If there are workers, it reconciles their
# cluster every 15 seconds. An operator that runs but does not do that cannot reach the API server, or has no permission
# for the Lease or the resources.
- name: RaftduckOperatorAbsent
  severity: warning
  for: 15m
  expr: absent(up{app_kubernetes_io_name="raftduck-operator"} == 1) or group(up{app_kubernetes_io_name="raftduck", app_kubernetes_io_component="worker"}) unless sum(increase(raftduck_operator_reconciles_total[10m])) > 0
  summary: "No operator acts: clusters serve on, and nothing about them is changed or repaired"
