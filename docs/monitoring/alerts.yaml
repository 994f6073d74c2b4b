# Alerts for Millstream. Prometheus reads this file by `rule_files`; the scrape job is called millstream.
groups:
  - name: millstream
    rules:
      - alert: MillstreamDown
        expr: up{job="millstream"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Prometheus has had no answer for a minute. The broker is down, or its millstream.metrics.listener cannot be reached.

      - alert: MillstreamShardSilent
        expr: millstream_shard_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.instance }} does not answer in time"
          description: Clients of its partitions wait. The broker's log and `millstream stats` tell more.

      - alert: MillstreamShardStalls
        expr: sum without (cause) (rate(millstream_stall_seconds_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.instance }} stalls for {{ $value | humanizePercentage }} of its time"
          description: Its requests wait meanwhile. `millstream stats --stalls` names the causes.

      - alert: MillstreamLogDirFailed
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} log directories of {{ $labels.instance }} have failed"
          description: After an error of the disk the directory is offline until the broker is started again. The broker's log names it.

      - alert: MillstreamQuorumDown
        expr: millstream_quorum_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} takes no part in the metadata quorum"
          description: A majority of the voters is down, or this controller is cut off or has a full disk. Its log says which.

      - alert: MillstreamPartitionsOffline
        expr: max without (instance) (millstream_offline_partitions or kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: Their brokers are down, a disk has failed or is full, or the limit of open files is reached. `millstream cluster` shows the partitions.

      - alert: MillstreamUnderReplicated
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} partitions that {{ $labels.instance }} leads lack replicas"
          description: A broker is down, or cannot keep up. `millstream cluster` shows which.

      - alert: MillstreamUnderMinInSync
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions that {{ $labels.instance }} leads take no records with acks=all"
          description: Fewer replicas are in sync than min.insync.replicas. `millstream cluster` shows which broker is missing.

      - alert: MillstreamCorruptRecords
        expr: millstream_corrupt_ranges > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has corrupt records that no replica has repaired"
          description: Consumers get CORRUPT_MESSAGE for them. `millstream doctor` names their offsets and the command that skips them.

      - alert: MillstreamDiskSuspect
        expr: >-
          sum without (state) (millstream_sick_replicas{state="stalled"}) > 0
          or increase(millstream_repairs_total[1h]) > 0 or increase(millstream_scrub_errors_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A disk of {{ $labels.instance }} stalls, fails reads or has corrupted records"
          description: The broker's log names the log directory.

      - alert: MillstreamClockAhead
        expr: millstream_clock_ahead_seconds > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is ahead"
          description: Retention does not follow it. Correct the clock within an hour or, if it is right, wait.

      - alert: MillstreamQuarantine
        expr: millstream_quarantine_bytes > 0 or increase(millstream_quarantine_evictions_total{limit!="age"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has quarantined records"
          description: They may be the only copy, and most of them expire. The broker's log and `millstream log quarantine list` show them. Export or purge them.

      - alert: MillstreamDiskFullSoon
        expr: millstream_log_dir_full_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.log_dir }} on {{ $labels.instance }} is full in {{ $value | humanizeDuration }}"
          description: This is the forecast at the present rate. `millstream topics retention` shows what each topic comes to.

      - alert: MillstreamRemoteStorageFailing
        expr: millstream_remote_failing_partitions > 0 or rate(millstream_remote_fetch_errors_total[5m]) > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Requests from {{ $labels.instance }} to remote storage fail"
          description: Its disks fill until uploads succeed, and remote records may be unreadable. The broker's log and `millstream doctor` show the error.

      - alert: MillstreamUploadsBehind
        expr: millstream_remote_copy_lag_segments > 2 and min_over_time(millstream_remote_copy_lag_bytes[10m]) > max_over_time(millstream_remote_copy_lag_bytes[10m] offset 1h)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} segments of {{ $labels.topic }} wait for their upload on {{ $labels.instance }}"
          description: The backlog is growing. The store or the copy quota is too slow, or an open transaction holds uploads back.

      - alert: MillstreamSegmentsCondemned
        expr: millstream_remote_condemned_segments > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Remote records of {{ $labels.topic }} are hidden, and no known deletion explains that"
          description: They stay until retention passes them. `millstream tiers` lists them, and `millstream tiers reclaim` takes them back.

      - alert: MillstreamMirrorStopped
        expr: sum without (instance, shard) (millstream_mirror_stopped_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped copying {{ $value }} partitions of {{ $labels.topic }}"
          description: The source contradicts the copy. `millstream mirror status` says how, and `millstream mirror accept` follows it again.

      - alert: MillstreamMirrorBehind
        expr: max without (instance, shard, topic) (millstream_mirror_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source"
          description: The source is unreachable, or the mirror is paused, throttled or too slow. `millstream mirror status` shows each topic.

      - alert: MillstreamMirrorIncomplete
        expr: max without (instance) (millstream_mirror_problems) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Mirror {{ $labels.mirror }} does not copy all topics, settings, group offsets or ACLs"
          description: After a failover, groups may repeat or skip records. `millstream mirror status` lists the problems.

      - alert: MillstreamGroupBehind
        expr: max by (instance, consumergroup, topic) (kafka_consumergroup_lag_seconds) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"
          description: Its consumers are too slow, or there are none. `millstream groups describe` shows the members and their partitions.

      - alert: MillstreamGroupLagUnknown
        expr: millstream_consumergroups_unread > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has too many committed offsets to report the lag of all groups"
          description: MillstreamGroupBehind cannot fire for the others. Delete unused groups with `millstream groups delete`, or lower offsets.retention.minutes.

      - alert: MillstreamCertificateExpires
        expr: millstream_certificate_expiry_timestamp_seconds - time() < clamp_max((millstream_certificate_expiry_timestamp_seconds - millstream_certificate_start_timestamp_seconds) / 5, 30 * 86400)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A certificate in the {{ $labels.store }} store of {{ $labels.listener }} on {{ $labels.instance }} is due for renewal"
          description: Once it has expired, new connections fail. `millstream doctor` names it.

      - alert: MillstreamKerberosTicketUnrenewed
        expr: millstream_kerberos_unrenewed_tickets > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot renew its Kerberos ticket"
          description: Once it has expired, the node cannot connect to others. `millstream doctor` names the cause.

      - alert: MillstreamRestartWouldFail
        expr: millstream_restart_trial_failures > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} or a node that it connects to would not come back from a restart"
          description: Restart no node. The node's log names the cause, and for a broker so does `millstream doctor`.

      - alert: MillstreamLogLinesDropped
        expr: increase(millstream_log_lines_dropped_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has dropped lines of its {{ $labels.log }} log"
          description: The broker's stderr is blocked or fails. Check journald, the container runtime, the log shipper or the log file's disk.

      - alert: MillstreamOpenFiles
        expr: process_open_fds{job="millstream"} / process_max_fds{job="millstream"} > 0.7
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the files that it may open"
          description: From about 75 %, new connections are refused. Look for a client that leaks them, or raise LimitNOFILE, or `ulimit -n`.
