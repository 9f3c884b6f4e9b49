# Alerts about Narthex itself, for one process and for clusters. docs/runbooks.md says how to load them, and what to do
# about each. tests.yml tests them.
#
# - No job name is assumed. Metrics that a Prometheus has too are joined with prometheus_build_info, so that no alert
#   is about a real Prometheus.
# - No expression looks back more than an hour. In a cluster, older samples may be in the bucket, and these alerts must
#   work without it.
# - Each `for` is longer than the restart of a node.
# - An alert has `may_be_empty` if it reads metrics that only some roles or features have, or that begin with an error.
groups:
  - name: narthex-process
    rules:
      # ALERTS keeps the alert firing when the last sample of the process is more than an hour old.
      - alert: NarthexDown
        expr: |
          up == 0
          and on (job, instance) (
            last_over_time(prometheus_build_info{revision=~"narthex-.+"}[1h])
            or ALERTS{alertname="NarthexDown"}
          )
        # While it reads its log, a starting process has no metrics.
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Narthex at {{ $labels.instance }} is down"
          description: "{{ $labels.instance }} of job {{ $labels.job }} has not responded to scrapes for 5 minutes."
          runbook: docs/runbooks.md#narthexdown

      # More often than an upgrade that is taken back.
      - alert: NarthexRestartsOften
        expr: |
          changes(process_start_time_seconds[1h]) > 3
          and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
        labels: {severity: warning}
        annotations:
          summary: "Narthex at {{ $labels.instance }} is restarting frequently"
          description: "{{ $labels.instance }} has started {{ $value }} times within an hour."
          runbook: docs/runbooks.md#narthexrestartsoften

      - alert: NarthexConfigRejected
        expr: |
          prometheus_config_last_reload_successful == 0
          and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
        # Time to correct a mistake that was noticed at once.
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has rejected its configuration"
          description: "{{ $labels.instance }} failed its last reload, and still uses the previous configuration."
          runbook: docs/runbooks.md#narthexconfigrejected

      - alert: NarthexDiskFilling
        expr: |
          narthex_storage_free_bytes / narthex_storage_size_bytes < 0.25
          and predict_linear(narthex_storage_free_bytes[1h], 24 * 3600) < 0
        # The log and the files of the head grow and shrink within an hour.
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          description: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free, and free space is shrinking."
          runbook: docs/runbooks.md#narthexdiskfilling
      - alert: NarthexDiskFilling
        expr: |
          narthex_storage_free_bytes / narthex_storage_size_bytes < 0.03
          or (
            narthex_storage_free_bytes / narthex_storage_size_bytes < 0.15
            and predict_linear(narthex_storage_free_bytes[1h], 4 * 3600) < 0
          )
        # A merge of blocks takes space for minutes.
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free. Ingestion stops when the disk is full."
          runbook: docs/runbooks.md#narthexdiskfilling

      # Ingesters compare their clocks and tolerate a minute.
      - alert: NarthexClockWrong
        expr: abs(narthex_clock_timestamp_seconds - timestamp(narthex_clock_timestamp_seconds)) > 30
        # After a start, NTP sets the clock within minutes.
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong"
          description: "The clock of {{ $labels.instance }} differs by {{ $value | humanizeDuration }} from that of the process that scrapes it."
          runbook: docs/runbooks.md#narthexclockwrong

  - name: narthex-writes
    rules:
      - alert: NarthexLogFailing
        expr: narthex_ingester_log_failing == 1
        # It tries again by itself.
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} stores no samples"
          description: "{{ $labels.instance }} cannot write its write-ahead log (WAL)."
          runbook: docs/runbooks.md#narthexlogfailing
          may_be_empty: "true"

      - alert: NarthexWritesFailing
        expr: |
          sum by (cluster, namespace, job) (rate(narthex_distributor_requests_total{code=~"5.."}[5m]))
          / sum by (cluster, namespace, job) (rate(narthex_distributor_requests_total[5m]))
          > 0.05
        # Senders repeat these requests, so nothing is lost yet.
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Remote write requests to Narthex are failing"
          description: "{{ $value | humanizePercentage }} of the remote write requests to job {{ $labels.job }} fail. Their senders retry."
          runbook: docs/runbooks.md#narthexwritesfailing
          may_be_empty: "true"

      - alert: NarthexSiteOverdue
        expr: max by (cluster, namespace, tenant, sender) (narthex_site_overdue_seconds) >= 120
        labels: {severity: info}
        annotations:
          summary: "Site {{ $labels.sender }} is overdue"
          description: "The samples of site {{ $labels.sender }} have been overdue for {{ $value | humanizeDuration }}. Its alerts do not resolve meanwhile."
          runbook: docs/runbooks.md#narthexsiteoverdue
          may_be_empty: "true"

      - alert: NarthexSamplesRejected
        expr: sum by (cluster, namespace, job, reason) (rate(narthex_distributor_rejected_samples_total[5m])) > 0
        # A sender that was cut off for hours sends its old samples within minutes.
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Remote write samples are rejected: {{ $labels.reason }}"
          description: "{{ $value | humanize }} samples per second are lost for the reason {{ $labels.reason }}."
          runbook: docs/runbooks.md#narthexsamplesrejected
          may_be_empty: "true"

      - alert: NarthexTenantNearLimit
        expr: |
          max by (cluster, namespace, job, tenant) (narthex_ingester_tenant_series / (narthex_ingester_tenant_series_limit > 0))
          > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} is near its series limit"
          description: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its max_series."
          runbook: docs/runbooks.md#narthextenantnearlimit
          may_be_empty: "true"

      - alert: NarthexTenantRateLimited
        expr: |
          sum by (cluster, namespace, job, tenant) (
            rate(narthex_distributor_tenant_refused_requests_total{reason="max_samples_per_second"}[5m])
          ) > 0
        # A sender that catches up after an outage is slowed down for a while.
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} is rate limited"
          description: "Requests of tenant {{ $labels.tenant }} are rejected at its max_samples_per_second. Its senders fall behind."
          runbook: docs/runbooks.md#narthextenantratelimited
          may_be_empty: "true"

      - alert: NarthexPairsFlapping
        # Each node counts all failovers. A restart of every Prometheus causes up to two for each pair.
        expr: |
          max by (cluster, namespace) (increase(narthex_distributor_pair_failovers_total[30m]))
            > 5 + 2 * max by (cluster, namespace) (narthex_distributor_pairs)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "HA pairs keep failing over"
          description: "There were {{ $value | humanize }} failovers in 30 minutes."
          runbook: docs/runbooks.md#narthexpairsflapping
          may_be_empty: "true"

      - alert: NarthexScrapesLost
        expr: |
          increase(narthex_scraper_dropped_scrapes_total[5m]) + increase(narthex_scraper_missed_ticks_total[5m]) > 0
        # A short overload costs some scrapes, and needs no action.
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} loses scrapes"
          description: "Scrapes that {{ $labels.instance }} has lost within 5 minutes: {{ $value | humanize }}."
          runbook: docs/runbooks.md#narthexscrapeslost
          may_be_empty: "true"

      # A dashboard shows no gap and `up` is never 0 when the targets themselves are gone.
      - alert: NarthexJobWithoutTargets
        expr: |
          sum by (cluster, namespace, scrape_job) (
            prometheus_target_scrape_pool_targets
            and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
          ) == 0
          and on (cluster, namespace, scrape_job) (
            min_over_time(sum by (cluster, namespace, scrape_job) (prometheus_target_scrape_pool_targets)[30m:1m] offset 15m) > 0
            or ALERTS{alertname="NarthexJobWithoutTargets"}
          )
        # Longer than a deployment that stops all old pods before it starts the first of the others.
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.scrape_job }} has no targets any more"
          description: "Service discovery no longer finds any target for job {{ $labels.scrape_job }}."
          runbook: docs/runbooks.md#narthexjobwithouttargets
          may_be_empty: "true"

      - alert: NarthexDiscoveryFailing
        expr: |
          (
            increase(prometheus_sd_kubernetes_failures_total[5m])
            + increase(prometheus_sd_consul_rpc_failures_total[5m])
            + increase(prometheus_sd_dns_lookup_failures_total[5m])
            > 0
            or sum without (mechanism, config) (increase(prometheus_sd_refresh_failures_total[5m])) > 0
          )
          and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
        # The last known targets are still scraped.
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Service discovery of {{ $labels.instance }} fails"
          description: "{{ $labels.instance }} does not see target changes."
          runbook: docs/runbooks.md#narthexdiscoveryfailing
          may_be_empty: "true"

      - alert: NarthexRemoteWriteBehind
        expr: |
          prometheus_remote_storage_queue_highest_timestamp_seconds
          - prometheus_remote_storage_queue_highest_sent_timestamp_seconds
          > 120
          and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
        # Longer than a restart of the other store.
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Remote write to {{ $labels.remote_name }} is behind"
          description: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind in sending samples to {{ $labels.url }}."
          runbook: docs/runbooks.md#narthexremotewritebehind
          may_be_empty: "true"

      - alert: NarthexRemoteWriteLosesSamples
        expr: |
          sum by (cluster, namespace, job, instance, remote_name, url) (
            rate(prometheus_remote_storage_samples_failed_total[5m]) > 0
            or rate(narthex_remote_write_unconfirmed_samples_total[3m])
            or rate(prometheus_remote_storage_samples_dropped_total{reason=~"backlog_limit|unintentionally_dropped_series"}[5m])
          ) > 0
          and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
        # After a restart or a takeover, the sender repeats samples. Some stores refuse them.
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Samples for {{ $labels.remote_name }} are lost"
          description: "{{ $value | humanize }} samples per second from {{ $labels.instance }} do not reach {{ $labels.url }}, and are not retried."
          runbook: docs/runbooks.md#narthexremotewritelosessamples
          may_be_empty: "true"

  - name: narthex-blocks
    rules:
      - alert: NarthexBucketUnreachable
        expr: |
          (
            increase(prometheus_tsdb_reloads_failures_total[15m]) > 2
            and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
          )
          or increase(narthex_store_failed_listings_total[15m]) > 2
        # The bucket is listed twice a minute. Samples are stored without it.
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the bucket"
          description: "Failed attempts of {{ $labels.instance }} to list the blocks in the bucket within 15 minutes: {{ $value | humanize }}."
          runbook: docs/runbooks.md#narthexbucketunreachable
          may_be_empty: "true"

      # A range leaves the memory 35 minutes after the last moment at which it takes samples. It is two hours long.
      - alert: NarthexRangesNotClosed
        expr: |
          time() - prometheus_tsdb_head_min_time_seconds > narthex_ingester_accepted_age_seconds + 3 * 3600
        # After a stop of hours, ranges are closed within an hour.
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} writes no blocks"
          description: "{{ $labels.instance }} has samples in memory that should have been cut into a block hours ago. Its memory use and WAL grow."
          runbook: docs/runbooks.md#narthexrangesnotclosed
          may_be_empty: "true"

      - alert: NarthexBackupOld
        # A daily backup may fail once.
        expr: time() - max by (cluster, namespace, job, tenant) (narthex_compactor_last_backup_timestamp_seconds) > 50 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The last backup is old"
          description: "The last complete backup of the tenant {{ $labels.tenant }} is {{ $value | humanizeDuration }} old."
          runbook: docs/runbooks.md#narthexbackupold
          may_be_empty: "true"

      - alert: NarthexCompactionStuck
        expr: |
          (
            max by (cluster, namespace, job) (narthex_compactor_pending_merges) > 0
            unless sum by (cluster, namespace, job) (increase(narthex_compactor_merges_total[1h])) > 0
          )
          or (
            time() - max by (cluster, namespace, job) (narthex_compactor_last_round_timestamp_seconds) > 3600
            unless sum by (cluster, namespace, job) (increase(narthex_compactor_merged_series_total[1h])) > 0
          )
        # A large merge takes hours. Queries only become slower.
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Compaction is stuck"
          description: "Compactors of job {{ $labels.job }} have compacted nothing for hours, although there is work or the bucket cannot be read."
          runbook: docs/runbooks.md#narthexcompactionstuck
          may_be_empty: "true"

      - alert: NarthexBlocksDamaged
        expr: |
          max by (cluster, namespace, job) (narthex_store_blocks_set_aside or narthex_compactor_skipped_blocks) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Blocks in the bucket are corrupt"
          description: "Blocks that cannot be read: {{ $value }}. Queries that need them report them as missing."
          runbook: docs/runbooks.md#narthexblocksdamaged
          may_be_empty: "true"

  - name: narthex-rules-and-queries
    rules:
      - alert: NarthexRulesFailing
        expr: |
          sum by (cluster, namespace, job, tenant, rule_group) (
            increase(prometheus_rule_evaluation_failures_total[5m])
            and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
          ) > 0
        # Evaluations fail while answers are incomplete, for example while the only ingester restarts.
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Rules of {{ $labels.rule_group }} fail"
          description: "Evaluations of rules in {{ $labels.rule_group }} that failed within 5 minutes: {{ $value | humanize }}. Their alerts do not change."
          runbook: docs/runbooks.md#narthexrulesfailing
          may_be_empty: "true"

      - alert: NarthexRulesMissed
        expr: |
          sum by (cluster, namespace, job, tenant, rule_group) (
            increase(prometheus_rule_group_iterations_missed_total[5m])
            and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
          ) > 0
        # A new owner of a group makes up what was missed.
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.rule_group }} is evaluated too slowly"
          description: "Evaluations of {{ $labels.rule_group }} that were skipped within 5 minutes, because the previous one took too long: {{ $value | humanize }}."
          runbook: docs/runbooks.md#narthexrulesmissed
          may_be_empty: "true"

      # Dropped alerts include those of failed requests.
      - alert: NarthexNotificationsFailing
        expr: |
          sum by (cluster, namespace, job, alertmanager) (
            rate(prometheus_notifications_dropped_total[5m])
            and on (job, instance) prometheus_build_info{revision=~"narthex-.+"}
          )
          / sum by (cluster, namespace, job, alertmanager) (
            rate(prometheus_notifications_sent_total[5m]) + rate(prometheus_notifications_dropped_total[5m])
          )
          > 0.05
        # Alerts are sent again every minute, so the restart of an Alertmanager delays them.
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Alerts do not reach {{ $labels.alertmanager }}"
          description: "{{ $value | humanizePercentage }} of the alerts for {{ $labels.alertmanager }} are lost."
          runbook: docs/runbooks.md#narthexnotificationsfailing
          may_be_empty: "true"

      - alert: NarthexAnswersIncomplete
        expr: |
          sum by (cluster, namespace, job) (rate(narthex_querier_fanout_incomplete_answers_total[5m]))
          / sum by (cluster, namespace, job) (rate(narthex_querier_fanout_answers_total[5m]))
          > 0.01
        # Answers stay complete while one ingester of each group restarts.
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Query results are incomplete"
          description: "Samples are missing in {{ $value | humanizePercentage }} of the query results of job {{ $labels.job }}. Each has a warning that says which."
          runbook: docs/runbooks.md#narthexanswersincomplete
          may_be_empty: "true"

  - name: narthex-cluster
    rules:
      # Rulers count an ingester as lost after 5 minutes (--cluster.replace-after), and then use a spare at once.
      - alert: NarthexIngesterLost
        expr: max by (cluster, namespace, job) (narthex_cluster_members_lost) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A lost ingester is not replaced"
          description: "Lost ingesters without a replacement: {{ $value }}. The next loss in the same group loses samples."
          runbook: docs/runbooks.md#narthexingesterlost
          may_be_empty: "true"

      # Ingesters report both what the cluster map knows, and whether they get the samples of each other.
      - alert: NarthexGroupNotRepaired
        expr: |
          max by (cluster, namespace, job) (
            (narthex_cluster_shortcomings > 0 and on (job, instance) narthex_ingester_log_bytes)
            or time() - narthex_ingester_peer_pulled_timestamp_seconds > 900
          )
          unless on (cluster, namespace) narthex_cluster_members_lost > 0
        # Longer than it takes to restart all ingesters one after the other, or to fill a new one.
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "An ingester group is degraded"
          description: "For an hour, some ingester has been missing or has not held all samples of its group. The next loss can lose samples."
          runbook: docs/runbooks.md#narthexgroupnotrepaired
          may_be_empty: "true"

      - alert: NarthexNoLeader
        expr: narthex_ruler_raft_has_leader == 0
        # An election takes seconds.
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no Raft leader"
          description: "Without a leader, nodes cannot join and only scrapes fail over. Ingestion and queries continue."
          runbook: docs/runbooks.md#narthexnoleader
          may_be_empty: "true"

      - alert: NarthexNodesCutOff
        expr: |
          count by (cluster, namespace, job) (narthex_cluster_joined == 0)
          unless on (cluster, namespace) narthex_ruler_raft_has_leader == 0
        # A node joins when it has read its log.
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Nodes have no connection to the rulers"
          description: "Running nodes of job {{ $labels.job }} whose heartbeats do not reach the rulers: {{ $value }}. They use a stale cluster map."
          runbook: docs/runbooks.md#narthexnodescutoff
          may_be_empty: "true"

  - name: narthex-canary
    rules:
      # Not `increase`, which misses a loss before the first scrape.
      - alert: NarthexCanaryFailed
        expr: narthex_canary_lost_samples_total + narthex_canary_wrong_samples_total > 0
        labels: {severity: critical}
        annotations:
          summary: "The canary {{ $labels.instance }} has found lost or wrong samples"
          description: "Lost or wrong samples since the canary started: {{ $value }}. Its output names the first."
          runbook: docs/runbooks.md#narthexcanaryfailed
          may_be_empty: "true"

      - alert: NarthexCanaryCannotCheck
        expr: narthex_canary_write_outage_seconds > 600 or narthex_canary_read_outage_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "The canary {{ $labels.instance }} cannot check its server"
          description: "Its writes have failed, or query results were incomplete, for {{ $value | humanizeDuration }}."
          runbook: docs/runbooks.md#narthexcanarycannotcheck
          may_be_empty: "true"
