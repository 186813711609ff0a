//! `defib preflight` guards real restarts, and predicts those that fail.

use std::time::Duration;

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::faults::edit_manifest;
use super::setup::run_successfully;
use super::ssh_setup::shell_on_defib_host;
use super::write_load::{assert_every_member_has, etcdctl, longest_gap, with_write_load};
use crate::support::{stdout_and_stderr, wait_until};

const EXIT_NO: i32 = 3;
const EXIT_MAY_NOT_COME_BACK: i32 = 5;
/// An election, and the timeouts of the writes that were sent to a stopped member, on a busy machine.
const MAX_WRITE_GAP: Duration = Duration::from_secs(15);

fn await_yes(cluster: &KubeadmCluster, node: LabNode) {
    let output = cluster.defib_command(&["preflight", node.name(), "--wait", "--timeout", "4m"]).output().unwrap();
    cluster.log(&stdout_and_stderr(&output));
    assert!(output.status.success());
}

/// Waits for this exit code, with all these reasons on the screen.
fn await_answer(cluster: &KubeadmCluster, node: LabNode, code: i32, reasons: &[&str]) {
    let mut last_screen = String::new();
    wait_until(&format!("{node}: exit code {code} with {reasons:?}"), TIMEOUT, || {
        let output = cluster.defib_command(&["preflight", node.name()]).output().unwrap();
        let screen = stdout_and_stderr(&output);
        if screen.lines().next() != last_screen.lines().next() {
            cluster.log(&screen);
        }
        last_screen = screen;
        let text = Vec::from_iter(last_screen.split_whitespace()).join(" ");
        output.status.code() == Some(code) && reasons.iter().all(|reason| text.contains(reason))
    });
}

/// Asks the command, the daemon's route and its metric.
pub(super) fn one_member_is_down(cluster: &KubeadmCluster) {
    let http =
        |line: &str| run_successfully(shell_on_defib_host(cluster, &format!("curl -s http://127.0.0.1:9870/{line}")));
    let name = defib_config::load_config(&cluster.home.join("defib.yaml")).unwrap().clusters.remove(0).name;
    let route_status = |node| http(&format!("api/v1/clusters/{name}/preflight/{node} -o /dev/null -w %{{http_code}}"));
    let metric = |node| format!("node=\"{node}\",question=\"may-go-down\"}} ");
    await_yes(cluster, Cp1);
    wait_until("the route says yes", TIMEOUT, || route_status(Cp1) == "200");
    assert!(http("metrics").contains(&(metric(Cp1) + "1")));
    cluster.lab.power_off(Cp3).unwrap();
    for node in [Cp1, Cp2] {
        assert_eq!(route_status(node), "409");
        assert_eq!(cluster.defib_command(&["preflight", node.name()]).status().unwrap().code(), Some(EXIT_NO));
        assert!(http("metrics").contains(&(metric(node) + "0")));
    }
    await_answer(cluster, Cp1, EXIT_NO, &["would leave 1 of 3 voting members healthy"]);
    cluster.lab.power_on(Cp3).unwrap();
}

/// Restarts each node as soon as the previous one has booted and `before_restart` returns. Returns the fewest etcd
/// processes that were left.
fn restart_in_turn(cluster: &KubeadmCluster, before_restart: impl Fn(LabNode)) -> usize {
    let runs_etcd = |node: &LabNode| cluster.run_on_node_unchecked(*node, "pgrep -x etcd").status.success();
    let restart = |node| {
        before_restart(node);
        cluster.lab.power_off(node).unwrap();
        let running = LabNode::CONTROL_PLANES.into_iter().filter(|other| *other != node).filter(runs_etcd).count();
        cluster.lab.power_on(node).unwrap();
        cluster.log(&format!("restarted {node}, while {running} other members ran"));
        running
    };
    let fewest = LabNode::CONTROL_PLANES.into_iter().map(restart).min().unwrap();
    await_yes(cluster, Cp1);
    fewest
}

pub(super) fn restarts_every_node(cluster: &KubeadmCluster) {
    let etcdctl = |arguments: &str| etcdctl(cluster, arguments);
    let (fewest, writes) = with_write_load(etcdctl, || restart_in_turn(cluster, |node| await_yes(cluster, node)));
    assert_every_member_has(cluster, &writes);
    assert!(fewest == 2 && longest_gap(&writes) < MAX_WRITE_GAP);

    let (fewest, writes) = with_write_load(etcdctl, || restart_in_turn(cluster, |_| {}));
    assert_every_member_has(cluster, &writes);
    assert!(fewest < 2, "without the gate, the quorum is lost");
}

pub(super) fn predicts_failed_restarts(cluster: &KubeadmCluster) {
    let warns = |node, reasons: &[&str]| await_answer(cluster, node, EXIT_MAY_NOT_COME_BACK, reasons);
    await_yes(cluster, Cp3);
    let add_pod = "sed 's/name: etcd$/name: extra/; s,image: .*,image: lab.test/absent:1,' etcd.yaml > extra.yaml";
    cluster.run_on_node(
        Cp3,
        &format!("echo '/swap none swap sw 0 0' >> /etc/fstab; cd /etc/kubernetes/manifests; {add_pod}"),
    );
    cluster.run_on_node(Cp3, "touch /var/lib/kubelet/config.yaml; systemctl disable kubelet");
    warns(
        Cp3,
        &[
            "/etc/fstab enables swap",
            "absent:1 would have to be pulled",
            "config.yaml has changed",
            "kubelet.service is disabled",
        ],
    );
    let audit = stdout_and_stderr(&cluster.defib_command(&["audit"]).output().unwrap());
    assert!(audit.contains("kubelet.service is disabled") && audit.contains("Yes: cp1"), "{audit}");
    run_successfully(cluster.defib_command(&["preflight", "cp3", "--ignore-come-back"]));
    cluster.run_on_node(Cp3, "sed -i /swap/d /etc/fstab; rm /etc/kubernetes/manifests/extra.yaml");
    cluster.lab.reboot_node(Cp3).unwrap();
    cluster
        .run_on_node(Cp3, "systemctl is-system-running --wait || true; test $(systemctl is-active kubelet) = inactive");
    cluster.run_on_node(Cp3, "systemctl enable --now kubelet");
    await_yes(cluster, Cp3);

    // The API server keeps the connections to etcd that it has.
    let expire = "cd /etc/kubernetes/pki; f=apiserver-etcd-client; cp $f.crt /root/valid.crt; \
                  openssl x509 -x509toreq -copy_extensions copy -in /root/valid.crt -key $f.key | \
                  openssl x509 -req -copy_extensions copy -CA etcd/ca.crt -CAkey etcd/ca.key -days -1 -out $f.crt";
    cluster.run_on_node(Cp2, expire);
    warns(Cp2, &["apiserver-etcd-client.crt has expired"]);
    cluster.lab.reboot_node(Cp2).unwrap();
    cluster.retry_on_node(Cp2, "grep -q 'tls: expired certificate' /var/log/pods/*kube-apiserver*/*/*.log");
    cluster.run_on_node(Cp2, "! curl -skf -m 3 https://localhost:6443/readyz");
    cluster.run_on_node(Cp2, "cp /root/valid.crt /etc/kubernetes/pki/apiserver-etcd-client.crt");
    await_yes(cluster, Cp2);

    // The first fault stays hidden until the restart.
    cluster.run_on_node(Cp1, "rm /etc/kubernetes/pki/sa.pub");
    edit_manifest(cluster, Cp1, "kube-scheduler", "s/--leader-elect=/--leader-elcet=/");
    warns(Cp1, &["sa.pub, which does not exist", "kube-scheduler is not running"]);
    cluster.run_on_node(Cp1, "curl -skf https://localhost:6443/readyz; rm -r /var/log/pods/*kube-scheduler*");
    cluster.lab.reboot_node(Cp1).unwrap();
    cluster.retry_on_node(Cp1, "grep -q 'sa.pub: no such file' /var/log/pods/*kube-apiserver*/*/*.log");
    cluster.retry_on_node(Cp1, "grep -q 'unknown flag: --leader-elcet' /var/log/pods/*kube-scheduler*/*/*.log");
}
