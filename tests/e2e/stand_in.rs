//! defib against a node made of Talos's own messages and Talos's own state server: what goes over the wire, and what a
//! restart does that loses its caller, is Talos's and nobody's here.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use defib::client::credential_cache::CredentialCache;
use defib::client::talos::{ConfigFileCredential, TalosClient};
use defib::config;
use serde_json::json;

use crate::judges::await_answers;
use crate::support::{Config, Stage, await_that};
use crate::wire::{WITHIN, restart_and_leave, soon, until_kubelet};

/// Its port on the ops host's loopback, for which the lab's certificates are good.
const PORT: u16 = 50_001;
/// How long its kubelet takes to end.
const STOPPING: Duration = Duration::from_secs(4);

/// Ends with its stdin, however the test ends.
struct StandIn {
    child: Child,
}

impl StandIn {
    fn begin(stage: &Stage) -> Self {
        let layout = stage.lab.layout();
        let mut command = stage.lab.command_in_ops(&layout.program("lab-talos")).unwrap();
        let mut child = command.arg("stand-in").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let described = json!({
            "credentials": layout.pki(),
            "name": "machined-cp1",
            "listen": format!("127.0.0.1:{PORT}"),
            "hostname": "cp1",
            "member": "00000000000000ff",
            "stopping_ms": STOPPING.as_millis(),
        });
        writeln!(child.stdin.as_mut().unwrap(), "{described}").unwrap();
        // It says so when it serves.
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line.trim_end(), "{}");
        Self { child }
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

fn config(stage: &Stage) -> Config {
    let layout = stage.lab.layout();
    let (file, journal) = (layout.run().join("e2e-stand-in.yaml"), layout.run().join("e2e-stand-in"));
    let _ = std::fs::remove_dir_all(&journal);
    let _ = std::fs::remove_file(journal.with_extension("mark"));
    // Only Talos is there: the other ports are closed.
    let text = format!(
        "mode: observe\njournal: e2e-stand-in\nlisten: 127.0.0.1:9870\nclusters:\n  - name: own\n    \
         nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    ports: {{ apiserver: 1, etcd: 2, talos: {PORT} }}\n    \
         talos: {{ talosconfig: talosconfig, context: lab }}\n"
    );
    std::fs::write(&file, text).unwrap();
    Config { file, journal }
}

pub(crate) fn is_read_and_restarted(stage: &Stage) {
    let _stand_in = StandIn::begin(stage);
    let config = config(stage);
    await_answers(stage, &config);

    let daemon = stage.daemon(&config);
    let source =
        config::TalosCredential { talosconfig: stage.lab.layout().talosconfig(), context: Some("lab".to_owned()) };
    let talos = || {
        let credential = Arc::new(CredentialCache::new(ConfigFileCredential::new(&source)));
        TalosClient::new(credential, SocketAddr::from(([127, 0, 0, 1], PORT)))
    };
    stage.in_ops(async || {
        let said = talos().restart_service("kubelet", soon(), WITHIN).await.unwrap();
        assert_eq!(said, "Service \"kubelet\" restarted");
    });
    // Its caller goes away while the kubelet ends, with the program that was waiting: Talos starts it no more.
    stage.in_ops(async || {
        restart_and_leave(&talos(), &talos()).await;
    });
    // A start that comes before it has ended changes nothing.
    stage.in_ops(async || until_kubelet(&talos(), "Finished").await);
    await_that("a kubelet that was left stopped is found", Duration::from_secs(60), || {
        daemon.last_change("kubelet-down", "cp1") == "raised"
    });
    stage.in_ops(async || talos().start_service("kubelet", soon(), WITHIN).await.unwrap());
    await_that("it is seen that the kubelet runs again", Duration::from_secs(60), || {
        daemon.last_change("kubelet-down", "cp1") == "cleared"
    });
}
