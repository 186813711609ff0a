//! Whether a node works after a restart. A process reads most files only when it starts, so these faults stay hidden
//! until then.

use super::{CheckResult, unknown};
use crate::diagnosis::DiagnosisRule;
use crate::diagnosis::machine::{consistency, disk_full, swap_enabled};
use crate::finding::{FindingSubject, RuleVerdict};
use crate::interface::maintenance_gate::GateOutcome;
use crate::observation::{BootProblems, CertificateFile, NodeConsistency, NodeName, NodeServices, ProbeKind};
use crate::reason::{ReasonMessage, UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::version_traits::VersionTrait;

/// A clause for each problem that one source shows.
type Problems = Result<Vec<String>, UnknownVerdictReason>;

pub(super) fn evaluate_checks(view: &ClusterView<'_>, node: &NodeName) -> [(&'static str, CheckResult); 6] {
    let from_rule = |rule: &DiagnosisRule| {
        let finding_was_open = false;
        match rule.assess(view, &FindingSubject::Node(node.clone()), finding_was_open) {
            RuleVerdict::Raised(evidence) => Ok(vec![evidence.text]),
            RuleVerdict::ConditionAbsent => Ok(Vec::new()),
            RuleVerdict::Unknown(cause) => Err(cause),
        }
    };
    let from_boot = |select: fn(&BootProblems) -> Option<&Vec<String>>| {
        let boot = view.node_probe_data::<NodeConsistency>(node)?.boot_problems.as_ref();
        let reason = match boot {
            Some(_) => reason!("the container runtime did not list its images"),
            None => reason!("the node did not report this in time, or `defib node install` must update its script"),
        };
        boot.and_then(select).cloned().ok_or(UnknownVerdictReason::MissingData(ProbeKind::NodeConsistency, reason))
    };
    let is_talos = !view.uses_ssh() && view.settings.enabled_probes.contains(&ProbeKind::NodeConsistency);
    let over_ssh = |sources: &dyn Fn() -> Vec<Problems>, passed| {
        if is_talos { (GateOutcome::NotChecked, reason!("not read on Talos")) } else { combine(sources(), passed) }
    };
    let mut configuration = vec![from_rule(&consistency::NOT_APPLIED_RULE)];
    if !is_talos {
        configuration.extend([from_rule(&consistency::DIFFERS_RULE), from_boot(|boot| Some(&boot.configuration))]);
    }
    let configuration = match combine(configuration, reason!("the configuration on the node is what runs")) {
        // The reboot may be the one that applies them, so this is no reason to refuse it.
        (GateOutcome::Passed, _) if applies_etcd_settings_at_boot(view, node) => (
            GateOutcome::NotChecked,
            reason!("etcd's settings have changed since it started, and it may reject them at this boot"),
        ),
        result => result,
    };
    let swap = || vec![from_rule(&swap_enabled::RULE), from_boot(|boot| Some(&boot.swap))];
    let services = || vec![from_boot(|boot| Some(&boot.services))];
    let certificates = || vec![expired_certificates(view, node), from_rule(&consistency::INVALID_CERTIFICATE_RULE)];
    let images = || vec![from_boot(|boot| boot.images.as_ref())];
    let images_note = match from_boot(|boot| Some(&boot.always_pulled_images)) {
        Ok(images) if !images.is_empty() => reason!(
            "the images of the static pods are on the node, but the pull policy of {images} needs its registry at boot",
            images = images.join(", ")
        ),
        _ => reason!("the images of the static pods are on the node"),
    };
    [
        ("swap", over_ssh(&swap, reason!("no swap that the kubelet rejects"))),
        ("services", over_ssh(&services, reason!("the running services start at boot"))),
        ("configuration", configuration),
        ("certificates", over_ssh(&certificates, reason!("the certificate files are valid"))),
        ("images", over_ssh(&images, images_note)),
        ("disk", combine(vec![from_rule(&disk_full::RULE)], reason!("no disk is full"))),
    ]
}

fn applies_etcd_settings_at_boot(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let restarts_etcd = |services: &NodeServices| VersionTrait::RestartsEtcd.is_in(&services.os_version);
    view.node_probe_data::<NodeConsistency>(node).is_ok_and(|own| own.has_pending_etcd_settings)
        && !view.node_probe_data(node).is_ok_and(restarts_etcd)
}

/// A known problem outweighs a source that is unknown.
fn combine(sources: Vec<Problems>, passed: ReasonMessage) -> CheckResult {
    let problems = Vec::from_iter(sources.iter().flatten().flatten().map(String::as_str));
    if !problems.is_empty() {
        return (GateOutcome::Failed, reason!("{problems}", problems = problems.join("; ")));
    }
    sources.into_iter().find_map(Result::err).map_or((GateOutcome::Passed, passed), unknown)
}

fn expired_certificates(view: &ClusterView<'_>, node: &NodeName) -> Problems {
    let is_renewed_at_start = |file: &CertificateFile| file.belongs_to_k3s_or_rke2() && !file.is_cluster_ca();
    let files = view.node_probe_data::<Vec<CertificateFile>>(node)?.iter();
    let needed = files.filter(|file| !file.is_self_signed_by_kubelet() && !is_renewed_at_start(file));
    let expired = needed.filter(|file| file.not_after <= view.wall_clock_now);
    Ok(expired.map(|file| format!("{} has expired", file.path)).collect())
}
