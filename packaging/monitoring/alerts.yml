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
          description: "`holdfast alarm show {{ $labels.code }}` says what it means and what to do."
      - alert: HoldfastWarning
        expr: max by (code, object) (holdfast_alarm{severity="warning"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.code }}: {{ $labels.object }}"
          description: "`holdfast alarm show {{ $labels.code }}` says what it means and what to do."
      - alert: HoldfastNodeNotScraped
        expr: up{job="holdfast"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} gives no metrics"
          description: "Its daemon does not run, or Prometheus does not reach its port 7403."
      - alert: HoldfastSilent
        expr: absent(holdfast_alarms)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No node of the cluster gives metrics"
          description: "Nothing says whether it does well."
      - alert: HoldfastFillsUp
        expr: predict_linear(holdfast_disk_free_bytes[6h], 7 * 86400) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disks of {{ $labels.instance }} are full within a week if it goes on like this"
          description: "Add a disk, or discard what is not needed (fstrim in the guest)."
      - alert: HoldfastWatchdog
        expr: vector(1)
        labels:
          severity: none
        annotations:
          summary: "Always there: where it is missing, alarms reach nobody"
