//! Valid, invalid and random configurations.
//!
//! The less obvious keys: `arm` lists the allowed playbooks, `lifeline` is the API fallback, `canaries` are
//! connectivity test addresses, `hold` selects the actions that a maintenance window blocks, and `seen-url-file` names
//! the ntfy topic for acknowledgements.

use std::path::Path;

use defib_engine::safety::rate_limit::RateLimit;
use defib_formats::yaml::YamlErrors;
use proptest::prelude::*;

use super::*;

const FULL_CONFIG: &str = r#"
mode: act
journal: state/journal
listen: "[::1]:9870"
names: [ops.example]
playbooks: playbooks
canaries: ["192.0.2.254:9"]
clusters:
  - name: lab
    vip: 192.0.2.100
    arm: [restart-kubelet]
    ports: { etcd: 2479 }
    nodes:
      - { name: cp1, address: 192.0.2.1 }
      - { name: cp2, address: 192.0.2.2 }
    kubernetes: { ca: pki/a.crt, certificate: pki/b.crt, key: /etc/b.key }
    talos: { talosconfig: talosconfig, context: lab }
    lifeline: { listen: "127.0.0.1:16443", kubeconfig: { file: out, from: /etc/admin.conf, context: admin } }
  - name: home
    nodes:
      - name: one
        address: 2001:db8::1
"#;

fn load_text(text: impl AsRef<[u8]>) -> Result<Config, YamlErrors> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("defib.yaml");
    std::fs::write(&file, text).unwrap();
    load_config(&file)
}

/// Every problem as `line:column: text`.
fn error_lines(text: impl AsRef<[u8]>) -> Vec<String> {
    let YamlErrors(problems) = load_text(text).expect_err("the configuration should be invalid");
    problems.iter().map(|problem| format!("{}:{}: {}", problem.line, problem.column, problem.message)).collect()
}

/// Returns a configuration with one cluster, followed by `lines`.
fn config_with(lines: &str) -> String {
    format!("clusters:\n  - name: lab\n    nodes: [{{ name: cp1, address: 192.0.2.1 }}]\n{lines}\n")
}

#[test]
fn parses_full_config() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("defib.yaml");
    std::fs::write(&file, FULL_CONFIG).unwrap();
    let config = load_config(&file).unwrap();
    assert_eq!(config.mode, OperatingMode::Act);
    assert_eq!(config.journal_dir, dir.path().join("state/journal"));
    assert_eq!(config.playbooks_dir, Some(dir.path().join("playbooks")));
    assert_eq!(config.dashboard_address.to_string(), "[::1]:9870");
    assert_eq!(config.dashboard_host_names, ["ops.example"]);
    assert_eq!(config.network_check_addresses, ["192.0.2.254:9".parse().unwrap()]);
    let [lab, home] = config.clusters.as_slice() else { unreachable!() };
    assert_eq!(lab.vip.as_ref().unwrap().to_string(), "192.0.2.100:6443");
    assert_eq!((lab.ports.apiserver, lab.ports.etcd, lab.ports.talos), (6443, 2479, 50000));
    assert_eq!(lab.allowed_playbooks, ["restart-kubelet"]);
    assert_eq!((lab.nodes[1].name.as_str(), lab.nodes[1].address.to_string().as_str()), ("cp2", "192.0.2.2"));
    let Some(KubernetesCredential::Pem(kubernetes)) = &lab.kubernetes_credential else { unreachable!() };
    assert_eq!(kubernetes.ca_file, dir.path().join("pki/a.crt"));
    assert_eq!(kubernetes.key_file, Path::new("/etc/b.key"));
    assert!(lab.etcd_credential.is_none());
    assert_eq!(lab.talos_credential.as_ref().unwrap().context.as_deref(), Some("lab"));
    assert_eq!((&home.vip, home.allowed_playbooks.len()), (&None, 0));
}

/// A service may not write to /etc, and the same file must also work in other directories.
#[test]
fn service_writes_under_var_lib() {
    let text = FULL_CONFIG.replace(
        "    talos: {",
        "    etcd: { ca: a, certificate: b, key: c }\n    snapshots: { every: 6h, folder: copies }\n    talos: {",
    );
    let parse = |file: &str| UnvalidatedConfig::new(Path::new(file), &text).into_validated().unwrap();
    let written_paths = |config: &Config| {
        let cluster = &config.clusters[0];
        let kubeconfig = cluster.api_fallback.as_ref().and_then(|fallback| fallback.kubeconfig.as_ref()).unwrap();
        [
            config.journal_dir.clone(),
            cluster.snapshot_schedule.as_ref().unwrap().dir.clone(),
            kubeconfig.output_file.clone(),
        ]
    };
    let service = parse("/etc/defib/defib.yaml");
    assert_eq!(
        written_paths(&service),
        ["state/journal", "copies", "out"].map(|name| Path::new("/var/lib/defib").join(name))
    );
    assert_eq!(service.playbooks_dir.as_deref(), Some(Path::new("/etc/defib/playbooks")), "inputs stay in /etc");
    assert_eq!(written_paths(&parse("defib.yaml")), ["state/journal", "copies", "out"].map(PathBuf::from));
}

#[test]
fn kubeconfig_and_pem_files_are_mutually_exclusive() {
    let parse = |value: &str| load_text(config_with(&format!("    kubernetes: {value}")));
    let config = parse("{ kubeconfig: admin.conf, context: a@prod }").unwrap();
    let Some(KubernetesCredential::KubeconfigCertificate(user)) = &config.clusters[0].kubernetes_credential else {
        unreachable!()
    };
    assert_eq!(user.kubeconfig_file, config.file.with_file_name("admin.conf"));
    assert_eq!(user.context.as_deref(), Some("a@prod"));
    let errors_for = |value: &str| error_lines(config_with(&format!("    kubernetes: {value}")));
    assert_eq!(
        errors_for("{ kubeconfig: admin.conf, ca: a.crt }"),
        ["4:47: `ca` cannot be used with `kubeconfig`; set either `kubeconfig`, or `ca`, `certificate` and `key`"]
    );
    assert!(errors_for("{ context: a }")[0].contains("missing required key `kubeconfig`"));
}

#[test]
fn parses_etcd_metrics_endpoint() {
    let etcd = "    etcd: { ca: a, certificate: b, key: c }";
    let parse = |lines: &str| load_text(config_with(lines)).unwrap().clusters[0].etcd_metrics;
    let endpoint = |uses_tls, port| Some(EtcdMetricsConfig { uses_tls, port });
    assert_eq!(parse(""), None);
    assert_eq!(parse(etcd), endpoint(true, 2379));
    assert_eq!(parse(&format!("{etcd}\n    ports: {{ etcd: 2479 }}")), endpoint(true, 2479));
    assert_eq!(parse(&format!("{etcd}\n    etcd-metrics: https://:2383")), endpoint(true, 2383));
    assert_eq!(parse(&format!("{etcd}\n    etcd-metrics: off")), None);
    assert_eq!(parse("    etcd-metrics: http://:2381/"), endpoint(false, 2381));
    let errors_for = |value: &str| error_lines(config_with(&format!("{etcd}\n    etcd-metrics: {value}")));
    for value in ["https://192.0.2.1:2379", "http://:0", "http://:70000", "2381", "https", "[]"] {
        let errors = errors_for(value);
        assert!(
            errors.len() == 1 && errors[0].starts_with("5:19: ") && errors[0].contains("etcd-metrics"),
            "{errors:?}"
        );
    }
    assert_eq!(
        error_lines(config_with("    etcd-metrics: https://:2379")),
        ["4:19: `etcd-metrics` https://:2379 uses TLS, so it requires an etcd client certificate (`etcd`)"]
    );
}

#[test]
fn omitted_keys_get_defaults() {
    let config = load_text("clusters: [{ name: a, nodes: [{ name: n, address: 192.0.2.1 }], arm: }]").unwrap();
    assert_eq!(config.mode, OperatingMode::Observe);
    assert_eq!(config.dashboard_address.to_string(), "127.0.0.1:9870");
    assert_eq!(config.journal_dir, config.file.with_file_name("journal"));
    assert_eq!((config.playbooks_dir, config.network_check_addresses.len()), (None, 0));
}

#[test]
fn error_shows_source_position() {
    let text = "clusters:\n  \
                - name: lab\n    \
                vip: 192.0.2.100:6443\n    \
                nodes:\n      \
                - { name: cp1, address: 192.0.2.100 }\n";
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("defib.yaml");
    std::fs::write(&file, text).unwrap();
    let rendered = load_config(&file).unwrap_err().to_string();
    let expected =
        "defib.yaml:5:31: node address 192.0.2.100 is the same as `vip` on line 3; use the node's own address
  5 |       - { name: cp1, address: 192.0.2.100 }
    |                               ^";
    assert_eq!(rendered.strip_prefix(&format!("{}/", dir.path().display())), Some(expected));
}

#[test]
fn reports_all_errors_at_once() {
    let errors = error_lines(
        "\
mode: acting
listen: 0.0.0.0:9870
jurnal: x
canaries: [192.0.2.1:9, nonsense]
clusters:
  - name: Lab
    vip: 192.0.2.100:0
    nodes:
      - { name: cp1, adress: 192.0.2.1 }
      - { name: cp1, address: 192.0.2.1 }
      - { name: cp2, address: 192.0.2.1 }
      - { name: cp2, address: 224.0.0.1, name: cp3 }
    ports: { etcd: 70000, talos: 0 }
    kubernetes: { ca: [a], key: b }
    etcd: pki
    talos: { context: lab }
  - name: home
  - 7
",
    );
    assert_eq!(
        errors,
        [
            "1:7: unknown `mode` value \"acting\"; expected one of observe, ask, act, monitor-only, approval, \
             auto-repair",
            "2:9: `listen` must be a loopback address; 0.0.0.0:9870 is reachable from other hosts",
            "3:1: unknown key `jurnal`; did you mean `journal`?",
            "4:12: connectivity test address 192.0.2.1:9 belongs to a cluster; `canaries` must be outside all clusters \
             to test defib's own connectivity",
            "4:25: invalid value \"nonsense\" for connectivity test address; expected an address with a port, such as \
             192.0.2.1:9",
            "6:11: invalid value \"Lab\" for cluster name; expected 1 to 63 characters from a-z, 0-9, '.' and '-'",
            "7:10: invalid port in `vip` 192.0.2.100:0; expected a port from 1 to 65535",
            "9:22: unknown key `adress`; did you mean `address`?",
            "10:17: duplicate node name cp1 (first used on line 9)",
            "11:31: duplicate node address 192.0.2.1 (first used on line 10)",
            "12:17: duplicate node name cp2 (first used on line 11)",
            "12:31: node address 224.0.0.1 is not a unicast address",
            "12:42: duplicate key `name` (first used on line 12)",
            "13:20: invalid value \"70000\" for `etcd`; expected a port from 1 to 65535",
            "13:34: invalid value \"0\" for `talos`; expected a port from 1 to 65535",
            "14:17: missing required key `certificate`",
            "14:23: expected a non-empty string for `ca`",
            "15:11: expected a map for a credential; valid keys are ca, certificate, key",
            "16:12: missing required key `talosconfig`",
            "17:5: missing required key `nodes`",
            "18:5: expected a map for a cluster; valid keys are name, owner, runbook, distribution, datastore, \
             etcd-deployment, vip, vip-provider, arm, arm-unproven, maintenance, defragment-window, ports, nodes, \
             kubernetes, etcd, etcd-metrics, talos, ssh, hypervisor, cluster-api, snapshots, lifeline, thresholds",
        ]
    );
}

#[test]
fn reports_individual_errors() {
    let many_nodes =
        (1..=10).map(|host| format!("{{ name: n{host}, address: 192.0.2.{host} }}")).collect::<Vec<_>>().join(", ");
    let many_clusters = |count: usize| {
        let cluster = |id: usize| {
            format!("  - {{ name: c{id}, nodes: [{{ name: a, address: 127.1.{}.{} }}] }}\n", id / 250, id % 250 + 1)
        };
        format!("clusters:\n{}", (0..count).map(cluster).collect::<String>())
    };
    for (text, expected) in [
        (String::new(), "0:0: the YAML document is empty"),
        ("# nothing\n".to_owned(), "0:0: the YAML document is empty"),
        ("---\n".to_owned(), "expected a map for the configuration; valid keys are mode"),
        ("mode: observe".to_owned(), "1:1: missing required key `clusters`"),
        ("clusters:".to_owned(), "1:1: missing required key `clusters`"),
        ("clusters: []".to_owned(), "1:11: `clusters` is empty; expected at least one cluster"),
        ("clusters: {}".to_owned(), "1:11: expected a list for `clusters`"),
        ("clusters: [a, b".to_owned(), "invalid YAML"),
        ("clusters: &a []".to_owned(), "tags and anchors"),
        ("clusters: !x []".to_owned(), "tags and anchors"),
        ("mode: &m act\nlisten: *m".to_owned(), "aliases are not supported"),
        ("? [a]\n: b".to_owned(), "1:3: keys must be strings"),
        ("a: b\n---\nc: d".to_owned(), "2:1: multiple YAML documents in one file are not supported"),
        ("x: ".to_owned() + &"[".repeat(100), "invalid YAML"),
        (many_clusters(501), "too many entries in `clusters` (501, maximum 500)"),
        (format!("clusters: [{{ name: a, nodes: [{many_nodes}] }}]"), "too many nodes (10, maximum 9)"),
        ("clusters: [{ name: a, nodes: [] }]".to_owned(), "`nodes` is empty"),
        (
            config_with("  - { name: lab, nodes: [{ name: a, address: 192.0.2.9 }] }"),
            "4:13: duplicate cluster name lab (first used on line 2)",
        ),
        (
            config_with("  - { name: b, nodes: [{ name: a, address: 192.0.2.1 }] }"),
            "192.0.2.1 is already used by cluster \"lab\" (node cp1, line 3)",
        ),
        (config_with("    arm: [a, a]"), "4:14: duplicate playbook a (first used on line 4)"),
        (config_with("    arm: a"), "4:10: expected a list for `arm`"),
        (
            config_with("    vip: 192.0.2.300"),
            "4:10: invalid value \"192.0.2.300\" for `vip`; expected an address such as",
        ),
        (config_with("    vip: 0.0.0.0"), "`vip` 0.0.0.0 is not a unicast address"),
        (config_with("listen: 9870"), "4:9: invalid value \"9870\" for `listen`; expected an address with a port"),
        (config_with("listen: []"), "4:9: expected a non-empty string for `listen`"),
    ] {
        let errors = error_lines(&text).join("\n");
        assert!(errors.contains(expected), "{text:.80}\n{errors}");
    }
    assert_eq!(load_text(many_clusters(500)).unwrap().clusters.len(), 500);
}

#[test]
fn rejects_duplicate_machine_in_any_address_notation() {
    let two_cluster_errors = |first: &str, second: &str| {
        let cluster = |name: &str, lines: &str| format!("  - name: {name}\n    {lines}\n");
        error_lines(format!("clusters:\n{}{}", cluster("a", first), cluster("b", second)))
    };
    let node = |address: &str| format!("nodes: [{{ name: n, address: \"{address}\" }}]");
    let first_node = node("192.0.2.1");
    for (a, b, expected) in [
        (
            &first_node,
            node("::ffff:192.0.2.1"),
            "5:33: node address 192.0.2.1 is already used by cluster \"a\" (node n, line 3)",
        ),
        (
            &first_node,
            node("192.0.2.1") + "\n    ports: { apiserver: 7443 }",
            "is already used by cluster \"a\" (node n, line 3)",
        ),
        (
            &(node("192.0.2.3") + "\n    vip: 192.0.2.1"),
            node("192.0.2.2") + "\n    vip: \"[::ffff:c000:201]:6443\"",
            "7:10: VIP 192.0.2.1 is already used by cluster \"a\" (VIP, line 4)",
        ),
    ] {
        let errors = two_cluster_errors(a, &b);
        assert!(errors.len() == 1 && errors[0].contains(expected), "{a}\n{b}\n{errors:?}");
    }
    let one_cluster_errors = |lines: &str| error_lines(format!("clusters:\n  - name: a\n{lines}"));
    let nodes = |first: &str, second: &str| {
        let entry = |name: &str, address: &str| format!("      - {{ name: {name}, address: \"{address}\" }}\n");
        format!("    nodes:\n{}{}", entry("n", first), entry("m", second))
    };
    assert_eq!(
        one_cluster_errors(&nodes("192.0.2.1", "::ffff:192.0.2.1")),
        ["5:29: duplicate node address 192.0.2.1 (first used on line 4)"]
    );
    assert_eq!(
        one_cluster_errors(&nodes("192.0.2.1", "::192.0.2.2")),
        ["5:29: node address ::c000:202 is not a unicast address"]
    );
    let vip = "    vip: 192.0.2.1\n".to_owned() + &nodes("::ffff:192.0.2.1", "192.0.2.2");
    assert!(one_cluster_errors(&vip)[0].contains("192.0.2.1 is the same as `vip`"));
    let network_check = config_with("canaries: [\"[::ffff:192.0.2.1]:53\"]");
    assert!(error_lines(network_check)[0].contains("connectivity test address 192.0.2.1:53 belongs to a cluster"));
}

#[test]
fn api_fallback_cannot_forward_to_itself() {
    let fallback_yaml = |listen: &str| {
        format!("    kubernetes: {{ ca: a, certificate: b, key: c }}\n    lifeline: {{ listen: \"{listen}\" }}\n")
    };
    let node = "    ports: { apiserver: 16443 }\n";
    for listen in ["192.0.2.1:16443", "[::ffff:192.0.2.1]:16443"] {
        let errors = error_lines(config_with(&(fallback_yaml(listen) + node)));
        let expected = "5:25: `lifeline` address 192.0.2.1:16443 is also used by cluster \"lab\" (node cp1, line 3), \
            which would cause a forwarding loop";
        assert!(errors.len() == 1 && errors[0].starts_with(expected), "{errors:?}");
    }
    let errors = error_lines(config_with(&(fallback_yaml("127.0.0.1:6443") + "    vip: \"::ffff:127.0.0.1\"")));
    assert!(
        errors.len() == 1
            && errors[0].contains("is also used by cluster \"lab\" (VIP, line 6), which would cause a forwarding loop"),
        "{errors:?}"
    );
    let second_cluster = "  - { name: b, nodes: [{ name: n, address: 127.0.0.2 }], ports: { apiserver: 16443 } }\n";
    let errors = error_lines(config_with(&(fallback_yaml("127.0.0.2:16443") + second_cluster)));
    assert!(
        errors.len() == 1
            && errors[0]
                .contains("is also used by cluster \"b\" (node n, line 6), which would cause a forwarding loop"),
        "{errors:?}"
    );
    let errors = error_lines(config_with(&(fallback_yaml("[::ffff:127.0.0.1]:9870"))));
    assert!(errors.len() == 1 && errors[0].contains("conflicts with another defib listener"), "{errors:?}");
    assert!(
        load_text(config_with(&(fallback_yaml("192.0.2.1:16444") + node))).is_ok(),
        "a different port cannot cause a forwarding loop"
    );
}

#[test]
fn reports_binary_oversized_or_missing_file() {
    assert_eq!(error_lines(b"mode: act\nlisten: \xff"), ["2:9: invalid UTF-8"]);
    assert_eq!(error_lines(vec![b' '; 1024 * 1024 + 1]), ["0:0: the file is larger than 1024 KiB"]);
    let rendered = load_config(Path::new("/nowhere/defib.yaml")).unwrap_err().to_string();
    assert!(rendered.starts_with("/nowhere/defib.yaml: cannot read the file: "), "{rendered}");
}

#[test]
fn excess_errors_are_only_counted() {
    let text: String = (0..20_000).map(|number| format!("key{number}: 1\n")).collect();
    let errors = error_lines(text);
    assert_eq!(errors.len(), 51);
    assert_eq!(errors[50], "0:0: too many errors; 19951 more not shown");
}

#[test]
fn parses_and_validates_snapshot_schedule() {
    let etcd = "    etcd: { ca: a, certificate: b, key: c }\n";
    let text = config_with(&format!("{etcd}    snapshots: {{ every: 6h, folder: kept }}"));
    let config = load_text(text).unwrap();
    let schedule = config.clusters[0].snapshot_schedule.as_ref().unwrap();
    assert_eq!((schedule.interval.as_secs(), schedule.retention_count), (21_600, 14));
    assert!(schedule.dir.is_absolute() && schedule.dir.ends_with("kept"));
    for (lines, expected) in [
        ("    snapshots: { every: 6h, folder: kept }", "`snapshots` requires an etcd client certificate (`etcd`)"),
        (
            "    snapshots: { every: often, folder: kept }",
            "invalid value \"often\" for `every`; expected a duration such as",
        ),
        (
            "    snapshots: { every: 59s, folder: kept }",
            "invalid value \"59s\" for `every`; expected a duration from 1m to 30 days",
        ),
        ("    snapshots: { every: 31days, folder: kept }", "expected a duration from 1m"),
        (
            "    snapshots: { every: 6h, keep: 0, folder: kept }",
            "invalid value \"0\" for `keep`; expected a number from 1 to 1000",
        ),
        ("    snapshots: { every: 6h, keep: 1001, folder: kept }", "invalid value \"1001\" for `keep`"),
        ("    snapshots: { keep: 1 }", "missing required key `every`"),
        ("    snapshots: { keep: 1 }", "missing required key `folder`"),
        ("    snapshots: { encrypt-to: [AGE-SECRET-KEY-1X] }", "this is a private key"),
        ("    snapshots: { encrypt-to: [] }", "`encrypt-to` needs at least one key"),
        ("    snapshots: { s3: { endpoint: s3.example.org } }", "invalid `endpoint`; expected a URL"),
        ("    snapshots: { s3: { endpoint: \"https://a:b@s3.example.org\" } }", "a URL that has no password"),
        ("    snapshots: { s3: { keep: none } }", "invalid value \"none\" for `keep`"),
        ("    snapshots: { evry: 1h }", "did you mean `every`?"),
    ] {
        let errors = error_lines(config_with(lines)).join("\n");
        assert!(errors.contains(expected), "{expected}\n{errors}");
    }
}

#[test]
fn thresholds_of_the_file_and_of_a_cluster_are_read() {
    let lines = "    thresholds:\n      \
                 etcd-slow-disk: { fsync-from: 50ms }\n      \
                 host-busy: { opens-after: 2m }\nthresholds:\n  \
                 host-busy: { raised-above-percent: 90.5, clear-below-percent: 85 }\n  \
                 etcd-slow-disk: { fsync-from: 1s }";
    let config = load_text(config_with(lines)).unwrap();
    let overrides: Vec<_> = config.clusters[0].threshold_overrides.iter().collect();
    let busy = defib_engine::diagnosis::find_rule("host-busy").unwrap();
    assert_eq!(
        overrides,
        [
            ("etcd-slow-disk", "fsync-from", 0.05),
            ("host-busy", "clear-below-percent", 85.0),
            ("host-busy", "raised-above-percent", 90.5),
            ("host-busy", "opens-after", 120.0),
            ("host-busy", "closes-after", busy.debounce_timing.close_after.as_secs_f64()),
        ]
    );
}

#[test]
fn parses_disruptive_limits() {
    let parse = |lines: &str| load_text(config_with(lines)).unwrap().disruption_limits;
    let limit =
        |count, hours: u64| RateLimit { max_runs: count, window: std::time::Duration::from_secs(hours * 3_600) };
    assert_eq!(parse(""), DisruptiveRepairLimits { per_node: limit(3, 24), per_fleet: limit(6, 1) });
    assert_eq!(
        parse("disruptive: { per-fleet: 2 per 12h }"),
        DisruptiveRepairLimits { per_node: limit(3, 24), per_fleet: limit(2, 12) }
    );
    let errors =
        error_lines(config_with("disruptive: { per-node: 0 per 1h, per-fleet: many, per-host: 1 per 1h }")).join("\n");
    for expected in [
        "invalid count 0 for `per-node`; expected 1",
        "invalid value \"many\" for `per-fleet`; expected a rate limit",
        "unknown key `per-host`",
    ] {
        assert!(errors.contains(expected), "{expected}\n{errors}");
    }
}

#[test]
fn reports_all_threshold_errors() {
    let lines = "thresholds:\n  \
                 host-bussy: { opens-after: 1s }\n  \
                 host-busy: { raised-above-percent: 70, opens-after: 2h, limit: 3 }\n  \
                 etcd-starved: { heartbeats-late: 2.5 }\n  \
                 etcd-slow-disk: { fsync-from: 100, commit-from: 2h }\n  \
                 machine-flapping: { boots: 0 }\n  \
                 apiserver-slow: fast\n  \
                 host-starved: { raised-from-percent: NaN }";
    let errors = error_lines(config_with(lines)).join("\n");
    for expected in [
        "unknown key `host-bussy`; did you mean `host-busy`?",
        "host-busy: clear-below-percent must be at most raised-above-percent",
        "invalid value \"2h\" for `host-busy.opens-after`; expected a duration from 0s to 1h",
        "unknown key `limit` in a finding",
        "invalid value \"2.5\" for `etcd-starved.heartbeats-late`; expected a non-negative integer",
        "invalid value \"100\" for `etcd-slow-disk.fsync-from`; expected a duration such as 500ms",
        "invalid value \"2h\" for `etcd-slow-disk.commit-from`; expected a value from 1ms to 1m",
        "invalid value \"0\" for `machine-flapping.boots`; expected a value from 1 to 64",
        "expected a map for a finding; valid keys are",
        "invalid value \"NaN\" for `host-starved.raised-from-percent`; expected a number",
    ] {
        assert!(errors.contains(expected), "{expected}\n{errors}");
    }
}

#[test]
fn maintenance_windows_are_read() {
    let lines = "    maintenance:\n      \
                 - { days: [sat, sun], from: 02:00, to: 04:30, offset: '+01:00', hold: everything }\n      \
                 - { days: [mon], from: 22:00, to: 01:00, hold: disruptive }\n      \
                 - { days: [tue], from: 00:00, to: 24:00, hold: disruptive }";
    let config = load_text(config_with(lines)).unwrap();
    let windows = &config.clusters[0].maintenance_windows;
    let descriptions: Vec<_> = windows.iter().map(|window| window.description.as_str()).collect();
    assert_eq!(descriptions, ["sat, sun 02:00 to 04:30 +01:00", "mon 22:00 to 01:00 UTC", "tue 00:00 to 24:00 UTC"]);
    let lengths: Vec<_> = windows.iter().map(|window| window.duration.as_secs() / 60).collect();
    assert_eq!(lengths, [150, 180, 1_440]);
    assert_eq!((windows[0].utc_offset_minutes, windows[1].utc_offset_minutes), (60, 0));
    assert!(windows[0].min_blocked_risk_level < windows[1].min_blocked_risk_level);
}

#[test]
fn reports_all_maintenance_window_errors() {
    let lines = "    maintenance:\n      \
                 - { days: [sat, sat, someday], from: 24:00, to: 2:0, offset: +15:00, hold: nothing }\n      \
                 - { days: [], from: 01:00, to: 01:00, hold: disruptive }\n      \
                 - { days: mon, from: 01:60, till: 1 }";
    let errors = error_lines(config_with(lines)).join("\n");
    for expected in [
        "duplicate day sat (first used on line",
        "unknown day \"someday\"; expected one of mon",
        "invalid value \"24:00\" for `from`; expected a time of day",
        "invalid value \"2:0\" for `to`; expected a time",
        "invalid value \"+15:00\" for `offset`; expected a UTC offset",
        "unknown `hold` value \"nothing\"; expected one of everything, disruptive",
        "`days` is empty",
        "`from` and `to` must differ",
        "expected a list for `days`",
        "invalid value \"01:60\" for `from`",
        "unknown key `till` in a maintenance window",
        "missing required key `hold`",
    ] {
        assert!(errors.contains(expected), "{expected}\n{errors}");
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        drop(load_text(bytes).map_err(|problems| problems.to_string()));
    }

    #[test]
    fn yaml_like_text_never_panics(text in "([a-c:{},\\[\\]\"'#&*!|>?~ \t\n\r-]|é|\u{2028}|\u{feff}){0,120}") {
        drop(load_text(text).map_err(|problems| problems.to_string()));
    }

    #[test]
    fn mutated_file_never_panics(
        offset in 0..FULL_CONFIG.len(),
        removed in 0_usize..40,
        inserted in prop::collection::vec(any::<u8>(), 0..8),
    ) {
        let mut bytes = FULL_CONFIG.as_bytes().to_vec();
        let end = (offset + removed).min(bytes.len());
        bytes.splice(offset..end, inserted);
        drop(load_text(bytes).map_err(|problems| problems.to_string()));
    }
}

#[test]
fn parses_api_fallback() {
    let text = |lines: &str| {
        config_with(&format!("    kubernetes: {{ ca: a, certificate: b, key: c }}\n    lifeline: {lines}"))
    };
    let config = load_text(text("{ listen: 192.0.2.200:16443, connections: 3 }")).unwrap();
    let fallback = config.clusters[0].api_fallback.clone().unwrap();
    assert_eq!(fallback.listen_address.unwrap().to_string(), "192.0.2.200:16443");
    assert_eq!((fallback.max_connections, fallback.kubeconfig), (3, None));
    let config = load_text(text("{ kubeconfig: { file: out, from: /etc/admin, context: x, tls-server-name: k8s } }"));
    let fallback = config.unwrap().clusters[0].api_fallback.clone().unwrap();
    let kubeconfig = fallback.kubeconfig.unwrap();
    assert_eq!((fallback.listen_address, fallback.max_connections), (None, 256));
    assert_eq!(kubeconfig.source_file.as_deref(), Some(Path::new("/etc/admin")));
    assert_eq!((kubeconfig.source_context.as_deref(), kubeconfig.tls_server_name.as_deref()), (Some("x"), Some("k8s")));
}

#[test]
fn rejects_invalid_api_fallback() {
    let errors_for = |lines: &str| {
        let text = format!("    kubernetes: {{ ca: a, certificate: b, key: c }}\n    lifeline: {lines}");
        error_lines(config_with(&text)).join("; ")
    };
    assert!(errors_for("{}").contains("requires `listen`, `kubeconfig` or both"));
    assert!(
        errors_for("{ listen: 0.0.0.0:1 }").contains("is a wildcard or multicast address; expected a specific address")
    );
    assert!(errors_for("{ listen: \"127.0.0.1:0\" }").contains("invalid port in `listen` address 127.0.0.1:0"));
    assert!(errors_for("{ listen: 16443 }").contains("expected an address with a port, such as 127.0.0.1:16443"));
    assert!(errors_for("{ listen: \"127.0.0.1:9870\" }").contains("conflicts with another defib listener"));
    assert!(errors_for("{ listen: \"127.0.0.1:1\", connections: 0 }").contains("expected a number from 1 to 8192"));
    assert!(errors_for("{ kubeconfig: { file: a, from: a } }").contains("`file` and `from` must be different files"));
    assert!(errors_for("{ kubeconfig: { file: a, context: b } }").contains("`context` requires `from`"));
    assert!(
        error_lines(config_with("    lifeline: { listen: \"127.0.0.1:1\" }"))
            .join(";")
            .contains("requires `kubernetes`")
    );
    let fallback_yaml = "lifeline: { listen: \"127.0.0.1:1\", kubeconfig: { file: a } }\n    \
        kubernetes: { ca: a, certificate: b, key: c }";
    let two_clusters = format!(
        "{}  - name: two\n    nodes: [{{ name: n, address: 192.0.2.9 }}]\n    {fallback_yaml}\n",
        config_with(&format!("    {fallback_yaml}"))
    );
    let both = error_lines(two_clusters).join("; ");
    assert!(
        both.contains("duplicate `lifeline` address 127.0.0.1:1 (first used on line")
            && both.contains("duplicate kubeconfig file /"),
        "{both}"
    );
}

#[test]
fn parses_notification_receivers() {
    let receivers = "notify:\n  - { name: phone, to: ntfy, url-file: ntfy-url, quiet: { from: 22:00, to: 07:00 } }\n  \
                     - { name: alive, to: heartbeat, url-file: /run/heartbeat, token-file: token }\n";
    let config = load_text(config_with("") + receivers).unwrap();
    let [phone, alive] = config.notification_receivers.as_slice() else {
        unreachable!("{:?}", config.notification_receivers)
    };
    assert_eq!((phone.kind, alive.kind), (NotificationReceiverKind::Ntfy, NotificationReceiverKind::Heartbeat));
    assert!(phone.url_file.as_ref().is_some_and(|url| url.ends_with("ntfy-url") && url.is_absolute()), "{phone:?}");
    assert_eq!(alive.url_file.as_deref(), Some(Path::new("/run/heartbeat")));
    let quiet = |hour: i64| {
        phone.quiet_hours.as_ref().unwrap().time_left_if_active(defib_engine::time::UnixMs(hour * 3_600_000)).is_some()
    };
    assert_eq!([21, 22, 30, 31].map(quiet), [false, true, true, false]);
}

#[test]
fn reports_all_receiver_errors_without_printing_urls() {
    let receivers = "notify:\n  \
        - { name: phone, to: ntfi }\n  \
        - { name: bot, to: heartbeat, url-file: a, quiet: { from: 1 } }\n  \
        - { name: bot, to: ntfy, url-file: a, secret-file: b }\n  \
        - { name: team, to: webhook, url-file: \"https://hooks.example/T0/secret\" }\n";
    let YamlErrors(problems) = load_text(config_with("") + receivers).unwrap_err();
    let messages: Vec<&str> = problems.iter().map(|problem| problem.message.as_str()).collect();
    for part in [
        "unknown `to` value \"ntfi\"",
        "missing required key `url-file`",
        "`quiet` is only supported for webhook, ntfy, discord, telegram and command receivers",
        "`secret-file` is only supported for webhook receivers",
        "duplicate receiver bot (first used on line",
        "`url-file` must be the path of a file that contains the URL",
    ] {
        assert!(messages.iter().any(|text| text.contains(part)), "{part}: {messages:#?}");
    }
    assert!(!YamlErrors(problems).to_string().contains("hooks.example"));
}

#[test]
fn each_kind_of_receiver_takes_its_own_keys() {
    let load_receiver =
        |keys: &str| load_text(config_with("") + &format!("names: [ops.example]\nnotify: [{{ name: a, {keys} }}]\n"));
    let mail = load_receiver("to: command, command: [bin/mail, -s, a b], input: mail")
        .unwrap()
        .notification_receivers
        .remove(0);
    assert!(mail.command_argv[0].ends_with("/bin/mail") && mail.command_argv[1..] == ["-s", "a b"], "{mail:?}");
    assert_eq!(
        (mail.command_input_format, mail.ack_link_host.as_deref()),
        (CommandInputFormat::Mail, Some("ops.example"))
    );
    for (keys, part) in [
        ("to: command", "missing required key `command`"),
        ("to: command, command: []", "`command` is empty; expected an executable and its arguments"),
        ("to: command, command: mail -s a", "expected a list for `command`"),
        ("to: command, command: [a], url-file: b", "`url-file` is not supported for command receivers"),
        ("to: command, command: [a], input: xml", "unknown `input` value \"xml\""),
        ("to: telegram, url-file: a", "missing required key `chat`"),
        ("to: telegram, url-file: a, chat: ops", "invalid value for `chat`; expected a chat ID"),
        ("to: pagerduty, url-file: a", "missing required key `token-file`"),
        ("to: slack, url-file: a, seen-url-file: b", "`seen-url-file` is only supported for ntfy receivers"),
        ("to: ntfy, url-file: a, seen-url-file: a", "a different topic"),
        ("to: ntfy, url-file: a, people: [Kim]", "`people` requires `seen-url-file`"),
    ] {
        let message = load_receiver(keys).unwrap_err().to_string();
        assert!(message.contains(part), "{keys}: {message}");
    }
}

#[test]
fn parses_and_validates_metrics_listener() {
    let text = |value: &str| config_with("") + &format!("metrics-listen: {value}\n");
    let parse = |value: &str| load_text(text(value)).unwrap().metrics_listener.unwrap();
    assert_eq!(parse("0.0.0.0:9871").address.to_string(), "0.0.0.0:9871");
    let full = parse("{ address: \"[2001:db8::9]:9871\", certificate: a.crt, key: a.key, token-file: /run/token }");
    let (certificate, key) = full.tls_files.unwrap();
    assert!(certificate.ends_with("a.crt") && key.ends_with("a.key") && certificate.is_absolute());
    assert_eq!(full.token_file.as_deref(), Some(Path::new("/run/token")));
    assert!(load_text(config_with("")).unwrap().metrics_listener.is_none());
    for (value, message) in [
        (
            "9871",
            "invalid value \"9871\" for `metrics-listen`; expected an address with a port, such as 192.0.2.10:9871",
        ),
        ("192.0.2.10:0", "`metrics-listen` address 192.0.2.10:0 has an invalid port; expected a port from 1 to 65535"),
        (
            "224.0.0.1:9871",
            "`metrics-listen` address 224.0.0.1:9871 is a multicast address; expected an address of this host",
        ),
        (
            "0.0.0.0:9870",
            "`metrics-listen` address 0.0.0.0:9870 conflicts with the dashboard listener (`listen`); use a different \
             port",
        ),
        ("[]", "expected a map for `metrics-listen`; valid keys are address, certificate, key, token-file"),
        ("{ token-file: a }", "5:17: missing required key `address`"),
        ("{ address: 192.0.2.10:1, key: a }", "5:17: missing required key `certificate`"),
        ("{ address: 192.0.2.10:1, token_file: a }", "unknown key `token_file`; did you mean `token-file`?"),
    ] {
        let errors = error_lines(text(value));
        assert!(errors.len() == 1 && errors[0].ends_with(message), "{value}: {errors:?}");
    }
    let fallback = "    kubernetes: { ca: a, certificate: b, key: c }\n    lifeline: { listen: \"127.0.0.1:9871\" }";
    let errors = error_lines(config_with(fallback) + "metrics-listen: 0.0.0.0:9871\n");
    assert!(errors.len() == 1 && errors[0].contains("conflicts with another defib listener"), "{errors:?}");
}
