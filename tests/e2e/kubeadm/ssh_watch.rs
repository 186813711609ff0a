//! The watch of a healthy node: what it reports, what it costs the node, and how early it leads to a finding.

use std::time::{Duration, Instant};

use defib_clusters::node_driver::ssh::watch::{SshWatchEvent, parse_watch_line};
use defib_engine::observation::ProbeKind;
use defib_harness::assert_time_limit_if_enabled;
use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::{KubeadmCluster, TIMEOUT};
use crate::support::{DaemonProcess, wait_until};

/// The interval of the least frequent request, so that each request counts.
const MEASUREMENT_PERIOD: Duration = Duration::from_secs(300);
/// Prints the CPU time of sshd with all its descendants, of systemd and of D-Bus, in microseconds.
const PRINT_CPU_TIME: &str = "cd /sys/fs/cgroup/unified || cd /sys/fs/cgroup; \
    echo $(($(sed -n 's/usage_usec/+/p' {init.scope,system.slice/{ssh,dbus}.service}/cpu.stat)))";

pub(super) fn reports_changes(cluster: &KubeadmCluster) {
    cluster.run_on_node(
        Cp3,
        "touch events; systemd-run --unit watch sh -c 'printf %-64s \"T watch\" | defib-node > /root/events'",
    );
    for (change, event) in [
        ("true", SshWatchEvent::Heartbeat),
        ("systemctl reload haproxy", SshWatchEvent::Changed(&[ProbeKind::NodeServices])),
        ("ip address replace 127.0.0.9/32 dev lo", SshWatchEvent::Changed(&[ProbeKind::MachineIdentity])),
    ] {
        wait_until(&format!("the watch reports {event:?}"), TIMEOUT, || {
            let output = cluster.run_on_node(Cp3, &format!("{change}; cat events"));
            output.lines().any(|line| parse_watch_line(line) == Some(event))
        });
    }
    cluster.run_on_node(Cp3, "systemctl stop watch");
}

pub(super) fn measure_node_cpu_usage(cluster: &KubeadmCluster) {
    let cpu_time = |node| Duration::from_micros(cluster.run_on_node(node, PRINT_CPU_TIME).trim().parse().unwrap());
    for node in LabNode::CONTROL_PLANES {
        cluster.retry_on_node(node, "systemctl status ssh | grep journalctl");
    }
    let before = LabNode::CONTROL_PLANES.map(|node| (node, cpu_time(node)));
    std::thread::sleep(MEASUREMENT_PERIOD);
    for (node, before) in before {
        let used = cpu_time(node) - before;
        cluster.log(&format!("{node} spent {:.2}% of a core", used.div_duration_f64(MEASUREMENT_PERIOD) * 100.0));
        assert_time_limit_if_enabled(used, MEASUREMENT_PERIOD / 100);
    }
}

/// No probe from outside sees these faults. Each limit is the rule's delay plus a second, and for a hang also the
/// interval and the timeouts of the health check.
pub(super) fn measure_detection_times(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    for (node, fault, repair, finding, limit_s) in [
        (Cp1, "stop kubelet", "start kubelet", "kubelet-down", 5),
        (Cp2, "stop haproxy", "start haproxy", "haproxy-down", 7),
        (Cp3, "kill --signal=STOP kubelet", "kill --signal=CONT kubelet", "kubelet-unhealthy", 24),
    ] {
        cluster.run_on_node(node, &format!("systemctl {fault}"));
        let started = Instant::now();
        wait_until(finding, TIMEOUT, || daemon.has_node_finding_change(finding, node.name(), "raised"));
        let elapsed = started.elapsed();
        cluster.log(&format!("{finding} opened after {elapsed:.1?}"));
        assert_time_limit_if_enabled(elapsed, Duration::from_secs(limit_s));
        cluster.run_on_node(node, &format!("systemctl {repair}"));
        cluster.await_recovery();
    }
}
