//! The running daemon detects a process exit and a hang, each through its intended mechanism.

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
        let _ = self.0.remove_fault(self.1);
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
    let killed = LabNode::Cp2;
    let hung = LabNode::Cp3;
    wait_until("both are known to be well", TIMEOUT, || {
        metric(e2e, "defib_probe_duration_seconds", killed, "etcd.status") > 0.0
            && metric(e2e, "defib_probe_duration_seconds", hung, "apiserver") > 0.0
    });
    let before = lost_connection_count(e2e, killed, "etcd.status");

    e2e.lab.inject_fault(LabFault::Kill(killed, LabComponent::Etcd)).unwrap();
    let hang = LabFault::Hang(hung, Some(LabComponent::KubeApiserver));
    e2e.lab.inject_fault(hang).unwrap();
    let guard = FaultGuard(&e2e.lab, hang);
    wait_until("the death is a finding", TIMEOUT, || {
        daemon.has_node_finding_change("etcd-member-down", killed.name(), "raised")
    });
    wait_until("the silence is a finding", TIMEOUT, || {
        daemon.has_node_finding_change("apiserver-hung", hung.name(), "raised")
    });
    // An exit closes the open connection, which is detected first; the kernel keeps a hung process's connection open.
    assert!(lost_connection_count(e2e, killed, "etcd.status") > before, "the end of the held connection was heard");
    assert_eq!(lost_connection_count(e2e, hung, "apiserver"), 0.0, "who stands still ends nothing");
    drop(guard);
    wait_until("both are well again", TIMEOUT * 2, || {
        daemon.has_node_finding_change("etcd-member-down", killed.name(), "cleared")
            && daemon.has_node_finding_change("apiserver-hung", hung.name(), "cleared")
    });
    assert_eq!(
        daemon.journaled_action_count(),
        0,
        "nothing was done: what stands still has no playbook, and etcd came back"
    );
    assert!(daemon.terminate().success());
}
