//! An API server or an etcd member to which defib cannot connect, although nothing shows that it is down.
//!
//! Either its established connections work and only new ones fail, or every probe of it fails in a way that no other
//! rule accounts for. Both would otherwise leave a cluster healthy that clients cannot use.

use crate::diagnosis::tls_endpoints::{self, TlsEndpoint};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{
    Job, JobMiss, NodeConsistency, NodeName, NodeProgram, ProbeFailure, ProbeKind, TimeoutStage, TlsFault,
};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

/// Longer than other rules take to tell what has happened to a server.
const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(10_000).close_after_ms(2_000);

pub(crate) static APISERVER_RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-connections-failing",
    description: "new connections to the API server have failed for 10s, and the node has no other failure",
    title: "new connections to the API server on {node} are failing",
    past_title: "new connections to the API server on {node} were failing",
    component: Component::Apiserver,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[
        RuleTag::FailsJob(Job::AcceptClients),
        RuleTag::LastResort,
        RuleTag::Label("cannot connect"),
        RuleTag::PluralTitle(
            "new connections to the API servers on {node} are failing",
            "new connections to the API servers on {node} were failing",
        ),
    ],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::ClientJobs],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| APISERVER.assess(view, node, was_open)),
};

pub(crate) static ETCD_RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-connections-failing",
    description: "new connections to the etcd member have failed for 10s, and the node has no other failure. \
                  Requires an `etcd` credential",
    title: "new connections to etcd on {node} are failing",
    past_title: "new connections to etcd on {node} were failing",
    component: Component::EtcdMember,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::FailsJob(Job::AcceptClients), RuleTag::LastResort, RuleTag::Label("cannot connect")],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::ClientJobs],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| ETCD.assess(view, node, was_open)),
};

struct Server {
    program: NodeProgram,
    endpoint: &'static TlsEndpoint,
    /// A probe that only a credential for this server enables. Without one, its port is optional.
    probe_with_credential: ProbeKind,
}

static APISERVER: Server = Server {
    program: NodeProgram::Apiserver,
    endpoint: &tls_endpoints::APISERVER,
    probe_with_credential: ProbeKind::Apiserver,
};
static ETCD: Server = Server {
    program: NodeProgram::Etcd,
    endpoint: &tls_endpoints::ETCD,
    probe_with_credential: ProbeKind::EtcdReadSerializable,
};

impl Server {
    fn assess(&self, view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
        let Some(failure) = self.failure(view, node, finding_was_open) else { return RuleVerdict::ConditionAbsent };
        let is_still_used = view.lookup_node_probe(node, self.endpoint.probe_kind).probe_data().is_some();
        let state = if is_still_used { "established connections work, but " } else { "" };
        let port = self.endpoint.port_suffix(view);
        let may_be_stopped = !is_still_used && *failure == ProbeFailure::ConnectionRefused;
        let suspect = if may_be_stopped {
            "Either the server does not listen there, or a firewall rejects them".to_owned()
        } else {
            self.describe_suspect(view, node, failure)
        };
        RuleVerdict::raised(format!("{state}new connections{port} fail ({failure}). {suspect}"))
    }

    fn failure<'a>(&self, view: &ClusterView<'a>, node: &NodeName, is_known: bool) -> Option<&'a ProbeFailure> {
        if !view.settings.enabled_probes.contains(&self.probe_with_credential) {
            return None;
        }
        let lookup = view.lookup_node_probe(node, self.endpoint.probe_kind);
        if self.endpoint.credential_rejection_message(view, node).is_some() {
            return None;
        }
        if let Some(failure) = lookup.failure() {
            return (is_known || !self.may_be_defibs_fault(view, node, failure)).then_some(failure);
        }
        let (mut results, _) = view.job_results(Job::AcceptClients)?;
        let miss = results.find(|result| result.program == self.program && result.node.as_ref() == Some(node))?.miss();
        miss.filter(|miss| miss.count >= JobMiss::FAILING_COUNT && lookup.probe_data().is_some())?.failure.as_ref()
    }

    /// Whether defib's own CA file, addresses or clock could explain the failure: see `trust-mismatch`.
    fn may_be_defibs_fault(&self, view: &ClusterView<'_>, node: &NodeName, failure: &ProbeFailure) -> bool {
        let ProbeFailure::Tls { fault, .. } = failure else { return false };
        let files = view.node_probe_data::<NodeConsistency>(node);
        let has_invalid_file = files.is_ok_and(|files| !files.invalid_certificates.is_empty());
        !self.endpoint.is_trusted_on_any_node(view) || *fault != TlsFault::Other && !has_invalid_file
    }

    /// Says whether the node or the path to it is more likely at fault.
    fn describe_suspect(&self, view: &ClusterView<'_>, node: &NodeName, failure: &ProbeFailure) -> String {
        let is_filtered = matches!(
            failure,
            ProbeFailure::Timeout(TimeoutStage::Connect) | ProbeFailure::Unreachable | ProbeFailure::ConnectionRefused
        );
        if !is_filtered {
            return format!("They reach the server, so the fault is probably on {node}");
        }
        let runs_server =
            |peer: &&NodeName| view.settings.topology.has_probe_target(Some(peer), self.endpoint.probe_kind);
        let mut peers = view.nodes().iter().filter(|peer| *peer != node).filter(runs_server).peekable();
        if peers.peek().is_none() {
            format!("The likely cause is a firewall, on {node} or on the path from defib")
        } else if peers.all(|peer| self.failure(view, peer, false).is_some()) {
            "No node accepts them, so a firewall on the path from defib is more likely than one on each node".to_owned()
        } else {
            format!("Other nodes accept them, so a firewall on {node} is more likely than one on the path from defib")
        }
    }
}
