//! So many etcd voters run on one host that etcd loses quorum if this host fails.
//!
//! A cluster of one voter cannot spread its voters, so this rule reports nothing there.

use std::collections::BTreeMap;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind, VirtualMachine};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "voters-share-host",
    meaning: "so many members of etcd run on one host that etcd loses quorum if this host fails",
    title: "etcd loses quorum if one hypervisor host fails",
    next: &[
        "While all members of etcd work, move one control-plane VM to another host. On {voter-host}: `qm migrate {voter} {free-host} --online --with-local-disks`.",
    ],
    without_talos: &[],
    part: Component::Host,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(30_000, 30_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let mut on: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut unknown = None;
    for node in view.nodes().iter().filter(|node| !view.get::<EtcdStatus>(node).is_ok_and(|status| status.learner)) {
        match view.get::<VirtualMachine>(node) {
            Ok(vm) => on.entry(&vm.host).or_default().push(format!("{node} (VM {})", vm.id)),
            Err(why) => unknown = unknown.or(Some(why.of(node))),
        }
    }
    let (voters, quorum) = (view.voters(), view.quorum());
    let fatal = |(_, nodes): &(&&str, &Vec<String>)| nodes.len() > 1 && voters - nodes.len().min(voters) < quorum;
    let host = on.iter().filter(fatal).max_by_key(|(_, nodes)| nodes.len());
    match (host, unknown) {
        (Some((host, nodes)), _) => {
            let (all, here) = (nodes.join(", "), nodes.len());
            Verdict::raised(format!("{here} of {voters} voters are on {host}: {all}; quorum needs {quorum}"))
        }
        (None, Some(why)) => Verdict::Unknown(why),
        (None, None) => Verdict::Clear,
    }
}
