//! The commands of programs that need a host of Proxmox VE or an account at Omni: a list of what they take.
//!
//! Sources: `generated/*.1-synopsis.adoc` in proxmox/pve-docs 9.1.3, `zpool-scrub.8` in openzfs/zfs, and
//! `talosconfig.go` of omnictl in siderolabs/omni. Only the flags that defib names are listed. Look a new one up there
//! before you add it.

pub(crate) const PROGRAMS: [&str; 8] = ["qm", "pct", "pvecm", "pveum", "pvesm", "ha-manager", "zpool", "omnictl"];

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

pub(crate) fn judge(words: &[String]) -> Result<(), String> {
    let found = SYNOPSES.iter().find_map(|(command, flags)| Some((after(command, words)?, flags)));
    let (mut rest, flags) = found.ok_or("no such command")?;
    while !rest.is_empty() {
        rest = flags.iter().find_map(|flag| after(flag, rest)).ok_or(format!("it does not take {rest:?}"))?;
    }
    Ok(())
}

/// The words that follow, if they begin with this form.
fn after<'a>(form: &str, words: &'a [String]) -> Option<&'a [String]> {
    let (own, rest) = words.split_at_checked(form.split(' ').count())?;
    let fits = |(form, word): (&str, &String)| match form.split_once("..") {
        Some((least, most)) => {
            word.parse::<u64>().is_ok_and(|it| (least.parse().unwrap()..=most.parse().unwrap()).contains(&it))
        }
        None if form == "TEXT" => !word.starts_with('-'),
        None => form.split('|').any(|choice| choice == word),
    };
    form.split(' ').zip(own).all(fits).then_some(rest)
}
