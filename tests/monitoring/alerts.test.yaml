# promtool test rules: each alert fires when it should, and none where all is well.
rule_files: [../../docs/monitoring/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: all is well
    interval: 1m
    input_series:
      - {series: 'up{job="millstream", instance="a"}', values: 1x180}
      - {series: 'millstream_shard_up{instance="a", shard="0"}', values: 1x180}
      - {series: 'millstream_stall_seconds_total{instance="a", shard="0", cause="stolen"}', values: 0+2x180}
      - {series: 'kafka_log_logmanager_offlinelogdirectorycount{instance="a"}', values: 0x180}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{instance="a"}', values: 0x180}
      - {series: 'kafka_server_replicamanager_underreplicatedpartitions{instance="a"}', values: 0x180}
      - {series: 'kafka_server_replicamanager_underminisrpartitioncount{instance="a"}', values: 0x180}
      - {series: 'millstream_quorum_up{instance="a"}', values: 1x180}
      - {series: 'millstream_quarantine_bytes{instance="a"}', values: 0x180}
      - {series: 'millstream_quarantine_evictions_total{instance="a", limit="age"}', values: 0+1x180}
      # Ten days from the start: at the end that is more than a week.
      - {series: 'millstream_log_dir_full_timestamp_seconds{instance="a", log_dir="/data"}', values: 864000x180}
      - {series: 'kafka_consumergroup_lag_seconds{instance="a", consumergroup="g", topic="t", partition="0"}', values: 299x180}
      - {series: 'millstream_consumergroups_unread{instance="a"}', values: 0x180}
      - {series: 'millstream_remote_failing_partitions{instance="a"}', values: 0x180}
      - {series: 'millstream_remote_fetch_errors_total{instance="b"}', values: 7x180}
      - {series: 'millstream_remote_copy_lag_segments{instance="a", topic="t"}', values: 50x180}
      - {series: 'millstream_remote_copy_lag_bytes{instance="a", topic="t"}', values: 9000-10x180}
      - {series: 'millstream_remote_condemned_segments{instance="a", topic="t"}', values: 0x180}
      - {series: 'millstream_mirror_stopped_partitions{instance="a", mirror="east", topic="t", shard="0"}', values: 0x180}
      - {series: 'millstream_mirror_lag_seconds{instance="a", mirror="east", topic="t", shard="0"}', values: 60x180}
      - {series: 'millstream_mirror_problems{instance="a", mirror="east"}', values: 0x180}
      # A certificate for a day, with more than a fifth of it left.
      - {series: 'millstream_certificate_start_timestamp_seconds{instance="a", listener="SSL", store="key"}', values: 0x180}
      - {series: 'millstream_certificate_expiry_timestamp_seconds{instance="a", listener="SSL", store="key"}', values: 86400x180}
      - {series: 'millstream_kerberos_unrenewed_tickets{instance="a"}', values: 0x60 1x3 0x115}
      - {series: 'millstream_restart_trial_failures{instance="a"}', values: 0x60 1x3 0x115}
      - {series: 'millstream_log_lines_dropped_total{instance="a", log="audit"}', values: 5x180}
      - {series: 'process_open_fds{job="millstream", instance="a"}', values: 700x180}
      - {series: 'process_max_fds{job="millstream", instance="a"}', values: 1000x180}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 3h, exp_samples: []}

  - name: everything is wrong
    interval: 1m
    input_series:
      - {series: 'up{job="millstream", instance="b"}', values: 0x180}
      - {series: 'millstream_quarantine_bytes{instance="a"}', values: 70x180}
      - {series: 'millstream_quarantine_evictions_total{instance="b", limit="disk"}', values: 0+1x180}
      - {series: 'millstream_corrupt_ranges{instance="a"}', values: 1x180}
      - {series: 'millstream_sick_replicas{instance="a", state="stalled"}', values: 4x180}
      - {series: 'millstream_repairs_total{instance="b"}', values: 0+1x180}
      - {series: 'millstream_scrub_errors_total{instance="c"}', values: 0+1x180}
      - {series: 'millstream_clock_ahead_seconds{instance="a"}', values: 691200x180}
      # Another program's files are not ours.
      - {series: 'up{job="other", instance="c"}', values: 0x180}
      - {series: 'process_open_fds{job="other", instance="c"}', values: 1000x180}
      - {series: 'process_max_fds{job="other", instance="c"}', values: 1000x180}
      - {series: 'millstream_shard_up{instance="a", shard="1"}', values: 0x180}
      # Neither cause is enough by itself.
      - {series: 'millstream_stall_seconds_total{instance="a", shard="0", cause="stolen"}', values: 0+2x180}
      - {series: 'millstream_stall_seconds_total{instance="a", shard="0", cause="memory"}', values: 0+2x180}
      - {series: 'kafka_log_logmanager_offlinelogdirectorycount{instance="a"}', values: 1x180}
      - {series: 'millstream_quorum_up{instance="a"}', values: 0x180}
      - {series: 'millstream_offline_partitions{instance="a"}', values: 3x180}
      - {series: 'millstream_offline_partitions{instance="b"}', values: 3x180}
      - {series: 'kafka_server_replicamanager_underreplicatedpartitions{instance="a"}', values: 2x180}
      - {series: 'kafka_server_replicamanager_underminisrpartitioncount{instance="a"}', values: 1x180}
      - {series: 'millstream_log_dir_full_timestamp_seconds{instance="a", log_dir="/data"}', values: 97200x180}
      - {series: 'kafka_consumergroup_lag_seconds{instance="a", consumergroup="g", topic="t", partition="0"}', values: 420x180}
      - {series: 'kafka_consumergroup_lag_seconds{instance="a", consumergroup="g", topic="t", partition="1"}', values: 5x180}
      - {series: 'millstream_consumergroups_unread{instance="a"}', values: 1x180}
      - {series: 'millstream_remote_failing_partitions{instance="a"}', values: 2x180}
      - {series: 'millstream_remote_fetch_errors_total{instance="b"}', values: 0+1x180}
      - {series: 'millstream_remote_copy_lag_segments{instance="a", topic="t"}', values: 50x180}
      - {series: 'millstream_remote_copy_lag_bytes{instance="a", topic="t"}', values: 9000+10x180}
      - {series: 'millstream_remote_condemned_segments{instance="a", topic="t"}', values: 1x180}
      - {series: 'millstream_mirror_stopped_partitions{instance="a", mirror="east", topic="t", shard="0"}', values: 1x180}
      - {series: 'millstream_mirror_stopped_partitions{instance="b", mirror="east", topic="t", shard="1"}', values: 2x180}
      - {series: 'millstream_mirror_lag_seconds{instance="a", mirror="east", topic="t", shard="0"}', values: 90x180}
      - {series: 'millstream_mirror_lag_seconds{instance="b", mirror="east", topic="u", shard="1"}', values: 420x180}
      - {series: 'millstream_mirror_problems{instance="a", mirror="east"}', values: 1x180}
      - {series: 'millstream_certificate_start_timestamp_seconds{instance="a", listener="SSL", store="key"}', values: 0x180}
      - {series: 'millstream_certificate_expiry_timestamp_seconds{instance="a", listener="SSL", store="key"}', values: 12000x180}
      - {series: 'millstream_kerberos_unrenewed_tickets{instance="a"}', values: 1x180}
      - {series: 'millstream_restart_trial_failures{instance="a"}', values: 1x180}
      - {series: 'millstream_log_lines_dropped_total{instance="a", log="audit"}', values: 0+1x180}
      - {series: 'process_open_fds{job="millstream", instance="a"}', values: 750x180}
      - {series: 'process_max_fds{job="millstream", instance="a"}', values: 1000x180}
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="MillstreamDown", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamShardSilent", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamShardStalls", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamLogDirFailed", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamQuorumDown", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamPartitionsOffline", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamUnderReplicated", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamUnderMinInSync", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamCorruptRecords", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamDiskSuspect", alertstate="firing"}', value: 3}
          - {labels: '{alertname="MillstreamClockAhead", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamQuarantine", alertstate="firing"}', value: 2}
          - {labels: '{alertname="MillstreamDiskFullSoon", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamRemoteStorageFailing", alertstate="firing"}', value: 2}
          - {labels: '{alertname="MillstreamUploadsBehind", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamSegmentsCondemned", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamMirrorStopped", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamMirrorBehind", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamMirrorIncomplete", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamGroupBehind", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamGroupLagUnknown", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamCertificateExpires", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamKerberosTicketUnrenewed", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamRestartWouldFail", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamLogLinesDropped", alertstate="firing"}', value: 1}
          - {labels: '{alertname="MillstreamOpenFiles", alertstate="firing"}', value: 1}
    alert_rule_test:
      - alertname: MillstreamDiskFullSoon
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, log_dir: /data}
            exp_annotations:
              summary: The disk of /data on a is full in 1d 0h 0m 0s
              description: This is the forecast at the present rate. `millstream topics retention` shows what each topic comes to.
      - alertname: MillstreamMirrorStopped
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: critical, mirror: east, topic: t}
            exp_annotations:
              summary: Mirror east has stopped copying 3 partitions of t
              description: The source contradicts the copy. `millstream mirror status` says how, and `millstream mirror accept` follows it again.
      - alertname: MillstreamMirrorBehind
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: warning, mirror: east}
            exp_annotations:
              summary: Mirror east is 7m 0s behind its source
              description: The source is unreachable, or the mirror is paused, throttled or too slow. `millstream mirror status` shows each topic.
      - alertname: MillstreamGroupBehind
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, consumergroup: g, topic: t}
            exp_annotations:
              summary: g is 7m 0s behind in t
              description: Its consumers are too slow, or there are none. `millstream groups describe` shows the members and their partitions.
