# What the alert rules do, judged by `promtool test rules defib.rules.test.yaml`.
rule_files: [defib.rules.yaml]
evaluation_interval: 15s

tests:
  - name: an outage is one alert at once, and a warning while its cause stays
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '0+15x80' }
      # Seen by a second defib that watches another cluster.
      - { series: 'defib_cluster_state{instance="b",cluster="edge",state="outage"}', values: '0x80' }
      - { series: 'defib_cluster_state{instance="a",cluster="prod",state="outage"}', values: '0x7 1x11 0x60' }
      - { series: 'defib_incident{instance="a",cluster="prod",root="host-starved"}', values: '_x8 1x39 0x60' }
      - { series: 'defib_finding{instance="a",cluster="prod",finding="host-starved",scope="cp1",class="risk"}', values: '_x8 1x39 0x60' }
      - { series: 'defib_finding{instance="a",cluster="prod",finding="apiserver-down",scope="cp1",class="degraded"}', values: '_x8 1x39 0x60' }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 1m45s, exp_samples: [] }
      - expr: ALERTS
        eval_time: 2m
        exp_samples:
          - labels: 'ALERTS{alertname="ControlPlaneHostStarved",alertstate="firing",severity="critical",instance="a",cluster="prod",root="host-starved"}'
            value: 1
      - expr: ALERTS
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="ControlPlaneHostStarved",alertstate="firing",severity="warning",instance="a",cluster="prod",root="host-starved"}'
            value: 1
      - { expr: ALERTS, eval_time: 13m, exp_samples: [] }

  - name: a safety net that stays broken warns after five minutes
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '0+15x80' }
      - { series: 'defib_finding{instance="a",cluster="prod",finding="safety-net-broken"}', values: '1x39 0x40' }
      - { series: 'defib_finding{instance="a",cluster="prod",finding="backup-failed"}', values: '1x4 0x75' }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 6m
        exp_samples:
          - labels: 'ALERTS{alertname="DefibSafetyNetBroken",alertstate="firing",severity="warning",instance="a",cluster="prod",finding="safety-net-broken"}'
            value: 1
      - { expr: ALERTS, eval_time: 11m, exp_samples: [] }

  - name: a lost node warns after five minutes
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '0+15x80' }
      - { series: 'defib_cluster_state{instance="a",cluster="prod",state="outage"}', values: '0x80' }
      - { series: 'defib_incident{instance="a",cluster="prod",root="kubelet-down"}', values: '_x8 1x80' }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 6m45s, exp_samples: [] }
      - expr: ALERTS
        eval_time: 7m
        exp_samples:
          - labels: 'ALERTS{alertname="ControlPlaneKubeletDown",alertstate="firing",severity="warning",instance="a",cluster="prod",root="kubelet-down"}'
            value: 1

  - name: an outage without a cause, and a cluster that defib cannot see
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '0+15x80' }
      - { series: 'defib_cluster_state{instance="a",cluster="prod",state="outage"}', values: '1x80' }
      - { series: 'defib_cluster_state{instance="a",cluster="edge",state="unknown"}', values: '1x80' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="ControlPlaneOutage",alertstate="firing",severity="critical",instance="a",cluster="prod",state="outage"}'
            value: 1
          - labels: 'ALERTS{alertname="ControlPlaneUnknown",alertstate="firing",severity="warning",instance="a",cluster="edge",state="unknown"}'
            value: 1

  - name: a host whose memory is nearly used up
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '0+15x80' }
      - { series: 'defib_host_memory_percent{instance="a",cluster="prod",host="pve1"}', values: '79x7 81x80' }
      - { series: 'defib_host_memory_percent{instance="a",cluster="prod",host="pve2"}', values: '80x80' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - labels: 'ALERTS{alertname="HypervisorHostMemoryHigh",alertstate="firing",severity="warning",instance="a",cluster="prod",host="pve1"}'
            value: 1

  - name: a host whose processors are nearly used up
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '0+15x80' }
      - { series: 'defib_host_cpu_percent{instance="a",cluster="prod",host="pve1"}', values: '79x7 81x80' }
      - { series: 'defib_host_cpu_percent{instance="a",cluster="prod",host="pve2"}', values: '80x80' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - labels: 'ALERTS{alertname="HypervisorHostCpuHigh",alertstate="firing",severity="warning",instance="a",cluster="prod",host="pve1"}'
            value: 1

  - name: an action that does not help
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '0+15x200' }
      - { series: 'defib_runs_total{instance="a",cluster="prod",state="recovered"}', values: '0x8 1x200' }
      - { series: 'defib_runs_total{instance="a",cluster="prod",state="failed"}', values: '0x16 1x200' }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: ALERTS
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="DefibActionDidNotHelp",alertstate="firing",severity="critical",instance="a",cluster="prod",state="failed"}'
            value: 1
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }

  - name: a defib that stands still, and one that is gone
    interval: 15s
    input_series:
      - { series: 'defib_heartbeat_timestamp_seconds{instance="still"}', values: '0+15x20 300x200' }
      - { series: 'defib_heartbeat_timestamp_seconds{instance="gone"}', values: '0+15x20' }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 5m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="DefibDoesNotWatch",alertstate="firing",severity="critical",instance="still"}'
            value: 1
          - labels: 'ALERTS{alertname="DefibDoesNotWatch",alertstate="firing",severity="critical",instance="gone"}'
            value: 1

  - name: no defib at all
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples: [{ labels: 'ALERTS{alertname="DefibDoesNotWatch",alertstate="firing",severity="critical"}', value: 1 }]
    alert_rule_test:
      - alertname: DefibDoesNotWatch
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: defib is down or stalled, so its control planes are not monitored
              description: On the defib host, run `systemctl status defib`, then `journalctl -u defib`.

  - name: each shard alerts for its own clusters
    interval: 15s
    input_series:
      - { series: 'defib:expected_instance{namespace="ops",instance="defib-east-0"}', values: '1x80' }
      - { series: 'defib:expected_instance{namespace="ops",instance="defib-west-0"}', values: '1x80' }
      - { series: 'defib_heartbeat_timestamp_seconds{namespace="ops",instance="defib-east-0"}', values: '0+15x80' }
      - { series: 'defib_heartbeat_timestamp_seconds{namespace="ops",instance="defib-west-0"}', values: '0+15x80' }
      - { series: 'defib_cluster_state{instance="defib-east-0",cluster="prod",state="outage"}', values: '0x7 1x72' }
      - { series: 'defib_cluster_state{instance="defib-west-0",cluster="edge",state="outage"}', values: '0x7 1x72' }
      - { series: 'defib_incident{instance="defib-east-0",cluster="prod",root="vip-lost"}', values: '_x8 1x72' }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 1m45s, exp_samples: [] }
      - expr: ALERTS
        eval_time: 4m
        exp_samples:
          - labels: 'ALERTS{alertname="ControlPlaneVipLost",alertstate="firing",severity="critical",instance="defib-east-0",cluster="prod",root="vip-lost"}'
            value: 1
          - labels: 'ALERTS{alertname="ControlPlaneOutage",alertstate="firing",severity="critical",instance="defib-west-0",cluster="edge",state="outage"}'
            value: 1

  - name: a shard that goes down alerts until it returns, while the other is up
    interval: 1m
    input_series:
      - { series: 'defib:expected_instance{namespace="ops",instance="defib-east-0"}', values: '1x90' }
      - { series: 'defib:expected_instance{namespace="ops",instance="defib-west-0"}', values: '1x90' }
      - { series: 'defib_heartbeat_timestamp_seconds{namespace="ops",instance="defib-east-0"}', values: '0+60x90' }
      - { series: 'defib_heartbeat_timestamp_seconds{namespace="ops",instance="defib-west-0"}', values: '0+60x5 _x69 4500+60x15' }
    alert_rule_test:
      - { alertname: DefibDoesNotWatch, eval_time: 5m, exp_alerts: [] }
      - alertname: DefibDoesNotWatch
        eval_time: 8m
        exp_alerts: &west-is-down
          - exp_labels: { severity: critical, namespace: ops, instance: defib-west-0 }
            exp_annotations:
              summary: defib (defib-west-0) is down or stalled, so its control planes are not monitored
              description: Run `kubectl -n ops describe pod defib-west-0`.
      - { alertname: DefibDoesNotWatch, eval_time: 70m, exp_alerts: *west-is-down }
      - { alertname: DefibDoesNotWatch, eval_time: 76m, exp_alerts: [] }

  - name: a shard that never started, while the other is up
    interval: 15s
    input_series:
      - { series: 'defib:expected_instance{namespace="ops",instance="defib-east-0"}', values: '1x20' }
      - { series: 'defib:expected_instance{namespace="ops",instance="defib-west-0"}', values: '1x20' }
      - { series: 'defib_heartbeat_timestamp_seconds{namespace="ops",instance="defib-east-0"}', values: '0+15x20' }
    alert_rule_test:
      - { alertname: DefibDoesNotWatch, eval_time: 2m, exp_alerts: *west-is-down }

  - name: the only shard never started, which is one alert
    interval: 15s
    input_series:
      - { series: 'defib:expected_instance{namespace="ops",instance="defib-west-0"}', values: '1x20' }
    alert_rule_test:
      - { alertname: DefibDoesNotWatch, eval_time: 2m, exp_alerts: *west-is-down }

  - name: a rehearsal alerts nobody
    interval: 15s
    input_series:
      - { series: 'defib_model{instance="a"}', values: '1x80' }
      - { series: 'defib_heartbeat_timestamp_seconds{instance="a"}', values: '7x80' }
      - { series: 'defib_cluster_state{instance="a",cluster="model",state="outage"}', values: '1x80' }
      - { series: 'defib_incident{instance="a",cluster="model",root="vip-lost"}', values: '_x8 1x80' }
      - { series: 'defib_runs_total{instance="a",cluster="model",state="failed"}', values: '0x16 1x80' }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 10m, exp_samples: [] }
