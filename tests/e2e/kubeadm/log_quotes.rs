//! The first screen of `defib status` quotes the line of a failing program's own log that names the cause.
//!
//! `FAULTS=a,b` selects faults by name.

mod more_faults;

use std::path::Path;
use std::time::{Duration, Instant};

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::KubeadmCluster;
use super::ssh_faults::SCREEN_LINES;
use super::ssh_repairs::BACKDATE_MANIFESTS;
use super::{DEFAULT_KUBERNETES_VERSION, run_with_ssh_access};
use crate::support::{count_nodes_with_logs_read, stdout_and_stderr, wait_until};

const QUOTE_TIMEOUT: Duration = Duration::from_secs(180);
/// The time for each further expectation, after the wait for the quote.
const FURTHER_EXPECTATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The functions for [`Fault::inject`] and [`Fault::restore`]. A fault changes at most one file on each node.
const SHELL_FUNCTIONS: &str = r#"
manifests=/etc/kubernetes/manifests
pki=/etc/kubernetes/pki
back_up() { cp -p "$1" fault.original; echo "$1" > fault.path; }
restore_file() { if [ -e fault.original ]; then mv fault.original "$(cat fault.path)"; fi; }
remove_file() { back_up "$1"; rm "$1"; }
# Replaces the file with stdin, in one step. The content must change.
replace_file() {
    back_up "$1"; cp -p "$1" fault.edited; cat > fault.edited
    if cmp -s fault.edited "$1"; then echo "$1 is unchanged"; exit 1; fi
    mv fault.edited "$1"
}
edit_file() { sed "$2" "$1" > fault.input; replace_file "$1" < fault.input; }
cri() { crictl --timeout 30s "$@"; }
container_pid() { cri inspect -o go-template --template '{{.info.pid}}' $(cri ps -q --name "^$1\$"); }
kill_container() { kill -KILL "$(container_pid "$1")"; }
# Skips the graceful shutdown of the old process, once the kubelet has seen the change.
edit_manifest() { pid=$(container_pid "$1"); edit_file "$manifests/$1.yaml" "$2"; sleep 1; kill -KILL "$pid" || true; }
restart_broken_unit() { systemctl restart --no-block "$1"; }
restore_unit() { systemctl stop "$1"; restore_file; systemctl reset-failed "$1" || true; systemctl start "$1"; }
# A new label makes a new pod, without the restart count, the backoff and the logs of the old pod.
restore_pods() {
    systemctl stop kubelet
    for name; do
        for pod in $(cri pods -q --name "^$name-"); do cri rmp -f "$pod" || cri stopp "$pod" || true; done
    done
    restore_file
    for name; do
        sed -i "/^    restored: /d; s/^  labels:\$/&\n    restored: at-$(date +%s)/" "$manifests/$name.yaml"
    done
    systemctl start kubelet
}
# Without etcd, the local API server would block the kubelet for 34 s per request.
restore_etcd() { restore_pods etcd kube-apiserver; }
"#;

struct Fault {
    name: &'static str,
    nodes: &'static [LabNode],
    /// The container or systemd unit that logs the cause.
    program: &'static str,
    inject: &'static str,
    restore: &'static str,
    /// The screen must show one of these. There are several if different lines of the log name the cause.
    expected_phrases: &'static [&'static str],
}

impl Fault {
    fn is_named_in(&self, row: &str) -> bool {
        self.expected_phrases.iter().any(|phrase| row.contains(phrase))
    }

    fn is_quoted_in(&self, rows: &[String]) -> bool {
        rows.iter().any(|row| row.starts_with(&format!("log {} on ", self.program)) && self.is_named_in(row))
    }
}

const ALL_NODES: &[LabNode] = &LabNode::CONTROL_PLANES;

/// The option that [`APISERVER_UNKNOWN_FLAG`] adds.
const NEW_OPTION: &str = "--insecure-port";
const APISERVER_UNKNOWN_FLAG: Fault = Fault {
    name: "apiserver-unknown-flag",
    nodes: &[Cp2],
    program: "kube-apiserver",
    inject: r"edit_manifest kube-apiserver 's/^    - kube-apiserver$/&\n    - --insecure-port=0/'",
    restore: "restore_pods kube-apiserver",
    expected_phrases: &["unknown flag: --insecure-port"],
};

/// cp2 does not hold the VIP, so no client is affected.
const HAPROXY_UNKNOWN_KEYWORD: Fault = Fault {
    name: "haproxy-unknown-keyword",
    nodes: &[Cp2],
    program: "haproxy",
    inject: "edit_file /etc/haproxy/haproxy.cfg s/balance/balanse/; restart_broken_unit haproxy",
    restore: "restore_unit haproxy",
    expected_phrases: &["unknown keyword 'balanse'"],
};

const FAULTS: &[Fault] = &[
    HAPROXY_UNKNOWN_KEYWORD,
    APISERVER_UNKNOWN_FLAG,
    Fault {
        name: "kubelet-unknown-feature-gate",
        nodes: &[Cp1],
        program: "kubelet",
        inject: "edit_file /var/lib/kubelet/config.yaml '$a featureGates: {DynamicKubeletConfig: true}'; \
                 restart_broken_unit kubelet",
        restore: "restore_unit kubelet",
        expected_phrases: &["unrecognized feature gate"],
    },
    Fault {
        name: "etcd-damaged-database",
        nodes: &[Cp3],
        program: "etcd",
        // The backup is consistent only if etcd writes nothing during or after it.
        inject: "pid=$(container_pid etcd); kill -STOP $pid; \
                 head -c 1M /dev/urandom | replace_file /var/lib/etcd/member/snap/db; kill -KILL $pid",
        restore: "restore_etcd",
        expected_phrases: &["invalid database", "failed to open database"],
    },
    Fault {
        name: "keepalived-missing-interface",
        nodes: &[Cp2],
        program: "keepalived",
        inject: "edit_file /etc/keepalived/keepalived.conf 's/interface .*/interface ens99/'; \
                 restart_broken_unit keepalived",
        restore: "restore_unit keepalived",
        expected_phrases: &["Non-existent interface", "interface ens99"],
    },
    Fault {
        name: "apiserver-missing-file",
        nodes: &[Cp1],
        program: "kube-apiserver",
        inject: "remove_file $pki/sa.pub; kill_container kube-apiserver",
        restore: "restore_pods kube-apiserver",
        expected_phrases: &["sa.pub: no such file"],
    },
    Fault {
        name: "containerd-invalid-config",
        nodes: &[Cp3],
        program: "containerd",
        inject: "edit_file /etc/containerd/config.toml '$a [plugins'; restart_broken_unit containerd",
        restore: "restore_unit containerd; systemctl restart kubelet",
        expected_phrases: &["failed to load TOML"],
    },
    Fault {
        name: "etcd-port-taken",
        nodes: &[Cp2],
        program: "etcd",
        inject: "systemd-run --collect --unit port-holder \
                 sh -c 'until nc -dlk 2380; do sleep 0.05; done > /dev/null 2>&1'; kill_container etcd",
        restore: "systemctl stop port-holder; restore_etcd",
        expected_phrases: &["address already in use"],
    },
    Fault {
        name: "scheduler-invalid-flag-value",
        nodes: ALL_NODES,
        program: "kube-scheduler",
        inject: "edit_manifest kube-scheduler s/--leader-elect=true/--leader-elect=yes/",
        restore: "restore_pods kube-scheduler",
        expected_phrases: &["invalid argument"],
    },
    Fault {
        name: "controller-manager-unknown-controller",
        nodes: ALL_NODES,
        program: "kube-controller-manager",
        inject: "edit_manifest kube-controller-manager s/tokencleaner/tokenkleaner/",
        restore: "restore_pods kube-controller-manager",
        expected_phrases: &["not in the list of known controllers"],
    },
    // In the remaining faults, the program keeps running.
    Fault {
        name: "haproxy-wrong-backend-port",
        nodes: ALL_NODES,
        program: "haproxy",
        inject: "edit_file /etc/haproxy/haproxy.cfg '/^  server /s/:6443/:6444/'; restart_broken_unit haproxy",
        restore: "restore_unit haproxy",
        expected_phrases: &["Layer4 connection problem", "has no server available"],
    },
    Fault {
        name: "apiserver-invalid-manifest",
        nodes: &[Cp1],
        program: "kubelet",
        // A running kubelet would keep the old pod for up to 20 s.
        inject: r"edit_file $manifests/kube-apiserver.yaml 's/^ \( *- --allow-privileged\)/\1/'
                  pid=$(container_pid kube-apiserver); systemctl restart kubelet; kill -KILL $pid",
        restore: "restore_pods kube-apiserver",
        expected_phrases: &["couldn't parse as pod"],
    },
    Fault {
        name: "etcd-self-signed-peer-certificate",
        nodes: &[Cp3],
        program: "etcd",
        inject: "openssl req -new -x509 -key $pki/etcd/peer.key -subj /CN=cp3 -days 365 -out self-signed.crt; \
                 replace_file $pki/etcd/peer.crt < self-signed.crt; kill_container etcd",
        restore: "restore_etcd",
        expected_phrases: &["tls: bad certificate", "tls: unknown certificate authority"],
    },
    Fault {
        name: "kubelet-wrong-ca",
        nodes: &[Cp2],
        program: "kubelet",
        inject: r#"ca=$(base64 -w 0 $pki/front-proxy-ca.crt)
                   edit_file /etc/kubernetes/kubelet.conf "s|authority-data: .*|authority-data: $ca|"
                   restart_broken_unit kubelet"#,
        restore: "restore_unit kubelet",
        expected_phrases: &["signed by unknown authority"],
    },
    Fault {
        name: "controller-manager-wrong-user",
        nodes: ALL_NODES,
        program: "kube-controller-manager",
        inject: "replace_file /etc/kubernetes/controller-manager.conf < /etc/kubernetes/scheduler.conf; \
                 kill_container kube-controller-manager",
        restore: "restore_pods kube-controller-manager",
        expected_phrases: &["cannot get resource"],
    },
];

pub(crate) fn quotes_component_logs() {
    run_selected_faults(FAULTS);
}

pub(crate) fn quotes_more_component_logs() {
    run_selected_faults(more_faults::FAULTS);
}

/// Needs a running daemon with SSH access that is not allowed to repair.
pub(super) fn quotes_haproxy_log(cluster: &KubeadmCluster) {
    cluster.await_recovery();
    assert!(inject_and_await_quote(cluster, &HAPROXY_UNKNOWN_KEYWORD, &[]), "the screen does not quote HAProxy's log");
    restore(cluster, &HAPROXY_UNKNOWN_KEYWORD);
    cluster.await_recovery();
}

fn run_selected_faults(faults: &[Fault]) {
    let selection = std::env::var("FAULTS").unwrap_or_default();
    let names: Vec<&str> = selection.split(',').filter(|name| !name.is_empty()).collect();
    for name in &names {
        assert!(FAULTS.iter().chain(more_faults::FAULTS).any(|fault| fault.name == *name), "unknown fault {name}");
    }
    let selected: Vec<&Fault> = faults.iter().filter(|fault| names.is_empty() || names.contains(&fault.name)).collect();
    if selected.is_empty() {
        return;
    }
    let mut missed = Vec::new();
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        for (index, fault) in selected.iter().enumerate() {
            if !cluster.with_new_daemon(|_| inject_and_await_quote(cluster, fault, &selected[..index])) {
                missed.push(fault.name);
            }
            // A daemon that has seen a crash loop would report it for two more minutes.
            restore(cluster, fault);
        }
    });
    assert!(missed.is_empty(), "the screen did not show the cause of {missed:?}");
}

/// Returns whether defib showed everything that is expected for the fault, and no line of an `earlier` fault.
fn inject_and_await_quote(cluster: &KubeadmCluster, fault: &Fault, earlier: &[&Fault]) -> bool {
    let adds_option = fault.name == APISERVER_UNKNOWN_FLAG.name;
    if adds_option {
        await_baseline_options_read(cluster);
    }
    for &node in fault.nodes {
        let output = cluster.run_on_node_unchecked(node, &format!("set -e; {SHELL_FUNCTIONS}{}", fault.inject));
        if !output.status.success() {
            cluster.log(&format!("FAIL {}: cannot inject on {node}\n{}", fault.name, stdout_and_stderr(&output)));
            return false;
        }
    }
    let has_quote = |screen: &str| {
        let rows = screen_rows(screen);
        let is_in_cause = rows.iter().any(|row| row.starts_with("why ") && fault.is_named_in(row));
        (is_in_cause || fault.is_quoted_in(&rows)) && !earlier.iter().any(|fault| fault.is_quoted_in(&rows))
    };
    let mut passed = await_screen(cluster, fault.name, "status", QUOTE_TIMEOUT, has_quote);
    if adds_option {
        for (command, expected) in
            [("status", format!("had option {NEW_OPTION} added")), ("check", format!("has the option {NEW_OPTION}"))]
        {
            let title = format!("{} ({expected})", fault.name);
            passed &= await_screen(cluster, &title, command, FURTHER_EXPECTATION_TIMEOUT, |screen| {
                has_quote(screen) && join_words(screen.lines().take(SCREEN_LINES)).contains(&expected)
            });
        }
    }
    if !passed {
        print_program_log(cluster, fault);
    }
    passed
}

fn await_baseline_options_read(cluster: &KubeadmCluster) {
    wait_until("the daemon has read the options of the healthy nodes", QUOTE_TIMEOUT, || {
        let mut curl = cluster.command_on_defib_host(Path::new("/usr/bin/curl"));
        let metrics = stdout_and_stderr(&curl.args(["-s", "http://127.0.0.1:9870/metrics"]).output().unwrap());
        count_nodes_with_logs_read(&metrics) >= ALL_NODES.len()
    });
}

/// Polls a defib command, and returns whether its output satisfied the condition in time. Prints the last output.
fn await_screen(
    cluster: &KubeadmCluster,
    title: &str,
    command: &str,
    timeout: Duration,
    condition: impl Fn(&str) -> bool,
) -> bool {
    let started = Instant::now();
    loop {
        let screen = stdout_and_stderr(&cluster.defib_command(&[command]).output().unwrap());
        let passed = condition(&screen);
        if passed || started.elapsed() >= timeout {
            let result = if passed { "PASS" } else { "FAIL" };
            cluster
                .log(&format!("{result} {title} after {} s: defib {command}\n{screen}", started.elapsed().as_secs()));
            return passed;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the rows of the first screen, each on one line.
fn screen_rows(screen: &str) -> Vec<String> {
    let lines = Vec::from_iter(screen.lines().take(SCREEN_LINES));
    // A line with more indentation than a label continues the row.
    lines.chunk_by(|_, next| next.starts_with("   ")).map(|row| join_words(row.iter().copied())).collect()
}

fn join_words<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

fn print_program_log(cluster: &KubeadmCluster, fault: &Fault) {
    let program = fault.program;
    let line = if program == "etcd" || program.starts_with("kube-") {
        format!("crictl logs --tail 15 $(crictl ps -l -q --name '^{program}$')")
    } else {
        format!("journalctl -u {program} -n 15 --no-pager")
    };
    let node = fault.nodes[0];
    cluster.log(&format!("{node}# {line}\n{}", stdout_and_stderr(&cluster.run_on_node_unchecked(node, &line))));
}

/// Ends the fault, and waits until the cluster is healthy. Needs no daemon.
fn restore(cluster: &KubeadmCluster, fault: &Fault) {
    for &node in fault.nodes {
        cluster.run_on_node(node, &format!("{SHELL_FUNCTIONS}{}; {BACKDATE_MANIFESTS}", fault.restore));
    }
    // The API server, the controller manager and the scheduler.
    let is_serving = "for path in 6443/readyz 10257/healthz 10259/healthz; do \
                      curl -skf --max-time 2 https://127.0.0.1:$path || exit 1; done";
    for &node in fault.nodes {
        cluster.retry_on_node(node, is_serving);
    }
    let goal = format!("the cluster has recovered from {}", fault.name);
    cluster.await_report(cluster.defib_command(&["check"]), &goal, |report| {
        report["state"] == "well" || report["state"] == "risk"
    });
}
