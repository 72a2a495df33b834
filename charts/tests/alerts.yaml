# Unit tests of the chart's alerts for promtool, which charts/check-alerts runs. Each alert fires in time and not one
# evaluation earlier, ends once the problem is solved, and does not fire for harmless cases that look similar.
rule_files: [rules.yaml] # what charts/check-alerts renders
evaluation_interval: 30s
tests:
- name: a partition without a leader is told after a minute, though only one gateway sees it
  interval: 30s
  input_series:
  - series: raftduck_partitions_without_leader{namespace="n", app_kubernetes_io_instance="flights", pod="flights-control-a"}
    values: 0x20
  - series: raftduck_partitions_without_leader{namespace="n", app_kubernetes_io_instance="flights", pod="flights-control-b"}
    values: 0x3 2x5 0x10 # from 2m, to 4m30s
  - series: raftduck_partitions_without_leader{namespace="n", app_kubernetes_io_instance="other", pod="other-control-a"}
    values: 0x3 1 0x15 # for a moment
  alert_rule_test:
  - {alertname: RaftduckPartitionWithoutLeader, eval_time: 2m30s}
  - alertname: RaftduckPartitionWithoutLeader
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: 2 partitions have no leader, their rows cannot be written or read"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckpartitionwithoutleader
  - {alertname: RaftduckPartitionWithoutLeader, eval_time: 5m}

- name: a meta group without a leader is told after a minute, though one of its replicas is seen
  interval: 30s
  input_series:
  - series: raft_state{namespace="n", app_kubernetes_io_instance="flights", group="0", pod="flights-workers-0"}
    values: 3x3 2x5 3x10 # from 2m, to 4m30s
  - series: raft_state{namespace="n", app_kubernetes_io_instance="flights", group="0", pod="flights-workers-1"}
    values: 1x20
  - series: raft_state{namespace="n", app_kubernetes_io_instance="flights", group="7", pod="flights-workers-1"}
    values: 3x20 # a partition that still has a leader
  - series: raft_state{namespace="n", app_kubernetes_io_instance="other", group="0", pod="other-workers-0"}
    values: 3x3 1 3x15 # for a moment
  - series: raft_state{namespace="n", app_kubernetes_io_instance="other", group="0", pod="other-workers-1"}
    values: 1x20
  alert_rule_test:
  - {alertname: RaftduckMetaGroupWithoutLeader, eval_time: 2m30s}
  - alertname: RaftduckMetaGroupWithoutLeader
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: the meta group has no leader, no table and no worker can be added or moved"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckmetagroupwithoutleader
  - {alertname: RaftduckMetaGroupWithoutLeader, eval_time: 5m}

- name: a source that keeps failing is told, and a short lag is not
  interval: 1m
  input_series:
  - series: raftduck_source_failing{namespace="n", app_kubernetes_io_instance="flights", source="shop"}
    values: 1x6 0x3
  - series: raftduck_source_lag_seconds{namespace="n", app_kubernetes_io_instance="flights", source="clicks"}
    values: 60x10
  alert_rule_test:
  - {alertname: RaftduckSourceBehind, eval_time: 4m}
  - alertname: RaftduckSourceBehind
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, source: shop}
      exp_annotations:
        summary: "flights: source shop fails, differs from its upstream, or is more than 15 minutes behind"
        runbook_url: https://example.com/raftduck/procedures.md#raftducksourcebehind
  - {alertname: RaftduckSourceBehind, eval_time: 8m}

- name: rows that do not move for a quarter of an hour are told
  interval: 1m
  input_series:
  - series: raftduck_failing_moves{namespace="n", app_kubernetes_io_instance="flights", pod="a"}
    values: 1x17 0x3
  alert_rule_test:
  - {alertname: RaftduckRowsNotMoving, eval_time: 14m}
  - alertname: RaftduckRowsNotMoving
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: old rows cannot move to their location, and stay on the volumes"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckrowsnotmoving
  - {alertname: RaftduckRowsNotMoving, eval_time: 19m}

- name: an overdue restore point is told, and a long interval is not
  interval: 30s
  input_series:
  - series: raftduck_archive_lag_seconds{namespace="n", app_kubernetes_io_instance="flights", pod="a"}
    values: 10+30x15 5x5 # overdue from 5m30s, to 7m30s
  - series: raftduck_archive_interval_seconds{namespace="n", app_kubernetes_io_instance="flights", pod="a"}
    values: 10x21
  - series: raftduck_archive_lag_seconds{namespace="n", app_kubernetes_io_instance="flights", pod="b"}
    values: 0x21 # not restarted with the setting yet
  - series: raftduck_archive_interval_seconds{namespace="n", app_kubernetes_io_instance="flights", pod="b"}
    values: 0x21
  - series: raftduck_archive_lag_seconds{namespace="n", app_kubernetes_io_instance="hourly", pod="c"}
    values: 10+30x21
  - series: raftduck_archive_interval_seconds{namespace="n", app_kubernetes_io_instance="hourly", pod="c"}
    values: 3600x21
  alert_rule_test:
  - {alertname: RaftduckArchiveBehind, eval_time: 6m}
  - alertname: RaftduckArchiveBehind
    eval_time: 6m30s
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: a restore point is more than 5 minutes overdue, newer writes are in no backup"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckarchivebehind
  - {alertname: RaftduckArchiveBehind, eval_time: 8m}

- name: a file with an error is told after two minutes, one that is half written for a moment is not
  interval: 30s
  input_series:
  - series: raftduck_file_errors{namespace="n", app_kubernetes_io_instance="flights", pod="a"}
    values: 0x3 1x7 0x10 # from 2m, to 5m30s
  - series: raftduck_file_errors{namespace="n", app_kubernetes_io_instance="flights", pod="b"}
    values: 0x3 1 0x15
  alert_rule_test:
  - {alertname: RaftduckFileError, eval_time: 3m30s}
  - alertname: RaftduckFileError
    eval_time: 4m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, pod: a}
      exp_annotations:
        summary: "flights: a cannot use all of a file of tokens or certificates"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckfileerror
  - {alertname: RaftduckFileError, eval_time: 6m}

- name: a copy that has stopped is told after a minute, whoever else goes on
  interval: 30s
  input_series:
  - series: raft_state{namespace="n", app_kubernetes_io_instance="flights", group="7", pod="flights-workers-0"}
    values: 1x3 -1x5 1x10 # from 2m, to 4m30s
  - series: raft_state{namespace="n", app_kubernetes_io_instance="flights", group="7", pod="flights-workers-1"}
    values: 3x20
  - series: raft_state{namespace="n", app_kubernetes_io_instance="other", group="7", pod="other-workers-0"}
    values: 0x20 # a copy that is being created
  alert_rule_test:
  - {alertname: RaftduckCopyStopped, eval_time: 2m30s}
  - alertname: RaftduckCopyStopped
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: 1 replicas have stopped, and need manual recovery"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckcopystopped
  - {alertname: RaftduckCopyStopped, eval_time: 5m}

- name: that no gateway answers with data is told after 3 minutes, also where nothing at all runs, and not of others' workers
  interval: 30s
  input_series:
  - series: up{namespace="n", app_kubernetes_io_instance="flights", app_kubernetes_io_name="raftduck", app_kubernetes_io_component="worker", pod="flights-workers-0"}
    values: 1x30
  - series: raftduck_map_epoch{namespace="n", app_kubernetes_io_instance="flights", pod="flights-control-a"}
    values: 7x3 stale _x8 7x20 # not from 2m to 6m30s
  - series: up{namespace="n", app_kubernetes_io_instance="dead", app_kubernetes_io_name="raftduck", app_kubernetes_io_component="worker", pod="dead-workers-0"}
    values: 1x3 0x27 # from 2m on nothing runs
  - series: raftduck_map_epoch{namespace="n", app_kubernetes_io_instance="dead", pod="dead-control-a"}
    values: 7x3 stale _x26
  - series: up{namespace="n", app_kubernetes_io_instance="lost", app_kubernetes_io_name="raftduck", app_kubernetes_io_component="worker", pod="lost-workers-0"}
    values: 0x30 # its gateway was restarted, and no worker tells it the partitions
  - series: raftduck_map_epoch{namespace="n", app_kubernetes_io_instance="lost", pod="lost-control-a"}
    values: 0x30
  - series: up{namespace="n", app_kubernetes_io_instance="half", app_kubernetes_io_name="raftduck", app_kubernetes_io_component="worker", pod="half-workers-0"}
    values: 1x30
  - series: raftduck_map_epoch{namespace="n", app_kubernetes_io_instance="half", pod="half-control-a"}
    values: 0x30
  - series: raftduck_map_epoch{namespace="n", app_kubernetes_io_instance="half", pod="half-control-b"}
    values: 7x30
  - series: up{namespace="n", app_kubernetes_io_instance="mails", app_kubernetes_io_name="sidekiq", app_kubernetes_io_component="worker", pod="mails-0"}
    values: 1x30 # another program's
  alert_rule_test:
  - {alertname: RaftduckNoControl, eval_time: 2m30s}
  - alertname: RaftduckNoControl
    eval_time: 4m30s
    exp_alerts:
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: lost}
      exp_annotations:
        summary: "lost: no gateway responds with data, nobody can write or read"
        runbook_url: https://example.com/raftduck/procedures.md#raftducknocontrol
  - alertname: RaftduckNoControl
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: dead}
      exp_annotations:
        summary: "dead: no gateway responds with data, nobody can write or read"
        runbook_url: https://example.com/raftduck/procedures.md#raftducknocontrol
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: no gateway responds with data, nobody can write or read"
        runbook_url: https://example.com/raftduck/procedures.md#raftducknocontrol
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: lost}
      exp_annotations:
        summary: "lost: no gateway responds with data, nobody can write or read"
        runbook_url: https://example.com/raftduck/procedures.md#raftducknocontrol
  - alertname: RaftduckNoControl
    eval_time: 7m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: dead}
      exp_annotations:
        summary: "dead: no gateway responds with data, nobody can write or read"
        runbook_url: https://example.com/raftduck/procedures.md#raftducknocontrol
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: lost}
      exp_annotations:
        summary: "lost: no gateway responds with data, nobody can write or read"
        runbook_url: https://example.com/raftduck/procedures.md#raftducknocontrol

- name: a store that is away is told after 5 minutes, one that restarts is not
  interval: 30s
  input_series:
  - series: raftduck_stores{namespace="n", app_kubernetes_io_instance="flights", state="missing"}
    values: 0x3 1x11 0x10 # from 2m, to 7m30s
  - series: raftduck_stores{namespace="n", app_kubernetes_io_instance="flights", state="connected"}
    values: 3x3 2x11 3x10
  - series: raftduck_stores{namespace="n", app_kubernetes_io_instance="other", state="missing"}
    values: 0x3 1x8 0x13 # for 4m30s
  alert_rule_test:
  - {alertname: RaftduckStoreAway, eval_time: 6m30s}
  - alertname: RaftduckStoreAway
    eval_time: 7m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: 1 stores do not respond; one more may stop writes"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckstoreaway
  - {alertname: RaftduckStoreAway, eval_time: 8m}

- name: a process that ends again and again is told, though it comes back each time, and one that ended twice is not
  interval: 1m
  input_series:
  # Started again at 10m, 20m and 30m.
  - series: raftduck_log_syncs_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 1+10x9 1+10x9 1+10x9 1+10x60
  - series: raftduck_log_syncs_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1"}
    values: 1+10x9 1+10x9 1+10x70
  - series: process_start_time_seconds{namespace="n", app_kubernetes_io_name="raftduck", app_kubernetes_io_component="control", app_kubernetes_io_instance="other", pod="other-control-a"}
    values: 100x9 700x9 1300x9 1900x60
  - series: process_start_time_seconds{namespace="n", app_kubernetes_io_name="sidekiq", app_kubernetes_io_component="control", app_kubernetes_io_instance="mails", pod="mails-0"}
    values: 100x9 700x9 1300x9 1900x60 # another program's
  alert_rule_test:
  - {alertname: RaftduckRestarts, eval_time: 29m}
  - alertname: RaftduckRestarts
    eval_time: 32m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, pod: flights-workers-0}
      exp_annotations:
        summary: "flights: flights-workers-0 has ended 3 times within an hour"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckrestarts
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: other, pod: other-control-a}
      exp_annotations:
        summary: "other: other-control-a has ended 3 times within an hour"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckrestarts
  - {alertname: RaftduckRestarts, eval_time: 75m}

- name: rows refused for want of room are told after a minute, other refusals are not
  interval: 30s
  input_series:
  - series: raftduck_http_problems_total{namespace="n", app_kubernetes_io_instance="flights", code="disk_full"}
    values: 4x3 5+1x4 9x20 # grows from 2m, to 4m
  - series: raftduck_http_problems_total{namespace="n", app_kubernetes_io_instance="other", code="busy"}
    values: 0+10x30
  alert_rule_test:
  - {alertname: RaftduckVolumeFull, eval_time: 2m30s}
  - alertname: RaftduckVolumeFull
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: rows are refused, a volume is nearly full"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckvolumefull
  - {alertname: RaftduckVolumeFull, eval_time: 9m30s}

- name: a volume that fills up is told after ten minutes, a large one with much free space is not
  interval: 30s
  input_series:
  - series: raftduck_volume_free_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 30x40
  - series: raftduck_volume_free_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1"}
    values: 21x3 18x23 21x12 # from 2m, to 13m30s
  - series: raftduck_volume_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 100x40
  - series: raftduck_volume_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1"}
    values: 100x40
  - series: raftduck_volume_free_bytes{namespace="n", app_kubernetes_io_instance="other", pod="other-workers-0"}
    values: 40000000000x40
  - series: raftduck_volume_bytes{namespace="n", app_kubernetes_io_instance="other", pod="other-workers-0"}
    values: 1000000000000x40
  alert_rule_test:
  - {alertname: RaftduckVolumeNearlyFull, eval_time: 11m30s}
  - alertname: RaftduckVolumeNearlyFull
    eval_time: 12m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: a worker's volume has only 18% free; below 15 % rows are refused"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckvolumenearlyfull
  - {alertname: RaftduckVolumeNearlyFull, eval_time: 14m}

- name: keys and jobs that take a worker's memory are told after five minutes, before any is refused
  interval: 30s
  input_series:
  - series: raftduck_value_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 10x30
  - series: raftduck_value_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1"}
    values: 85x3 90x15 85x11 # from 2m, to 9m30s
  - series: raftduck_value_limit_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 100x30
  - series: raftduck_value_limit_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1"}
    values: 100x30
  - series: raftduck_value_bytes{namespace="n", app_kubernetes_io_instance="other", pod="other-workers-0"}
    values: 90x30 # of more
  - series: raftduck_value_limit_bytes{namespace="n", app_kubernetes_io_instance="other", pod="other-workers-0"}
    values: 200x30
  alert_rule_test:
  - {alertname: RaftduckKeysNearlyFull, eval_time: 6m30s}
  - alertname: RaftduckKeysNearlyFull
    eval_time: 7m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: keys and jobs take 90% of the memory that a worker has for them; beyond that new ones are refused"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckkeysnearlyfull
  - {alertname: RaftduckKeysNearlyFull, eval_time: 10m}

- name: a group whose leader changes all the time is told, leaders that change in rolling restarts or a new cluster are not
  interval: 1m
  input_series:
  # An election every two minutes from 5m on, as each of the two workers sees it.
  - series: raft_elections_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", group="1"}
    values: 9x6 10x1 11x1 12x1 13x1 14x1 15x1 16x1 17x1 18x1 19x1 20x1 21x1 22x1 23x40
  - series: raft_elections_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1", group="1"}
    values: 9x6 10x1 11x1 12x1 13x1 14x1 15x1 16x1 17x1 18x1 19x1 20x1 21x1 22x1 23x40
  - series: raft_elections_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1", group="2"}
    values: 4x60
  # Three workers are restarted within 18 minutes. Each time leaders go elsewhere, and come back.
  - series: raft_elections_total{namespace="n", app_kubernetes_io_instance="upgraded", pod="upgraded-workers-0", group="1"}
    values: 9x5 10x1 11x3 12x1 13x3 14x1 15x40
  - series: raft_elections_total{namespace="n", app_kubernetes_io_instance="upgraded", pod="upgraded-workers-0", group="2"}
    values: 9x5 10x1 11x3 12x1 13x3 14x1 15x40
  - series: raft_elections_total{namespace="n", app_kubernetes_io_instance="upgraded", pod="upgraded-workers-0", group="3"}
    values: 9x5 10x1 11x3 12x1 13x3 14x1 15x40
  # A new cluster spreads its leaders over the workers, and has no earlier samples.
  - series: raft_elections_total{namespace="n", app_kubernetes_io_instance="new", pod="new-workers-0", group="1"}
    values: 3 5 7 9 11 12x55
  alert_rule_test:
  - {alertname: RaftduckElections, eval_time: 5m}
  - {alertname: RaftduckElections, eval_time: 26m}
  - alertname: RaftduckElections
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: 1 groups change their leader all the time"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckelections
  - {alertname: RaftduckElections, eval_time: 45m}

- name: more than a twentieth of one kind of request that fail is told after 10 minutes, however often others are answered
  interval: 30s
  input_series:
  # From the beginning, 6 of 100 requests fail, while a console lists queries all the time.
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="flights", route="/v1/sql", method="POST", status="200"}
    values: 0+94x40
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="flights", route="/v1/sql", method="POST", status="503"}
    values: 0+6x25 150x15 # to 12m30s
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="flights", route="/v1/queries", method="GET", status="200"}
    values: 0+1000x40
  # 4 of 100 requests fail. The others are refused because of the clients' errors.
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="other", route="/v1/sql", method="POST", status="400"}
    values: 0+96x40
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="other", route="/v1/sql", method="POST", status="500"}
    values: 0+4x40
  # No requests.
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="idle", route="/v1/sql", method="POST", status="500"}
    values: 7x40
  # The only request of its route, which fails.
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="once", route="/v1/tables", method="POST", status="500"}
    values: 0x5 1x35
  - series: raftduck_http_requests_total{namespace="n", app_kubernetes_io_instance="once", route="/v1/sql", method="POST", status="200"}
    values: 0+10x40
  alert_rule_test:
  - {alertname: RaftduckErrors, eval_time: 10m} # a rate has two samples, so the first is at 30s
  - alertname: RaftduckErrors
    eval_time: 10m30s
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights}
      exp_annotations:
        summary: "flights: more than 5 % of one kind of request fail"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckerrors
  - {alertname: RaftduckErrors, eval_time: 18m}

- name: a job that nobody does for half an hour is told, one that waits its turn is not
  interval: 1m
  input_series:
  # Ready for longer than a quarter of an hour from 16m on, whoever leads the queue.
  - series: raftduck_queue_oldest_ready_seconds{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="mail"}
    values: 0+60x20 _x40
  - series: raftduck_queue_oldest_ready_seconds{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1", queue="mail"}
    values: _x21 1260+60x20
  - series: raftduck_queue_oldest_ready_seconds{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="busy"}
    values: 300x60
  alert_rule_test:
  - {alertname: RaftduckQueueWaits, eval_time: 30m}
  - alertname: RaftduckQueueWaits
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, queue: mail}
      exp_annotations:
        summary: "flights: a job of queue mail has been ready for 1860 seconds, and nobody does it"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckqueuewaits

- name: jobs that die are told after five minutes and for an hour, and then those that die later, whoever leads the queue
  interval: 1m
  input_series:
  # Three from 2m on, another store's from 79m on, and a fourth from 109m on.
  - series: raftduck_queue_jobs{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="mail", state="dead"}
    values: 0x1 3x77 stale _x100
  - series: raftduck_queue_jobs{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1", queue="mail", state="dead"}
    values: _x79 3x29 4x70
  - series: raftduck_queue_jobs{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="mail", state="ready"}
    values: 0x1 7x78
  - series: raftduck_value_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 1x180
  - series: raftduck_value_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-1"}
    values: 1x180
  # A worker of level 5: two from 2m on, until they are forgotten.
  - series: raftduck_queue_jobs{namespace="n", app_kubernetes_io_instance="older", pod="older-workers-0", queue="mail", state="dead"}
    values: _x2 2x59 stale
  alert_rule_test:
  - {alertname: RaftduckJobsDead, eval_time: 6m}
  - alertname: RaftduckJobsDead
    eval_time: 8m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, queue: mail}
      exp_annotations:
        summary: "flights: 3 more jobs of queue mail failed as often as they may"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckjobsdead
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: older, queue: mail}
      exp_annotations:
        summary: "older: 2 more jobs of queue mail failed as often as they may"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckjobsdead
  - {alertname: RaftduckJobsDead, eval_time: 70m}
  - {alertname: RaftduckJobsDead, eval_time: 100m}
  - alertname: RaftduckJobsDead
    eval_time: 120m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, queue: mail}
      exp_annotations:
        summary: "flights: 1 more jobs of queue mail failed as often as they may"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckjobsdead

- name: jobs of a queue that nobody knew are told too, unless they had died before its cluster came back
  interval: 1m
  input_series:
  # Jobs that were added and died between two scrapes, at 10m.
  - series: raftduck_queue_jobs{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="nightly", state="dead"}
    values: _x10 2x110
  - series: raftduck_jobs_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="nightly", what="failed"}
    values: _x10 2x110
  - series: raftduck_queue_jobs{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="mail", state="dead"}
    values: _x10 5x110 # from last week
  - series: raftduck_jobs_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="mail", what="failed"}
    values: _x10 0x110
  - series: raftduck_value_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 1x120
  alert_rule_test:
  - {alertname: RaftduckJobsDead, eval_time: 14m30s}
  - alertname: RaftduckJobsDead
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, queue: nightly}
      exp_annotations:
        summary: "flights: 2 more jobs of queue nightly failed as often as they may"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckjobsdead
  - {alertname: RaftduckJobsDead, eval_time: 72m}

- name: old dead jobs are not told again after Prometheus was away, and new ones are
  interval: 1m
  input_series:
  # Away from 30m to 50m, and from 150m to 270m.
  - series: raftduck_queue_jobs{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="mail", state="dead"}
    values: 5x29 _x20 5x99 _x120 5x29 7x100 # two more at 300m
  - series: raftduck_jobs_total{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0", queue="mail", what="failed"}
    values: 9x29 _x20 9x99 _x120 9x29 11x100
  - series: raftduck_value_bytes{namespace="n", app_kubernetes_io_instance="flights", pod="flights-workers-0"}
    values: 1x29 _x20 1x99 _x120 1x130
  alert_rule_test:
  - {alertname: RaftduckJobsDead, eval_time: 60m}
  - {alertname: RaftduckJobsDead, eval_time: 105m}
  - {alertname: RaftduckJobsDead, eval_time: 280m}
  - {alertname: RaftduckJobsDead, eval_time: 299m}
  - alertname: RaftduckJobsDead
    eval_time: 306m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: n, app_kubernetes_io_instance: flights, queue: mail}
      exp_annotations:
        summary: "flights: 2 more jobs of queue mail failed as often as they may"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckjobsdead
  - {alertname: RaftduckJobsDead, eval_time: 370m}

- name: an operator that fails for a quarter of an hour is told, one error is not
  interval: 1m
  input_series:
  - series: raftduck_operator_reconciles_total{namespace="raftduck-system", result="error"}
    values: _x4 1+1x25 # the first is counted at 4m, so the first rate is at 5m
  - series: raftduck_operator_reconciles_total{namespace="raftduck-system", result="ok"}
    values: 0+4x30
  - series: raftduck_operator_reconciles_total{namespace="second", result="error"}
    values: 1x4 2x25
  alert_rule_test:
  - {alertname: RaftduckReconcileFails, eval_time: 19m30s}
  - alertname: RaftduckReconcileFails
    eval_time: 20m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: raftduck-system}
      exp_annotations:
        summary: "The operator in raftduck-system cannot look after its clusters"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckreconcilefails

- name: no operator at all is told after a quarter of an hour
  interval: 30s
  input_series:
  - series: up{namespace="raftduck-system", pod="raftduck-a", app_kubernetes_io_name="raftduck-operator"}
    values: 1x3 0x3 _x40 # does not answer from 2m on, and is gone from 4m on
  - series: up{namespace="n", pod="flights-workers-0", app_kubernetes_io_instance="flights"}
    values: 1x50
  alert_rule_test:
  - {alertname: RaftduckOperatorAbsent, eval_time: 16m30s}
  - alertname: RaftduckOperatorAbsent
    eval_time: 17m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: "No operator acts: clusters serve on, and nothing about them is changed or repaired"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckoperatorabsent

- name: one operator of two, without any cluster to look after, is enough
  interval: 1m
  input_series:
  - series: up{namespace="raftduck-system", pod="raftduck-a", app_kubernetes_io_name="raftduck-operator"}
    values: 0x60
  - series: up{namespace="raftduck-system", pod="raftduck-b", app_kubernetes_io_name="raftduck-operator"}
    values: 1x60
  alert_rule_test:
  - {alertname: RaftduckOperatorAbsent, eval_time: 1h}

- name: an operator that runs and looks at no cluster is told after a quarter of an hour, and one that begins in time is not
  interval: 1m
  input_series:
  - series: up{namespace="raftduck-system", pod="raftduck-a", app_kubernetes_io_name="raftduck-operator"}
    values: 1x80
  - series: up{namespace="n", pod="flights-workers-0", app_kubernetes_io_instance="flights", app_kubernetes_io_name="raftduck", app_kubernetes_io_component="worker"}
    values: 1x80
  - series: raftduck_operator_reconciles_total{namespace="raftduck-system", pod="raftduck-a", result="ok"}
    values: _x10 1+4x20 81x50 # reconciles from 10m to 30m
  alert_rule_test:
  - {alertname: RaftduckOperatorAbsent, eval_time: 30m}
  - {alertname: RaftduckOperatorAbsent, eval_time: 54m}
  - alertname: RaftduckOperatorAbsent
    eval_time: 56m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: "No operator acts: clusters serve on, and nothing about them is changed or repaired"
        runbook_url: https://example.com/raftduck/procedures.md#raftduckoperatorabsent
