# Prometheus rules for Holdfast. The first two forward the cluster's own alarms, with the same codes as
# `holdfast alarm ls`, the console and the mails. The others cover failures that a cluster cannot report itself.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastCritical
        expr: max by (code, object) (holdfast_alarm{severity="critical"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.code }}: {{ $labels.object }}"
          description: "`holdfast alarm show {{ $labels.code }}` explains the alarm and what to do."
      - alert: HoldfastWarning
        expr: max by (code, object) (holdfast_alarm{severity="warning"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.code }}: {{ $labels.object }}"
          description: "`holdfast alarm show {{ $labels.code }}` explains the alarm and what to do."
      - alert: HoldfastHostNotScraped
        expr: up{job="holdfast"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "The daemon is not running, or Prometheus cannot reach its metrics port."
      - alert: HoldfastSilent
        expr: absent(holdfast_alarms)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No Holdfast host is reporting metrics"
          description: "The health of the cluster is unknown. Run `holdfast status` on a host."
      - alert: HoldfastFillsUp
        expr: predict_linear(holdfast_disk_free_bytes[6h], 7 * 86400) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disks of {{ $labels.instance }} will be full within a week at the current rate"
          description: "Add a disk, or delete snapshots, entries of the bin or volumes. fstrim in a guest helps only if its volume has no snapshots or clones."
      - alert: HoldfastWatchdog
        expr: vector(1)
        labels:
          severity: none
        annotations:
          summary: "This alert always fires. If it stops arriving, alert delivery is broken."
