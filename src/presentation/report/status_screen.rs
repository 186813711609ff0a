//! Renders one cluster on one screen: its state and root cause first, then what blocks a recovery, and the next command
//! last.
//!
//! The same code renders a one-shot check (`check`) and the daemon's state (`status`, `explain`, `recover`). Anything
//! that is identical on several nodes is shown once. A color always comes with a symbol: ✗ and ▼ are unhealthy, ✓ is
//! healthy, ? is unknown. `invocation` is the command line that starts defib, such as `defib --config lab.yaml`.
//!
//! A *layer* is a level of the control plane stack, such as host, machine or etcd. In a finding's key, `finding` is the
//! name of the diagnosis rule and `scope` is a node name or `cluster`.

mod cause_tree;
mod check_footer;
mod layer_table;
mod summary;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::finding_title;
use crate::api::DisplayText;
pub(crate) use cause_tree::{CauseTree, cause_trees};
use check_footer::{
    NextCommand, lacks_credential, next_command, probe_summary, push_missing_credentials, push_unchecked_risks,
};
use defib_engine::diagnosis;
use defib_engine::reason::join_with_and;
use defib_engine::time::HumanDuration;
use defib_system::wall_clock;

use super::blocked_playbooks;
use super::terminal_page::{TerminalPage, TitledList, wrap_words};
use crate::api::{
    CLUSTER_SCOPE, CheckReport, ClusterStateJson, ClusterStateSource, FindingKeyJson, HealthLevel, OpenFindingJson,
    PlaybookDecisionJson, RestorePlanJson, SIMULATION_NOTICE, UnevaluatedFindingJson, UnknownReasonJson, group_by_key,
};

const MAX_CHECK_SCREEN_LINES: usize = 30;
/// The column at which the text after a label begins.
const TEXT_COLUMN: usize = 10;
/// 80 columns, less the indent and the `#`.
const RESTORE_COMMENT_COLUMNS: usize = 74;
/// Number of steps that a full screen always keeps. `explain` shows all of them.
const MIN_NEXT_STEPS_SHOWN: usize = 2;

impl ClusterStateJson {
    /// Adds the first lines of every screen: the state, who is affected, the cause, the steps, and what defib is doing.
    fn push_header(&self, invocation: &str, page: &mut TerminalPage) {
        self.push_summary(invocation, page);
        self.push_activity(invocation, page);
        if let Some(ack) = &self.outage_ack {
            page.push_with_hanging_indent(
                &with_label(
                    "acked",
                    &format!("by {} at {}", ack.operator_name, wall_clock::format_utc_time_of_day(ack.at_ms)),
                    invocation,
                ),
                TEXT_COLUMN,
            );
        }
        self.push_workers_changes_and_owner(page);
    }

    /// Adds the cluster's state, who is affected, the cause, and the operator's steps.
    fn push_summary(&self, invocation: &str, page: &mut TerminalPage) {
        if self.simulated {
            page.push_line(SIMULATION_NOTICE);
        }
        let (headline, detail) = self.status_line();
        page.push_line(&headline);
        if let Some((label, text)) = detail {
            page.push_with_hanging_indent(&with_label(label, text, invocation), TEXT_COLUMN);
        }
        if let Some(note) = &self.summary_omitted_from_status_line() {
            page.push_with_hanging_indent(&with_label("note", note, invocation), TEXT_COLUMN);
        }
        if self.headline.health_level == HealthLevel::Healthy {
            for note in self.unchecked_job_notes() {
                page.push_with_hanging_indent(&with_label("note", &note, invocation), TEXT_COLUMN);
            }
        }
        if let Some(affected) = &self.headline.impact {
            page.push_with_hanging_indent(&with_label("impact", affected, invocation), TEXT_COLUMN);
        }
        let labeled = |paragraphs: &Vec<String>| {
            let labels = std::iter::once("why").chain(std::iter::repeat(""));
            labels.zip(paragraphs).map(|(label, text)| with_label(label, text, invocation)).collect()
        };
        page.push_longest_fitting_variant(self.cause_texts_longest_first().iter().map(labeled).collect(), TEXT_COLUMN);
        self.push_differences_and_log_quotes(page);
        for problem in &self.headline.other_problems {
            page.push_with_hanging_indent(&with_label("also", problem, invocation), TEXT_COLUMN);
        }
        let numbered = self.headline.next_steps.len() > 1;
        let mut further_steps = TitledList::of_steps("more troubleshooting steps");
        for (number, step) in (1..).zip(&self.headline.next_steps) {
            let label = format!(
                "{:<5}{}",
                if number == 1 { "next" } else { "" },
                if numbered { format!("{number}.") } else { String::new() }
            );
            let text = with_label(&label, step, invocation);
            if number <= MIN_NEXT_STEPS_SHOWN {
                page.push_with_hanging_indent(&text, TEXT_COLUMN);
            } else {
                further_steps.push_with_hanging_indent(&text, TEXT_COLUMN);
            }
        }
        page.push_high_priority_list(further_steps);
    }

    /// Returns a one-line summary of the workers, if any is lost or recently was.
    pub(crate) fn lost_workers_summary(&self) -> Option<String> {
        if let Some(recorded) = self.recorded_state_if_from_journal() {
            return recorded.workers_summary.clone();
        }
        let workers = self.workers.as_ref()?;
        if workers.lost_workers.is_empty() && workers.recovered_workers.is_empty() {
            return None;
        }
        Some(workers.summary_line())
    }

    /// Adds the workers, recent changes, the owner and the runbook.
    fn push_workers_changes_and_owner(&self, page: &mut TerminalPage) {
        if let Some(workers) = self.lost_workers_summary() {
            page.push_truncatable(&format!("  workers {workers}"), TEXT_COLUMN);
        }
        if let Some(change) = self.headline.recent_changes_unless_shown() {
            page.push_truncatable(&format!("  change  {change}"), TEXT_COLUMN);
        }
        // Not wrapped, so that URLs can be copied.
        for (label, value) in self.headline.owner_and_runbook() {
            page.push_unwrapped(&format!("  {:<8}{value}", label.to_lowercase()));
        }
    }

    fn elapsed_since(&self, since_ms: i64) -> HumanDuration {
        HumanDuration(Duration::from_millis(u64::try_from(self.evaluated_at_ms.saturating_sub(since_ms)).unwrap_or(0)))
    }

    fn push_activity(&self, invocation: &str, page: &mut TerminalPage) {
        let visible = match self.source {
            // No daemon is running. A regression is still shown, because it will also block the next daemon.
            ClusterStateSource::Journal(_) => self.repair_regression.is_some(),
            ClusterStateSource::Daemon | ClusterStateSource::OneShotCheck => {
                self.headline.health_level != HealthLevel::Healthy || self.active_run.is_some()
            }
        };
        if visible {
            page.push_with_hanging_indent(
                &with_label("defib", &self.activity_text_below_next_steps(), invocation),
                TEXT_COLUMN,
            );
        }
    }

    /// The findings from the root to the outage. The first line already names the outages.
    pub fn findings_between_root_and_outage(&self) -> Vec<FindingKeyJson> {
        if let Some(recorded) = self.recorded_state_if_from_journal() {
            return recorded.findings_between_root_and_outage.iter().map(FindingKeyJson::from).collect();
        }
        let is_intermediate = |key: &&FindingKeyJson| {
            self.open_findings.iter().any(|finding| finding.key == **key && finding.severity != "outage")
        };
        self.causal_path().into_iter().filter(is_intermediate).cloned().collect()
    }

    /// Whether the finding is the root, or the same finding on another node.
    fn is_root(&self, finding: &OpenFindingJson) -> bool {
        self.root_cause
            .as_ref()
            .is_some_and(|root| finding.key.finding == root.finding && finding.explained_by.is_empty())
    }

    /// Returns the shortest path from a root cause to the most severe finding, without the root.
    fn causal_path(&self) -> Vec<&FindingKeyJson> {
        let last_with_severity =
            |severity: &str| self.open_findings.iter().rposition(|finding| finding.severity == severity);
        let Some(worst) = last_with_severity("outage").or_else(|| last_with_severity("degraded")) else {
            return Vec::new();
        };
        let mut effect_by_cause: BTreeMap<usize, Option<usize>> = BTreeMap::from([(worst, None)]);
        let mut queue = VecDeque::from([worst]);
        while let Some(index) = queue.pop_front() {
            if self.is_root(&self.open_findings[index]) {
                let effect = |index: &usize| effect_by_cause.get(index).copied().flatten();
                return std::iter::successors(effect(&index), effect)
                    .map(|index| &self.open_findings[index].key)
                    .collect();
            }
            for cause in &self.open_findings[index].explained_by {
                if let Some(cause) = self.open_findings.iter().position(|finding| finding.key == *cause)
                    && !effect_by_cause.contains_key(&cause)
                {
                    effect_by_cause.insert(cause, Some(index));
                    queue.push_back(cause);
                }
            }
        }
        Vec::new()
    }

    /// Lists the findings that match `filter`, one sentence each. A finding that no lower layer explains is followed by
    /// the operator's steps.
    fn findings_list(
        &self,
        invocation: &str,
        heading: &'static str,
        noun: &'static str,
        filter: impl Fn(&OpenFindingJson) -> bool,
    ) -> TitledList {
        let mut list = TitledList::new(heading, noun);
        let matching = self.open_findings.iter().filter(|finding| filter(finding));
        let groups = group_by_key(
            matching.map(|finding| ((finding.key.finding.as_str(), finding.is_flapping_and_currently_clear), finding)),
        );
        for ((name, intermittent), group) in groups {
            let Some(first) = group.first() else { continue };
            let nodes: Vec<&str> = group.iter().map(|finding| node_name_or_empty(&finding.key)).collect();
            let causes = self.immediate_causes(&group);
            let because =
                if causes.is_empty() { String::new() } else { format!(". Caused by {}", join_with_and(&causes)) };
            let since = if intermittent {
                ", intermittent".to_owned()
            } else if self.source != ClusterStateSource::OneShotCheck
                && let Some(opened_at_ms) = group.iter().map(|finding| finding.opened_at_ms).min()
            {
                format!(", active for {}", self.elapsed_since(opened_at_ms))
            } else {
                String::new()
            };
            let sign = if intermittent { "!" } else { severity_symbol(&first.severity) };
            let title = finding_title(name, &nodes);
            // The first lines already have the root's evidence.
            let text = if self.is_root(first) { String::new() } else { format!(": {}", first.evidence) };
            list.push(&format!("  {sign} {title} [{name}]{since}{text}{because}"));
            if !intermittent {
                for step in self.further_steps(&group) {
                    list.push_with_hanging_indent(
                        &format!("      → {}", substitute_cli_invocation(&step.to_string(), invocation)),
                        8,
                    );
                }
            }
        }
        list
    }

    /// Returns the operator's steps for one finding on several nodes, without those that the header shows.
    fn further_steps<'a>(&self, group: &[&'a OpenFindingJson]) -> Vec<&'a DisplayText> {
        let Some(first) = group.first() else { return Vec::new() };
        // A fault with a cause in a lower layer is repaired there.
        let is_in_other_layer = |cause: &FindingKeyJson| {
            self.open_findings.iter().any(|finding| finding.key == *cause && finding.layer != first.layer)
        };
        if first.explained_by.iter().any(is_in_other_layer) {
            return Vec::new();
        }
        // Operators are not sent to a node that defib is repairing.
        let is_being_repaired = |finding: &OpenFindingJson| {
            self.active_run.as_ref().is_some_and(|run| run.modifies_node && run.node == finding.key.scope)
        };
        let Some(unrepaired) = group.iter().copied().find(|finding| !is_being_repaired(finding)) else {
            return Vec::new();
        };
        unrepaired
            .next_steps
            .iter()
            .filter(|step| !self.headline.next_steps.iter().any(|shown| shown.repeats(step)))
            .collect()
    }

    /// The direct causes of these findings, without the causes of those causes.
    fn immediate_causes<'a>(&'a self, findings: &[&'a OpenFindingJson]) -> Vec<&'a str> {
        let causes: BTreeSet<&FindingKeyJson> = findings.iter().flat_map(|finding| &finding.explained_by).collect();
        let find_open = |key: &FindingKeyJson| self.open_findings.iter().find(|finding| finding.key == *key);
        let indirect: BTreeSet<&str> = causes
            .iter()
            .filter_map(|key| find_open(key))
            .flat_map(|finding| &finding.explained_by)
            .map(|cause| cause.finding.as_str())
            .collect();
        let names: BTreeSet<&str> = causes.iter().map(|key| key.finding.as_str()).collect();
        names.into_iter().filter(|name| !indirect.contains(name)).collect()
    }

    fn skipped_checks_list(&self) -> TitledList {
        let mut list = TitledList::without_entry_count("", "skipped checks");
        self.outages_not_ruled_out().iter().for_each(|text| list.push(&format!("  ? {text}")));
        list
    }

    /// Returns the outages that cannot be ruled out, one text per reason.
    pub(crate) fn outages_not_ruled_out(&self) -> Vec<String> {
        if let Some(recorded) = self.recorded_state_if_from_journal() {
            return recorded.outages_not_ruled_out.clone();
        }
        if self.is_own_network_down {
            return vec!["no checks can run while defib has no network connectivity".to_owned()];
        }
        let unknowns = self
            .unevaluated_findings
            .iter()
            .filter(|unknown| unknown.is_outage_or_degraded() && !lacks_credential(unknown));
        let text = |(reason, group): (&str, Vec<&UnevaluatedFindingJson>)| {
            let scopes: BTreeSet<&str> = group.iter().map(|unknown| unknown.key.scope.as_str()).collect();
            let findings: BTreeSet<&str> = group.iter().map(|unknown| unknown.key.finding.as_str()).collect();
            let failure = describe_skipped_check_scopes(&scopes);
            match (findings.len(), findings.first()) {
                (1, Some(finding)) => format!("the {finding} check {failure}: {}", group[0].message),
                (count, _) => format!("{count} checks {failure}: {reason}"),
            }
        };
        let groups = group_by_key(unknowns.map(|unknown| (probe_independent_reason(unknown), unknown)));
        groups.into_iter().map(text).chain(self.missing_credentials_hint()).collect()
    }

    fn playbook_list(&self) -> TitledList {
        let mut list = TitledList::without_entry_count("PLAYBOOKS", "playbook details");
        self.playbook_decision_lines().iter().for_each(|text| list.push(&format!("  {text}")));
        list
    }

    /// Playbooks that would run, and what blocks the others. Those closest to running come first.
    pub(crate) fn playbook_decision_lines(&self) -> Vec<String> {
        if let Some(recorded) = self.recorded_state_if_from_journal() {
            return recorded.playbook_decision_lines.clone();
        }
        let mut lines = Vec::new();
        let is_running = |decision: &&PlaybookDecisionJson| {
            self.active_run
                .as_ref()
                .is_some_and(|run| (&run.playbook, &run.node) == (&decision.playbook, &decision.node))
        };
        let applicable = || {
            self.playbook_evaluations
                .iter()
                .filter(|decision| !decision.is_inapplicable_or_read_only && !is_running(decision))
        };
        let ready = applicable().filter(|decision| decision.lacks_only_operator_permission).map(|decision| {
            let blockers: Vec<_> = decision.blockers.iter().map(|blocker| blocker.text.as_str()).collect();
            ((decision.playbook.as_str(), blockers.join("; ")), decision.node.as_str())
        });
        for ((playbook, blockers), nodes) in group_by_key(ready) {
            let blockers = if blockers.is_empty() { blockers } else { format!(", but {blockers}") };
            lines.push(format!("ready    {playbook} on {}{blockers}", join_with_and(&nodes)));
        }
        let blocked = applicable().filter(|decision| !decision.lacks_only_operator_permission);
        let blocked =
            blocked.map(|decision| (decision.playbook.as_str(), decision.node.as_str(), decision.blockers.as_slice()));
        lines.extend(blocked_playbooks::render_lines_by_blocker(blocked).iter().map(|text| format!("blocked  {text}")));
        lines
    }
}

/// Renders the `check` screen. `daemon_running`: a daemon is running on this host.
pub fn render_check_screen(report: &CheckReport, invocation: &str, daemon_running: bool) -> Vec<String> {
    let state = &report.state;
    let mut page = TerminalPage::new(MAX_CHECK_SCREEN_LINES);
    let unhealthy = !matches!(report.state.headline.health_level, HealthLevel::Healthy | HealthLevel::Risk);
    state.push_header(invocation, &mut page);
    if let Some(reason) = &state.observe_only_reason {
        page.push_line(&format!("  defib is only observing ({reason})"));
    }
    page.push_list(state.causal_chain_list(invocation));
    state.push_layer_table(&mut page);
    page.push_list(state.skipped_checks_list());
    if unhealthy {
        state.push_monitoring_gaps(&mut page);
    }
    if state.api_route.bypasses_vip
        && let Some(target) = state.api_route.describe_apiserver_access()
    {
        page.push_with_hanging_indent(&format!("ACCESS     the VIP is failing; connect directly to {target}"), 11);
    }
    page.push_list(state.playbook_list());
    state.risks_and_advice(invocation).into_iter().for_each(|list| page.push_list(list));
    page.push_omission_note("; use --output json to see all");
    page.push_line("");
    if !unhealthy {
        push_unchecked_risks(report, &mut page);
    }
    push_missing_credentials(report, &mut page);
    page.push_line(&probe_summary(report));
    let NextCommand { command, takes_cluster_flag, description } = match report.next_command_override {
        Some((command, description)) => NextCommand::global(command, description),
        None => next_command(report, daemon_running),
    };
    let cluster = if takes_cluster_flag && report.has_other_clusters {
        format!(" --cluster {}", state.cluster)
    } else {
        String::new()
    };
    page.push_command(&format!("NEXT  {invocation} {command}{cluster}"));
    page.push_line(&format!("      {description}"));
    page.into_lines_dropping_blanks_to_fit()
}

/// Renders the `status` screen for one cluster, with the daemon's `notices`, in at most `max_lines` lines.
pub fn render_status_screen(
    state: &ClusterStateJson,
    notices: &[String],
    invocation: &str,
    max_lines: usize,
) -> Vec<String> {
    let mut page = TerminalPage::new(max_lines);
    state.push_header(invocation, &mut page);
    if matches!(state.headline.health_level, HealthLevel::Healthy | HealthLevel::Risk) {
        page.push_table_alternatives(vec![Vec::from_iter(state.job_row())]);
    }
    push_notices(notices, invocation, &mut page);
    if let Some(plan) = &state.etcd_restore_plan {
        let hint = match plan.source_node {
            _ if plan.needs_repair => "Run `defib explain` for each member's revision and the next steps.",
            Some(_) => "If that is not possible, run `defib explain` for the restore procedure.",
            None => "If that is not possible, run `defib explain` before you restore etcd.",
        };
        page.push_with_hanging_indent(
            &with_label("etcd", &format!("{} {hint}", plan.step_before_restore), invocation),
            TEXT_COLUMN,
        );
    }
    if !matches!(state.headline.health_level, HealthLevel::Healthy | HealthLevel::Risk) {
        state.push_layer_table(&mut page);
        page.push_list(state.skipped_checks_list());
        page.push_list(state.playbook_list());
    }
    page.push_omission_note("");
    page.into_lines()
}

/// Renders the `explain` screen: like `status`, but with every finding. Only risks outside the causal chain,
/// recommendations and log lines are omitted to fit `max_lines`.
pub fn render_explain_screen(
    state: &ClusterStateJson,
    notices: &[String],
    invocation: &str,
    max_lines: usize,
) -> Vec<String> {
    let mut page = TerminalPage::new(usize::MAX);
    state.push_header(invocation, &mut page);
    push_notices(notices, invocation, &mut page);
    if let Some(plan) = &state.etcd_restore_plan {
        push_restore_plan(plan, &mut page);
    }
    page.push_list(state.causal_chain_list(invocation));
    if !matches!(state.headline.health_level, HealthLevel::Healthy | HealthLevel::Risk) {
        state.push_layer_table(&mut page);
    }
    page.push_list(state.skipped_checks_list());
    let mut lines = page.into_lines();
    // The omission note needs one line.
    let mut rest = TerminalPage::new(max_lines.saturating_sub(lines.len()).max(1));
    state.risks_and_advice(invocation).into_iter().chain(state.log_line_lists()).for_each(|list| rest.push_list(list));
    rest.push_omission_note(" (use --all)");
    lines.extend(rest.into_lines());
    lines
}

/// Renders only the header, for `recover`, with the daemon's `notices`. `omit_activity` omits what defib is doing.
pub fn render_status_header(
    state: &ClusterStateJson,
    notices: &[String],
    invocation: &str,
    omit_activity: bool,
) -> Vec<String> {
    let mut page = TerminalPage::new(usize::MAX);
    state.push_summary(invocation, &mut page);
    if !omit_activity {
        state.push_activity(invocation, &mut page);
    }
    state.push_workers_changes_and_owner(&mut page);
    push_notices(notices, invocation, &mut page);
    if let Some(plan) = &state.etcd_restore_plan {
        push_restore_plan(plan, &mut page);
    }
    page.into_lines()
}

fn push_notices(notices: &[String], invocation: &str, page: &mut TerminalPage) {
    for notice in notices {
        page.push_with_hanging_indent(&substitute_cli_invocation(notice, invocation), TEXT_COLUMN);
    }
}

/// Adds the manual procedure for restoring etcd. The commands are never wrapped.
fn push_restore_plan(plan: &RestorePlanJson, page: &mut TerminalPage) {
    page.push_line("");
    plan.render_without_commands(wall_clock::format_utc_date_time)
        .iter()
        .for_each(|text| page.push_with_hanging_indent(text, 8));
    for step in &plan.commands {
        // Every line is a comment, in case the operator pastes the whole block.
        for line in wrap_words(&step.purpose, 0, RESTORE_COMMENT_COLUMNS) {
            page.push_unwrapped(&format!("    # {line}"));
        }
        page.push_unwrapped(&format!("    {}", step.command));
    }
}

impl ClusterStateJson {
    fn causal_chain_list(&self, invocation: &str) -> TitledList {
        let is_relevant =
            |finding: &OpenFindingJson| finding.is_outage_or_degraded() || self.causes_degradation_or_outage(finding);
        self.findings_list(invocation, "CAUSAL CHAIN (causes before effects)", "findings", is_relevant)
    }

    /// Adds the findings that keep defib from observing part of the cluster. They are always shown, because nothing
    /// else says why something is unknown. During an outage there is no room for their steps.
    fn push_monitoring_gaps(&self, page: &mut TerminalPage) {
        for finding in
            self.open_findings.iter().filter(|finding| diagnosis::finding_prevents_observing(&finding.key.finding))
        {
            page.push_line(&format!("! {} [{}]", finding.evidence, finding.key.finding));
        }
    }

    /// Lists the risks that cause no outage or degradation, and the recommendations.
    fn risks_and_advice(&self, invocation: &str) -> [TitledList; 2] {
        let risk =
            |finding: &OpenFindingJson| finding.severity == "risk" && !self.causes_degradation_or_outage(finding);
        [
            self.findings_list(invocation, "RISKS", "risks", risk),
            self.findings_list(invocation, "RECOMMENDATIONS", "recommendations", |finding| {
                finding.severity == "advice"
            }),
        ]
    }

    /// Decides whether a risk is listed in the causal chain instead of with the other risks.
    fn causes_degradation_or_outage(&self, risk: &OpenFindingJson) -> bool {
        let mut severe = self.open_findings.iter().filter(|finding| finding.is_outage_or_degraded());
        let same_rule = |cause: &FindingKeyJson| cause.finding == risk.key.finding;
        risk.severity == "risk" && severe.any(|finding| finding.explained_by.iter().any(same_rule))
    }
}

/// The reason why a condition is unknown, without the probe: a target that does not answer fails every probe alike.
fn probe_independent_reason(unknown: &UnevaluatedFindingJson) -> &str {
    match unknown.reason.underlying_reason() {
        UnknownReasonJson::ProbeNotConfigured { text: Some(text), .. } => text,
        // A fault on defib's side is the same for every probe.
        UnknownReasonJson::LocalError { text, .. } => text,
        UnknownReasonJson::ProbeFailed { text, .. } => text,
        _ => &unknown.message,
    }
}

fn severity_symbol(severity: &str) -> &'static str {
    match severity {
        "outage" | "degraded" => "✗",
        "risk" => "!",
        _ => "i",
    }
}

/// Prefixes `text` with `label`, in the label column.
fn with_label(label: &str, text: &(impl ToString + ?Sized), invocation: &str) -> String {
    format!("  {label:<8}{}", substitute_cli_invocation(&text.to_string(), invocation))
}

/// The node; empty for a finding about the cluster.
fn node_name_or_empty(key: &FindingKeyJson) -> &str {
    if key.scope == CLUSTER_SCOPE { "" } else { &key.scope }
}

/// Replaces `defib ` in backticked commands with the actual invocation, so that they run as printed.
pub fn substitute_cli_invocation(text: &str, invocation: &str) -> String {
    text.replace("`defib ", &format!("`{invocation} "))
}

/// Says where checks could not run. Follows "3 checks".
fn describe_skipped_check_scopes(scopes: &BTreeSet<&str>) -> String {
    let nodes: Vec<&str> = scopes.iter().copied().filter(|scope| *scope != CLUSTER_SCOPE).collect();
    if nodes.is_empty() {
        "could not run".to_owned()
    } else if scopes.contains(CLUSTER_SCOPE) {
        format!("could not run for {} and the cluster", nodes.join(", "))
    } else {
        format!("could not run for {}", join_with_and(&nodes))
    }
}

#[cfg(test)]
mod tests;
