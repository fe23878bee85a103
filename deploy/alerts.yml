# Alert rules for clusters of helios. docs/driver/telemetry.md says how to load them, and docs/runbook.md what
# to do after each alert.
groups:
  - name: helios-companion # from the companions' /metrics
    rules:
      - alert: HeliosNoPrimary
        expr: max by (cluster) (helios_is_primary * on (instance, node) group_left (cluster) helios_cluster_info) == 0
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
        expr: helios_has_leader == 0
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
