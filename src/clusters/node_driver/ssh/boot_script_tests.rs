//! Runs the node script's `boot` request on a directory that stands for a node's root.

use std::os::unix::fs::symlink;
use std::process::Command;

use defib_engine::observation::BootProblems;

use super::boot::parse_boot_problems;

const NODE_SCRIPT: &str = include_str!("../../../../deploy/node/defib-node.sh");
/// The API server runs, and the runtime has one image.
const STUBS: &str = r#"
find_servers() { echo "$$ kube-apiserver"; }
limited() { case $1 in crictl) echo 'RepoTags: r.example/present:1' ;; systemctl) ;; *) "$@" ;; esac; }
print_boot"#;
const FSTAB: (&str, &str) = ("etc/fstab", "/swap.img none swap sw 0 0\n");
const MASKED: &str = "-> /dev/null";

/// A content that starts with `-> ` is the target of a link.
fn problems_with(files: &[(&str, &str)]) -> BootProblems {
    let root = tempfile::tempdir().unwrap();
    for (path, content) in [("var/lib/kubelet/config.yaml", "failSwapOn: true\n")].iter().chain(files) {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        match content.strip_prefix("-> ") {
            Some(target) => symlink(target, path).unwrap(),
            None => std::fs::write(path, content.replace("ROOT", root.path().to_str().unwrap())).unwrap(),
        }
    }
    let (functions, _requests) = NODE_SCRIPT.split_once("while request=").unwrap();
    let paths = regex_lite::Regex::new(r#"([ ='"\n]|:-)(/etc/|/var/lib/|/run/|/lib/|/usr/lib/)"#).unwrap();
    let script = paths.replace_all(functions, format!("${{1}}{}${{2}}", root.path().display()));
    let output = Command::new("sh").args(["-c", &format!("{script}{STUBS}")]).output().unwrap();
    parse_boot_problems(&String::from_utf8(output.stdout).unwrap(), "", None)
}

#[test]
fn a_missing_file_is_found_however_its_flag_is_written() {
    for (name, flag) in [
        ("yaml", "    - --audit-policy-file=FILE\n"),
        ("yaml", "    - \"--audit-policy-file=FILE\"\n"),
        ("yaml", "    - '--audit-policy-file=FILE' # hardening\n"),
        ("yaml", "    - --audit-policy-file=FILE\r\n"),
        ("yaml", "    - --profiling\n    - --audit-policy-file\n    - FILE\n"),
        ("yml", "    command: [kube-apiserver, --audit-policy-file=FILE, --v=2]\n"),
        ("json", r#"{"command": ["kube-apiserver", "--audit-policy-file=FILE"]}"#),
    ] {
        let manifest = format!("etc/kubernetes/manifests/kube-apiserver.{name}");
        let missing = |file| problems_with(&[(&manifest, &flag.replace("FILE", file))]).configuration.len();
        assert_eq!([missing("/nonexistent/audit.yaml"), missing("/dev/null")], [1, 0], "{flag}");
    }
}

#[test]
fn every_manifest_needs_its_image() {
    let with_pod = |name: &str, lines| problems_with(&[(&format!("etc/kubernetes/manifests/{name}"), lines)]);
    for name in ["kube-vip.yml", "kube-vip.manifest", "kube-vip"] {
        assert_eq!(with_pod(name, "  - image: \"r.example/absent:1\"\r\n").images.unwrap().len(), 1, "{name}");
    }
    let always = with_pod("kube-vip.yaml", "    image: r.example/present:1\n    imagePullPolicy: Always\n");
    assert_eq!((always.images.unwrap().len(), always.always_pulled_images.len()), (0, 1));
    assert_eq!(with_pod("kube-vip.yaml", "    image: r.example/present:1\n").always_pulled_images, [""; 0]);
}

#[test]
fn swap_returns_only_if_something_enables_it_and_the_kubelet_rejects_it() {
    let zram = ("etc/systemd/zram-generator.conf", "[zram0]\n");
    let allows_swap = "failSwapOn: false\n";
    let drop_in = "etc/systemd/system/kubelet.service.d/20-swap.conf";
    for (files, returns) in [
        (&[FSTAB][..], true),
        (&[zram], true),
        (&[("usr/lib/systemd/zram-generator.conf", "[zram0]\n"), (zram.0, "")], false),
        (&[("etc/systemd/system/multi-user.target.wants/dphys-swapfile.service", "-> /lib/unit")], true),
        (&[FSTAB, ("etc/kubernetes/kubelet-config.yaml.bak", allows_swap)], true),
        (&[FSTAB, ("etc/kubernetes/kubelet-config.yaml", allows_swap)], true),
        (
            &[FSTAB, ("etc/own.yaml", allows_swap), ("etc/default/kubelet", "ARGS=\"--config=ROOT/etc/own.yaml\"\n")],
            false,
        ),
        (&[FSTAB, ("var/lib/kubelet/config.yaml", allows_swap)], false),
        (&[FSTAB, ("etc/default/kubelet", "KUBELET_EXTRA_ARGS=--fail-swap-on=false\n")], false),
        (&[FSTAB, (drop_in, "[Service]\nExecStartPre=/sbin/swapoff -a\n")], false),
        (&[FSTAB, (drop_in, "[Service]\n# ExecStartPre=/sbin/swapoff -a\n")], true),
        (&[FSTAB, ("etc/systemd/system/swap.target", MASKED)], false),
    ] {
        assert_eq!(!problems_with(files).swap.is_empty(), returns, "{files:?}");
    }
    if defib_harness::has_program_or_skip("systemd-escape") {
        assert_eq!(problems_with(&[FSTAB, ("etc/systemd/system/swap.img.swap", MASKED)]).swap, [""; 0]);
    }
}
