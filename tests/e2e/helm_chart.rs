//! Checks the chart in `deploy/helm` with the real helm and the lab's API server.
//!
//! The lab has no StatefulSet controller and no CSI driver, so no pod starts. The custom resource definitions of the
//! Prometheus Operator are replaced by definitions without a schema.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{DEFIB_BIN, E2eContext, parse_json_stdout, stdout_and_stderr};

const CHART: &str = "deploy/helm/defib";
const EXAMPLE_VALUES: &str = "deploy/helm/example-values.yaml";
const RELEASE_OBJECTS: &str =
    "get statefulsets,configmaps,services,servicemonitors,prometheusrules -l app.kubernetes.io/instance=defib";
/// Moves the cluster `prod` from `east` to `west`.
const MOVED_PROD: &str = "shards:
  east: { clusters: [{ name: staging, nodes: [{ name: cp1, address: 192.0.2.11 }] }] }
  west: { clusters: [{ name: prod, nodes: [{ name: cp1, address: 192.0.2.1 }], arm: [restart-kubelet] }] }
";

struct ChartTest<'a> {
    e2e: &'a E2eContext,
    helm: PathBuf,
    kubectl: PathBuf,
    temp_dir: TempDir,
}

fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn assert_success(output: Output) -> Output {
    assert!(output.status.success(), "{}", stdout_and_stderr(&output));
    output
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    assert!(!output.status.success() && stderr_of(output).contains(reason), "{reason}: {}", stderr_of(output));
}

impl ChartTest<'_> {
    fn new(e2e: &E2eContext) -> ChartTest<'_> {
        let helm = defib_lab::provide_helm(&|line| eprintln!("lab: {line}")).unwrap().remove(0).path;
        let clients = defib_lab::provide_kubernetes_and_etcd_clis(&|_| {}).unwrap();
        let kubectl = clients.into_iter().find(|client| client.name == "kubectl").unwrap().path;
        ChartTest { e2e, helm, kubectl, temp_dir: tempfile::tempdir().unwrap() }
    }

    fn write_file(&self, name: &str, text: &str) -> String {
        let file = self.temp_dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        file.display().to_string()
    }

    /// Runs a client in the repository's root. `arguments` are separated by spaces, and followed by `files`.
    fn run(&self, program: &Path, arguments: &str, files: &[&str]) -> Output {
        let mut command = self.e2e.lab.command_on_defib_host(program).unwrap();
        command.args(arguments.split(' ')).args(files.iter().flat_map(|file| ["-f", file]));
        command.env("KUBECONFIG", self.e2e.lab.layout().kubeconfig_file()).env("HOME", self.temp_dir.path());
        command.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap()
    }

    /// Runs helm with the example values, and `overrides` on top of them.
    fn helm(&self, command: &str, overrides: &str) -> Output {
        let overrides = self.write_file("overrides.yaml", overrides);
        self.run(&self.helm, &format!("{command} defib {CHART}"), &[EXAMPLE_VALUES, &overrides])
    }

    fn kubectl(&self, arguments: &str, files: &[&str]) -> Output {
        assert_success(self.run(&self.kubectl, arguments, files))
    }

    fn kubectl_items(&self, arguments: &str, files: &[&str]) -> Vec<Value> {
        let list = parse_json_stdout(&self.kubectl(&format!("{arguments} -o json"), files));
        list["items"].as_array().unwrap().clone()
    }

    /// Returns the stored objects of the release, after `defib config check` has accepted each configuration.
    fn stored_objects(&self) -> Vec<Value> {
        let objects = self.kubectl_items(RELEASE_OBJECTS, &[]);
        for config in objects.iter().filter_map(|object| object["data"]["defib.yaml"].as_str()) {
            let file = self.write_file("defib.yaml", config);
            let arguments = ["config", "check", "--without-credentials", &file];
            assert_success(Command::new(DEFIB_BIN).args(arguments).output().unwrap());
        }
        objects
    }
}

#[track_caller]
fn find_object<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name).unwrap()
}

fn shard_config<'a>(objects: &'a [Value], name: &str) -> &'a str {
    find_object(objects, "ConfigMap", name)["data"]["defib.yaml"].as_str().unwrap()
}

fn custom_resource_definition(kind: &str) -> Value {
    let plural = format!("{}s", kind.to_lowercase());
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.monitoring.coreos.com")},
        "spec": {
            "group": "monitoring.coreos.com",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

pub(crate) fn validates_installs_and_uninstalls(e2e: &E2eContext) {
    let test = ChartTest::new(e2e);
    assert_success(test.run(&test.helm, &format!("lint --strict {CHART}"), &[EXAMPLE_VALUES]));
    assert_invalid_values_are_refused(&test);

    let definitions = ["ServiceMonitor", "PrometheusRule"].map(|kind| custom_resource_definition(kind).to_string());
    let definitions = test.write_file("definitions.json", &definitions.concat());
    test.kubectl("apply", &[&definitions]);
    test.kubectl("wait --for=condition=Established", &[&definitions]);
    test.kubectl("label --overwrite namespace default pod-security.kubernetes.io/warn=restricted", &[]);
    let installed = assert_success(test.helm("install", ""));
    assert!(!stderr_of(&installed).contains("PodSecurity"), "{}", stderr_of(&installed));
    let objects = test.stored_objects();
    assert_shards(&test, &objects);
    assert_monitoring(&test, &objects);
    assert_move_requires_disallowed_playbooks(&test);

    assert_success(test.run(&test.helm, "uninstall defib", &[]));
    assert_eq!(test.stored_objects(), Vec::<Value>::new());
    test.kubectl("label namespace default pod-security.kubernetes.io/warn-", &[]);
    test.kubectl("delete", &[&definitions]);
}

fn assert_invalid_values_are_refused(test: &ChartTest<'_>) {
    let north = |cluster: &str, address: &str| {
        let cluster = json!({"name": cluster, "nodes": [{"name": "cp1", "address": address}]});
        json!({"shards": {"north": {"clusters": [cluster]}}}).to_string()
    };
    for (overrides, reason) in [
        (north("prod", "192.0.2.50"), "cluster prod is in shard east and again in shard north"),
        (north("new", "192.0.2.2"), "192.0.2.2 is in shard east (cluster prod) and in shard north (cluster new)"),
        (north("new", "::ffff:192.0.2.2"), "is in shard east (cluster prod) and in shard north (cluster new)"),
        (north("new", "2001:0DB8:0::0:1"), "is in shard north (cluster new) and in shard west (cluster edge)"),
        ("moving: [prd]".to_owned(), "cluster prd, which is in no shard"),
        ("image: ''".to_owned(), "/image"),
        ("config: { journal: /tmp/journal }".to_owned(), "/config/journal"),
    ] {
        assert_refused(&test.helm("template", &overrides), reason);
    }
}

fn assert_shards(test: &ChartTest<'_>, objects: &[Value]) {
    let single = test.kubectl_items("apply --dry-run=server", &["deploy/kubernetes.yaml"]);
    let single_pod = &find_object(&single, "Deployment", "defib")["spec"]["template"]["spec"];
    assert_eq!(objects.iter().filter(|object| object["kind"] == "StatefulSet").count(), 2);
    for (name, clusters) in [("defib-east", ["prod", "staging"].as_slice()), ("defib-west", &["edge"])] {
        let spec = &find_object(objects, "StatefulSet", name)["spec"];
        assert_eq!(spec["replicas"], 1);
        assert_eq!(spec["volumeClaimTemplates"][0]["spec"]["accessModes"], json!(["ReadWriteOncePod"]));
        let pod = &spec["template"]["spec"];
        for field in [
            "/automountServiceAccountToken",
            "/shareProcessNamespace",
            "/terminationGracePeriodSeconds",
            "/securityContext",
            "/containers/0/securityContext",
            "/containers/0/volumeMounts",
        ] {
            assert_eq!(pod.pointer(field), Some(single_pod.pointer(field).unwrap()), "{field}");
        }
        let resources = json!({"requests": {"cpu": "250m", "memory": "192Mi"}, "limits": {"memory": "512Mi"}});
        assert_eq!(pod["containers"][0]["resources"], resources);
        let files =
            json!({"defaultMode": 0o440, "sources": [{"secret": {"name": name}}, {"configMap": {"name": name}}]});
        assert_eq!(pod["volumes"][0]["projected"], files);
        let service = &find_object(objects, "Service", "defib")["spec"];
        for (label, value) in service["selector"].as_object().unwrap() {
            assert_eq!(&spec["template"]["metadata"]["labels"][label], value);
        }
        let config = defib_config::load_config(test.write_file("defib.yaml", shard_config(objects, name)).as_ref());
        let config = config.unwrap();
        assert_eq!(Vec::from_iter(config.clusters.iter().map(|cluster| &cluster.name)), clusters);
        assert_eq!(config.mode.to_string(), if name == "defib-west" { "ask" } else { "act" });
        assert_eq!(pod["containers"][0]["ports"][0]["containerPort"], config.metrics_listener.unwrap().address.port());
    }
}

fn assert_monitoring(test: &ChartTest<'_>, objects: &[Value]) {
    let monitor = &find_object(objects, "ServiceMonitor", "defib")["spec"];
    let service = find_object(objects, "Service", "defib");
    for (label, value) in monitor["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(&service["metadata"]["labels"][label], value);
    }
    assert_eq!(monitor["endpoints"][0]["port"], service["spec"]["ports"][0]["name"]);
    assert_eq!(monitor["endpoints"][0]["relabelings"][0]["targetLabel"], "instance");
    let dashboard = &find_object(objects, "ConfigMap", "defib.grafana")["data"]["defib.json"];
    assert_eq!(dashboard, include_str!("../../deploy/grafana/defib.json"));

    // The stored rules alert for a shard that never started, while the other is up.
    test.write_file("rules.json", &find_object(objects, "PrometheusRule", "defib")["spec"].to_string());
    let heartbeat = r#"defib_heartbeat_timestamp_seconds{namespace="default",instance="defib-east-0"}"#;
    let alert = r#"{alertname="DefibDoesNotWatch",instance="defib-west-0"}"#;
    let query = r#"count by (alertname, instance) (ALERTS{alertstate="firing"})"#;
    let rule_test = json!({"rule_files": ["rules.json"], "tests": [{
        "interval": "1m",
        "input_series": [{"series": heartbeat, "values": "0+60x5"}],
        "promql_expr_test": [{"expr": query, "eval_time": "5m", "exp_samples": [{"labels": alert, "value": 1}]}],
    }]});
    let file = test.write_file("rules.test.json", &rule_test.to_string());
    assert_success(Command::new("promtool").args(["test", "rules", &file]).output().unwrap());
}

/// Follows the upgrades of a move in `docs/sharding.md`, and tries to skip each of them.
fn assert_move_requires_disallowed_playbooks(test: &ChartTest<'_>) {
    let without_monitoring = "serviceMonitor.enabled=false,prometheusRule.enabled=false,grafanaDashboard.enabled=false";
    let upgrade = |overrides: &str| test.helm(&format!("upgrade --set {without_monitoring}"), overrides);
    let refusal = "cluster prod would move from shard east to shard west";
    let moving_and_moved = format!("moving: [prod]\n{MOVED_PROD}");
    assert_refused(&upgrade(&moving_and_moved), refusal);
    assert_success(upgrade("moving: [prod]"));
    assert!(!shard_config(&test.stored_objects(), "defib-east").contains("restart-kubelet"));

    assert_refused(&upgrade(MOVED_PROD), refusal);
    assert_success(upgrade(&moving_and_moved));
    let moving = test.stored_objects();
    assert!(!shard_config(&moving, "defib-east").contains("prod"));
    assert!(!shard_config(&moving, "defib-west").contains("restart-kubelet"));

    assert_success(upgrade(MOVED_PROD));
    let moved = test.stored_objects();
    assert_eq!(moved.len(), 5, "only the service, and a StatefulSet and a ConfigMap for each shard, remain");
    assert!(shard_config(&moved, "defib-west").contains("restart-kubelet"));
    let restarts = |name| {
        let pod = |objects| &find_object(objects, "StatefulSet", name)["spec"]["template"];
        pod(&moving) != pod(&moved)
    };
    assert!(restarts("defib-west") && !restarts("defib-east"));
}
