//! Real HAProxy with round robin in front of the API servers, on the defib host.
//!
//! `write_config` copies the lab's defib.yaml under a new name, with the given text replacements.

use std::path::Path;
use std::process::Child;
use std::time::Duration;

use defib_lab::LabNode;
use defib_lab::layout::VIP;

use crate::support::{E2eContext, TestConfig, wait_until};

const TIMEOUT: Duration = Duration::from_secs(120);

/// An HAProxy; killed when dropped.
struct HaProxy(Child);

impl HaProxy {
    /// Listens on the API servers' own port, so only its behavior shows that it is a load balancer.
    fn start(e2e: &E2eContext) -> HaProxy {
        let servers = LabNode::CONTROL_PLANES.map(|node| format!("  server {node} {}:6443\n", node.address())).concat();
        let timeouts = "  timeout connect 5s\n  timeout client 35s\n  timeout server 35s\n";
        let text = format!("listen api\n  bind 127.0.0.1:6443\n  mode tcp\n  balance roundrobin\n{timeouts}{servers}");
        let file = e2e.lab.layout().run_dir().join("e2e-haproxy.cfg");
        std::fs::write(&file, format!("global\n  maxconn 100\n{text}")).unwrap();
        let mut command = e2e.lab.command_on_defib_host(Path::new("/usr/sbin/haproxy")).unwrap();
        HaProxy(command.arg("-db").arg("-f").arg(file).spawn().unwrap())
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn has_finding(state: &serde_json::Value, prefix: &str) -> bool {
    let mut findings = state["findings"].as_array().into_iter().flatten();
    findings.any(|finding| finding["finding"].as_str().is_some_and(|name| name.starts_with(prefix)))
}

/// Waits until `check` finds the endpoint ready.
fn await_endpoint(e2e: &E2eContext, config: &TestConfig) {
    wait_until("the endpoint is ready", TIMEOUT, || {
        let (code, report) = e2e.run_check_json(config);
        code == 0 && !has_finding(&report, "vip-")
    });
}

pub(crate) fn detects_haproxy_failure(e2e: &E2eContext) {
    let endpoint = |name, endpoint: &str| e2e.write_config(name, &[(&format!("vip: {VIP}:6443"), endpoint)]);
    let by_address = endpoint("haproxy", "vip: 127.0.0.1:6443");
    let by_name = endpoint("dns", "vip: localhost:6443");
    let haproxy = HaProxy::start(e2e);
    await_endpoint(e2e, &by_address);
    await_endpoint(e2e, &by_name);

    // `vip-split` and `vip-flapping` would open after four changes of the backend, at one probe a second.
    let mut daemon = e2e.spawn_daemon(&by_address);
    let status = || e2e.run_status_json(&by_address);
    let first_evaluated_ms = std::cell::OnceCell::new();
    wait_until("the daemon has probed the endpoint for 10 s", TIMEOUT, || {
        let now_ms = status()["as_of_ms"].as_i64();
        now_ms.is_some_and(|now_ms| now_ms - first_evaluated_ms.get_or_init(|| now_ms) >= 10_000)
    });
    assert!(!daemon.has_finding_change("vip-split", "raised") && !daemon.has_finding_change("vip-flapping", "raised"));
    assert_eq!(status()["vip_holder"], serde_json::Value::Null);

    drop(haproxy);
    wait_until("the load balancer is the root cause", TIMEOUT, || status()["root"]["finding"] == "load-balancer-down");
    assert_eq!(status()["state"], "outage");
    let _haproxy = HaProxy::start(e2e);
    wait_until("the outage is over", TIMEOUT, || daemon.has_finding_change("load-balancer-down", "cleared"));
    assert_eq!(daemon.journaled_action_count(), 0);
    assert!(daemon.terminate().success());
}
