//! etcd as a systemd service with kubespray's unit and paths.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use serde_json::Value;

use super::cluster::{KubeadmCluster, find_finding};
use super::recover_on_terminal::{OperatorBehavior, recover};
use super::{setup, ssh_setup};
use crate::support::stdout_and_stderr;

const MEMBER_DOWN: (&str, &str) = ("etcd-member-down", "cp2");
const CONFIG_LINE: &str = "    etcd-deployment: service\n";
const UNIT: &str = "[Service]
Type=notify
EnvironmentFile=/etc/etcd.env
ExecStart=/usr/local/bin/etcd
Restart=always
RestartSec=10s
[Install]
WantedBy=multi-user.target";
/// Prints what a restore would change.
const PRINT_NODE_STATE: &str = "sha256sum /etc/kubernetes/manifests/*; stat -c '%n %i' /var/lib/etcd/*; \
                                ls /etc/kubernetes /var/lib; systemctl show etcd -p MainPID";

/// Moves each member out of its static pod with its data, and points every API server to all members.
pub(super) fn replace_static_pods(cluster: &KubeadmCluster) {
    let servers = LabNode::CONTROL_PLANES.map(|node| format!("https://{}:2379", node.address())).join(",");
    for node in LabNode::CONTROL_PLANES {
        for name in ["etcd", "etcdctl"] {
            cluster.copy_to_node(node, &cluster.lab.layout().binary_symlink(name), &format!("/usr/local/bin/{name}"));
        }
        cluster.run_on_node(node, &install_script(node));
        cluster.retry_on_node(node, "! pgrep -x etcd");
        cluster.run_on_node(node, "systemctl enable --now etcd");
    }
    cluster.run_on_all_nodes(&format!(
        "sed 's|--etcd-servers=.*|--etcd-servers={servers}|' /etc/kubernetes/manifests/kube-apiserver.yaml > /root/new
         cp /root/new /etc/kubernetes/manifests/kube-apiserver.yaml"
    ));
    let pods = "kubectl -n kube-system get pods --request-timeout=5s";
    cluster.retry_on_node(Cp1, &format!("[ $({pods} -o yaml | grep -cF -- --etcd-servers={servers}) = 3 ]"));
    cluster.retry_on_node(Cp1, &format!("{pods} -l component=etcd 2>&1 | grep 'No resources'"));
}

fn install_script(node: LabNode) -> String {
    let address = node.address();
    let ssl = "/etc/ssl/etcd/ssl";
    format!(
        "mkdir -p {ssl}; cd /etc/kubernetes/pki/etcd
         copy() {{ cp $1.crt {ssl}/$2.pem; cp $1.key {ssl}/$2-key.pem; }}
         copy ca ca; copy peer member-{node}; copy healthcheck-client admin-{node}
         printf '%s\\n' ETCD_NAME={node} ETCD_DATA_DIR=/var/lib/etcd ETCD_LISTEN_PEER_URLS=https://{address}:2380 \
           ETCD_LISTEN_CLIENT_URLS=https://{address}:2379,https://127.0.0.1:2379 \
           ETCD_ADVERTISE_CLIENT_URLS=https://{address}:2379 ETCD_{{,PEER_}}CLIENT_CERT_AUTH=true \
           {{ETCD_{{,PEER_}}TRUSTED_CA_FILE,ETCDCTL_CACERT}}={ssl}/ca.pem \
           ETCD_{{,PEER_}}CERT_FILE={ssl}/member-{node}.pem ETCD_{{,PEER_}}KEY_FILE={ssl}/member-{node}-key.pem \
           ETCDCTL_CERT={ssl}/admin-{node}.pem ETCDCTL_KEY={ssl}/admin-{node}-key.pem > /etc/etcd.env
         echo '{UNIT}' > /etc/systemd/system/etcd.service
         rm /etc/kubernetes/manifests/etcd.yaml"
    )
}

/// The API servers stay ready, because they use the other members.
pub(super) fn stopped_member_is_found_with_only_a_kubeconfig(cluster: &KubeadmCluster) {
    let check = || cluster.defib_with_admin_kubeconfig(&["check"]);
    cluster.await_report(check(), "healthy, with etcd as a service", |report| {
        is_healthy_or_at_risk(report) && report["topology"]["etcd_service"] == true
    });
    cluster.run_on_node(Cp2, "systemctl stop etcd");
    let report = cluster.await_report(check(), "etcd on cp2 is down", has_member_down);
    follow_steps(cluster, &report);
    cluster.await_report(check(), "healthy again", is_healthy_or_at_risk);
}

pub(super) fn init_records_the_service(cluster: &KubeadmCluster) {
    setup::init_creates_read_only_credential(cluster);
    let config = std::fs::read_to_string(cluster.home.join("defib.yaml")).unwrap();
    assert!(config.contains(CONFIG_LINE) && config.contains("datastore: etcd\n"), "{config}");
}

/// Uses a configuration without `etcd-deployment`, as older versions wrote it.
pub(super) fn stopped_unit_is_named_over_ssh(cluster: &KubeadmCluster) {
    ssh_setup::edit_config(cluster, |config| config.replace(CONFIG_LINE, ""));
    ssh_setup::install_reader_key(cluster);
    cluster.with_new_daemon(|_| {
        cluster.run_on_node(Cp2, "systemctl stop etcd");
        let names_unit = |report: &Value| {
            find_finding(report, MEMBER_DOWN.0, MEMBER_DOWN.1)
                .is_some_and(|finding| finding.to_string().contains("systemd reports etcd.service as stopped"))
        };
        let report = cluster.await_report(cluster.defib_command(&["status"]), "etcd.service is stopped", names_unit);
        restore_changes_nothing(cluster);
        follow_steps(cluster, &report);
        cluster.await_recovery();
    });
}

/// etcd on cp2 must be stopped.
fn restore_changes_nothing(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp3, "systemctl stop etcd");
    cluster.await_report(cluster.defib_command(&["status"]), "no quorum", |report| {
        find_finding(report, "etcd-quorum-lost", "cluster").is_some()
    });
    for arguments in [&["explain"][..], &["recover", "--dry-run"]] {
        let screen = stdout_and_stderr(&cluster.defib_command(arguments).output().unwrap());
        cluster.log(&screen);
        assert!(!screen.contains("'^etcd$'") && !screen.contains("--restore-etcd"), "{screen}");
    }
    let read_nodes = || LabNode::CONTROL_PLANES.map(|node| cluster.run_on_node(node, PRINT_NODE_STATE));
    let before = read_nodes();
    let (code, screen) = recover(cluster, "--restore-etcd --dry-run", OperatorBehavior::Confirms);
    assert_ne!(code, 0, "{screen}");
    assert_eq!(read_nodes(), before);
    cluster.run_on_node(Cp3, "systemctl start etcd");
}

fn follow_steps(cluster: &KubeadmCluster, report: &Value) {
    let steps = find_finding(report, MEMBER_DOWN.0, MEMBER_DOWN.1).unwrap()["next"].to_string();
    assert!(steps.contains("etcd.service") && !steps.contains("crictl") && !steps.contains("kubelet"), "{steps}");
    cluster.assert_suggested_commands_show(report, MEMBER_DOWN, Cp2, "inactive (dead)");
    cluster.run_suggested_repair(report, MEMBER_DOWN, Cp2, "systemctl start");
    let check_health = "export $(grep ^ETCDCTL_ /etc/etcd.env); /usr/local/bin/etcdctl endpoint health --cluster";
    cluster.retry_on_node(Cp2, check_health);
}

fn has_member_down(report: &Value) -> bool {
    find_finding(report, MEMBER_DOWN.0, MEMBER_DOWN.1).is_some()
}

/// The restarts of the conversion may count as a risk.
fn is_healthy_or_at_risk(report: &Value) -> bool {
    setup::is_healthy(report) || report["state"] == "risk"
}
