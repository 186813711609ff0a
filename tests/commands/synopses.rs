//! Synopses of the commands whose binaries need a Proxmox VE host or an Omni account.
//!
//! Sources: `generated/*.1-synopsis.adoc` in proxmox/pve-docs 9.1.3, `zpool-scrub.8` in openzfs/zfs, and
//! `talosconfig.go` of omnictl in siderolabs/omni. Only the flags that defib names are listed. Look a new one up there
//! before you add it.

pub(crate) const PROGRAMS_WITH_SYNOPSIS: [&str; 8] =
    ["qm", "pct", "pvecm", "pveum", "pvesm", "ha-manager", "zpool", "omnictl"];

/// A command with its arguments, and its flags. A value is `TEXT`, a range of numbers, or a choice.
const SYNOPSES: [(&str, &[&str]); 24] = [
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
];

pub(crate) fn validate_against_synopsis(args: &[String]) -> Result<(), String> {
    let found = SYNOPSES.iter().find_map(|(command, flags)| Some((strip_synopsis_prefix(command, args)?, flags)));
    let (mut rest, flags) = found.ok_or("no such command")?;
    while !rest.is_empty() {
        rest = flags
            .iter()
            .find_map(|flag| strip_synopsis_prefix(flag, rest))
            .ok_or(format!("it does not take {rest:?}"))?;
    }
    Ok(())
}

/// If the arguments begin with `form`, returns the rest.
fn strip_synopsis_prefix<'a>(form: &str, args: &'a [String]) -> Option<&'a [String]> {
    let (head, rest) = args.split_at_checked(form.split(' ').count())?;
    let matches = |(form, arg): (&str, &String)| match form.split_once("..") {
        Some((min, max)) => {
            arg.parse::<u64>().is_ok_and(|number| (min.parse().unwrap()..=max.parse().unwrap()).contains(&number))
        }
        None if form == "TEXT" => !arg.starts_with('-'),
        None => form.split('|').any(|choice| choice == arg),
    };
    form.split(' ').zip(head).all(matches).then_some(rest)
}
