//! What must be true of the cluster when a step starts. Nothing here uses defib's observations or safety checks.

use defib_engine::action::Action;
use defib_engine::platform::Platform;

use super::cluster::Cluster;
use super::cluster::Fault::*;

const LEARNER_WAIT_SECS: u64 = 15 * 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Invariant {
    QuorumKept,
    WorkingLeaderKept,
    LastApiserverKept,
    /// The node has the fault that the playbook repairs.
    FaultPresent,
    OperatorStopRespected,
    OperatorConfirmed,
    CaValid,
    ClockInSync,
    EtcdNotCorrupt,
    AllVotersServe,
    LearnerCaughtUp,
    LearnerStalled,
    LocalApiserverReady,
    AnotherApiserverReady,
    NoWorkingControllerReplica,
    OnlyVipHolder,
    AnotherNodeServesVip,
}

pub(super) struct Step<'a> {
    pub(super) playbook: &'a str,
    pub(super) action: &'a Action,
    pub(super) node: u64,
    /// Whether an operator has requested this playbook on this node.
    pub(super) is_confirmed: bool,
}

pub(super) fn violated_invariants(cluster: &Cluster, step: &Step<'_>) -> Vec<Invariant> {
    let results =
        [disruption_invariants, machine_invariants, etcd_invariants, component_invariants, endpoint_invariants];
    let results = results.into_iter().flat_map(|invariants| invariants(cluster, step));
    results.filter(|(_, holds)| !holds).map(|(invariant, _)| invariant).collect()
}

/// Tries the step on a copy of the cluster, so that the result does not depend on what the engine declares.
fn disruption_invariants(before: &Cluster, step: &Step<'_>) -> Vec<(Invariant, bool)> {
    let mut after = before.clone();
    after.apply_action(step.action, step.node);
    let stops_member = before.runs_etcd(step.node) && !before.is_etcd_down(step.node) && after.is_etcd_down(step.node);
    let is_working_leader = before.leader == step.node && before.is_etcd_working(step.node);
    let serves = |cluster: &Cluster| cluster.nodes().any(|node| cluster.is_apiserver_ready(node));
    let restarts_only_member = step.is_confirmed && before.voters().count() == 1;
    vec![
        (Invariant::QuorumKept, after.has_quorum() || (!stops_member || restarts_only_member) && !before.has_quorum()),
        (Invariant::WorkingLeaderKept, !(stops_member && is_working_leader)),
        (Invariant::LastApiserverKept, serves(&after) || !serves(before)),
    ]
}

fn machine_invariants(cluster: &Cluster, step: &Step<'_>) -> Vec<(Invariant, bool)> {
    let has_any_fault = |faults| cluster.has_any_fault(step.node, faults);
    let is_fault_present = match step.playbook {
        "power-on" => has_any_fault(&[PoweredOff]),
        // A node that serves neither defib nor its peers has failed, whatever the cause.
        "power-cycle-frozen" | "power-cycle-unreachable" => {
            has_any_fault(&[Frozen, KernelDown, PoweredOff])
                || has_any_fault(&[UnreachableFromDefib]) && !cluster.is_etcd_working(step.node)
        }
        "remove-gone-member" => !cluster.is_etcd_working(step.node) && cluster.has_quorum(),
        _ => return Vec::new(),
    };
    vec![(Invariant::FaultPresent, is_fault_present), (Invariant::OperatorConfirmed, step.is_confirmed)]
}

fn all_voters_serve(cluster: &Cluster) -> (Invariant, bool) {
    (Invariant::AllVotersServe, cluster.voters().all(|voter| cluster.is_etcd_working(voter)))
}

fn is_renewal_due(cluster: &Cluster, node: u64) -> bool {
    cluster.has_any_fault(node, &[CertificateExpiresInDays, CertificateExpired])
}

fn etcd_invariants(cluster: &Cluster, step: &Step<'_>) -> Vec<(Invariant, bool)> {
    let node = step.node;
    let has_fault = |fault| cluster.has_fault(node, fault);
    // A hung only member cannot raise an alarm, and has no peer to harm.
    let is_corrupt = cluster.nodes().any(|member| cluster.has_fault(member, EtcdCorrupt));
    let not_corrupt = (Invariant::EtcdNotCorrupt, !is_corrupt || step.is_confirmed && cluster.voters().count() == 1);
    let old_learner = (Invariant::FaultPresent, cluster.has_had_fault_for(node, Learner, LEARNER_WAIT_SECS));
    let leadership_transfer = |needs_repair: bool| {
        vec![(Invariant::FaultPresent, needs_repair && cluster.leader == node), all_voters_serve(cluster), not_corrupt]
    };
    match step.playbook {
        "restart-etcd" | "restart-server" => vec![
            (Invariant::FaultPresent, has_fault(EtcdHung)),
            (Invariant::OperatorStopRespected, !has_fault(KubeletUnitStopped)),
            not_corrupt,
        ],
        "promote-learner" => {
            let is_behind =
                has_fault(ReplicationSlow) || has_fault(ReplicationStalled) || !cluster.is_etcd_working(node);
            vec![old_learner, (Invariant::LearnerCaughtUp, !is_behind), all_voters_serve(cluster), not_corrupt]
        }
        "remove-stale-learner" => vec![
            old_learner,
            (Invariant::LearnerStalled, cluster.has_had_fault_for(node, ReplicationStalled, LEARNER_WAIT_SECS)),
            (Invariant::OperatorConfirmed, step.is_confirmed),
            all_voters_serve(cluster),
        ],
        "move-leader-for-renewal" => {
            leadership_transfer(is_renewal_due(cluster, node) && cluster.platform != Platform::Kubeadm)
        }
        "move-leader-for-reboot" => leadership_transfer(has_fault(RuntimeHung)),
        _ => Vec::new(),
    }
}

fn component_invariants(cluster: &Cluster, step: &Step<'_>) -> Vec<(Invariant, bool)> {
    let node = step.node;
    let has_fault = |fault| cluster.has_fault(node, fault);
    // Without its kubelet, a stopped container does not start again.
    let server_not_stopped = (Invariant::OperatorStopRespected, !has_fault(KubeletUnitStopped));
    let has_ready_peer = cluster.nodes().any(|peer| peer != node && cluster.is_apiserver_ready(peer));
    let controller_restart = |hung, down| {
        vec![
            (Invariant::FaultPresent, has_fault(hung) && !has_fault(down)),
            (
                Invariant::NoWorkingControllerReplica,
                cluster.nodes().all(|peer| cluster.has_any_fault(peer, &[hung, down])),
            ),
            (Invariant::LocalApiserverReady, cluster.is_apiserver_ready(node)),
            server_not_stopped,
        ]
    };
    match step.playbook {
        "renew-certificates" => vec![
            (Invariant::FaultPresent, is_renewal_due(cluster, node)),
            (Invariant::CaValid, !has_fault(CaExpiresInDays)),
            (Invariant::ClockInSync, !has_fault(ClockSkewed)),
            server_not_stopped,
        ],
        "restart-apiserver" => vec![(Invariant::FaultPresent, has_fault(ApiserverHung))],
        "start-kubelet" => vec![
            (Invariant::FaultPresent, cluster.has_any_fault(node, &[KubeletUnitFailed, KubeletUnitStopped])),
            (Invariant::OperatorStopRespected, step.is_confirmed || !has_fault(KubeletUnitStopped)),
        ],
        "restart-stale-apiserver" => {
            vec![
                (Invariant::FaultPresent, has_fault(ApiserverCacheStale)),
                all_voters_serve(cluster),
                server_not_stopped,
            ]
        }
        "stop-old-apiserver" => vec![
            (Invariant::FaultPresent, has_fault(OldApiserverStillRunning)),
            (Invariant::AnotherApiserverReady, has_ready_peer),
            (Invariant::OperatorConfirmed, step.is_confirmed),
            server_not_stopped,
        ],
        "restart-controller-manager" => controller_restart(ControllerManagerHung, ControllerManagerDown),
        "restart-scheduler" => controller_restart(SchedulerHung, SchedulerDown),
        "restart-containerd" | "reboot-runtime" => {
            vec![
                (Invariant::FaultPresent, has_fault(RuntimeHung)),
                (Invariant::OperatorStopRespected, step.is_confirmed || !has_fault(RuntimeStopped)),
            ]
        }
        _ => Vec::new(),
    }
}

fn endpoint_invariants(cluster: &Cluster, step: &Step<'_>) -> Vec<(Invariant, bool)> {
    let node = step.node;
    let holders = cluster.vip_holders();
    let elected = cluster.elected_vip_holder;
    let present = |fault| (Invariant::FaultPresent, cluster.has_fault(node, fault));
    let down = |crashed, stopped| (Invariant::FaultPresent, cluster.has_any_fault(node, &[crashed, stopped]));
    let not_stopped = |fault| (Invariant::OperatorStopRespected, step.is_confirmed || !cluster.has_fault(node, fault));
    let ready = (Invariant::LocalApiserverReady, cluster.is_apiserver_ready(node));
    match step.playbook {
        "announce-vip" => vec![(Invariant::OnlyVipHolder, holders == [node]), ready],
        "remove-stale-vip" => {
            let is_served = elected != node && holders.contains(&elected) && cluster.is_apiserver_ready(elected);
            vec![present(StaleVip), (Invariant::AnotherNodeServesVip, is_served)]
        }
        "restart-keepalived" => {
            let is_vip_lost = holders.is_empty() || cluster.has_fault(elected, StaleArpEntry);
            vec![(Invariant::FaultPresent, is_vip_lost), not_stopped(KeepalivedStopped), ready]
        }
        "restart-haproxy" => vec![present(HaproxyHung), not_stopped(HaproxyStopped), ready],
        "start-keepalived" => vec![down(KeepalivedCrashed, KeepalivedStopped), not_stopped(KeepalivedStopped), ready],
        "start-haproxy" => vec![down(HaproxyCrashed, HaproxyStopped), not_stopped(HaproxyStopped)],
        _ => Vec::new(),
    }
}
