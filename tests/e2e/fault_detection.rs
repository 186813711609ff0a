//! The running daemon detects a process exit and a hang. Only the exit shows as a closed connection.
//!
//! `write_config` copies the lab's defib.yaml under a new name, with the given text replacements.

use std::time::Duration;

use defib_lab::fault::LabFault;
use defib_lab::layout::LabComponent;
use defib_lab::{Lab, LabNode};

use crate::daemon::http_get;
use crate::support::{E2eContext, wait_until};

/// Generous timeout for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Clears the fault on drop, so that a failed test leaves no hung process.
struct FaultGuard<'a>(&'a Lab, LabFault);

impl Drop for FaultGuard<'_> {
    fn drop(&mut self) {
        let FaultGuard(lab, fault) = self;
        let _ = lab.remove_fault(*fault);
    }
}

/// Returns one of the daemon's metrics for a node and a probe kind; 0 while there is none.
fn metric(e2e: &E2eContext, name: &str, node: LabNode, kind: &str) -> f64 {
    let response = e2e.run_on_defib_host(async || http_get("http://127.0.0.1:9870/metrics").await);
    let (_, text) = response.unwrap_or_default();
    let labels = [format!("target=\"{node}\""), format!("kind=\"{kind}\"")];
    let wanted = |line: &&str| {
        line.starts_with(&format!("{name}{{")) && labels.iter().all(|label| line.contains(label.as_str()))
    };
    text.lines().find(wanted).map_or(0.0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
}

fn lost_connection_count(e2e: &E2eContext, node: LabNode, kind: &str) -> f64 {
    metric(e2e, "defib_suspicions_total", node, kind)
}

pub(crate) fn detects_exit_and_hang(e2e: &E2eContext) {
    let config = e2e.write_config("detect", &[]);
    let mut daemon = e2e.spawn_daemon(&config);
    let killed_node = LabNode::Cp2;
    let hung_node = LabNode::Cp3;
    wait_until("both nodes were probed", TIMEOUT, || {
        metric(e2e, "defib_probe_duration_seconds", killed_node, "etcd.status") > 0.0
            && metric(e2e, "defib_probe_duration_seconds", hung_node, "apiserver") > 0.0
    });
    let before = lost_connection_count(e2e, killed_node, "etcd.status");

    e2e.lab.inject_fault(LabFault::Kill(killed_node, LabComponent::Etcd)).unwrap();
    let hang = LabFault::Hang(hung_node, Some(LabComponent::KubeApiserver));
    e2e.lab.inject_fault(hang).unwrap();
    let guard = FaultGuard(&e2e.lab, hang);
    wait_until("the etcd exit is detected", TIMEOUT, || {
        daemon.has_node_finding_change("etcd-member-down", killed_node.name(), "raised")
    });
    wait_until("the API server hang is detected", TIMEOUT, || {
        daemon.has_node_finding_change("apiserver-hung", hung_node.name(), "raised")
    });
    // An exit closes the open connection, which is detected first; the kernel keeps a hung process's connection open.
    assert!(lost_connection_count(e2e, killed_node, "etcd.status") > before, "the closed connection was noticed");
    assert_eq!(lost_connection_count(e2e, hung_node, "apiserver"), 0.0, "a hung process closes no connection");
    drop(guard);
    wait_until("both findings are resolved", TIMEOUT * 2, || {
        daemon.has_node_finding_change("etcd-member-down", killed_node.name(), "cleared")
            && daemon.has_node_finding_change("apiserver-hung", hung_node.name(), "cleared")
    });
    assert_eq!(daemon.journaled_action_count(), 0, "defib took no action");
    assert!(daemon.terminate().success());
}
