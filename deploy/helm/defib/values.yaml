# See docs/sharding.md, and deploy/helm/example-values.yaml for an example.

# Required: the image that `make dist` builds, as REGISTRY/defib:TAG.
image: ""
imagePullSecrets: []

# Required: the shards, by name. Each is one defib process with its own journal, and has these keys:
#
#   clusters  required: the `clusters` of its defib.yaml
#   config    keys that replace those of `config` below
#   secrets   Secrets in addition to `secrets` below
#
# A shard may also replace `resources`, `nodeSelector`, `tolerations` and `affinity`.
shards: {}

# The other top-level keys of every shard's defib.yaml, such as `mode` and `notify`. The chart sets `journal` and
# `metrics-listen`.
config: {}

# Existing Secrets with credentials, for every shard. Each of their keys becomes a file next to defib.yaml.
secrets: []

# The clusters that are being moved to another shard. The chart omits their `arm` and `arm-unproven`.
moving: []

# The journal volume of each shard. It requires a CSI driver. Kubernetes rejects changes after the installation.
storage:
  size: 2Gi
  # Default: the default storage class.
  className: ""

# There is no CPU limit, because throttling delays the probes.
resources:
  requests: { cpu: 250m, memory: 192Mi }
  limits: { memory: 512Mi }

nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

# The address that serves /metrics and /healthz on port 9871. Use "[::]" if pods have IPv6 addresses.
metricsAddress: 0.0.0.0

# These two require the Prometheus Operator. Set `labels` to what your Prometheus selects.
serviceMonitor:
  enabled: true
  interval: 15s
  labels: {}
prometheusRule:
  enabled: true
  labels: {}

# A ConfigMap with the dashboard. Set `labels` to what your Grafana sidecar selects.
grafanaDashboard:
  enabled: true
  labels: { grafana_dashboard: "1" }
