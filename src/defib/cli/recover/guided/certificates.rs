//! `defib recover --reissue-certificates`.

use super::run_recorded;
use defib_config::Config;
use defib_engine::interface::command::GuidedRepairKind;
use defib_engine::reason::join_with_and;

use super::{RecoverArgs, confirm};
use crate::cli::{CliExit, print_error, print_error_chain, print_line, print_wrapped_text};
use crate::guided_recovery::certificates::ReissuePlan;
use crate::guided_recovery::{AdminSshAccess, RecoveryError};

pub(super) fn run(args: &RecoverArgs, access: &AdminSshAccess<'_>, config: &Config) -> Result<CliExit, RecoveryError> {
    print_error("… inspecting the certificates on each node");
    let plan = ReissuePlan::make(access)?;
    plan.unreachable_nodes.iter().for_each(|error| print_error_chain(error));
    let exit = if plan.unreachable_nodes.is_empty() { CliExit::Success } else { CliExit::StateUnknown };
    if plan.nodes.is_empty() {
        print_wrapped_text("No reachable node has an API server, etcd or kubelet certificate that must be reissued.");
        return Ok(exit);
    }
    print_plan(&plan);
    if args.dry_run {
        return Ok(exit);
    }
    confirm("the cluster name", &access.cluster.name)?;
    run_recorded((GuidedRepairKind::ReissueCertificates, None), access.cluster, config, || {
        plan.apply(access, |node| print_line(&format!("Reissuing the certificates on {}", node.name)))?;
        print_line("Verifying the served certificates, the API servers and the leases");
        plan.verify(access)
    })?;
    print_line("✓ The new certificates are in use, and the Kubernetes API accepts writes.");
    Ok(exit)
}

fn print_plan(plan: &ReissuePlan<'_>) {
    for entry in &plan.nodes {
        print_line(&format!("On {} ({}), defib will:", entry.node.name, entry.node.address));
        if entry.renews_all_kubeadm_certs {
            print_line("  renew all of kubeadm's certificates, including admin.conf");
            print_line("  restart the controller manager, the scheduler and, if it is failing, the API server");
            print_line("  restart kube-vip, if it uses admin.conf");
        }
        for state in &entry.certificates {
            let problem = match &state.missing_sans[..] {
                [] => "has expired".to_owned(),
                names => format!("lacks {}", join_with_and(names)),
            };
            print_line(&format!("  reissue the {} certificate, which {problem}", state.kind.name()));
        }
        print_line("  restart the kubelet");
    }
    print_line("To restore the old files, run as root on each of these nodes:");
    print_line(&format!("    tar -C / -xf {} && systemctl restart kubelet", plan.backup_archive_path));
}
