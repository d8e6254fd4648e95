# promtool test rules packaging/monitoring/alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: what the cluster says is passed on once, however many hosts say it
    interval: 1m
    input_series:
      - series: holdfast_alarm{code="host-down",severity="critical",object="host 2",instance="a"}
        values: "1x10 stale"
      - series: holdfast_alarm{code="host-down",severity="critical",object="host 2",instance="b"}
        values: "1x10 stale"
      - series: holdfast_alarms{severity="critical",instance="a"}
        values: "1x30"
    alert_rule_test:
      - eval_time: 30s
        alertname: HoldfastCritical
        exp_alerts: []
      - eval_time: 5m
        alertname: HoldfastCritical
        exp_alerts:
          - exp_labels: {code: host-down, object: host 2, severity: critical}
            exp_annotations:
              summary: "host-down: host 2"
              description: "`holdfast alarm show host-down` explains the alarm and what to do."
      - eval_time: 15m
        alertname: HoldfastCritical
        exp_alerts: []
  - name: a cluster that says nothing is told
    interval: 1m
    input_series:
      - series: up{job="holdfast",instance="a"}
        values: "0x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastSilent
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No Holdfast host is reporting metrics
              description: The health of the cluster is unknown. Run `holdfast status` on a host.
      - eval_time: 10m
        alertname: HoldfastHostNotScraped
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, job: holdfast}
            exp_annotations:
              summary: a cannot be scraped
              description: The daemon is not running, or Prometheus cannot reach its metrics port.
  - name: a disk that fills up is told a week before
    interval: 10m
    input_series:
      - series: holdfast_disk_free_bytes{instance="a"}
        values: "1000000-2000x60"
    alert_rule_test:
      - eval_time: 9h
        alertname: HoldfastFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The disks of a will be full within a week at the current rate
              description: Add a disk, or delete snapshots, entries of the bin or volumes. fstrim in a guest helps only if its volume has no snapshots or clones.
