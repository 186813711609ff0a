//! Tests the first-run experience: `defib` without arguments, help, completions, colors, and what `init` detects.

use std::process::Command;

use defib_harness::exit_codes::EXIT_USAGE;

use super::{CliTestEnv, DEFIB_BIN, read_file, run_to_completion};

#[test]
fn no_arguments_prints_the_next_step_for_this_host() {
    let env = CliTestEnv::new();
    let (code, text, _) = env.run_defib(&[]);
    assert!(
        code == EXIT_USAGE && text.contains("the daemon is not running") && text.contains("defib.yaml check "),
        "{text}"
    );
    let daemon = env.start_daemon();
    assert!(env.stdout_of(&[]).contains("defib.yaml top "));
    drop(daemon);
    std::fs::remove_file(env.path_in_temp_dir("defib.yaml")).unwrap();
    let text = env.stdout_of(&[]);
    assert!(text.contains("\n  defib rehearse ") && text.contains("\n  defib init "), "{text}");
}

#[test]
fn help_subcommand_lists_the_commands_in_groups() {
    let env = CliTestEnv::new();
    assert_eq!(env.run_defib(&["help", "check"]), env.run_defib(&["check", "--help"]));
    let (code, text, _) = env.run_defib(&["help"]);
    assert_eq!((code, &text), (0, &env.stdout_of(&["--help"])));
    let order = [
        " SEE WHAT IS WRONG",
        "  top ",
        " REPAIR",
        "  recover ",
        " PREVENT OUTAGES",
        "  audit ",
        " LOOK BACK",
        " SET UP",
        "  init ",
        " TEST AND TUNE",
        "  completions ",
        "Options:",
    ];
    let positions = order.map(|prefix| text.find(&format!("\n{prefix}")));
    assert!(positions[0].is_some() && positions.is_sorted(), "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

#[test]
fn bash_completes_rehearsal_scenario_names() {
    let script = "source <(\"$0\" completions bash); COMP_WORDS=(defib rehearse inc); COMP_CWORD=2; \
        _defib defib inc rehearse; echo \"${COMPREPLY[@]}\"";
    let (_, offered, stderr) = run_to_completion(Command::new("bash").args(["-c", script, DEFIB_BIN]));
    assert_eq!(offered, "incident-a incident-b\n", "{stderr}");
}

#[test]
fn color_is_chosen_by_the_flag_then_by_no_color_then_by_clicolor_force() {
    let env = CliTestEnv::with_outage();
    for (flag, no_color, force, is_colored) in [
        ("auto", "", "", false),
        ("auto", "", "0", false),
        ("auto", "", "1", true),
        ("auto", "1", "1", false),
        ("always", "1", "", true),
        ("never", "", "1", false),
    ] {
        let mut command = env.defib_command(&["check", "--color", flag]);
        let (_, text, _) = run_to_completion(command.envs([("NO_COLOR", no_color), ("CLICOLOR_FORCE", force)]));
        assert_eq!(text.contains("\x1b[1;31m✗"), is_colored, "{flag} {no_color:?} {force:?}: {text}");
    }
    assert!(!env.stdout_of(&["check", "--color", "always", "--output", "json"]).contains('\x1b'));
}

#[test]
fn init_finds_the_talosconfig_and_takes_only_the_vip_from_the_clusters_kubeconfig() {
    let env = CliTestEnv::new();
    let write = |file: &str, text: String| {
        std::fs::create_dir_all(env.path_in_temp_dir(file).parent().unwrap()).unwrap();
        env.write_file(file, text);
    };
    let talos =
        |name: &str| format!("context: {name}\ncontexts: {{ {name}: {{ endpoints: [127.0.1.1, 127.0.1.2] }} }}\n");
    let kube = |name: &str, host: &str| {
        format!(
            "current-context: admin@{name}\ncontexts: [{{ name: admin@{name}, context: {{ cluster: c }} }}]\n\
             clusters: [{{ name: c, cluster: {{ server: \"https://{host}:6443\" }} }}]\n"
        )
    };
    let init = |variables: &[(&str, &str)]| {
        let mut command = env.defib_command(&["init", "--offline", "--output", "-"]);
        run_to_completion(command.envs(variables.iter().map(|(name, file)| (name, env.path_in_temp_dir(file)))))
    };
    let (code, _, stderr) = init(&[]);
    assert!(code == EXIT_USAGE && stderr.contains("TALOSCONFIG") && stderr.contains("--talosconfig"), "{stderr}");
    write(".talos/config", talos("lab"));
    write(".kube/config", kube("lab", "127.0.1.100"));
    let (code, text, stderr) = init(&[]);
    assert!(code == 0 && stderr.contains(".talos/config"), "{stderr}");
    assert!(text.contains("\n    vip: \"127.0.1.100:6443\"") && !text.contains(".kube/config"), "{text}");

    write("other", talos("prod"));
    let (_, text, _) = init(&[("TALOSCONFIG", "other")]);
    assert!(text.contains("name: prod") && !text.contains("\n    vip:"), "the kubeconfig is another cluster's: {text}");
    for (host, is_vip) in [("127.0.1.200", true), ("127.0.1.2", false)] {
        write("kube", kube("prod", host));
        let (_, text, _) = init(&[("TALOSCONFIG", "other"), ("KUBECONFIG", "kube")]);
        assert_eq!(text.contains(&format!("\n    vip: \"{host}:6443\"")), is_vip, "{text}");
    }
    let (code, _, stderr) = init(&[("TALOSCONFIG", "missing")]);
    assert!(code == EXIT_USAGE && stderr.contains("missing"), "{stderr}");
}

#[test]
fn init_writes_a_config_and_overwrites_only_with_force() {
    let env = CliTestEnv::new();
    let talosconfig = env.path_in_temp_dir("talosconfig");
    let text = "context: lab\ncontexts:\n  \
                lab:\n    \
                endpoints: [192.0.2.1, 192.0.2.2]\n    \
                ca: \"\"\n    \
                crt: \"\"\n    \
                key: \"\"\n";
    std::fs::write(&talosconfig, text).unwrap();
    let output = env.path_in_temp_dir("new.yaml");
    let init = |extra_args: &[&str]| {
        let mut command = env.defib_command(&["init", "--offline"]);
        command.arg("--talosconfig").arg(&talosconfig).arg("--output").arg(&output);
        command.args(extra_args);
        run_to_completion(&mut command)
    };
    let (code, stdout, stderr) = init(&[]);
    assert_eq!(code, 0, "{stderr}");
    assert!(stdout.contains("defib check"), "{stdout}");
    assert!(read_file(&output).contains("192.0.2.2") && read_file(&output).contains("name: lab"));
    // An editor finds the schema beside it, without a network.
    let schema_path =
        read_file(&output).lines().next().unwrap().strip_prefix("# yaml-language-server: $schema=").unwrap().to_owned();
    assert_eq!(read_file(&env.path_in_temp_dir(&schema_path)), env.stdout_of(&["config", "schema"]));
    std::fs::write(&output, "mine").unwrap();
    let (code, _, stderr) = init(&[]);
    assert!(code == EXIT_USAGE && stderr.contains("--force"), "{stderr}");
    assert_eq!(read_file(&output), "mine");
    assert_eq!(init(&["--force"]).0, 0);
    std::fs::write(&talosconfig, "context: lab\ncontexts: {}\n").unwrap();
    let (code, _, stderr) = init(&["--force"]);
    assert!(code == EXIT_USAGE && stderr.contains("talosconfig:"), "{stderr}");
}

/// Returns the VIP that `init` writes for the cluster `prod`, and its stderr.
fn vip_written_by_init(kubeconfig: &str, use_kubeconfig_flag: bool) -> (Option<String>, String) {
    let env = CliTestEnv::new();
    let talosconfig = "context: prod\ncontexts: { prod: { endpoints: [192.0.2.1, 192.0.2.2] } }\n";
    env.write_file("talosconfig", talosconfig);
    env.write_file("kubeconfig", kubeconfig);
    let mut command = env.defib_command(&["init", "--offline", "--output", "-"]);
    command
        .env("TALOSCONFIG", env.path_in_temp_dir("talosconfig"))
        .env("KUBECONFIG", env.path_in_temp_dir("kubeconfig"));
    if use_kubeconfig_flag {
        command.arg("--kubeconfig").arg(env.path_in_temp_dir("kubeconfig"));
    }
    let (code, text, stderr) = run_to_completion(&mut command);
    assert_eq!(code, 0, "{stderr}");
    (text.lines().find_map(|line| Some(line.strip_prefix("    vip: \"")?.split('"').next()?.to_owned())), stderr)
}

#[test]
fn init_takes_no_proxy_and_no_tunnel_for_the_vip() {
    let init = |server: &str, keys: &str, use_kubeconfig_flag: bool| {
        let kubeconfig = format!(
            "current-context: prod\ncontexts: [{{ name: prod, context: {{ cluster: c, user: u }} }}]\n\
             clusters: [{{ name: c, cluster: {{ server: \"https://{server}\", {keys} }} }}]\n\
             users: [{{ name: u, user: {{ token: x }} }}]\n"
        );
        vip_written_by_init(&kubeconfig, use_kubeconfig_flag)
    };
    let ca = "certificate-authority: ca.crt";
    for use_kubeconfig_flag in [false, true] {
        assert_eq!(init("192.0.2.100:6443/", ca, use_kubeconfig_flag).0.as_deref(), Some("192.0.2.100:6443"));
        assert_eq!(init("127.0.0.1:16443", ca, use_kubeconfig_flag).0, None);
        for (server, keys, cause) in [
            ("192.0.2.100/k8s/clusters/c-m-1", ca, "its server URL has a path"),
            ("192.0.2.100", &format!("{ca}, tls-server-name: prod.example"), "it sets tls-server-name"),
            ("192.0.2.100", &format!("{ca}, proxy-url: \"socks5://192.0.2.9\""), "it sets proxy-url"),
            ("192.0.2.100", "", "it has neither a cluster CA"),
        ] {
            let (vip, stderr) = init(server, keys, use_kubeconfig_flag);
            assert!(vip.is_none() && stderr.contains(&format!("rather than the VIP ({cause}")), "{vip:?} {stderr}");
        }
    }
}

#[test]
fn init_prefers_the_direct_context_with_the_clusters_name() {
    let kubeconfig = r#"
current-context: default
contexts:
  - { name: default, context: { cluster: other } }
  - { name: prod, context: { cluster: rancher } }
  - { name: admin@prod, context: { cluster: direct } }
clusters:
  - { name: other, cluster: { server: "https://198.51.100.1:6443" } }
  - { name: rancher, cluster: { server: "https://198.51.100.2/k8s/clusters/c-m-1" } }
  - { name: direct, cluster: { server: "https://192.0.2.100:6443" } }
"#;
    assert_eq!(vip_written_by_init(kubeconfig, false).0.as_deref(), Some("192.0.2.100:6443"));
    let (vip, stderr) = vip_written_by_init(kubeconfig, true);
    assert_eq!(vip.as_deref(), Some("192.0.2.100:6443"));
    assert!(stderr.contains("admin@prod"), "the credential comes from the same context: {stderr}");
    let unrelated = kubeconfig.replace("prod", "lab");
    assert_eq!(vip_written_by_init(&unrelated, false).0, None);
    let (vip, stderr) = vip_written_by_init(&unrelated, true);
    assert!(vip.is_some() && stderr.contains("using the current context default"), "{stderr}");
}
