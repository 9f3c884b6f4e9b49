# Tests of alerts.yml: `narthex tool test rules deploy/mixin/tests.yml`, or promtool. Each asks for all alerts that fire,
# so that an alert too many fails as well.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: nothing fires while all nodes of a cluster are restarted one after the other
    interval: 1m
    input_series:
      # Each ingester is away for two minutes and then copies what it missed. Meanwhile the others report a shortcoming.
      - {series: 'up{job="narthex", instance="ingester-1"}', values: '1x9 0 0 1x100'}
      - {series: 'up{job="narthex", instance="ingester-2"}', values: '1x14 0 0 1x100'}
      - {series: 'up{job="narthex", instance="ingester-3"}', values: '1x19 0 0 1x100'}
      - {series: 'prometheus_build_info{job="narthex", instance="ingester-1", revision="narthex-0.1.0"}', values: '1x9 _ _ 1x100'}
      - {series: 'prometheus_build_info{job="narthex", instance="ingester-2", revision="narthex-0.1.0"}', values: '1x14 _ _ 1x100'}
      - {series: 'prometheus_build_info{job="narthex", instance="ingester-3", revision="narthex-0.1.0"}', values: '1x19 _ _ 1x100'}
      - {series: 'process_start_time_seconds{job="narthex", instance="ingester-1"}', values: '100x9 _ _ 700x100'}
      - {series: 'process_start_time_seconds{job="narthex", instance="ingester-2"}', values: '100x14 _ _ 1000x100'}
      - {series: 'process_start_time_seconds{job="narthex", instance="ingester-3"}', values: '100x19 _ _ 1300x100'}
      - {series: 'narthex_cluster_shortcomings{job="narthex", instance="ingester-1"}', values: '0x9 _ _ 1 0 1 1 1 0 1 1 1 1 0x90'}
      - {series: 'narthex_cluster_shortcomings{job="narthex", instance="ingester-2"}', values: '0x9 1 1 1 0 _ _ 1 0 0 1 1 1 0x90'}
      - {series: 'narthex_ingester_log_bytes{job="narthex", instance="ingester-1"}', values: '9x9 _ _ 9x100'}
      - {series: 'narthex_ingester_log_bytes{job="narthex", instance="ingester-2"}', values: '9x14 _ _ 9x100'}
      - {series: 'narthex_cluster_members_lost{job="narthex", instance="ruler-1"}', values: '0x100'}
      - {series: 'narthex_cluster_joined{job="narthex", instance="ingester-1"}', values: '1x9 _ _ 0 1x100'}
      # The leader of the rulers is restarted. Ruler 2 knows no leader for a moment.
      - {series: 'narthex_ruler_raft_has_leader{job="narthex", instance="ruler-1"}', values: '1x24 _ _ 0 1x100'}
      - {series: 'narthex_ruler_raft_has_leader{job="narthex", instance="ruler-2"}', values: '1x24 0 1x100'}
      # Some requests fail when a distributor stops, and an answer is incomplete.
      - {series: 'narthex_distributor_requests_total{job="narthex", instance="distributor-1", code="204"}', values: '0+600x30 0+600x100'}
      - {series: 'narthex_distributor_requests_total{job="narthex", instance="distributor-1", code="503"}', values: '0x29 90 0x100'}
      - {series: 'narthex_querier_fanout_answers_total{job="narthex", instance="querier-1"}', values: '0+100x100'}
      - {series: 'narthex_querier_fanout_incomplete_answers_total{job="narthex", instance="querier-1"}', values: '0x15 2x100'}
      # Another ingester sends by remote write, and the store refuses what it has.
      - {series: 'prometheus_remote_storage_samples_failed_total{job="narthex", instance="ingester-2", remote_name="r", url="u"}', values: '0x10 900x100'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[100m])', eval_time: 100m}
      # The test would notice alerts: some of them were pending.
      - expr: 'count(count by (alertname) (count_over_time(ALERTS{alertstate="pending"}[100m]))) > bool 3'
        eval_time: 100m
        exp_samples: [{labels: '{}', value: 1}]

  - name: a pair that changes its owner every minute is reported, and a restart of all pairs is not
    interval: 1m
    input_series:
      - {series: 'narthex_distributor_pairs{namespace="a"}', values: '1x60'}
      - {series: 'narthex_distributor_pair_failovers_total{namespace="a"}', values: '0+1x60'}
      - {series: 'narthex_distributor_pairs{namespace="b"}', values: '50x60'}
      - {series: 'narthex_distributor_pair_failovers_total{namespace="b"}', values: '0x35 100x25'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 60m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexPairsFlapping", alertstate="firing", namespace="a", severity="warning"}', value: 1}

  - name: a process that is gone is reported until it is back, and a Prometheus is not
    interval: 1m
    input_series:
      - {series: 'up{job="any", instance="a"}', values: '1x10 0x120 1x10'}
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x10 _x121 1x10'}
      - {series: 'up{job="any", instance="prometheus"}', values: '1x10 0x120 1x10'}
      - {series: 'prometheus_build_info{job="any", instance="prometheus", revision="5f3a"}', values: '1x10 _x121 1x10'}
    alert_rule_test:
      - {alertname: NarthexDown, eval_time: 15m}
      - alertname: NarthexDown
        eval_time: 16m
        exp_alerts: &down
          - exp_labels: {job: any, instance: a, severity: critical}
            exp_annotations:
              summary: Narthex at a is down
              description: a of job any has not responded to scrapes for 5 minutes.
              runbook: docs/runbooks.md#narthexdown
      - {alertname: NarthexDown, eval_time: 130m, exp_alerts: *down}
      - {alertname: NarthexDown, eval_time: 133m}

  - name: a process that runs out of memory again and again
    interval: 1m
    input_series:
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x30'}
      - {series: 'process_start_time_seconds{job="any", instance="a"}', values: '1 1 2 3 3 4 4 5x20'}
      - {series: 'process_start_time_seconds{job="any", instance="other"}', values: '1 1 2 3 3 4 4 5x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexRestartsOften", alertstate="firing", job="any", instance="a", severity="warning"}', value: 1}

  - name: a rejected configuration
    interval: 1m
    input_series:
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x30'}
      - {series: 'prometheus_config_last_reload_successful{job="any", instance="a"}', values: '1 0x20'}
      - {series: 'prometheus_config_last_reload_successful{job="any", instance="prometheus"}', values: '1 0x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexConfigRejected", alertstate="firing", job="any", instance="a", severity="warning"}', value: 1}

  - name: disks that fill slowly, quickly, and not at all
    interval: 1m
    input_series:
      # In GB. The first loses 7 GB in an hour and has 150 left, the second 30 GB.
      - {series: 'narthex_storage_free_bytes{job="any", instance="slow"}', values: '170-0.12x180'}
      - {series: 'narthex_storage_size_bytes{job="any", instance="slow"}', values: '1000x180'}
      - {series: 'narthex_storage_free_bytes{job="any", instance="quick"}', values: '190-0.5x180'}
      - {series: 'narthex_storage_size_bytes{job="any", instance="quick"}', values: '1000x180'}
      - {series: 'narthex_storage_free_bytes{job="any", instance="tiny"}', values: '20x180'}
      - {series: 'narthex_storage_size_bytes{job="any", instance="tiny"}', values: '1000x180'}
      # A log that is written and deleted, on a disk that retention keeps nearly full.
      - {series: 'narthex_storage_free_bytes{job="any", instance="steady"}', values: '100-1x15 100-1x15 100-1x15 100-1x15 100-1x15 100-1x15 100-1x15 100-1x15 100-1x15 100-1x15 100-1x15'}
      - {series: 'narthex_storage_size_bytes{job="any", instance="steady"}', values: '1000x180'}
      # A member that is being filled writes as fast as it can.
      - {series: 'narthex_storage_free_bytes{job="any", instance="copying"}', values: '900-5x100'}
      - {series: 'narthex_storage_size_bytes{job="any", instance="copying"}', values: '1000x180'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 70m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexDiskFilling", alertstate="firing", job="any", instance="slow", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexDiskFilling", alertstate="firing", job="any", instance="quick", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexDiskFilling", alertstate="firing", job="any", instance="tiny", severity="critical"}', value: 1}
    alert_rule_test:
      - alertname: NarthexDiskFilling
        eval_time: 160m
        exp_alerts:
          - exp_labels: {job: any, instance: slow, severity: warning}
            exp_annotations:
              summary: The disk of slow will be full within a day
              description: 15.08% of the disk of slow is free, and free space is shrinking.
              runbook: docs/runbooks.md#narthexdiskfilling
          - exp_labels: {job: any, instance: quick, severity: warning}
            exp_annotations:
              summary: The disk of quick will be full within a day
              description: 11% of the disk of quick is free, and free space is shrinking.
              runbook: docs/runbooks.md#narthexdiskfilling
          - exp_labels: {job: any, instance: quick, severity: critical}
            exp_annotations:
              summary: The disk of quick is nearly full
              description: 11% of the disk of quick is free. Ingestion stops when the disk is full.
              runbook: docs/runbooks.md#narthexdiskfilling
          - exp_labels: {job: any, instance: tiny, severity: critical}
            exp_annotations:
              summary: The disk of tiny is nearly full
              description: 2% of the disk of tiny is free. Ingestion stops when the disk is full.
              runbook: docs/runbooks.md#narthexdiskfilling

  - name: a clock that is a minute behind
    interval: 1m
    input_series:
      - {series: 'narthex_clock_timestamp_seconds{job="any", instance="behind"}', values: '-60+60x30'}
      - {series: 'narthex_clock_timestamp_seconds{job="any", instance="good"}', values: '2+60x30'}
    alert_rule_test:
      - alertname: NarthexClockWrong
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: any, instance: behind, severity: warning}
            exp_annotations:
              summary: The clock of behind is wrong
              description: The clock of behind differs by 1m 0s from that of the process that scrapes it.
              runbook: docs/runbooks.md#narthexclockwrong

  - name: an ingester that cannot write its log
    interval: 1m
    input_series:
      - {series: 'narthex_ingester_log_failing{job="any", instance="a"}', values: '0 1 0 1x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexLogFailing", alertstate="firing", job="any", instance="a", severity="critical"}', value: 1}

  - name: a silent site, as two nodes see it
    interval: 1m
    input_series:
      - {series: 'narthex_site_overdue_seconds{job="any", instance="a", tenant="t", sender="site=eu"}', values: '0+60x5'}
      - {series: 'narthex_site_overdue_seconds{job="any", instance="b", tenant="t", sender="site=eu"}', values: '0+60x5'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexSiteOverdue", alertstate="firing", sender="site=eu", severity="info", tenant="t"}', value: 1}

  - name: remote write without a quorum, and samples that are too old
    interval: 1m
    input_series:
      - {series: 'narthex_distributor_requests_total{job="any", instance="a", code="204"}', values: '0+90x30'}
      - {series: 'narthex_distributor_requests_total{job="any", instance="b", code="204"}', values: '0+90x30'}
      - {series: 'narthex_distributor_requests_total{job="any", instance="b", code="503"}', values: '0+20x30'}
      - {series: 'narthex_distributor_requests_total{job="good", instance="c", code="204"}', values: '0+90x30'}
      - {series: 'narthex_distributor_rejected_samples_total{job="any", instance="a", reason="too_old"}', values: '0+60x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexWritesFailing", alertstate="firing", job="any", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexSamplesRejected", alertstate="firing", job="any", reason="too_old", severity="warning"}', value: 1}

  - name: tenants at their limits
    interval: 1m
    input_series:
      - {series: 'narthex_ingester_tenant_series{job="any", instance="a", tenant="full"}', values: '81x30'}
      - {series: 'narthex_ingester_tenant_series_limit{job="any", instance="a", tenant="full"}', values: '100x30'}
      - {series: 'narthex_ingester_tenant_series{job="any", instance="a", tenant="good"}', values: '79x30'}
      - {series: 'narthex_ingester_tenant_series_limit{job="any", instance="a", tenant="good"}', values: '100x30'}
      - {series: 'narthex_ingester_tenant_series{job="any", instance="a", tenant="unlimited"}', values: '500x30'}
      - {series: 'narthex_ingester_tenant_series_limit{job="any", instance="a", tenant="unlimited"}', values: '0x30'}
      - {series: 'narthex_distributor_tenant_refused_requests_total{job="any", instance="a", tenant="fast", reason="max_samples_per_second"}', values: '0+1x30'}
      - {series: 'narthex_distributor_tenant_refused_requests_total{job="any", instance="a", tenant="good", reason="max_samples_per_second"}', values: '0x5 9x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexTenantNearLimit", alertstate="firing", job="any", tenant="full", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexTenantRateLimited", alertstate="firing", job="any", tenant="fast", severity="warning"}', value: 1}

  - name: scrapes that are lost
    interval: 1m
    input_series:
      - {series: 'narthex_scraper_dropped_scrapes_total{job="any", instance="a"}', values: '0+1x30'}
      - {series: 'narthex_scraper_missed_ticks_total{job="any", instance="a"}', values: '0x30'}
      - {series: 'narthex_scraper_dropped_scrapes_total{job="any", instance="b"}', values: '0x30'}
      - {series: 'narthex_scraper_missed_ticks_total{job="any", instance="b"}', values: '0+1x30'}
      - {series: 'narthex_scraper_dropped_scrapes_total{job="any", instance="good"}', values: '0x5 9x30'}
      - {series: 'narthex_scraper_missed_ticks_total{job="any", instance="good"}', values: '0x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexScrapesLost", alertstate="firing", job="any", instance="a", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexScrapesLost", alertstate="firing", job="any", instance="b", severity="critical"}', value: 1}

  - name: a job whose targets are gone, and one that has targets now and then
    interval: 1m
    input_series:
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x300'}
      - {series: 'prometheus_build_info{job="any", instance="b", revision="narthex-0.1.0"}', values: '1x300'}
      # Two scrapers share the targets. One has none of them for a while.
      - {series: 'prometheus_target_scrape_pool_targets{job="any", instance="a", scrape_job="api"}', values: '2x29 3x29 0x200 3x20'}
      - {series: 'prometheus_target_scrape_pool_targets{job="any", instance="b", scrape_job="api"}', values: '1x29 0x29 0x200 0x20'}
      - {series: 'prometheus_target_scrape_pool_targets{job="any", instance="a", scrape_job="cron"}', values: '0x9 1x4 0x14 1x4 0x14 1x4 0x200'}
      - {series: 'prometheus_target_scrape_pool_targets{job="any", instance="a", scrape_job="empty"}', values: '0x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 65m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 75m
        exp_samples: &gone
          - {labels: 'ALERTS{alertname="NarthexJobWithoutTargets", alertstate="firing", scrape_job="api", severity="warning"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 250m, exp_samples: *gone}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 265m}

  - name: discovery without the right to list pods, and with a web server that fails
    interval: 1m
    input_series:
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x30'}
      - {series: 'prometheus_sd_kubernetes_failures_total{job="any", instance="a"}', values: '0+2x30'}
      - {series: 'prometheus_sd_consul_rpc_failures_total{job="any", instance="a"}', values: '0x30'}
      - {series: 'prometheus_sd_dns_lookup_failures_total{job="any", instance="a"}', values: '0x30'}
      - {series: 'prometheus_build_info{job="any", instance="b", revision="narthex-0.1.0"}', values: '1x30'}
      - {series: 'prometheus_sd_refresh_failures_total{job="any", instance="b", mechanism="http", config="web"}', values: '0+1x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexDiscoveryFailing", alertstate="firing", job="any", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexDiscoveryFailing", alertstate="firing", job="any", instance="b", severity="warning"}', value: 1}

  - name: a store that takes samples too slowly, one that refuses some, and one that drops series on purpose
    interval: 1m
    input_series:
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x30'}
      - {series: 'prometheus_remote_storage_queue_highest_timestamp_seconds{job="any", instance="a", remote_name="slow", url="s"}', values: '1000+60x30'}
      - {series: 'prometheus_remote_storage_queue_highest_sent_timestamp_seconds{job="any", instance="a", remote_name="slow", url="s"}', values: '700+60x30'}
      - {series: 'prometheus_remote_storage_samples_failed_total{job="any", instance="a", remote_name="refusing", url="r"}', values: '0+6x30'}
      - {series: 'prometheus_remote_storage_samples_failed_total{job="any", instance="a", remote_name="unsure", url="r"}', values: '0x30'}
      - {series: 'narthex_remote_write_unconfirmed_samples_total{job="any", instance="a", remote_name="unsure", url="r"}', values: '0+6x30'}
      - {series: 'narthex_remote_write_unconfirmed_samples_total{job="any", instance="a", remote_name="repeating", url="r"}', values: '0x8 900x3 1800x3 2700x14'}
      - {series: 'prometheus_remote_storage_samples_dropped_total{job="any", instance="a", remote_name="slow", url="s", reason="backlog_limit"}', values: '0+6x30'}
      - {series: 'prometheus_remote_storage_samples_dropped_total{job="any", instance="a", remote_name="picky", url="p", reason="dropped_series"}', values: '0+6x30'}
    alert_rule_test:
      - alertname: NarthexRemoteWriteBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: any, instance: a, remote_name: slow, url: s, severity: warning}
            exp_annotations:
              summary: Remote write to slow is behind
              description: a is 5m 0s behind in sending samples to s.
              runbook: docs/runbooks.md#narthexremotewritebehind
              may_be_empty: "true"
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname!="NarthexRemoteWriteBehind"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexRemoteWriteLosesSamples", alertstate="firing", job="any", instance="a", remote_name="refusing", url="r", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexRemoteWriteLosesSamples", alertstate="firing", job="any", instance="a", remote_name="unsure", url="r", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexRemoteWriteLosesSamples", alertstate="firing", job="any", instance="a", remote_name="slow", url="s", severity="critical"}', value: 1}

  - name: a bucket that is away for hours, so that no range is closed
    interval: 1m
    input_series:
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x700'}
      - {series: 'prometheus_tsdb_reloads_failures_total{job="any", instance="a"}', values: '0x9 0+2x600'}
      - {series: 'narthex_store_failed_listings_total{job="any", instance="store"}', values: '0x9 0+2x600'}
      - {series: 'prometheus_tsdb_head_min_time_seconds{job="any", instance="a"}', values: '0x700'}
      - {series: 'narthex_ingester_accepted_age_seconds{job="any", instance="a"}', values: '10800x700'}
      # This one closes its ranges. Each is freed 5 hours and 35 minutes after its start.
      - {series: 'prometheus_tsdb_head_min_time_seconds{job="any", instance="good"}', values: '0x334 7200x119 14400x119 21600x119'}
      - {series: 'narthex_ingester_accepted_age_seconds{job="any", instance="good"}', values: '10800x700'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexBucketUnreachable", alertstate="firing", job="any", instance="a", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexBucketUnreachable", alertstate="firing", job="any", instance="store", severity="warning"}', value: 1}
      - expr: ALERTS{alertstate="firing", alertname!="NarthexBucketUnreachable"}
        eval_time: 490m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexRangesNotClosed", alertstate="firing", job="any", instance="a", severity="warning"}', value: 1}

  - name: compactors that merge nothing, that cannot read the bucket, and that work for long
    interval: 5m
    input_series:
      - {series: 'narthex_compactor_pending_merges{job="failing", instance="a"}', values: '2x200'}
      - {series: 'narthex_compactor_merges_total{job="failing", instance="a"}', values: '7x200'}
      - {series: 'narthex_compactor_last_round_timestamp_seconds{job="failing", instance="a"}', values: '0+300x200'}
      - {series: 'narthex_compactor_merged_series_total{job="failing", instance="a"}', values: '0x200'}
      - {series: 'narthex_compactor_pending_merges{job="blind", instance="a"}', values: '0x200'}
      - {series: 'narthex_compactor_merges_total{job="blind", instance="a"}', values: '7x200'}
      - {series: 'narthex_compactor_last_round_timestamp_seconds{job="blind", instance="a"}', values: '0x200'}
      - {series: 'narthex_compactor_merged_series_total{job="blind", instance="a"}', values: '0x200'}
      # It has a merge every 50 minutes, and much to do.
      - {series: 'narthex_compactor_pending_merges{job="busy", instance="a"}', values: '90x200'}
      - {series: 'narthex_compactor_merges_total{job="busy", instance="a"}', values: '0+0.1x200'}
      - {series: 'narthex_compactor_last_round_timestamp_seconds{job="busy", instance="a"}', values: '0x200'}
      - {series: 'narthex_compactor_merged_series_total{job="busy", instance="a"}', values: '0+1000x200'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8h
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexCompactionStuck", alertstate="firing", job="failing", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexCompactionStuck", alertstate="firing", job="blind", severity="warning"}', value: 1}

  - name: an old backup, unless another compactor knows a newer one
    interval: 1m
    input_series:
      - {series: 'narthex_compactor_last_backup_timestamp_seconds{job="one", instance="a", tenant="old"}', values: '-190000x30'}
      - {series: 'narthex_compactor_last_backup_timestamp_seconds{job="one", instance="a", tenant="new"}', values: '-190000x30'}
      - {series: 'narthex_compactor_last_backup_timestamp_seconds{job="one", instance="b", tenant="new"}', values: '-90000x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexBackupOld", alertstate="firing", job="one", tenant="old", severity="warning"}', value: 1}

  - name: damaged blocks, seen by stores or by the compactor
    interval: 1m
    input_series:
      - {series: 'narthex_store_blocks_set_aside{job="stores", instance="a"}', values: '1x30'}
      - {series: 'narthex_store_blocks_set_aside{job="stores", instance="b"}', values: '0x30'}
      - {series: 'narthex_compactor_skipped_blocks{job="one", instance="c"}', values: '2x30'}
      - {series: 'narthex_compactor_skipped_blocks{job="good", instance="d"}', values: '0x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexBlocksDamaged", alertstate="firing", job="stores", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexBlocksDamaged", alertstate="firing", job="one", severity="warning"}', value: 1}

  - name: rules that fail or take too long, and an Alertmanager that is away
    interval: 1m
    input_series:
      - {series: 'prometheus_build_info{job="any", instance="a", revision="narthex-0.1.0"}', values: '1x30'}
      - {series: 'prometheus_build_info{job="any", instance="b", revision="narthex-0.1.0"}', values: '1x30'}
      # The group moves from one ruler to the other, and still fails.
      - {series: 'prometheus_rule_evaluation_failures_total{job="any", instance="a", rule_group="r;failing"}', values: '0+1x10'}
      - {series: 'prometheus_rule_evaluation_failures_total{job="any", instance="b", rule_group="r;failing"}', values: '_x10 0+1x20'}
      - {series: 'prometheus_rule_group_iterations_missed_total{job="any", instance="a", rule_group="r;slow"}', values: '0+1x30'}
      - {series: 'prometheus_rule_evaluation_failures_total{job="any", instance="prometheus", rule_group="r;failing"}', values: '0+1x30'}
      - {series: 'prometheus_notifications_sent_total{job="any", instance="a", alertmanager="good"}', values: '0+9x30'}
      - {series: 'prometheus_notifications_dropped_total{job="any", instance="a", alertmanager="good"}', values: '0x30'}
      - {series: 'prometheus_notifications_sent_total{job="any", instance="a", alertmanager="away"}', values: '0x30'}
      - {series: 'prometheus_notifications_dropped_total{job="any", instance="a", alertmanager="away"}', values: '0+9x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexRulesFailing", alertstate="firing", job="any", rule_group="r;failing", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexRulesMissed", alertstate="firing", job="any", rule_group="r;slow", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexNotificationsFailing", alertstate="firing", job="any", alertmanager="away", severity="critical"}', value: 1}

  - name: answers that lack samples
    interval: 1m
    input_series:
      - {series: 'narthex_querier_fanout_answers_total{job="any", instance="a"}', values: '0+100x30'}
      - {series: 'narthex_querier_fanout_incomplete_answers_total{job="any", instance="a"}', values: '0+5x30'}
      # Nobody asks this one.
      - {series: 'narthex_querier_fanout_answers_total{job="idle", instance="b"}', values: '0x30'}
      - {series: 'narthex_querier_fanout_incomplete_answers_total{job="idle", instance="b"}', values: '0x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexAnswersIncomplete", alertstate="firing", job="any", severity="warning"}', value: 1}

  - name: a lost ingester without a spare is one alert, whatever the number of rulers
    interval: 1m
    input_series:
      - {series: 'narthex_cluster_members_lost{job="any", instance="ruler-1"}', values: '0x5 1x200'}
      - {series: 'narthex_cluster_members_lost{job="any", instance="ruler-2"}', values: '0x5 1x200'}
      - {series: 'narthex_cluster_shortcomings{job="any", instance="ingester-1"}', values: '0 1x200'}
      - {series: 'narthex_ingester_log_bytes{job="any", instance="ingester-1"}', values: '9x200'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 100m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexIngesterLost", alertstate="firing", job="any", severity="critical"}', value: 1}

  - name: a new member that is never filled, and ingesters that do not reach each other
    interval: 1m
    input_series:
      - {series: 'narthex_cluster_members_lost{job="rulers", instance="ruler-1"}', values: '0x200'}
      - {series: 'narthex_cluster_shortcomings{job="unfilled", instance="a"}', values: '1x200'}
      - {series: 'narthex_ingester_log_bytes{job="unfilled", instance="a"}', values: '9x200'}
      - {series: 'narthex_cluster_shortcomings{job="split", instance="b"}', values: '0x200'}
      - {series: 'narthex_ingester_log_bytes{job="split", instance="b"}', values: '9x200'}
      - {series: 'narthex_ingester_peer_pulled_timestamp_seconds{job="split", instance="b", replica="c/1"}', values: '0x200'}
      - {series: 'narthex_ingester_peer_pulled_timestamp_seconds{job="good", instance="d", replica="e/1"}', values: '0+60x200'}
      # Other roles report the same shortcomings. The ingesters are enough.
      - {series: 'narthex_cluster_shortcomings{job="queriers", instance="e"}', values: '1x200'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 90m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexGroupNotRepaired", alertstate="firing", job="unfilled", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexGroupNotRepaired", alertstate="firing", job="split", severity="warning"}', value: 1}

  - name: rulers without a majority, which explains why no node is joined
    interval: 1m
    input_series:
      - {series: 'narthex_ruler_raft_has_leader{job="any", instance="ruler-1"}', values: '0x30'}
      - {series: 'narthex_cluster_joined{job="any", instance="a"}', values: '0x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexNoLeader", alertstate="firing", job="any", instance="ruler-1", severity="critical"}', value: 1}

  - name: nodes that are cut off
    interval: 1m
    input_series:
      - {series: 'narthex_ruler_raft_has_leader{job="any", instance="ruler-1"}', values: '1x30'}
      - {series: 'narthex_cluster_joined{job="any", instance="a"}', values: '0x30'}
      - {series: 'narthex_cluster_joined{job="any", instance="b"}', values: '0x30'}
      - {series: 'narthex_cluster_joined{job="any", instance="c"}', values: '1x30'}
    alert_rule_test:
      - alertname: NarthexNodesCutOff
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: any, severity: warning}
            exp_annotations:
              summary: Nodes have no connection to the rulers
              description: "Running nodes of job any whose heartbeats do not reach the rulers: 2. They use a stale cluster map."
              runbook: docs/runbooks.md#narthexnodescutoff
              may_be_empty: "true"

  - name: canaries that fail, that cannot check, and that see a restart
    interval: 1m
    input_series:
      - {series: 'narthex_canary_lost_samples_total{instance="lost"}', values: '1x20'}
      - {series: 'narthex_canary_wrong_samples_total{instance="lost"}', values: '0x20'}
      - {series: 'narthex_canary_lost_samples_total{instance="wrong"}', values: '0x20'}
      - {series: 'narthex_canary_wrong_samples_total{instance="wrong"}', values: '0x9 1x10'}
      - {series: 'narthex_canary_write_outage_seconds{instance="writes"}', values: '0+60x20'}
      - {series: 'narthex_canary_read_outage_seconds{instance="reads"}', values: '0+60x20'}
      - {series: 'narthex_canary_lost_samples_total{instance="restart"}', values: '0x20'}
      - {series: 'narthex_canary_wrong_samples_total{instance="restart"}', values: '0x20'}
      - {series: 'narthex_canary_write_outage_seconds{instance="restart"}', values: '0x14 0+60x5'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="NarthexCanaryFailed", alertstate="firing", instance="lost", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexCanaryFailed", alertstate="firing", instance="wrong", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexCanaryCannotCheck", alertstate="firing", instance="writes", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="NarthexCanaryCannotCheck", alertstate="firing", instance="reads", severity="warning"}', value: 1}
