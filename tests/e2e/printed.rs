//! The commands of the rules that change nothing, typed into a shell on a real cluster. `tests/commands.rs` judges all.

use std::collections::BTreeSet;
use std::path::Path;

use defib_engine::diagnosis::{self, DiagnosisRule, TemplateVars};
use defib_lab::Node;
use defib_lab::layout::VIP;

use crate::support::Stage;
use crate::wire::{WITHIN, talos};

/// On real Talos. Its containers have no time server, no scheduler and no watchdog.
pub(crate) fn on_talos(stage: &Stage) {
    let reads = [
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
    let reads = |line: &str| reads.iter().any(|words| line.contains(words)) || line.ends_with("service kubelet");
    // Only a node without its configuration answers to `--insecure`.
    run(
        stage,
        |rule| rule.next_steps,
        |line| reads(line) && !line.contains("scheduler") && !line.contains("--insecure"),
    );
}

/// As on kubeadm. Here etcd is no container, and there is neither a scheduler nor a container of kube-vip.
pub(crate) fn without_talos(stage: &Stage) {
    let reads = ["crictl logs", "crictl ps", "etcdctl member list", "etcdctl endpoint", "kubectl ", "nc "];
    let absent = ["^etcd$", "scheduler", "kube-vip"];
    let wanted = |line: &str| {
        reads.iter().any(|words| line.starts_with(words)) && !absent.iter().any(|name| line.contains(name))
    };
    run(stage, |rule| rule.non_talos_steps, wanted);
}

fn run(stage: &Stage, steps: fn(&DiagnosisRule) -> &'static [&'static str], wanted: impl Fn(&str) -> bool) {
    let (layout, all) = (stage.lab.layout(), Node::ALL.map(|node| node.address().to_string()));
    let (own, addresses, vip) = (Some(all[0].as_str()), all.join(","), VIP.to_string());
    let place = TemplateVars {
        node: Some("cp1"),
        address: own,
        addresses: Some(&addresses),
        ready: own,
        holder: own,
        vip: Some(&vip),
        ..TemplateVars::default()
    };
    let containers = stage.in_ops(async || talos(stage, Node::Cp1, "reader").containers(WITHIN).await.unwrap());
    let one = containers.iter().find(|one| one.name == "kube-apiserver" && one.running).unwrap();
    let id = format!("-k {}:{}:{}", one.pod, one.name, &one.id[..12]);
    let filled =
        |step: &&str| place.render(step).replace("ADDRESS", &all[0]).replace("OTHER", &all[1]).replace("-k ID", &id);
    let steps: Vec<String> = diagnosis::ALL_RULES.iter().flat_map(|rule| steps(rule)).map(filled).collect();
    let lines: BTreeSet<&str> =
        steps.iter().flat_map(|step| step.split('`').skip(1).step_by(2)).filter(|line| wanted(line)).collect();
    assert!(lines.len() > 5, "{lines:?}");
    let clients = defib_lab::provide_clients(&|_| {}).unwrap();
    let folders: Vec<_> = clients.iter().map(|client| client.path.with_file_name("").display().to_string()).collect();
    for line in lines {
        let mut shell = stage.lab.command_in_ops(Path::new("/bin/bash")).unwrap();
        shell.args(["-o", "pipefail", "-c", line]);
        shell.env("PATH", format!("{}:{}:/usr/bin:/bin", folders.join(":"), layout.program("").display()));
        shell.envs([
            ("TALOSCONFIG", layout.talosconfig()),
            ("KUBECONFIG", layout.kubeconfig()),
            ("HOME", layout.run().to_owned()),
        ]);
        shell.env("CONTAINER_RUNTIME_ENDPOINT", format!("unix://{}", layout.containerd_socket(Node::Cp1).display()));
        shell
            .env("ETCDCTL_ENDPOINTS", format!("https://{}:2379", all[0]))
            .env("ETCDCTL_CACERT", layout.certificate("etcd-ca"));
        shell.env("ETCDCTL_CERT", layout.certificate("defib-etcd")).env("ETCDCTL_KEY", layout.key("defib-etcd"));
        let ran = shell.output().unwrap();
        assert!(ran.status.success(), "{line}: {}", String::from_utf8_lossy(&ran.stderr));
    }
}
