//! `defib recover --revert-config`.

use std::path::Path;

use super::run_recorded;
use defib_clusters::guided_recovery::config_revert_script::FailingComponent;
use defib_config::Config;
use defib_config::NodeConfig;
use defib_engine::interface::command::GuidedRepairKind;
use defib_engine::reason::join_with_and;
use defib_engine::time::HumanDuration;
use defib_formats::sanitize::escape_invisible_chars;

use super::{RecoverArgs, confirm};
use crate::cli::{CliExit, print_line, print_wrapped_text, shell_quote};
use crate::guided_recovery::config_revert::{ConfigRevert, VERIFICATION_TIME};
use crate::guided_recovery::{AdminSshAccess, RecoveryError};

/// The diff omits what follows a name that contains one of these.
const SECRET_WORDS: [&str; 7] = ["token", "password", "secret", "access-key", "access_key", "datastore", "vpn-auth"];
const MIN_SECRET_LENGTH: usize = 6;

pub(super) fn run(
    args: &RecoverArgs,
    access: &AdminSshAccess<'_>,
    node: &NodeConfig,
    config: &Config,
) -> Result<CliExit, RecoveryError> {
    let revert = ConfigRevert::find(access, node)?;
    let subject = format!("{} on {}", revert.component.name, node.name);
    let age = HumanDuration(revert.component.backup_age.unwrap_or_default());
    print_wrapped_text(&format!("{subject} is failing, and its configuration differs from the one saved {age} ago:"));
    print_line("");
    redact(&revert.component.diff_lines).for_each(|line| print_line(&escape_invisible_chars(&line)));
    print_line("");
    if !revert.other_failing_components.is_empty() {
        print_wrapped_text(&format!("Also failing: {}.", join_with_and(&revert.other_failing_components)));
    }
    revert.check_preconditions()?;
    print_plan(&revert.component, node);
    if args.dry_run {
        return Ok(CliExit::Success);
    }
    confirm("the node name", &node.name)?;
    let time = HumanDuration(VERIFICATION_TIME);
    run_recorded((GuidedRepairKind::RevertConfig, Some(&node.name)), access.cluster, config, || {
        revert.apply()?;
        print_wrapped_text("Reverted. From here on, defib only verifies the result, so you can safely interrupt it.");
        revert.verify(|| print_line(&format!("{subject} is ready. Watching it for {time}")))
    })?;
    print_line(&format!("✓ {subject} stayed ready for {time}, without a restart."));
    Ok(CliExit::Success)
}

fn print_plan(component: &FailingComponent, node: &NodeConfig) {
    let name = &component.name;
    let effect =
        if component.is_service() && name != "kubelet" { ", which can stop the node's etcd member" } else { "" };
    print_wrapped_text(&format!(
        "defib will apply this diff on {} ({}) and restart {name}{effect}. If Git, Ansible or a kubeadm ConfigMap is \
         the source of the change, revert it there too.",
        node.name, node.address
    ));
    print_line("To undo the revert, run as root on the node:");
    for file in component.edited_or_added_files.iter().map(|file| shell_quote(Path::new(file))) {
        print_line(&format!("    cp -p {}{file} {file}", component.pre_revert_backup_dir()));
    }
    for file in &component.deleted_files {
        print_line(&format!("    rm {}", shell_quote(Path::new(file))));
    }
    if component.is_service() {
        print_line(&format!("    systemctl restart {name}"));
    }
}

/// Also hides a secret where it appears under a misspelled name.
fn redact(lines: &[String]) -> impl Iterator<Item = String> {
    let secrets = Vec::from_iter(lines.iter().filter_map(|line| find_secret(line)));
    lines.iter().map(move |line| secrets.iter().fold(line.clone(), |line, secret| line.replace(secret, "(hidden)")))
}

/// Returns the value of a secret setting, or the credentials in a URL.
fn find_secret(line: &str) -> Option<&str> {
    let separators = [':', '=', ' ', '"', '\''];
    let name_start = SECRET_WORDS.iter().filter_map(|word| line.to_ascii_lowercase().find(word)).min();
    let secret = match name_start {
        Some(start) => line[start..].split_once(separators)?.1.trim_matches(separators),
        None => line.split_once("://")?.1.rsplit_once('@')?.0,
    };
    (secret.len() >= MIN_SECRET_LENGTH).then_some(secret)
}

#[cfg(test)]
mod tests {
    #[test]
    fn diff_hides_secrets() {
        let secrets = ["-tokn: hunter1", "+token 'hunter1'", " A_SECRET_KEY=hunter2", " PROXY=http://a:hunter3@proxy"];
        for line in super::redact(&secrets.map(str::to_owned)) {
            assert!(line.contains("(hidden)") && !line.contains("hunter"), "{line}");
        }
        let flag = ["- --enable-bootstrap-token-auth=true".to_owned()];
        assert_eq!(Vec::from_iter(super::redact(&flag)), flag);
    }
}
