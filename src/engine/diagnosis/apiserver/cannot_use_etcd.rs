//! An API server that cannot use an etcd that serves other clients. The fault lies between the two, not in etcd.
//!
//! If most API servers are affected, that is `no-apiserver-ready`.

use super::apiserver_failed_etcd_check;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::reason::UnknownVerdictReason;
use crate::state::apiserver_etcd_access_failures::MIN_ETCD_ACCESS_FAILURE_DURATION;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-cannot-use-etcd",
    description: "the API server has been failing its etcd readiness check for 30 s (or was until it exited), while \
                  etcd on the same node responds to defib",
    title: "the API server on {node} cannot use etcd",
    past_title: "the API server on {node} could not use etcd",
    component: Component::Apiserver,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::Label("etcd requests fail"),
        RuleTag::PluralTitle(
            "the API servers on {node} cannot use etcd",
            "the API servers on {node} could not use etcd",
        ),
    ],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::EtcdReadLinearizable],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let failed_etcd_check = apiserver_failed_etcd_check(view, node);
    if view.observations.etcd_access_failures.last_failure_age(node, view.now).is_some() {
        let evidence = if view.runs_etcd(node) {
            format!("the /readyz etcd check failed while defib could reach etcd on {node}")
        } else {
            "the /readyz etcd check failed while etcd served reads to defib".to_owned()
        };
        return RuleVerdict::raised(evidence).with_time_since_onset(MIN_ETCD_ACCESS_FAILURE_DURATION);
    }
    if failed_etcd_check && !view.settings.enabled_probes.contains(&ProbeKind::EtcdReadLinearizable) {
        return RuleVerdict::Unknown(UnknownVerdictReason::NotConfigured(ProbeKind::EtcdReadLinearizable));
    }
    // Without a credential, defib has never seen which checks failed.
    if !view.settings.enabled_probes.contains(&ProbeKind::Apiserver) {
        return RuleVerdict::Unknown(UnknownVerdictReason::NotConfigured(ProbeKind::Apiserver));
    }
    RuleVerdict::ConditionAbsent
}
