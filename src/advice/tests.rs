//! Checks the built-in steps of every rule, for every distribution and set of credentials.

use defib_engine::diagnosis::{ALL_RULES, ClusterEnvironment, DatastoreLocation, DiagnosisRule, find_rule};
use defib_engine::finding::{RuleScope, StackLayer};
use defib_engine::interface::settings::{ControlPlaneTopology, Datastore, NodeRoles};
use defib_engine::platform::Platform;

use super::*;

mod catalog_structure;
mod custom_advice;
mod host_values;
mod selection;

/// Commands, paths and units, with the platforms that have them.
const PLATFORM_TERMS: &[(&[Platform], &[&str])] = &[
    (&[Platform::Talos], &["talosctl", "Talos", "controlplane.yaml", "machine configuration"]),
    (
        &[Platform::Kubeadm],
        &["kubeadm", "/etc/kubernetes", "/var/lib/kubelet", "-u kubelet", "-u containerd", "`crictl"],
    ),
    (&[Platform::Kubeadm, Platform::Rke2], &["'^etcd$'", "'^kube-apiserver$'", "/var/log/pods", "pod etcd-"]),
    (&[Platform::Kubeadm, Platform::Talos], &["/var/lib/etcd"]),
    (&[Platform::K3s], &["k3s"]),
    (&[Platform::Rke2], &["rke2", "RKE2"]),
    (&[Platform::K0s], &["k0s"]),
];

/// The beginnings of the commands that work on any distribution.
const PORTABLE_COMMANDS: &[&str] = &[
    "kubectl ",
    "defib ",
    "sudo systemctl restart defib",
    "etcdctl ",
    "age-keygen ",
    "ip ",
    "nc ",
    "ping ",
    "iostat ",
    "tcpdump ",
    "journalctl -k ",
    "systemctl status haproxy keepalived",
    "systemctl restart haproxy",
    "qm ",
    "zpool ",
];

/// The rules outside the host layer that read only data from a hypervisor.
const PROXMOX_ONLY_RULES: [&str; 3] = ["hypervisor-unusable", "workers-starved", "workers-vm-ended"];

fn needs_proxmox(rule: &DiagnosisRule) -> bool {
    rule.layer() == StackLayer::Host && rule.name != "host-starved" || PROXMOX_ONLY_RULES.contains(&rule.name)
}

fn environment_on(platform: Platform) -> ClusterEnvironment {
    ClusterEnvironment { platform, ..ClusterEnvironment::default() }
}

fn steps_of(name: &str, environment: ClusterEnvironment) -> String {
    steps_of_rule(find_rule(name).unwrap(), environment, &TemplateVars::default()).join("\n")
}

/// Calls `is_wrong` with each rendered step of each rule that can open, and fails with a list of the wrong steps.
fn assert_no_step(is_wrong: impl Fn(ClusterEnvironment, &DiagnosisRule, &str) -> bool) {
    let mut wrong = std::collections::BTreeMap::new();
    for environment in ClusterEnvironment::all() {
        for rule in ALL_RULES {
            if !rule.can_open_in(environment) || needs_proxmox(rule) {
                continue;
            }
            for step in all_steps_of_rule(rule, environment, &TemplateVars::default()) {
                if is_wrong(environment, rule, &step) {
                    wrong.entry((rule.name, step)).or_insert(environment);
                }
            }
        }
    }
    let lines = wrong.iter().map(|((name, step), environment)| format!("{name}: {step}\n    {environment:?}"));
    assert!(wrong.is_empty(), "add variants of these steps:\n{}", lines.collect::<Vec<_>>().join("\n"));
}

fn code_spans(step: &str) -> impl Iterator<Item = &str> {
    step.split('`').skip(1).step_by(2)
}

#[test]
fn no_step_names_another_platform() {
    assert_no_step(|environment, _, step| {
        let step = step.replace("docs/k3s-rke2-k0s.md", "");
        let mut foreign = PLATFORM_TERMS.iter().filter(|(platforms, _)| !platforms.contains(&environment.platform));
        foreign.any(|(_, terms)| terms.iter().any(|term| step.contains(term)))
    });
}

/// A step without variants is the same on all distributions, so this also finds a new command or path of kubeadm.
#[test]
fn an_unknown_distribution_gets_only_portable_commands() {
    let is_portable = |code: &str| {
        let is_word = !code.contains(' ') && !code.starts_with('/');
        let is_yaml = code.split(' ').next().is_some_and(|word| word.ends_with(':'));
        is_word || is_yaml || code == "✓ ok" || PORTABLE_COMMANDS.iter().any(|start| code.starts_with(start))
    };
    assert_no_step(|environment, _, step| {
        environment.platform == Platform::Other && !code_spans(step).all(is_portable)
    });
}

#[test]
fn proxmox_is_named_only_if_it_is_configured() {
    let terms = ["`qm ", "`pct ", "`pve", "`zpool ", "`ha-manager ", "Proxmox"];
    assert_no_step(|environment, _, step| !environment.has_proxmox && terms.iter().any(|term| step.contains(term)));
    let with_proxmox = steps_of("apiserver-oom-killed", ClusterEnvironment::TALOS_ON_PROXMOX);
    assert!(with_proxmox.contains("`qm set VMID --memory "), "{with_proxmox}");
}

#[test]
fn repairs_and_talos_certificates_are_named_only_with_the_access_for_them() {
    assert_no_step(|environment, _, step| {
        !environment.has_talos_credential
            && (step.contains("defib recover") && !environment.uses_ssh || step.contains("--roles=os:"))
    });
    assert!(steps_of("etcd-no-space", environment_on(Platform::Talos)).contains(" etcd defrag`"));
    assert!(steps_of("etcd-no-space", ClusterEnvironment::TALOS_ON_PROXMOX).contains("`defib recover --playbook"));
}

#[test]
fn only_a_credential_of_defib_is_renewed_by_defib() {
    assert_no_step(|environment, _, step| {
        environment.uses_kubectl_credential
            && (step.contains("credentials renew") || step.contains("credentials issue"))
    });
    for platform in Platform::ALL {
        assert!(steps_of("credential-expiring", environment_on(platform)).contains("`defib credentials renew`"));
    }
}

#[test]
fn no_step_looks_for_a_local_etcd_that_does_not_exist() {
    let local_etcd_terms =
        ["'^etcd$'", "kube-system_etcd", "component=etcd", "/etcd/", "etcd/ca", "etcd.yaml", "/var/lib/etcd"];
    assert_no_step(|environment, _, step| match environment.datastore_location {
        DatastoreLocation::Stacked => false,
        DatastoreLocation::HostService => {
            local_etcd_terms.iter().chain(&["'^(etcd|", "pod etcd-"]).any(|term| step.contains(term))
        }
        DatastoreLocation::External => local_etcd_terms.iter().any(|term| step.contains(term)),
        DatastoreLocation::Sql => step.contains("etcdctl") || local_etcd_terms.iter().any(|term| step.contains(term)),
    });
}

#[test]
fn an_unready_apiserver_points_to_a_datastore_that_defib_cannot_see() {
    let steps_with = |datastore_location| {
        steps_of("apiserver-not-ready", ClusterEnvironment { datastore_location, ..environment_on(Platform::K3s) })
    };
    assert!(steps_with(DatastoreLocation::Sql).contains("SQL"));
    assert!(steps_with(DatastoreLocation::External).contains("datastore"));
    assert!(!steps_with(DatastoreLocation::Stacked).contains("datastore"));
}

#[test]
fn every_rule_has_one_to_three_steps() {
    for environment in ClusterEnvironment::all() {
        for rule in ALL_RULES.iter().filter(|rule| rule.can_open_in(environment)) {
            let steps = steps_of_rule(rule, environment, &TemplateVars::default());
            let are_sentences = steps.iter().all(|step| step.ends_with('.'));
            assert!((1..=3).contains(&steps.len()) && are_sentences, "{} in {environment:?}", rule.name);
        }
    }
}

#[test]
fn a_step_about_one_node_replaces_only_a_step_about_one_node() {
    for rule in ALL_RULES.iter().filter(|rule| rule.scope() == RuleScope::Cluster) {
        let names_node = |platform| {
            let vars = TemplateVars { node: Some("cp9"), ..TemplateVars::default() };
            steps_of_rule(rule, environment_on(platform), &vars).concat().contains("cp9")
        };
        for platform in [Platform::K3s, Platform::Rke2, Platform::K0s, Platform::Other] {
            assert!(names_node(Platform::Kubeadm) || !names_node(platform), "{} on {platform:?}", rule.name);
        }
    }
}

#[test]
fn each_distribution_reads_its_own_logs() {
    let expected = [
        (Platform::Talos, " logs etcd`"),
        (Platform::Kubeadm, "crictl logs"),
        (Platform::K3s, "journalctl -u k3s"),
        (Platform::Rke2, "/var/log/pods/kube-system_etcd-"),
        (Platform::K0s, "grep component=etcd"),
        (Platform::Other, "Check the etcd logs on "),
    ];
    for (platform, text) in expected {
        let steps = steps_of("etcd-member-down", environment_on(platform));
        assert!(steps.lines().next().unwrap().contains(text), "{steps}");
    }
}

#[test]
fn kubeadm_steps_reset_the_backoff_of_every_down_static_pod() {
    for name in ["apiserver-down", "etcd-member-down", "controller-manager-down", "scheduler-down"] {
        assert!(steps_of(name, ClusterEnvironment::default()).contains("`systemctl restart kubelet`"), "{name}");
    }
}

#[test]
fn only_the_steps_about_etcd_use_its_service() {
    let topology = ControlPlaneTopology { is_etcd_service: true, ..ControlPlaneTopology::default() };
    let environment = ClusterEnvironment::new(Platform::Kubeadm, &topology);
    let down = steps_of("etcd-member-down", environment);
    assert!(down.contains("`systemctl start --no-block etcd`") && !down.contains("kubelet"), "{down}");
    assert!(steps_of("etcd-member-hung", environment).contains("`systemctl restart --no-block etcd`"));
    assert!(steps_of("etcd-corrupt", environment).contains("recover-control-plane.yml"));
    assert_eq!(steps_of("apiserver-down", environment), steps_of("apiserver-down", ClusterEnvironment::default()));
}

#[test]
fn a_kubeadm_renewal_also_restarts_kube_vip() {
    for rule in ALL_RULES {
        let steps = steps_of(rule.name, ClusterEnvironment::default());
        assert!(!steps.contains("kubeadm certs renew") || steps.contains("|vip))$'"), "{}: {steps}", rule.name);
    }
}

#[test]
fn a_printed_restore_stops_etcd_first_and_keeps_mount_points() {
    for (platform, stop_command) in [(Platform::K3s, "systemctl stop k3s"), (Platform::Rke2, " rke2-killall.sh")] {
        let [stop, check, .., configure, rejoin] =
            &restore_steps(environment_on(platform), &TemplateVars::default())[..]
        else {
            panic!()
        };
        assert!(stop.command.ends_with(stop_command), "{stop:?}");
        assert_eq!(check.command, "ss -Hltn 'sport = :2379'");
        let options = ["token option", "server option", "cluster-init"];
        assert!(options.iter().all(|option| configure.purpose.contains(option)), "{configure:?}");
        assert!(rejoin.command.contains("/db && mv etcd/* ") && rejoin.command.contains(" && systemctl start "));
    }
}

#[test]
fn a_printed_k0s_backup_is_checked_for_the_files_that_a_restore_reads() {
    let [_, check] = &restore_steps(environment_on(Platform::K0s), &TemplateVars::default())[..] else { panic!() };
    assert!(check.command.starts_with("tar -t") && check.command.ends_with(" k0s.yaml etcd-snapshot.db"), "{check:?}");
}

#[test]
fn the_topology_locates_the_datastore() {
    let location = |platform, datastore, roles| {
        let node_roles = [("cp1".to_owned(), roles)].into();
        let topology = ControlPlaneTopology { datastore, node_roles, ..ControlPlaneTopology::default() };
        ClusterEnvironment::new(platform, &topology).datastore_location
    };
    let unmonitored = Some(Datastore::Unmonitored);
    assert_eq!(location(Platform::Kubeadm, None, NodeRoles::Stacked), DatastoreLocation::Stacked);
    assert_eq!(location(Platform::Kubeadm, None, NodeRoles::EtcdOnly), DatastoreLocation::External);
    assert_eq!(location(Platform::Kubeadm, unmonitored, NodeRoles::Stacked), DatastoreLocation::External);
    assert_eq!(location(Platform::K0s, unmonitored, NodeRoles::Stacked), DatastoreLocation::Stacked);
    assert_eq!(location(Platform::K0s, None, NodeRoles::EtcdOnly), DatastoreLocation::External);
    assert_eq!(location(Platform::K3s, Some(Datastore::Sql), NodeRoles::Stacked), DatastoreLocation::Sql);
}
