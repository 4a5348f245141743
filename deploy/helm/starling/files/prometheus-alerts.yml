# Alert rules for Starling. Each cluster has a scrape job of its own, whose name begins with `starling`.
# Each aggregation keeps the label `namespace`, because the Prometheus Operator routes alerts by that label.
# After a change, run `promtool test rules prometheus-alerts.test.yml`.
groups:
  - name: starling-nodes
    rules:
      # A node that is cut off sees all others as down, so half of the scraped nodes have to agree.
      - alert: StarlingNodeDown
        expr: |
          count by (namespace, job, member) (starling_member_down_seconds > 120)
            >= on (namespace, job) group_left () count by (namespace, job) (starling_ready) / 2
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.member }} has been down for over 2 minutes. Start it again. If it is gone for good, run
            `starling cluster remove {{ $labels.member }}` and `starling cluster commit`.

      - alert: StarlingScrapeFailing
        expr: up{job=~"starling.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} cannot be scraped. Run `starling cluster status`. If the node serves, check its
            setting http_listen and the firewall.

      - alert: StarlingNodeNotReady
        expr: starling_ready == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} runs and takes no requests. Read its /readyz for the reason. If it is still
            drained, run `starling node drain NODE --undo`.

      # This rule and the next also cover the problems of newer nodes. The excluded problems have rules of their own.
      - alert: StarlingNodeProblem
        expr: starling_problem{impact=~"critical|down", problem!~"disk_full|disk_not_answering"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.instance }} cannot serve, will soon stop serving, or would not start again: {{ $labels.problem }}.
            Run `starling doctor` for the cause and the next step.

      - alert: StarlingNodeWarning
        expr: starling_problem{impact="warning", problem!~"certificate_overdue|transactions_stuck"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.problem }}. Run `starling doctor` for the next step."

      - alert: StarlingTransactionsStuck
        expr: starling_transaction_stuck_age_seconds >= 30
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} cannot finish some transactions, so requests for their keys may fail. Run
            `starling doctor`, and look for members that are down, full disks and closed partitions.

      - alert: StarlingIdentityConflict
        expr: max by (namespace, job) (starling_gossip_conflicts) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Several processes use the identity of one node. Run `starling doctor`, and stop the copy.

      # This is the threshold of `starling doctor`. Beyond max_clock_drift, a node refuses some writes.
      - alert: StarlingClockSkew
        expr: abs(starling_clock_skew_seconds) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            The clock of {{ $labels.instance }} differs from its peers by {{ $value | humanizeDuration }}.
            Synchronise it with chrony or systemd-timesyncd.

  - name: starling-requests
    rules:
      - alert: StarlingRequestsFailing
        expr: |
          sum by (namespace, job) (rate(starling_requests_total{outcome!~"ok|not_found|condition_not_met|invalid"}[5m]))
            / sum by (namespace, job) (rate(starling_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests fail. Run `starling doctor` for the cause."

      # The series appears only with the first error, so increase() misses that error. The second part catches it.
      - alert: StarlingInternalErrors
        expr: |
          sum by (namespace, job, instance) (
            increase(starling_requests_total{outcome="internal"}[10m]) > 0
            or (
              (starling_requests_total{outcome="internal"} unless starling_requests_total offset 10m)
              and on (namespace, job, instance) starling_ready offset 10m
            )
          )
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has answered with an internal error. Read its log."

      - alert: StarlingRequestsSlow
        expr: |
          histogram_quantile(0.99,
            sum by (namespace, job, instance, le) (rate(starling_request_duration_seconds_bucket{verb=~"get|put|delete"}[5m]))
          ) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            One request in 100 takes over a second on {{ $labels.instance }}. Search its log for "a slow request",
            which names the slow replicas.

      - alert: StarlingOverloaded
        expr: rate(starling_rejections_total{reason="overloaded"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} rejects requests because of overload. Compare the nodes with `starling node top`,
            then spread the clients or add nodes.

      - alert: StarlingKeyAtLimit
        expr: sum by (namespace, job) (increase(starling_rejections_total{reason=~"siblings|object_size"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: >-
            A key takes no more writes, because its siblings are too many or too large. Run `starling doctor` for
            its name, resolve it, and have the application write with a context.

  - name: starling-replication
    rules:
      - alert: StarlingHintsGrowing
        expr: |
          sum by (namespace, job, target) (starling_hints_pending_by_target)
            > sum by (namespace, job, target) (starling_hints_pending_by_target offset 10m)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            The hints for {{ $labels.target }} keep growing. Run `starling cluster status` to see whether it is
            down, full or unreachable.

      - alert: StarlingHintsOld
        expr: starling_hints_oldest_age_seconds > 3 * 3600
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} has held hints for {{ $value | humanizeDuration }}. Run `starling node hints` for
            their target, and start or remove that node.

      - alert: StarlingComparisonsLate
        expr: starling_oldest_comparison_age_seconds > 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} has not compared a partition with a peer for {{ $value | humanizeDuration }}. Run
            `starling repair --wait`, which names the peers that fail.

      - alert: StarlingRingChangeStalled
        expr: |
          max by (namespace, job) (starling_ring_changing) == 1
            unless sum by (namespace, job) (rate(starling_copied_bytes_total[5m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: >-
            A ring change has copied nothing for 30 minutes. Run `starling cluster transfers` to see which node it
            waits for.

  - name: starling-store
    rules:
      - alert: StarlingDiskFull
        expr: |
          starling_disk_free_bytes <= starling_disk_reserve_bytes
            or max without (problem, impact) (starling_problem{problem="disk_full"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because its disk is full. Free some space, or add nodes."

      - alert: StarlingDiskFilling
        expr: |
          predict_linear(starling_disk_free_bytes[6h], 24 * 3600) < starling_disk_reserve_bytes
            and starling_disk_free_bytes > starling_disk_reserve_bytes
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: At this rate, the disk of {{ $labels.instance }} is full within a day. Add disk space or nodes.

      # A scrape leaves out the size of the store if the disk does not answer in time.
      - alert: StarlingDiskNotAnswering
        expr: |
          (starling_ready unless starling_store_size_bytes)
            or max without (problem, impact) (starling_problem{problem="disk_not_answering"}) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ $labels.instance }} does not answer. Read the logs of the node and of the kernel.

      - alert: StarlingSyncsSlow
        expr: histogram_quantile(0.99, rate(starling_store_sync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            One sync in 100 takes over {{ $value | humanizeDuration }} on {{ $labels.instance }}. Check the disk with
            `iostat -x`, and what else uses it.

      # The minimum ignores a node that is cut off, and so has not heard of the latest backup.
      - alert: StarlingBackupOld
        expr: min by (namespace, job) (starling_backup_age_seconds) > 2 * 24 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            A bucket has had no backup for {{ $value | humanizeDuration }}. Run `starling doctor` for its name, and find
            out why `starling backup create` has not run. If the bucket needs no more backups, turn its feed off.

  - name: starling-regions
    rules:
      - alert: StarlingLinkDown
        expr: |
          max by (namespace, job, link) (starling_link_up) == 0
            unless max by (namespace, job, link) (starling_link_paused) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: >-
            No node can ship to the region {{ $labels.link }}, so that region lacks all new writes. Run `starling region
            status` for the reason.

      - alert: StarlingLinkLagging
        expr: |
          max by (namespace, job, link) (starling_link_lag_seconds) > 60
            unless max by (namespace, job, link) (starling_link_paused) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            The region {{ $labels.link }} is {{ $value | humanizeDuration }} behind. Run `starling region status`, and
            check the bandwidth of the link.

      # A region can lack writes at zero lag, because the lag counts only the writes in the change logs. Older writes
      # arrive when the regions compare their partitions.
      - alert: StarlingLinkIncomplete
        expr: |
          max by (namespace, job, link) (starling_link_uncompared_partitions + starling_link_filling_buckets) > 0
            unless max by (namespace, job, link) (starling_link_paused) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: >-
            This region and {{ $labels.link }} are still comparing or filling buckets, so one of them may lack older
            writes. Run `starling region status` for the progress, and check the bandwidth of the link.

      - alert: StarlingLinkPaused
        expr: max by (namespace, job, link) (starling_link_paused) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: >-
            The link to {{ $labels.link }} is still paused. Run `starling region resume` in the region that paused it.

      - alert: StarlingLinkKeysSetAside
        expr: max by (namespace, job, link) (starling_link_set_aside_keys) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            Some keys cannot be delivered to {{ $labels.link }}. Run `starling region status` for the bucket and the
            reason.

      - alert: StarlingLinkMismatch
        expr: max by (namespace, job, link) (starling_link_mismatches) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            The region {{ $labels.link }} has other linked buckets, sibling modes or links. Run `starling doctor`.

      - alert: StarlingLinkClockSkew
        expr: abs(quantile by (namespace, job, link) (0.5, starling_link_clock_offset_seconds)) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            The clocks of this region and of {{ $labels.link }} differ. Synchronise them, because expiry and
            last-write-wins depend on them.

      # The delay leaves time for tools that renew a certificate exactly 30 days before it expires.
      - alert: StarlingLinkCertificateExpiring
        expr: |
          min by (namespace, job, link) (starling_link_certificate_expiry_timestamp_seconds > 0) - time()
            < 30 * 24 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: >-
            The client certificate for the link to {{ $labels.link }} has less than 30 days left. Renew it in that
            region, and copy the files to all nodes of this region.

  - name: starling-security
    rules:
      # A node judges its certificates relative to their lifetimes. The second part covers older builds, which only
      # export the expiry time; there, 0 means no TLS.
      - alert: StarlingCertificateExpiring
        expr: |
          max without (problem, impact) (starling_problem{problem=~"certificate_(overdue|expiring)"}) == 1
            or (
              (starling_certificate_expiry_timestamp_seconds > 0) - time() < 30 * 24 * 3600
                unless on (namespace, job, instance) starling_problem
            )
        labels: { severity: warning }
        annotations:
          summary: >-
            The renewal of a certificate that {{ $labels.instance }} uses is overdue. Run `starling doctor` for its
            name and expiry time, and renew it.

      - alert: StarlingNodeExposed
        expr: starling_protection{mode="exposed"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.instance }} listens beyond loopback without TLS, so anybody who reaches it can read, write and
            wipe. Secure the cluster as docs/guide/security.md describes.

      # Allow a day, because moving from an open cluster to a secure cluster takes two rolling restarts.
      - alert: StarlingPlainTextAccepted
        expr: starling_protection{mode="prefer"} == 1
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} still takes plain text without a login. When all nodes and clients use TLS, restart
            it with tls = "require".
