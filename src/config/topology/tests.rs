//! The topology that a cluster's keys imply, and the keys that contradict it. `arm` and `arm-unproven` list the
//! playbooks that may run.

use std::path::Path;

use defib_engine::observation::ProbeKind;
use defib_formats::yaml::YamlErrors;

use super::*;
use crate::{KubeconfigSelection, UnvalidatedConfig};

// Values of `nodes` for stacked etcd, no etcd node and external etcd.
const STACKED: &str = "[{ name: cp1, address: 192.0.2.1 }]";
const APISERVER_ONLY: &str = "[{ name: cp1, address: 192.0.2.1, roles: [apiserver] }]";
const EXTERNAL: &str =
    "[{ name: cp1, address: 192.0.2.1, roles: [apiserver] }, { name: etcd1, address: 192.0.2.2, roles: [etcd] }]";

// Credential entries.
const ETCD: &str = "etcd: { ca: a, certificate: b, key: c }";
const TALOS: &str = "talos: { talosconfig: t }";

/// Parses a cluster with `nodes` on line 3, and one of `keys` on each following line.
fn parse(nodes: &str, keys: &[&str]) -> Result<ClusterConfig, YamlErrors> {
    let text = format!("clusters:\n  - name: prod\n    nodes: {nodes}\n    {}\n", keys.join("\n    "));
    Ok(UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated()?.clusters.remove(0))
}

fn probe_kinds(cluster: &ClusterConfig) -> Vec<ProbeKind> {
    cluster.enabled_probes().chain(cluster.port_only_probes()).map(|spec| spec.kind).collect()
}

#[test]
fn other_keys_imply_the_datastore() {
    for (nodes, keys, datastore) in [
        (STACKED, vec![], None),
        (STACKED, vec!["distribution: k3s"], None),
        (STACKED, vec!["distribution: k3s", ETCD], Some(Datastore::Etcd)),
        (STACKED, vec!["distribution: k3s", "datastore: sql"], Some(Datastore::Sql)),
        (STACKED, vec!["distribution: k0s"], Some(Datastore::Unmonitored)),
        (STACKED, vec!["distribution: k0s", ETCD], Some(Datastore::Etcd)),
        (STACKED, vec!["datastore: sql", "etcd-metrics: off", "arm: [start-kubelet]"], Some(Datastore::Sql)),
        (APISERVER_ONLY, vec![], Some(Datastore::Unmonitored)),
        (EXTERNAL, vec!["distribution: k0s"], Some(Datastore::Etcd)),
    ] {
        let cluster = parse(nodes, &keys).unwrap();
        assert_eq!(cluster.topology().datastore, datastore, "{nodes} {keys:?}");
        assert_eq!(probe_kinds(&cluster).contains(&ProbeKind::EtcdStatus), cluster.has_etcd(), "{nodes} {keys:?}");
    }
}

#[test]
fn distribution_overrides_the_assumed_platform() {
    let platform = |keys: &[&str]| parse(STACKED, keys).unwrap().platform();
    assert_eq!((platform(&[]), platform(&[TALOS])), (Platform::Kubeadm, Platform::Talos));
    for distribution in Platform::ALL {
        assert_eq!(platform(&[&format!("distribution: {}", distribution.keyword())]), distribution);
    }
}

#[test]
fn each_node_is_probed_only_for_its_roles() {
    let topology = parse(EXTERNAL, &[ETCD]).unwrap().topology();
    let probed = |kind| ["cp1", "etcd1"].map(|node| topology.has_probe_target(Some(node), kind));
    assert_eq!(probed(ProbeKind::Apiserver), [true, false]);
    assert_eq!(probed(ProbeKind::EtcdStatus), [false, true]);
    assert_eq!(probed(ProbeKind::EtcdMetrics), [false, true]);
    assert_eq!(probed(ProbeKind::HypervisorVm), [true, true]);
    let both = parse("[{ name: cp1, address: 192.0.2.1, roles: [etcd, apiserver] }]", &[TALOS]).unwrap();
    assert!(both.topology().is_stacked() && !topology.is_stacked());
}

#[test]
fn endpoint_only_cluster_has_no_probe_of_another_port() {
    let selection = KubeconfigSelection { is_endpoint_only: true, ..Default::default() };
    let kubernetes_credential = Some(KubernetesCredential::KubectlContext(selection));
    let cluster = ClusterConfig { kubernetes_credential, ..parse(STACKED, &["datastore: etcd"]).unwrap() };
    let kinds = probe_kinds(&cluster);
    assert!(kinds.contains(&ProbeKind::Apiserver), "{kinds:?}");
    assert!(!kinds.contains(&ProbeKind::EtcdStatus) && !kinds.contains(&ProbeKind::Certificates), "{kinds:?}");
}

#[test]
fn contradictions_are_reported_on_their_line() {
    let with_roles = |roles: &str| format!("[{{ name: cp1, address: 192.0.2.1, roles: {roles} }}]");
    for (nodes, keys, line, text) in [
        (STACKED, vec!["distribution: k3z"], 4, "did you mean `k3s`?"),
        (STACKED, vec!["datastore: postgres"], 4, "`datastore`"),
        (STACKED, vec!["datastore: sql", ETCD], 5, "`etcd` cannot be used with `datastore: sql`"),
        (STACKED, vec!["datastore: sql", "etcd-metrics: http://:2381"], 5, "`etcd-metrics` cannot be used with"),
        (STACKED, vec!["datastore: unmonitored", TALOS], 5, "`talos` cannot be used with `datastore: unmonitored`"),
        (STACKED, vec!["distribution: k3s", TALOS], 5, "`talos` cannot be used with `distribution: k3s`"),
        (STACKED, vec!["distribution: talos", "datastore: sql"], 5, "cannot be used with `distribution: talos`"),
        (EXTERNAL, vec!["datastore: sql"], 4, "a node with `roles: [etcd]` cannot be used with `datastore: sql`"),
        (EXTERNAL, vec![TALOS], 4, "`talos` cannot be used with `roles`"),
        (APISERVER_ONLY, vec![ETCD], 4, "`etcd` cannot be used unless a node has the role `etcd`"),
        (APISERVER_ONLY, vec!["datastore: etcd"], 4, "`datastore: etcd` cannot be used unless"),
        (&with_roles("[etcd]"), vec![], 3, "no node runs an API server"),
        (&with_roles("[]"), vec![], 3, "`roles` is empty"),
        (&with_roles("[etcd, etcd]"), vec![], 3, "the same role twice"),
        (&with_roles("[worker]"), vec![], 3, "`roles`"),
    ] {
        let errors = parse(nodes, &keys).unwrap_err();
        let [error] = errors.0.as_slice() else { unreachable!("{nodes} {keys:?}: {errors}") };
        assert!(error.line == line && error.message.contains(text), "{nodes} {keys:?}: {errors}");
    }
}

#[test]
fn reload_keeps_observations_unless_the_servers_change() {
    let old = parse(STACKED, &[]).unwrap();
    let named = parse(STACKED, &["distribution: rke2"]).unwrap();
    assert!(old.has_same_probe_targets(&named) && old.has_same_probe_settings(&named));
    for keys in ["datastore: sql", "distribution: k0s"] {
        let new = parse(STACKED, &[keys]).unwrap();
        assert!(!old.has_same_probe_targets(&new) && !old.has_same_probe_settings(&new), "{keys}");
    }
    let external = parse(EXTERNAL, &[]).unwrap();
    let mut stacked = external.clone();
    stacked.nodes[0].roles = NodeRoles::Stacked;
    assert!(!external.has_same_probe_targets(&stacked));
}
