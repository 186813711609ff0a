//! Replaces the steps that need something that the configuration lacks: Proxmox VE, or a credential of defib's own.
//!
//! In the steps, `{any}` is any node's address, `{other}` is another node's address, `{neighbour}` is the ID of the
//! busiest other VM, `{cores}` is its suggested CPU limit, `{memory-figures}` is the current and recommended memory
//! size and `{prioritise}` is the command that raises the VM's CPU weight.

use super::ClusterEnvironment;
use crate::diagnosis::kubeadm_steps::RENEW_KUBERNETES_CREDENTIAL_STEP;

/// A text that identifies a step, and the step that replaces it.
pub(super) type StepReplacement = (&'static str, &'static str);

/// Replaces a step that is not needed.
const OMITTED: &str = "";
const RENEW_KUBECONFIG: &str = "defib uses the credential in your kubeconfig. Renew that credential, or get a new \
    kubeconfig for the cluster.";

pub(super) static REPLACEMENTS_WITHOUT_PROXMOX: &[StepReplacement] = &[
    (
        "`qm set {vm} --memory {mib}`",
        "Give {node} more memory{memory-figures}. Resize one node at a time, failed nodes first, and wait until \
         `defib check` shows `✓ ok`.",
    ),
    ("`qm set {worker-vm} --memory {mib}`", "Give {worker} more memory{memory-figures}."),
    (
        "`qm set {neighbour} --cpulimit {cores}`",
        "If {node} is a VM on an overloaded host, throttle or migrate the noisy neighbor VMs.",
    ),
    ("(`bwlimit`)", "If a backup or a disk scrub is running on the host, throttle or reschedule it."),
    ("`{prioritise}`", "In your hypervisor, give {node} CPU priority over the workers."),
    (
        "`qm reset {vm}`",
        "If {node} stays frozen, press its reset button or reset the VM in your hypervisor. Do not use `talosctl \
         reset`, which erases the node.",
    ),
    ("`qm status {vm}`", "Check the power state and console of {node}. If the node is frozen, power-cycle it."),
    (
        "`qm set {vm} --watchdog",
        "Check for a watchdog device: `talosctl -n {address} ls /sys/class/watchdog`. If there is none, add one to \
         the VM or enable it in the machine's firmware.",
    ),
];

/// The operator has a talosconfig, but defib has none and cannot repair anything.
pub(super) static REPLACEMENTS_WITHOUT_TALOS_CREDENTIAL: &[StepReplacement] = &[
    (
        "`defib recover --playbook reclaim-space`",
        "Defragment etcd on each node in turn: `talosctl -n {address} etcd defrag`. Then clear the alarm: `talosctl -n \
         {any} etcd alarm disarm`. If defragmenting frees too little space, raise `quota-backend-bytes` under \
         `cluster.etcd.extraArgs`.",
    ),
    (
        "`defib recover --playbook replace-corrupt-member",
        "Once you have a snapshot, find the corrupt member's ID: `talosctl -n {other} etcd alarm list`. Remove the \
         member: `talosctl -n {other} etcd remove-member ID`. Then erase its node's data so that it rejoins: \
         `talosctl -n {address} reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false`. Finally, clear \
         the alarm: `talosctl -n {other} etcd alarm disarm`.",
    ),
    (
        "`defib recover --playbook replace-removed-member",
        "Find out who or what removed {node} from etcd, and why. Back up its data: `talosctl -n {address} read \
         /var/lib/etcd/member/snap/db > etcd-{node}.db`. If the other members have your objects, erase the data on \
         {node} so that it \
         rejoins: `talosctl -n {address} reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false`. If \
         etcd has a dedicated partition (Talos 1.14 and later), use `ETCD,EPHEMERAL`.",
    ),
    ("config new new-config --roles=os:reader", RENEW_KUBERNETES_CREDENTIAL_STEP),
    ("config new new-config --roles=os:operator", OMITTED),
];

/// Applied after [`REPLACEMENTS_WITHOUT_TALOS_CREDENTIAL`].
pub(super) static REPLACEMENTS_WITH_KUBECTL_CREDENTIAL: &[StepReplacement] = &[
    ("`defib credentials renew`", RENEW_KUBECONFIG),
    ("Issue a new Kubernetes certificate", "Create a credential for defib: `defib init`."),
    ("defib credentials issue", OMITTED),
    ("`sudo systemctl restart defib`", OMITTED),
];

/// Returns the step that applies in place of `step`, or `None` if no step is needed.
pub(super) fn adapt_step(environment: ClusterEnvironment, mut step: &'static str) -> Option<&'static str> {
    let tables = [
        (!environment.has_proxmox, REPLACEMENTS_WITHOUT_PROXMOX),
        (!environment.has_talos_credential, REPLACEMENTS_WITHOUT_TALOS_CREDENTIAL),
        (environment.uses_kubectl_credential, REPLACEMENTS_WITH_KUBECTL_CREDENTIAL),
    ];
    for (applies, table) in tables {
        if applies && let Some((_, replacement)) = table.iter().find(|(marker, _)| step.contains(marker)) {
            step = replacement;
        }
    }
    if step == OMITTED { None } else { Some(step) }
}
