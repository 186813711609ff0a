//! Faults that were held out from the development of log quoting.

use defib_lab::LabNode::{Cp1, Cp2, Cp3};

use super::{ALL_NODES, Fault};

pub(super) const FAULTS: &[Fault] = &[
    Fault {
        name: "kubelet-damaged-checkpoint",
        nodes: &[Cp1],
        program: "kubelet",
        inject: "echo damaged | replace_file /var/lib/kubelet/cpu_manager_state; restart_broken_unit kubelet",
        restore: "restore_unit kubelet",
        expected_phrases: &["could not restore state from checkpoint", "cpu_manager_state"],
    },
    Fault {
        name: "etcd-wrong-key",
        nodes: &[Cp2],
        program: "etcd",
        inject: "replace_file $pki/etcd/peer.key < $pki/etcd/server.key; kill_container etcd",
        restore: "restore_etcd",
        expected_phrases: &["private key does not match"],
    },
    Fault {
        name: "haproxy-missing-certificate",
        nodes: &[Cp3],
        program: "haproxy",
        inject: "edit_file /etc/haproxy/haproxy.cfg 's|bind .*|& ssl crt /etc/haproxy/api.pem|'; \
                 restart_broken_unit haproxy",
        restore: "restore_unit haproxy",
        expected_phrases: &["/etc/haproxy/api.pem"],
    },
    // In the remaining faults, the program keeps running.
    Fault {
        name: "apiserver-missing-etcd-key",
        nodes: &[Cp3],
        program: "kube-apiserver",
        // The API server reads the key for each new connection.
        inject: "remove_file $pki/apiserver-etcd-client.key; kill_container etcd",
        restore: "restore_etcd",
        expected_phrases: &["client.key: no such file"],
    },
    Fault {
        name: "scheduler-address-not-in-certificate",
        nodes: ALL_NODES,
        program: "kube-scheduler",
        inject: "edit_file /etc/kubernetes/scheduler.conf 's|server: .*|server: https://127.0.0.1:6443|'; \
                 kill_container kube-scheduler",
        restore: "restore_pods kube-scheduler",
        expected_phrases: &["not 127.0.0.1"],
    },
];
