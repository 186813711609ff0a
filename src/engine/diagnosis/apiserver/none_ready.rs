//! No API server is ready although etcd works: the connection between them is broken for all.
//!
//! The API servers share one CA for their etcd client certificates, and often one firewall. So a fault there stops all
//! of them, and is one outage of the cluster. While an API server runs, it names etcd among its failing checks. After
//! it has crashed for that reason, defib remembers its last report. After quorum returns, API servers are not ready
//! either, because their kubelets wait. Those did not fail while etcd served, so they do not count here.

use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::etcd_access::fails_at_etcd;
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, Failure, NodeName, ProbeKind};
use crate::reason::UnknownReason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "no-apiserver-ready",
    meaning: "etcd has quorum and answers defib, but no API server is ready, and most of them report that etcd fails. Their client certificate for etcd, or the network to port 2379, is broken",
    title: "the API servers cannot use etcd, although etcd works",
    next: &[
        "Check the API servers' client certificate for etcd, and the firewall on etcd's client port.",
        "See which of their checks fail: `kubectl -s https://{any}:{port} get --raw '/readyz?verbose'`.",
    ],
    without_talos: &[],
    part: Component::Access,
    ill: Ill::Silent,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoApiServer, "none can use etcd, although etcd has quorum")],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Apiserver, ProbeKind::EtcdReadLinearizable],
    // As `apiserver-not-ready`, so that both open together and make one incident.
    timing: Timing::ms(4_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let (nodes, mut shut_out, mut unknown) = (view.nodes(), Vec::new(), Vec::new());
    for node in nodes {
        match state(view, node) {
            State::Ready => return Verdict::Clear,
            State::ShutOut => shut_out.push(node.as_str()),
            State::Unknown(why) => unknown.push(why.of(node)),
            State::Otherwise => {}
        }
    }
    let most = |count: usize| count * 2 > nodes.len();
    match unknown.pop() {
        Some(why) if most(shut_out.len() + unknown.len() + 1) => Verdict::Unknown(why),
        None if most(shut_out.len()) => {
            Verdict::raised(format!("etcd answers defib, but not the API servers on {}", shut_out.join(", ")))
        }
        _ => Verdict::Clear,
    }
}

/// The state of one API server.
enum State {
    Ready,
    /// It cannot use etcd while its own node's member serves defib, or it could not until it crashed.
    ShutOut,
    /// It is not ready for another reason, or etcd does not serve.
    Otherwise,
    Unknown(UnknownReason),
}

fn state(view: &View<'_>, node: &NodeName) -> State {
    let hidden = |kind| {
        let look = view.look_node(node, kind);
        let tells_nothing = look.failure().map_or(look.facts().is_none(), Failure::is_unreadable);
        tells_nothing.then(|| State::Unknown(look.why(kind)))
    };
    match view.get::<Apiserver>(node) {
        Ok(says) if says.ready => State::Ready,
        Ok(says) if fails_at_etcd(says) && view.etcd_serving(node) => State::ShutOut,
        Ok(says) if fails_at_etcd(says) => hidden(ProbeKind::EtcdReadLinearizable).unwrap_or(State::Otherwise),
        _ if view.world.etcd_access.failed(node, view.now).is_some() => State::ShutOut,
        Ok(_) => State::Otherwise,
        Err(_) => hidden(ProbeKind::Apiserver).unwrap_or(State::Otherwise),
    }
}
