# Reference for every key in defib.yaml. A test loads this file with defib's own parser.
#
# A minimal configuration needs only `clusters` with a `name`, `nodes` and one credential. Generate one with
# `defib init` (see docs/setup.md), and copy any other sections you need from this file.
#
# Optional keys show their default value unless the comment says "Example". Relative paths are resolved from this
# file's directory. Durations are written as 30s, 5m, 6h or 7d. Run `defib reload` to apply changes.
#
# The systemd service reads /etc/defib/defib.yaml. In that file, the paths that defib writes to (`journal`,
# `snapshots.folder` and `lifeline.kubeconfig.file`) are resolved from /var/lib/defib. Key and secret files only need
# to be readable by root.

# What defib may do. `observe` only reports, `ask` proposes actions and waits for approval, and `act` runs the
# playbooks in `arm` automatically.
mode: observe

# The journal directory. It must be owned by the defib user, who also needs write access to its parent directory.
journal: journal

# The address for the dashboard, /metrics, /healthz and /readyz. Must be a loopback address.
listen: 127.0.0.1:9870

# Example: serve /metrics, /healthz and /readyz (but not the dashboard) to a remote Prometheus. Default: disabled.
# The short form `metrics-listen: 192.0.2.10:9871` also works, but then anyone who can reach the address can read your
# cluster names and findings.
metrics-listen:
  # The local address and port to listen on. Use 0.0.0.0 for all interfaces.
  address: 192.0.2.10:9871
  # The TLS certificate and its `key` (PEM). Default: no TLS.
  certificate: pki/metrics.crt
  key: pki/metrics.key
  # A file with a token on its first line. Prometheus must send the token as `Authorization: Bearer`. Default: no
  # authentication.
  token-file: secrets/metrics-token

# The level of detail in /metrics. `full` adds probe histograms and series for every rate limit and every block, about
# ten times as many series in total.
metrics: compact

# Example: additional host names (without a port) under which a reverse proxy serves the dashboard. Default: none.
# `localhost` and loopback addresses always work, including through `ssh -L`.
names: [ops.example]

# Example: an existing directory of custom playbooks. A custom playbook replaces a built-in playbook of the same name.
# Default: built-in playbooks only.
playbooks: playbooks

# Example: an existing directory of your own known log messages and runbook links. Default: none.
advice: advice

# Example: up to 16 connectivity test addresses (with ports) outside the clusters. If these addresses and all clusters
# are unreachable, defib assumes that it has lost network connectivity and takes no action. "Connection refused" counts
# as reachable. Default: none.
canaries: ["192.0.2.254:53"]

# Rate limits for node reboots, across all playbooks. `per-node` applies to each node and `per-fleet` to all clusters
# combined.
disruptive:
  per-node: 3 per 24h
  per-fleet: 6 per 1h

# Example: overrides for the thresholds and delays of findings in all clusters. See docs/reference/findings.md for the
# full list. Default: none.
thresholds:
  etcd-slow-disk: { fsync-from: 50ms, opens-after: 2m }

# Example: up to 16 receivers for notifications about outages and defib's actions. Test them with `defib notify test`.
# Default: none.
notify:
  # `name` is a name of your choice. `to` is the receiver type: ntfy, slack, discord, teams, telegram, pagerduty,
  # webhook, alertmanager, heartbeat or command. See docs/notifications.md for each type.
  - name: phone
    to: ntfy
    # A file with the receiver's URL on its first line, such as https://ntfy.sh/TOPIC. Inline URLs are not allowed.
    # Required for all types except command.
    url-file: secrets/ntfy-url
    # A file with a token on its first line, sent as `Authorization: Bearer`. Default: no token.
    token-file: secrets/ntfy-token
    # Quiet hours, during which notifications are silent unless there is an outage or an operator must act. Supported
    # for ntfy, discord, telegram, webhook and command. Default: none.
    quiet: { from: 22:00, to: 07:00, offset: "+01:00" }
    # Also send silent warnings about risks with a deadline, such as an expiring certificate.
    warnings: "on"
    # A file with the URL of a second topic, which the Acknowledge button publishes to (ntfy only). Default: no
    # button.
    seen-url-file: secrets/ntfy-seen-url
    # Up to three operators, who each get their own button. Default: a single unnamed button.
    people: [Kim, Ann]
  - { name: ops, to: slack, url-file: secrets/slack-url }
  # The URL is https://api.telegram.org/botTOKEN. `chat` is the chat ID.
  - { name: group, to: telegram, url-file: secrets/telegram-url, chat: "-1001234567890" }
  # The URL is https://events.pagerduty.com/v2/enqueue. The token is the integration key.
  - { name: on-call, to: pagerduty, url-file: secrets/pagerduty-url, token-file: secrets/pagerduty-key }
  - name: mail
    to: command
    # The executable and its arguments, run without a shell.
    command: [/usr/sbin/sendmail, -i, ops@example.org]
    # The format in which the command receives the notification: text, json or mail. Default: text.
    input: mail
  - name: bot
    to: webhook
    # A systemd credential, provided by `LoadCredential=webhook-url:/etc/defib/webhook-url` in the unit.
    url-file: $CREDENTIALS_DIRECTORY/webhook-url
    # A file whose first line is the secret for signing webhook payloads. Default: unsigned.
    secret-file: secrets/webhook-secret
    # The CA certificate for verifying the receiver (PEM). Default: the system trust store.
    ca: pki/bot-ca.crt
    # Whether to connect directly if the proxy in HTTPS_PROXY fails, as `direct` or `none`. Default: direct.
    proxy-fallback: none
  # The ping URL of a check at healthchecks.io or a similar service, which alerts you when defib itself is down.
  - { name: alive, to: heartbeat, url-file: secrets/heartbeat-url }

# Example: receive logs from Talos nodes. `defib audit` prints the required machine configuration patch, and
# `defib logs` shows the logs. Default: disabled.
logs:
  # The local address and port to listen on (TCP and UDP).
  listen: 192.0.2.10:6050
  # The maximum disk space for the logs of all nodes, in MiB (1 to 4096).
  mebibytes: 64

# Example: the hypervisors that run the nodes' VMs, keyed by a name of your choice. Default: none. See docs/proxmox.md
# for setup. `defib credentials proxmox` prints the commands that create the API tokens.
hypervisors:
  rack1:
    # A Proxmox VE cluster or standalone host.
    proxmox:
      # The URLs of 1 to 16 Proxmox hosts. Any host can serve requests for the whole Proxmox cluster, so list at least
      # two for failover. The default port is 8006.
      endpoints: [https://pve1.example:8006, https://192.0.2.12:8006]
      # The API token for monitoring. `token-id` is USER@REALM!NAME, and `token-secret-file` is a file with the secret
      # on its first line. Inline secrets are not allowed.
      token-id: defib@pve!watch
      token-secret-file: secrets/pve-watch
      # The CA certificate for the Proxmox hosts (PEM), found at /etc/pve/pve-root-ca.pem on any host.
      ca-file: pki/pve-root-ca.pem
      # The API token for actions on VMs. Default: none, so defib only monitors VMs.
      act:
        token-id: defib@pve!act
        token-secret-file: secrets/pve-act
  homelab:
    proxmox:
      endpoints: [https://192.0.2.20]
      token-id: defib@pve!watch
      token-secret-file: secrets/homelab
      # The SHA-256 fingerprint of each host's certificate, as an alternative to `ca-file`. Update it when the
      # certificate is renewed.
      fingerprints:
        - "AB:CD:EF:01:23:45:67:89:AB:CD:EF:01:23:45:67:89:AB:CD:EF:01:23:45:67:89:AB:CD:EF:01:23:45:67:89"

# Required: the clusters to monitor. Names must be unique.
clusters:
  # Required: a name of your choice, using a-z, 0-9, '.' and '-'.
  - name: prod

    # Example: the contact for outages (`owner`) and a link to your runbook (`runbook`). Both are shown on every
    # outage screen and notification. Default: none.
    owner: "Platform team, +49 30 23125 000"
    runbook: https://wiki.example/prod-is-down

    # Example: the Kubernetes distribution (talos, kubeadm, k3s, rke2, k0s or other), which selects the suggested
    # commands. Default: talos with a Talos credential, otherwise what the API server's version shows, or kubeadm.
    distribution: talos

    # Where the API servers store their data: etcd, sql (SQLite, kine or dqlite) or unmonitored (an etcd that defib
    # cannot reach). With the last two, defib does not probe etcd.
    datastore: etcd

    # How etcd runs on kubeadm: static-pod, or service (etcd.service, as with kubespray). Default: static-pod, unless
    # most nodes report that service over SSH. Other distributions ignore static-pod and reject service.
    etcd-deployment: static-pod

    # Required: the control plane nodes (1 to 9). Do not list worker nodes.
    nodes:
      # `name` is the node's host name. `address` is the node's own IP address, not the VIP. `vm` is the VM ID, which
      # is only needed if defib cannot find the VM by the node's UUID.
      - { name: cp1, address: 192.0.2.1 }
      - { name: cp2, address: 192.0.2.2 }
      - { name: cp3, address: 192.0.2.3, vm: 103 }

    # Example: the entry in `hypervisors` that runs these nodes. Default: none, so defib does not monitor the hosts.
    hypervisor: rack1

    # Example: the control plane endpoint (a VIP, load balancer or DNS name). If you omit the port, defib uses the
    # port in kubeadm's `cluster-info`, or 6443. Default: none.
    vip: 192.0.2.100:6443

    # Example: the component that provides `vip` (talos, kube-vip, keepalived or load-balancer). Default: detected
    # automatically.
    vip-provider: talos

    # The ports that each node listens on.
    ports:
      # kube-apiserver
      apiserver: 6443
      # etcd client port
      etcd: 2379
      # Talos API
      talos: 50000

    # Example: the credential for the Talos API, which defib needs to inspect nodes and run actions. Default: none, so
    # defib only observes.
    talos:
      # A talosconfig created with `talosctl config new`. Use the role os:reader to observe or os:operator to run
      # actions.
      talosconfig: talosconfig
      # The talosconfig context. Default: the current context.
      context: prod

    # Example: a client certificate for the API servers (PEM files). Default: none, so defib does not query the API
    # servers. `defib credentials issue` creates a certificate that can only read health and metrics. The next cluster
    # uses a kubeconfig instead.
    kubernetes:
      # The CA certificate for verifying the API servers.
      ca: pki/kubernetes-ca.crt
      # defib's client certificate and its `key`.
      certificate: pki/kubernetes.crt
      key: pki/kubernetes.key

    # Example: a client certificate for etcd, with the same three keys. Default: none, so defib queries etcd through
    # Talos. In that case it cannot act while quorum is lost, or measure disk latency.
    etcd: { ca: pki/etcd-ca.crt, certificate: pki/etcd.crt, key: pki/etcd.key }

    # The etcd metrics endpoint, as `https://:PORT` (uses the certificate above), `http://:PORT` or `off`. defib
    # inserts each node's address before the port. Default: https on the etcd port if `etcd` is set, otherwise off.
    etcd-metrics: https://:2379

    # Example: the playbooks that are allowed to run in this cluster. Only for playbooks that were tested on real
    # components (see `defib playbook list`), or `recommended`. Default: none.
    arm: [restart-kubelet]

    # Example: the playbooks that are allowed to run although they were tested only in simulation. List custom
    # playbooks here. Default: none.
    arm-unproven: [reboot-runtime]

    # Example: up to 16 weekly maintenance windows, during which defib must not act. Default: none.
    maintenance:
      - # The days on which the window starts: mon, tue, wed, thu, fri, sat, sun.
        days: [sat, sun]
        # The start and end (`to`) times as HH:MM. If the end is earlier than the start, the window ends on the next
        # day.
        from: 22:00
        to: 04:30
        # A time zone, or a fixed UTC offset such as "+01:00" (no daylight saving time). Default: UTC.
        offset: Europe/Berlin
        # The actions to block, either `everything` or `disruptive` (reboots only).
        hold: everything

    # Example: the weekly window in which the playbook `defragment` may start. Default: none.
    defragment-window: { days: [sun], from: 03:00, to: 05:00, offset: Europe/Berlin }

    # Example: scheduled etcd backups, each checked before it is stored. Requires `etcd` or `talos`. Default: disabled.
    snapshots:
      # The interval between snapshots, from 1m to 30 days.
      every: 6h
      # The number of snapshots to keep (1 to 1000). Default: 14.
      keep: 14
      # The snapshot directory, which defib creates if needed.
      folder: snapshots
      # Example: the age public keys that can decrypt the backups, from `age-keygen`. Default: no encryption.
      encrypt-to: [age1...]
      # Example: a Talos credential with the role os:etcd:backup. Default: the cluster's `etcd`, or else its `talos`.
      talos: { talosconfig: backup.talosconfig }
      # Example: an S3-compatible bucket that receives a copy of each backup. Default: none.
      s3:
        # The URL of the service, its `region` (default: us-east-1), and its `ca` (default: the system's CAs).
        endpoint: https://s3.example.org
        region: us-east-1
        ca: pki/s3-ca.crt
        # The bucket, which must exist, and the directory in it (`prefix`, default: none).
        bucket: backups
        prefix: etcd
        # Where the bucket's name goes in a URL, `path` or `virtual-host`. Default: path.
        url-style: path
        # The access key. The first line of `secret-key-file` is its secret.
        access-key-id: defib
        secret-key-file: s3-secret
        # Without `encrypt-to`, defib uploads nothing unless this is `allow`. Default: refuse.
        unencrypted: refuse
        # The number of backups to keep in the bucket, or `all`. Default: as in the directory.
        keep: 60

    # Example: the API fallback, which provides access to the API servers when the VIP is down. Set `listen`,
    # `kubeconfig` or both. Default: disabled.
    lifeline:
      # The local address from which defib forwards connections to a ready API server.
      listen: 127.0.0.1:16443
      # The maximum number of concurrent connections (1 to 8192).
      connections: 256
      # A kubeconfig for operators, which defib keeps up to date.
      kubeconfig:
        # The path of the kubeconfig that defib writes.
        file: prod.kubeconfig
        # An existing kubeconfig to copy the user from. defib does not modify this file.
        from: admin.kubeconfig
        # The context in that kubeconfig. Default: the current context.
        context: admin@prod
        # The server name for verifying the API servers' certificates. Default: the name that `from` uses, otherwise
        # the VIP.
        tls-server-name: prod.example

    # Example: thresholds for this cluster only. They take precedence over the top-level `thresholds`.
    thresholds:
      etcd-slow-disk: { fsync-from: 50ms }

  - name: edge
    nodes: [{ name: edge1, address: 192.0.2.11 }]
    hypervisor: homelab
    distribution: kubeadm
    # Example: access to kubeadm, k3s and RKE2 nodes, written by `defib node install`. Default: none.
    ssh:
      # The host keys of the nodes. defib accepts no other host key.
      known-hosts: ssh/edge-known-hosts
      # The private key for read-only requests.
      reader-key: ssh/edge-reader
      # The private key for repairs. Default: none, so defib cannot change the nodes.
      operator-key: ssh/edge-operator
      # An OpenSSH client configuration, for example with ProxyJump. Default: none.
      config: ssh/config
      # The SSH port of the nodes.
      port: 22
    kubernetes:
      # A kubeconfig with a client certificate, as an alternative to PEM files. Tokens and exec plugins are not
      # supported.
      kubeconfig: edge.kubeconfig
      # The kubeconfig context. Default: the current context.
      context: admin@edge
    # Example: for clusters managed by Cluster API. defib does not act on a Machine that is paused, being remediated
    # or about to be replaced. Default: none.
    cluster-api:
      # A kubeconfig for the management cluster with a client certificate, and the `context` to use.
      kubeconfig: management.kubeconfig
      context: defib@management
      # The `namespace` and `name` of the Cluster object. Default: `default` and this cluster's name.
      namespace: clusters
      name: edge

  - name: staging
    distribution: kubeadm
    nodes:
      # Example: external etcd. `roles` lists the servers that a node runs. Default: both.
      - { name: api1, address: 192.0.2.21, roles: [apiserver] }
      - name: etcd1
        address: 192.0.2.31
        roles: [etcd]
        # Example: the fence agent that reads and switches the node's power. See docs/repairs.md. Default: none.
        fence:
          # The program, and the `options` that it reads from standard input.
          agent: fence_ipmilan
          options: { ip: 192.0.2.51, lanplus: 1, username: defib }
          # Secret parameters, each with a file that has the value on its first line.
          secret-files: { password: secrets/etcd1-bmc }
          # How long the agent may take to report the power state, up to 2m. Default: 30s.
          timeout: 30s
