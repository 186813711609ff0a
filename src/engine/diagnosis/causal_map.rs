//! The causal map: the components of a control plane, their dependencies, and their failure modes.
//!
//! A rule names its [`Component`] and its [`FailureMode`]. [`causal_link`] derives from them which finding can explain
//! which. The `incident` module decides whether it does on a given node at a given time. The map is used only to report
//! causes, never to decide whether a repair is safe.

use std::sync::LazyLock;
use std::time::Duration;

use super::{DiagnosisRule, RuleTag, apiserver, defib_self, etcd, host, jobs, machine, vip, workers};
use crate::finding::{CausalLinkModifiers, Severity, StackLayer};

/// One component's entry in the causal map.
#[derive(Debug)]
pub struct ComponentSpec {
    pub component: Component,
    /// The display name.
    pub name: &'static str,
    /// The layer under which the component is displayed.
    pub layer: StackLayer,
    /// The nodes on which a fault must be to explain a cluster-wide finding of this component.
    pub cluster_impact_scope: ClusterImpactScope,
    pub dependencies: &'static [(DependencyKind, &'static [Component])],
}

/// How a component depends on another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyKind {
    /// The component stops without the dependency, and so do its transitive dependents.
    Transitive,
    /// A fault in the dependency may stop the component, but implies nothing about the component's dependents.
    Direct,
    /// Needed only to start and keep running: a fault in the dependency explains an exit, and nothing else.
    NeededToKeepRunning,
}

/// The nodes on which a fault must be to affect the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterImpactScope {
    AnyNode,
    /// More than half of the nodes.
    Majority,
    /// The node that last held the VIP.
    VipHolder,
}

macro_rules! components {
    ($($component:ident $name:literal, $layer:ident, $scope:ident $(, $kind:ident [$($dependency:ident),+])*;)+) => {
        /// What a finding is about: a process, a resource, or a property such as etcd quorum. Ordered from the lowest
        /// layer up, so that among otherwise equal findings the smallest is the root cause.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Component {
            $(#[doc = $name] $component,)+
        }

        /// Every component, in the order of [`Component`].
        pub static COMPONENTS: &[ComponentSpec] = &[$(ComponentSpec {
            component: Component::$component,
            name: $name,
            layer: StackLayer::$layer,
            cluster_impact_scope: ClusterImpactScope::$scope,
            dependencies: &[$((DependencyKind::$kind, &[$(Component::$dependency),+])),*],
        }),+];
    };
}

// Each entry: variant, display name, `StackLayer`, `ClusterImpactScope`, then the dependencies by `DependencyKind`.
components! {
    DefibNetwork "defib's network", Defib, AnyNode;
    DefibSetup "defib's host and files", Defib, AnyNode;
    Host "the host", Host, AnyNode;
    ProxmoxCluster "the Proxmox cluster", Host, AnyNode;
    HostLoad "the host load", Host, AnyNode;
    HostTask "the host tasks", Host, AnyNode;
    VmBalloon "VM memory ballooning", Host, AnyNode, Direct [HostLoad];
    Vm "the VM", Host, AnyNode, Direct [Host, HostLoad, HostTask], NeededToKeepRunning [ProxmoxCluster];
    VmNetwork "the VM network", Host, AnyNode;
    Cpu "CPU time", Machine, AnyNode;
    Memory "memory", Machine, AnyNode, Direct [VmBalloon];
    Disk "the disks", Machine, AnyNode;
    Kernel "the kernel", Machine, AnyNode, Direct [HostTask, Cpu, Memory, Disk];
    Network "the network", Machine, AnyNode;
    Clock "the clock", Machine, AnyNode;
    Machine "the node", Machine, AnyNode, Transitive [Vm, VmNetwork],
        Direct [Host, HostTask, Cpu, Memory, Disk, Kernel, Network];
    TalosApi "the Talos API", Machine, AnyNode, Transitive [Machine], Direct [Cpu, Memory, Disk, Kernel, Network];
    Ssh "SSH access", Machine, AnyNode, Transitive [Machine], Direct [Cpu, Memory, Disk, Kernel, Network];
    ContainerRuntime "the container runtime", Machine, AnyNode, Transitive [Machine],
        Direct [Cpu, Memory, Disk, Kernel];
    Kubelet "the kubelet", Machine, AnyNode, Transitive [Machine, ContainerRuntime], Direct [Cpu, Memory, Disk, Kernel];
    Haproxy "HAProxy", Machine, AnyNode, Transitive [Machine], Direct [Memory];
    Keepalived "keepalived", Machine, AnyNode, Transitive [Machine], Direct [Memory];
    EtcdMemory "etcd memory usage", Etcd, AnyNode, Direct [Memory];
    EtcdWal "etcd disk writes", Etcd, AnyNode, Direct [HostTask, Cpu, Memory, Disk, Kernel];
    EtcdCerts "the etcd certificates", Etcd, AnyNode;
    EtcdMember "the etcd member", Etcd, AnyNode, Transitive [Machine, EtcdCerts],
        Direct [HostTask, Cpu, Memory, Disk, Kernel, Network, Clock, EtcdWal],
        NeededToKeepRunning [ContainerRuntime, EtcdMemory];
    EtcdPeers "the etcd member list", Etcd, AnyNode;
    EtcdData "the etcd database", Etcd, AnyNode;
    EtcdQuorum "etcd quorum", Etcd, AnyNode, Transitive [Machine, EtcdData, EtcdMember],
        Direct [HostTask, Cpu, Network, EtcdWal, EtcdPeers];
    EtcdMembership "etcd membership", Etcd, AnyNode, Transitive [EtcdMember, EtcdQuorum], Direct [Cpu, Disk, EtcdPeers];
    EtcdRedundancy "etcd failure tolerance", Etcd, AnyNode, Transitive [EtcdMembership], Direct [EtcdPeers];
    ApiserverEtcdAccess "API server connectivity to etcd", Apiserver, AnyNode,
        Direct [Cpu, EtcdWal, EtcdCerts, EtcdData, EtcdQuorum];
    ApiserverCerts "the API server certificates", Apiserver, AnyNode;
    ApiserverMemory "API server memory usage", Apiserver, AnyNode, Direct [Memory];
    Apiserver "the API server", Apiserver, AnyNode,
        Transitive [Machine, EtcdQuorum, EtcdMembership, ApiserverEtcdAccess, ApiserverCerts],
        Direct [Cpu, Memory, Disk, Kernel, Network, Clock, EtcdWal],
        NeededToKeepRunning [ContainerRuntime, Kubelet, ApiserverMemory];
    ApiserverRequests "API request handling", Apiserver, AnyNode, Transitive [EtcdQuorum, Apiserver],
        Direct [Cpu, Memory, Disk, Network, EtcdWal];
    ControllerManager "kube-controller-manager", Apiserver, Majority, Transitive [EtcdQuorum, Apiserver],
        Direct [Cpu, Memory, EtcdWal], NeededToKeepRunning [ContainerRuntime, Kubelet];
    Scheduler "kube-scheduler", Apiserver, Majority, Transitive [EtcdQuorum, Apiserver],
        Direct [Cpu, Memory, EtcdWal], NeededToKeepRunning [ContainerRuntime, Kubelet];
    NodeLeases "the node leases", Apiserver, Majority, Transitive [Kubelet, Apiserver], Direct [Vip];
    VipManager "the VIP manager", Vip, AnyNode, Transitive [Machine, EtcdQuorum, Apiserver], Direct [Cpu, Memory],
        NeededToKeepRunning [ContainerRuntime, Kubelet];
    Vip "the VIP", Vip, VipHolder, Transitive [Machine, EtcdQuorum, Apiserver],
        Direct [Cpu, Network, NodeLeases, VipManager];
}

/// The closure of the [`DependencyKind::Transitive`] dependencies, indexed by dependent, then by dependency.
static TRANSITIVE_DEPENDENCIES: LazyLock<Vec<Vec<bool>>> =
    LazyLock::new(|| COMPONENTS.iter().map(transitive_closure).collect());

/// Returns, for each component, whether `dependent` depends on it transitively.
fn transitive_closure(dependent: &ComponentSpec) -> Vec<bool> {
    let mut needed = vec![false; COMPONENTS.len()];
    let mut pending = vec![dependent.component];
    while let Some(component) = pending.pop() {
        let transitive = component.spec().dependencies.iter().filter(|(kind, _)| *kind == DependencyKind::Transitive);
        for &dependency in transitive.flat_map(|(_, components)| *components) {
            if !needed[dependency as usize] {
                needed[dependency as usize] = true;
                pending.push(dependency);
            }
        }
    }
    needed
}

impl Component {
    /// Returns this component's entry in the causal map.
    pub fn spec(self) -> &'static ComponentSpec {
        // The macro generates `COMPONENTS` and `Component` in the same order.
        &COMPONENTS[self as usize]
    }

    /// Returns how this component directly depends on the given one.
    fn dependency_on(self, dependency: Component) -> Option<DependencyKind> {
        self.spec().dependencies.iter().find(|(_, components)| components.contains(&dependency)).map(|(kind, _)| *kind)
    }
}

/// Classifies a finding for root cause analysis: what can explain it, and what it can explain. Most classes follow from
/// how the component fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    /// Expired, corrupt or removed: no other finding explains that. Stops dependents.
    AlwaysRootCause,
    /// Rejects requests or waits. Only a stopped dependency explains that. Stops dependents.
    Unavailable,
    /// The process has exited. A stopped or exhausted dependency explains that. From the API server up, so does a slow
    /// one, because Kubernetes kills slow pods. Stops dependents.
    Exited,
    /// Present but unresponsive. Any fault in a dependency explains that. Stops dependents.
    Unresponsive,
    /// Exhausted or reporting errors. Makes a fault of direct dependents likely.
    ResourceExhaustedOrFaulty,
    /// Too slow. Makes a fault of direct dependents likely.
    Slow,
    /// Explained by any fault in a dependency; explains nothing itself.
    SymptomOfOtherFault,
    /// Has neither a cause nor an effect.
    UnrelatedToOtherFindings,
}

impl FailureMode {
    pub fn stops_dependents(self) -> bool {
        matches!(
            self,
            FailureMode::AlwaysRootCause | FailureMode::Unavailable | FailureMode::Exited | FailureMode::Unresponsive
        )
    }
}

/// When a cause explains its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CausalLink {
    /// Regardless of which was observed first: an API server cannot be ready without etcd.
    RegardlessOfOrder,
    /// If the cause began first.
    IfCauseEarlier,
    /// If the cause began first, and is recent or severe. A long-standing weakness does not explain a new fault.
    IfCauseRecentOrSevere,
}

/// Overrides the link that the component dependencies would give.
#[derive(Debug)]
pub struct LinkOverride {
    /// The findings that are, or are not, the cause.
    pub causes: &'static [&'static DiagnosisRule],
    pub effects: &'static [&'static DiagnosisRule],
    /// The link to use instead; `None` if the causes explain none of the effects.
    pub replacement_link: Option<CausalLink>,
    /// The reason, in a sentence.
    pub rationale: &'static str,
}

pub static CAUSAL_LINK_OVERRIDES: &[LinkOverride] = &[
    LinkOverride {
        causes: &[&etcd::no_space::RULE],
        effects: &[&etcd::no_leader::RULE, &etcd::quorum_lost::RULE, &etcd::leader_flapping::RULE],
        replacement_link: None,
        rationale: "etcd still elects a leader and serves reads after it exceeds its space quota.",
    },
    LinkOverride {
        causes: &[&etcd::data_lost::RULE],
        effects: &[
            &etcd::member_removed::RULE,
            &etcd::member_down::RULE,
            &etcd::member_unresponsive_since_start::RULE,
            &etcd::member_partitioned::RULE,
            &etcd::membership_views_conflict::RULE,
            &etcd::split_brain::RULE,
        ],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "A member that has started a new cluster rejects the others, which may have the only good data.",
    },
    LinkOverride {
        causes: &[&etcd::learner_stuck::RULE],
        effects: &[&etcd::member_down::RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "A stale learner in the member list prevents its node from rejoining.",
    },
    LinkOverride {
        causes: &[&etcd::member_down::RULE],
        effects: &[&etcd::learner_stuck::RULE],
        replacement_link: None,
        rationale: "A learner that exited for any other reason is not reported as stuck.",
    },
    LinkOverride {
        causes: &[&etcd::slow_disk::RULE],
        effects: &[&etcd::leader_flapping::RULE],
        replacement_link: Some(CausalLink::IfCauseEarlier),
        rationale: "Leader elections accumulate slowly, so the finding opens long after the disk became slow.",
    },
    LinkOverride {
        causes: &[&machine::container_runtime_unhealthy::RULE],
        effects: &[&apiserver::hung::RULE],
        replacement_link: Some(CausalLink::IfCauseEarlier),
        rationale: "A pod blocks on its full log pipe if the runtime stops reading it (containerd issue 9342).",
    },
    LinkOverride {
        causes: &[&etcd::near_quota::RULE],
        effects: &[&etcd::slow_disk::RULE],
        replacement_link: Some(CausalLink::IfCauseEarlier),
        rationale: "A very large database slows down backend commits even when WAL fsync is fast.",
    },
    LinkOverride {
        causes: &[&apiserver::slow::RULE],
        effects: &[&apiserver::not_ready::RULE],
        replacement_link: None,
        rationale: "An API server that is not ready reports the failing check, which is closer to the root cause.",
    },
    LinkOverride {
        causes: &[&machine::memory_short::RULE],
        effects: &[&etcd::oom_killed::RULE, &apiserver::oom_killed::RULE],
        replacement_link: Some(CausalLink::IfCauseEarlier),
        rationale: "An OOM kill shows that the memory shortage matters, however long ago the shortage began.",
    },
    LinkOverride {
        causes: &[&apiserver::oom_killed::RULE],
        effects: &[&apiserver::not_ready::RULE, &apiserver::hung::RULE],
        replacement_link: Some(CausalLink::IfCauseRecentOrSevere),
        rationale: "An OOM-killed API server restarts, and startup is slow on a node that is low on memory.",
    },
    LinkOverride {
        causes: &[&apiserver::request_handling::ADMISSION_RULE],
        effects: &[
            &machine::node_not_ready::RULE,
            &apiserver::node_leases_stopped::RULE,
            &apiserver::controller_manager_crash_looping::RULE,
            &apiserver::controller_manager_down::RULE,
            &apiserver::scheduler_crash_looping::RULE,
            &apiserver::scheduler_down::RULE,
            &jobs::RECONCILE_RULE,
            &jobs::SCHEDULE_RULE,
        ],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "A webhook that covers leases keeps the kubelets and the controllers from renewing theirs.",
    },
    LinkOverride {
        causes: &[&machine::consistency::INVALID_CERTIFICATE_RULE],
        effects: &[&jobs::connections::APISERVER_RULE, &jobs::connections::ETCD_RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "These servers load a new certificate without a restart.",
    },
    LinkOverride {
        causes: &[&jobs::denied_requests::CONTROLLER_MANAGER_RULE],
        effects: &[&jobs::RECONCILE_RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "An idle controller manager is first denied when the test gives it work.",
    },
    LinkOverride {
        causes: &[&jobs::denied_requests::SCHEDULER_RULE],
        effects: &[&jobs::SCHEDULE_RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "An idle scheduler is first denied when the test gives it a pod.",
    },
    LinkOverride {
        causes: &[&jobs::TOKENS_RULE],
        effects: &[&jobs::denied_requests::CONTROLLER_MANAGER_RULE, &jobs::RECONCILE_RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "Each controller uses a service account token of its own.",
    },
    LinkOverride {
        causes: &[&jobs::TOKENS_RULE],
        effects: &[&jobs::WRITES_RULE, &jobs::APIS_RULE],
        replacement_link: None,
        rationale: "defib writes and reads with its certificate.",
    },
    LinkOverride {
        causes: &[&etcd::slow_disk::RULE, &etcd::cpu_or_disk_starved::RULE],
        effects: &[&vip::lost::RULE, &vip::flapping::RULE],
        replacement_link: Some(CausalLink::IfCauseRecentOrSevere),
        rationale: "kube-vip and Talos give up the VIP if etcd does not commit their renewal in time.",
    },
    LinkOverride {
        causes: &[&vip::multiple_holders::RULE],
        effects: &[&vip::multiple_holders::ADDRESS_RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "Both report the same fault, and clients notice the first.",
    },
    LinkOverride {
        causes: &[&host::vm_under_maintenance::RULE],
        effects: &[&host::vm_paused::RULE],
        replacement_link: Some(CausalLink::IfCauseEarlier),
        rationale: "A backup or migration pauses the VM intentionally.",
    },
    LinkOverride {
        causes: &[&machine::clock_source_unstable::RULE],
        effects: &[&machine::clock_skewed::RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "An unstable clock source affects only the system time.",
    },
    LinkOverride {
        causes: &[&machine::unreachable::RULE, &machine::frozen::RULE],
        effects: &[&apiserver::all_failed_after_node_loss::RULE],
        replacement_link: Some(CausalLink::IfCauseEarlier),
        rationale: "An API server should not depend on another node. This finding shows that the API servers do.",
    },
    LinkOverride {
        causes: &[&machine::being_removed::RULE],
        effects: &[&etcd::member_removed::RULE, &host::vm_stopped::RULE, &host::vm_destroyed::RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "When Cluster API deletes a Machine, it removes the etcd member and then stops and destroys the VM.",
    },
    LinkOverride {
        causes: &[&machine::talos_maintenance_mode::RULE],
        effects: &[&defib_self::server_certificate_untrusted::RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "A Talos node without a machine configuration generates its own CA.",
    },
    LinkOverride {
        causes: &[
            &machine::haproxy_or_keepalived_down::HAPROXY_RULE,
            &machine::haproxy_or_keepalived_down::KEEPALIVED_RULE,
        ],
        effects: &[&vip::load_balancer_down::RULE, &vip::lost::RULE, &vip::cannot_fail_over::RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "On a control plane node, HAProxy and keepalived provide the control plane endpoint.",
    },
    LinkOverride {
        causes: &[&host::vm_destroyed::RULE],
        effects: &[&defib_self::hypervisor_unusable::RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "defib cannot find a VM that was destroyed.",
    },
    LinkOverride {
        causes: &[&workers::vm_exited_unexpectedly::RULE, &workers::cpu_starved::RULE, &workers::memory_short::RULE],
        effects: &[&workers::many_not_reporting::RULE, &workers::flapping::RULE],
        replacement_link: Some(CausalLink::RegardlessOfOrder),
        rationale: "defib probes a worker only after losing it. A worker failure says nothing about the control plane.",
    },
];

/// Returns the condition under which `cause` explains `effect`, or `None` if it never does.
pub fn causal_link(cause: &DiagnosisRule, effect: &DiagnosisRule) -> Option<CausalLink> {
    let contains =
        |rules: &[&DiagnosisRule], rule: &DiagnosisRule| rules.iter().any(|candidate| std::ptr::eq(*candidate, rule));
    if let Some(entry) =
        CAUSAL_LINK_OVERRIDES.iter().find(|entry| contains(entry.causes, cause) && contains(entry.effects, effect))
    {
        return entry.replacement_link;
    }
    if effect.failure_mode == FailureMode::UnrelatedToOtherFindings
        || effect.severity == Severity::Advice
        || std::ptr::eq(cause, effect)
    {
        return None;
    }
    // While defib is cut off, it cannot observe the end of any open finding.
    if cause.component == Component::DefibNetwork {
        return Some(CausalLink::RegardlessOfOrder);
    }
    // The server still works for its clients, or the fault is only on defib's path to it.
    if cause.has_tag(RuleTag::LastResort) && !effect.has_tag(RuleTag::LastResort) {
        return None;
    }
    // Within one component, a rule can explain only those after it in `ALL_RULES`.
    let cause_is_first = || {
        super::ALL_RULES
            .iter()
            .find(|candidate| contains(&[cause, effect], candidate))
            .is_some_and(|first| first.name == cause.name)
    };
    let is_direct_dependency = match effect.component.dependency_on(cause.component) {
        Some(DependencyKind::NeededToKeepRunning) => effect.failure_mode == FailureMode::Exited,
        Some(DependencyKind::Transitive | DependencyKind::Direct) => true,
        None => cause.component == effect.component && cause_is_first(),
    };
    if effect.failure_mode == FailureMode::AlwaysRootCause {
        return None;
    }
    if cause.failure_mode.stops_dependents() {
        let depends =
            is_direct_dependency || TRANSITIVE_DEPENDENCIES[effect.component as usize][cause.component as usize];
        return if depends { Some(CausalLink::RegardlessOfOrder) } else { None };
    }
    let makes_effect_likely = match (cause.failure_mode, effect.failure_mode) {
        (_, FailureMode::Unavailable) => false,
        (FailureMode::Slow, FailureMode::Exited) => effect.layer() >= StackLayer::Apiserver,
        (FailureMode::ResourceExhaustedOrFaulty | FailureMode::Slow, _) => true,
        _ => false,
    };
    if is_direct_dependency && makes_effect_likely { Some(CausalLink::IfCauseRecentOrSevere) } else { None }
}

/// What decides the links of an open finding.
#[derive(Clone, Copy)]
pub(crate) struct LinkFacts {
    pub(crate) rule: &'static DiagnosisRule,
    pub(crate) modifiers: CausalLinkModifiers,
    /// The component no longer reports its state.
    pub(crate) is_stale: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum ObservedLink {
    Mapped(CausalLink),
    /// If the cause began first, or at most this much later.
    WithinLag(Duration),
}

/// After a reboot, defib sees a node's closed ports up to this long before SSH reconnects and shows the failed service.
const SSH_RECONNECT_LAG: Duration = Duration::from_secs(30);

/// Like [`causal_link`], with the links that only the evidence can establish.
pub(crate) fn observed_link(cause: LinkFacts, effect: LinkFacts) -> Option<ObservedLink> {
    let is_exit = effect.rule.failure_mode == FailureMode::Exited;
    let is_etcd = effect.rule.component == Component::EtcdMember;
    // An alarm is stored in the database, so it outlasts the last member that could report it.
    let is_last_alarm = cause.is_stale
        && (cause.rule.component, cause.rule.failure_mode) == (Component::EtcdData, FailureMode::AlwaysRootCause);
    if is_last_alarm && is_exit && (is_etcd || effect.modifiers.prevents_etcd_start) {
        Some(ObservedLink::WithinLag(Duration::ZERO))
    } else if cause.modifiers.prevents_etcd_start && is_etcd && is_exit {
        Some(ObservedLink::WithinLag(SSH_RECONNECT_LAG))
    } else if cause.modifiers.can_hang_etcd && is_etcd && effect.rule.failure_mode == FailureMode::Unresponsive {
        Some(ObservedLink::Mapped(CausalLink::IfCauseEarlier))
    } else {
        causal_link(cause.rule, effect.rule).map(ObservedLink::Mapped)
    }
}

/// Returns the rules that can explain `effect`, from the lowest layer up.
pub fn possible_causes(effect: &DiagnosisRule) -> impl Iterator<Item = (&'static DiagnosisRule, CausalLink)> {
    super::ALL_RULES.iter().filter_map(move |cause| Some((*cause, causal_link(cause, effect)?)))
}

/// Whether `cause` can lead to `effect`, directly or through other findings.
pub(crate) fn can_cause(cause: &DiagnosisRule, effect: &'static DiagnosisRule) -> bool {
    let mut reached = vec![effect];
    let mut next = 0;
    while let Some(current) = reached.get(next).copied() {
        if causal_link(cause, current).is_some() {
            return true;
        }
        for (rule, _) in possible_causes(current) {
            if reached.iter().all(|known| known.name != rule.name) {
                reached.push(rule);
            }
        }
        next += 1;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::ALL_RULES;

    #[test]
    fn components_depend_only_on_lower_ones_and_each_has_a_rule() {
        for spec in COMPONENTS {
            let higher = spec
                .dependencies
                .iter()
                .flat_map(|(_, components)| *components)
                .filter(|dependency| **dependency >= spec.component);
            // The only cycle: kubelets renew their leases through the VIP, and kube-vip writes to the API as they do.
            // Whichever failed first is the cause.
            let allowed: &[&Component] = if spec.component == Component::NodeLeases { &[&Component::Vip] } else { &[] };
            assert_eq!(Vec::from_iter(higher), allowed, "{}", spec.name);
            assert!(ALL_RULES.iter().any(|rule| rule.component == spec.component), "{}", spec.name);
        }
        assert!(COMPONENTS.is_sorted_by_key(|spec| spec.layer));
    }

    #[test]
    fn advice_is_standalone_and_degradations_stop_dependents() {
        for rule in ALL_RULES {
            assert!(
                rule.severity != Severity::Advice || rule.failure_mode == FailureMode::UnrelatedToOtherFindings,
                "{}",
                rule.name
            );
            assert!(!rule.severity.is_outage_or_degraded() || rule.failure_mode.stops_dependents(), "{}", rule.name);
        }
    }

    #[test]
    fn shortages_affect_direct_dependents_and_outages_affect_all_dependents() {
        let link = |cause, effect| {
            causal_link(super::super::find_rule(cause).unwrap(), super::super::find_rule(effect).unwrap())
        };
        assert_eq!(link("machine-memory-short", "apiserver-down"), Some(CausalLink::IfCauseRecentOrSevere));
        assert_eq!(link("machine-memory-short", "vip-lost"), None);
        assert_eq!(link("etcd-member-down", "vip-lost"), Some(CausalLink::RegardlessOfOrder));
        assert_eq!(link("etcd-slow-disk", "etcd-member-down"), None);
        assert_eq!(link("kubelet-down", "apiserver-down"), Some(CausalLink::RegardlessOfOrder));
        assert_eq!(link("kubelet-down", "apiserver-hung"), None);
        assert_eq!(
            link("host-unreachable", "apiserver-down"),
            None,
            "`apiserver-down` means that the node is reachable"
        );
        assert_eq!(link("machine-unreachable", "etcd-corrupt"), None);
    }
}
