//! Tests defib against a node built from Talos's own messages and state server. The wire format, and the effect of a
//! restart that loses its caller, come from Talos rather than from this project.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::time::Duration;

use serde_json::json;

use crate::official_talos_clients::await_successful_talos_probes;
use crate::support::{E2eContext, TestConfig, remove_journal, wait_until};
use crate::talos_client::{
    TALOS_CALL_TIMEOUT, await_kubelet_state, client_from_talosconfig, disconnect_during_kubelet_restart,
    talos_call_deadline,
};

/// The stand-in's port on the defib host's loopback address, for which the lab's certificates are valid.
const PORT: u16 = 50_001;
/// How long the stand-in's kubelet takes to stop.
const KUBELET_STOP_DURATION: Duration = Duration::from_secs(4);

/// A fake Talos node, built from Talos's own code. Exits when its stdin closes, however the test ends.
struct TalosStandIn {
    child: Child,
}

impl TalosStandIn {
    fn start(e2e: &E2eContext) -> Self {
        let layout = e2e.lab.layout();
        let mut command = e2e.lab.command_on_defib_host(&layout.binary_symlink("lab-talos")).unwrap();
        let mut child = command.arg("stand-in").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let spec = json!({
            "credentials": layout.pki_dir(),
            "name": "machined-cp1",
            "listen": format!("127.0.0.1:{PORT}"),
            "hostname": "cp1",
            "member": "00000000000000ff",
            "stopping_ms": KUBELET_STOP_DURATION.as_millis(),
        });
        writeln!(child.stdin.as_mut().unwrap(), "{spec}").unwrap();
        // The stand-in prints a line once it serves.
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line.trim_end(), "{}");
        Self { child }
    }
}

impl Drop for TalosStandIn {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

fn write_config(e2e: &E2eContext) -> TestConfig {
    let layout = e2e.lab.layout();
    let config_file = layout.run_dir().join("e2e-stand-in.yaml");
    let journal_dir = layout.run_dir().join("e2e-stand-in");
    remove_journal(&journal_dir);
    // Only Talos is there: the other ports are closed.
    let text = format!(
        "mode: observe\njournal: e2e-stand-in\nlisten: 127.0.0.1:9870\nclusters:\n  - name: own\n    \
         nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    ports: {{ apiserver: 1, etcd: 2, talos: {PORT} }}\n    \
         talos: {{ talosconfig: talosconfig, context: lab }}\n"
    );
    std::fs::write(&config_file, text).unwrap();
    TestConfig { config_file, journal_dir }
}

pub(crate) fn probes_node_and_restarts_kubelet(e2e: &E2eContext) {
    let _stand_in = TalosStandIn::start(e2e);
    let config = write_config(e2e);
    await_successful_talos_probes(e2e, &config);

    let daemon = e2e.spawn_daemon(&config);
    let address = SocketAddr::from(([127, 0, 0, 1], PORT));
    let talos = || client_from_talosconfig(e2e.lab.layout().talosconfig_file(), Some("lab"), address);
    e2e.run_on_defib_host(async || {
        let response = talos().restart_service("kubelet", talos_call_deadline(), TALOS_CALL_TIMEOUT).await.unwrap();
        assert_eq!(response, "Service \"kubelet\" restarted");
    });
    // The caller disconnects while the kubelet stops, so Talos does not start it again.
    e2e.run_on_defib_host(async || {
        disconnect_during_kubelet_restart(&talos(), &talos()).await;
    });
    // A start request before the kubelet has exited has no effect.
    e2e.run_on_defib_host(async || await_kubelet_state(&talos(), "Finished").await);
    wait_until("a kubelet that was left stopped is detected", Duration::from_secs(60), || {
        daemon.last_node_finding_change("kubelet-down", "cp1") == "raised"
    });
    e2e.run_on_defib_host(async || {
        talos().start_service("kubelet", talos_call_deadline(), TALOS_CALL_TIMEOUT).await.unwrap()
    });
    wait_until("the finding is resolved", Duration::from_secs(60), || {
        daemon.last_node_finding_change("kubelet-down", "cp1") == "cleared"
    });
}
