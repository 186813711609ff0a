//! The steps after the files are written: node access, a test alert, and what defib can now repair.

use super::super::{CliExit, config, defib_command_prefix, node, notify, print_line, run_with_config};
use super::InitArgs;
use super::choices::{Repairs, SetupChoices};

/// A step that fails does not skip the later ones.
pub(super) fn finish_setup(args: &InitArgs, choices: &SetupChoices) -> CliExit {
    let mut exit = CliExit::Success;
    if choices.installs_node_access {
        let allows_repairs = choices.repairs != Repairs::Off;
        exit = run_with_config(&args.output, |config, _| {
            node::install_for_init(&config, args.choices.login.clone(), allows_repairs, args.yes)
        });
    }
    exit.max(run_with_config(&args.output, |config, playbooks| {
        let command_prefix = defib_command_prefix(&config);
        let exit =
            if config.notification_receivers.is_empty() { CliExit::Success } else { notify::send_tests(&config) };
        if exit != CliExit::Success {
            print_line(&format!("Correct the file alert-url, then run: {command_prefix} notify test"));
        }
        if choices.repairs != Repairs::Off {
            let without_credentials = false;
            config::print_repair_summaries(&config, &playbooks, without_credentials);
        }
        print_line(&format!("\nTo start monitoring, run:\n  {command_prefix} run"));
        exit
    }))
}
