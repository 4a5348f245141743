# Run with `promtool test rules prometheus-alerts.test.yml`. Samples are a minute apart.
# Each check lists all alerts that fire at its time, so all other series and rules have to stay quiet.
rule_files: [prometheus-alerts.yml]
evaluation_interval: 1m
tests:
  - name: a member is down if half of the nodes say so, and not if one isolated node does
    interval: 1m
    input_series:
      - { series: 'starling_ready{job="starling", instance="a"}', values: 1x30 }
      - { series: 'starling_store_size_bytes{job="starling", instance="a"}', values: 1x30 }
      - { series: 'starling_ready{job="starling", instance="b"}', values: 1x30 }
      - { series: 'starling_store_size_bytes{job="starling", instance="b"}', values: 1x30 }
      - { series: 'starling_ready{job="starling", instance="c"}', values: 1x30 }
      - { series: 'starling_store_size_bytes{job="starling", instance="c"}', values: 1x30 }
      - { series: 'starling_member_down_seconds{job="starling", instance="a", member="c"}', values: 0+60x30 }
      - { series: 'starling_member_down_seconds{job="starling", instance="b", member="c"}', values: 0+60x30 }
      - { series: 'starling_member_down_seconds{job="starling", instance="c", member="a"}', values: 0+60x30 }
      - { series: 'starling_member_down_seconds{job="starling", instance="c", member="b"}', values: 0+60x30 }
    promql_expr_test:
      - expr: &firing 'count without (alertstate, job, severity) (ALERTS{alertstate="firing"})'
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="StarlingNodeDown", member="c"}', value: 1 }
    alert_rule_test:
      - alertname: StarlingNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: starling, member: c, severity: critical }
            exp_annotations:
              summary: >-
                c has been down for over 2 minutes. Start it again. If it is gone for good, run
                `starling cluster remove c` and `starling cluster commit`.

  - name: failing scrapes fire, unlike a restart or another job
    interval: 1m
    input_series:
      - { series: 'up{job="starling", instance="a"}', values: 0x30 }
      - { series: 'up{job="starling", instance="b"}', values: 1 0 0 1x30 }
      - { series: 'up{instance="c", job="other"}', values: 0x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="StarlingScrapeFailing", instance="a"}', value: 1 }

  - name: a node that stays unready fires, unlike a short drain
    interval: 1m
    input_series:
      - { series: 'starling_ready{job="starling", instance="a"}', values: 0x30 }
      - { series: 'starling_ready{job="starling", instance="b"}', values: 0x5 1x30 }
      - { series: 'starling_store_size_bytes{job="starling", instance="a"}', values: 1x30 }
      - { series: 'starling_store_size_bytes{job="starling", instance="b"}', values: 1x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="StarlingNodeNotReady", instance="a"}', value: 1 }

  - name: a lasting problem fires by its impact, unlike a brief one or a pause
    interval: 1m
    input_series:
      - series: 'starling_problem{job="starling", instance="a", problem="would_not_start", impact="critical"}'
        values: 1x30
      - series: 'starling_problem{job="starling", instance="b", problem="certificate_invalid", impact="down"}'
        values: 1x30
      - series: 'starling_problem{job="starling", instance="c", problem="key_rotation_unfinished", impact="warning"}'
        values: 1x30
      - series: 'starling_problem{job="starling", instance="d", problem="cut_off", impact="down"}'
        values: 1 1 0x30
      - series: 'starling_problem{job="starling", instance="d", problem="drained", impact="paused"}'
        values: 1x30
    promql_expr_test:
      - { expr: *firing, eval_time: 1m, exp_samples: [] }
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="StarlingNodeProblem", instance="a", problem="would_not_start", impact="critical"}', value: 1 }
          - { labels: '{alertname="StarlingNodeProblem", instance="b", problem="certificate_invalid", impact="down"}', value: 1 }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="StarlingNodeProblem", instance="a", problem="would_not_start", impact="critical"}', value: 1 }
          - { labels: '{alertname="StarlingNodeProblem", instance="b", problem="certificate_invalid", impact="down"}', value: 1 }
          - { labels: '{alertname="StarlingNodeWarning", instance="c", problem="key_rotation_unfinished", impact="warning"}', value: 1 }

  - name: a problem with a rule of its own fires that rule only, and once
    interval: 1m
    input_series:
      - series: 'starling_problem{job="starling", instance="a", problem="disk_full", impact="critical"}'
        values: 1x30
      - series: 'starling_problem{job="starling", instance="b", problem="disk_full", impact="critical"}'
        values: 1x30
      - { series: 'starling_disk_free_bytes{job="starling", instance="b"}', values: 900x30 }
      - { series: 'starling_disk_reserve_bytes{job="starling", instance="b"}', values: 1000x30 }
      - series: 'starling_problem{job="starling", instance="c", problem="disk_not_answering", impact="down"}'
        values: 1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="StarlingDiskFull", instance="a"}', value: 1 }
          - { labels: '{alertname="StarlingDiskFull", instance="b"}', value: 1 }
          - { labels: '{alertname="StarlingDiskNotAnswering", instance="c"}', value: 1 }

  - name: a lasting conflict of identities fires
    interval: 1m
    input_series:
      - { series: 'starling_gossip_conflicts{job="starling", instance="a"}', values: 0x9 1x30 }
      - { series: 'starling_gossip_conflicts{job="starling", instance="b"}', values: 1 1 0x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 14m, exp_samples: [] }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="StarlingIdentityConflict"}', value: 1 }

  - name: a clock fires if it is ahead or behind
    interval: 1m
    input_series:
      - { series: 'starling_clock_skew_seconds{job="starling", instance="a"}', values: 2x30 }
      - { series: 'starling_clock_skew_seconds{job="starling", instance="b"}', values: -2x30 }
      - { series: 'starling_clock_skew_seconds{job="starling", instance="c"}', values: 0.1x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="StarlingClockSkew", instance="a"}', value: 1 }
          - { labels: '{alertname="StarlingClockSkew", instance="b"}', value: 1 }

  - name: failures fire although their series appears late, and mistakes of clients do not
    interval: 1m
    input_series:
      - { series: 'starling_requests_total{job="starling", instance="a", outcome="ok"}', values: 0+600x40 }
      - { series: 'starling_requests_total{job="starling", instance="a", outcome="not_found"}', values: 0+600x40 }
      - { series: 'starling_requests_total{job="starling", instance="a", outcome="invalid"}', values: 0+600x40 }
      - series: 'starling_requests_total{job="starling", instance="a", outcome="quorum_not_met"}'
        values: _x20 100+100x20
    promql_expr_test:
      - { expr: *firing, eval_time: 19m, exp_samples: [] }
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="StarlingRequestsFailing"}', value: 1 }

  - name: rare failures stay quiet
    interval: 1m
    input_series:
      - { series: 'starling_requests_total{job="starling", instance="a", outcome="ok"}', values: 0+600x30 }
      - { series: 'starling_requests_total{job="starling", instance="a", outcome="outcome_unknown"}', values: 0+1x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: the first internal error fires, as does a later one, but not one from before the first scrape
    interval: 1m
    input_series:
      - { series: 'starling_ready{job="starling", instance="a"}', values: 1x60 }
      - { series: 'starling_store_size_bytes{job="starling", instance="a"}', values: 1x60 }
      - { series: 'starling_requests_total{job="starling", instance="a", outcome="ok"}', values: 0+600x60 }
      - { series: 'starling_requests_total{job="starling", instance="a", outcome="internal"}', values: _x15 1x24 2x20 }
      - { series: 'starling_requests_total{job="starling", instance="b", outcome="internal"}', values: 3x60 }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="StarlingInternalErrors", instance="a"}', value: 1 }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }
      - expr: *firing
        eval_time: 41m
        exp_samples:
          - { labels: '{alertname="StarlingInternalErrors", instance="a"}', value: 1 }

  - name: slow reads fire, unlike slow lists
    interval: 1m
    input_series:
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="a", verb="get", le="0.5"}'
        values: 0+90x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="a", verb="get", le="2.5"}'
        values: 0+100x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="a", verb="get", le="+Inf"}'
        values: 0+100x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="b", verb="get", le="0.5"}'
        values: 0+100x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="b", verb="get", le="2.5"}'
        values: 0+100x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="b", verb="get", le="+Inf"}'
        values: 0+100x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="b", verb="list_keys", le="0.5"}'
        values: 0+0x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="b", verb="list_keys", le="2.5"}'
        values: 0+100x30
      - series: 'starling_request_duration_seconds_bucket{job="starling", instance="b", verb="list_keys", le="+Inf"}'
        values: 0+100x30
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="StarlingRequestsSlow", instance="a"}', value: 1 }

  - name: lasting overload fires, unlike a burst
    interval: 1m
    input_series:
      - { series: 'starling_rejections_total{job="starling", instance="a", reason="overloaded"}', values: 0+10x30 }
      - { series: 'starling_rejections_total{job="starling", instance="b", reason="overloaded"}', values: 0 500x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="StarlingOverloaded", instance="a", reason="overloaded"}', value: 1 }

  - name: a write to a key at its limit fires, unlike a failed condition
    interval: 1m
    input_series:
      - { series: 'starling_rejections_total{job="starling", instance="a", reason="siblings"}', values: 0x9 1x30 }
      - { series: 'starling_rejections_total{job="starling", instance="a", reason="condition"}', values: 0+10x40 }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="StarlingKeyAtLimit"}', value: 1 }
      - { expr: *firing, eval_time: 25m, exp_samples: [] }

  - name: growing hints fire, unlike those that are being delivered
    interval: 1m
    input_series:
      - { series: 'starling_hints_pending_by_target{job="starling", instance="a", target="b"}', values: 1+100x30 }
      - { series: 'starling_hints_pending_by_target{job="starling", instance="a", target="c"}', values: 9000-100x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 24m, exp_samples: [] }
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="StarlingHintsGrowing", target="b"}', value: 1 }

  - name: hints fire after three hours
    interval: 1m
    input_series:
      - { series: 'starling_hints_oldest_age_seconds{job="starling", instance="a"}', values: 0+60x200 }
      - { series: 'starling_hints_oldest_age_seconds{job="starling", instance="b"}', values: 0x200 }
    promql_expr_test:
      - { expr: *firing, eval_time: 180m, exp_samples: [] }
      - expr: *firing
        eval_time: 181m
        exp_samples:
          - { labels: '{alertname="StarlingHintsOld", instance="a"}', value: 1 }

  - name: a comparison fires when it is over an hour late
    interval: 1m
    input_series:
      - { series: 'starling_oldest_comparison_age_seconds{job="starling", instance="a"}', values: 0+60x90 }
      - { series: 'starling_oldest_comparison_age_seconds{job="starling", instance="b"}', values: 10x90 }
    promql_expr_test:
      - { expr: *firing, eval_time: 70m, exp_samples: [] }
      - expr: *firing
        eval_time: 71m
        exp_samples:
          - { labels: '{alertname="StarlingComparisonsLate", instance="a"}', value: 1 }

  - name: a ring change fires only when it no longer copies
    interval: 1m
    input_series:
      - { series: 'starling_ring_changing{job="starling", instance="a"}', values: 1x90 }
      - { series: 'starling_copied_bytes_total{job="starling", instance="a"}', values: 0x90 }
      - { series: 'starling_copied_bytes_total{job="starling", instance="b"}', values: 0+1000x40 40000x50 }
    promql_expr_test:
      - { expr: *firing, eval_time: 60m, exp_samples: [] }
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="StarlingRingChangeStalled"}', value: 1 }

  - name: a disk fires at its reserve
    interval: 1m
    input_series:
      - { series: 'starling_disk_free_bytes{job="starling", instance="a"}', values: 2000x4 900x90 }
      - { series: 'starling_disk_reserve_bytes{job="starling", instance="a"}', values: 1000x90 }
      - { series: 'starling_disk_free_bytes{job="starling", instance="b"}', values: 2000x90 }
      - { series: 'starling_disk_reserve_bytes{job="starling", instance="b"}', values: 1000x90 }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="StarlingDiskFull", instance="a"}', value: 1 }
      - expr: *firing
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="StarlingDiskFull", instance="a"}', value: 1 }

  - name: a disk fires if it is full within a day, and not if that takes a week
    interval: 1m
    input_series:
      - { series: 'starling_disk_free_bytes{job="starling", instance="a"}', values: 11000-10x90 }
      - { series: 'starling_disk_reserve_bytes{job="starling", instance="a"}', values: 1000x90 }
      - { series: 'starling_disk_free_bytes{job="starling", instance="b"}', values: 11000-1x90 }
      - { series: 'starling_disk_reserve_bytes{job="starling", instance="b"}', values: 1000x90 }
    promql_expr_test:
      - { expr: *firing, eval_time: 59m, exp_samples: [] }
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="StarlingDiskFilling", instance="a"}', value: 1 }

  - name: a disk fires when scrapes lack its figures
    interval: 1m
    input_series:
      - { series: 'starling_ready{job="starling", instance="a"}', values: 1x30 }
      - { series: 'starling_store_size_bytes{job="starling", instance="a"}', values: 1x4 stale }
      - { series: 'starling_ready{job="starling", instance="b"}', values: 1x30 }
      - { series: 'starling_store_size_bytes{job="starling", instance="b"}', values: 1x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="StarlingDiskNotAnswering", instance="a"}', value: 1 }

  - name: slow syncs fire
    interval: 1m
    input_series:
      - series: 'starling_store_sync_duration_seconds_bucket{job="starling", instance="a", le="0.128"}'
        values: 0+90x30
      - series: 'starling_store_sync_duration_seconds_bucket{job="starling", instance="a", le="0.512"}'
        values: 0+100x30
      - series: 'starling_store_sync_duration_seconds_bucket{job="starling", instance="a", le="+Inf"}'
        values: 0+100x30
      - series: 'starling_store_sync_duration_seconds_bucket{job="starling", instance="b", le="0.128"}'
        values: 0+100x30
      - series: 'starling_store_sync_duration_seconds_bucket{job="starling", instance="b", le="0.512"}'
        values: 0+100x30
      - series: 'starling_store_sync_duration_seconds_bucket{job="starling", instance="b", le="+Inf"}'
        values: 0+100x30
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="StarlingSyncsSlow", instance="a"}', value: 1 }

  - name: a certificate for one day is quiet until its node calls the renewal overdue, and then urgent
    interval: 1m
    input_series:
      - { series: 'starling_certificate_expiry_timestamp_seconds{job="starling", instance="a"}', values: 86400x1440 }
      - series: 'starling_problem{job="starling", instance="a", problem="certificate_overdue", impact="warning"}'
        values: 0x1079 1x215 0x144
      - series: 'starling_problem{job="starling", instance="a", problem="certificate_expiring", impact="critical"}'
        values: 0x1295 1x144
    promql_expr_test:
      - { expr: *firing, eval_time: 17h, exp_samples: [] }
      - expr: *firing
        eval_time: 19h
        exp_samples:
          - { labels: '{alertname="StarlingCertificateExpiring", instance="a"}', value: 1 }
      - expr: *firing
        eval_time: 22h
        exp_samples:
          - { labels: '{alertname="StarlingCertificateExpiring", instance="a"}', value: 1 }
          - { labels: '{alertname="StarlingNodeProblem", instance="a", problem="certificate_expiring", impact="critical"}', value: 1 }

  - name: the certificate of an earlier build fires from 30 days before its end, and a node without TLS does not
    interval: 1m
    input_series:
      # This certificate expires 30 days and 10 minutes after the start of the test.
      - { series: 'starling_certificate_expiry_timestamp_seconds{job="starling", instance="a"}', values: 2592600x30 }
      - { series: 'starling_certificate_expiry_timestamp_seconds{job="starling", instance="b"}', values: 31536000x30 }
      - { series: 'starling_certificate_expiry_timestamp_seconds{job="starling", instance="c"}', values: 0x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="StarlingCertificateExpiring", instance="a"}', value: 1 }

  - name: an exposed node fires soon, one that prefers TLS after a day, and one on loopback never
    interval: 1m
    input_series:
      - { series: 'starling_protection{job="starling", instance="a", mode="exposed"}', values: 1x1500 }
      - { series: 'starling_protection{job="starling", instance="b", mode="exposed"}', values: 0x1500 }
      - { series: 'starling_protection{job="starling", instance="b", mode="loopback"}', values: 1x1500 }
      - { series: 'starling_protection{job="starling", instance="c", mode="prefer"}', values: 1x1500 }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 23h
        exp_samples:
          - { labels: '{alertname="StarlingNodeExposed", instance="a", mode="exposed"}', value: 1 }
      - expr: *firing
        eval_time: 24h
        exp_samples:
          - { labels: '{alertname="StarlingNodeExposed", instance="a", mode="exposed"}', value: 1 }
          - { labels: '{alertname="StarlingPlainTextAccepted", instance="c", mode="prefer"}', value: 1 }

  - name: a backup is old after two days, unless a node knows of a newer one
    interval: 1m
    input_series:
      # Node a reaches two days after 20 minutes, and hears of a new backup after 41. Node b is cut off.
      - { series: 'starling_backup_age_seconds{job="starling", instance="a"}', values: 171600+60x40 0+60x10 }
      - { series: 'starling_backup_age_seconds{job="starling", instance="b"}', values: 200000+60x51 }
    promql_expr_test:
      - { expr: *firing, eval_time: 25m, exp_samples: [] }
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="StarlingBackupOld"}', value: 1 }
      - { expr: *firing, eval_time: 45m, exp_samples: [] }

  - name: a link is down if no node can ship, and a paused link only fires after an hour
    interval: 1m
    input_series:
      - { series: 'starling_link_up{job="starling", instance="a", link="us"}', values: 0x20 1x50 }
      - { series: 'starling_link_lag_seconds{job="starling", instance="a", link="us"}', values: 0+60x20 0x50 }
      - { series: 'starling_link_paused{job="starling", instance="a", link="us"}', values: 0x70 }
      - { series: 'starling_link_up{job="starling", instance="a", link="eu"}', values: 0x70 }
      - { series: 'starling_link_up{job="starling", instance="b", link="eu"}', values: 1x70 }
      - { series: 'starling_link_up{job="starling", instance="a", link="asia"}', values: 0x70 }
      - { series: 'starling_link_lag_seconds{job="starling", instance="a", link="asia"}', values: 0+60x70 }
      - { series: 'starling_link_paused{job="starling", instance="a", link="asia"}', values: 1x70 }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="StarlingLinkDown", link="us"}', value: 1 }
          - { labels: '{alertname="StarlingLinkLagging", link="us"}', value: 1 }
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - { labels: '{alertname="StarlingLinkPaused", link="asia"}', value: 1 }

  - name: a comparison or a fill fires if it lasts for an hour
    interval: 1m
    input_series:
      - { series: 'starling_link_uncompared_partitions{job="starling", instance="a", link="us"}', values: 3x70 }
      - { series: 'starling_link_filling_buckets{job="starling", instance="a", link="us"}', values: 0x70 }
      - { series: 'starling_link_uncompared_partitions{job="starling", instance="a", link="eu"}', values: 0x70 }
      - { series: 'starling_link_filling_buckets{job="starling", instance="a", link="eu"}', values: 1x70 }
      - { series: 'starling_link_uncompared_partitions{job="starling", instance="a", link="asia"}', values: 9x50 0x20 }
      - { series: 'starling_link_filling_buckets{job="starling", instance="a", link="asia"}', values: 0x70 }
    promql_expr_test:
      - { expr: *firing, eval_time: 59m, exp_samples: [] }
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - { labels: '{alertname="StarlingLinkIncomplete", link="us"}', value: 1 }
          - { labels: '{alertname="StarlingLinkIncomplete", link="eu"}', value: 1 }

  - name: the certificate of a link fires in its last 30 days
    interval: 1m
    input_series:
      - series: 'starling_link_certificate_expiry_timestamp_seconds{job="starling", instance="a", link="us"}'
        values: 86400x70
      - series: 'starling_link_certificate_expiry_timestamp_seconds{job="starling", instance="a", link="eu"}'
        values: 31536000x70
      - series: 'starling_link_certificate_expiry_timestamp_seconds{job="starling", instance="a", link="asia"}'
        values: 0x70
    promql_expr_test:
      - { expr: *firing, eval_time: 59m, exp_samples: [] }
      - expr: *firing
        eval_time: 61m
        exp_samples:
          - { labels: '{alertname="StarlingLinkCertificateExpiring", link="us"}', value: 1 }

  - name: undelivered keys, mismatches and the clock of a region fire, but not the clock of one node
    interval: 1m
    input_series:
      - { series: 'starling_link_set_aside_keys{job="starling", instance="a", link="us"}', values: 1x20 }
      - { series: 'starling_link_set_aside_keys{job="starling", instance="a", link="eu"}', values: 1x5 0x15 }
      - { series: 'starling_link_mismatches{job="starling", instance="a", link="us"}', values: 1x20 }
      - { series: 'starling_link_clock_offset_seconds{job="starling", instance="a", link="us"}', values: -2x20 }
      - { series: 'starling_link_clock_offset_seconds{job="starling", instance="a", link="eu"}', values: 9x20 }
      - { series: 'starling_link_clock_offset_seconds{job="starling", instance="b", link="eu"}', values: 0x20 }
      - { series: 'starling_link_clock_offset_seconds{job="starling", instance="c", link="eu"}', values: 0x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="StarlingLinkKeysSetAside", link="us"}', value: 1 }
          - { labels: '{alertname="StarlingLinkMismatch", link="us"}', value: 1 }
          - { labels: '{alertname="StarlingLinkClockSkew", link="us"}', value: 1 }

  - name: transactions that stay stuck fire one alert, and a short delay fires none
    interval: 1m
    input_series:
      - { series: 'starling_transaction_stuck_age_seconds{job="starling", instance="a"}', values: 0+60x15 }
      - { series: 'starling_transaction_stuck_age_seconds{job="starling", instance="b"}', values: 40 100 0x13 }
      - series: 'starling_problem{job="starling", instance="a", impact="warning", problem="transactions_stuck"}'
        values: 1x15
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="StarlingTransactionsStuck", instance="a"}', value: 1 }
