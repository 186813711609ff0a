//! Tests the configuration before anything runs: which file is read, its errors, and its schema for editors.

use std::path::Path;
use std::process::Command;

use defib_harness::exit_codes::EXIT_USAGE;

use crate::{CliTestEnv, isolated_defib_command, read_file, run_to_completion};

/// The test configuration allows a playbook, and has no credentials.
pub(crate) const NO_NODE_ACCESS_WARNING: &str = "defib: warning: cluster \"prod\" allows repairs, but there is no node \
                                                 access (`talos`, or `defib node install --operator`)\n";

#[test]
fn config_check_reports_every_error_or_a_summary() {
    let env = CliTestEnv::new();
    let (code, stdout, stderr) = env.run_defib(&["config", "check"]);
    assert!(code == 0 && stderr.contains("allows repairs, but there is no node access"), "{stderr}");
    assert!(
        stdout.contains("defib.yaml is valid (act mode). Cluster \"prod\" has 1 node and allows restart-kubelet.\n"),
        "{stdout}"
    );

    let other_file = env.path_in_temp_dir("other.yaml");
    let text = env.read_config() + "    talos: { talosconfig: gone }\n";
    std::fs::write(&other_file, &text).unwrap();
    let (code, stdout, stderr) = env.run_defib(&["config", "check", other_file.to_str().unwrap()]);
    assert!(
        code == EXIT_USAGE
            && stdout.is_empty()
            && stderr.contains("other.yaml:9:27: talos credentials for cluster \"prod\": "),
        "{stderr}"
    );
    let (code, _, stderr) = env.run_defib(&["config", "check", "--without-credentials", other_file.to_str().unwrap()]);
    assert_eq!((code, stderr.as_str()), (0, ""), "missing credentials are ignored");
    std::fs::write(&other_file, text.replace("mode: act", "mode: atc") + "jurnal: x\n").unwrap();
    let (code, _, stderr) = env.run_defib(&["config", "check", other_file.to_str().unwrap()]);
    assert!(
        code == EXIT_USAGE && stderr.contains("other.yaml:1:7: ") && stderr.contains("other.yaml:10:1: "),
        "{stderr}"
    );
    let receivers = "notify:\n  - { name: phone, to: ntfy, url-file: topic }\n";
    std::fs::write(&other_file, env.read_config() + receivers).unwrap();
    let (code, _, stderr) = env.run_defib(&["config", "check", other_file.to_str().unwrap()]);
    assert!(code == EXIT_USAGE && stderr.contains("other.yaml:10:40: receiver phone: cannot use the file"), "{stderr}");
    assert!(!env.journal_dir().exists(), "`config check` must not create a journal");
}

/// Returns stdout and stderr for a cluster with these keys.
fn check_cluster(mode: &str, keys: &str) -> [String; 2] {
    let env = CliTestEnv::new();
    env.write_config(format!(
        "mode: {mode}\nclusters: [{{ name: a, nodes: [{{ name: n, address: 127.0.0.1 }}], {keys} }}]"
    ));
    let (code, stdout, stderr) = env.run_defib(&["config", "check", "--without-credentials"]);
    assert_eq!(code, 0, "{stderr}");
    [stdout, stderr].map(|text| crate::collapse_whitespace(&text))
}

const ETCD: &str = "etcd: { ca: a, certificate: b, key: c }";
const TALOS: &str = "talos: { talosconfig: t }";
const SSH: &str = "ssh: { known-hosts: h, reader-key: r, operator-key: o }";

/// These lists are released. An upgrade must never add to them.
#[test]
fn recommended_playbooks_are_fixed_and_can_all_run() {
    let on_kubeadm = "start-kubelet, restart-containerd, start-haproxy, start-keepalived, restart-kubelet, \
                      restart-apiserver, restart-controller-manager, restart-scheduler, announce-vip, restart-haproxy, \
                      restart-keepalived, renew-certificates, reclaim-space, defragment";
    let window = "defragment-window: { days: [sun], from: 03:00, to: 05:00 }";
    for (keys, expected) in [
        (TALOS.to_owned(), "start-kubelet, restart-kubelet, restart-apiserver, release-vip"),
        (format!("{TALOS}, {ETCD}"), "start-kubelet, restart-kubelet, restart-apiserver, release-vip, reclaim-space"),
        (format!("distribution: kubeadm, {SSH}, {ETCD}, {window}"), on_kubeadm),
    ] {
        let [stdout, stderr] = check_cluster("auto-repair", &format!("arm: recommended, {keys}"));
        assert!(
            stderr.is_empty() && stdout.contains(&format!("can run automatically: {expected}.")),
            "{stdout}{stderr}"
        );
    }
    let [stdout, _] = check_cluster("approval", &format!("arm: recommended, distribution: k3s, {SSH}, {ETCD}"));
    assert!(stdout.contains("(ask mode). Cluster \"a\" has 1 node and allows quorum-lost."), "{stdout}");
}

#[test]
fn the_playbooks_for_kube_vip_are_proven_but_allowed_only_by_name() {
    let automatic = |arm: &str| {
        let keys =
            format!("arm: {arm}, distribution: kubeadm, {SSH}, {ETCD}, vip: 127.0.0.2:6443, vip-provider: kube-vip");
        let [stdout, stderr] = check_cluster("act", &keys);
        assert_eq!(stderr, "");
        let (_, rest) = stdout.split_once("can run automatically:").unwrap();
        let names = rest.split_once('.').unwrap().0;
        ["restart-kubelet", "revive-vip", "remove-stale-vip"].map(|name| names.contains(name))
    };
    assert_eq!(automatic("recommended"), [true, false, false]);
    assert_eq!(automatic("[recommended, revive-vip, remove-stale-vip, restart-kubelet]"), [true; 3]);
}

#[test]
fn config_check_omits_the_playbooks_of_other_vip_providers() {
    let keys = format!("arm: recommended, distribution: kubeadm, {SSH}, vip: 127.0.0.2:6443, vip-provider: kube-vip");
    let [stdout, _] = check_cluster("act", &keys);
    let (_, repairs) = stdout.split_once("defib can run").unwrap();
    assert!(repairs.contains("revive-vip") && !repairs.contains("release-vip"), "{stdout}");
    assert!(!repairs.contains("keepalived"), "{stdout}");
}

#[test]
fn config_check_says_why_repairs_cannot_run() {
    let read_only = "distribution: kubeadm, ssh: { known-hosts: h, reader-key: r }";
    for (mode, keys, reason, warning) in [
        ("act", TALOS.to_owned(), "`arm` does not allow them: start-kubelet", "no repair can run"),
        ("monitor-only", format!("arm: [release-vip], {TALOS}"), "is `observe`: release-vip.", "so none runs"),
        (
            "act",
            format!("arm: [reclaim-space], {TALOS}"),
            "no `etcd` credential: ",
            "but there is no `etcd` credential",
        ),
        ("act", format!("arm: [defragment], {TALOS}, {ETCD}"), "no `defragment-window`: defragment.", "no repair can"),
        (
            "ask",
            format!("arm: [restart-kubelet], {read_only}"),
            "the SSH key is read-only",
            "but the SSH key is read-only",
        ),
    ] {
        let [stdout, stderr] = check_cluster(mode, &keys);
        assert!(stdout.contains(reason) && stderr.contains(warning), "{keys}: {stdout}\n{stderr}");
    }
}

#[test]
fn config_path_precedence_is_flag_then_env_then_current_dir() {
    let env = CliTestEnv::new();
    let dir = env.path_in_temp_dir("");
    let check = |extra_args: &[&str], variable: &str| {
        let mut command = isolated_defib_command();
        command.args(["config", "check"]).args(extra_args).current_dir(&dir).env("DEFIB_CONFIG", variable);
        run_to_completion(&mut command)
    };
    std::fs::copy(env.path_in_temp_dir("defib.yaml"), env.path_in_temp_dir("a.yaml")).unwrap();
    std::fs::copy(env.path_in_temp_dir("defib.yaml"), env.path_in_temp_dir("b.yaml")).unwrap();
    assert!(check(&[], "").1.starts_with("defib.yaml is valid"));
    assert!(check(&[], "a.yaml").1.starts_with("a.yaml is valid"));
    assert!(check(&["--config", "b.yaml"], "a.yaml").1.starts_with("b.yaml is valid"));
    let (code, _, stderr) = check(&[], "gone.yaml");
    assert!(code == EXIT_USAGE && stderr.starts_with("gone.yaml: cannot read the file: "), "{stderr}");
    std::fs::remove_file(env.path_in_temp_dir("defib.yaml")).unwrap();
    if !Path::new("/etc/defib/defib.yaml").exists() {
        let (code, _, stderr) = check(&[], "");
        for part in [
            "no configuration found (tried ./defib.yaml",
            "/etc/defib/defib.yaml",
            "no kubeconfig found at /nonexistent/kubeconfig",
            "--config FILE",
            "DEFIB_CONFIG",
            "defib init",
        ] {
            assert!(code == EXIT_USAGE && stderr.contains(part), "{part}: {stderr}");
        }
        for command in ["check", "init"] {
            let mut defib = isolated_defib_command();
            defib.arg(command).current_dir(&dir).env("HOME", &dir).env_remove("TALOSCONFIG").env_remove("DEFIB_CONFIG");
            let (code, _, stderr) = run_to_completion(&mut defib);
            assert!(code == EXIT_USAGE && stderr.contains("/nonexistent/kubeconfig"), "{command}: {stderr}");
        }
    }
}

/// Parses YAML as editors do (1.2, where `off` and 02:00 are strings) and validates each text against a schema.
/// Prints one line per violation, with the index of its text.
const VALIDATOR_SCRIPT: &str = r"
import json, re, sys, yaml
from jsonschema import Draft202012Validator as Validator
class Core(yaml.SafeLoader):
    yaml_implicit_resolvers = {}
for tag, form, begins in [('int', r'[-+]?[0-9]+', '-+0123456789'), ('float', r'[-+]?[0-9]*\.[0-9]+', '-+.0123456789'),
                          ('bool', r'true|false', 'tf'), ('null', r'~|null|', ['~', 'n', ''])]:
    Core.add_implicit_resolver('tag:yaml.org,2002:' + tag, re.compile('^(?:' + form + ')$'), list(begins))
schema = json.load(open(sys.argv[1]))
Validator.check_schema(schema)
for index, text in enumerate(sys.argv[2:]):
    for error in Validator(schema).iter_errors(yaml.load(text, Core)):
        print(index, error.json_path, error.message)
";

#[test]
fn external_validator_accepts_the_example_and_rejects_errors() {
    let env = CliTestEnv::new();
    let (code, schema, _) = env.run_defib(&["config", "schema"]);
    assert_eq!(code, 0);
    let Some(python) = defib_harness::find_python_or_skip("jsonschema, yaml") else { return };
    env.write_file("schema.json", &schema);
    let example = read_file(&Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/defib.example.yaml"));
    let mistakes = [
        ("\nmode: observe", "\nmode: atc", "$.mode"),
        ("\njournal:", "\njurnal:", "jurnal"),
        ("keep: 14", "keep: 0", "$.clusters[0].snapshots.keep"),
        ("every: 6h", "every: often", "$.clusters[0].snapshots.every"),
        ("days: [sat, sun]", "days: [sat, someday]", "$.clusters[0].maintenance[0].days[1]"),
        ("fsync-from: 50ms, opens", "fsync-form: 50ms, opens", "fsync-form"),
        ("per-node: 3 per 24h", "per-node: seldom", "$.disruptive"),
        ("- { name: cp1, address: 192.0.2.1 }", "- { name: cp1 }", "$.clusters[0].nodes[0]"),
    ];
    for (from, ..) in mistakes {
        assert!(example.contains(from), "{from}");
    }
    let mut validator = Command::new(python);
    validator.args(["-c", VALIDATOR_SCRIPT]).arg(env.path_in_temp_dir("schema.json"));
    validator.args(mistakes.map(|(from, to, _)| example.replacen(from, to, 1))).arg(&example);
    let (code, violations, stderr) = run_to_completion(&mut validator);
    let violations_of = |index: usize| violations.lines().filter(move |line| line.starts_with(&format!("{index} ")));
    assert_eq!((code, violations_of(mistakes.len()).next()), (0, None), "{stderr}");
    for (index, (_, to, location)) in mistakes.into_iter().enumerate() {
        assert!(violations_of(index).any(|line| line.contains(location)), "{to}: {violations}");
    }
}

#[test]
fn windows_files_are_read_and_stray_characters_are_reported() {
    let env = CliTestEnv::new();
    env.append_config("notify:\n  - { name: phone, to: ntfy, url-file: url, token-file: token }\n");
    let text = env.read_config();
    let write = |name: &str, text: &str| {
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        env.write_file(name, utf16);
    };
    write("defib.yaml", &text.replace('\n', "\r\n"));
    write("url", "http://127.0.0.1:8080/topic\r\n");
    write("token", "tk_abc123\r\n");
    let (code, _, stderr) = env.run_defib(&["config", "check"]);
    assert_eq!((code, stderr.as_str()), (0, NO_NODE_ACCESS_WARNING));

    write("url", "http://127.0.0.1:180800/topic");
    write("token", "Bearer tk_abc123");
    let (code, _, stderr) = env.run_defib(&["config", "check"]);
    for part in ["10:40: receiver phone: the port in the URL", "10:57: receiver phone: ", "starts with `Bearer`"] {
        assert!(code == EXIT_USAGE && stderr.contains(part) && !stderr.contains("abc123"), "{part}: {stderr}");
    }
    write("defib.yaml", &text.replace("name: cp1", "name:\u{a0}cp1"));
    let (_, _, stderr) = env.run_defib(&["config", "check"]);
    assert!(stderr.contains("column 20 contains a non-breaking space"), "{stderr}");
}

#[test]
fn every_file_in_the_playbook_dir_is_loaded_or_reported() {
    let env = CliTestEnv::new();
    let custom_playbook =
        env.stdout_of(&["playbook", "show", "start-kubelet"]).replace("name: start", "# Ours.\nname: start");
    std::fs::create_dir_all(env.path_in_temp_dir("mine/old")).unwrap();
    for name in ["start-kubelet.YAML", "start-kubelet.yaml.txt", ".start-kubelet.yaml.swp"] {
        std::fs::write(env.path_in_temp_dir("mine").join(name), &custom_playbook).unwrap();
    }
    env.append_config("playbooks: mine\n");
    assert!(env.stdout_of(&["playbook", "show", "start-kubelet"]).contains("# Ours."));
    for command in [["config", "check"], ["playbook", "lint"], ["playbook", "list"]] {
        let (code, _, stderr) = env.run_defib(&command);
        assert!(
            code == 0 && stderr.contains("mine: old, start-kubelet.yaml.txt. Playbook files must end in"),
            "{stderr}"
        );
    }
}

#[test]
fn name_unusable_in_urls_or_commands_gets_a_warning() {
    let env = CliTestEnv::new();
    let text = env.read_config();
    for (name, cause) in [("..", "browsers treat the name as a relative path"), ("-prod", "starts with a dash")] {
        env.write_config(text.replace("name: prod", &format!("name: '{name}'")));
        let (code, _, stderr) = env.run_defib(&["config", "check"]);
        assert!(code == 0 && stderr.contains("rename cluster ") && stderr.contains(cause), "{stderr}");
    }
}

#[test]
fn init_writes_or_names_every_machine_of_a_talosconfig() {
    let env = CliTestEnv::new();
    let init = |keys: &str| {
        env.write_file("talosconfig", format!("context: lab\ncontexts: {{ lab: {{ {keys} }} }}\n"));
        let file = env.path_in_temp_dir("talosconfig");
        let (code, text, stderr) =
            env.run_defib(&["init", "--offline", "-o", "-", "--talosconfig", file.to_str().unwrap()]);
        assert_eq!(code, 0, "{stderr}");
        let nodes = text.lines().filter_map(|line| line.split("address: \"127.0.1.").nth(1)?.split('"').next());
        (nodes.collect::<Vec<_>>().join(" "), stderr)
    };
    for (keys, nodes, warning) in [
        ("endpoints: [cp1.example, 127.0.1.2, 127.0.1.3]", "2 3", "skipped cp1.example."),
        ("endpoints: [127.0.1.100], nodes: [127.0.1.1, 127.0.1.2, 127.0.1.3]", "1 2 3", "remove any workers"),
        ("endpoints: [127.0.1.1, 127.0.1.2], nodes: [127.0.1.2, 127.0.1.7]", "1 2", "skipped 127.0.1.7."),
    ] {
        let (written, stderr) = init(keys);
        assert!(written == nodes && stderr.contains(warning), "{keys}: {written}: {stderr}");
    }
    let ten: Vec<String> = (1..=10).map(|number| format!("127.0.1.{number}")).collect();
    assert!(init(&format!("endpoints: [{}]", ten.join(", "))).1.contains("skipped 127.0.1.10."));
}

#[test]
fn ineffective_playbook_allowlist_suggests_fix() {
    let env = CliTestEnv::new();
    let text = env.read_config();
    let check = |lines: &str| {
        env.write_config(text.replace("arm: [restart-kubelet]", lines));
        env.run_defib(&["config", "check", "--without-credentials"])
    };
    let (code, stdout, stderr) = check("arm: [reboot-runtime, restart-kubelet]");
    assert!(code == EXIT_USAGE && stdout.is_empty() && stderr.contains("review the playbooks"), "{stderr}");
    let lines = stderr.split_once("in cluster \"prod\", set `").unwrap().1;
    let (code, stdout, stderr) = check(lines.replace("` and `", "\n    ").trim_end_matches(['`', '\n']));
    assert!(code == 0 && stdout.contains("allows restart-kubelet, reboot-runtime"), "{stdout}{stderr}");
}

#[test]
fn piped_rehearsal_list_is_unwrapped() {
    let env = CliTestEnv::new();
    let (_, listed) = env.run_defib_json(&["rehearse", "--list", "--output", "json"]);
    // The JSON output calls a scenario a `story`.
    let names: Vec<&str> =
        listed["stories"].as_array().unwrap().iter().map(|scenario| scenario["story"].as_str().unwrap()).collect();
    let (_, text, _) = env.run_defib(&["rehearse", "--list"]);
    assert_eq!(text.lines().skip(1).map(|line| line.split(' ').next().unwrap()).collect::<Vec<_>>(), names);
}

#[test]
fn a_value_that_yaml_reads_as_a_comment_gets_a_warning() {
    let env = CliTestEnv::new();
    let text = env.read_config();
    let check = |owner: &str| {
        env.write_config(format!("{text}    owner: {owner}\n"));
        let (code, _, stderr) = env.run_defib(&["config", "check"]);
        assert_eq!(code, 0, "{stderr}");
        stderr
    };
    let stderr = check("#platform-oncall");
    assert!(stderr.contains("key `owner` on line 9 has no value"), "{stderr}");
    assert_eq!(check("\"#platform-oncall\""), NO_NODE_ACCESS_WARNING);
}
