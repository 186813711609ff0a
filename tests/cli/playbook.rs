//! Tests `defib playbook`.

use defib_harness::exit_codes::EXIT_USAGE;

use crate::{CliTestEnv, run_to_completion};

#[test]
fn playbooks_are_listed_shown_and_linted() {
    let env = CliTestEnv::new();
    let (code, list) = env.run_defib_json(&["playbook", "list", "--output", "json"]);
    assert_eq!(code, 0);
    let listed =
        list["playbooks"].as_array().unwrap().iter().find(|playbook| playbook["name"] == "restart-kubelet").unwrap();
    // `armed` lists the clusters that allow the playbook.
    assert_eq!(listed["armed"], serde_json::json!(["prod"]));
    let (code, text, _) = env.run_defib(&["playbook", "show", "restart-kubelet"]);
    assert!(
        code == 0
            && text.starts_with("# Testing: verified with an injected fault on real components,")
            && text.replace("\n# ", " ").contains("in every `make test-lab` run"),
        "{text}"
    );
    assert!(text.contains("\n# Restart the kubelet") && text.contains("\nname: restart-kubelet\n"), "{text}");
    let (code, _, stderr) = env.run_defib(&["playbook", "show", "restart-kubelt"]);
    assert!(code == EXIT_USAGE && stderr.contains("did you mean `restart-kubelet`?"), "{stderr}");
    let (code, schema) = env.run_defib_json(&["playbook", "schema"]);
    assert!(code == 0 && schema["properties"]["when"].is_object(), "{schema}");

    env.write_file("one.yaml", text.replace("service: kubelet", "service: etcd"));
    env.write_file("two.yaml", text.replace("name: restart-kubelet", "name: two"));
    env.write_file("three.yaml", text.replace("name: restart-kubelet", "name: three"));
    let files = ["one.yaml", "two.yaml", "three.yaml"].map(|name| env.path_in_temp_dir(name));
    let (code, stdout, stderr) = run_to_completion(env.defib_command(&["playbook", "lint"]).args(&files));
    assert!(code == EXIT_USAGE && stdout.is_empty(), "{stdout}");
    assert!(stderr.contains(":33: unknown `service` value \"etcd\"; expected one of kubelet"), "{stderr}");
    assert!(stderr.contains("three and two both trigger on apiserver-down with no defined order"), "{stderr}");
    let (code, _, stderr) = env.run_defib(&["playbook", "lint", files[1].to_str().unwrap()]);
    assert!(code == 0 && stderr.contains("two and restart-kubelet are both triggered by apiserver-down"), "{stderr}");
    let (code, stdout, _) = env.run_defib(&["playbook", "lint"]);
    assert!(code == 0 && stdout.starts_with("all playbooks are valid (0 custom, "), "{stdout}");
}
