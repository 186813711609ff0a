//! Each test ends the same outage five times in a row with unchanged built-in playbooks. etcd, containerd, the kubelets
//! and the API servers are real. The Talos API and kube-vip are simulated, and a reboot kills and restarts every
//! process of the node.

mod faults;
mod round;

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use defib_lab::{LabComponent, LabFault};

use crate::support::{E2eContext, repair_test_rounds};
use round::{RepairRound, StartedBy};

/// The daemon starts the first repair, after every delay. The operator starts the others, which saves those minutes.
fn repeat(e2e: &E2eContext, test: impl Fn(StartedBy)) {
    for number in repair_test_rounds() {
        test(if number == 1 { StartedBy::Daemon } else { StartedBy::Operator });
        e2e.heal_lab();
    }
}

pub(crate) fn restarts_stuck_kubelet(e2e: &E2eContext) {
    repeat(e2e, |started_by| {
        let round = RepairRound::start(e2e, started_by, &["unwedge-kubelet"]);
        let _pipe = faults::block_manifest_reader(e2e, Cp2);
        round.await_repair(Cp2);
    });
}

pub(crate) fn reboots_node_with_stuck_kubelet(e2e: &E2eContext) {
    repeat(e2e, |started_by| {
        let round = match started_by {
            StartedBy::Daemon => RepairRound::start(e2e, started_by, &["unwedge-kubelet", "reboot-wedged"]),
            StartedBy::Operator => RepairRound::start(e2e, started_by, &["reboot-wedged"]),
        };
        faults::move_etcd_leader(e2e, Cp1);
        let _mount = faults::HiddenManifests::mount(e2e, Cp2);
        round.await_repair(Cp2);
    });
}

/// The daemon would need a failed `restart-kubelet` first, so the operator starts every round.
pub(crate) fn reboots_node_while_api_is_down(e2e: &E2eContext) {
    repeat(e2e, |_| {
        let round = RepairRound::start(e2e, StartedBy::Operator, &["reboot-unrevived"]);
        faults::move_etcd_leader(e2e, Cp1);
        let _mounts = LabNode::CONTROL_PLANES.map(|node| faults::HiddenManifests::mount(e2e, node));
        round.await_repair(Cp2);
    });
}

pub(crate) fn reboots_node_with_hung_etcd(e2e: &E2eContext) {
    repeat(e2e, |started_by| {
        let round = RepairRound::start(e2e, started_by, &["reboot-hung-etcd"]);
        e2e.lab.inject_fault(LabFault::Hang(Cp3, Some(LabComponent::Etcd))).unwrap();
        round.await_repair(Cp3);
    });
}

pub(crate) fn reboots_leader_with_hung_runtime(e2e: &E2eContext) {
    repeat(e2e, |started_by| {
        faults::move_etcd_leader(e2e, Cp2);
        let playbooks = ["move-leader-for-reboot", "reboot-runtime"];
        let round = RepairRound::start(e2e, started_by, &playbooks);
        e2e.lab.inject_fault(LabFault::Hang(Cp2, Some(LabComponent::Containerd))).unwrap();
        e2e.lab.inject_fault(LabFault::Kill(Cp2, LabComponent::KubeApiserver)).unwrap();
        round.await_repair(Cp2);
    });
}

pub(crate) fn moves_stalling_leader(e2e: &E2eContext) {
    repeat(e2e, |started_by| {
        faults::move_etcd_leader(e2e, Cp2);
        let round = RepairRound::start(e2e, started_by, &["move-leader"]);
        faults::stall_etcd_during(e2e, Cp2, || round.await_repair(Cp2));
        assert_ne!(faults::etcd_leader(e2e), Cp2);
    });
}

pub(crate) fn restarts_hung_kube_vip(e2e: &E2eContext) {
    for number in repair_test_rounds() {
        let pod = faults::KubeVipPod::start(e2e, Cp1, number);
        let round = RepairRound::start(e2e, StartedBy::Daemon, &["revive-vip"]);
        pod.hang_without_vip(e2e);
        round.await_repair(Cp1);
    }
}

pub(crate) fn replaces_removed_member(e2e: &E2eContext) {
    repeat(e2e, |_| {
        faults::move_etcd_leader(e2e, Cp1);
        let old_id = faults::etcd_member_id(e2e, Cp3);
        // A daemon that saw the removal would wait ten minutes for the member list to settle.
        faults::remove_etcd_member(e2e, old_id);
        RepairRound::start_during_fault(e2e, StartedBy::Operator, &["replace-removed-member"]).await_repair(Cp3);
        assert_ne!(faults::etcd_member_id(e2e, Cp3), old_id);
    });
}
