# Example Prometheus configuration: scrapes each host and loads the rules next to this file.
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: holdfast
    static_configs:
      - targets: [192.0.2.1:7403, 192.0.2.2:7403, 192.0.2.3:7403]
