//! Every key of `defib.yaml`: its name, its possible values, and its meaning.
//!
//! The reader takes the names from here, and the schema takes everything. The tables in `docs/configuration.md` are
//! made from the schema. So all three know the same keys.

use super::{cluster, hypervisors, lifeline, logs, maintenance, metrics, notify, read, snapshots, vip};

/// A key of a map.
pub(super) struct Key {
    pub(super) name: &'static str,
    /// The key is required.
    pub(super) required: bool,
    pub(super) shape: Shape,
    /// The description that editors and the manual show, as Markdown. It ends with the default: `; X if left out`.
    pub(super) about: &'static str,
}

/// The possible values of a key.
pub(super) enum Shape {
    /// Any text.
    Text,
    /// A name: see `YamlReader::name`.
    Name,
    /// Text of this form.
    Form(&'static str),
    /// One of these words.
    Word(fn() -> Vec<&'static str>),
    Duration,
    /// A count per duration.
    Limit,
    /// A number from the first to the second.
    Number(usize, usize),
    Map(&'static [Key]),
    /// Maps with these keys, each under a name that the operator chooses; at most so many.
    Named(&'static [Key], usize),
    /// A list with at most so many items.
    List(&'static Shape, usize),
    /// The findings, each with its thresholds.
    Thresholds,
    /// One of the two.
    Either(&'static Shape, &'static Shape),
}

use Shape::{Duration, Either, Form, Limit, List, Map, Name, Named, Number, Text, Thresholds, Word};

/// The names of these keys.
pub(super) fn names(keys: &[Key]) -> Vec<&'static str> {
    keys.iter().map(|key| key.name).collect()
}

const fn key(name: &'static str, shape: Shape, about: &'static str) -> Key {
    Key { name, required: false, shape, about }
}

const fn required(name: &'static str, shape: Shape, about: &'static str) -> Key {
    Key { name, required: true, shape, about }
}

/// An address with a port.
const SOCKET: Shape = Form(r"^(\[[0-9a-fA-F:.%]+\]|[0-9.]+):[0-9]+$");
/// `02:30`.
const CLOCK: Shape = Form("^[0-2][0-9]:[0-5][0-9]$");
const OFFSET: Shape = Form("^([A-Za-z][A-Za-z0-9/_+-]*|[+-][0-1][0-9]:[0-5][0-9])$");
const PORT: Shape = Number(1, 65_535);
const TOKEN_ID: Shape = Form("^[^!@ ]+@[^!@ ]+![^!@ ]+$");

pub(super) const FILE: &[Key] = &[
    key(
        "mode",
        Word(|| read::MODES.map(|(word, _)| word).to_vec()),
        "`observe` changes nothing, `ask` proposes actions and waits for your approval, `act` runs the playbooks that you allowed; `observe` if left out",
    ),
    key("journal", Text, "the folder for defib's journal, which only defib may use; `journal` if left out"),
    key(
        "listen",
        SOCKET,
        "the loopback address of the dashboard, `/metrics`, `/healthz` and `/readyz`; `127.0.0.1:9870` if left out",
    ),
    key(
        "metrics-listen",
        Either(&SOCKET, &Map(METRICS)),
        "where a Prometheus on another host reads the metrics, such as `192.0.2.10:9871`; nowhere if left out",
    ),
    key(
        "metrics",
        Word(|| metrics::SIZES.map(|(word, _)| word).to_vec()),
        "`full` adds histograms of the probes, every limit and every block; `compact` if left out",
    ),
    key(
        "names",
        List(&Text, read::NAMES_MAX),
        "further host names under which a proxy reaches the dashboard. Messages link to the first one",
    ),
    key(
        "playbooks",
        Text,
        "a folder with your own playbooks, in files that end with `.yaml` or `.yml`. One with the name of a built-in one replaces it",
    ),
    key(
        "canaries",
        List(&SOCKET, read::CANARIES_MAX),
        "network check addresses, with ports, outside the clusters. If none of them and no cluster answers, defib's own network is broken",
    ),
    key(
        "thresholds",
        Thresholds,
        "changed thresholds and delays of findings, for all clusters, such as `{ etcd-slow-disk: { fsync-from: 50ms } }`",
    ),
    key("disruptive", Map(DISRUPTIVE), "how often machines may be rebooted, by all playbooks together"),
    key(
        "notify",
        List(&Map(RECEIVER), notify::RECEIVERS_MAX),
        "who gets messages about an outage, and who notices when defib is gone",
    ),
    key("logs", Map(LOGS), "where Talos machines send their logs; defib receives none if this is left out"),
    key(
        "hypervisors",
        Named(HYPERVISOR, hypervisors::HYPERVISORS_MAX),
        "what your nodes' virtual machines run on, each with a name of your choice",
    ),
    required("clusters", List(&Map(CLUSTER), read::CLUSTERS_MAX), "the clusters to watch"),
];

pub(super) const HYPERVISOR: &[Key] =
    &[required("proxmox", Map(PROXMOX), "a Proxmox VE cluster, or a host that stands alone")];

pub(super) const PROXMOX: &[Key] = &[
    required(
        "endpoints",
        List(&Form("^https://[^/@ ]+/?$"), hypervisors::ENDPOINTS_MAX),
        "the addresses of its hosts, such as `https://pve1.example:8006`; any one answers for all",
    ),
    required("token-id", TOKEN_ID, "the API token with which defib watches, as `USER@REALM!NAME`"),
    required("token-secret-file", Text, "a file whose first line is that token's secret; never the secret itself"),
    key("ca-file", Text, "the CA of the hosts' certificates, as PEM: `/etc/pve/pve-root-ca.pem` of any host"),
    key(
        "fingerprints",
        List(&Form("^[0-9A-Fa-f]{2}(:[0-9A-Fa-f]{2}){31}$"), hypervisors::FINGERPRINTS_MAX),
        "instead of a CA: the SHA-256 of each host's certificate",
    ),
    key("act", Map(ACT), "the API token with which defib acts on VMs; it does not if this is left out"),
];

pub(super) const ACT: &[Key] = &[
    required("token-id", TOKEN_ID, "the API token, as `USER@REALM!NAME`"),
    required("token-secret-file", Text, "a file whose first line is its secret; never the secret itself"),
];

pub(super) const METRICS: &[Key] = &[
    required("address", SOCKET, "an address of this host, with a port"),
    key("certificate", Text, "the certificate that defib shows, as PEM; without TLS if left out"),
    key("key", Text, "the key of that certificate, as PEM"),
    key("token-file", Text, "a file whose first line is the token that a scrape must show; none if left out"),
];

pub(super) const LOGS: &[Key] = &[
    required("listen", SOCKET, "an address of this host, with a port for TCP and UDP, such as `192.0.2.10:6050`"),
    key(
        "mebibytes",
        Number(1, logs::MEBIBYTES_MAX),
        "how much of the disk the lines of all machines may take; 64 if left out",
    ),
];

pub(super) const DISRUPTIVE: &[Key] = &[
    key("per-node", Limit, "on one node; `3 per 24h` if left out"),
    key("per-fleet", Limit, "in all clusters together; `6 per 1h` if left out"),
];

pub(super) const RECEIVER: &[Key] = &[
    required("name", Name, "a name of your choice"),
    required("to", Word(|| notify::KINDS.map(|(word, _)| word).to_vec()), "what the receiver understands"),
    key(
        "url-file",
        Text,
        "a file whose first line is the address; never the address itself. Required, except for a command",
    ),
    key(
        "token-file",
        Text,
        "a file whose first line is a token, sent as `Authorization: Bearer`. Required for PagerDuty: its integration key",
    ),
    key("secret-file", Text, "a file whose first line is a secret that signs what a webhook is sent"),
    key("ca", Text, "the CA of the receiver's certificate; those that this host trusts if left out"),
    key(
        "quiet",
        Map(QUIET),
        "for ntfy, Discord, Telegram, webhooks and commands: the hours when only an outage, and what needs you, makes a sound",
    ),
    key(
        "seen-url-file",
        Text,
        "for ntfy: a file whose first line is the address of a second topic. The button *I have seen it* writes there, and defib reads it",
    ),
    key(
        "people",
        List(&Text, notify::PEOPLE_MAX),
        "with `seen-url-file`: names that get a button each; one button without a name if left out",
    ),
    key(
        "chat",
        Form("^(-?[0-9]+|@[A-Za-z0-9_]+)$"),
        "required for Telegram: the chat's id in quotes, or `\"@CHANNEL\"`",
    ),
    key(
        "command",
        List(&Text, notify::WORDS_MAX),
        "required for a command: the program and its arguments. No shell reads them",
    ),
    key(
        "input",
        Word(|| notify::INPUTS.map(|(word, _)| word).to_vec()),
        "for a command: the form in which the program reads the message; `text` if left out",
    ),
];

pub(super) const QUIET: &[Key] = &[
    required("from", CLOCK, "when it begins, as HH:MM"),
    required("to", CLOCK, "when it ends, as HH:MM"),
    key(
        "offset",
        OFFSET,
        "the time zone, such as `Europe/Berlin`, or a fixed distance from UTC, such as `\"+01:00\"`; UTC if left out",
    ),
];

pub(super) const CLUSTER: &[Key] = &[
    required("name", Name, "the name on every screen: a-z, 0-9, `.` and `-`. Begin it with a letter or a digit"),
    key("owner", Text, "whom to call when it fails. Every screen and message about an outage shows it"),
    key("runbook", Text, "where your own instructions for an outage are, such as a link. It is shown like `owner`"),
    key(
        "vip",
        Text,
        "the control plane endpoint as your kubeconfig has it: a floating address, a load balancer or a DNS name. Without a port it has the one that kubeadm publishes, or 6443. Clusters may share its address, each with its own port",
    ),
    key(
        "vip-provider",
        Word(|| vip::PROVIDERS.map(|(word, _)| word).to_vec()),
        "what provides `vip`. Behind a `load-balancer` defib draws no conclusion about a node that holds the address; detected if left out",
    ),
    key("arm", List(&Name, cluster::ARM_MAX), "playbooks that may run, of those that were tested on real components"),
    key(
        "arm-unproven",
        List(&Name, cluster::ARM_MAX),
        "playbooks that may run although they were tested only in simulation. Put your own here",
    ),
    key(
        "maintenance",
        List(&Map(WINDOW), maintenance::WINDOWS_MAX),
        "times when defib must not act (not the times when it may)",
    ),
    key(
        "ports",
        Map(PORTS),
        "where the parts of every node listen. Nodes of two clusters may share an address if all three ports differ",
    ),
    required("nodes", List(&Map(NODE), cluster::NODES_MAX), "the control-plane nodes, and no workers"),
    key(
        "kubernetes",
        Map(KUBERNETES),
        "the credential for the API servers: `ca`, `certificate` and `key`, or a `kubeconfig`. Tokens and login programs do not work",
    ),
    key("etcd", Map(PEM), "the credential for etcd; defib asks Talos about etcd if this is left out"),
    key(
        "etcd-metrics",
        Form("^(off|https?://:[0-9]+/?)$"),
        "where etcd serves its metrics on each node: `https://:2379`, `https://:2383` from Talos 1.14 on, `http://:2381`, or `off`; with an `etcd` credential, `https` on etcd's port if left out",
    ),
    key("talos", Map(TALOS), "the credential for the machines; without it defib only observes"),
    key(
        "hypervisor",
        Name,
        "what the nodes' virtual machines run on: a name under `hypervisors`; defib sees nothing of the hosts if this is left out",
    ),
    key(
        "cluster-api",
        Map(CLUSTER_API),
        "if Cluster API manages it: where defib reads whether a machine is paused, remediated or soon replaced",
    ),
    key("snapshots", Map(SNAPSHOTS), "regular copies of etcd's data on this host. Needs `etcd`"),
    key(
        "lifeline",
        Map(LIFELINE),
        "an API fallback: a way to the API servers that works without the VIP. Needs `kubernetes`",
    ),
    key(
        "thresholds",
        Thresholds,
        "changed thresholds and delays of findings, for this cluster. They override those for all clusters",
    ),
];

pub(super) const WINDOW: &[Key] = &[
    required("days", List(&Word(|| maintenance::DAYS.to_vec()), 7), "the days on which it begins"),
    required("from", CLOCK, "when it begins, as HH:MM"),
    required("to", CLOCK, "when it ends, as HH:MM; an end before the beginning is on the next day"),
    key(
        "offset",
        OFFSET,
        "the time zone, such as `Europe/Berlin`, or a fixed distance from UTC, such as `\"+01:00\"`; UTC if left out",
    ),
    required(
        "hold",
        Word(|| maintenance::HOLDS.map(|(word, _)| word).to_vec()),
        "what defib must not do: `everything`, or with `disruptive` only reboots",
    ),
];

pub(super) const PORTS: &[Key] = &[
    key("apiserver", PORT, "kube-apiserver; 6443 if left out"),
    key("etcd", PORT, "etcd's clients; 2379 if left out"),
    key("talos", PORT, "Talos's API; 50000 if left out"),
];

pub(super) const NODE: &[Key] = &[
    required(
        "name",
        Name,
        "usually the machine's host name. Under another name, defib demands the host name that the machine showed at first",
    ),
    required("address", Text, "its own address, never the VIP"),
    key(
        "vm",
        Number(cluster::VM_LEAST, cluster::VM_MOST),
        "with a `hypervisor`: the id of its virtual machine; defib finds it by the machine's UUID if this is left out",
    ),
];

pub(super) const KUBERNETES: &[Key] = &[
    key("ca", Text, "the CA that signed the API servers' certificates, as PEM"),
    key("certificate", Text, "defib's certificate, as PEM"),
    key("key", Text, "the key of that certificate, as PEM"),
    key("kubeconfig", Text, "instead of the three: a kubeconfig whose user has a client certificate"),
    key("context", Text, "the context in that kubeconfig; its current one if left out"),
];

pub(super) const PEM: &[Key] = &[
    required("ca", Text, "the CA that signed the servers' certificates, as PEM"),
    required("certificate", Text, "defib's certificate, as PEM"),
    required("key", Text, "the key of that certificate, as PEM"),
];

pub(super) const TALOS: &[Key] = &[
    required("talosconfig", Text, "a file that `talosctl config new` wrote"),
    key("context", Text, "the context in that file; its current one if left out"),
];

pub(super) const CLUSTER_API: &[Key] = &[
    required("kubeconfig", Text, "a kubeconfig of the management cluster, whose user has a client certificate"),
    key("context", Text, "the context in that kubeconfig; its current one if left out"),
    key("namespace", Name, "the namespace of the object `Cluster`; `default` if left out"),
    key("name", Name, "the name of that object; this cluster's `name` if left out"),
];

pub(super) const SNAPSHOTS: &[Key] = &[
    required("every", Duration, "the time from one snapshot to the next: 1m to 30 days"),
    key("keep", Number(1, snapshots::KEEP_MAX), "how many are kept; 14 if left out"),
    required("folder", Text, "where they are kept; defib makes the folder"),
];

pub(super) const LIFELINE: &[Key] = &[
    key("listen", SOCKET, "defib forwards connections from here to a ready API server"),
    key("connections", Number(1, lifeline::CONNECTIONS_MAX), "how many at once; 256 if left out"),
    key("kubeconfig", Map(KUBECONFIG), "a kubeconfig for people, which defib keeps up to date"),
];

pub(super) const KUBECONFIG: &[Key] = &[
    required("file", Text, "the file that defib writes"),
    key("from", Text, "a kubeconfig of yours: defib copies its user, and does not change it"),
    key("context", Text, "the context in that kubeconfig; its current one if left out"),
    key("tls-server-name", Text, "the name that the API servers' certificates must have"),
];
