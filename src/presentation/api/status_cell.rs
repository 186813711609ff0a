//! The status grid of nodes and layers, shown in the terminal and on the web page.
//!
//! *Unknown is never healthy*: a cell is healthy only if its layer's probe succeeds, it has no finding, and none of its
//! outage conditions is unknown. Unknown risks are shown separately: most need another credential or a second probe.

use std::cmp::Reverse;
use std::fmt;

use defib_engine::diagnosis::{self, Component, FailureMode};
use defib_engine::finding::{NodeImpact, Severity, StackLayer};

use super::{
    CLUSTER_SCOPE, ClusterStateJson, ClusterStateSource, HealthLevel, OpenFindingJson, UnevaluatedFindingJson,
    UnknownReasonJson,
};

pub(super) const NOT_MONITORED: &str = "not monitored";
/// The label of a server that the node does not run.
const NOT_APPLICABLE: &str = "n/a";
/// [`NOT_MONITORED`] in older journals.
const LEGACY_NOT_MONITORED: &str = "not watched";

/// The state of one layer of one node or cluster, and the finding or the reason behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusCell {
    pub(crate) level: HealthLevel,
    /// The state as the journal stores it: `ok`, `cut-off`, `not monitored`. Views use [`Self::display_label`].
    pub(crate) label: String,
    /// The evidence, or why the state is unknown; empty for a healthy layer.
    pub text: String,
}

impl StatusCell {
    pub(super) fn new(level: HealthLevel, label: &str, text: &str) -> StatusCell {
        StatusCell { level, label: label.to_owned(), text: text.to_owned() }
    }

    /// Returns the label in an operator's terms. Only the first word can be a finding's name; the rest may name a node.
    pub(crate) fn display_label(&self) -> String {
        let (name, rest) = self.label.split_at(self.label.find(' ').unwrap_or(self.label.len()));
        let mut rules = diagnosis::ALL_RULES.iter().filter(|rule| short_name(rule.layer(), rule.name) == name);
        match rules.find_map(|rule| rule.label()) {
            Some(label) => format!("{label}{rest}"),
            None => name.replace('-', " ") + rest,
        }
    }

    /// Returns the status symbol. A layer that is absent or not monitored gets `-`.
    pub(crate) fn symbol(&self) -> &'static str {
        if self.label == NOT_MONITORED || self.label == NOT_APPLICABLE { "-" } else { self.level.symbol() }
    }
}

impl fmt::Display for StatusCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.symbol(), self.display_label())
    }
}

impl ClusterStateJson {
    /// Returns the per-node layers, lowest first. Includes the host layer if a hypervisor is probed.
    pub fn per_node_stack_layers(&self) -> Vec<StackLayer> {
        let host = StackLayer::Host.name();
        let has_hypervisor = self
            .recorded_state_if_from_journal()
            .is_some_and(|recorded| recorded.health_by_layer_and_scope.contains_key(host))
            || self.node_metrics.values().any(|metrics| metrics.vm_id.is_some())
            || self.open_findings.iter().any(|finding| finding.layer == host)
            || self.unevaluated_findings.iter().any(|unknown| unknown.layer == host);
        let mut layers = vec![StackLayer::Machine, StackLayer::Etcd, StackLayer::Apiserver];
        layers.retain(|layer| self.topology.has_layer(*layer, CLUSTER_SCOPE));
        if has_hypervisor {
            layers.insert(0, StackLayer::Host);
        }
        layers
    }

    /// Returns the state of a layer. `scope` is a node name, or `cluster` for the whole cluster.
    pub fn status_cell(&self, layer: StackLayer, scope: &str) -> StatusCell {
        if !self.topology.has_layer(layer, scope) {
            return StatusCell::new(HealthLevel::Healthy, NOT_APPLICABLE, "does not run on this node");
        }
        if let Some(cell) = self.recorded_cell(layer.name(), scope) {
            return cell;
        }
        if self.is_own_network_down {
            return StatusCell::new(HealthLevel::Unknown, "unknown", "defib has lost network connectivity");
        }
        if !self.is_evaluated() {
            return StatusCell::new(HealthLevel::Unknown, "unknown", "not checked yet");
        }
        let cell = self.finding_cell(layer, scope).or_else(|| self.unknown_cell(layer, scope));
        let cell = cell.unwrap_or_else(|| self.responding_cell(layer, scope));
        if layer != StackLayer::Vip {
            return cell;
        }
        let has_one_holder = self.vip_manager.as_ref().is_none_or(|manager| manager.address_holders().len() <= 1);
        let Some(node) = self.vip_holder.as_deref().filter(|_| has_one_holder) else { return cell };
        match self.finding_cell(StackLayer::Apiserver, node) {
            Some(apiserver) if apiserver.level >= HealthLevel::Degraded && cell.level < HealthLevel::Degraded => {
                StatusCell::new(HealthLevel::Risk, &format!("on unhealthy node {node}"), &apiserver.text)
            }
            _ => StatusCell { label: format!("{} on {node}", cell.label), ..cell },
        }
    }

    fn recorded_cell(&self, row: &str, scope: &str) -> Option<StatusCell> {
        let (level, label) = self.recorded_state_if_from_journal()?.health_by_layer_and_scope.get(row)?.get(scope)?;
        let label = if label == LEGACY_NOT_MONITORED { NOT_MONITORED } else { label.as_str() };
        Some(StatusCell::new(HealthLevel::from_name(level).unwrap_or(HealthLevel::Unknown), label, ""))
    }

    /// Returns the state of the scheduler or the controller manager, of which one instance is active at a time.
    pub fn controller_cell(&self, component: Component) -> StatusCell {
        if let Some(cell) = self.recorded_cell(component.spec().name, CLUSTER_SCOPE) {
            return cell;
        }
        let is_about = |finding: &str| diagnosis::find_rule(finding).is_some_and(|rule| rule.component == component);
        let findings = self.open_findings.iter().filter(|finding| is_about(&finding.key.finding));
        let levels = findings.filter_map(|finding| Some((finding_level(finding)?, finding)));
        if let Some((level, finding)) = levels.max_by_key(|(level, _)| *level) {
            let runs =
                diagnosis::find_rule(&finding.key.finding).filter(|rule| rule.failure_mode != FailureMode::Exited);
            let own_label = runs.and_then(|rule| rule.label());
            let label = if finding.key.scope == CLUSTER_SCOPE { own_label.unwrap_or("down") } else { "restarting" };
            return StatusCell::new(
                level,
                if finding.is_flapping_and_currently_clear { "flapping" } else { label },
                &finding.evidence,
            );
        }
        let mut unknowns = self.unevaluated_findings.iter();
        if let Some(unknown) =
            unknowns.find(|unknown| unknown.key.scope == CLUSTER_SCOPE && is_about(&unknown.key.finding))
        {
            let label = if unconfigured_probe(unknown).is_some() { NOT_MONITORED } else { "unknown" };
            return StatusCell::new(HealthLevel::Unknown, label, &unknown.message);
        }
        // Neither works without an API server, and an older journal has only their findings.
        let loses_apiserver = |finding: &&OpenFindingJson| {
            let rule = diagnosis::find_rule(&finding.key.finding);
            rule.is_some_and(|rule| rule.severity == Severity::Degraded(NodeImpact::LosesApiServer))
        };
        let may_serve = |node: &String| {
            self.topology.has_layer(StackLayer::Apiserver, node)
                && self.open_findings.iter().filter(loses_apiserver).all(|finding| finding.key.scope != *node)
        };
        let is_observed =
            self.is_evaluated() && !self.is_own_network_down && !matches!(self.source, ClusterStateSource::Journal(_));
        if is_observed && self.nodes.iter().any(may_serve) {
            StatusCell::new(HealthLevel::Healthy, "ok", "")
        } else {
            StatusCell::new(HealthLevel::Unknown, "unknown", "cannot be checked now")
        }
    }

    /// Returns the cell for the worst finding. Ties go to the deepest cause: an unresponsive host before a busy host.
    fn finding_cell(&self, layer: StackLayer, scope: &str) -> Option<StatusCell> {
        let in_scope = self.open_findings.iter().filter(|finding| finding.key.scope == scope);
        let in_scope = in_scope
            .filter(|finding| finding.layer == layer.name() || is_finding_in_layer(&finding.key.finding, layer));
        let depth =
            |finding: &OpenFindingJson| diagnosis::ALL_RULES.iter().position(|rule| rule.name == finding.key.finding);
        let levels = in_scope.filter_map(|finding| Some((finding_level(finding)?, finding)));
        let (level, finding) = levels.max_by_key(|(level, finding)| {
            (*level, !finding.is_flapping_and_currently_clear, Reverse(depth(finding)))
        })?;
        Some(StatusCell::new(
            level,
            if finding.is_flapping_and_currently_clear { "flapping" } else { short_name(layer, &finding.key.finding) },
            &finding.evidence,
        ))
    }

    /// Returns the cell for a failure that cannot be ruled out. An unconfigured probe counts only if it is the layer's
    /// main health probe.
    fn unknown_cell(&self, layer: StackLayer, scope: &str) -> Option<StatusCell> {
        let in_scope = |unknown: &&UnevaluatedFindingJson| {
            unknown.layer == layer.name() && unknown.key.scope == scope && unknown.is_outage_or_degraded()
        };
        let is_relevant = |unknown: &&UnevaluatedFindingJson| {
            unconfigured_probe(unknown).is_none_or(|probe| probe == layer.layer_health_probe().name())
        };
        let unknown = self
            .unevaluated_findings
            .iter()
            .filter(in_scope)
            .filter(is_relevant)
            .min_by_key(|unknown| unconfigured_probe(unknown).is_some())?;
        Some(StatusCell::new(
            HealthLevel::Unknown,
            if unconfigured_probe(unknown).is_some() { NOT_MONITORED } else { "unknown" },
            &unknown.message,
        ))
    }

    /// Returns the cell for a layer that responds and has no finding of its own.
    fn responding_cell(&self, layer: StackLayer, scope: &str) -> StatusCell {
        let leaderless = self.open_findings.iter().find(|finding| {
            diagnosis::find_rule(&finding.key.finding).is_some_and(diagnosis::DiagnosisRule::means_no_leader)
                && !finding.is_flapping_and_currently_clear
        });
        if layer == StackLayer::Etcd
            && let Some(finding) = leaderless
        {
            return StatusCell::new(HealthLevel::Outage, "no leader", &finding.evidence);
        }
        if matches!(self.source, ClusterStateSource::Journal(_)) {
            return StatusCell::new(HealthLevel::Unknown, "unknown", "not recorded in the journal");
        }
        match self.node_metrics.get(scope).and_then(|metrics| metrics.vm_id) {
            Some(vm_id) if layer == StackLayer::Host => self.healthy_cell(layer, scope, &format!("VM {vm_id}")),
            _ => self.healthy_cell(layer, scope, "ok"),
        }
    }

    /// Returns a healthy cell, unless the layer was the root cause and its effects persist.
    fn healthy_cell(&self, layer: StackLayer, scope: &str, label: &str) -> StatusCell {
        let is_root = self
            .root_cause
            .as_ref()
            .is_some_and(|root| root.scope == scope && is_finding_in_layer(&root.finding, layer));
        if is_root && self.headline.health_level >= HealthLevel::Degraded {
            StatusCell::new(HealthLevel::Risk, "fault cleared", "the root cause has cleared, but its effects persist")
        } else {
            StatusCell::new(HealthLevel::Healthy, label, "")
        }
    }
}

/// Returns whether a finding is a fault of this layer. CPU starvation is measured on the machine but caused by its
/// host.
pub(crate) fn is_finding_in_layer(finding: &str, layer: StackLayer) -> bool {
    diagnosis::find_rule(finding)
        .is_some_and(|rule| rule.layer() == layer || (rule.component, layer) == (Component::Cpu, StackLayer::Host))
}

/// Returns a finding's level, or `None` for advice. A flapping finding that is currently absent is at most a risk.
fn finding_level(finding: &OpenFindingJson) -> Option<HealthLevel> {
    let level =
        HealthLevel::implied_by_rule(&finding.key.finding).or_else(|| HealthLevel::from_name(&finding.severity))?;
    Some(if finding.is_flapping_and_currently_clear { level.min(HealthLevel::Risk) } else { level })
}

/// The probe that is not configured, if that is the reason.
pub(crate) fn unconfigured_probe(unknown: &UnevaluatedFindingJson) -> Option<&str> {
    if let UnknownReasonJson::ProbeNotConfigured { probe, .. } = unknown.reason.underlying_reason() {
        Some(probe)
    } else {
        None
    }
}

/// A finding's name without the prefix that its layer already shows.
fn short_name(layer: StackLayer, rule: &str) -> &str {
    let without_layer = rule.strip_prefix(layer.name()).and_then(|rest| rest.strip_prefix('-'));
    let rest = without_layer.or(rule.strip_prefix("vm-")).unwrap_or(rule);
    rest.strip_prefix("member-").unwrap_or(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_label_uses_plain_terms_and_keeps_node_names() {
        for (stored, displayed) in [
            ("cut-off", "partitioned"),
            ("not-ready", "not ready"),
            ("on-sick-node on control-plane-1", "API server not ready on control-plane-1"),
            ("ok on cut-off", "ok on cut-off"),
            (NOT_MONITORED, NOT_MONITORED),
        ] {
            assert_eq!(StatusCell::new(HealthLevel::Degraded, stored, "").display_label(), displayed);
        }
    }
}
