# Every key of defib.yaml, explained. A test reads this file with defib's own reader.
#
# You need only `clusters` with a `name` and `nodes`, and one credential: docs/configuration.md shows a short file, and
# `defib init --talosconfig FILE` writes one. Copy from here what you want to add. The values of optional keys are the defaults, unless the
# comment says *example*. Relative paths start at this file's folder. Durations look like 30s, 5m, 6h, 7d. After a change, run `defib reload`.
#
# As a service, defib reads /etc/defib/defib.yaml. There the paths of what defib writes start at /var/lib/defib: `journal`, `folder` of
# `snapshots`, and `file` of `lifeline`. Only root needs to be able to read files with keys and secrets.

# What defib may do: `observe` only reports; `ask` proposes an action, and you approve it; `act` runs the playbooks in `arm` by itself.
mode: observe

# The folder of the journal. Only defib's user may own it, and defib must be able to write to the folder above it.
journal: journal

# Where the dashboard, /metrics, /healthz and /readyz are served. Only a loopback address is allowed.
listen: 127.0.0.1:9870

# Example: /metrics, /healthz and /readyz for a Prometheus on another host. The dashboard is not served there. Default: none.
# An address alone is enough: `metrics-listen: 192.0.2.10:9871`. Then everybody who reaches it can read the names and findings of your clusters.
metrics-listen:
  # An address of this host with a port, or 0.0.0.0 for all its addresses.
  address: 192.0.2.10:9871
  # A certificate for TLS, and its `key`, as PEM files. Default: no TLS.
  certificate: pki/metrics.crt
  key: pki/metrics.key
  # A file whose first line is a token. Prometheus must send it as `Authorization: Bearer`. Default: no token.
  token-file: secrets/metrics-token

# How many series /metrics has. `full` adds histograms of the probes, every limit and every block: about ten times as much.
metrics: compact

# Example: further host names, without a port, under which a proxy reaches the dashboard. Default: none; `localhost` and loopback
# addresses always work, also through `ssh -L`.
names: [ops.example]

# Example: a folder with your own playbooks. The folder must exist. A playbook with the name of a built-in one
# replaces it. Default: only the built-in ones.
playbooks: playbooks

# Example: network check addresses: up to 16 addresses outside the clusters, with a port. If none of them and no cluster answers, defib's
# own network is broken, and defib does nothing. A refused connection counts as an answer. Default: none.
canaries: ["192.0.2.254:53"]

# How often machines may be rebooted, by all playbooks together: `per-node` on one node, `per-fleet` in all clusters together.
disruptive:
  per-node: 3 per 24h
  per-fleet: 6 per 1h

# Example: changed thresholds and delays of findings, for all clusters. docs/reference/findings.md lists them all. Default: none.
thresholds:
  etcd-slow-disk: { fsync-from: 50ms, opens-after: 2m }

# Example: who is told of an outage, and of what defib does about it: up to 16 receivers. `defib notify test` tries them. Default: none.
notify:
  # `name` is a name of your choice. `to` is what the receiver understands: ntfy, slack, discord, teams, telegram, pagerduty,
  # webhook, alertmanager, heartbeat or command. docs/notifications.md explains each.
  - name: phone
    to: ntfy
    # Required, except for a command: a file whose first line is the address, such as https://ntfy.sh/TOPIC. The address itself never stands in this file.
    url-file: secrets/ntfy-url
    # A file whose first line is a token. defib sends it as `Authorization: Bearer`. Default: no token.
    token-file: secrets/ntfy-token
    # When only an outage, and what needs you, makes a sound. For ntfy, discord, telegram, webhook and command. Default: never.
    quiet: { from: 22:00, to: 07:00, offset: "+01:00" }
    # For ntfy: a file with the address of a second topic. The button "I have seen it" writes there. Default: no button.
    seen-url-file: secrets/ntfy-seen-url
    # Up to three names, which get a button each. Default: one button without a name.
    people: [Kim, Ann]
  - { name: ops, to: slack, url-file: secrets/slack-url }
  # The address is https://api.telegram.org/botTOKEN. `chat` is the chat's id.
  - { name: group, to: telegram, url-file: secrets/telegram-url, chat: "-1001234567890" }
  # The address is https://events.pagerduty.com/v2/enqueue, and the token is the integration key.
  - { name: on-call, to: pagerduty, url-file: secrets/pagerduty-url, token-file: secrets/pagerduty-key }
  - name: mail
    to: command
    # The program and its arguments. No shell reads them.
    command: [/usr/sbin/sendmail, -i, ops@example.org]
    # What the program reads: text, json or mail. Default: text.
    input: mail
  - name: bot
    to: webhook
    # A file that systemd hands over: `LoadCredential=webhook-url:/etc/defib/webhook-url` in the unit.
    url-file: $CREDENTIALS_DIRECTORY/webhook-url
    # A file whose first line is a secret. It signs what the webhook is sent. Default: not signed.
    secret-file: secrets/webhook-secret
    # The authority of the receiver's certificate, as PEM. Default: the authorities that this host trusts.
    ca: pki/bot-ca.crt
  # The address of a check at healthchecks.io, or of a program like it. It tells you when defib itself is gone.
  - { name: alive, to: heartbeat, url-file: secrets/heartbeat-url }

# Example: where Talos machines send their logs. `defib audit` prints the patch for them, and `defib logs` shows the lines. Default: none.
logs:
  # An address of this host, with a port for TCP and UDP.
  listen: 192.0.2.10:6050
  # How much of the disk the lines of all machines may take, 1 to 4096.
  mebibytes: 64

# Example: what your nodes' virtual machines run on, each with a name of your choice. Default: none. docs/proxmox.md explains the steps, and
# `defib credentials proxmox` prints the commands that make the tokens.
hypervisors:
  rack1:
    # A Proxmox VE cluster, or a host that stands alone.
    proxmox:
      # The addresses of its hosts, 1 to 16. Any one answers for all, so name two or more. The port is 8006 if you leave it out.
      endpoints: [https://pve1.example:8006, https://192.0.2.12:8006]
      # The API token with which defib watches: `token-id` is USER@REALM!NAME. The first line of the file `token-secret-file` is its secret. The
      # secret itself never stands in this file.
      token-id: defib@pve!watch
      token-secret-file: secrets/pve-watch
      # The CA of the hosts' certificates, as PEM: /etc/pve/pve-root-ca.pem of any host.
      ca-file: pki/pve-root-ca.pem
      # The API token with which defib acts on VMs. Default: none, so defib only watches there.
      act:
        token-id: defib@pve!act
        token-secret-file: secrets/pve-act
  homelab:
    proxmox:
      endpoints: [https://192.0.2.20]
      token-id: defib@pve!watch
      token-secret-file: secrets/homelab
      # Instead of `ca-file`: the SHA-256 fingerprint of each host's certificate. A new certificate has another one.
      fingerprints:
        - "AB:CD:EF:01:23:45:67:89:AB:CD:EF:01:23:45:67:89:AB:CD:EF:01:23:45:67:89:AB:CD:EF:01:23:45:67:89"

# Required: the clusters to watch, each with another name.
clusters:
  # Required: a name of your choice: a-z, 0-9, '.' and '-'.
  - name: prod

    # Example: whom to call when it fails (`owner`), and where your own instructions are (`runbook`). Every screen and message about an
    # outage shows them. Default: none.
    owner: "Platform team, +49 30 23125 000"
    runbook: https://wiki.example/prod-is-down

    # Required: the control-plane nodes, 1 to 9. No workers.
    nodes:
      # `name` is the machine's host name. `address` is its own address, never the VIP. `vm` is the id of its virtual machine: you need it only
      # if defib cannot find the VM by the machine's UUID.
      - { name: cp1, address: 192.0.2.1 }
      - { name: cp2, address: 192.0.2.2 }
      - { name: cp3, address: 192.0.2.3, vm: 103 }

    # Example: what these nodes run on, by its name under `hypervisors`. Default: none, so defib sees nothing of the hosts.
    hypervisor: rack1

    # Example: the control plane endpoint: a floating address, a load balancer or a DNS name. Without a port, defib uses
    # the port in kubeadm's `cluster-info`, or 6443. Default: there is none.
    vip: 192.0.2.100:6443

    # Example: what provides `vip`: talos, kube-vip, keepalived or load-balancer. Default: defib detects it.
    vip-provider: talos

    # The ports on every node.
    ports:
      # kube-apiserver
      apiserver: 6443
      # etcd's clients
      etcd: 2379
      # Talos's API
      talos: 50000

    # Example: Talos's API. defib needs it to see inside the machines and to act. Default: none, so defib only observes.
    talos:
      # A file that `talosctl config new` wrote, with the role os:reader to observe or os:operator to act.
      talosconfig: talosconfig
      # The context in that file. Default: its current one.
      context: prod

    # Example: a client certificate for the API servers, as PEM files. Default: defib does not ask the API servers.
    # `defib credentials issue` makes one that may only read health and metrics. The next cluster shows the other way.
    kubernetes:
      # The CA that signed the API servers' certificates.
      ca: pki/kubernetes-ca.crt
      # defib's certificate, and its `key`.
      certificate: pki/kubernetes.crt
      key: pki/kubernetes.key

    # Example: a client certificate for etcd, with the same three keys. Default: defib asks Talos about etcd. Then it
    # cannot act while quorum is lost, sees no disk latency and takes no snapshots.
    etcd: { ca: pki/etcd-ca.crt, certificate: pki/etcd.crt, key: pki/etcd.key }

    # Where etcd serves its metrics: `https://:PORT` with the certificate above, `http://:PORT`, or `off`. defib puts each node's address
    # before the port.
    # Default: https on etcd's port if there is a certificate, else off.
    etcd-metrics: https://:2379

    # Example: playbooks that may run here, of those that were tested on real components. Default: none.
    # `defib playbook list` shows which those are.
    arm: [restart-kubelet]

    # Example: playbooks that may run although they were tested only in simulation. Put your own here. Default: none.
    arm-unproven: [start-kubelet]

    # Example: times when defib must not act (not the times when it may), up to 16 a week. Default: none.
    maintenance:
      - # The days on which this time begins: mon, tue, wed, thu, fri, sat, sun.
        days: [sat, sun]
        # When it begins, and when it ends (`to`), as HH:MM. An end before the beginning is on the next day.
        from: 22:00
        to: 04:30
        # The time zone of these times, or a fixed distance from UTC such as "+01:00", which has no daylight saving. Default: UTC.
        offset: Europe/Berlin
        # What defib must not do: `everything`, or only what is `disruptive` (reboots).
        hold: everything

    # Example: copies of etcd's data on this host, checked against etcd's own hash. Needs `etcd` above. Default: none.
    snapshots:
      # The time from one snapshot to the next: 1m to 30 days.
      every: 6h
      # How many are kept, 1 to 1000. Default: 14.
      keep: 14
      # Where they are kept. defib makes the folder.
      folder: snapshots

    # Example: an API fallback: a way to the API servers that works while the VIP is dead. Default: none. You can leave out `listen` or
    # `kubeconfig`.
    lifeline:
      # defib forwards connections from here to a ready API server.
      listen: 127.0.0.1:16443
      # How many connections at once, 1 to 8192.
      connections: 256
      # A kubeconfig for people, which defib keeps up to date.
      kubeconfig:
        # The file that defib writes.
        file: prod.kubeconfig
        # A kubeconfig of yours: defib copies its user, and does not change it.
        from: admin.kubeconfig
        # The context in that kubeconfig. Default: its current one.
        context: admin@prod
        # The name that the API servers' certificates must have. Default: the one that `from` uses, else the VIP.
        tls-server-name: prod.example

    # Example: thresholds of this cluster only. They override those above.
    thresholds:
      etcd-slow-disk: { fsync-from: 50ms }

  - name: edge
    nodes: [{ name: edge1, address: 192.0.2.11 }]
    hypervisor: homelab
    talos: { talosconfig: talosconfig, context: edge }
    kubernetes:
      # Instead of the PEM files: a kubeconfig whose user has a client certificate. Tokens and login programs are refused.
      kubeconfig: edge.kubeconfig
      # The context in that kubeconfig. Default: its current one.
      context: admin@edge
    # Example: if Cluster API manages this cluster. defib does not touch a machine that is paused, remediated or soon replaced. Default: none.
    cluster-api:
      # A kubeconfig of the management cluster, whose user has a client certificate, and the `context` in it.
      kubeconfig: management.kubeconfig
      context: defib@management
      # The `namespace` and the `name` of the object Cluster. Default: `default`, and this cluster's name.
      namespace: clusters
      name: edge
