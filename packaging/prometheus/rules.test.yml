# Run with: promtool test rules rules.test.yml
# Each alert has a case in which it fires and one in which it is quiet. A sample is a minute.
rule_files: [rules.yml]
evaluation_interval: 1m

tests:
  - name: a node that stays down
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x4 0x20
      - series: 'up{job="barnabas-node",cluster="a",instance="n2"}'
        values: 1x4 0x3 1x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNodeDown",alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNodeDown",alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: one of a node's brokers stays down
    interval: 1m
    input_series:
      - series: 'barnabas_broker_up{job="barnabas-node",cluster="a",instance="n1",broker="1"}'
        values: 1x4 0x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNodeDown",alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",broker="1"}', value: 1}

  - name: a cluster leaves service discovery
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x4 stale
      - series: 'up{job="barnabas-node",cluster="b",instance="n1"}'
        values: 1x30
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasMetricsMissing",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasMetricsMissing",alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: nothing is scraped
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasMetricsMissing",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: a crash loop, and a single restart
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0+60x10
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n2"}'
        values: 0x4 300x5
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNodeRestarting",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNodeRestarting",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: another cluster's controller does not count
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x10
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x2 0x7
      - series: 'up{job="barnabas-node",cluster="b",instance="n1"}'
        values: 1x10
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node",cluster="b",instance="n1"}'
        values: 1x10
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNoActiveController",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNoActiveController",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: all nodes are down, so the controller's metric is absent
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x10
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNoActiveController",alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: a fenced broker and offline partitions, by the active controller's count
    interval: 1m
    input_series:
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x20
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node",cluster="a",instance="n2"}'
        values: 0x20
      - series: 'kafka_controller_kafkacontroller_fencedbrokercount{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x9 1x10
      - series: 'kafka_controller_kafkacontroller_fencedbrokercount{job="barnabas-node",cluster="a",instance="n2"}'
        values: 1x20
      - series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x9 3x10
      - series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="barnabas-node",cluster="a",instance="n2"}'
        values: 3x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBrokerFenced",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBrokerFenced",alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasPartitionsOffline",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasPartitionsOffline",alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: an observer does not stand in for a voter
    interval: 1m
    input_series:
      - series: 'kafka_server_raft_metrics_number_of_voters{job="barnabas-node",cluster="a",instance="n1"}'
        values: 3x30
      - series: 'kafka_server_raft_metrics_current_state_info{job="barnabas-node",cluster="a",instance="n1",state="leader"}'
        values: 1x30
      - series: 'kafka_server_raft_metrics_current_state_info{job="barnabas-node",cluster="a",instance="n2",state="follower"}'
        values: 1x30
      - series: 'kafka_server_raft_metrics_current_state_info{job="barnabas-node",cluster="a",instance="n3",state="follower"}'
        values: 1x14 stale
      - series: 'kafka_server_raft_metrics_current_state_info{job="barnabas-node",cluster="a",instance="n4",state="observer"}'
        values: 1x30
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasVoterMissing",alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasVoterMissing",alertstate="firing"})
        eval_time: 26m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: too few in-sync replicas
    interval: 1m
    input_series:
      - series: 'kafka_server_replicamanager_underminisrpartitioncount{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0 2 0 0 2x5
      - series: 'kafka_server_replicamanager_underminisrpartitioncount{job="barnabas-node",cluster="b",instance="n1"}'
        values: 0x9
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasPartitionsUnderMinIsr",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasPartitionsUnderMinIsr",alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: a follower out of sync while other partitions move, and healthy moves
    interval: 1m
    input_series:
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="barnabas-node",cluster="a",instance="n1"}'
        values: 2x20
      - series: 'kafka_server_replicamanager_reassigningpartitions{job="barnabas-node",cluster="a",instance="n1"}'
        values: 2x20
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="barnabas-node",cluster="b",instance="n1"}'
        values: 0x20
      - series: 'kafka_server_replicamanager_reassigningpartitions{job="barnabas-node",cluster="b",instance="n1"}'
        values: 2x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasPartitionsUnderReplicated",alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasPartitionsUnderReplicated",alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: a rolling restart of six nodes, each away for 4 minutes
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-node",cluster="a",instance="n0"}'
        values: 1x40
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node",cluster="a",instance="n0"}'
        values: 1x40
      - series: 'kafka_controller_kafkacontroller_fencedbrokercount{job="barnabas-node",cluster="a",instance="n0"}'
        values: 0 1x23 0x15
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="barnabas-node",cluster="a",instance="n0"}'
        values: 0 5x23 0x15
      - series: 'kafka_server_replicamanager_reassigningpartitions{job="barnabas-node",cluster="a",instance="n0"}'
        values: 0x40
      - series: 'barnabas_backup_last_timestamp_seconds{job="barnabas-backup",cluster="a",instance="b1"}'
        values: 0x40
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1 0x3 1x35
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0 stale _x3 300x35
      - series: 'up{job="barnabas-node",cluster="a",instance="n2"}'
        values: 1x4 0x3 1x31
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n2"}'
        values: 0x4 stale _x3 540x31
      - series: 'up{job="barnabas-node",cluster="a",instance="n3"}'
        values: 1x8 0x3 1x27
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n3"}'
        values: 0x8 stale _x3 780x27
      - series: 'up{job="barnabas-node",cluster="a",instance="n4"}'
        values: 1x12 0x3 1x23
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n4"}'
        values: 0x12 stale _x3 1020x23
      - series: 'up{job="barnabas-node",cluster="a",instance="n5"}'
        values: 1x16 0x3 1x19
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n5"}'
        values: 0x16 stale _x3 1260x19
      - series: 'up{job="barnabas-node",cluster="a",instance="n6"}'
        values: 1x20 0x3 1x15
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n6"}'
        values: 0x20 stale _x3 1500x15
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 24m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples: []

  - name: a node that crashes every 15 minutes and never catches up
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x14 900x14 1800x14 2700x14 3600x14 4500x14 5400x14
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="barnabas-node",cluster="a",instance="n0"}'
        values: 0x14 5x90
      - series: 'kafka_server_replicamanager_reassigningpartitions{job="barnabas-node",cluster="a",instance="n0"}'
        values: 0x105
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasPartitionsUnderReplicated",alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}

  - name: an unclean election, and one of long ago
    interval: 1m
    input_series:
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x9 1x50
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: -9000x60
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="barnabas-node",cluster="b",instance="n1"}'
        values: 4x60
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="b",instance="n1"}'
        values: -9000x60
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasUncleanElection",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasUncleanElection",alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasUncleanElection",alertstate="firing"})
        eval_time: 45m
        exp_samples: []

  - name: an unclean election before the node's first scrape
    interval: 1m
    input_series:
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="barnabas-node",cluster="a",instance="n1"}'
        values: _x5 1x50
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: _x5 290x50
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasUncleanElection",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasUncleanElection",alertstate="firing"})
        eval_time: 40m
        exp_samples: []

  - name: a counter that a restart resets
    interval: 1m
    input_series:
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="barnabas-node",cluster="a",instance="n1"}'
        values: 3x9 0x20
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: -9000x9 590x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasUncleanElection",alertstate="firing"})
        eval_time: 12m
        exp_samples: []

  - name: a hanging transaction whose leader moves, and a busy partition
    interval: 1m
    input_series:
      - series: 'barnabas_open_transaction_offset{job="barnabas-node",cluster="a",instance="n1",topic="t",partition="0"}'
        values: 42x9 stale
      - series: 'barnabas_open_transaction_offset{job="barnabas-node",cluster="a",instance="n2",topic="t",partition="0"}'
        values: _x10 42x20
      - series: 'barnabas_open_transaction_offset{job="barnabas-node",cluster="a",instance="n1",topic="t",partition="1"}'
        values: 0+100x30
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasTransactionHanging",alertstate="firing"})
        eval_time: 19m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasTransactionHanging",alertstate="firing"})
        eval_time: 21m
        exp_samples:
          - {labels: '{cluster="a",topic="t",partition="0"}', value: 1}

  - name: a failed directory
    interval: 1m
    input_series:
      - series: 'kafka_log_logmanager_logdirectoryoffline{job="barnabas-node",cluster="a",instance="n1",logDirectory="/d"}'
        values: 0x1 1x2
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasLogDirectoryOffline",alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasLogDirectoryOffline",alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",logDirectory="/d"}', value: 1}

  - name: a stalled disk
    interval: 1m
    input_series:
      - series: 'barnabas_disk_stalled_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x2 30x3
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDiskStalled",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDiskStalled",alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: a full disk
    interval: 1m
    input_series:
      - series: 'barnabas_log_directory_full{job="barnabas-node",cluster="a",instance="n1",logDirectory="/d"}'
        values: 0x1 1x2
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDiskFull",alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDiskFull",alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",logDirectory="/d"}', value: 1}

  - name: volumes that are low, filling fast, and steady
    interval: 1m
    input_series:
      - series: 'barnabas_log_directory_usable_bytes{job="barnabas-node",cluster="a",instance="n1",logDirectory="/d"}'
        values: 50x30
      - series: 'barnabas_log_directory_total_bytes{job="barnabas-node",cluster="a",instance="n1",logDirectory="/d"}'
        values: 1000x30
      - series: 'barnabas_log_directory_usable_bytes{job="barnabas-node",cluster="a",instance="n2",logDirectory="/d"}'
        values: 390-5x30
      - series: 'barnabas_log_directory_total_bytes{job="barnabas-node",cluster="a",instance="n2",logDirectory="/d"}'
        values: 1000x30
      - series: 'barnabas_log_directory_usable_bytes{job="barnabas-node",cluster="a",instance="n3",logDirectory="/d"}'
        values: 200x30
      - series: 'barnabas_log_directory_total_bytes{job="barnabas-node",cluster="a",instance="n3",logDirectory="/d"}'
        values: 1000x30
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDiskFilling",alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDiskFilling",alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",logDirectory="/d"}', value: 1}
          - {labels: '{cluster="a",instance="n2",logDirectory="/d"}', value: 1}

  - name: damage that is open, repaired between scrapes, repaired at the start, and old
    interval: 1m
    input_series:
      - series: 'barnabas_damaged_replicas{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x4 1x5
      - series: 'barnabas_repaired_segments_total{job="barnabas-node",cluster="a",instance="n2"}'
        values: 0x4 1x5
      - series: 'barnabas_repaired_segments_total{job="barnabas-node",cluster="a",instance="n3"}'
        values: _x5 1x5
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n3"}'
        values: _x5 290x5
      - series: 'barnabas_repaired_segments_total{job="barnabas-node",cluster="a",instance="n4"}'
        values: 7x10
      - series: 'process_start_time_seconds{job="barnabas-node",cluster="a",instance="n4"}'
        values: -9000x10
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDamageFound",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDamageFound",alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}
          - {labels: '{cluster="a",instance="n2"}', value: 1}
          - {labels: '{cluster="a",instance="n3"}', value: 1}

  - name: damage without a good copy
    interval: 1m
    input_series:
      - series: 'barnabas_unrepairable_replicas{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x6 1x7
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDamageUnrepairable",alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDamageUnrepairable",alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: a broken replica
    interval: 1m
    input_series:
      - series: 'barnabas_broken_replicas{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x6 1x7
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasReplicaBroken",alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasReplicaBroken",alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: records that were set aside
    interval: 1m
    input_series:
      - series: 'barnabas_log_directory_stray_bytes{job="barnabas-node",cluster="a",instance="n1",logDirectory="/d"}'
        values: 0x6 900x7
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasRecordsSetAside",alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasRecordsSetAside",alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",logDirectory="/d"}', value: 1}

  - name: a diverged replica
    interval: 1m
    input_series:
      - series: 'barnabas_diverged_replicas{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x6 1x7
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasReplicaDiverged",alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasReplicaDiverged",alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: compaction gives up
    interval: 1m
    input_series:
      - series: 'kafka_log_logcleanermanager_uncleanable_partitions_count{job="barnabas-node",cluster="a",instance="n1",logDirectory="/d"}'
        values: 0x16 1x17
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCompactionFailed",alertstate="firing"})
        eval_time: 16m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCompactionFailed",alertstate="firing"})
        eval_time: 33m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",logDirectory="/d"}', value: 1}

  - name: uploads and reads that keep failing, and one that failed once
    interval: 1m
    input_series:
      - series: 'kafka_server_brokertopicmetrics_remotecopyerrors_total{job="barnabas-node",cluster="a",instance="n1",topic="t"}'
        values: 1+2x30
      - series: 'kafka_server_brokertopicmetrics_remotefetcherrors_total{job="barnabas-node",cluster="a",instance="n1",topic="r"}'
        values: 1+2x30
      - series: 'kafka_server_brokertopicmetrics_remotecopyerrors_total{job="barnabas-node",cluster="a",instance="n1",topic="once"}'
        values: 0 1x29
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasTierFailing",alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasTierFailing",alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{cluster="a",topic="t"}', value: 1}
          - {labels: '{cluster="a",topic="r"}', value: 1}

  - name: a backlog that stands, and one that moves
    interval: 1m
    input_series:
      - series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{job="barnabas-node",cluster="a",instance="n1",topic="t"}'
        values: 3x40
      - series: 'kafka_server_brokertopicmetrics_remotecopybytes_total{job="barnabas-node",cluster="a",instance="n1",topic="t"}'
        values: 0x40
      - series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{job="barnabas-node",cluster="a",instance="n1",topic="busy"}'
        values: 3x40
      - series: 'kafka_server_brokertopicmetrics_remotecopybytes_total{job="barnabas-node",cluster="a",instance="n1",topic="busy"}'
        values: 0+99x40
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasTierUploadsStuck",alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasTierUploadsStuck",alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{cluster="a",topic="t"}', value: 1}

  - name: a clock that is behind
    interval: 1m
    input_series:
      - series: 'barnabas_clock_skew_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x6 -90x7
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasClockSkewed",alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasClockSkewed",alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: a clock that jumped
    interval: 1m
    input_series:
      - series: 'barnabas_deletion_held_back_seconds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x16 86400x17
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDeletionHeldBack",alertstate="firing"})
        eval_time: 16m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasDeletionHeldBack",alertstate="firing"})
        eval_time: 33m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: certificates with 10 days and 1 day left, then renewed
    interval: 1m
    input_series:
      - series: 'barnabas_certificate_expiry_timestamp_seconds{job="barnabas-node",cluster="a",instance="n1",listener="SSL"}'
        values: 864000x10 9000000x5
      - series: 'barnabas_certificate_expiry_timestamp_seconds{job="barnabas-node",cluster="a",instance="n1",listener="INTERNAL"}'
        values: 86400x10 9000000x5
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateExpiring",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",listener="SSL"}', value: 1}
          - {labels: '{cluster="a",instance="n1",listener="INTERNAL"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateExpiryImminent",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",listener="INTERNAL"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateExpiring",alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateExpiryImminent",alertstate="firing"})
        eval_time: 12m
        exp_samples: []

  - name: a broker that is scraped late, and whose port then fails
    interval: 1m
    input_series:
      - series: 'kafka_controller_kafkacontroller_activebrokercount{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x60
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x60
      - series: 'barnabas_info{job="barnabas-node",cluster="a",instance="n1",version="1",node_id="1",cluster_id="c",ack_mode="synced",roles="controller"}'
        values: 1x60
      - series: 'up{job="barnabas-node",cluster="a",instance="n2"}'
        values: _x20 1x9 0x30
      - series: 'barnabas_info{job="barnabas-node",cluster="a",instance="n2",version="1",node_id="2",cluster_id="c",ack_mode="synced",roles="broker"}'
        values: _x20 1x9 stale
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBrokerNotScraped",alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBrokerNotScraped",alertstate="firing"})
        eval_time: 21m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBrokerNotScraped",alertstate="firing"})
        eval_time: 55m
        exp_samples: []

  - name: a service's renewal is refused for a moment, and then for good
    interval: 1m
    input_series:
      - series: 'barnabas_certificate_reload_failed{job="barnabas-registry",cluster="a",instance="r1",listener="https"}'
        values: 1 0x8 1x10
      - series: 'barnabas_certificate_expiry_timestamp_seconds{job="barnabas-registry",cluster="a",instance="r1",listener="https"}'
        values: 86400x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateRefused",alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateRefused",alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="a",instance="r1",listener="https"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateExpiring",alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="a",instance="r1",listener="https"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasCertificateExpiryImminent",alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="a",instance="r1",listener="https"}', value: 1}

  - name: a service that fails, one with a few errors, and one with a burst
    interval: 1m
    input_series:
      - series: 'barnabas_http_responses_total{job="barnabas-registry",cluster="a",instance="r1",status="5xx"}'
        values: 0+1x20
      - series: 'barnabas_http_responses_total{job="barnabas-registry",cluster="a",instance="r2",status="5xx"}'
        values: 0+1x20
      - series: 'barnabas_http_responses_total{job="barnabas-registry",cluster="a",instance="r2",status="2xx"}'
        values: 0+50x20
      - series: 'barnabas_http_responses_total{job="barnabas-registry",cluster="a",instance="r3",status="5xx"}'
        values: 0 100x19
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasServiceFailing",alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasServiceFailing",alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{cluster="a",instance="r1"}', value: 1}

  - name: a gateway that refuses, one with a few refusals, one that is down, and a registry's 404s
    interval: 1m
    input_series:
      - series: 'barnabas_http_responses_total{job="barnabas-gateway",cluster="a",instance="g1",status="4xx"}'
        values: 0+20x20
      - series: 'barnabas_http_responses_total{job="barnabas-gateway",cluster="a",instance="g1",status="2xx"}'
        values: 0+50x20
      - series: 'barnabas_http_responses_total{job="barnabas-gateway",cluster="a",instance="g2",status="4xx"}'
        values: 0+1x20
      - series: 'barnabas_http_responses_total{job="barnabas-gateway",cluster="a",instance="g2",status="2xx"}'
        values: 0+50x20
      - series: 'barnabas_http_responses_total{job="barnabas-registry",cluster="a",instance="r1",status="4xx"}'
        values: 0+20x20
      - series: 'up{job="barnabas-gateway",cluster="a",instance="g3"}'
        values: 0x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasGatewayRefusing",alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasGatewayRefusing",alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{cluster="a",instance="g1"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasServiceDown",alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{cluster="a",instance="g3"}', value: 1}

  - name: a slow event loop
    interval: 1m
    input_series:
      - series: 'barnabas_loop_lag_seconds{job="barnabas-node",cluster="a",instance="n1",quantile="0.99"}'
        values: 0.01x16 0.5x17
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNodeOverloaded",alertstate="firing"})
        eval_time: 16m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasNodeOverloaded",alertstate="firing"})
        eval_time: 33m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",quantile="0.99"}', value: 1}

  - name: few file descriptors left
    interval: 1m
    input_series:
      - series: 'process_open_fds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 100x9 950x9
      - series: 'process_max_fds{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1000x19
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasFileDescriptorsLow",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasFileDescriptorsLow",alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: groups that are dead, too slow, keeping up and catching up
    interval: 1m
    input_series:
      - series: 'kafka_log_log_logendoffset{job="barnabas-node",cluster="a",instance="n1",topic="t",partition="0"}'
        values: 100000+1000x60
      - series: 'kafka_log_log_logendoffset{job="barnabas-node",cluster="a",instance="n2",topic="t",partition="0"}'
        values: 100000x60
      - series: 'kafka_consumergroup_current_offset{job="barnabas-node",cluster="a",instance="n3",consumergroup="dead",topic="t",partition="0"}'
        values: 100000x60
      - series: 'kafka_consumergroup_current_offset{job="barnabas-node",cluster="a",instance="n3",consumergroup="slow",topic="t",partition="0"}'
        values: 100000+500x60
      - series: 'kafka_consumergroup_current_offset{job="barnabas-node",cluster="a",instance="n3",consumergroup="steady",topic="t",partition="0"}'
        values: 98000+1000x60
      - series: 'kafka_consumergroup_current_offset{job="barnabas-node",cluster="a",instance="n3",consumergroup="catching-up",topic="t",partition="0"}'
        values: 0+2000x60
      - series: 'kafka_log_log_logendoffset{job="barnabas-node",cluster="b",instance="n1",topic="t",partition="0"}'
        values: 50x60
      - series: 'kafka_consumergroup_current_offset{job="barnabas-node",cluster="b",instance="n1",consumergroup="before-a-marker",topic="t",partition="0"}'
        values: 49x60
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConsumerLagGrowing",alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConsumerLagGrowing",alertstate="firing"})
        eval_time: 21m
        exp_samples:
          - {labels: '{cluster="a",consumergroup="dead",topic="t"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConsumerLagGrowing",alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{cluster="a",consumergroup="dead",topic="t"}', value: 1}
          - {labels: '{cluster="a",consumergroup="slow",topic="t"}', value: 1}

  - name: a group that is stuck on an idle topic while its coordinator moves
    interval: 1m
    input_series:
      - series: 'kafka_log_log_logendoffset{job="barnabas-node",cluster="a",instance="n1",topic="t",partition="0"}'
        values: 500x40
      - series: 'kafka_consumergroup_current_offset{job="barnabas-node",cluster="a",instance="n1",consumergroup="g",topic="t",partition="0"}'
        values: 100x22 stale
      - series: 'kafka_consumergroup_current_offset{job="barnabas-node",cluster="a",instance="n2",consumergroup="g",topic="t",partition="0"}'
        values: _x24 100x16
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConsumerLagGrowing",alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{cluster="a",consumergroup="g",topic="t"}', value: 1}

  - name: too many offsets to list
    interval: 1m
    input_series:
      - series: 'barnabas_unlisted_group_offsets{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x16 9x17
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConsumerLagUnknown",alertstate="firing"})
        eval_time: 16m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConsumerLagUnknown",alertstate="firing"})
        eval_time: 33m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: a queue whose workers stop, and one whose workers keep up
    interval: 1m
    input_series:
      - series: 'kafka_log_log_logendoffset{job="barnabas-node",cluster="a",instance="n1",topic="t",partition="0"}'
        values: 50+10x130
      - series: 'barnabas_queue_finished_offsets{job="barnabas-node",cluster="a",instance="n1",group="stops",topic="t",partition="0"}'
        values: 0+10x59 600x70
      - series: 'barnabas_queue_finished_offsets{job="barnabas-node",cluster="a",instance="n1",group="works",topic="t",partition="0"}'
        values: 0+10x130
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasQueueGrowing",alertstate="firing"})
        eval_time: 115m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasQueueGrowing",alertstate="firing"})
        eval_time: 125m
        exp_samples:
          - {labels: '{cluster="a",group="stops",topic="t"}', value: 1}

  - name: one old job holds a growing log
    interval: 1m
    input_series:
      - series: 'barnabas_queue_held_bytes{job="barnabas-node",cluster="a",instance="n1",topic="t",partition="0"}'
        values: 100x69 300x70
      - series: 'barnabas_log_directory_usable_bytes{job="barnabas-node",cluster="a",instance="n1",logDirectory="/d"}'
        values: 1000x140
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasQueueGrowing",alertstate="firing"})
        eval_time: 125m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasQueueGrowing",alertstate="firing"})
        eval_time: 135m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",topic="t"}', value: 1}

  - name: the first job of a partition is given up
    interval: 1m
    input_series:
      - series: 'barnabas_share_given_up_offset{job="barnabas-node",cluster="a",instance="n1",group="g",topic="t",partition="0",dead_letter="false"}'
        values: _x5 0x5
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasJobGivenUp",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasJobGivenUp",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{cluster="a",instance="n1",group="g",topic="t",partition="0",dead_letter="false"}', value: 1}

  - name: a worker that is down
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-connect",cluster="a",instance="n1"}'
        values: 1x6 0x7
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasServiceDown",alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasServiceDown",alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: a failed task and a failed connector
    interval: 1m
    input_series:
      - series: 'kafka_connect_connector_task_metrics_status{job="barnabas-connect",cluster="a",instance="n1",connector="c",task="0",status="running"}'
        values: 1x4 stale
      - series: 'kafka_connect_connector_task_metrics_status{job="barnabas-connect",cluster="a",instance="n1",connector="c",task="0",status="failed"}'
        values: _x5 1x5
      - series: 'kafka_connect_connector_metrics_status{job="barnabas-connect",cluster="a",instance="n1",connector="d",status="failed"}'
        values: _x5 1x5
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConnectorFailed",alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConnectorFailed",alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{cluster="a",connector="c"}', value: 1}
          - {labels: '{cluster="a",connector="d"}', value: 1}

  - name: a task that keeps restarting, and one that restarted once
    interval: 1m
    input_series:
      - series: 'kafka_connect_connector_task_metrics_status{job="barnabas-connect",cluster="a",instance="n1",connector="c",task="0",status="restarting"}'
        values: 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale 1 1 stale
      - series: 'kafka_connect_connector_task_metrics_status{job="barnabas-connect",cluster="a",instance="n1",connector="d",task="0",status="restarting"}'
        values: 1 stale
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConnectorRestarting",alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConnectorRestarting",alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{cluster="a",connector="c"}', value: 1}

  - name: a connector that keeps restarting and so has no tasks
    interval: 1m
    input_series:
      - series: 'kafka_connect_connector_metrics_status{job="barnabas-connect",cluster="a",instance="n1",connector="c",status="restarting"}'
        values: 1x20
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasConnectorRestarting",alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{cluster="a",connector="c"}', value: 1}

  - name: Streams in error
    interval: 1m
    input_series:
      - series: 'kafka_streams_stream_metrics_client_state{job="barnabas-streams",cluster="a",instance="n1",thread_id="p"}'
        values: 2x3 6x4
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasStreamsFailed",alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasStreamsFailed",alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: a registry that lost records
    interval: 1m
    input_series:
      - series: 'barnabas_registry_store_failed{job="barnabas-registry",cluster="a",instance="n1"}'
        values: 0x2 1x3
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasRegistryStoreFailed",alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasRegistryStoreFailed",alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: a backup that gets old, none at all, and a process that has made none since its restart
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 1x130
      - series: 'barnabas_backup_last_timestamp_seconds{job="node-exporter",cluster="a",instance="b1"}'
        values: -86400x130
      - series: 'up{job="barnabas-node",cluster="never",instance="n1"}'
        values: 1x130
      - series: 'up{job="barnabas-node",cluster="restarted",instance="n1"}'
        values: 1x130
      - series: 'barnabas_backup_last_timestamp_seconds{job="barnabas-backup",cluster="restarted",instance="b1"}'
        values: 0x4 stale
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBackupTooOld",alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBackupTooOld",alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{cluster="never"}', value: 1}
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBackupTooOld",alertstate="firing"})
        eval_time: 125m
        exp_samples:
          - {labels: '{cluster="a"}', value: 1}
          - {labels: '{cluster="never"}', value: 1}

  - name: backups that fail, and one failure among good ones
    interval: 1m
    input_series:
      - series: 'barnabas_backup_failed_total{job="barnabas-backup",cluster="a",instance="n1"}'
        values: 0x9 1x20
      - series: 'barnabas_backup_completed_total{job="barnabas-backup",cluster="a",instance="n1"}'
        values: 1x30
      - series: 'barnabas_backup_failed_total{job="barnabas-backup",cluster="a",instance="n2"}'
        values: 0x9 1x20
      - series: 'barnabas_backup_completed_total{job="barnabas-backup",cluster="a",instance="n2"}'
        values: 1+1x30
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBackupFailing",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBackupFailing",alertstate="firing"})
        eval_time: 28m
        exp_samples:
          - {labels: '{cluster="a",instance="n1"}', value: 1}

  - name: backups every 6 hours, of which the last failed, or only an earlier one
    interval: 1m
    input_series:
      - series: 'barnabas_backup_failed_total{job="barnabas-backup",cluster="a",instance="broken"}'
        values: 0x9 1x200
      - series: 'barnabas_backup_completed_total{job="barnabas-backup",cluster="a",instance="broken"}'
        values: 1x210
      - series: 'barnabas_backup_last_timestamp_seconds{job="barnabas-backup",cluster="a",instance="broken"}'
        values: -21000x210
      - series: 'barnabas_backup_failed_total{job="barnabas-backup",cluster="a",instance="mended"}'
        values: 0x9 1x200
      - series: 'barnabas_backup_completed_total{job="barnabas-backup",cluster="a",instance="mended"}'
        values: 1x29 2x180
      - series: 'barnabas_backup_last_timestamp_seconds{job="barnabas-backup",cluster="a",instance="mended"}'
        values: -21000x29 1800x180
      - series: 'barnabas_backup_failed_total{job="barnabas-backup",cluster="a",instance="restarted"}'
        values: 0x9 1 0x199
      - series: 'barnabas_backup_completed_total{job="barnabas-backup",cluster="a",instance="restarted"}'
        values: 1x210
      - series: 'barnabas_backup_last_timestamp_seconds{job="barnabas-backup",cluster="a",instance="restarted"}'
        values: -21000x10 660x199
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity, job) (ALERTS{alertname="BarnabasBackupFailing",alertstate="firing"})
        eval_time: 200m
        exp_samples:
          - {labels: '{cluster="a",instance="broken"}', value: 1}

  - name: what a notification says
    interval: 1m
    input_series:
      - series: 'up{job="barnabas-node",cluster="a",instance="n1"}'
        values: 0x10
    alert_rule_test:
      - alertname: BarnabasNodeDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: barnabas-node, cluster: a, instance: n1}
            exp_annotations:
              summary: Node n1 of a does not answer.
              runbook_url: docs/alerts.md#barnabasnodedown
