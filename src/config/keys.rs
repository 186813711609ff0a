//! Every key of `defib.yaml`: its name, its possible values, and its meaning.
//!
//! The parser takes the key names from here, and the JSON schema takes everything. The tables in
//! `docs/configuration.md` are generated from the schema, so all three agree.

use super::{api_fallback, cluster, hypervisors, logs, maintenance, metrics, notify, read, snapshots, vip};

/// The specification of one key in a map.
pub(super) struct KeySpec {
    pub(super) name: &'static str,
    pub(super) required: bool,
    pub(super) value_type: ValueType,
    /// The description that editors and the manual show, as Markdown. It ends with the default: `; X if left out`.
    pub(super) description: &'static str,
}

/// The possible values of a key.
pub(super) enum ValueType {
    /// Any text.
    Text,
    /// A name: see `YamlReader::name`.
    Name,
    /// Text that matches this regular expression.
    Pattern(&'static str),
    /// One of these keywords.
    Keyword(fn() -> Vec<&'static str>),
    Duration,
    /// A count per duration.
    Limit,
    /// A number in this inclusive range.
    Number(usize, usize),
    Map(&'static [KeySpec]),
    /// Maps with these keys, each under a name that the operator chooses, and their maximum count.
    NamedMaps(&'static [KeySpec], usize),
    /// A list's item type and maximum length.
    List(&'static ValueType, usize),
    /// The findings, each with its thresholds.
    Thresholds,
    /// One of the two.
    Either(&'static ValueType, &'static ValueType),
}

use ValueType::{Duration, Either, Keyword, Limit, List, Map, Name, NamedMaps, Number, Pattern, Text, Thresholds};

pub(super) fn key_names(keys: &[KeySpec]) -> Vec<&'static str> {
    keys.iter().map(|key| key.name).collect()
}

const fn optional(name: &'static str, value_type: ValueType, description: &'static str) -> KeySpec {
    KeySpec { name, required: false, value_type, description }
}

const fn required(name: &'static str, value_type: ValueType, description: &'static str) -> KeySpec {
    KeySpec { name, required: true, value_type, description }
}

/// An address with a port.
const SOCKET_ADDR: ValueType = Pattern(r"^(\[[0-9a-fA-F:.%]+\]|[0-9.]+):[0-9]+$");
/// `02:30`.
const TIME_OF_DAY: ValueType = Pattern("^[0-2][0-9]:[0-5][0-9]$");
const TIME_ZONE: ValueType = Pattern("^([A-Za-z][A-Za-z0-9/_+-]*|[+-][0-1][0-9]:[0-5][0-9])$");
const PORT: ValueType = Number(1, 65_535);
const TOKEN_ID: ValueType = Pattern("^[^!@ ]+@[^!@ ]+![^!@ ]+$");

pub(super) const TOP_LEVEL: &[KeySpec] = &[
    optional(
        "mode",
        Keyword(|| read::MODES.map(|(keyword, _)| keyword).to_vec()),
        "`observe` changes nothing, `ask` proposes actions and waits for your approval, `act` runs the playbooks that you allowed; `observe` if left out",
    ),
    optional("journal", Text, "the folder for defib's journal, which only defib may use; `journal` if left out"),
    optional(
        "listen",
        SOCKET_ADDR,
        "the loopback address of the dashboard, `/metrics`, `/healthz` and `/readyz`; `127.0.0.1:9870` if left out",
    ),
    optional(
        "metrics-listen",
        Either(&SOCKET_ADDR, &Map(METRICS_LISTEN)),
        "where a Prometheus on another host reads the metrics, such as `192.0.2.10:9871`; nowhere if left out",
    ),
    optional(
        "metrics",
        Keyword(|| metrics::DETAIL_LEVELS.map(|(keyword, _)| keyword).to_vec()),
        "`full` adds histograms of the probes, every limit and every block; `compact` if left out",
    ),
    optional(
        "names",
        List(&Text, read::MAX_HOST_NAMES),
        "further host names under which a proxy reaches the dashboard. Messages link to the first one",
    ),
    optional(
        "playbooks",
        Text,
        "a folder with your own playbooks, in files that end with `.yaml` or `.yml`. One with the name of a built-in one replaces it",
    ),
    optional(
        "canaries",
        List(&SOCKET_ADDR, read::MAX_NETWORK_CHECKS),
        "network check addresses, with ports, outside the clusters. If none of them and no cluster answers, defib's own network is broken",
    ),
    optional(
        "thresholds",
        Thresholds,
        "changed thresholds and delays of findings, for all clusters, such as `{ etcd-slow-disk: { fsync-from: 50ms } }`",
    ),
    optional("disruptive", Map(DISRUPTIVE), "how often machines may be rebooted, by all playbooks together"),
    optional(
        "notify",
        List(&Map(RECEIVER), notify::MAX_RECEIVERS),
        "who gets messages about an outage, and who notices when defib is gone",
    ),
    optional("logs", Map(LOGS), "where Talos machines send their logs; defib receives none if this is left out"),
    optional(
        "hypervisors",
        NamedMaps(HYPERVISOR, hypervisors::MAX_HYPERVISORS),
        "what your nodes' virtual machines run on, each with a name of your choice",
    ),
    required("clusters", List(&Map(CLUSTER), read::MAX_CLUSTERS), "the clusters to watch"),
];

pub(super) const HYPERVISOR: &[KeySpec] =
    &[required("proxmox", Map(PROXMOX), "a Proxmox VE cluster, or a host that stands alone")];

pub(super) const PROXMOX: &[KeySpec] = &[
    required(
        "endpoints",
        List(&Pattern("^https://[^/@ ]+/?$"), hypervisors::MAX_ENDPOINTS),
        "the addresses of its hosts, such as `https://pve1.example:8006`; any one answers for all",
    ),
    required("token-id", TOKEN_ID, "the API token with which defib watches, as `USER@REALM!NAME`"),
    required("token-secret-file", Text, "a file whose first line is that token's secret; never the secret itself"),
    optional("ca-file", Text, "the CA of the hosts' certificates, as PEM: `/etc/pve/pve-root-ca.pem` of any host"),
    optional(
        "fingerprints",
        List(&Pattern("^[0-9A-Fa-f]{2}(:[0-9A-Fa-f]{2}){31}$"), hypervisors::MAX_FINGERPRINTS),
        "instead of a CA: the SHA-256 of each host's certificate",
    ),
    optional("act", Map(WRITE_TOKEN), "the API token with which defib acts on VMs; it does not if this is left out"),
];

pub(super) const WRITE_TOKEN: &[KeySpec] = &[
    required("token-id", TOKEN_ID, "the API token, as `USER@REALM!NAME`"),
    required("token-secret-file", Text, "a file whose first line is its secret; never the secret itself"),
];

pub(super) const METRICS_LISTEN: &[KeySpec] = &[
    required("address", SOCKET_ADDR, "an address of this host, with a port"),
    optional("certificate", Text, "the certificate that defib shows, as PEM; without TLS if left out"),
    optional("key", Text, "the key of that certificate, as PEM"),
    optional("token-file", Text, "a file whose first line is the token that a scrape must show; none if left out"),
];

pub(super) const LOGS: &[KeySpec] = &[
    required("listen", SOCKET_ADDR, "an address of this host, with a port for TCP and UDP, such as `192.0.2.10:6050`"),
    optional(
        "mebibytes",
        Number(1, logs::MAX_MEBIBYTES),
        "how much of the disk the lines of all machines may take; 64 if left out",
    ),
];

pub(super) const DISRUPTIVE: &[KeySpec] = &[
    optional("per-node", Limit, "on one node; `3 per 24h` if left out"),
    optional("per-fleet", Limit, "in all clusters together; `6 per 1h` if left out"),
];

pub(super) const RECEIVER: &[KeySpec] = &[
    required("name", Name, "a name of your choice"),
    required(
        "to",
        Keyword(|| notify::RECEIVER_KINDS.map(|(keyword, _)| keyword).to_vec()),
        "what the receiver understands",
    ),
    optional(
        "url-file",
        Text,
        "a file whose first line is the address; never the address itself. Required, except for a command",
    ),
    optional(
        "token-file",
        Text,
        "a file whose first line is a token, sent as `Authorization: Bearer`. Required for PagerDuty: its integration key",
    ),
    optional("secret-file", Text, "a file whose first line is a secret that signs what a webhook is sent"),
    optional("ca", Text, "the CA of the receiver's certificate; those that this host trusts if left out"),
    optional(
        "quiet",
        Map(QUIET_HOURS),
        "for ntfy, Discord, Telegram, webhooks and commands: the hours when only an outage, and what needs you, makes a sound",
    ),
    optional(
        "seen-url-file",
        Text,
        "for ntfy: a file whose first line is the address of a second topic. The button *I have seen it* writes there, and defib reads it",
    ),
    optional(
        "people",
        List(&Text, notify::MAX_PEOPLE),
        "with `seen-url-file`: names that get a button each; one button without a name if left out",
    ),
    optional(
        "chat",
        Pattern("^(-?[0-9]+|@[A-Za-z0-9_]+)$"),
        "required for Telegram: the chat's id in quotes, or `\"@CHANNEL\"`",
    ),
    optional(
        "command",
        List(&Text, notify::MAX_COMMAND_ARGS),
        "required for a command: the program and its arguments. No shell reads them",
    ),
    optional(
        "input",
        Keyword(|| notify::INPUT_FORMATS.map(|(keyword, _)| keyword).to_vec()),
        "for a command: the form in which the program reads the message; `text` if left out",
    ),
];

pub(super) const QUIET_HOURS: &[KeySpec] = &[
    required("from", TIME_OF_DAY, "when it begins, as HH:MM"),
    required("to", TIME_OF_DAY, "when it ends, as HH:MM"),
    optional(
        "offset",
        TIME_ZONE,
        "the time zone, such as `Europe/Berlin`, or a fixed distance from UTC, such as `\"+01:00\"`; UTC if left out",
    ),
];

pub(super) const CLUSTER: &[KeySpec] = &[
    required("name", Name, "the name on every screen: a-z, 0-9, `.` and `-`. Begin it with a letter or a digit"),
    optional("owner", Text, "whom to call when it fails. Every screen and message about an outage shows it"),
    optional(
        "runbook",
        Text,
        "where your own instructions for an outage are, such as a link. It is shown like `owner`",
    ),
    optional(
        "vip",
        Text,
        "the control plane endpoint as your kubeconfig has it: a floating address, a load balancer or a DNS name. Without a port it has the one that kubeadm publishes, or 6443. Clusters may share its address, each with its own port",
    ),
    optional(
        "vip-provider",
        Keyword(|| vip::PROVIDERS.map(|(keyword, _)| keyword).to_vec()),
        "what provides `vip`. Behind a `load-balancer` defib draws no conclusion about a node that holds the address; detected if left out",
    ),
    optional(
        "arm",
        List(&Name, cluster::MAX_ALLOWED_PLAYBOOKS),
        "playbooks that may run, of those that were tested on real components",
    ),
    optional(
        "arm-unproven",
        List(&Name, cluster::MAX_ALLOWED_PLAYBOOKS),
        "playbooks that may run although they were tested only in simulation. Put your own here",
    ),
    optional(
        "maintenance",
        List(&Map(MAINTENANCE_WINDOW), maintenance::MAX_WINDOWS),
        "times when defib must not act (not the times when it may)",
    ),
    optional(
        "ports",
        Map(PORTS),
        "where the parts of every node listen. Nodes of two clusters may share an address if all three ports differ",
    ),
    required("nodes", List(&Map(NODE), cluster::MAX_NODES), "the control-plane nodes, and no workers"),
    optional(
        "kubernetes",
        Map(KUBERNETES),
        "the credential for the API servers: `ca`, `certificate` and `key`, or a `kubeconfig`. Tokens and login programs do not work",
    ),
    optional("etcd", Map(PEM), "the credential for etcd; defib asks Talos about etcd if this is left out"),
    optional(
        "etcd-metrics",
        Pattern("^(off|https?://:[0-9]+/?)$"),
        "where etcd serves its metrics on each node: `https://:2379`, `https://:2383` from Talos 1.14 on, `http://:2381`, or `off`; with an `etcd` credential, `https` on etcd's port if left out",
    ),
    optional("talos", Map(TALOS), "the credential for the machines; without it defib only observes"),
    optional(
        "hypervisor",
        Name,
        "what the nodes' virtual machines run on: a name under `hypervisors`; defib sees nothing of the hosts if this is left out",
    ),
    optional(
        "cluster-api",
        Map(CLUSTER_API),
        "if Cluster API manages it: where defib reads whether a machine is paused, remediated or soon replaced",
    ),
    optional("snapshots", Map(SNAPSHOTS), "regular copies of etcd's data on this host. Needs `etcd`"),
    optional(
        "lifeline",
        Map(API_FALLBACK),
        "an API fallback: a way to the API servers that works without the VIP. Needs `kubernetes`",
    ),
    optional(
        "thresholds",
        Thresholds,
        "changed thresholds and delays of findings, for this cluster. They override those for all clusters",
    ),
];

pub(super) const MAINTENANCE_WINDOW: &[KeySpec] = &[
    required("days", List(&Keyword(|| maintenance::DAYS.to_vec()), 7), "the days on which it begins"),
    required("from", TIME_OF_DAY, "when it begins, as HH:MM"),
    required("to", TIME_OF_DAY, "when it ends, as HH:MM; an end before the beginning is on the next day"),
    optional(
        "offset",
        TIME_ZONE,
        "the time zone, such as `Europe/Berlin`, or a fixed distance from UTC, such as `\"+01:00\"`; UTC if left out",
    ),
    required(
        "hold",
        Keyword(|| maintenance::BLOCKED_CLASSES.map(|(keyword, _)| keyword).to_vec()),
        "what defib must not do: `everything`, or with `disruptive` only reboots",
    ),
];

pub(super) const PORTS: &[KeySpec] = &[
    optional("apiserver", PORT, "kube-apiserver; 6443 if left out"),
    optional("etcd", PORT, "etcd's clients; 2379 if left out"),
    optional("talos", PORT, "Talos's API; 50000 if left out"),
];

pub(super) const NODE: &[KeySpec] = &[
    required(
        "name",
        Name,
        "usually the machine's host name. Under another name, defib demands the host name that the machine showed at first",
    ),
    required("address", Text, "its own address, never the VIP"),
    optional(
        "vm",
        Number(cluster::MIN_VM_ID, cluster::MAX_VM_ID),
        "with a `hypervisor`: the id of its virtual machine; defib finds it by the machine's UUID if this is left out",
    ),
];

pub(super) const KUBERNETES: &[KeySpec] = &[
    optional("ca", Text, "the CA that signed the API servers' certificates, as PEM"),
    optional("certificate", Text, "defib's certificate, as PEM"),
    optional("key", Text, "the key of that certificate, as PEM"),
    optional("kubeconfig", Text, "instead of the three: a kubeconfig whose user has a client certificate"),
    optional("context", Text, "the context in that kubeconfig; its current one if left out"),
];

pub(super) const PEM: &[KeySpec] = &[
    required("ca", Text, "the CA that signed the servers' certificates, as PEM"),
    required("certificate", Text, "defib's certificate, as PEM"),
    required("key", Text, "the key of that certificate, as PEM"),
];

pub(super) const TALOS: &[KeySpec] = &[
    required("talosconfig", Text, "a file that `talosctl config new` wrote"),
    optional("context", Text, "the context in that file; its current one if left out"),
];

pub(super) const CLUSTER_API: &[KeySpec] = &[
    required("kubeconfig", Text, "a kubeconfig of the management cluster, whose user has a client certificate"),
    optional("context", Text, "the context in that kubeconfig; its current one if left out"),
    optional("namespace", Name, "the namespace of the object `Cluster`; `default` if left out"),
    optional("name", Name, "the name of that object; this cluster's `name` if left out"),
];

pub(super) const SNAPSHOTS: &[KeySpec] = &[
    required("every", Duration, "the time from one snapshot to the next: 1m to 30 days"),
    optional("keep", Number(1, snapshots::MAX_KEEP), "how many are kept; 14 if left out"),
    required("folder", Text, "where they are kept; defib makes the folder"),
];

pub(super) const API_FALLBACK: &[KeySpec] = &[
    optional("listen", SOCKET_ADDR, "defib forwards connections from here to a ready API server"),
    optional("connections", Number(1, api_fallback::MAX_CONNECTIONS), "how many at once; 256 if left out"),
    optional("kubeconfig", Map(KUBECONFIG), "a kubeconfig for people, which defib keeps up to date"),
];

pub(super) const KUBECONFIG: &[KeySpec] = &[
    required("file", Text, "the file that defib writes"),
    optional("from", Text, "a kubeconfig of yours: defib copies its user, and does not change it"),
    optional("context", Text, "the context in that kubeconfig; its current one if left out"),
    optional("tls-server-name", Text, "the name that the API servers' certificates must have"),
];
