//! The measured values of every node, for people and programs to read beside the findings.

use std::collections::BTreeMap;

use crate::diagnosis::apiserver::oom_killed;
use crate::diagnosis::host::steps;
use crate::diagnosis::host::vm_unprioritised::has_priority;
use crate::diagnosis::place::Values;
use crate::diagnosis::{self, memory};
use crate::finding::FindingKey;
use crate::observation::{Apiserver, EtcdMetrics, EtcdStatus, HypervisorHost, NodeName, TalosMachine, VirtualMachine};
use crate::status::Figures;
use crate::view::View;
use crate::window::ELECTIONS_OVER;

/// Of every configured node.
pub(crate) fn of(view: &View<'_>) -> BTreeMap<NodeName, Figures> {
    view.nodes().iter().map(|node| (node.clone(), of_node(view, node))).collect()
}

/// What the steps of a finding need later: the numbers of its node's virtual machine and of its neighbour, and the
/// values of its other placeholders.
pub(crate) fn of_finding(view: &View<'_>, key: &FindingKey) -> (Option<u64>, Option<u64>, Values) {
    let (Some(rule), Some(node)) = (diagnosis::rule(key.rule), key.subject.node()) else { return Default::default() };
    let (vm, neighbour) = if rule.needs_machines() { machines(view, node) } else { (None, None) };
    let mut values = values(view, node);
    values.retain(|name, _| rule.next.iter().any(|step| step.contains(&format!("{{{name}}}"))));
    (vm, neighbour, values)
}

fn values(view: &View<'_>, node: &NodeName) -> Values {
    let mut values = memory::values(view, node, oom_killed::longest(view));
    values.extend(steps::values(view, node));
    values
}

/// The number of its virtual machine, and that of the guest that uses most of its host's CPUs.
fn machines(view: &View<'_>, node: &NodeName) -> (Option<u64>, Option<u64>) {
    (view.world.vms.get(node).copied(), steps::neighbour(view, node).map(|guest| guest.id))
}

#[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes, shown rounded")]
fn of_node(view: &View<'_>, node: &NodeName) -> Figures {
    let window = view.etcd_window(node).ok();
    let (status, metrics) = (view.get::<EtcdStatus>(node).ok(), view.get::<EtcdMetrics>(node).ok());
    let (machine, apiserver) = (view.get::<TalosMachine>(node).ok(), view.get::<Apiserver>(node).ok());
    let (vm, neighbour) = machines(view, node);
    let share = |available: u64, total: u64| (total > 0).then(|| 100.0 * available as f64 / total as f64);
    Figures {
        fsync_p99: window.and_then(|window| window.fsync(0.99)),
        fsync_p50: window.and_then(|window| window.fsync(0.5)),
        commit_p99: window.and_then(|window| window.commit(0.99)),
        commit_p50: window.and_then(|window| window.commit(0.5)),
        peer_round_trip_p99: window.and_then(|window| window.peer_round_trip(0.99)),
        elections: status.map(|_| view.world.windows.elections_since(view.now - ELECTIONS_OVER)),
        db_size_bytes: status.map(|status| status.db_size_bytes as f64).or(metrics.and_then(|one| one.db_size_bytes)),
        db_quota_bytes: metrics.and_then(|metrics| metrics.quota_bytes),
        steal_percent: view.steal_percent(node).ok(),
        memory_available_percent: machine.and_then(|one| share(one.memory_available_bytes, one.memory_total_bytes)),
        load1: machine.map(|machine| machine.load1),
        clock_offset_ms: machine.and_then(|machine| machine.clock_offset_ms),
        apiserver_took: apiserver.map(|apiserver| apiserver.took),
        certificate_not_after: apiserver.and_then(|apiserver| apiserver.certificate_not_after),
        vm,
        has_priority: view.get::<VirtualMachine>(node).is_ok_and(has_priority),
        neighbour,
        defib: view.get::<HypervisorHost>(node).ok().and_then(|host| host.defib.clone()),
        values: values(view, node),
    }
}
