# Scrapes the pods of kubernetes.yaml, for a Prometheus that runs in Kubernetes and may list and watch those pods.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: quorate
    kubernetes_sd_configs:
      - role: pod
        # List each namespace that has a cluster.
        namespaces: { names: [default] }
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app, __meta_kubernetes_pod_container_port_name]
        regex: kv;http
        action: keep
      # The alerts and the dashboard take each job whose name starts with `quorate` for one cluster.
      - source_labels: [__meta_kubernetes_namespace]
        target_label: job
        replacement: quorate-kv-$1
      # A pod keeps its name when it comes back at another address.
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
