//! A hypervisor that defib cannot use: it refuses a token, its certificate is not trusted, no endpoint answers, or a
//! node's virtual machine is not found there. A token expires and a certificate is renewed on a quiet day. Nothing else
//! would say so before a repair fails.

use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::look::Look;
use crate::observation::{Failure, HypervisorHost, NodeName, Obeys, ProbeKind, Seen, Why};
use crate::view::View;

const KIND: ProbeKind = ProbeKind::HypervisorHost;

pub(crate) static RULE: Rule = Rule {
    name: "hypervisor-unusable",
    meaning: "Proxmox VE refuses a token of defib's, defib does not trust Proxmox's certificate, no endpoint answers, or a node's VM is not found. So defib cannot see the hosts and the VMs under the nodes, or cannot repair them",
    title: "defib cannot use the hypervisor",
    next: &[
        "If Proxmox refuses a token, write its secret into its file again. If the secret is lost, or a privilege is missing, run the commands that `defib credentials proxmox` prints.",
        "If defib does not trust the certificate, write its CA or its fingerprint under `hypervisors:` in defib.yaml. If no endpoint answers, open TCP port 8006 for defib's host.",
        "If a VM is not found, write its number for the node in defib.yaml, such as `vm: 101`. `qm list` on its host shows it.",
    ],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[Tag::Blinds],
    scope: Scope::Cluster,
    reads: &[KIND],
    // A machine that migrates is on no host for a moment.
    timing: Timing::ms(30_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let nodes = || view.nodes().iter();
    if let Some(said) = nodes().find_map(|node| trouble(view, node)) {
        return Verdict::raised(said);
    }
    let hosts = || nodes().filter_map(|node| view.get::<HypervisorHost>(node).ok());
    let refuses = |host: &HypervisorHost| match &host.obeys {
        Obeys::Refuses(said) => Some(format!("Proxmox refuses the token that acts: {said}")),
        Obeys::Yes | Obeys::OnlyPower | Obeys::NoToken => None,
    };
    if let Some(said) = hosts().find_map(refuses) {
        return Verdict::raised(said);
    }
    // The nodes share one hypervisor and its tokens, so one answer is enough for all.
    match (hosts().next(), view.nodes().first()) {
        (None, Some(node)) => Verdict::Unknown(view.why(node, KIND).of(node)),
        _ => Verdict::Clear,
    }
}

/// What keeps defib from knowing this node's host, although the host itself may be healthy.
fn trouble(view: &View<'_>, node: &NodeName) -> Option<String> {
    let Look::Fresh(seen) = view.look_node(node, KIND) else { return None };
    match &seen.seen {
        Seen::Unhealthy(Failure::Tls { detail, .. }) => Some(format!("defib does not trust Proxmox: {detail}")),
        Seen::Unknown(Why::Unauthorized(said)) => Some(format!("Proxmox refuses the token that watches: {said}")),
        Seen::Unknown(Why::OwnSide(text)) => Some(text.clone()),
        Seen::Healthy(_) | Seen::Unhealthy(_) | Seen::Unknown(Why::NoCredential | Why::Unreadable(_)) => None,
    }
}
