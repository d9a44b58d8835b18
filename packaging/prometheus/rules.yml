# Alert rules for Barnabas. docs/alerts.md says what to do about each, and rules.test.yml tests them.
# They need the job names of prometheus.yml, and a label `cluster` on every target.
groups:
  - name: barnabas-cluster
    rules:
      # During a rolling restart some node is always away. Alerts that count over the whole cluster
      # wait while this is above 0. A node that keeps restarting would make them wait for ever.
      - record: cluster:barnabas_node_starts:changes10m
        expr: |
          sum by (cluster) (
            changes(process_start_time_seconds{job="barnabas-node"}[10m])
            unless changes(process_start_time_seconds{job="barnabas-node"}[2h]) > 3
          )

      - alert: BarnabasNodeDown
        expr: |
          barnabas_broker_up{job="barnabas-node"} == 0 or up{job="barnabas-node"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.cluster }}{{ with $labels.broker }} (broker {{ . }}){{ end }} does not answer."
          runbook_url: docs/alerts.md#barnabasnodedown

      # A target that leaves service discovery has no `up` series, so no other alert fires for it.
      - alert: BarnabasMetricsMissing
        expr: |
          group by (cluster) (max_over_time(up{job="barnabas-node"}[1d]))
            unless group by (cluster) (up{job="barnabas-node"})
          or absent(up{job="barnabas-node", cluster!=""})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no targets for the nodes of cluster '{{ $labels.cluster }}'."
          runbook_url: docs/alerts.md#barnabasmetricsmissing

      # `up * 0` gives the sum a result if only controllers are scraped.
      - alert: BarnabasBrokerNotScraped
        expr: |
          max by (cluster) (kafka_controller_kafkacontroller_activebrokercount{job="barnabas-node"})
            - sum by (cluster) (
              barnabas_info{job="barnabas-node", roles!="controller"} or up{job="barnabas-node"} * 0
            ) > 0
          unless on (cluster) up{job="barnabas-node"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus does not scrape {{ $value }} brokers of {{ $labels.cluster }}."
          runbook_url: docs/alerts.md#barnabasbrokernotscraped

      - alert: BarnabasNodeRestarting
        expr: changes(process_start_time_seconds{job="barnabas-node"}[30m]) > 3
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.cluster }} keeps restarting."
          runbook_url: docs/alerts.md#barnabasnoderestarting

      # `unless`, because a sum that equals 0 has no result when all nodes are down.
      - alert: BarnabasNoActiveController
        expr: |
          group by (cluster) (up{job="barnabas-node"})
          unless on (cluster) kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no active controller."
          runbook_url: docs/alerts.md#barnabasnoactivecontroller

      # Every node reports this count, but one that is cut off reports an old value.
      - alert: BarnabasBrokerFenced
        expr: |
          max by (cluster) (
            kafka_controller_kafkacontroller_fencedbrokercount{job="barnabas-node"} > 0
            and kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node"} > 0
          )
          unless cluster:barnabas_node_starts:changes10m > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has {{ $value }} fenced brokers."
          runbook_url: docs/alerts.md#barnabasbrokerfenced

      - alert: BarnabasVoterMissing
        expr: |
          max by (cluster) (kafka_server_raft_metrics_number_of_voters{job="barnabas-node"})
            - count by (cluster) (
              kafka_server_raft_metrics_current_state_info{job="barnabas-node", state=~"leader|follower"}
            ) > 0
          unless cluster:barnabas_node_starts:changes10m > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The quorum of {{ $labels.cluster }} lacks {{ $value }} voters."
          runbook_url: docs/alerts.md#barnabasvotermissing

  - name: barnabas-partitions
    rules:
      - alert: BarnabasPartitionsOffline
        expr: |
          max by (cluster) (
            kafka_controller_kafkacontroller_offlinepartitionscount{job="barnabas-node"} > 0
            and kafka_controller_kafkacontroller_activecontrollercount{job="barnabas-node"} > 0
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.cluster }} have no leader."
          runbook_url: docs/alerts.md#barnabaspartitionsoffline

      - alert: BarnabasPartitionsUnderMinIsr
        expr: |
          sum by (cluster) (kafka_server_replicamanager_underminisrpartitioncount{job="barnabas-node"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.cluster }} refuse writes with acks=all."
          runbook_url: docs/alerts.md#barnabaspartitionsunderminisr

      - alert: BarnabasPartitionsUnderReplicated
        expr: |
          sum by (cluster) (kafka_server_replicamanager_underreplicatedpartitions{job="barnabas-node"}) > 0
          unless cluster:barnabas_node_starts:changes10m > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.cluster }} have a replica out of sync."
          runbook_url: docs/alerts.md#barnabaspartitionsunderreplicated

      # `increase` misses what a node counted between its start and its first scrape.
      - alert: BarnabasUncleanElection
        expr: |
          sum by (cluster) (
            increase(kafka_controller_controllerstats_uncleanleaderelections_total{job="barnabas-node"}[30m]) > 0
            or kafka_controller_controllerstats_uncleanleaderelections_total{job="barnabas-node"} > 0
              and time() - process_start_time_seconds{job="barnabas-node"} < 1800
          )
        labels: {severity: critical}
        annotations:
          summary: "An unclean election in {{ $labels.cluster }} may have lost records."
          runbook_url: docs/alerts.md#barnabasuncleanelection

      # 20 minutes is the default of transaction.max.timeout.ms, plus 5.
      - alert: BarnabasTransactionHanging
        expr: |
          min by (cluster, topic, partition) (barnabas_open_transaction_offset{job="barnabas-node"})
          == min by (cluster, topic, partition) (barnabas_open_transaction_offset{job="barnabas-node"} offset 20m)
        keep_firing_for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A transaction has blocked {{ $labels.topic }}-{{ $labels.partition }} of {{ $labels.cluster }} for 20 minutes."
          runbook_url: docs/alerts.md#barnabastransactionhanging

  - name: barnabas-disks
    rules:
      - alert: BarnabasLogDirectoryOffline
        expr: kafka_log_logmanager_logdirectoryoffline{job="barnabas-node"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.logDirectory }} on {{ $labels.instance }} has failed."
          runbook_url: docs/alerts.md#barnabaslogdirectoryoffline

      - alert: BarnabasReplicaBroken
        expr: barnabas_broken_replicas{job="barnabas-node"} > 0
        labels: {severity: critical}
        annotations:
          summary: "A bug has taken a replica on {{ $labels.instance }} offline."
          runbook_url: docs/alerts.md#barnabasreplicabroken

      - alert: BarnabasRecordsSetAside
        expr: barnabas_log_directory_stray_bytes{job="barnabas-node"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.logDirectory }} on {{ $labels.instance }} has records that were set aside."
          runbook_url: docs/alerts.md#barnabasrecordssetaside

      - alert: BarnabasDiskStalled
        expr: barnabas_disk_stalled_seconds{job="barnabas-node"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A write to a disk of {{ $labels.instance }} hangs."
          runbook_url: docs/alerts.md#barnabasdiskstalled

      - alert: BarnabasDiskFull
        expr: barnabas_log_directory_full{job="barnabas-node"} > 0
        keep_firing_for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.logDirectory }} on {{ $labels.instance }} is full and refuses writes."
          runbook_url: docs/alerts.md#barnabasdiskfull

      - alert: BarnabasDiskFilling
        expr: |
          barnabas_log_directory_usable_bytes{job="barnabas-node"} / barnabas_log_directory_total_bytes < 0.1
          or barnabas_log_directory_usable_bytes{job="barnabas-node"} / barnabas_log_directory_total_bytes < 0.4
            and predict_linear(barnabas_log_directory_usable_bytes{job="barnabas-node"}[1h], 4 * 3600) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.logDirectory }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} left."
          runbook_url: docs/alerts.md#barnabasdiskfilling

      # A repair can begin and end between two scrapes, or before the first one.
      - alert: BarnabasDamageFound
        expr: |
          sum by (cluster, instance) (
            barnabas_damaged_replicas{job="barnabas-node"} > 0
            or increase(barnabas_repaired_segments_total{job="barnabas-node"}[1h]) > 0
            or barnabas_repaired_segments_total{job="barnabas-node"} > 0
              and time() - process_start_time_seconds{job="barnabas-node"} < 3600
          )
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.cluster }} found damaged segments."
          runbook_url: docs/alerts.md#barnabasdamagefound

      - alert: BarnabasDamageUnrepairable
        expr: barnabas_unrepairable_replicas{job="barnabas-node"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No broker has a good copy of damaged records on {{ $labels.instance }}."
          runbook_url: docs/alerts.md#barnabasdamageunrepairable

      - alert: BarnabasReplicaDiverged
        expr: barnabas_diverged_replicas{job="barnabas-node"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} has committed records that the leader lacks."
          runbook_url: docs/alerts.md#barnabasreplicadiverged

      - alert: BarnabasCompactionFailed
        expr: kafka_log_logcleanermanager_uncleanable_partitions_count{job="barnabas-node"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions in {{ $labels.logDirectory }} on {{ $labels.instance }} are not compacted."
          runbook_url: docs/alerts.md#barnabascompactionfailed

      - alert: BarnabasTierFailing
        expr: |
          sum by (cluster, topic) (
            increase(kafka_server_brokertopicmetrics_remotecopyerrors_total{job="barnabas-node"}[10m]) > 0
            or increase(kafka_server_brokertopicmetrics_remotefetcherrors_total{job="barnabas-node"}[10m]) > 0
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Uploads or remote reads of {{ $labels.topic }} in {{ $labels.cluster }} keep failing."
          runbook_url: docs/alerts.md#barnabastierfailing

      - alert: BarnabasTierUploadsStuck
        expr: |
          sum by (cluster, topic) (
            kafka_server_brokertopicmetrics_remotecopylagsegments{job="barnabas-node"} > 0
            unless increase(kafka_server_brokertopicmetrics_remotecopybytes_total{job="barnabas-node"}[10m]) > 0
          )
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} segments of {{ $labels.topic }} in {{ $labels.cluster }} are not being uploaded."
          runbook_url: docs/alerts.md#barnabastieruploadsstuck

  - name: barnabas-nodes
    rules:
      - alert: BarnabasClockSkewed
        expr: barnabas_clock_skew_seconds{job="barnabas-node"} != 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} s from the other brokers'."
          runbook_url: docs/alerts.md#barnabasclockskewed

      - alert: BarnabasDeletionHeldBack
        expr: barnabas_deletion_held_back_seconds{job="barnabas-node"} > 60
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} distrusts its clock and delays retention."
          runbook_url: docs/alerts.md#barnabasdeletionheldback

      - alert: BarnabasCertificateExpiring
        expr: barnabas_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} has under 14 days left."
          runbook_url: docs/alerts.md#barnabascertificateexpiring

      - alert: BarnabasCertificateExpiryImminent
        expr: barnabas_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} has under 2 days left."
          runbook_url: docs/alerts.md#barnabascertificateexpiryimminent

      - alert: BarnabasCertificateRefused
        expr: barnabas_certificate_reload_failed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Listener {{ $labels.listener }} on {{ $labels.instance }} refuses its new certificate."
          runbook_url: docs/alerts.md#barnabascertificaterefused

      - alert: BarnabasNodeOverloaded
        expr: barnabas_loop_lag_seconds{job="barnabas-node", quantile="0.99"} > 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.instance }} wait {{ $value | humanizeDuration }} for its event loop."
          runbook_url: docs/alerts.md#barnabasnodeoverloaded

      - alert: BarnabasFileDescriptorsLow
        expr: process_open_fds{job="barnabas-node"} / process_max_fds > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          runbook_url: docs/alerts.md#barnabasfiledescriptorslow

  - name: barnabas-applications
    rules:
      # Offsets that were written over 5 minutes ago and are not committed. Up to 10 in a partition
      # don't count, because some clients never commit past the last transaction markers.
      - record: consumergroup_topic:barnabas_overdue_offsets:sum
        expr: |
          sum by (cluster, consumergroup, topic) (
            max by (cluster, topic, partition) (kafka_log_log_logendoffset{job="barnabas-node"} offset 5m)
            - on (cluster, topic, partition) group_right
            max by (cluster, consumergroup, topic, partition) (kafka_consumergroup_current_offset{job="barnabas-node"})
            > 10
          )

      - alert: BarnabasConsumerLagGrowing
        expr: |
          consumergroup_topic:barnabas_overdue_offsets:sum
          unless consumergroup_topic:barnabas_overdue_offsets:sum
            < consumergroup_topic:barnabas_overdue_offsets:sum offset 10m
        for: 15m
        keep_firing_for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} of {{ $labels.cluster }} is behind on {{ $labels.topic }} and is not catching up."
          runbook_url: docs/alerts.md#barnabasconsumerlaggrowing

      - alert: BarnabasConsumerLagUnknown
        expr: barnabas_unlisted_group_offsets{job="barnabas-node"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} leaves {{ $value }} committed offsets out of its metrics."
          runbook_url: docs/alerts.md#barnabasconsumerlagunknown

      - record: group_topic:barnabas_unfinished_jobs:sum
        expr: |
          sum by (cluster, group, topic) (
            max by (cluster, topic, partition) (kafka_log_log_logendoffset{job="barnabas-node"})
            - on (cluster, topic, partition) group_right
            max by (cluster, group, topic, partition) (barnabas_queue_finished_offsets{job="barnabas-node"})
          )

      - record: instance_topic:barnabas_held_per_usable_bytes:ratio
        expr: |
          sum by (cluster, instance, topic) (barnabas_queue_held_bytes{job="barnabas-node"})
          / on (cluster, instance) group_left
          min by (cluster, instance) (barnabas_log_directory_usable_bytes{job="barnabas-node"})

      # Retention deletes no unfinished job. The second case is one old job that holds many finished ones.
      - alert: BarnabasQueueGrowing
        expr: |
          group_topic:barnabas_unfinished_jobs:sum > group_topic:barnabas_unfinished_jobs:sum offset 30m
          or instance_topic:barnabas_held_per_usable_bytes:ratio > 0.25
        for: 1h
        keep_firing_for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.topic }} only grows, and retention can't delete its unfinished jobs."
          runbook_url: docs/alerts.md#barnabasqueuegrowing

      - alert: BarnabasJobGivenUp
        expr: barnabas_share_given_up_offset{job="barnabas-node"}
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} gave up {{ $labels.topic }}-{{ $labels.partition }} at offset {{ printf "%.0f" $value }} (dead letter: {{ $labels.dead_letter }}).'
          runbook_url: docs/alerts.md#barnabasjobgivenup

      - alert: BarnabasServiceDown
        expr: up{job=~"barnabas-(connect|registry|console|gateway|streams|backup|client)"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} does not answer."
          runbook_url: docs/alerts.md#barnabasservicedown

      - alert: BarnabasServiceFailing
        expr: |
          sum by (cluster, job, instance) (increase(barnabas_http_responses_total{status="5xx"}[5m]))
          / sum by (cluster, job, instance) (increase(barnabas_http_responses_total[5m])) > 0.1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests."
          runbook_url: docs/alerts.md#barnabasservicefailing

      # Senders retry after a 503, but drop their records after a 4xx.
      - alert: BarnabasGatewayRefusing
        expr: |
          sum by (cluster, instance) (increase(barnabas_http_responses_total{job="barnabas-gateway", status="4xx"}[5m]))
          / sum by (cluster, instance) (increase(barnabas_http_responses_total{job="barnabas-gateway"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The gateway at {{ $labels.instance }} refuses {{ $value | humanizePercentage }} of its requests."
          runbook_url: docs/alerts.md#barnabasgatewayrefusing

      - alert: BarnabasConnectorFailed
        expr: |
          count by (cluster, connector) (
            kafka_connect_connector_task_metrics_status{job="barnabas-connect", status="failed"}
            or kafka_connect_connector_metrics_status{job="barnabas-connect", status="failed"}
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Connector {{ $labels.connector }} of {{ $labels.cluster }}, or one of its tasks, has failed."
          runbook_url: docs/alerts.md#barnabasconnectorfailed

      # A task is `running` for a moment at each attempt. A connector that cannot start has no tasks.
      - alert: BarnabasConnectorRestarting
        expr: |
          count by (cluster, connector) (
            max_over_time(kafka_connect_connector_task_metrics_status{job="barnabas-connect", status="restarting"}[5m])
            or max_over_time(kafka_connect_connector_metrics_status{job="barnabas-connect", status="restarting"}[5m])
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Connector {{ $labels.connector }} in {{ $labels.cluster }}, or a task of it, keeps restarting."
          runbook_url: docs/alerts.md#barnabasconnectorrestarting

      # 6 is ERROR and 7 is LOGIN_FAILED.
      - alert: BarnabasStreamsFailed
        expr: |
          max by (cluster, instance) (
            kafka_streams_stream_metrics_client_state{job=~"barnabas-(streams|client)"}
          ) >= 6
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The Streams application at {{ $labels.instance }} has failed or cannot log in."
          runbook_url: docs/alerts.md#barnabasstreamsfailed

      - alert: BarnabasRegistryStoreFailed
        expr: barnabas_registry_store_failed > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The schema registry at {{ $labels.instance }} refuses changes."
          runbook_url: docs/alerts.md#barnabasregistrystorefailed

      # It starts from the nodes, so it also fires if no backup ever ran. It looks back, because a
      # restarted backup process has no timestamp yet. Any job may serve that metric.
      - alert: BarnabasBackupTooOld
        expr: |
          group by (cluster) (up{job="barnabas-node"})
          unless on (cluster) time() - max_over_time(barnabas_backup_last_timestamp_seconds[25h]) < 25 * 3600
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no backup from the last 25 hours."
          runbook_url: docs/alerts.md#barnabasbackuptooold

      # The second half keeps it firing between runs that are more than 2 hours apart.
      - alert: BarnabasBackupFailing
        expr: |
          increase(barnabas_backup_failed_total[2h]) > 0
          unless increase(barnabas_backup_completed_total[2h]) > 0
          or barnabas_backup_failed_total > 0
          and max_over_time(timestamp(increase(barnabas_backup_failed_total[5m]) > 0)[25h:1m])
            > barnabas_backup_last_timestamp_seconds
          and time() - barnabas_backup_last_timestamp_seconds > 2 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Backups of {{ $labels.cluster }} at {{ $labels.instance }} fail."
          runbook_url: docs/alerts.md#barnabasbackupfailing
