# Tests of alerts.yml: promtool test rules alerts_test.yml. Each alert must fire for its series.
# The stories at the end list all alerts that fire. internal/testkit/monitoring tries each finding.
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
  - name: HeliosNoCompanion
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x4 stale}
      - {series: 'up{job="helios", instance="db1:7101"}', values: 1x4 0x100}
    alert_rule_test:
      - alertname: HeliosNoCompanion
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: "7"}
            exp_annotations:
              summary: "No companion of cluster 7 answers, so writes may be refused"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosnocompanion
  - name: HeliosDataAtRisk
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_finding{instance="db1:7101", node="n1", level="risk", code="lost_commits", member="n2"}', values: 1x200}
    alert_rule_test:
      - alertname: HeliosDataAtRisk
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: "7", code: lost_commits, member: n2}
            exp_annotations:
              summary: "helios status shows lost_commits on n2 in cluster 7"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdataatrisk
  - name: HeliosRisk
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_finding{instance="db1:7101", node="n1", level="risk", code="even_voters"}', values: 1x200}
    alert_rule_test:
      - alertname: HeliosRisk
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: "7", code: even_voters}
            exp_annotations:
              summary: "helios status shows even_voters in cluster 7"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosrisk
  - name: HeliosDiskNearlyFull
    interval: 1m
    input_series:
      - {series: 'helios_disk_free_bytes{instance="db1:7101", node="n1", directory="data"}', values: 200x200}
      - {series: 'helios_disk_size_bytes{instance="db1:7101", node="n1", directory="data"}', values: 10000x200}
    alert_rule_test:
      - alertname: HeliosDiskNearlyFull
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "db1:7101", node: n1}
            exp_annotations:
              summary: "A disk of n1 is about to be full, with 2% free"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdisknearlyfull
  - name: HeliosDiskFilling
    interval: 1m
    input_series:
      - {series: 'helios_disk_free_bytes{instance="db1:7101", node="n1", directory="data"}', values: 900x200}
      - {series: 'helios_disk_size_bytes{instance="db1:7101", node="n1", directory="data"}', values: 10000x200}
    alert_rule_test:
      - alertname: HeliosDiskFilling
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "db1:7101", node: n1}
            exp_annotations:
              summary: "A disk of n1 is filling up, with 9% free"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#heliosdiskfilling
  - name: HeliosCertificateExpiresInDays
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_certificate_expiry_timestamp_seconds{instance="db1:7101", node="n1"}', values: 259200x200}
    alert_rule_test:
      - alertname: HeliosCertificateExpiresInDays
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: critical, cluster: "7"}
            exp_annotations:
              summary: "A certificate of cluster 7 expires in 2d 23h 0m 0s"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#helioscertificateexpiresindays
  - name: HeliosCertificateExpiresInWeeks
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_certificate_expiry_timestamp_seconds{instance="db1:7101", node="n1"}', values: 1728000x200}
    alert_rule_test:
      - alertname: HeliosCertificateExpiresInWeeks
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, cluster: "7"}
            exp_annotations:
              summary: "A certificate of cluster 7 expires in 19d 22h 0m 0s"
              runbook_url: https://github.com/heliosdb/helios/blob/main/docs/runbook.md#helioscertificateexpiresinweeks

  - name: all companions of one cluster stop, and another cluster runs
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x4 stale}
      - {series: 'helios_cluster_info{instance="db2:7101", node="n2", cluster="7"}', values: 1x4 stale}
      - {series: 'up{job="helios", instance="db1:7101"}', values: 1x4 0x200}
      - {series: 'up{job="helios", instance="db2:7101"}', values: 1x4 0x200}
      - {series: 'helios_cluster_info{instance="db4:7101", node="n4", cluster="8"}', values: 1x200}
      - {series: 'up{job="helios", instance="db4:7101"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HeliosNoCompanion", cluster="7"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="HeliosNoCompanion", cluster="7"}', value: 1}
  - name: service discovery drops all companions
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x4 stale}
      - {series: 'up{job="helios", instance="db1:7101"}', values: 1x4 stale}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HeliosNoCompanion", cluster="7"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="HeliosNoCompanion", cluster="7"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: []
  - name: Prometheus starts while all companions are down
    interval: 1m
    input_series:
      - {series: 'up{job="helios", instance="db1:7101"}', values: 0x200}
      - {series: 'up{job="helios", instance="db2:7101"}', values: 0x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="HeliosNoCompanion"}', value: 1}
  - name: one companion stops, and another has not been started yet
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'up{job="helios", instance="db1:7101"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 1x200}
      - {series: 'helios_cluster_info{instance="db2:7101", node="n2", cluster="7"}', values: 1x4 stale}
      - {series: 'up{job="helios", instance="db2:7101"}', values: 1x4 0x200}
      - {series: 'up{job="helios", instance="db3:7101"}', values: 0x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 10m
        exp_samples: []
  - name: there are only applications
    interval: 1m
    input_series:
      - {series: 'up{job="shop", instance="shop:8080"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
  - name: a major upgrade changes the system identifier
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x4 stale}
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="8"}', values: _x5 1x200}
      - {series: 'up{job="helios", instance="db1:7101"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
  - name: the primary claims to take writes, but all companions report an outage
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 1x200}
      - {series: 'helios_outage{instance="db1:7101", node="n1"}', values: 1x200}
      - {series: 'helios_cluster_info{instance="db2:7101", node="n2", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db2:7101", node="n2"}', values: 0x200}
      - {series: 'helios_outage{instance="db2:7101", node="n2"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="HeliosNoPrimary", cluster="7"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HeliosNoPrimary", cluster="7"}', value: 1}
  - name: only one companion knows the cause of an outage
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 1x200}
      - {series: 'helios_outage{instance="db1:7101", node="n1"}', values: 0x200}
      - {series: 'helios_cluster_info{instance="db2:7101", node="n2", cluster="7"}', values: 1x200}
      - {series: 'helios_outage{instance="db2:7101", node="n2"}', values: 1x200}
      - {series: 'helios_finding{instance="db2:7101", node="n2", level="outage", code="commits_wait", member="n1"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HeliosNoPrimary", cluster="7"}', value: 1}
  - name: the majority is lost
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 0x200}
      - {series: 'helios_has_leader{instance="db1:7101", node="n1"}', values: 0x200}
      - {series: 'helios_outage{instance="db1:7101", node="n1"}', values: 1x200}
      - {series: 'helios_finding{instance="db1:7101", node="n1", level="outage", code="no_quorum"}', values: 1x200}
      - {series: 'helios_cluster_info{instance="db2:7101", node="n2", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db2:7101", node="n2"}', values: 0x200}
      - {series: 'helios_has_leader{instance="db2:7101", node="n2"}', values: 0x200}
      - {series: 'helios_outage{instance="db2:7101", node="n2"}', values: 1x200}
      - {series: 'helios_finding{instance="db2:7101", node="n2", level="outage", code="no_quorum"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="HeliosNoPrimary", cluster="7"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HeliosNoPrimary", cluster="7"}', value: 1}
  - name: one companion is cut off
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 1x200}
      - {series: 'helios_outage{instance="db1:7101", node="n1"}', values: 0x200}
      - {series: 'helios_cluster_info{instance="db2:7101", node="n2", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db2:7101", node="n2"}', values: 0x200}
      - {series: 'helios_has_leader{instance="db2:7101", node="n2"}', values: 0x200}
      - {series: 'helios_outage{instance="db2:7101", node="n2"}', values: 1x200}
      - {series: 'helios_finding{instance="db2:7101", node="n2", level="outage", code="no_quorum"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HeliosNoLeader"}', value: 1}
  - name: after a power cut one companion returns, and does not know its cluster
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x4 stale}
      - {series: 'up{job="helios", instance="db1:7101"}', values: 1x4 0x4 1x100}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 1x4 stale _x4 0x100}
      - {series: 'helios_has_leader{instance="db1:7101", node="n1"}', values: 1x4 stale _x4 0x100}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="HeliosNoCompanion", cluster="7"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="HeliosNoPrimary", cluster="7"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HeliosNoPrimary", cluster="7"}', value: 1}
  - name: a failover is over at the next evaluation
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_is_primary{instance="db1:7101", node="n1"}', values: 1 1 0 1x100}
      - {series: 'helios_outage{instance="db1:7101", node="n1"}', values: 0 0 1 0x100}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
  - name: a replica is down
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_member_up{instance="db1:7101", node="n1", member="n2"}', values: 0x200}
      - {series: 'helios_finding{instance="db1:7101", node="n1", level="risk", code="never_heard", member="n2"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HeliosMemberDown", cluster="7"}', value: 1}
  - name: three directories are on one full disk
    interval: 1m
    input_series:
      - {series: 'helios_disk_free_bytes{instance="db1:7101", node="n1", directory="data"}', values: 200x200}
      - {series: 'helios_disk_size_bytes{instance="db1:7101", node="n1", directory="data"}', values: 10000x200}
      - {series: 'helios_disk_free_bytes{instance="db1:7101", node="n1", directory="wal"}', values: 200x200}
      - {series: 'helios_disk_size_bytes{instance="db1:7101", node="n1", directory="wal"}', values: 10000x200}
      - {series: 'helios_disk_free_bytes{instance="db1:7101", node="n1", directory="state"}', values: 200x200}
      - {series: 'helios_disk_size_bytes{instance="db1:7101", node="n1", directory="state"}', values: 10000x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HeliosDiskNearlyFull"}', value: 1}
  - name: a disk loses 18% an hour
    interval: 1m
    input_series:
      - {series: 'helios_disk_free_bytes{instance="db1:7101", node="n1", directory="data"}', values: 4500-30x140}
      - {series: 'helios_disk_size_bytes{instance="db1:7101", node="n1", directory="data"}', values: 10000x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HeliosDiskFilling"}', value: 1}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="HeliosDiskNearlyFull"}', value: 1}
  - name: a disk stays at 15%
    interval: 1m
    input_series:
      - {series: 'helios_disk_free_bytes{instance="db1:7101", node="n1", directory="data"}', values: 1500x200}
      - {series: 'helios_disk_size_bytes{instance="db1:7101", node="n1", directory="data"}', values: 10000x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples: []
  - name: the certificates of all nodes expire in three days
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_certificate_expiry_timestamp_seconds{instance="db1:7101", node="n1"}', values: 259200x200}
      - {series: 'helios_certificate_authority_expiry_timestamp_seconds{instance="db1:7101", node="n1"}', values: 300000000x200}
      - {series: 'helios_cluster_info{instance="db2:7101", node="n2", cluster="7"}', values: 1x200}
      - {series: 'helios_certificate_expiry_timestamp_seconds{instance="db2:7101", node="n2"}', values: 259200x200}
      - {series: 'helios_certificate_authority_expiry_timestamp_seconds{instance="db2:7101", node="n2"}', values: 300000000x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="HeliosCertificateExpiresInDays", cluster="7"}', value: 1}
  - name: only the authority expires, and the cluster is not known
    interval: 1m
    input_series:
      - {series: 'helios_certificate_expiry_timestamp_seconds{instance="db1:7101", node="n1"}', values: 70000000x200}
      - {series: 'helios_certificate_authority_expiry_timestamp_seconds{instance="db1:7101", node="n1"}', values: 259200x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="HeliosCertificateExpiresInDays"}', value: 1}
  - name: the certificates are valid for 31 days
    interval: 1m
    input_series:
      - {series: 'helios_cluster_info{instance="db1:7101", node="n1", cluster="7"}', values: 1x200}
      - {series: 'helios_certificate_expiry_timestamp_seconds{instance="db1:7101", node="n1"}', values: 2678400x200}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: []
