//! `defib init` on a terminal and `defib run`, with no file edited, lead to a notification and a repaired outage.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use defib_lab::{Lab, LabNamespace};
use serde_json::Value;

use crate::support::{DEFIB_BIN, DaemonProcess, first_cluster_report, user_command_on_defib_host, wait_until};
use crate::terminal::{OperatorBehavior, run_on_terminal};

const TIMEOUT: Duration = Duration::from_secs(300);

/// Starts a webhook receiver on the defib host. Returns its URL and the notifications.
pub(crate) fn start_receiver(lab: &Lab) -> (String, mpsc::Receiver<Value>) {
    let namespace = std::fs::File::open(lab.layout().namespace_file(LabNamespace::DefibHost)).unwrap();
    let bind = move || {
        nix::sched::setns(namespace, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        TcpListener::bind("127.0.0.1:0").unwrap()
    };
    let listener = std::thread::spawn(bind).join().unwrap();
    let url = format!("http://{}/alerts", listener.local_addr().unwrap());
    let (sender, notifications) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head = Vec::from_iter(stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()));
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            let mut body = vec![0; length.parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").unwrap();
            let _ = sender.send(serde_json::from_slice(&body).unwrap());
        }
    });
    (url, notifications)
}

pub(crate) fn set_up_and_repair(lab: &Lab, home: &Path, init_flags: &str, cause_outage: impl FnOnce()) {
    let (url, notifications) = start_receiver(lab);
    let answers = [("empty for none): ", url.as_str()), ("automatic? [off] ", "automatic"), ("Continue? [y/N] ", "y")];
    let (code, screen) =
        run_on_terminal(lab, home, &format!("defib init {init_flags}"), OperatorBehavior::Answers(&answers));
    assert!(code == 0 && screen.contains("can run automatically: ") && !screen.contains("warning:"), "{screen}");
    assert_eq!(notifications.try_recv().unwrap()["event"], "test");

    let defib = |arguments: &[&str]| {
        let mut command = user_command_on_defib_host(lab, home, Path::new(DEFIB_BIN));
        command.args(arguments);
        command
    };
    let child = defib(&["run"]).stdout(Stdio::null()).spawn().unwrap();
    let mut daemon = DaemonProcess { child, journal_dir: home.join("journal") };
    wait_until("the cluster works", TIMEOUT, || {
        let report = first_cluster_report(&defib(&["status", "--output", "json"]).output().unwrap());
        report["state"] == "well" || report["state"] == "risk"
    });
    // A node in memory has no disk to check.
    let preflight = ["preflight", "cp1", "--ignore-come-back"];
    wait_until("the gate allows maintenance", TIMEOUT, || defib(&preflight).output().unwrap().status.success());
    cause_outage();
    let is_outage = |notification: Value| {
        println!("notification: {}", notification["title"]);
        notification["state"] == "outage"
    };
    assert!(std::iter::from_fn(|| notifications.recv_timeout(TIMEOUT).ok()).any(is_outage));
    wait_until("defib has verified a repair", TIMEOUT, || daemon.has_successful_repair());
    assert_eq!(defib_lab::status::collect_lab_status(lab).unwrap().vip_readyz_result, "200");
    println!("actions: {:?}", daemon.journaled_actions());
    assert!(daemon.terminate().success());
}
