//! Every key of `defib.yaml`: its name, its possible values, and its meaning.
//!
//! The parser takes the key names from here, and the JSON schema takes everything. The tables in
//! `docs/configuration.md` are generated from the schema, so all three agree.

use defib_engine::interface::settings::Datastore;
use defib_engine::platform::Platform;

use super::{
    api_fallback, cluster, hypervisors, log_receiver, maintenance_windows, metrics, notify, parse,
    recommended_playbooks, snapshots, topology, vip,
};

/// The specification of one key in a map.
pub(super) struct ConfigKeySpec {
    pub(super) name: &'static str,
    pub(super) is_required: bool,
    pub(super) value_type: ConfigValueType,
    /// The description that editors and the manual show, as Markdown. It ends with the default: `Default: X`.
    pub(super) description: &'static str,
}

/// The possible values of a key.
pub(super) enum ConfigValueType {
    /// Any text.
    Text,
    /// 1 to 63 characters from a-z, 0-9, `.` and `-`.
    Name,
    /// Text that matches this regular expression.
    Regex(&'static str),
    /// One of these keywords.
    Keyword(fn() -> Vec<&'static str>),
    Duration,
    /// A count per duration.
    RateLimit,
    /// A number in this inclusive range.
    NumberInRange(usize, usize),
    Map(&'static [ConfigKeySpec]),
    /// Maps with these keys, each under a name that the operator chooses, and their maximum count.
    NamedMaps(&'static [ConfigKeySpec], usize),
    /// The options of a fence agent, each with a text or a number.
    FenceOptions,
    /// A list's item type and maximum length.
    List(&'static ConfigValueType, usize),
    /// The findings, each with its thresholds.
    FindingThresholds,
    /// One of the two.
    Either(&'static ConfigValueType, &'static ConfigValueType),
}

use ConfigValueType::{
    Duration, Either, FenceOptions, FindingThresholds, Keyword, List, Map, Name, NamedMaps, NumberInRange, RateLimit,
    Regex, Text,
};

pub(super) fn key_names(keys: &[ConfigKeySpec]) -> Vec<&'static str> {
    keys.iter().map(|key| key.name).collect()
}

const fn optional(name: &'static str, value_type: ConfigValueType, description: &'static str) -> ConfigKeySpec {
    ConfigKeySpec { name, is_required: false, value_type, description }
}

const fn required(name: &'static str, value_type: ConfigValueType, description: &'static str) -> ConfigKeySpec {
    ConfigKeySpec { name, is_required: true, value_type, description }
}

/// An address with a port.
const SOCKET_ADDR: ConfigValueType = Regex(r"^(\[[0-9a-fA-F:.%]+\]|[0-9.]+):[0-9]+$");
/// `02:30`.
const TIME_OF_DAY: ConfigValueType = Regex("^[0-2][0-9]:[0-5][0-9]$");
const TIME_ZONE: ConfigValueType = Regex("^([A-Za-z][A-Za-z0-9/_+-]*|[+-][0-1][0-9]:[0-5][0-9])$");
const PORT: ConfigValueType = NumberInRange(1, 65_535);
const PROXMOX_TOKEN_ID: ConfigValueType = Regex("^[^!@ ]+@[^!@ ]+![^!@ ]+$");

pub(super) const TOP_LEVEL_KEYS: &[ConfigKeySpec] = &[
    optional(
        "mode",
        Keyword(|| parse::OPERATING_MODE_KEYWORDS.map(|(keyword, _)| keyword).to_vec()),
        "what defib may do. `observe` repairs nothing, `ask` proposes actions and waits for approval, and `act` runs \
         the allowed playbooks automatically. The names on screens, `monitor-only`, `approval` and `auto-repair`, \
         mean the same. Job checks run in every mode. Default: `observe`",
    ),
    optional("journal", Text, "the journal directory, for defib's exclusive use. Default: `journal`"),
    optional(
        "listen",
        SOCKET_ADDR,
        "the loopback address for the dashboard, `/metrics`, `/healthz` and `/readyz`. Default: `127.0.0.1:9870`",
    ),
    optional(
        "metrics-listen",
        Either(&SOCKET_ADDR, &Map(METRICS_LISTENER_KEYS)),
        "the address that a remote Prometheus scrapes, such as `192.0.2.10:9871`. Default: disabled",
    ),
    optional(
        "metrics",
        Keyword(|| metrics::METRICS_DETAIL_KEYWORDS.map(|(keyword, _)| keyword).to_vec()),
        "the level of detail. `full` adds probe histograms and series for every rate limit and every block. Default: \
         `compact`",
    ),
    optional(
        "names",
        List(&Text, parse::MAX_DASHBOARD_HOST_NAMES),
        "additional host names under which a reverse proxy serves the dashboard. Notifications link to the first name",
    ),
    optional(
        "playbooks",
        Text,
        "a directory of custom playbooks (`.yaml` or `.yml` files). A custom playbook replaces a built-in playbook \
         of the same name",
    ),
    optional("advice", Text, "a directory of your own known log messages and runbook links (`.yaml` or `.yml` files)"),
    optional(
        "canaries",
        List(&SOCKET_ADDR, parse::MAX_NETWORK_CHECK_ADDRESSES),
        "connectivity test addresses (with ports) outside the clusters. If these addresses and all clusters are \
         unreachable, defib assumes that it has lost network connectivity",
    ),
    optional(
        "thresholds",
        FindingThresholds,
        "overrides for the thresholds and delays of findings in all clusters, such as `{ etcd-slow-disk: { \
         fsync-from: 50ms } }`",
    ),
    optional("disruptive", Map(DISRUPTION_LIMIT_KEYS), "rate limits for node reboots, across all playbooks"),
    optional(
        "notify",
        List(&Map(NOTIFICATION_RECEIVER_KEYS), notify::MAX_RECEIVERS),
        "the receivers for outage notifications and for defib's heartbeat",
    ),
    optional("logs", Map(LOG_RECEIVER_KEYS), "the receiver for logs that Talos nodes send. Default: disabled"),
    optional(
        "hypervisors",
        NamedMaps(HYPERVISOR_KEYS, hypervisors::MAX_HYPERVISORS),
        "the hypervisors that run the nodes' VMs, keyed by a name of your choice",
    ),
    required("clusters", List(&Map(CLUSTER_KEYS), parse::MAX_CLUSTERS), "the clusters to monitor"),
];

pub(super) const HYPERVISOR_KEYS: &[ConfigKeySpec] =
    &[required("proxmox", Map(PROXMOX_KEYS), "a Proxmox VE cluster or standalone host")];

pub(super) const PROXMOX_KEYS: &[ConfigKeySpec] = &[
    required(
        "endpoints",
        List(&Regex("^https://[^/@ ]+/?$"), hypervisors::MAX_PROXMOX_ENDPOINTS),
        "the URLs of the Proxmox hosts, such as `https://pve1.example:8006`. Any host can serve requests for the \
         whole Proxmox cluster",
    ),
    required("token-id", PROXMOX_TOKEN_ID, "the API token for monitoring, as `USER@REALM!NAME`"),
    required(
        "token-secret-file",
        Text,
        "the path of a file with the token secret on its first line. Inline secrets are not allowed",
    ),
    optional(
        "ca-file",
        Text,
        "the CA certificate for the Proxmox hosts (PEM), found at `/etc/pve/pve-root-ca.pem` on any host",
    ),
    optional(
        "fingerprints",
        List(&Regex("^[0-9A-Fa-f]{2}(:[0-9A-Fa-f]{2}){31}$"), hypervisors::MAX_TRUSTED_FINGERPRINTS),
        "the SHA-256 fingerprint of each host's certificate, as an alternative to `ca-file`",
    ),
    optional("act", Map(WRITE_TOKEN_KEYS), "the API token for actions on VMs. Without it, defib only monitors VMs"),
];

pub(super) const WRITE_TOKEN_KEYS: &[ConfigKeySpec] = &[
    required("token-id", PROXMOX_TOKEN_ID, "the API token, as `USER@REALM!NAME`"),
    required(
        "token-secret-file",
        Text,
        "the path of a file with the token secret on its first line. Inline secrets are not allowed",
    ),
];

pub(super) const METRICS_LISTENER_KEYS: &[ConfigKeySpec] = &[
    required("address", SOCKET_ADDR, "the local address and port to listen on"),
    optional("certificate", Text, "the TLS server certificate (PEM). Default: no TLS"),
    optional("key", Text, "the certificate's private key (PEM)"),
    optional(
        "token-file",
        Text,
        "the path of a file whose first line is the bearer token that scrapers must send. Default: no authentication",
    ),
];

pub(super) const LOG_RECEIVER_KEYS: &[ConfigKeySpec] = &[
    required("listen", SOCKET_ADDR, "the local address and port to listen on (TCP and UDP), such as `192.0.2.10:6050`"),
    optional(
        "mebibytes",
        NumberInRange(1, log_receiver::MAX_LOG_STORAGE_MIB),
        "the maximum disk space for the logs of all nodes, in MiB. Default: 64",
    ),
];

pub(super) const DISRUPTION_LIMIT_KEYS: &[ConfigKeySpec] = &[
    optional("per-node", RateLimit, "the limit for each node. Default: `3 per 24h`"),
    optional("per-fleet", RateLimit, "the limit across all clusters. Default: `6 per 1h`"),
];

pub(super) const NOTIFICATION_RECEIVER_KEYS: &[ConfigKeySpec] = &[
    required("name", Name, "a name of your choice"),
    required("to", Keyword(|| notify::RECEIVER_KINDS.map(|(keyword, _)| keyword).to_vec()), "the receiver type"),
    optional(
        "url-file",
        Text,
        "the path of a file with the receiver's URL on its first line. Inline URLs are not allowed. Required for all \
         types except `command`",
    ),
    optional(
        "token-file",
        Text,
        "the path of a file with a token on its first line, sent as `Authorization: Bearer`. Required for PagerDuty, \
         where it is the integration key",
    ),
    optional("secret-file", Text, "the path of a file whose first line is the secret for signing webhook payloads"),
    optional("ca", Text, "the CA certificate for verifying the receiver. Default: the system trust store"),
    optional(
        "proxy-fallback",
        Keyword(|| notify::PROXY_FALLBACKS.map(|(keyword, _)| keyword).to_vec()),
        "whether defib connects directly if the proxy in `HTTPS_PROXY` cannot connect to the receiver. Default: \
         `direct`",
    ),
    optional(
        "quiet",
        Map(QUIET_HOURS_KEYS),
        "quiet hours, during which notifications are silent unless there is an outage or an operator must act (ntfy, \
         Discord, Telegram, webhooks and commands)",
    ),
    optional(
        "warnings",
        Keyword(|| notify::WARNINGS_KEYWORDS.map(|(keyword, _)| keyword).to_vec()),
        "whether the receiver also gets silent warnings about risks with a deadline, such as an expiring certificate. \
         Default: `off`",
    ),
    optional(
        "seen-url-file",
        Text,
        "the path of a file with the URL of a second ntfy topic on its first line. The acknowledge button publishes \
         to this topic and defib subscribes to it (ntfy only)",
    ),
    optional(
        "people",
        List(&Text, notify::MAX_NTFY_BUTTONS),
        "the names of operators, who each get an acknowledge button. Requires `seen-url-file`. Default: a single \
         unnamed button",
    ),
    optional(
        "chat",
        Regex("^(-?[0-9]+|@[A-Za-z0-9_]+)$"),
        "the Telegram chat ID in quotes, or `\"@CHANNEL\"`. Required for Telegram",
    ),
    optional(
        "command",
        List(&Text, notify::MAX_COMMAND_ARGS),
        "the executable and its arguments, run without a shell. Required for type `command`",
    ),
    optional(
        "input",
        Keyword(|| notify::COMMAND_INPUT_FORMATS.map(|(keyword, _)| keyword).to_vec()),
        "the format in which a command receives the notification. Default: `text`",
    ),
];

pub(super) const QUIET_HOURS_KEYS: &[ConfigKeySpec] = &[
    required("from", TIME_OF_DAY, "the start time (HH:MM)"),
    required("to", TIME_OF_DAY, "the end time (HH:MM)"),
    optional(
        "offset",
        TIME_ZONE,
        "a time zone such as `Europe/Berlin`, or a fixed UTC offset such as `\"+01:00\"`. Default: UTC",
    ),
];

pub(super) const CLUSTER_KEYS: &[ConfigKeySpec] = &[
    required("name", Name, "the cluster's display name. Use a-z, 0-9, `.` and `-`, and start with a letter or digit"),
    optional("owner", Text, "the contact for outages, shown on every outage screen and notification"),
    optional("runbook", Text, "a link or reference to your outage runbook, shown with `owner`"),
    optional(
        "distribution",
        Keyword(|| Platform::ALL.map(Platform::keyword).to_vec()),
        "the Kubernetes distribution, which selects the suggested commands. Default: `talos` with a Talos credential, \
         otherwise detected from the API server's version, or else `kubeadm`",
    ),
    optional(
        "datastore",
        Keyword(|| Datastore::ALL.map(Datastore::keyword).to_vec()),
        "where the API servers store their data. Use `sql` for SQLite, kine and dqlite, and `unmonitored` for an \
         etcd that defib cannot reach. Both turn off the etcd probes and findings. Default: `etcd`, or `unmonitored` \
         for k0s",
    ),
    optional(
        "etcd-deployment",
        Keyword(|| topology::ETCD_DEPLOYMENT_KEYWORDS.map(|(keyword, _)| keyword).to_vec()),
        "how etcd runs on kubeadm, which selects the suggested commands. Use `service` for `etcd.service`, as with \
         kubespray. Default: `static-pod`, unless most nodes report that service over SSH",
    ),
    optional(
        "vip",
        Text,
        "the control plane endpoint from your kubeconfig (a VIP, load balancer or DNS name). The port defaults to \
         the one that kubeadm publishes, or 6443. Clusters can share an address if their ports differ",
    ),
    optional(
        "vip-provider",
        Keyword(|| vip::VIP_PROVIDER_KEYWORDS.map(|(keyword, _)| keyword).to_vec()),
        "the component that provides `vip`. With `load-balancer`, defib does not assume that a node holds the \
         address. Default: detected automatically",
    ),
    optional(
        "arm",
        Either(&Keyword(|| vec![recommended_playbooks::KEYWORD]), &List(&Name, cluster::MAX_ALLOWED_PLAYBOOKS)),
        "the playbooks that are allowed to run: `recommended`, or a list, which may include it. Only for playbooks \
         that were tested on real components",
    ),
    optional(
        "arm-unproven",
        List(&Name, cluster::MAX_ALLOWED_PLAYBOOKS),
        "the playbooks that are allowed to run although they were tested only in simulation. List custom playbooks \
         here",
    ),
    optional(
        "maintenance",
        List(&Map(MAINTENANCE_WINDOW_KEYS), maintenance_windows::MAX_MAINTENANCE_WINDOWS),
        "maintenance windows, during which defib must not act",
    ),
    optional(
        "defragment-window",
        Map(WEEKLY_WINDOW_KEYS),
        "the weekly window in which the playbook `defragment` may start. Default: none",
    ),
    optional(
        "ports",
        Map(NODE_PORTS_KEYS),
        "the ports that each node listens on. Nodes in two clusters can share an address if all three ports differ",
    ),
    required(
        "nodes",
        List(&Map(NODE_KEYS), cluster::MAX_CONTROL_PLANE_NODES),
        "the control plane nodes, including the machines of an external etcd. Do not list worker nodes",
    ),
    optional(
        "kubernetes",
        Map(KUBERNETES_CREDENTIAL_KEYS),
        "the credential for the API servers, either `ca`, `certificate` and `key`, or `kubeconfig`. Tokens and exec \
         plugins are not supported",
    ),
    optional("etcd", Map(PEM_CREDENTIAL_KEYS), "the credential for etcd. Without it, defib queries etcd through Talos"),
    optional(
        "etcd-metrics",
        Regex("^(off|https?://:[0-9]+/?)$"),
        "the etcd metrics endpoint on each node, such as `https://:2379`, `http://:2381` or `off`. Default: \
         `https` on the etcd port if `etcd` is set. defib follows the metrics to port 2383 on Talos 1.14 and later",
    ),
    optional("talos", Map(TALOS_CREDENTIAL_KEYS), "the credential for the Talos API. Repairs require `talos` or `ssh`"),
    optional("ssh", Map(SSH_KEYS), "access to kubeadm, k3s and RKE2 nodes, written by `defib node install`"),
    optional(
        "hypervisor",
        Name,
        "the name of the entry in `hypervisors` that runs the nodes' VMs. Without it, defib does not monitor the hosts",
    ),
    optional(
        "cluster-api",
        Map(CLUSTER_API_KEYS),
        "the Cluster API management cluster, where defib checks whether a Machine is paused, being remediated or \
         about to be replaced",
    ),
    optional("snapshots", Map(SNAPSHOT_SCHEDULE_KEYS), "scheduled etcd backups. Requires `etcd` or `talos`"),
    optional(
        "lifeline",
        Map(API_FALLBACK_KEYS),
        "the API fallback, which provides access to the API servers when the VIP is down. Requires `kubernetes`",
    ),
    optional(
        "thresholds",
        FindingThresholds,
        "overrides for the thresholds and delays of findings in this cluster. They take precedence over the \
         top-level `thresholds`",
    ),
];

pub(super) const MAINTENANCE_WINDOW_KEYS: &[ConfigKeySpec] = &[
    required(
        "days",
        List(&Keyword(|| maintenance_windows::WEEKDAY_NAMES.to_vec()), 7),
        "the days on which the window starts",
    ),
    required("from", TIME_OF_DAY, "the start time (HH:MM)"),
    required("to", TIME_OF_DAY, "the end time (HH:MM). If it is earlier than `from`, the window ends on the next day"),
    optional(
        "offset",
        TIME_ZONE,
        "a time zone such as `Europe/Berlin`, or a fixed UTC offset such as `\"+01:00\"`. Default: UTC",
    ),
    required(
        "hold",
        Keyword(|| maintenance_windows::BLOCKED_RISK_LEVEL_KEYWORDS.map(|(keyword, _)| keyword).to_vec()),
        "the actions to block, either `everything` or `disruptive` (reboots only)",
    ),
];

/// The keys of a maintenance window without `hold`.
pub(super) const WEEKLY_WINDOW_KEYS: &[ConfigKeySpec] = MAINTENANCE_WINDOW_KEYS.split_at(4).0;

pub(super) const NODE_PORTS_KEYS: &[ConfigKeySpec] = &[
    optional("apiserver", PORT, "the kube-apiserver port. Default: 6443"),
    optional("etcd", PORT, "the etcd client port. Default: 2379"),
    optional("talos", PORT, "the Talos API port. Default: 50000"),
];

pub(super) const NODE_KEYS: &[ConfigKeySpec] = &[
    required(
        "name",
        Name,
        "the node name, usually its host name. If the two differ, defib expects the host name that the node first \
         reported",
    ),
    required("address", Text, "the node's own IP address, not the VIP"),
    optional(
        "roles",
        List(&Keyword(|| topology::ROLE_KEYWORDS.map(|(keyword, _)| keyword).to_vec()), topology::ROLE_KEYWORDS.len()),
        "the servers that the node runs. With external etcd, use `[apiserver]` and `[etcd]`. Default: both",
    ),
    optional(
        "vm",
        NumberInRange(cluster::MIN_VM_ID, cluster::MAX_VM_ID),
        "the node's VM ID. Requires `hypervisor`. Default: looked up by the node's UUID",
    ),
    optional("fence", Map(FENCE_KEYS), "the fence agent that reads and switches the node's power. Default: none"),
];

pub(super) const FENCE_KEYS: &[ConfigKeySpec] = &[
    required("agent", Text, "the program, such as `fence_ipmilan` or `fence_redfish`"),
    optional(
        "options",
        FenceOptions,
        "the agent's standard input parameters, such as `{ ip: 192.0.2.51, lanplus: 1 }`",
    ),
    optional(
        "secret-files",
        FenceOptions,
        "the parameters that are secret, each with the path of a file that has the value on its first line",
    ),
    optional("timeout", Duration, "how long the agent may take to report the power state, up to 2m. Default: 30s"),
];

pub(super) const KUBERNETES_CREDENTIAL_KEYS: &[ConfigKeySpec] = &[
    optional("ca", Text, "the CA certificate for verifying the API servers (PEM)"),
    optional("certificate", Text, "defib's client certificate (PEM)"),
    optional("key", Text, "the client certificate's private key (PEM)"),
    optional(
        "kubeconfig",
        Text,
        "a kubeconfig with a client certificate, as an alternative to `ca`, `certificate` and `key`",
    ),
    optional("context", Text, "the kubeconfig context. Default: the current context"),
];

pub(super) const PEM_CREDENTIAL_KEYS: &[ConfigKeySpec] = &[
    required("ca", Text, "the CA certificate for verifying the servers (PEM)"),
    required("certificate", Text, "defib's client certificate (PEM)"),
    required("key", Text, "the client certificate's private key (PEM)"),
];

pub(super) const TALOS_CREDENTIAL_KEYS: &[ConfigKeySpec] = &[
    required("talosconfig", Text, "a talosconfig created with `talosctl config new`"),
    optional("context", Text, "the talosconfig context. Default: the current context"),
];

pub(super) const SSH_KEYS: &[ConfigKeySpec] = &[
    required("known-hosts", Text, "the host keys of the nodes. defib accepts no other host key"),
    required("reader-key", Text, "the private key for read-only requests"),
    optional("operator-key", Text, "the private key for repairs. Without it, defib cannot change the nodes"),
    optional("config", Text, "an OpenSSH client configuration, for example with `ProxyJump`. Default: none"),
    optional("port", PORT, "the SSH port of the nodes. Default: 22"),
];

pub(super) const CLUSTER_API_KEYS: &[ConfigKeySpec] = &[
    required("kubeconfig", Text, "a kubeconfig for the management cluster, with a client certificate"),
    optional("context", Text, "the kubeconfig context. Default: the current context"),
    optional("namespace", Name, "the namespace of the `Cluster` object. Default: `default`"),
    optional("name", Name, "the name of the `Cluster` object. Default: this cluster's `name`"),
];

pub(super) const SNAPSHOT_SCHEDULE_KEYS: &[ConfigKeySpec] = &[
    required("every", Duration, "the interval between snapshots, from 1m to 30 days"),
    optional(
        "keep",
        NumberInRange(1, snapshots::MAX_RETAINED_SNAPSHOTS),
        "the number of snapshots to keep. Default: 14",
    ),
    required("folder", Text, "the snapshot directory, which defib creates if needed"),
    optional(
        "encrypt-to",
        List(&Text, snapshots::MAX_RECIPIENTS),
        "the age public keys that can decrypt the backups. Default: no encryption",
    ),
    optional("s3", Map(BUCKET_KEYS), "an S3-compatible bucket that receives a copy of each backup"),
    optional(
        "talos",
        Map(TALOS_CREDENTIAL_KEYS),
        "a Talos credential with the role `os:etcd:backup`. Default: the cluster's `etcd`, or else its `talos`",
    ),
];

pub(super) const BUCKET_KEYS: &[ConfigKeySpec] = &[
    required("endpoint", Text, "the URL of the service, such as `https://s3.eu-central-1.amazonaws.com`"),
    required("bucket", Text, "the name of the bucket, which must exist"),
    optional("prefix", Text, "the directory in the bucket. Default: none"),
    optional("region", Text, "the region. Default: us-east-1"),
    required("access-key-id", Text, "the ID of the access key"),
    required("secret-key-file", Text, "a file whose first line is the secret key"),
    optional("ca", Text, "the CAs that verify the service. Default: the system's"),
    optional(
        "url-style",
        Keyword(|| snapshots::URL_STYLES.map(|(name, _)| name).into()),
        "whether the bucket's name is part of the path or of the hostname. Default: path",
    ),
    optional(
        "keep",
        Either(&NumberInRange(1, snapshots::MAX_RETAINED_SNAPSHOTS), &Keyword(|| vec![snapshots::KEEP_ALL])),
        "the number of backups to keep in the bucket, or `all`. Default: as in the directory",
    ),
    optional(
        "unencrypted",
        Keyword(|| snapshots::UNENCRYPTED_KEYWORDS.map(|(name, _)| name).into()),
        "whether to upload backups without `encrypt-to`, which reveals every Secret to the bucket. Default: refuse",
    ),
];

pub(super) const API_FALLBACK_KEYS: &[ConfigKeySpec] = &[
    optional("listen", SOCKET_ADDR, "the local address from which defib forwards connections to a ready API server"),
    optional(
        "connections",
        NumberInRange(1, api_fallback::MAX_FALLBACK_CONNECTIONS),
        "the maximum number of concurrent connections. Default: 256",
    ),
    optional("kubeconfig", Map(FALLBACK_KUBECONFIG_KEYS), "a kubeconfig for operators, which defib keeps up to date"),
];

pub(super) const FALLBACK_KUBECONFIG_KEYS: &[ConfigKeySpec] = &[
    required("file", Text, "the path of the kubeconfig that defib writes"),
    optional("from", Text, "an existing kubeconfig to copy the user from. defib does not modify this file"),
    optional("context", Text, "the context in the `from` kubeconfig. Default: the current context"),
    optional("tls-server-name", Text, "the server name for verifying the API servers' certificates"),
];
