//! The configuration before anything runs: which file is read, what is wrong with it, and what editors know of it.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::{DEFIB, Stage, read, said};

#[test]
fn a_check_tells_every_mistake_or_what_is_configured() {
    let stage = Stage::new();
    let (code, told, complained) = stage.run(&["config", "check"]);
    assert_eq!((code, complained.as_str()), (0, ""));
    assert!(told.ends_with("defib.yaml is right: mode act; prod (1 nodes, allowed: restart-kubelet)\n"), "{told}");

    let other = stage.path("other.yaml");
    let text = read(&stage.path("defib.yaml")) + "    talos: { talosconfig: gone }\n";
    std::fs::write(&other, &text).unwrap();
    let (code, told, complained) = stage.run(&["config", "check", other.to_str().unwrap()]);
    assert!(code == 2 && told.is_empty() && complained.contains("other.yaml:9:27: talos of prod: "), "{complained}");
    let (code, _, complained) = stage.run(&["config", "check", "--without-credentials", other.to_str().unwrap()]);
    assert_eq!((code, complained.as_str()), (0, ""), "as in CI");
    std::fs::write(&other, text.replace("mode: act", "mode: atc") + "jurnal: x\n").unwrap();
    let (code, _, complained) = stage.run(&["config", "check", other.to_str().unwrap()]);
    assert!(
        code == 2 && complained.contains("other.yaml:1:7: ") && complained.contains("other.yaml:10:1: "),
        "{complained}"
    );
    let receivers = "notify:\n  - { name: phone, to: ntfy, url-file: topic }\n";
    std::fs::write(&other, read(&stage.path("defib.yaml")) + receivers).unwrap();
    let (code, _, complained) = stage.run(&["config", "check", other.to_str().unwrap()]);
    assert!(
        code == 2 && complained.contains("other.yaml:10:40: notify phone: the file cannot be used"),
        "{complained}"
    );
    assert!(!stage.journal().exists(), "nothing was begun");
}

#[test]
fn the_file_that_is_named_comes_first_then_the_environments_then_the_current_folders() {
    let stage = Stage::new();
    let folder = stage.path("");
    let check = |more: &[&str], variable: &str| {
        let mut command = Command::new(DEFIB);
        command.args(["config", "check"]).args(more).current_dir(&folder).env("DEFIB_CONFIG", variable);
        said(command.stdin(Stdio::null()).output().unwrap())
    };
    std::fs::copy(stage.path("defib.yaml"), stage.path("a.yaml")).unwrap();
    std::fs::copy(stage.path("defib.yaml"), stage.path("b.yaml")).unwrap();
    assert!(check(&[], "").1.starts_with("defib.yaml is right"));
    assert!(check(&[], "a.yaml").1.starts_with("a.yaml is right"));
    assert!(check(&["--config", "b.yaml"], "a.yaml").1.starts_with("b.yaml is right"));
    let (code, _, complained) = check(&[], "gone.yaml");
    assert!(code == 2 && complained.starts_with("gone.yaml: cannot be read: "), "{complained}");
    std::fs::remove_file(stage.path("defib.yaml")).unwrap();
    if !Path::new("/etc/defib/defib.yaml").exists() {
        let (code, _, complained) = check(&[], "");
        for part in
            ["defib.yaml: cannot be read", "/etc/defib/defib.yaml", "--config FILE", "DEFIB_CONFIG", "defib init"]
        {
            assert!(code == 2 && complained.contains(part), "{part}: {complained}");
        }
    }
}

/// Reads YAML as editors do (1.2, where `off` and 02:00 are text), and holds it against a schema; a line for each
/// mistake.
const JUDGE: &str = r"
import json, re, sys, yaml
from jsonschema import Draft202012Validator as Validator
class Core(yaml.SafeLoader):
    yaml_implicit_resolvers = {}
for tag, form, begins in [('int', r'[-+]?[0-9]+', '-+0123456789'), ('float', r'[-+]?[0-9]*\.[0-9]+', '-+.0123456789'),
                          ('bool', r'true|false', 'tf'), ('null', r'~|null|', ['~', 'n', ''])]:
    Core.add_implicit_resolver('tag:yaml.org,2002:' + tag, re.compile('^(?:' + form + ')$'), list(begins))
schema = json.load(open(sys.argv[1]))
Validator.check_schema(schema)
for error in Validator(schema).iter_errors(yaml.load(open(sys.argv[2]), Core)):
    print(error.json_path, error.message)
";

#[test]
fn a_judge_that_others_wrote_takes_the_example_by_the_schema_and_refuses_mistakes() {
    let stage = Stage::new();
    let (code, schema, _) = stage.run(&["config", "schema"]);
    assert_eq!(code, 0);
    let Some(python) = defib_harness::python_with("jsonschema, yaml") else { return };
    std::fs::write(stage.path("schema.json"), &schema).unwrap();
    let judged = |text: &str| {
        std::fs::write(stage.path("judged.yaml"), text).unwrap();
        let mut python = Command::new(python);
        python.args(["-c", JUDGE]).arg(stage.path("schema.json")).arg(stage.path("judged.yaml"));
        said(python.output().unwrap())
    };
    let example = read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/defib.example.yaml"));
    let (code, mistakes, complained) = judged(&example);
    assert_eq!((code, mistakes.as_str()), (0, ""), "{complained}");
    for (from, to, place) in [
        ("\nmode: observe", "\nmode: atc", "$.mode"),
        ("\njournal:", "\njurnal:", "jurnal"),
        ("keep: 14", "keep: 0", "$.clusters[0].snapshots.keep"),
        ("every: 6h", "every: often", "$.clusters[0].snapshots.every"),
        ("days: [sat, sun]", "days: [sat, someday]", "$.clusters[0].maintenance[0].days[1]"),
        ("fsync-from: 50ms, opens", "fsync-form: 50ms, opens", "fsync-form"),
        ("per-node: 3 per 24h", "per-node: seldom", "$.disruptive"),
        ("- { name: cp1, address: 192.0.2.1 }", "- { name: cp1 }", "$.clusters[0].nodes[0]"),
    ] {
        assert!(example.contains(from), "{from}");
        let (_, mistakes, _) = judged(&example.replacen(from, to, 1));
        assert!(mistakes.lines().count() >= 1 && mistakes.contains(place), "{to}: {mistakes}");
    }
}

#[test]
fn files_from_windows_are_read_and_what_came_along_with_a_value_is_named() {
    let stage = Stage::new();
    stage.configure("notify:\n  - { name: phone, to: ntfy, url-file: url, token-file: token }\n");
    let text = read(&stage.path("defib.yaml"));
    let write = |name: &str, text: &str| {
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(stage.path(name), utf16).unwrap();
    };
    write("defib.yaml", &text.replace('\n', "\r\n"));
    write("url", "http://127.0.0.1:8080/topic\r\n");
    write("token", "tk_abc123\r\n");
    let (code, _, complained) = stage.run(&["config", "check"]);
    assert_eq!((code, complained.as_str()), (0, ""));

    write("url", "http://127.0.0.1:180800/topic");
    write("token", "Bearer tk_abc123");
    let (code, _, complained) = stage.run(&["config", "check"]);
    for part in ["10:40: notify phone: the port of the address", "10:57: notify phone: ", "begins with `Bearer`"] {
        assert!(code == 2 && complained.contains(part) && !complained.contains("abc123"), "{part}: {complained}");
    }
    write("defib.yaml", &text.replace("name: cp1", "name:\u{a0}cp1"));
    let (_, _, complained) = stage.run(&["config", "check"]);
    assert!(complained.contains("column 20 has a no-break space"), "{complained}");
}

#[test]
fn every_file_in_the_folder_of_playbooks_is_read_or_named() {
    let stage = Stage::new();
    let strict = stage.run(&["playbook", "show", "start-kubelet"]).1.replace("name: start", "# Ours.\nname: start");
    std::fs::create_dir_all(stage.path("mine/old")).unwrap();
    for name in ["start-kubelet.YAML", "start-kubelet.yaml.txt", ".start-kubelet.yaml.swp"] {
        std::fs::write(stage.path("mine").join(name), &strict).unwrap();
    }
    stage.configure("playbooks: mine\n");
    assert!(stage.run(&["playbook", "show", "start-kubelet"]).1.contains("# Ours."));
    for command in [["config", "check"], ["playbook", "lint"], ["playbook", "list"]] {
        let (code, _, complained) = stage.run(&command);
        assert!(code == 0 && complained.contains("mine: old, start-kubelet.yaml.txt. The name"), "{complained}");
    }
}

#[test]
fn a_name_that_a_browser_or_a_command_cannot_use_is_warned_of() {
    let stage = Stage::new();
    let text = read(&stage.path("defib.yaml"));
    for (name, cause) in [("..", "a browser takes it for a folder"), ("-prod", "begins with a dash")] {
        std::fs::write(stage.path("defib.yaml"), text.replace("name: prod", &format!("name: '{name}'"))).unwrap();
        let (code, _, complained) = stage.run(&["config", "check"]);
        assert!(code == 0 && complained.contains("needs another name") && complained.contains(cause), "{complained}");
    }
}

#[test]
fn init_writes_or_names_every_machine_of_a_talosconfig() {
    let stage = Stage::new();
    let init = |keys: &str| {
        std::fs::write(stage.path("talosconfig"), format!("context: lab\ncontexts: {{ lab: {{ {keys} }} }}\n"))
            .unwrap();
        let file = stage.path("talosconfig");
        let (code, text, complained) =
            stage.run(&["init", "--offline", "-o", "-", "--talosconfig", file.to_str().unwrap()]);
        assert_eq!(code, 0, "{complained}");
        let nodes = text.lines().filter_map(|line| line.split("address: \"127.0.1.").nth(1)?.split('"').next());
        (nodes.collect::<Vec<_>>().join(" "), complained)
    };
    for (keys, nodes, complaint) in [
        ("endpoints: [cp1.example, 127.0.1.2, 127.0.1.3]", "2 3", "left out: cp1.example."),
        ("endpoints: [127.0.1.100], nodes: [127.0.1.1, 127.0.1.2, 127.0.1.3]", "1 2 3", "remove the workers"),
        ("endpoints: [127.0.1.1, 127.0.1.2], nodes: [127.0.1.2, 127.0.1.7]", "1 2", "left out: 127.0.1.7."),
    ] {
        let (written, complained) = init(keys);
        assert!(written == nodes && complained.contains(complaint), "{keys}: {written}: {complained}");
    }
    let ten: Vec<String> = (1..=10).map(|number| format!("127.0.1.{number}")).collect();
    assert!(init(&format!("endpoints: [{}]", ten.join(", "))).1.contains("left out: 127.0.1.10."));
}

#[test]
fn a_file_that_allows_a_playbook_in_vain_fails_the_check_with_what_to_write() {
    let stage = Stage::new();
    let text = read(&stage.path("defib.yaml"));
    let check = |lines: &str| {
        std::fs::write(stage.path("defib.yaml"), text.replace("arm: [restart-kubelet]", lines)).unwrap();
        stage.run(&["config", "check", "--without-credentials"])
    };
    let (code, told, complained) = check("arm: [start-kubelet, restart-kubelet]");
    assert!(code == 2 && told.is_empty() && complained.contains("What to do: "), "{complained}");
    let lines = complained.split_once("in the cluster prod, write `").unwrap().1;
    let (code, told, complained) = check(lines.replace("` and `", "\n    ").trim_end_matches(['`', '\n']));
    assert!(code == 0 && told.contains("allowed: start-kubelet, restart-kubelet"), "{told}{complained}");
}

#[test]
fn a_pipe_gets_one_line_for_each_story() {
    let stage = Stage::new();
    let (_, listed) = stage.json(&["rehearse", "--list", "--output", "json"]);
    let names: Vec<&str> =
        listed["stories"].as_array().unwrap().iter().map(|one| one["story"].as_str().unwrap()).collect();
    let (_, text, _) = stage.run(&["rehearse", "--list"]);
    assert_eq!(text.lines().skip(1).map(|line| line.split(' ').next().unwrap()).collect::<Vec<_>>(), names);
}

#[test]
fn a_value_that_yaml_reads_as_a_comment_gets_a_warning() {
    let stage = Stage::new();
    let text = read(&stage.path("defib.yaml"));
    let check = |owner: &str| {
        std::fs::write(stage.path("defib.yaml"), format!("{text}    owner: {owner}\n")).unwrap();
        let (code, _, stderr) = stage.run(&["config", "check"]);
        assert_eq!(code, 0, "{stderr}");
        stderr
    };
    let stderr = check("#platform-oncall");
    assert!(stderr.contains("the key \"owner\" on line 9 has no value"), "{stderr}");
    assert_eq!(check("\"#platform-oncall\""), "");
}
