//! Selects the steps for a finding, and adapts each to what works and what the cluster can afford.

use std::time::Duration;

use defib_engine::diagnosis::{
    ClusterEnvironment, DatastoreLocation, DiagnosisRule, ObservedNodeCondition as Observed,
};
use defib_engine::finding::{RuleScope, Severity, StackLayer};
use defib_engine::interface::status::{ClusterStatus, PlaybookDecision};
use defib_engine::observation::NodeName;
use defib_engine::platform::Platform;
use defib_engine::reason::join_with_or;

use crate::catalog::{self, Need, Placement, StepList, StepSpec, Variant, Wording};
use crate::conditions::{Condition, Subject};
use crate::cost::{self, Cost};
use crate::step::PassageRole;
use crate::{GeneralStep, Step, StepKind, StepText, TemplateVars, render_steps};

/// A chain of `use` variants is never longer.
const MAX_REDIRECTIONS: usize = 4;

/// The state of a cluster, and the values for one of its nodes or for the whole cluster.
#[derive(Clone, Copy)]
pub struct StepContext<'a> {
    pub environment: ClusterEnvironment,
    pub status: &'a ClusterStatus,
    pub vars: TemplateVars<'a>,
}

/// A step of the catalog with the variant that applies.
pub(crate) struct Selection<'c> {
    id: &'c str,
    spec: &'c StepSpec,
    wording: &'c Wording,
    has_failed: bool,
}

impl StepContext<'_> {
    /// Returns the steps for the rule's finding, in order.
    pub fn steps_for_finding(&self, rule: &DiagnosisRule) -> Vec<Step> {
        let is_etcd_rule = rule.layer() == StackLayer::Etcd;
        if is_etcd_rule && self.environment.datastore_location == DatastoreLocation::Sql {
            return Vec::from_iter(self.general_step(GeneralStep::CheckSqlDatastore));
        }
        // Any other step might start etcd with the flag.
        if self.vars.observed_node_conditions.contains(&Observed::ForcesNewEtcdCluster)
            && rule.scope() == RuleScope::Node
            && rule.severity != Severity::Advice
        {
            return Vec::from_iter(self.general_step(GeneralStep::RemoveForceNewCluster));
        }
        let platform = if is_etcd_rule { self.environment.etcd_platform() } else { self.environment.platform };
        let subject = Subject { platform, program: None };
        let catalog = catalog::builtin();
        let mut steps = self.select_list(catalog.findings.get(rule.name).map_or(&[], Vec::as_slice), subject);
        let situation = self.status.situation(rule.name, self.vars.node);
        if let Some((_, placement, lists)) = catalog.situations.iter().find(|(name, ..)| Some(*name) == situation) {
            let range = match placement {
                Placement::Instead => 0..steps.len(),
                Placement::First => 0..0,
                // Without SSH, defib cannot rule out the kubelet, which the second step checks.
                Placement::AfterLogs
                    if self.environment.platform == Platform::Kubeadm && !self.environment.uses_ssh =>
                {
                    steps.len().saturating_sub(1)..steps.len().saturating_sub(1)
                }
                Placement::Second | Placement::AfterLogs => steps.len().min(1)..steps.len().min(1),
            };
            steps.splice(range, self.select_list(lists, subject));
        }
        steps.iter().filter_map(|selection| self.build(selection)).collect()
    }

    /// Returns `None` if the step does not apply to this cluster.
    pub fn general_step(&self, step: GeneralStep) -> Option<Step> {
        self.build(&self.select_by_id(step.id(), Subject { platform: self.environment.platform, program: None })?)
    }

    pub(crate) fn is_only_node(&self) -> bool {
        self.status.node_metrics.len() == 1
    }

    pub(crate) fn last_good_backup_age(&self) -> Option<Duration> {
        Some(self.status.evaluated_at.wall.duration_since(self.status.backups.as_ref()?.last_good_at?))
    }

    fn select_list(&self, lists: &'static [StepList], subject: Subject) -> Vec<Selection<'static>> {
        let list = lists.iter().find(|list| list.conditions.hold(self, subject));
        list.iter().flat_map(|list| &list.ids).filter_map(|id| self.select_by_id(id, subject)).collect()
    }

    fn select_by_id(&self, id: &'static str, subject: Subject) -> Option<Selection<'static>> {
        self.select(id, catalog::builtin().steps.get(id)?, subject)
    }

    /// Follows the variants that apply. Returns `None` if the step is omitted.
    pub(crate) fn select<'c>(
        &self,
        mut id: &'c str,
        mut spec: &'c StepSpec,
        mut subject: Subject,
    ) -> Option<Selection<'c>> {
        let mut has_failed = false;
        for _ in 0..=MAX_REDIRECTIONS {
            if spec.is_about_etcd {
                subject.platform = self.environment.etcd_platform();
            }
            has_failed |= self.status.failed_actions(self.vars.node).any(|action| spec.actions.contains(action));
            match spec.variants.iter().find(|(conditions, _)| conditions.hold(self, subject)) {
                None => return Some(Selection { id, spec, wording: &spec.wording, has_failed }),
                Some((_, Variant::Wording(wording))) => return Some(Selection { id, spec, wording, has_failed }),
                Some((_, Variant::Omit)) => return None,
                Some((_, Variant::Use(other))) => (id, spec) = (other, catalog::builtin().steps.get(other)?),
            }
        }
        None
    }

    /// Applies the safety logic and the state of the ports, and fills in the placeholders.
    pub(crate) fn build(&self, selection: &Selection<'_>) -> Option<Step> {
        let Selection { id, spec, wording, has_failed } = *selection;
        let lacks_peers = wording.needs.contains(&Need::Peers) && self.is_only_node();
        let mut passages =
            Vec::from_iter(wording.cost.iter().chain(&wording.intro).map(|text| (PassageRole::Always, text.clone())));
        let mut playbook = None;
        let mut is_advised = false;
        if !has_failed && !lacks_peers {
            // `defib recover` runs the safety checks itself.
            let effect = wording.effect.filter(|_| spec.playbook.is_none() && spec.kind != StepKind::Restore);
            let cost = effect.map_or(Cost::Affordable, |effect| cost::assess(self.status, effect, self.vars.node));
            is_advised = self.add_cost(&cost, &mut passages);
            if is_advised {
                self.add_command(wording, &mut passages);
                playbook = spec.playbook.clone().filter(|_| wording.command.is_some());
            }
        }
        let names_node = passages.iter().any(|(_, template)| template.contains("{node}"));
        let mut passages =
            Vec::from_iter(passages.iter().filter_map(|(role, template)| Some((*role, self.render(template)?))));
        if is_advised && !passages.is_empty() {
            passages.extend(self.own_refusal(spec).map(|reason| (PassageRole::Precondition, reason)));
        }
        let node = self.vars.node.map(str::to_owned);
        let step = Step {
            id: id.to_owned(),
            kind: spec.kind,
            playbook,
            is_for_unknown_cause: spec.is_for_unknown_cause && *wording == spec.wording,
            unnamed_node: node.clone().filter(|_| !names_node),
            shows_node: false,
            shell_node: node.filter(|_| wording.needs.contains(&Need::Shell)),
            passages,
        };
        (!step.passages.is_empty()).then_some(step)
    }

    /// Says why defib holds back from the step's action on this node, if the reason is the state of the cluster.
    fn own_refusal(&self, spec: &StepSpec) -> Option<StepText> {
        let is_same_action = |decision: &&PlaybookDecision| {
            self.vars.node == Some(&decision.node)
                && decision.action.as_ref().is_some_and(|action| spec.actions.contains(action))
                && !decision.check_results.is_not_applicable()
        };
        let decision = self.status.playbook_decisions.iter().find(is_same_action)?;
        let blocker = decision.check_results.blockers.iter().find(|blocker| blocker.doubts_diagnosis())?;
        Some(StepText { text: format!("defib itself holds back: {}.", blocker.reason), commands: Vec::new() })
    }

    /// Adds what the operator must know about the cost. Returns whether the step may be taken.
    fn add_cost(&self, cost: &Cost<'_>, passages: &mut Vec<(PassageRole, String)>) -> bool {
        // For a finding about one node, `{node}` stays, so that the step counts as naming it.
        let with_nodes = |step: GeneralStep, nodes: &[&NodeName]| match self.vars.node {
            Some(_) => template_of(step),
            None => template_of(step).replace("{node}", &join_with_or(nodes)),
        };
        match cost {
            Cost::Affordable => {}
            Cost::OnlyNode(node) => {
                passages.insert(0, (PassageRole::Always, with_nodes(GeneralStep::OnlyNodeCost, &[node])))
            }
            Cost::TooHigh { warning, nodes, leaves_other_nodes } => {
                let role = if *leaves_other_nodes { PassageRole::Always } else { PassageRole::Replacement };
                passages.push((role, with_nodes(*warning, nodes)));
                return *leaves_other_nodes;
            }
        }
        true
    }

    fn add_command(&self, wording: &Wording, passages: &mut Vec<(PassageRole, String)>) {
        let unmet: Vec<_> = wording.needs.iter().filter_map(|need| self.step_if_unmet(*need)).collect();
        if let Some((role, step)) = unmet.iter().find(|(role, _)| *role == PassageRole::Replacement) {
            passages.push((*role, template_of(*step)));
        } else {
            if let Some((role, step)) = unmet.first() {
                passages.insert(usize::from(wording.cost.is_some()), (*role, template_of(*step)));
            }
            passages.push((PassageRole::Always, self.route_to_ready_apiserver(wording)));
        }
        passages.extend(wording.note.iter().map(|note| (PassageRole::Always, note.clone())));
    }

    /// Returns what to say if the need is not met, and whether that replaces the command.
    fn step_if_unmet(&self, need: Need) -> Option<(PassageRole, GeneralStep)> {
        use PassageRole::{Precondition, Replacement};
        let is_holder_down = || {
            self.status
                .vip_holder
                .as_ref()
                .is_some_and(|node| self.status.has_condition(node, Observed::NodeAccessDown))
        };
        Some(match need {
            Need::TalosApi if self.is_down(Observed::NodeAccessDown) => (Replacement, GeneralStep::WithoutTalosApi),
            Need::HolderTalosApi if is_holder_down() => (Replacement, GeneralStep::WithoutHolderTalosApi),
            Need::TalosApi | Need::HolderTalosApi | Need::AnyTalosApi
                if self.is_down_everywhere(Observed::NodeAccessDown) =>
            {
                (Replacement, GeneralStep::WithoutAnyTalosApi)
            }
            Need::Apiserver if self.is_down(Observed::ApiserverPortDown) => {
                (Replacement, GeneralStep::WithoutApiserver)
            }
            Need::Apiserver | Need::AnyApiserver
                if !self.status.is_own_network_down && self.is_down_everywhere(Observed::ApiserverPortDown) =>
            {
                (Replacement, GeneralStep::WithoutAnyApiserver)
            }
            Need::Etcd | Need::AnyEtcd if self.is_down_everywhere(Observed::EtcdPortDown) => {
                (Precondition, GeneralStep::WithoutAnyEtcd)
            }
            Need::Etcd if self.is_down(Observed::EtcdPortDown) => (Precondition, GeneralStep::WithoutEtcd),
            Need::Shell if self.is_down(Observed::NodeAccessDown) => (Precondition, GeneralStep::WithoutShell),
            _ => return None,
        })
    }

    fn is_down(&self, port: Observed) -> bool {
        self.vars.node.is_some() && self.vars.observed_node_conditions.contains(&port)
    }

    /// Whether the port is down on every node that has it.
    fn is_down_everywhere(&self, port: Observed) -> bool {
        let nodes = self.status.node_metrics.keys().filter(|node| match port {
            Observed::ApiserverPortDown => self.status.topology.runs_apiserver(node),
            Observed::EtcdPortDown => self.status.topology.runs_etcd(node),
            _ => true,
        });
        nodes.map(|node| self.status.has_condition(node, port)).min() == Some(true)
    }

    /// Names a ready API server in a `kubectl` command, if the operator's kubeconfig may point to one that is down.
    fn route_to_ready_apiserver(&self, wording: &Wording) -> String {
        let may_miss = self.is_down_everywhere(Observed::VipPortDown) || self.is_down(Observed::ApiserverPortDown);
        let has_route = !self.status.api_route.ready_apiserver_nodes.is_empty();
        let text = wording.text_with_command();
        if may_miss
            && has_route
            && wording.needs.contains(&Need::AnyApiserver)
            && !text.contains("{port}")
            && !text.contains("{vip-port}")
        {
            return text.replace("`$ kubectl ", "`$ kubectl -s https://{ready}:{port} ");
        }
        text
    }

    fn render(&self, template: &str) -> Option<StepText> {
        let vars = TemplateVars {
            platform: self.environment.platform,
            is_only_node: self.is_only_node(),
            backup_age: self.last_good_backup_age(),
            ..self.vars
        };
        StepText::from_template(template, &vars)
    }
}

fn template_of(step: GeneralStep) -> String {
    catalog::builtin().steps.get(step.id()).map(|spec| spec.wording.text_with_command()).unwrap_or_default()
}

/// Returns the steps of a rule if nothing is known about the cluster's state, as in a reference.
pub fn steps_of_rule(rule: &DiagnosisRule, environment: ClusterEnvironment, vars: &TemplateVars<'_>) -> Vec<String> {
    let steps = StepContext { environment, status: &ClusterStatus::default(), vars: *vars }.steps_for_finding(rule);
    render_steps(&steps).into_iter().map(|step| step.text).collect()
}

/// Returns the rule's steps under each observed condition that selects other ones, so that tests can check them all.
pub fn all_steps_of_rule(
    rule: &DiagnosisRule,
    environment: ClusterEnvironment,
    vars: &TemplateVars<'_>,
) -> Vec<String> {
    let catalog = catalog::builtin();
    let lists = catalog.findings.get(rule.name).map_or(&[][..], Vec::as_slice);
    let specs = lists.iter().flat_map(|list| &list.ids).filter_map(|id| catalog.steps.get(id));
    let of_variants = specs.flat_map(|spec| &spec.variants).map(|(conditions, _)| conditions);
    let mut cases: Vec<&[Observed]> = vec![&[]];
    for condition in lists.iter().map(|list| &list.conditions).chain(of_variants).flat_map(|entry| &entry.when) {
        if let Condition::OnNode(any) | Condition::InCluster(any) = condition
            && !cases.contains(any)
        {
            cases.push(any);
        }
    }
    // The conditions of a node hold only for a step about one.
    let node = vars.node.or((rule.scope() == RuleScope::Node).then_some("NODE"));
    let node_address = vars.node_address.or(node.and(Some("ADDRESS")));
    let steps_with = |observed_node_conditions| {
        steps_of_rule(rule, environment, &TemplateVars { observed_node_conditions, node, node_address, ..*vars })
    };
    cases.into_iter().flat_map(steps_with).collect()
}

/// Returns the text of every variant of every step, whatever selects it, so that tests can check its commands.
pub fn all_step_texts(vars: &TemplateVars<'_>) -> Vec<String> {
    let wordings = catalog::builtin().step_specs().flat_map(|(_, spec)| spec.wordings());
    wordings.filter_map(|wording| Some(StepText::from_template(&wording.all_text(), vars)?.text)).collect()
}

/// A command of a manual etcd restore.
#[derive(Clone, Debug)]
pub struct RestoreStep {
    pub purpose: String,
    pub command: String,
}

/// Returns the commands that restore the quorum from the data of the node in `vars`. Empty unless the distribution has
/// its own commands for that.
pub fn restore_steps(environment: ClusterEnvironment, vars: &TemplateVars<'_>) -> Vec<RestoreStep> {
    let context = StepContext { environment, status: &ClusterStatus::default(), vars: *vars };
    let subject = Subject { platform: environment.etcd_platform(), program: None };
    let render = |template: &str| context.render(template).unwrap_or_default().text;
    let to_step = |Selection { wording, .. }: Selection<'_>| RestoreStep {
        purpose: render(&Vec::from_iter(wording.cost.iter().chain([&wording.text]).cloned()).join(" ")),
        command: render(wording.command.as_deref().unwrap_or_default()),
    };
    context.select_list(&catalog::builtin().restore, subject).into_iter().map(to_step).collect()
}
