# Alert rules for clusters of helios. docs/driver/telemetry.md says how to load them, docs/cluster/monitoring.md what
# they cover, and docs/runbook.md what to do after each alert.
#
# Keep the order of the rules: some use the results of earlier ones, so that one cause gives one page.
groups:
  - name: helios-companion # from the companions' /metrics
    rules:
      # The cluster of each companion. The rule remembers it, because a companion has no helios_cluster_info while it
      # is down, or has found no leader since its start. It forgets a target an hour after Prometheus has dropped it.
      - record: helios:companion:cluster
        expr: >-
          group by (instance, node, cluster) (helios_cluster_info)
          or on (instance) (helios:companion:cluster and on (instance) count_over_time(up{job="helios"}[1h]))
      # The last line is for a Prometheus that has never seen the companions.
      - alert: HeliosNoCompanion
        expr: >-
          group by (cluster) (helios:companion:cluster)
          unless on (cluster) (helios:companion:cluster and on (instance) (up{job="helios"} == 1 or helios_cluster_info))
          or (max(up{job="helios"}) == 0 unless on () helios:companion:cluster)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No companion{{ with $labels.cluster }} of cluster {{ . }}{{ end }} answers, so writes may be refused
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosnocompanion
      # A companion that is cut off or removed reports an outage because it cannot know. That counts only if all do.
      - alert: HeliosNoPrimary
        expr: >-
          max by (cluster) (helios_is_primary * on (instance, node) group_left (cluster) helios:companion:cluster) == 0
          or min by (cluster) (helios_outage * on (instance, node) group_left (cluster) helios:companion:cluster) == 1
          or max by (cluster) (helios_finding{level="outage", code!~"no_quorum|no_member"} * on (instance, node) group_left (cluster) helios:companion:cluster)
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: No node of cluster {{ $labels.cluster }} takes writes
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosnoprimary
      - alert: HeliosTwoPrimaries
        expr: sum by (cluster) (helios_is_primary * on (instance, node) group_left (cluster) helios_cluster_info) > 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: Two nodes of cluster {{ $labels.cluster }} take writes
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliostwoprimaries
      - alert: HeliosNoLeader
        expr: >-
          (helios_has_leader == 0 or helios_outage == 1)
          unless on (instance, node) (helios:companion:cluster and on (cluster) ALERTS{alertname="HeliosNoPrimary", alertstate="firing"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The companion of {{ $labels.node }} knows no leader
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosnoleader
      - alert: HeliosCompanionDown
        expr: up{job="helios"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The companion at {{ $labels.instance }} does not answer
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#helioscompaniondown
      - alert: HeliosMemberDown
        expr: max by (cluster, member) (helios_member_up * on (instance, node) group_left (cluster) helios_cluster_info) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: PostgreSQL of {{ $labels.member }} does not answer
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosmemberdown
      - alert: HeliosMemberBehind
        expr: >-
          max by (cluster, member) (
            (helios_member_lag_seconds unless helios_member_lag_seconds <= helios_member_apply_delay_seconds + 60)
            * on (instance, node) group_left (cluster) helios_cluster_info
          ) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Reads on {{ $labels.member }} see data that is {{ $value | humanizeDuration }} old
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosmemberbehind
      - alert: HeliosManyFailovers
        expr: max by (cluster) (increase(helios_failovers_total{reason="failure"}[1h]) * on (instance, node) group_left (cluster) helios_cluster_info) > 2
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.cluster }} has replaced a failed primary several times in an hour
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosmanyfailovers
      - alert: HeliosArchiveFailing
        expr: max by (cluster) (helios_archive_failing * on (instance, node) group_left (cluster) helios_cluster_info) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: WAL of cluster {{ $labels.cluster }} is not archived
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosarchivefailing
      - alert: HeliosArchiveGap
        expr: max by (cluster) (helios_archive_gaps * on (instance, node) group_left (cluster) helios_cluster_info) > 0
        labels: {severity: critical}
        annotations:
          summary: The WAL archive of cluster {{ $labels.cluster }} has a gap
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosarchivegap
      - alert: HeliosArchiveUnverified
        expr: helios_archive_unverified_files > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The WAL archive has refused files of {{ $labels.node }} that must be compared with it
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosarchiveunverified
      - alert: HeliosPaused
        expr: max by (cluster) (helios_paused * on (instance, node) group_left (cluster) helios_cluster_info) == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: Automatic failover of cluster {{ $labels.cluster }} has been paused for a day
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliospaused
      - alert: HeliosDataAtRisk
        expr: >-
          max by (cluster, code, member) (
            helios_finding{level="risk", code=~"ahead|astray|disk_missing|gate_taken|lost_commits|slot_ahead|slot_dropped"}
            * on (instance, node) group_left (cluster) helios:companion:cluster
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: helios status shows {{ $labels.code }}{{ with $labels.member }} on {{ . }}{{ end }} in cluster {{ $labels.cluster }}
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdataatrisk
      # All risks that have no alert of their own, also those of later releases.
      - alert: HeliosRisk
        expr: >-
          max by (cluster, code, member) (
            helios_finding{level="risk", code!~"archive|archive_gap|certificate"}
            * on (instance, node) group_left (cluster) helios:companion:cluster
          )
          unless on (cluster, code, member) ALERTS{alertname="HeliosDataAtRisk"}
          unless on (cluster, member) ALERTS{alertname="HeliosMemberDown", alertstate="firing"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: helios status shows {{ $labels.code }}{{ with $labels.member }} on {{ . }}{{ end }} in cluster {{ $labels.cluster }}
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosrisk
      - alert: HeliosDiskNearlyFull
        expr: >-
          min without (directory) (
            helios_disk_free_bytes / helios_disk_size_bytes < 0.03
            or (helios_disk_free_bytes / helios_disk_size_bytes < 0.2 and predict_linear(helios_disk_free_bytes[30m], 2 * 3600) < 0)
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A disk of {{ $labels.node }} is about to be full, with {{ $value | humanizePercentage }} free
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdisknearlyfull
      - alert: HeliosDiskFilling
        expr: >-
          min without (directory) (
            helios_disk_free_bytes / helios_disk_size_bytes < 0.1
            or (helios_disk_free_bytes / helios_disk_size_bytes < 0.4 and predict_linear(helios_disk_free_bytes[6h], 24 * 3600) < 0)
          )
          unless on (instance, node) ALERTS{alertname="HeliosDiskNearlyFull", alertstate="firing"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A disk of {{ $labels.node }} is filling up, with {{ $value | humanizePercentage }} free
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdiskfilling
      # The time until the first certificate of a cluster expires. Those of all nodes often expire on the same day.
      - record: helios:certificate_left:seconds
        expr: >-
          min by (cluster) (
            min by (instance, node) ({__name__=~"helios_certificate_(authority_)?expiry_timestamp_seconds"})
            * on (instance, node) group_left (cluster) helios:companion:cluster
            or on (instance, node) min by (instance, node) ({__name__=~"helios_certificate_(authority_)?expiry_timestamp_seconds"})
          ) - time()
      - alert: HeliosCertificateExpiresInDays
        expr: helios:certificate_left:seconds < 7 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A certificate of cluster {{ $labels.cluster }} expires in {{ $value | humanizeDuration }}
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#helioscertificateexpiresindays
      - alert: HeliosCertificateExpiresInWeeks
        expr: >-
          helios:certificate_left:seconds < 30 * 86400
          unless on (cluster) ALERTS{alertname="HeliosCertificateExpiresInDays"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate of cluster {{ $labels.cluster }} expires in {{ $value | humanizeDuration }}
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#helioscertificateexpiresinweeks

  - name: helios-tracker # from /metrics of helios wal track
    rules:
      - alert: HeliosTrackerDown
        expr: up{job="helios-tracker"} == 0 or helios_tracker_source_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The tracker at {{ $labels.instance }} does not answer, or gets no WAL
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliostrackerdown

  - name: helios-driver # from applications with package heliosprom
    rules:
      - alert: HeliosDriverNoPrimary
        expr: helios_driver_has_primary == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no primary for database {{ $labels.database }}"
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivernoprimary
      - alert: HeliosDriverSplitBrain
        expr: helios_driver_split_brain == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees two primaries on one timeline, and refuses writes"
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdriversplitbrain
      - alert: HeliosDriverLostWrites
        expr: increase(helios_driver_lost_writes_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: A failover has lost acknowledged writes of {{ $labels.instance }}
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdriverlostwrites
      - alert: HeliosDriverMemberDown
        expr: helios_driver_member_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not use {{ $labels.member }}"
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivermemberdown
      - alert: HeliosDriverPoolFull
        expr: helios_driver_connections_awaited > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Statements of {{ $labels.instance }} wait for a connection to {{ $labels.member }}
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdriverpoolfull
      - alert: HeliosDriverNoCompanion
        expr: helios_driver_companion_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets no reports of a companion"
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivernocompanion
      - alert: HeliosDriverNoTracker
        expr: max without (state) (helios_driver_tracker_state{state!~"ok|idle"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No tracker helps the global reads of {{ $labels.instance }}
          runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivernotracker
