//! Synopses of the commands whose binaries need a Proxmox VE host, an Omni account or a node of k3s, RKE2 or k0s.
//!
//! Sources: `generated/*.1-synopsis.adoc` in proxmox/pve-docs 9.1.3, `zpool-scrub.8` in openzfs/zfs, and
//! `talosconfig.go` of omnictl in siderolabs/omni; `docs/cli` in k3s-io/docs and `pkg/cli/cmds` in k3s-io/k3s;
//! `pkg/cli/cmds` in rancher/rke2; `cmd` in k0sproject/k0s. Only the flags that defib names are listed. Look a new one
//! up there before you add it.

pub(crate) const PROGRAMS_WITH_SYNOPSIS: [&str; 11] =
    ["qm", "pct", "pvecm", "pveum", "pvesm", "ha-manager", "zpool", "omnictl", "k3s", "rke2", "k0s"];

/// A command with its arguments, and its flags. A value is `TEXT`, a range of numbers, or a choice.
const SYNOPSES: &[(&str, &[&str])] = &[
    (
        "qm set 100..999999999",
        &[
            "--balloon 0..4194304",
            "--cpulimit 0..128",
            "--cpuunits 1..262144",
            "--memory 16..4194304",
            "--delete balloon|cpulimit|cpuunits",
            "--watchdog model=i6300esb,action=reset",
        ],
    ),
    ("qm migrate 100..999999999 TEXT", &["--online", "--with-local-disks"]),
    ("qm start 100..999999999", &[]),
    ("qm stop 100..999999999", &[]),
    ("qm shutdown 100..999999999", &[]),
    ("qm suspend 100..999999999", &[]),
    ("qm reboot 100..999999999", &[]),
    ("qm reset 100..999999999", &[]),
    ("qm resume 100..999999999", &[]),
    ("qm unlock 100..999999999", &[]),
    ("qm status 100..999999999", &[]),
    ("qm config 100..999999999", &[]),
    ("qm list", &[]),
    ("pct set 100..999999999", &["--cpuunits 0..500000"]),
    ("pvecm status", &[]),
    ("pvesm status", &[]),
    ("zpool scrub -p TEXT", &[]),
    ("omnictl talosconfig", &["--break-glass", "--cluster TEXT", "--merge=false", "TEXT"]),
    ("ha-manager set TEXT", &["--state disabled|enabled|ignored|started|stopped"]),
    ("ha-manager status", &[]),
    ("pveum role add TEXT", &["--privs TEXT"]),
    ("pveum user add TEXT", &[]),
    ("pveum user token add TEXT TEXT", &["--privsep 0|1"]),
    ("pveum user token remove TEXT TEXT", &[]),
    ("pveum user token list TEXT", &[]),
    ("pveum acl modify TEXT --roles TEXT", &["--users TEXT", "--tokens TEXT"]),
    ("k3s|rke2 certificate check|rotate", &[]),
    ("k3s|rke2 etcd-snapshot save", &[]),
    ("k3s|rke2 server --cluster-reset", &["--cluster-reset-restore-path TEXT"]),
    ("k0s backup", &["--save-path TEXT"]),
    ("k0s restore TEXT", &["--config-out TEXT"]),
    ("k0s config create", &[]),
    ("k0s etcd member-list", &[]),
    ("k0s etcd leave", &["--peer-address TEXT"]),
    ("k0s token create", &["--role controller|worker", "--expiry TEXT"]),
    ("k0s install controller", &["--config TEXT", "--token-file TEXT"]),
    ("k0s start|stop|reset", &[]),
];

/// The paths that the steps for k3s, RKE2 and k0s may name, by directory.
///
/// Sources: `pkg/daemons/control/deps`, `pkg/agent/config` and `pkg/etcd` in k3s-io/k3s, which RKE2 shares;
/// `docs/reference` in rancher/rke2-docs; `pkg/config/cfgvars.go` and `pkg/component` in k0sproject/k0s.
const DISTRIBUTION_PATHS: [(&[&str], &[&str]); 4] = [
    (&["/etc/rancher/k3s/", "/etc/rancher/rke2/"], &["config.yaml"]),
    (
        &["/var/lib/rancher/k3s/", "/var/lib/rancher/rke2/"],
        &[
            "agent/client-kubelet.crt",
            "agent/containerd/containerd.log",
            "server/db/etcd",
            "server/tls",
            "server/tls/etcd",
            "server/tls/etcd/client.crt",
            "server/tls/etcd/client.key",
            "server/tls/etcd/server-ca.crt",
            "server/tls/etcd/server-client.crt",
            "server/tls/etcd/server-client.key",
        ],
    ),
    (&["/var/lib/rancher/rke2/"], &["bin", "agent/etc/crictl.yaml", "agent/logs/kubelet.log"]),
    (
        &["/var/lib/k0s/"],
        &[
            "etcd",
            "kubelet/pki/kubelet-client-current.pem",
            "pki",
            "pki/apiserver-etcd-client.crt",
            "pki/apiserver-etcd-client.key",
            "pki/ca.crt",
            "pki/etcd/ca.crt",
        ],
    ),
];

/// The systemd units. Sources: `install.sh` in k3s-io/k3s, `bundle/lib/systemd` in rancher/rke2, and
/// `pkg/install/service.go` in k0sproject/k0s.
const DISTRIBUTION_UNITS: [&str; 6] = ["k3s", "k3s-agent", "rke2-server", "rke2-agent", "k0scontroller", "k0sworker"];

/// Whether a word of a command names k3s, RKE2 or k0s, but is no known program, unit or path.
pub(crate) fn is_unknown_distribution_path_or_unit(word: &str) -> bool {
    let programs = ["k3s", "rke2", "k0s"];
    let is_known_path = DISTRIBUTION_PATHS.iter().any(|(directories, files)| {
        directories.iter().filter_map(|directory| word.strip_prefix(directory)).any(|file| files.contains(&file))
    });
    let is_known = is_known_path || programs.contains(&word) || DISTRIBUTION_UNITS.contains(&word);
    !is_known && programs.iter().any(|program| word.contains(program))
}

pub(crate) fn validate_against_synopsis(args: &[String]) -> Result<(), String> {
    let found = SYNOPSES.iter().find_map(|(command, flags)| Some((strip_synopsis_prefix(command, args)?, flags)));
    let (mut rest, flags) = found.ok_or("no such command")?;
    while !rest.is_empty() {
        rest = flags
            .iter()
            .find_map(|flag| strip_synopsis_prefix(flag, rest))
            .ok_or(format!("unexpected arguments {rest:?}"))?;
    }
    Ok(())
}

/// If the arguments begin with `pattern`, returns the rest.
fn strip_synopsis_prefix<'a>(pattern: &str, args: &'a [String]) -> Option<&'a [String]> {
    let (head, rest) = args.split_at_checked(pattern.split(' ').count())?;
    let matches = |(pattern, arg): (&str, &String)| match pattern.split_once("..") {
        Some((min, max)) => {
            arg.parse::<u64>().is_ok_and(|number| (min.parse().unwrap()..=max.parse().unwrap()).contains(&number))
        }
        None if pattern == "TEXT" => !arg.starts_with('-'),
        None => pattern.split('|').any(|choice| choice == arg),
    };
    pattern.split(' ').zip(head).all(matches).then_some(rest)
}
