global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # The rule BixiScrapeFailing expects this name.
  - job_name: bixi
    static_configs:
      # The --admin-addr of every node.
      - targets: ["127.0.0.1:9001"]
