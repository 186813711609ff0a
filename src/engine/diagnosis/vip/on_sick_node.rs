//! The VIP is on a node whose API server is not ready, while another node's is.
//!
//! defib knows the holder by the certificate that answers at the VIP, if each API server has its own. If the port is
//! closed there, Talos says which machine has the address. Without Talos, it is the only node whose own port is closed.
//! Neither kube-vip nor Talos looks at the API server behind the VIP: a holder whose API server is in back-off keeps it
//! for up to five minutes (seen on Talos 1.13.9).

use crate::diagnosis::without_talos::{HOLDER, USE_A_NODE};
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Facts, Failure, NodeName, ProbeKind, Target};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vip-on-sick-node",
    meaning: "the API server behind the VIP is not ready, while another node's is",
    title: "the virtual address (VIP) leads to a node whose API server is not ready",
    next: &[
        "Use a node's own address for now: `kubectl -s https://{ready}:{port} get nodes`.",
        "Talos VIP: restart the kubelet on the node that holds it: `talosctl -n {holder} service kubelet restart`.",
        "kube-vip: restart its container there. Find the ID: `talosctl -n {holder} containers -k`. Then: `talosctl -n {holder} restart -k ID`.",
    ],
    without_talos: &[
        USE_A_NODE,
        HOLDER,
        "Let another node take it. There: `crictl stop --timeout 10 $(crictl ps -q --name '^kube-vip$')` or `systemctl stop keepalived`. Start keepalived again when the API server there is ready.",
    ],
    part: Component::Vip,
    ill: Ill::Away,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::VipUnusable, "it leads to an API server that is not ready")],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Vip, ProbeKind::Apiserver, ProbeKind::TalosIdentity],
    timing: Timing::ms(3_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    if view.load_balancer_port().is_some() {
        return Verdict::Clear;
    }
    let look = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    if look.failure() == Some(&Failure::Refused) {
        let ready = |node: &&NodeName| view.apiserver_ready(node);
        return match (view.closed_vip_holder(), view.nodes().iter().find(ready)) {
            (Some(holder), Some(well)) if !ready(&holder) => {
                Verdict::raised(format!("{holder} holds it, and its API server does not run; {well} is ready"))
            }
            _ => Verdict::Clear,
        };
    }
    let Some(Facts::Vip(vip)) = look.facts() else {
        // If nothing answers at the VIP, that is a finding of its own.
        return look.unknown(ProbeKind::Vip).map_or(Verdict::Clear, Verdict::Unknown);
    };
    if vip.ready {
        return Verdict::Clear;
    }
    let ready: Vec<_> = view.nodes().iter().filter(|node| view.apiserver_ready(node)).collect();
    match (ready.as_slice(), view.world.windows.holder()) {
        ([], _) => Verdict::Clear,
        ([well, ..], Some(holder)) if !ready.contains(&holder) => {
            Verdict::raised(format!("{holder} holds it and is not ready; {well} is"))
        }
        ([well, ..], None) => Verdict::raised(format!("the node that holds it is not ready; {well} is")),
        // The node's API server became ready between the two looks.
        (_, Some(_)) => Verdict::Clear,
    }
}
