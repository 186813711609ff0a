//! The daemon renews kubeadm's certificates with the unchanged playbook. The nodes' own state is the evidence.

use defib_lab::LabNode::{self, Cp1};

use super::cluster::KubeadmCluster;
use super::faults::edit_manifest;
use super::ssh_repairs::await_verified_runs;
use super::write_load::assert_no_write_through_vip_is_lost;

/// Signs the API server's certificate again, as if it had been issued 362 days ago.
const AGE_APISERVER_CERTIFICATE: &str = r#"
    printf '%s\n' '[ca]' default_ca=own '[own]' database=index new_certs_dir=. rand_serial=yes default_md=sha256 \
      copy_extensions=copy policy=names '[names]' commonName=supplied > ca.cnf
    pki=/etc/kubernetes/pki; touch index; in_days() { date -u -d "$1 days" +%Y%m%d%H%M%SZ; }
    openssl x509 -x509toreq -copy_extensions copy -in $pki/apiserver.crt -key $pki/apiserver.key -out request
    openssl ca -batch -notext -config ca.cnf -cert $pki/ca.crt -keyfile $pki/ca.key -in request -out aged.crt \
      -startdate $(in_days -362) -enddate $(in_days 3)
    cp aged.crt $pki/apiserver.crt"#;
/// Lets every certificate expire, and restarts the controllers so that they hold the expired ones.
pub(super) const EXPIRE_CERTIFICATES: &str = r#"
    printf '%s\n' 'apiVersion: kubeadm.k8s.io/v1beta4' 'kind: ClusterConfiguration' 'certificateValidityPeriod: 1s' \
      "kubernetesVersion: $(kubeadm version -o short)" > short.yaml
    kubeadm certs renew all --config short.yaml
    crictl ps -q --name '^kube-(controller-manager|scheduler)$' | xargs -r crictl stop"#;
/// A renewal must not change this output.
const PRINT_CAS_AND_ETCD_PID: &str = "cd /etc/kubernetes/pki; sha256sum *ca.* etcd/ca.* sa.*; pgrep -x etcd";
/// defib's credentials, each with the CA that signed it.
const DEFIB_CREDENTIALS: [(&str, &str); 2] = [("kubernetes.crt", "ca"), ("etcd.crt", "etcd/ca")];

/// Without quorum, the startup probe would restart etcd after four minutes and hide whether a renewal needs that.
pub(super) fn relax_etcd_startup_probe(cluster: &KubeadmCluster) {
    for node in LabNode::CONTROL_PLANES {
        let old_pid = cluster.run_on_node(node, "pgrep -x etcd");
        edit_manifest(cluster, node, "etcd", "s/failureThreshold: 24/failureThreshold: 2400/");
        cluster.retry_on_node(node, &format!("test $(pgrep -x etcd) -ne {old_pid}"));
    }
}

pub(super) fn renews_before_expiry(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes(AGE_APISERVER_CERTIFICATE);
    let probe_api = "until [ -e done ]; do for node in cp1 cp2 cp3; do curl -skf -m 2 https://$node:6443/readyz && \
                     sleep 1 && continue 2; done; date >> outages; done";
    std::fs::write(cluster.home.join("probe-api"), probe_api).unwrap();
    cluster.copy_to_node(Cp1, &cluster.home.join("probe-api"), "probe-api");
    cluster.run_on_node(Cp1, "touch outages; systemd-run --same-dir sh probe-api");
    assert_daemon_renews_all_nodes(cluster, "before-expiry");
    assert_eq!(cluster.run_on_node(Cp1, "touch done; cat outages"), "", "an API server was ready at all times");
}

pub(super) fn renews_under_load(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes(AGE_APISERVER_CERTIFICATE);
    assert_no_write_through_vip_is_lost(cluster, || assert_daemon_renews_all_nodes(cluster, "under-load"));
}

/// In the first and third round, etcd loses quorum. In the first and fourth, defib's own certificates have expired too.
pub(super) fn renews_after_expiry(cluster: &KubeadmCluster, round: usize) {
    // Resets the restart backoff of earlier rounds.
    cluster.run_on_all_nodes("systemctl restart kubelet");
    cluster.run_on_all_nodes(EXPIRE_CERTIFICATES);
    cluster.retry_on_node(Cp1, "kubectl -s https://cp1:6443 get nodes 2>&1 | grep 'certificate has expired'");
    if [1, 3].contains(&round) {
        cluster.run_on_all_nodes("pkill -KILL -x etcd; pidwait -x etcd || true");
        for node in LabNode::CONTROL_PLANES {
            cluster.retry_on_node(node, "crictl ps -q --name '^etcd$' | grep . && pgrep -x etcd");
        }
    }
    let credentials = if [1, 4].contains(&round) { &DEFIB_CREDENTIALS[..] } else { &[] };
    let originals = Vec::from_iter(credentials.iter().map(|(name, ca)| expire_defib_credential(cluster, name, ca)));
    assert_daemon_renews_all_nodes(cluster, &format!("round-{round}"));
    for (file, text) in originals {
        std::fs::write(file, text).unwrap();
    }
}

/// Replaces one of defib's certificates with an expired copy. Returns the file and its original content.
fn expire_defib_credential(cluster: &KubeadmCluster, name: &str, ca: &str) -> (std::path::PathBuf, Vec<u8>) {
    let mut files = std::fs::read_dir(cluster.home.join("pki")).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|file| file.to_string_lossy().ends_with(name)).unwrap();
    let original = std::fs::read(&file).unwrap();
    cluster.copy_to_node(Cp1, &file, "defib.crt");
    cluster.copy_to_node(Cp1, &file.with_extension("key"), "defib.key");
    let sign = format!(
        "ca=/etc/kubernetes/pki/{ca}; openssl x509 -x509toreq -copy_extensions copy -in defib.crt -key defib.key | \
         openssl x509 -req -copy_extensions copy -CA $ca.crt -CAkey $ca.key -days -1"
    );
    std::fs::write(&file, cluster.run_on_node(Cp1, &sign)).unwrap();
    (file, original)
}

fn assert_daemon_renews_all_nodes(cluster: &KubeadmCluster, name: &str) {
    let fixed_state = || LabNode::CONTROL_PLANES.map(|node| cluster.run_on_node(node, PRINT_CAS_AND_ETCD_PID));
    let state_before = fixed_state();
    cluster.with_new_daemon_during_fault(|daemon| {
        await_verified_runs(cluster, daemon, &LabNode::CONTROL_PLANES.map(|node| format!("renew-certificates {node}")));
    });
    assert_eq!(fixed_state(), state_before);
    for node in LabNode::CONTROL_PLANES {
        for port in [6443, 2379, 2380] {
            let connect = format!("openssl s_client -connect {}:{port}", node.address());
            cluster.retry_on_node(node, &format!("{connect} | openssl x509 -checkend $((360 * 86400))"));
        }
    }
    // The controller manager creates the service account, and the scheduler finds no node for the pod.
    cluster.retry_on_node(Cp1, &format!("kubectl create namespace {name}"));
    cluster.retry_on_node(Cp1, &format!("kubectl -n {name} run test --image none"));
    cluster.retry_on_node(Cp1, &format!("kubectl -n {name} get pod test -o yaml | grep PodScheduled"));
    cluster.log(&format!("{name}: the control plane works with the new certificates"));
}
