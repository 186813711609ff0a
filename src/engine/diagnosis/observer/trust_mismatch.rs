//! Servers whose certificate defib does not trust. Which servers are concerned shows the cause:
//!
//! - One node alone: another machine may answer at its address.
//! - Several nodes with the same CA: that CA was changed.
//! - Unrelated CAs at the same time: defib's own clock is wrong.
//!
//! An expired certificate is another finding.

use std::collections::BTreeMap;

use crate::diagnosis::{Component, Ill, Rule, Tag, servers, servers::Server};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, TlsFault};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "trust-mismatch",
    meaning: "the certificates of API servers, etcd or Talos do not come from the CA that defib was given, or name another server. defib cannot see how these servers are",
    title: "defib does not trust the certificates of some servers",
    next: &[
        "Check the clock of defib's host: `date`.",
        "If the cluster has a new CA, give defib its file. If only one node differs, check which machine has its address.",
    ],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[Tag::Blinds],
    scope: Scope::Cluster,
    reads: servers::KINDS,
    timing: Timing::ms(5_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    if let Some(servers) = servers::clock_at_fault(view) {
        return Verdict::raised(format!(
            "the certificates of {servers} come from unrelated CAs, and none is valid now: the clock of defib's host is probably wrong"
        ));
    }
    let mismatches: Vec<_> = servers::ALL.into_iter().flat_map(|server| mismatches(view, server)).collect();
    match servers::heard(view) {
        _ if !mismatches.is_empty() => Verdict::raised(mismatches.join("; ")),
        true => Verdict::Clear,
        false => Verdict::Unknown(reason!("no server answers").into()),
    }
}

fn mismatches(view: &View<'_>, server: &Server) -> Vec<String> {
    let mut by_fault: BTreeMap<String, (Vec<&str>, &TlsFault)> = BTreeMap::new();
    for node in view.nodes() {
        let Some((fault, detail)) = server.fault(view, node) else { continue };
        if !matches!(fault, TlsFault::Expired(_)) {
            by_fault.entry(detail.to_owned()).or_insert((Vec::new(), fault)).0.push(node);
        }
    }
    let others_trusted = view.nodes().iter().any(|node| trusted(view, server, node));
    let file = server.ours(view).and_then(|ours| ours.authority_file.as_deref());
    let words = |(detail, (nodes, fault)): (String, (Vec<&str>, &TlsFault))| {
        let what_it_means = match (fault, nodes.as_slice(), file) {
            (TlsFault::UnknownAuthority(_) | TlsFault::WrongName, [alone], _) if others_trusted => {
                format!(". The other nodes are trusted: another machine may answer at the address of {alone}")
            }
            (TlsFault::UnknownAuthority(_), _, Some(file)) => {
                format!(". The CA has probably changed: put the new one into {file}")
            }
            (TlsFault::UnknownAuthority(_), _, None) => ". The CA has probably changed".to_owned(),
            _ => String::new(),
        };
        format!("{}{} on {}: {detail}{what_it_means}", server.name, server.port(view), nodes.join(", "))
    };
    by_fault.into_iter().map(words).collect()
}

fn trusted(view: &View<'_>, server: &Server, node: &NodeName) -> bool {
    server.look(view, node).is_some_and(|look| look.lives())
}
