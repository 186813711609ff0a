//! Mandatory safety check: defib knows of no fault that this step cannot fix.
//!
//! No restart fixes these faults:
//!
//! - The API server's last log lines name a flag, a file, a certificate or a KMS, so it will crash again at the same
//!   place. If they name no cause or cannot be read, one ineffective run blocks the next.
//! - The failing program exited because of a setting, and its configuration has not changed since.
//! - The kubelet reports why it does not run the API server's pod (no image, no sandbox, pod not admitted), or its
//!   runtime is still pulling the image. A restarted kubelet or a reboot would report the same and restart the pull.
//! - Talos reports that it cannot write the static pods. It fails the same way after a reboot.
//! - The kernel reports a failing disk. Anything that starts uses that disk, and the machine may not come back from a
//!   reboot.
//! - A machine that is not one of the cluster's API servers responds at the VIP.
//! - The API server could not use etcd while etcd served all other clients.
//! - The API server's machine, or etcd, is starved of CPU.
//! - Most node leases have stopped although an API server is ready. No kubelet can write, and a restarted one could not
//!   either.
//! - etcd is full or corrupt and rejects writes. An API server writes during startup.
//! - etcd is still starting or waiting for a leader. A restart would start over.
//! - The hypervisor cluster has no quorum. It would reject the request, which still counts against the limits.
//! - The node does not use the systemd unit, or systemd is already restarting it.
//! - Talos is already restarting the kubelet that would be started.
//! - Swap, a missing image or an expired certificate would keep the kubelet from starting again.
//! - Several nodes have the fault ([`correlated_faults`]).
//!
//! An unreadable log proves nothing, so no machine is rebooted while Talos does not return its logs. A service restart
//! proceeds without them, because the machine stays up.
//!
//! The value names in `reason!` are stable JSON keys: `patient` is the target node, `said` is a quoted message,
//! `way_out` is the advice, `moved` is the number of leases that were being renewed, `still_for` is the time since they
//! stopped, and `is` describes the server that responds at the VIP.

pub(crate) mod correlated_faults;
mod stale_leases;

use super::certificates_renewable::renews_expired_certificate_file;
use super::etcd_connection_stale::repairs_stale_etcd_connection;
use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::{Action, ActionRiskLevel, RestartableService, VmOperation};
use crate::diagnosis::component_programs::own_programs;
use crate::diagnosis::etcd::{corrupt, member_unresponsive_since_start, no_space, voter_state};
use crate::diagnosis::host::hypervisor_quorum_lost;
use crate::diagnosis::host::vm_lacks_cpu_priority::has_cpu_priority;
use crate::diagnosis::machine::{
    cpu_starved_by_host, kubelet_not_starting_apiserver, static_pods_not_written, swap_enabled,
};
use crate::finding::StackLayer;
use crate::observation::{
    CertificateFile, ContainerExit, ExitCause, HypervisorHost, NodeName, NodeService, NodeServices, ProbeFailure,
    ProbeKind, RequiredProbes, ServiceState, VirtualMachine,
};
use crate::platform::Platform;
use crate::reason::{ReasonMessage, UnknownVerdictReason, reason};
use crate::safety::action_ledger::INEFFECTIVE_RUN_BACKOFF;
use crate::state::view::{DISK_ERROR_TTL, UnexpectedVipServer};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "curable",
    description: "no known fault rules out this repair. Such faults include a pod error reported by the kubelet, an \
                  API server crash that would recur, a setting that the failing program rejects, an API server that \
                  cannot connect to a healthy etcd, CPU starvation of the API server or etcd, disk errors, swap that \
                  the kubelet rejects, a kubelet image that does not exist, an expired kubelet certificate, a service \
                  that the node is already restarting, an etcd that is still starting or rejects writes, a Proxmox \
                  cluster without quorum, the same fault on several nodes within one minute or on most nodes within \
                  five, most nodes failing to renew their leases, and another host using the VIP. Before a reboot, the \
                  node's logs must be readable. If the cause of a crash is unknown, an API server repair that did not \
                  fix it is not repeated on that node for an hour. An API server may be restarted despite its etcd \
                  failure, even one that other API servers share, if the playbook requires `etcd-connection-stale` and \
                  that check passes. Stale leases do not block the repair of their likely cause: an endpoint or API \
                  server that failed at the same time, or a stale API server cache",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let mut kinds = Vec::new();
    if ctx.playbook.steps.iter().any(causes_disk_io) {
        kinds.push(ProbeKind::KernelLog);
    }
    if repairs_apiserver_fault(ctx) && ctx.view.is_kubelet_log_probe_paused(ctx.target_node) == Some(false) {
        kinds.push(ProbeKind::KubeletLog);
    }
    if restarts_kubelet_for_apiserver(ctx) {
        kinds.extend([ProbeKind::MachineMetrics, ProbeKind::HypervisorVm]);
    } else if starts_kubeadm_kubelet(ctx) {
        kinds.push(ProbeKind::MachineMetrics);
    }
    if needs_hypervisor_quorum(ctx) {
        kinds.push(ProbeKind::HypervisorHost);
    }
    ctx.probes_on_target(&kinds)
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.playbook.risk_level() == ActionRiskLevel::ReadOnly {
        return Ok(reason!("not needed for a read-only playbook"));
    }
    check_systemd_unit(ctx)?;
    check_kubelet_not_restarting(ctx)?;
    check_kubelet_can_start(ctx)?;
    check_kubelet_image_exists(ctx)?;
    check_kubelet_certificate_valid(ctx)?;
    check_static_pods_written(ctx)?;
    check_pod_can_run(ctx)?;
    check_cpu_not_starved(ctx)?;
    // An expired certificate makes the API server crash or lose etcd, and keeps etcd waiting for its peers.
    let renews_expired_certificate =
        renews_expired_certificate_file(ctx, CertificateFile::is_needed_by_apiserver_or_etcd);
    if !renews_expired_certificate {
        check_crash_not_persistent(ctx)?;
        check_etcd_access(ctx)?;
    }
    check_settings_accepted(ctx)?;
    check_etcd_writable(ctx)?;
    stale_leases::check_kubelets_can_write(ctx)?;
    check_disks(ctx)?;
    check_no_vip_conflict(ctx)?;
    check_hypervisor_quorum(ctx)?;
    if !renews_expired_certificate {
        check_etcd_started(ctx)?;
    }
    correlated_faults::check_no_correlated_faults(ctx)?;
    check_logs_readable(ctx)?;
    Ok(reason!("no known fault rules out this repair"))
}

/// Whether the playbook repairs a fault of the API server or its pod.
fn repairs_apiserver_fault(ctx: &SafetyCheckContext<'_>) -> bool {
    let finding = ctx.playbook.trigger.rule;
    ctx.playbook.risk_level() > ActionRiskLevel::ReadOnly
        && (finding.layer() == StackLayer::Apiserver
            || ctx.playbook.renews_certificates()
            || finding.name == kubelet_not_starting_apiserver::RULE.name)
}

/// Whether the action starts something that reads and writes the machine's disks.
fn causes_disk_io(action: &Action) -> bool {
    match action {
        Action::RestartService { .. }
        | Action::StartService { .. }
        | Action::RestartContainer { .. }
        | Action::RestartK3sOrRke2 { .. }
        | Action::RenewCertificates { .. }
        | Action::DefragmentEtcd { .. }
        | Action::ReplaceEtcdMember { .. }
        | Action::SwitchPower { .. }
        | Action::RebootNode { .. } => true,
        Action::OperateVm { operation, .. } => matches!(operation, VmOperation::Start | VmOperation::Reset),
        Action::CollectDiagnostics
        | Action::AnnounceVip { .. }
        | Action::RemoveVip { .. }
        | Action::PromoteEtcdLearner { .. }
        | Action::RemoveEtcdLearner { .. }
        | Action::RemoveEtcdVoter { .. }
        | Action::ReclaimEtcdSpace { .. }
        | Action::MoveEtcdLeader { .. } => false,
    }
}

fn check_systemd_unit(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    let service = ctx.playbook.mutating_step().and_then(Action::service).filter(|_| ctx.view.uses_ssh());
    let (Some(service), Ok(listed)) = (service, ctx.view.node_probe_data::<NodeServices>(node)) else { return Ok(()) };
    let unit_id = ctx.view.platform().systemd_unit(service);
    let unit = listed.services.iter().find(|unit| Some(unit.id.as_str()) == unit_id);
    // The unit must be the one in use for its role: containerd may be installed while CRI-O runs the pods.
    match unit.filter(|unit| listed.with_role(unit.role) == Some(unit)) {
        None => {
            let reason = reason!("the control plane on {node} does not use {service}", node, service = service.name());
            CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode)
        }
        Some(unit) if unit.state == ServiceState::Restarting => {
            let reason = reason!("systemd is already restarting {service} on {node}", service = unit.id, node);
            CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
        }
        Some(_) => Ok(()),
    }
}

/// In a crash loop, the kubelet alternates between these two states, and a request to start it changes nothing.
fn check_kubelet_not_restarting(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    let kubelet = ctx.view.node_probe_data::<NodeServices>(node).ok().and_then(NodeServices::kubelet);
    let is_restarting = |kubelet: &NodeService| match kubelet.state {
        ServiceState::Restarting => true,
        ServiceState::Running => !kubelet.was_healthy_since_start,
        _ => false,
    };
    if ctx.view.uses_ssh()
        || !(ctx.playbook.only_starts_service() && starts_kubelet(ctx) && kubelet.is_some_and(is_restarting))
    {
        return Ok(());
    }
    let reason = reason!("Talos is already restarting the kubelet on {node}", node);
    CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
}

fn starts_kubelet(ctx: &SafetyCheckContext<'_>) -> bool {
    ctx.playbook.mutating_step().is_some_and(|action| {
        action.service() == Some(RestartableService::Kubelet) || matches!(action, Action::RebootNode { .. })
    })
}

/// Whether the action starts a kubelet that checks for swap.
fn starts_kubeadm_kubelet(ctx: &SafetyCheckContext<'_>) -> bool {
    starts_kubelet(ctx) && ctx.view.uses_ssh() && ctx.view.platform() == Platform::Kubeadm
}

/// An operator's request passes, because Talos keeps reporting the error after the image has been pushed.
fn check_kubelet_image_exists(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    let kubelet = ctx.view.node_probe_data::<NodeServices>(node).ok().and_then(NodeServices::kubelet);
    if !starts_kubelet(ctx)
        || ctx.operator_request.is_some()
        || !kubelet.is_some_and(|kubelet| kubelet.is_image_missing)
    {
        return Ok(());
    }
    let reason = reason!(
        "the kubelet image configured for {node} does not exist. Correct the image reference in the machine \
         configuration",
        node
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}

/// An operator's request passes, because a bootstrap kubeconfig lets the kubelet request a new certificate.
fn check_kubelet_certificate_valid(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    let files = ctx.view.node_probe_data::<Vec<CertificateFile>>(node).ok().into_iter().flatten();
    let mut expired = files.filter(|file| file.is_kubelet_client() && file.not_after <= ctx.view.wall_clock_now);
    let Some(file) = expired.next().filter(|_| starts_kubeadm_kubelet(ctx) && ctx.operator_request.is_none()) else {
        return Ok(());
    };
    let reason = reason!("{path} on {node} has expired, so the kubelet would fail to start", path = &file.path, node);
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}

fn check_kubelet_can_start(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    if !starts_kubeadm_kubelet(ctx) {
        return Ok(());
    }
    match swap_enabled::kubelet_rejects_swap(&ctx.view, node) {
        Ok(false) => Ok(()),
        Ok(true) => {
            let reason = reason!("swap is enabled on {node}, so the kubelet would fail to start", node);
            CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(swap_enabled::RULE.name))
        }
        Err(cause) => {
            let reason = reason!("it is unclear whether swap is enabled on {node} ({why})", node, why = cause);
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(ProbeKind::MachineMetrics))
        }
    }
}

/// An operator's request passes, because the setting may be in a file that defib does not read.
fn check_settings_accepted(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    let programs = own_programs(ctx.playbook.trigger.rule.component);
    let mut rejections = ctx.view.observations.rejected_settings.get(node).into_iter().flatten();
    let Some((program, error)) = rejections.find(|(program, _)| programs.contains(program)) else { return Ok(()) };
    if ctx.operator_request.is_some() || !ctx.playbook.steps.iter().any(causes_disk_io) {
        return Ok(());
    }
    let reason = reason!(
        "{service} on {node} rejects its configuration ({said}). This repair would not help",
        service = program.name(),
        node,
        said = error
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}

fn check_static_pods_written(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    if !repairs_apiserver_fault(ctx) {
        return Ok(());
    }
    let Some((failure, ago)) = static_pods_not_written::recent_talos_controller_failure(&ctx.view, node) else {
        return Ok(());
    };
    let reason = reason!(
        "Talos on {node} cannot write the static pod manifests ({said}; logged {ago} ago). This repair would not help",
        node,
        ago,
        said = failure.log_line
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
}

fn check_pod_can_run(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    if !repairs_apiserver_fault(ctx) {
        return Ok(());
    }
    let Some((problem, ago)) = ctx.view.apiserver_pod_start_failure(ctx.target_node) else { return Ok(()) };
    let description = problem.kind.description();
    let message = &problem.message;
    CHECK.fail_with_blocker(
        reason!(
            "the kubelet on {node} {what} ({said}; logged {ago} ago). This repair would not help",
            node = ctx.target_node,
            what = description,
            ago,
            said = message
        ),
        UnblockCondition::ClusterStateChange,
    )
}

/// Whether the playbook restarts a kubelet only to make the API server start sooner.
fn restarts_kubelet_for_apiserver(ctx: &SafetyCheckContext<'_>) -> bool {
    ctx.playbook.steps.iter().any(|step| matches!(step, Action::RestartService { .. }))
        && ctx.playbook.trigger.rule.layer() == StackLayer::Apiserver
}

/// An API server crashes again after any restart if it or its etcd is starved of CPU, and the restart then counts as
/// ineffective. A starved etcd serves intermittently, so one response proves nothing. A VM that already has priority on
/// its host does not count as starved, because waiting would not get it more CPU time.
fn check_cpu_not_starved(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    if !restarts_kubelet_for_apiserver(ctx) || ctx.operator_request.is_some() {
        return Ok(());
    }
    let is_prioritized = |node: &NodeName| view.node_probe_data::<VirtualMachine>(node).is_ok_and(has_cpu_priority);
    let is_starved = |node: &NodeName| {
        cpu_starved_by_host::cpu_starvation(view, node).is_ok_and(|starvation| starvation.exceeds_open_threshold(view))
            && !is_prioritized(node)
    };
    // Missing metrics block, because a starved machine may be too slow to send them. The exception is a first sample,
    // which shows that the machine responds but yields no rate yet.
    if let Err(cause) = cpu_starved_by_host::cpu_starvation(view, target_node)
        && !is_prioritized(target_node)
        && !matches!(cause, UnknownVerdictReason::SingleSample(_))
        && view.settings.enabled_probes.contains(&ProbeKind::MachineMetrics)
    {
        let reason = reason!("CPU starvation on {node} cannot be ruled out ({why})", node = target_node, why = cause);
        return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(ProbeKind::MachineMetrics));
    }
    let healthy_members = view.serving_etcd_nodes().filter(|node| !is_starved(node)).count();
    let starved_node = if is_starved(target_node) {
        Some(target_node)
    } else if healthy_members < view.quorum_size() {
        view.nodes().iter().find(|node| is_starved(node))
    } else {
        None
    };
    match starved_node {
        Some(node) => {
            let reason = reason!(
                "{node} is still starved of CPU. The API server on {patient} could crash again after a restart. Raise \
                 the CPU priority of {node}, or limit the other VMs on its host",
                node,
                patient = target_node
            );
            CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(cpu_starved_by_host::RULE.name))
        }
        None => Ok(()),
    }
}

/// An API server that logged the cause of its crash keeps crashing while that cause persists.
fn check_crash_not_persistent(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let playbook = &ctx.playbook.name;
    if !repairs_apiserver_fault(ctx) || view.is_apiserver_running(node) != Some(false) {
        return Ok(());
    }
    let last_exit = view.last_apiserver_exit(node);
    if let Some((ContainerExit { cause, log_line: message, .. }, ago)) = last_exit
        && cause.recurs_after_restart()
    {
        let reason = reason!(
            "the API server on {node} {what} ({said}). The last crash was {ago} ago. A restart would not help",
            node,
            what = cause.description(),
            ago,
            said = message
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    let exited_without_etcd = last_exit.is_some_and(|(exit, _)| exit.cause == ExitCause::EtcdUnreachable);
    if !restarts_kubelet_for_apiserver(ctx) || exited_without_etcd || ctx.operator_request.is_some() {
        return Ok(());
    }
    // A restart that did not help before will not help now.
    let Some(ago) = ctx.run_history.last_ineffective_run_age(view.cluster, node, playbook, ctx.now) else {
        return Ok(());
    };
    let reason = reason!(
        "{playbook} did not fix the problem on {node} {ago} ago, and the cause of the crash is unknown. Check the \
         API server log",
        playbook,
        node,
        ago
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(view.now + INEFFECTIVE_RUN_BACKOFF.saturating_sub(ago)))
}

/// An API server that cannot use etcd fails again, however it is started, unless only its connection is stale.
fn check_etcd_access(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    if !repairs_apiserver_fault(ctx) || repairs_stale_etcd_connection(ctx) {
        return Ok(());
    }
    match ctx.view.observations.etcd_access_failures.last_failure_age(node, ctx.view.now) {
        Some(ago) => CHECK.fail_with_blocker(
            reason!(
                "the API server on {node} could not connect to etcd {ago} ago, although etcd was healthy. This repair \
                 would not help. Check the API server's etcd client certificate and port 2379",
                node,
                ago
            ),
            UnblockCondition::ClusterStateChange,
        ),
        None => Ok(()),
    }
}

/// An API server that cannot write exits during startup, so a running one would not come back.
fn check_etcd_writable(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    if !repairs_apiserver_fault(ctx) {
        return Ok(());
    }
    let alarms = [("NOSPACE", &no_space::RULE), ("CORRUPT", &corrupt::RULE)];
    let raised = alarms.into_iter().find(|(alarm, _)| ctx.view.describe_etcd_alarm(alarm).is_some());
    let Some((alarm, rule)) = raised else { return Ok(()) };
    let reason = reason!("etcd is rejecting writes ({alarm} alarm), so no API server can start", alarm);
    CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(rule.name))
}

/// Without a quorum, Proxmox still resumes and resets a VM.
fn needs_hypervisor_quorum(ctx: &SafetyCheckContext<'_>) -> bool {
    matches!(
        ctx.playbook.mutating_step(),
        Some(Action::OperateVm { operation: VmOperation::Start | VmOperation::RaiseCpuWeight, .. })
    )
}

fn check_hypervisor_quorum(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    if needs_hypervisor_quorum(ctx)
        && ctx
            .view
            .node_probe_data::<HypervisorHost>(ctx.target_node)
            .is_ok_and(|host| host.proxmox_cluster_lacks_quorum)
    {
        let reason = reason!(
            "the Proxmox cluster has no quorum and would reject this request. Run `pvecm status` on a Proxmox host"
        );
        return CHECK
            .fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(hypervisor_quorum_lost::RULE.name));
    }
    Ok(())
}

fn check_etcd_started(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    // If the member's data is erased anyway, interrupting its start loses nothing.
    let stops_etcd = ctx.playbook_disruption().stops_etcd && !ctx.playbook.erases_machine();
    if (stops_etcd || repairs_apiserver_fault(ctx)) && voter_state::is_etcd_starting_on_live_node(&ctx.view, node) {
        let reason =
            reason!("etcd on {node} is still starting or waiting for a leader. This repair would not help", node);
        return CHECK.fail_with_blocker(
            reason,
            UnblockCondition::WhenFindingResolves(member_unresponsive_since_start::RULE.name),
        );
    }
    Ok(())
}

fn check_logs_readable(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    if !matches!(ctx.playbook.mutating_step(), Some(Action::RebootNode { .. } | Action::ReplaceEtcdMember { .. })) {
        return Ok(());
    }
    let view = &ctx.view;
    let node = ctx.target_node;
    let is_unreadable = |kind: &ProbeKind| {
        view.settings.enabled_probes.contains(kind) && view.lookup_node_probe(node, *kind).probe_data().is_none()
    };
    let Some(kind) = required_probes(ctx).into_iter().map(|(_, kind)| kind).find(is_unreadable) else { return Ok(()) };
    let reason = reason!(
        "a log on {node} is unreadable ({why}), so a reboot may not be safe",
        node,
        why = view.missing_data_reason(node, kind)
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::ProbeReturnsResult(kind))
}

fn check_disks(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    // Every member writes a change to etcd's data to its disk.
    let affects_all_nodes =
        ctx.playbook.steps.iter().any(|step| step.risk_level() == ActionRiskLevel::ModifiesEtcdData);
    if !affects_all_nodes && !ctx.playbook.steps.iter().any(causes_disk_io) {
        return Ok(());
    }
    for node in ctx.view.nodes() {
        if affects_all_nodes || node == ctx.target_node {
            check_node_disks(ctx, node)?;
        }
    }
    Ok(())
}

fn check_node_disks(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> Result<(), Blocker> {
    let Some((error, ago)) = ctx.view.disk_error(node) else { return check_forwarded_disk_errors(ctx, node) };
    let unblock_condition = if error.is_persistent {
        UnblockCondition::OperatorIntervention
    } else {
        UnblockCondition::AtTime(ctx.view.now + (DISK_ERROR_TTL - ago))
    };
    if error.is_persistent && crate::diagnosis::machine::disk_failing::has_only_filesystem_errors(&ctx.view, node) {
        let reason = reason!(
            "the filesystem on {device} has failed, so {node} needs a manual reboot",
            device = error.device,
            node
        );
        return CHECK.fail_with_blocker(reason, unblock_condition);
    }
    let hint = if error.is_persistent { ". Repair the disk, then reboot the node manually" } else { "" };
    let reason = reason!(
        "disk {device} on {node} had errors {ago} ago ({line}){way_out}",
        device = error.device,
        node,
        ago,
        line = error.log_line,
        way_out = hint
    );
    CHECK.fail_with_blocker(reason, unblock_condition)
}

/// Log lines that nodes forward to defib are unauthenticated, so they block for at most an hour and never block an
/// operator's command.
fn check_forwarded_disk_errors(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> Result<(), Blocker> {
    let reported = ctx
        .view
        .with_unauthenticated_kernel_log(node, |view| view.disk_error(node).map(|(error, ago)| (error.clone(), ago)));
    let Some((error, ago)) = reported else { return Ok(()) };
    if ago >= DISK_ERROR_TTL || ctx.operator_request.is_some() {
        return Ok(());
    }
    let reason = reason!(
        "a forwarded log line reported errors on disk {device} on {node} {ago} ago ({line})",
        device = error.device,
        node,
        ago,
        line = error.log_line
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(ctx.view.now + (DISK_ERROR_TTL - ago)))
}

/// Restarting the VIP manager does not help while another machine responds at the VIP. The exception is a node that
/// itself reports holding the address, because it can release it.
fn check_no_vip_conflict(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let is_holder = ctx.view.sole_self_reported_vip_holder() == Some(ctx.target_node);
    if ctx.playbook.trigger.rule.layer() != StackLayer::Vip || is_holder {
        return Ok(());
    }
    match ctx.view.unexpected_vip_server() {
        Some(UnexpectedVipServer { is_cluster_node, description }) => {
            let is_held_by_node = !ctx.view.endpoint_is_load_balancer()
                && matches!(ctx.view.lookup_vip_probe().failure(), Some(ProbeFailure::ConnectionRefused));
            let hint = match (is_cluster_node, is_held_by_node) {
                (true, true) => " until the VIP moves",
                (true, false) => "",
                (false, _) => ". Find out which host is using the VIP",
            };
            CHECK.fail_with_blocker(
                reason!("{is}. This repair would not help{way_out}", is = description, way_out = hint),
                ctx.unblock_condition_for_probe(ProbeKind::Vip),
            )
        }
        None => Ok(()),
    }
}
