//! SSH access works under the packaged systemd unit and in the container image, both through a jump host.
//!
//! The lab's defib host has neither systemd nor a kubelet, so cp1 runs defib here. cp2 is the jump host.

use std::path::Path;
use std::process::Command;

use defib_lab::LabNode::{Cp1, Cp2, Cp3};
use serde_json::json;

use super::cluster::KubeadmCluster;
use super::setup::run_successfully;
use super::ssh_repairs::KILL_KEEPALIVED;
use super::ssh_setup::shell_on_defib_host;
use crate::support::DEFIB_BIN;

const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");

/// Copies the configuration to `/etc/defib` on cp1, without directories, as a Secret needs it.
pub(super) fn install_config(cluster: &KubeadmCluster) {
    let jump_host = Cp2.address();
    let script = format!(
        "mkdir flat; cp pki/* ssh/* admin admin-hosts flat; \
         sed -E 's,(pki|ssh)/,,g; s/known-hosts:/config: jump-config, &/' defib.yaml > flat/defib.yaml; \
         printf '%s\n' 'Host jump' 'HostName {jump_host}' 'User admin' 'BatchMode yes' \
           'IdentityFile /etc/defib/admin' 'UserKnownHostsFile /etc/defib/admin-hosts' \
           'Host * !jump' 'ProxyJump jump' > flat/jump-config; \
         tar -C flat -cf config.tar ."
    );
    run_successfully(shell_on_defib_host(cluster, &script));
    cluster.copy_to_node(Cp1, &cluster.home.join("config.tar"), "config.tar");
    cluster.run_on_node(Cp1, "mkdir /etc/defib; tar -C /etc/defib -xf config.tar");
}

pub(super) fn systemd_service_repairs(cluster: &KubeadmCluster) {
    let deploy = Path::new(REPOSITORY).join("deploy");
    cluster.copy_to_node(Cp1, Path::new(DEFIB_BIN), "/usr/bin/defib");
    cluster.copy_to_node(Cp1, &deploy.join("defib.service"), "/etc/systemd/system/defib.service");
    cluster.copy_to_node(Cp1, &deploy.join("package/sysusers.conf"), "/etc/sysusers.d/defib.conf");
    // The keys for the nodes stay readable by root only.
    cluster.run_on_node(Cp1, "systemd-sysusers; chown defib /etc/defib/admin*; systemctl start defib");
    assert_repairs_through_jump_host(cluster, "defib");
    cluster.log(&cluster.run_on_node(Cp1, "systemctl show defib -p TasksCurrent,MemoryCurrent; systemctl stop defib"));
}

pub(super) fn pod_repairs(cluster: &KubeadmCluster) {
    let image = cluster.home.join("image.tar");
    let mut build = Command::new("bash");
    build.args(["-c", "deploy/image.sh $(dpkg --print-architecture) \"$0\" LICENSE test \"$1\"", DEFIB_BIN]);
    build.arg(&image).current_dir(REPOSITORY);
    run_successfully(build);
    cluster.copy_to_node(Cp1, &image, "image.tar");
    cluster.copy_to_node(Cp1, &Path::new(REPOSITORY).join("deploy/kubernetes.yaml"), "kubernetes.yaml");
    // The lab has no pod network, registry or storage class.
    let patch = json!({ "spec": { "template": { "spec": {
        "nodeName": "cp1",
        "hostNetwork": true,
        "containers": [{ "name": "defib", "image": "defib:test" }],
        "volumes": [{ "name": "state", "emptyDir": {}, "persistentVolumeClaim": null }],
    }}}});
    // Without `oci-layout`, ctr reads the Docker manifest, as the documented skopeo command does.
    cluster.run_on_node(
        Cp1,
        &format!(
            "tar --delete -f image.tar ./oci-layout; ctr -n k8s.io images import image.tar; \
             kubectl create secret generic defib --from-file /etc/defib; \
             kubectl apply -f kubernetes.yaml; kubectl patch deploy/defib -p '{patch}'"
        ),
    );
    assert_repairs_through_jump_host(cluster, "kubectl exec deploy/defib -- /defib");
    cluster.run_on_node(Cp1, "kubectl delete --cascade=foreground deploy/defib");
}

fn assert_repairs_through_jump_host(cluster: &KubeadmCluster, defib: &str) {
    cluster.retry_on_node(Cp1, &format!("{defib} status | grep HEALTHY"));
    cluster.retry_on_node(Cp3, &format!("ss -Ht state established sport = :22 | grep -F {}:", Cp2.address()));
    cluster.run_on_node(Cp3, KILL_KEEPALIVED);
    cluster.retry_on_node(Cp1, &format!("{defib} history --output json | grep 'keepalived on cp3 is running again'"));
    cluster.run_on_node(Cp3, "systemctl is-active keepalived");
    cluster.log(&format!("{defib} repaired keepalived"));
}
