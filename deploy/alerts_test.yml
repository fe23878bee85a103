# Tests of alerts.yml: promtool test rules alerts_test.yml. Each alert must fire for its series.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: HeliosNoPrimary
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x2000}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosNoPrimary
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: "7"}
            exp_annotations:
              summary: "No node of cluster 7 takes writes"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosnoprimary
  - name: HeliosTwoPrimaries
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x2000}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 2+0x100}
    alert_rule_test:
      - alertname: HeliosTwoPrimaries
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: "7"}
            exp_annotations:
              summary: "Two nodes of cluster 7 take writes"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliostwoprimaries
  - name: HeliosNoLeader
    interval: 1m
    input_series:
      - {series: 'helios_has_leader{instance="db1:7101", node="n1"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "db1:7101", node: n1}
            exp_annotations:
              summary: "The companion of n1 knows no leader"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosnoleader
  - name: HeliosCompanionDown
    interval: 1m
    input_series:
      - {series: 'up{job="helios", instance="db1:7101"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosCompanionDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "db1:7101", job: helios}
            exp_annotations:
              summary: "The companion at db1:7101 does not answer"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#helioscompaniondown
  - name: HeliosMemberDown
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x2000}
      - {series: 'helios_member_up{instance="db1:7101", node="n1", member="n2"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosMemberDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: "7", member: n2}
            exp_annotations:
              summary: "PostgreSQL of n2 does not answer"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosmemberdown
  - name: HeliosMemberBehind
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x2000}
      - {series: 'helios_member_lag_seconds{instance="db1:7101", node="n1", member="n2"}', values: 90+0x100}
      - {series: 'helios_member_lag_seconds{instance="db1:7101", node="n1", member="delayed"}', values: 3630+0x100}
      - {series: 'helios_member_apply_delay_seconds{instance="db1:7101", node="n1", member="delayed"}', values: 3600+0x100}
      - {series: 'helios_member_lag_seconds{instance="db1:7101", node="n1", member="stuck"}', values: 7200+0x100}
      - {series: 'helios_member_apply_delay_seconds{instance="db1:7101", node="n1", member="stuck"}', values: 3600+0x100}
    alert_rule_test:
      - alertname: HeliosMemberBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: "7", member: n2}
            exp_annotations:
              summary: "Reads on n2 see data that is 1m 30s old"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosmemberbehind
          - exp_labels: {severity: warning, cluster: "7", member: stuck}
            exp_annotations:
              summary: "Reads on stuck see data that is 2h 0m 0s old"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosmemberbehind
  - name: HeliosManyFailovers
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x2000}
      - {series: 'helios_failovers_total{instance="db1:7101", node="n1", reason="failure", outcome="done"}', values: 0 0 1 2 3 4+0x100}
    alert_rule_test:
      - alertname: HeliosManyFailovers
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: "7"}
            exp_annotations:
              summary: "Cluster 7 has replaced a failed primary several times in an hour"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosmanyfailovers
  - name: HeliosArchiveFailing
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x100}
      - {series: 'helios_archive_failing{instance="db1:7101", node="n1"}', values: 1+0x100}
    alert_rule_test:
      - alertname: HeliosArchiveFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: "7"}
            exp_annotations:
              summary: "WAL of cluster 7 is not archived"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosarchivefailing
  - name: HeliosArchiveGap
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x100}
      - {series: 'helios_archive_gaps{instance="db1:7101", node="n1"}', values: 1+0x100}
    alert_rule_test:
      - alertname: HeliosArchiveGap
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: "7"}
            exp_annotations:
              summary: "The WAL archive of cluster 7 has a gap"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosarchivegap
  - name: HeliosArchiveUnverified
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x100}
      - {series: 'helios_archive_unverified_files{instance="db1:7101", node="n1"}', values: 1+0x100}
    alert_rule_test:
      - alertname: HeliosArchiveUnverified
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "db1:7101", node: n1}
            exp_annotations:
              summary: "The WAL archive has refused files of n1 that must be compared with it"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosarchiveunverified
  - name: HeliosPaused
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{cluster="7", instance="db1:7101", node="n1"}', values: 1+0x2000}
      - {series: 'helios_paused{instance="db1:7101", node="n1"}', values: 1+0x2000}
    alert_rule_test:
      - alertname: HeliosPaused
        eval_time: 25h
        exp_alerts:
          - exp_labels: {severity: warning, cluster: "7"}
            exp_annotations:
              summary: "Automatic failover of cluster 7 has been paused for a day"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliospaused
  - name: HeliosDriverNoPrimary
    interval: 1m
    input_series:
      - {series: 'helios_driver_has_primary{instance="shop:8080", database="shop"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosDriverNoPrimary
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "shop:8080", database: shop}
            exp_annotations:
              summary: "shop:8080 knows no primary for database shop"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivernoprimary
  - name: HeliosDriverSplitBrain
    interval: 1m
    input_series:
      - {series: 'helios_driver_split_brain{instance="shop:8080", database="shop"}', values: 1+0x100}
    alert_rule_test:
      - alertname: HeliosDriverSplitBrain
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "shop:8080", database: shop}
            exp_annotations:
              summary: "shop:8080 sees two primaries on one timeline, and refuses writes"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdriversplitbrain
  - name: HeliosDriverLostWrites
    interval: 1m
    input_series:
      - {series: 'helios_driver_lost_writes_total{instance="shop:8080", database="shop"}', values: 0 0 1+0x100}
    alert_rule_test:
      - alertname: HeliosDriverLostWrites
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "shop:8080", database: shop}
            exp_annotations:
              summary: "A failover has lost acknowledged writes of shop:8080"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdriverlostwrites
  - name: HeliosDriverMemberDown
    interval: 1m
    input_series:
      - {series: 'helios_driver_member_up{instance="shop:8080", database="shop", member="db2:5432"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosDriverMemberDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "shop:8080", database: shop, member: "db2:5432"}
            exp_annotations:
              summary: "shop:8080 does not use db2:5432"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivermemberdown
  - name: HeliosDriverPoolFull
    interval: 1m
    input_series:
      - {series: 'helios_driver_connections_awaited{instance="shop:8080", database="shop", member="db1:5432"}', values: 3+0x100}
    alert_rule_test:
      - alertname: HeliosDriverPoolFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "shop:8080", database: shop, member: "db1:5432"}
            exp_annotations:
              summary: "Statements of shop:8080 wait for a connection to db1:5432"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdriverpoolfull
  - name: HeliosDriverNoCompanion
    interval: 1m
    input_series:
      - {series: 'helios_driver_companion_connected{instance="shop:8080", database="shop"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosDriverNoCompanion
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "shop:8080", database: shop}
            exp_annotations:
              summary: "shop:8080 gets no reports of a companion"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivernocompanion
  - name: HeliosDriverNoTracker
    interval: 1m
    input_series: # the cause changes, and the alert goes on
      - {series: 'helios_driver_tracker_state{instance="shop:8080", database="shop", state="unreachable"}', values: 1+0x6 stale}
      - {series: 'helios_driver_tracker_state{instance="shop:8080", database="shop", state="token"}', values: _x7 1+0x100}
      - {series: 'helios_driver_tracker_state{instance="jobs:8080", database="shop", state="idle"}', values: 1+0x100}
    alert_rule_test:
      - alertname: HeliosDriverNoTracker
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "shop:8080", database: shop}
            exp_annotations:
              summary: No tracker helps the global reads of shop:8080
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdrivernotracker
  - name: HeliosTrackerDown
    interval: 1m
    input_series:
      - {series: 'up{job="helios-tracker", instance="db1:7102"}', values: 1+0x100}
      - {series: 'helios_tracker_source_up{job="helios-tracker", instance="db1:7102"}', values: 0+0x100}
    alert_rule_test:
      - alertname: HeliosTrackerDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: helios-tracker, instance: "db1:7102"}
            exp_annotations:
              summary: The tracker at db1:7102 does not answer, or gets no WAL
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliostrackerdown
