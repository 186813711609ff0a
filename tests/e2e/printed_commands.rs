//! Runs the rules' suggested read-only commands in a shell on a real cluster. `tests/commands/main.rs` checks all
//! commands.

use std::collections::BTreeSet;
use std::path::Path;

use defib_advice::{TemplateVars, steps_of_rule};
use defib_engine::diagnosis::{self, ClusterEnvironment};
use defib_lab::LabNode;
use defib_lab::layout::VIP;

use crate::support::{DEFIB_BIN, E2eContext};
use crate::talos_client::{TALOS_CALL_TIMEOUT, talos_client};

/// On real Talos. Its containers have no time server, no scheduler and no watchdog.
pub(crate) fn run_on_talos(e2e: &E2eContext) {
    let read_only_fragments = [
        " logs ",
        " get ",
        " containers ",
        " dmesg",
        " usage ",
        " processes ",
        " version",
        " etcd status",
        " etcd members",
    ];
    let is_read_only = |line: &str| {
        read_only_fragments.iter().any(|fragment| line.contains(fragment)) || line.ends_with("service kubelet")
    };
    // Only an unconfigured node responds to `--insecure`.
    run_commands(e2e, ClusterEnvironment::TALOS_ON_PROXMOX, |line| {
        is_read_only(line) && !line.contains("scheduler") && !line.contains("--insecure")
    });
}

/// As on kubeadm. Here etcd is not a container, and there is no scheduler or kube-vip container.
pub(crate) fn run_without_talos(e2e: &E2eContext) {
    let read_only_fragments =
        ["crictl logs", "crictl ps", "etcdctl member list", "etcdctl endpoint", "kubectl ", "nc "];
    let missing_containers = ["^etcd$", "scheduler", "kube-vip"];
    let should_run = |line: &str| {
        read_only_fragments.iter().any(|fragment| line.starts_with(fragment))
            && !missing_containers.iter().any(|name| line.contains(name))
    };
    run_commands(e2e, ClusterEnvironment::default(), should_run);
}

/// Whether a command needs a mirror pod, which this lab's kubelets create late or never. [`crate::kubeadm`] runs those.
pub(crate) fn needs_mirror_pod(line: &str) -> bool {
    line.starts_with("kubectl ") && (line.contains(" describe pod ") || line.ends_with(" --previous POD"))
}

fn run_commands(e2e: &E2eContext, environment: ClusterEnvironment, should_run: impl Fn(&str) -> bool) {
    let layout = e2e.lab.layout();
    let node_addresses = LabNode::CONTROL_PLANES.map(|node| node.address().to_string());
    let first_address = Some(node_addresses[0].as_str());
    let addresses = node_addresses.join(",");
    let vip = VIP.to_string();
    let vars = TemplateVars {
        node: Some("cp1"),
        node_address: first_address,
        control_plane_addresses: Some(&addresses),
        ready_node_address: first_address,
        vip_holder_address: first_address,
        vip: Some(&vip),
        ..TemplateVars::default()
    };
    let containers = e2e.run_on_defib_host(async || {
        talos_client(e2e, LabNode::Cp1, "reader").kube_system_containers(TALOS_CALL_TIMEOUT).await.unwrap()
    });
    let container =
        containers.iter().find(|container| container.name == "kube-apiserver" && container.is_running).unwrap();
    let container_flag = format!("-k {}:{}:{}", container.pod, container.name, &container.id[..12]);
    let fill_placeholders = |step: String| {
        step.replace("ADDRESS", &node_addresses[0])
            .replace("OTHER", &node_addresses[1])
            .replace("-k ID", &container_flag)
            // That step asks for an admin's talosconfig.
            .replace(" get machineconfig", " --context admin get machineconfig")
    };
    let steps: Vec<String> = diagnosis::ALL_RULES
        .iter()
        .filter(|rule| rule.can_open_in(environment))
        .flat_map(|rule| steps_of_rule(rule, environment, &vars))
        .map(fill_placeholders)
        .collect();
    let lines: BTreeSet<&str> = steps
        .iter()
        .flat_map(|step| step.split('`').skip(1).step_by(2))
        .filter(|line| should_run(line) && !needs_mirror_pod(line))
        .collect();
    assert!(lines.len() > 5, "{lines:?}");
    let clients = defib_lab::provide_kubernetes_and_etcd_clis(&|_| {}).unwrap();
    let programs = clients.iter().map(|client| client.path.as_path()).chain([Path::new(DEFIB_BIN)]);
    let dirs: Vec<_> = programs.map(|program| program.with_file_name("").display().to_string()).collect();
    let work_dir = tempfile::tempdir().unwrap();
    for line in lines {
        let mut shell = e2e.lab.command_on_defib_host(Path::new("/bin/bash")).unwrap();
        shell.args(["-o", "pipefail", "-c", line]).current_dir(&work_dir);
        shell.env("PATH", format!("{}:{}:/usr/bin:/bin", dirs.join(":"), layout.binary_symlink("").display()));
        shell.envs([
            ("TALOSCONFIG", layout.talosconfig_file()),
            ("KUBECONFIG", layout.kubeconfig_file()),
            ("HOME", layout.run_dir().to_owned()),
        ]);
        shell.env("CONTAINER_RUNTIME_ENDPOINT", format!("unix://{}", layout.containerd_socket(LabNode::Cp1).display()));
        shell
            .env("ETCDCTL_ENDPOINTS", format!("https://{}:2379", node_addresses[0]))
            .env("ETCDCTL_CACERT", layout.certificate_file("etcd-ca"));
        shell
            .env("ETCDCTL_CERT", layout.certificate_file("defib-etcd"))
            .env("ETCDCTL_KEY", layout.key_file("defib-etcd"));
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
