//! Proxmox configuration: errors in its files, and the commands that create its tokens.

use std::os::unix::fs::PermissionsExt;

use defib_harness::exit_codes::EXIT_USAGE;

use super::CliTestEnv;

const HYPERVISORS: &str = "hypervisors:
  rack1:
    proxmox:
      endpoints: [https://192.0.2.11]
      token-id: defib@pve!watch
      token-secret-file: watch
      ca-file: ca.pem
      act: { token-id: defib@pve!act, token-secret-file: act }
";

/// A cluster on a hypervisor, with a VM for its first node and none for its second.
fn proxmox_fixture() -> CliTestEnv {
    let env = CliTestEnv::new();
    let text = env.read_config();
    let nodes = "address: 127.0.0.1, vm: 101 }, { name: cp2, address: 127.0.0.2 }]\n    hypervisor: rack1";
    let text = text.replace("address: 127.0.0.1 }]", nodes) + HYPERVISORS;
    env.write_config(text);
    env
}

#[test]
fn each_unusable_file_is_reported_with_its_location() {
    let env = proxmox_fixture();
    let write = |name: &str, text: &str, mode: u32| {
        env.write_file(name, text);
        std::fs::set_permissions(env.path_in_temp_dir(name), std::fs::Permissions::from_mode(mode)).unwrap();
    };
    write("ca.pem", "not PEM at all", 0o644);
    write("watch", "\n", 0o600);
    write("act", "11111111-2222-3333-4444-555555555555\n", 0o644);
    let (code, stdout, stderr) = env.run_defib(&["config", "check"]);
    assert_eq!((code, stdout.as_str()), (EXIT_USAGE, ""), "{stderr}");
    for part in [
        "defib.yaml:16:16: hypervisor rack1: ",
        "ca.pem is not a PEM file",
        "defib.yaml:15:26: hypervisor rack1: cannot read `token-secret-file`: the first line is empty",
        "hypervisor rack1: the secret for defib@pve!act is world-readable; run chmod 600 ",
    ] {
        assert!(stderr.contains(part), "{part}: {stderr}");
    }
    assert!(!stderr.contains("11111111"), "{stderr}");
    assert_eq!(env.exit_code_of(&["config", "check", "--without-credentials"]), 0);

    let key = rcgen::KeyPair::generate().unwrap();
    let ca = rcgen::CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap();
    write("ca.pem", &ca.pem(), 0o644);
    write("watch", "11111111-2222-3333-4444-555555555555\n", 0o600);
    write("act", "11111111-2222-3333-4444-555555555555\n", 0o640);
    let (code, _, stderr) = env.run_defib(&["config", "check"]);
    assert_eq!((code, stderr.as_str()), (0, crate::config::NO_NODE_ACCESS_WARNING));
}

#[test]
fn token_commands_grant_only_the_required_privileges() {
    let env = proxmox_fixture();
    // The secrets come from these commands, so they need none.
    let (code, stdout, stderr) = env.run_defib(&["credentials", "proxmox"]);
    assert_eq!((code, stderr.as_str()), (0, ""));
    let commands: Vec<&str> = stdout.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    assert_eq!(
        commands,
        [
            "pveum role add DefibWatch --privs \"VM.Audit Sys.Audit\"",
            "pveum user add 'defib@pve'",
            "pveum user token add 'defib@pve' watch --privsep 1",
            "pveum acl modify / --roles DefibWatch --users 'defib@pve'",
            "pveum acl modify / --roles DefibWatch --tokens 'defib@pve!watch'",
            "pveum role add DefibAct --privs \"VM.Audit VM.PowerMgmt VM.Config.CPU\"",
            "pveum user token add 'defib@pve' act --privsep 1",
            "pveum acl modify /vms/101 --roles DefibAct --users 'defib@pve'",
            "pveum acl modify /vms/101 --roles DefibAct --tokens 'defib@pve!act'",
            "pveum acl modify /vms/ID_OF_cp2 --roles DefibAct --users 'defib@pve'",
            "pveum acl modify /vms/ID_OF_cp2 --roles DefibAct --tokens 'defib@pve!act'",
        ]
    );
    for part in ["ID_OF_", "pve-root-ca.pem", "Save it to "] {
        assert!(stdout.lines().any(|line| line.starts_with('#') && line.contains(part)), "{part}: {stdout}");
    }

    let (code, stdout, stderr) = CliTestEnv::new().run_defib(&["credentials", "proxmox"]);
    assert!(code == EXIT_USAGE && stdout.is_empty() && stderr.contains("no hypervisor is configured"), "{stderr}");
}
