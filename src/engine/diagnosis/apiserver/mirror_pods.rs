//! Reads the control plane's mirror pods for the rules, and decides when their status is current.
//!
//! A mirror pod keeps its last status, usually Running, when its kubelet or container runtime stops. On kubeadm, the
//! kubelet writes through the API server on its own node, so the same happens when that API server is down.
//!
//! `ControlPlaneObjects` are the leases, Node conditions and mirror pods that defib reads from a ready API server. A
//! `KubeletReport` is the part of them that one kubelet wrote.

use std::time::Duration;

use crate::observation::{ControlPlaneObjects, KubeletReport, MirrorPod, NodeName, ProbeData, ProbeKind};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::{HumanDuration, episodes};

/// The waiting reason during the kubelet's restart backoff.
pub(super) const CRASH_LOOP_BACK_OFF: &str = "CrashLoopBackOff";
/// A container that has run for this long is no longer crash-looping, however long its earlier runs were.
pub(super) const MIN_STABLE_POD_UPTIME: Duration = Duration::from_secs(120);

/// A kubelet retries a failed status update every 10 s, and defib reads the pods every 10 s.
const STATUS_UPDATE_DELAY: Duration = Duration::from_secs(25);
/// One restart may be a rollout, or the loss of a leader election.
const MIN_CRASH_LOOP_RESTARTS: u64 = 2;
/// The kubelet waits this long before a restart only after three exits in a row.
const THIRD_BACK_OFF: Duration = Duration::from_secs(20);

pub(crate) fn lookup_control_plane_objects<'a>(view: &ClusterView<'a>) -> ProbeLookup<'a> {
    // Rules call this often, and building the target allocates.
    if !view.settings.enabled_probes.contains(&ProbeKind::ControlPlaneObjects) {
        return ProbeLookup::NotConfigured;
    }
    view.lookup_cluster_probe(ProbeKind::ControlPlaneObjects)
}

pub(crate) fn control_plane_objects<'a>(view: &ClusterView<'a>) -> Option<&'a ControlPlaneObjects> {
    match lookup_control_plane_objects(view).probe_data()? {
        ProbeData::ControlPlaneObjects(objects) => Some(objects),
        _ => None,
    }
}

pub(crate) fn node_state_from_api<'a>(view: &ClusterView<'a>, node: &NodeName) -> Option<&'a KubeletReport> {
    control_plane_objects(view)?.kubelets.get(node)
}

/// Returns the mirror pods of a node; `None` if it has none, or if their status may be out of date.
pub(super) fn current_mirror_pods<'a>(view: &ClusterView<'a>, node: &NodeName) -> Option<&'a [MirrorPod]> {
    current_kubelet_report(view, node).map(|kubelet| kubelet.mirror_pods.as_slice()).filter(|pods| !pods.is_empty())
}

/// Returns what the node's kubelet has written, unless the status of its pods may be out of date.
pub(crate) fn current_kubelet_report<'a>(view: &ClusterView<'a>, node: &NodeName) -> Option<&'a KubeletReport> {
    let kubelet = node_state_from_api(view, node)?;
    let is_kubelet_working =
        kubelet.lease_age.is_some() && kubelet.stale_lease_age().is_none() && kubelet.is_node_ready != Some(false);
    let changed_at = view.observations.probe_history.apiserver_readiness_changed_at(node);
    let is_apiserver_working =
        view.is_apiserver_ready(node) && changed_at.is_none_or(|at| view.now.duration_since(at) >= STATUS_UPDATE_DELAY);
    (is_kubelet_working && is_apiserver_working).then_some(kubelet)
}

/// Whether the container exits soon after every start. The restart count alone may be months old.
pub(super) fn is_crash_looping(
    view: &ClusterView<'_>,
    node: &NodeName,
    pod: &MirrorPod,
    finding_was_open: bool,
) -> bool {
    let Some(exit) = &pod.last_exit else { return false };
    if pod.restart_count < MIN_CRASH_LOOP_RESTARTS {
        return false;
    }
    let recovery_time = episodes::recovery_time(exit.run_duration).min(MIN_STABLE_POD_UPTIME);
    if pod.running_for.is_some_and(|time| time >= recovery_time || view.is_covered_by_guided_repair(Some(node), time)) {
        return false;
    }
    if finding_was_open {
        return true;
    }
    let exited_early = exit.run_duration < MIN_STABLE_POD_UPTIME;
    match pod.running_for {
        Some(running_for) => exited_early && exit.age.saturating_sub(running_for) >= THIRD_BACK_OFF,
        None => exited_early || pod.waiting_reason.as_deref() == Some(CRASH_LOOP_BACK_OFF),
    }
}

/// Describes the container's state, restarts, last exit and last warning. The text starts with the container's name.
pub(crate) fn describe_pod(pod: &MirrorPod) -> String {
    let state = match (pod.running_for, &pod.waiting_reason) {
        (Some(time), _) if pod.is_ready => format!("has been running for {}", HumanDuration(time)),
        (Some(time), _) => format!("has been running for {} but is not ready", HumanDuration(time)),
        (None, Some(reason)) => format!("is in {reason}"),
        (None, None) => "is not running".to_owned(),
    };
    let restarts = match pod.restart_count {
        0 => String::new(),
        1 => " (1 restart)".to_owned(),
        count => format!(" ({count} restarts)"),
    };
    let mut text = format!("{} {state}{restarts}", pod.name);
    if let Some(exit) = &pod.last_exit {
        let reason = if ["", "Error"].contains(&&*exit.reason) { String::new() } else { format!(" ({})", exit.reason) };
        text += &format!(". The last exit was {} ago, with code {}{reason}", HumanDuration(exit.age), exit.exit_code);
    }
    if let Some(warning) = &pod.last_warning {
        text += &format!(". The kubelet reports \"{warning}\"");
    }
    text
}
