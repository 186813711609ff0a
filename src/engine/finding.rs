//! The types that make up a finding: a named condition, its node or cluster, and its evidence.
//!
//! `debounce` decides when a finding opens and closes; `incident` and `safety_check` decide what follows from it.
//!
//! The *causal map* says which findings can *explain* (be the cause of) which others. A *warning* is a finding with
//! [`Severity::Risk`].

pub mod threshold;

use std::fmt;
use std::time::Duration;

use crate::observation::{NodeName, ProbeKind};
use crate::reason::UnknownVerdictReason;
use crate::time::{MonotonicTime, UnixMs};

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// Reads, writes or reconciliation fail for everyone. Opens an incident.
    Outage,
    /// One node has lost a function, while the others still serve. Opens an incident.
    Degraded(NodeImpact),
    /// Little or nothing is lost yet. A warning that may explain an outage.
    Risk,
    /// A possible improvement. Shown last, and explains nothing.
    Advice,
}

impl Severity {
    /// The public name.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Outage => "outage",
            Severity::Degraded(_) => "degraded",
            Severity::Risk => "risk",
            Severity::Advice => "advice",
        }
    }

    /// Whether something is already lost, not only at risk.
    pub fn is_outage_or_degraded(self) -> bool {
        matches!(self, Severity::Outage | Severity::Degraded(_))
    }
}

/// What one node no longer provides to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeImpact {
    /// Its API server. If all nodes lose it, that is an outage.
    LosesApiServer,
    /// One of its API server's functions. The server is ready, but fails some requests.
    FailsSomeRequests,
    /// Redundancy: the cluster survives fewer further failures. Users notice nothing.
    ReducesRedundancy,
}

/// The layer of a finding, from the lowest to the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StackLayer {
    /// defib itself.
    Defib,
    /// The machine's hypervisor host. Evaluated only if a hypervisor is configured.
    Host,
    /// The node's operating system, kubelet and container runtime.
    Machine,
    Etcd,
    Apiserver,
    /// The control plane endpoint: a virtual IP or a load balancer.
    Vip,
}

impl StackLayer {
    /// Every layer that `check` shows as a row, in order.
    pub const DISPLAYED_LAYERS: [StackLayer; 4] =
        [StackLayer::Machine, StackLayer::Etcd, StackLayer::Apiserver, StackLayer::Vip];

    /// Returns the probe that shows whether the layer works. Without it the layer is not monitored. Other probes may be
    /// missing from a healthy layer: on kubeadm nothing reports containers, and a ready API server works.
    pub fn layer_health_probe(self) -> ProbeKind {
        match self {
            StackLayer::Defib => ProbeKind::Credentials,
            StackLayer::Host => ProbeKind::HypervisorVm,
            StackLayer::Machine => ProbeKind::NodeServices,
            StackLayer::Etcd => ProbeKind::EtcdStatus,
            StackLayer::Apiserver => ProbeKind::Apiserver,
            StackLayer::Vip => ProbeKind::Vip,
        }
    }

    /// The name in JSON output, where defib itself is `observer`.
    pub fn name(self) -> &'static str {
        match self {
            StackLayer::Defib => "observer",
            StackLayer::Host => "host",
            StackLayer::Machine => "machine",
            StackLayer::Etcd => "etcd",
            StackLayer::Apiserver => "apiserver",
            StackLayer::Vip => "vip",
        }
    }

    /// Returns the label of the layer's row in a table.
    pub fn label(self) -> &'static str {
        match self {
            StackLayer::Host => "hypervisor",
            StackLayer::Machine => "node",
            _ => self.name(),
        }
    }
}

/// Whether a rule is evaluated once for the cluster, or once for every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleScope {
    Cluster,
    Node,
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingSubject {
    /// The cluster as a whole.
    Cluster,
    /// One node of the cluster.
    Node(NodeName),
}

impl FindingSubject {
    /// The node's name, if the finding is about a node.
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            FindingSubject::Cluster => None,
            FindingSubject::Node(node) => Some(node),
        }
    }
}

impl fmt::Display for FindingSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FindingSubject::Cluster => f.write_str("cluster"),
            FindingSubject::Node(node) => f.write_str(node),
        }
    }
}

/// Identifies a finding, such as `apiserver-down` on `cp1`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FindingKey {
    pub rule_name: &'static str,
    pub subject: FindingSubject,
}

impl FindingKey {
    /// Whether both are the same fault, on any node.
    pub fn has_same_rule(&self, other: &FindingKey) -> bool {
        self.rule_name == other.rule_name
    }
}

impl fmt::Display for FindingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            FindingSubject::Cluster => f.write_str(self.rule_name),
            FindingSubject::Node(node) => write!(f, "{} {node}", self.rule_name),
        }
    }
}

/// The result of a rule for one subject at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleVerdict {
    /// The condition is present.
    Raised(Evidence),
    ConditionAbsent,
    /// The condition is unknown, and why.
    Unknown(UnknownVerdictReason),
}

/// What shows that a condition is present.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// A short description, with values and units.
    pub text: String,
    /// How long ago the condition began, if the evidence tells. Otherwise it began when defib first observed it.
    pub onset_age: Duration,
    /// How long ago a warning was last severe, or last occurred; `None` if it is mild.
    pub time_since_last_severe: Option<Duration>,
    /// Adjustments to the finding's links in the causal map.
    pub causal_link_modifiers: CausalLinkModifiers,
    /// The condition may still be normal, so the finding does not open yet. Safety checks see it as pending.
    pub keeps_finding_pending: bool,
    /// For a risk with a deadline: little time or space is left.
    pub is_deadline_near: bool,
    /// For a condition that consists of repeated events: their times. The finding recovers when they have stopped.
    pub event_times: Vec<MonotonicTime>,
    /// How long the condition has lasted by the cluster's own records. Counts only if defib never saw it absent.
    pub recorded_duration: Duration,
}

/// Where a finding stands, according to its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The condition is present, but has not lasted long enough for the finding to open.
    Pending,
    /// The finding is open, and its current episode began at this time.
    Present(UnixMs),
    /// The condition is absent at the moment, but keeps returning.
    Intermittent,
    /// The finding is open only for lack of newer data. It was last observed at this time.
    Stale(UnixMs),
    /// The condition kept returning, and last occurred at this time. The finding is closed, and only a note.
    Recovered(UnixMs),
}

/// How a finding's evidence narrows or widens its links in the causal map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CausalLinkModifiers {
    /// The finding is too minor to explain another.
    pub is_too_minor_to_be_cause: bool,
    /// The onset is estimated from a sampled average, so the condition may have begun this much earlier.
    pub onset_uncertainty: Duration,
    /// The evidence already states the cause, so an earlier warning is not taken to be the cause.
    pub evidence_names_own_cause: bool,
    /// The finding is a fault of the etcd leader, which handles every write, so it affects etcd's clients on all nodes.
    pub is_etcd_leader_fault: bool,
    /// The failed service starts etcd on this node, so it explains why etcd is not running.
    pub prevents_etcd_start: bool,
    /// The failed runtime reads etcd's log, so it explains an unresponsive etcd, which blocks when the pipe is full.
    pub can_hang_etcd: bool,
}

impl RuleVerdict {
    /// The condition is present, with this evidence.
    pub fn raised(text: String) -> RuleVerdict {
        RuleVerdict::Raised(Evidence { text, ..Evidence::default() })
    }

    /// The condition is present if there is a clause that describes it.
    pub fn raised_if_any(clauses: impl IntoIterator<Item = String>) -> RuleVerdict {
        const MAX_CLAUSES: usize = 3;
        let clauses = Vec::from_iter(clauses.into_iter().take(MAX_CLAUSES));
        if clauses.is_empty() { RuleVerdict::ConditionAbsent } else { RuleVerdict::raised(clauses.join("; ")) }
    }

    /// Sets how long ago the condition began.
    pub fn with_time_since_onset(self, age: Duration) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.onset_age = age)
    }

    /// Sets how long ago the condition last occurred, according to a log line. The onset is no later than that.
    pub fn with_last_occurrence_age(self, age: Duration) -> RuleVerdict {
        self.map_evidence(|evidence| {
            evidence.onset_age = evidence.onset_age.max(age);
            evidence.time_since_last_severe = Some(age);
        })
    }

    /// See [`Evidence::event_times`].
    pub fn with_event_times(self, times: impl IntoIterator<Item = MonotonicTime>) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.event_times = times.into_iter().collect())
    }

    /// See [`Evidence::recorded_duration`].
    pub fn with_recorded_duration(self, duration: Option<Duration>) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.recorded_duration = duration.unwrap_or_default())
    }

    /// See [`Evidence::is_deadline_near`].
    pub fn mark_deadline_near_if(self, condition: bool) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.is_deadline_near = condition)
    }

    /// See [`Evidence::keeps_finding_pending`].
    pub fn keep_pending_if(self, condition: bool) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.keeps_finding_pending = condition)
    }

    /// Marks a warning as severe: it explains new faults, however long it has lasted.
    pub fn mark_severe_if(self, condition: bool) -> RuleVerdict {
        if condition {
            self.map_evidence(|evidence| evidence.time_since_last_severe = Some(Duration::ZERO))
        } else {
            self
        }
    }

    /// See [`CausalLinkModifiers::is_too_minor_to_be_cause`].
    pub fn mark_not_a_cause_if(self, condition: bool) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.causal_link_modifiers.is_too_minor_to_be_cause = condition)
    }

    /// See [`CausalLinkModifiers::onset_uncertainty`].
    pub fn with_onset_uncertainty(self, uncertainty: Duration) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.causal_link_modifiers.onset_uncertainty = uncertainty)
    }

    /// See [`CausalLinkModifiers::evidence_names_own_cause`].
    pub fn mark_evidence_names_cause_if(self, condition: bool) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.causal_link_modifiers.evidence_names_own_cause = condition)
    }

    /// See [`CausalLinkModifiers::is_etcd_leader_fault`].
    pub fn mark_etcd_leader_fault_if(self, condition: bool) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.causal_link_modifiers.is_etcd_leader_fault = condition)
    }

    /// See [`CausalLinkModifiers::prevents_etcd_start`].
    pub fn mark_prevents_etcd_start_if(self, condition: bool) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.causal_link_modifiers.prevents_etcd_start = condition)
    }

    /// See [`CausalLinkModifiers::can_hang_etcd`].
    pub fn mark_can_hang_etcd_if(self, condition: bool) -> RuleVerdict {
        self.map_evidence(|evidence| evidence.causal_link_modifiers.can_hang_etcd = condition)
    }

    fn map_evidence(mut self, change: impl FnOnce(&mut Evidence)) -> RuleVerdict {
        if let RuleVerdict::Raised(evidence) = &mut self {
            change(evidence);
        }
        self
    }
}
