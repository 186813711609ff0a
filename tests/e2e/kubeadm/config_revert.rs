//! `defib node install --config-backup` and `defib recover --revert-config`.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::KubeadmCluster;
use super::faults::{edit_manifest, restore_manifest};
use super::recover_on_terminal::{OperatorBehavior, assert_recovers, assert_refused, await_recover_suggestion};
use super::ssh_setup::run_defib_node_subcommand;

/// Like the timer, but without waiting for a configuration to work for 30 minutes.
const SAVE_CONFIG_BACKUP_NOW: &str = "/usr/local/sbin/defib-config-backup record 0";
const COUNT_BACKUPS: &str = "find /var/lib/defib-config -name saved-at | wc -l";
const ADD_UNKNOWN_FLAG: &str = r"s/^    image:/    - --no-such-flag=1\n&/";

fn revert(node: LabNode) -> String {
    format!("--revert-config {node}")
}

pub(super) fn backs_up_only_known_good_config(cluster: &KubeadmCluster) {
    run_defib_node_subcommand(cluster, &["install", "--config-backup"]);
    cluster.run_on_node(Cp1, "systemctl is-active defib-config-backup.timer; systemctl start defib-config-backup");
    assert_eq!(cluster.run_on_node(Cp1, COUNT_BACKUPS), "0\n", "no process has run for 30 minutes");
    for node in LabNode::CONTROL_PLANES {
        cluster.retry_on_node(node, &format!("{SAVE_CONFIG_BACKUP_NOW}; test $({COUNT_BACKUPS}) = 5"));
    }
    // The running kubelet has not read this file.
    cluster.run_on_node(
        Cp3,
        &format!("echo KUBELET_EXTRA_ARGS=--no-such-flag > /etc/default/kubelet; {SAVE_CONFIG_BACKUP_NOW}"),
    );
    cluster.run_on_node(Cp3, "! grep -r no-such-flag /var/lib/defib-config");
    assert_refused(cluster, &revert(Cp3), OperatorBehavior::Confirms, "no control plane component on cp3 fails");
}

fn break_pod(cluster: &KubeadmCluster, node: LabNode, pod: &str, edit: &str) {
    let old_id = cluster.run_on_node(node, &format!("crictl ps -q --name '^{pod}$'"));
    edit_manifest(cluster, node, pod, edit);
    cluster.retry_on_node(node, &format!("! crictl ps -q | grep {old_id}"));
}

/// Reverts the nodes at the same time, because each verification takes five minutes. Returns the screens.
fn assert_reverts<const N: usize>(cluster: &KubeadmCluster, components: [(LabNode, &str); N]) -> [String; N] {
    let run = |node, name| {
        let screen = assert_recovers(cluster, &revert(node), &format!("{name} on {node} stayed ready for 5m"));
        let compare = format!("cmp {name}.original /etc/kubernetes/manifests/{name}.yaml");
        cluster.run_on_node(node, if name == "kubelet" { "test ! -e /etc/default/kubelet" } else { &compare });
        screen
    };
    std::thread::scope(|scope| {
        components.map(|(node, name)| scope.spawn(move || run(node, name))).map(|thread| thread.join().unwrap())
    })
}

pub(super) fn reverts_each_component(cluster: &KubeadmCluster) {
    break_pod(cluster, Cp1, "kube-apiserver", ADD_UNKNOWN_FLAG);
    await_recover_suggestion(cluster, &revert(Cp1));
    assert_refused(cluster, &revert(Cp1), OperatorBehavior::MistypesConfirmation, "- - --no-such-flag=1");
    let edit_again =
        || drop(cluster.run_on_node(Cp1, "echo '# edited' >> /etc/kubernetes/manifests/kube-apiserver.yaml"));
    assert_refused(cluster, &revert(Cp1), OperatorBehavior::ConfirmsAfter(&edit_again), "since the plan was made");
    break_pod(cluster, Cp2, "kube-scheduler", "s/^spec:/spec/");
    cluster.run_on_node(Cp3, &format!("systemctl restart kubelet; {SAVE_CONFIG_BACKUP_NOW}"));
    let [.., screen] = assert_reverts(cluster, [(Cp1, "kube-apiserver"), (Cp2, "kube-scheduler"), (Cp3, "kubelet")]);

    let undo = screen.split_once("on the node: ").unwrap().1.split_once(" Type ").unwrap().0;
    cluster.run_on_node(Cp3, &undo.replace(" systemctl", "; systemctl"));
    assert_refused(cluster, &revert(Cp3), OperatorBehavior::Confirms, "something applied it again");
    cluster.run_on_node(Cp3, "rm /etc/default/kubelet; systemctl restart kubelet");

    break_pod(cluster, Cp2, "etcd", ADD_UNKNOWN_FLAG);
    break_pod(cluster, Cp3, "kube-controller-manager", "s/^    image: .*/&99/");
    assert_reverts(cluster, [(Cp2, "etcd"), (Cp3, "kube-controller-manager")]);
}

pub(super) fn refuses_unsafe_reverts(cluster: &KubeadmCluster) {
    break_pod(cluster, Cp1, "kube-controller-manager", "s/sa.key/new-sa.key/; s/^spec:/spec/");
    assert_refused(cluster, &revert(Cp1), OperatorBehavior::Confirms, "never reverts a change of --service-account");
    restore_manifest(cluster, Cp1, "kube-controller-manager");

    cluster.run_on_node(
        Cp2,
        &format!("pkill -STOP -x kubelet; {SAVE_CONFIG_BACKUP_NOW}; echo '# edited' > /etc/default/kubelet"),
    );
    assert_refused(cluster, &revert(Cp2), OperatorBehavior::Confirms, "already failing");
}
