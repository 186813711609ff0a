//! Checks that what defib shows does not contradict itself. Runs in every scenario, case and rehearsal.
//!
//! The check of the steps reads the text, as an operator does, and shares no code with their selection.

use std::collections::BTreeSet;

use defib_engine::interface::record::Explanation;
use defib_engine::interface::settings::OperatingMode;
use defib_journal::{NewRecord, RecordBody, RecordRow};
use defib_presentation::api::{
    ClusterStateJson, FindingKeyJson, MonitoredClusterInfo, PlaybookDecisionJson, UnblockConditionJson,
};
use defib_presentation::report::incidents;
use defib_presentation::report::postmortem::{PostmortemInput, build_postmortem};
use defib_presentation::report::timeline::TimelineBuilder;

/// Parts of the commands that stop a node's etcd member, and so its API server.
const STOP_COMMANDS: [&str; 10] = [
    "qm reboot",
    "qm reset",
    "qm stop",
    " reboot",
    " reset ",
    "service etcd restart",
    "restart k3s",
    "restart rke2",
    "restart k0s",
    "restart --no-block etcd",
];

/// Whether the command of this step does what the warning is against.
fn contradicts(warning: &str, step: &str, command: &str) -> bool {
    let stops_apiserver = command.contains("crictl stop") && command.contains("apiserver")
        || command.contains("restart -k") && step.contains("API server");
    !command.starts_with("defib ")
        && (STOP_COMMANDS.iter().any(|stop| command.contains(stop)) || stops_apiserver && !warning.contains("quorum"))
}

/// Checks that no step stops a node that the same screen says not to restart.
///
/// # Errors
/// Returns the warning and the step.
pub fn check_steps_against_warnings(cluster: &MonitoredClusterInfo, state: &ClusterStateJson) -> Result<(), String> {
    let of_findings = state
        .open_findings
        .iter()
        .flat_map(|finding| finding.next_steps.iter().map(|step| (Some(&finding.key.scope), step.to_string())));
    let steps =
        Vec::from_iter(state.headline.next_steps.iter().map(|step| (None, step.to_string())).chain(of_findings));
    let texts = steps.iter().map(|(_, step)| step).chain([&state.headline.state_description]);
    let warnings =
        texts.flat_map(|text| text.split("o not restart ").skip(1)).filter_map(|rest| rest.split('.').next());
    let nodes_in = |text: &str| {
        let words = BTreeSet::from_iter(
            text.split(|letter: char| !letter.is_alphanumeric() && !"-.".contains(letter))
                .map(|word| word.trim_end_matches('.')),
        );
        let nodes = cluster.nodes.iter().zip(&cluster.node_addresses);
        Vec::from_iter(
            nodes.filter(|(node, address)| words.contains(node.as_str()) || words.contains(address.as_str())),
        )
    };
    for warning in warnings {
        for (scope, step) in &steps {
            for command in step.split('`').skip(1).step_by(2).filter(|code| contradicts(warning, step, code)) {
                let before = step.split(command).next().unwrap_or_default();
                let sentence = before.rsplit(". ").next().unwrap_or_default();
                let of_scope = scope.map(|scope| nodes_in(scope)).unwrap_or_default();
                let targets =
                    [nodes_in(command), of_scope, nodes_in(sentence)].into_iter().find(|nodes| !nodes.is_empty());
                if targets.unwrap_or_default().iter().any(|node| nodes_in(warning).contains(node)) {
                    return Err(format!("the screen says `do not restart {warning}`, and also: {step}"));
                }
            }
        }
    }
    Ok(())
}

/// Checks that the screen does not deny having a repair while it lists a playbook that is only blocked.
///
/// # Errors
/// Returns the denial and the playbook.
pub(crate) fn check_blocked_repairs_are_not_denied(state: &ClusterStateJson) -> Result<(), String> {
    let activity = &state.headline.current_activity_text;
    let is_only_blocked = |plan: &&PlaybookDecisionJson| {
        let mut conditions = plan.blockers.iter().map(|blocker| &blocker.unblock_condition);
        !plan.is_read_only && conditions.all(|condition| *condition != UnblockConditionJson::RequiresAnotherNode)
    };
    match state.playbook_evaluations.iter().find(is_only_blocked) {
        Some(plan) if activity.contains("no automatic repair") => {
            Err(format!("defib {activity} But {} on {} is only blocked", plan.playbook, plan.node))
        }
        _ => Ok(()),
    }
}

/// Checks that the report, the timeline and a rehearsal's summary agree with each incident's last explanation.
/// `rows` are the whole journal of one cluster.
///
/// # Errors
/// Returns the first difference.
pub fn check_incident_views(
    cluster: &MonitoredClusterInfo,
    mode: OperatingMode,
    rows: &[RecordRow],
) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    let mut explanations = Vec::new();
    for row in rows.iter().rev() {
        if let RecordBody::Incident(record) = &row.body
            && seen.insert(&record.incident)
            && record.merged_into.is_none()
        {
            let explanation = record.explanation().ok_or_else(|| format!("{} has no explanation", record.incident))?;
            check_incident(cluster, mode, rows, &record.incident, &explanation)
                .map_err(|error| format!("{}: {error}", record.incident))?;
            explanations.push(explanation);
        }
    }
    let summary = incidents::main_explanation(rows.iter().map(|row| &row.body));
    let had_outage = explanations.iter().any(|explanation| explanation.outage_count() > 0);
    match &summary {
        Some(main) if explanations.contains(main) && (main.outage_count() > 0) == had_outage => Ok(()),
        None if explanations.is_empty() => Ok(()),
        _ => Err(format!("the summary is about {summary:?}")),
    }
}

fn check_incident(
    cluster: &MonitoredClusterInfo,
    mode: OperatingMode,
    rows: &[RecordRow],
    id: &str,
    explanation: &Explanation,
) -> Result<(), String> {
    let cause = &explanation.cause;
    if let Some(deeper) = explanation.all_causes(cause).first() {
        return Err(format!("the root cause {cause} has the cause {deeper}"));
    }
    let end_ms = rows.iter().map(|row| row.at_ms).max().unwrap_or_default();
    let input = PostmortemInput {
        cluster_and_mode: cluster.with_operating_mode(mode),
        incident: id,
        rows,
        unreadable_journal_row_ids: &[],
        journal_end_ms: end_ms,
        daemon_running: true,
        simulated: true,
        checks_own_connectivity: true,
    };
    let report = build_postmortem(input).ok_or("there is no report")?;
    if report.root_cause != Some(FindingKeyJson::from(cause)) {
        return Err(format!("the root cause is {cause}, but the report has {:?}", report.root_cause));
    }
    let downtime = explanation.downtime(defib_engine::time::UnixMs(end_ms));
    if (u128::from(report.outage_duration_ms), report.key_facts.outage_count)
        != (downtime.as_millis(), explanation.outage_count())
    {
        return Err(format!("the downtime is {downtime:?}, but the report has {} ms", report.outage_duration_ms));
    }
    let mut timeline = TimelineBuilder::new(cluster.playbooks.clone(), false);
    let mut entries = Vec::new();
    for row in rows.iter().filter(|row| !matches!(&row.body, RecordBody::Incident(record) if record.incident != id)) {
        entries.extend(timeline.drain_finished_entries(defib_engine::time::UnixMs(row.at_ms)));
        timeline.apply_new_record(&NewRecord {
            at_ms: row.at_ms,
            cluster: row.cluster.clone(),
            body: row.body.clone(),
        });
    }
    entries.extend(timeline.drain_all());
    match entries.iter().rev().find_map(|entry| entry.root_cause.as_ref()) {
        Some(last) if last != cause.rule_name => {
            Err(format!("the root cause is {cause}, but the timeline ends with {last}"))
        }
        _ => Ok(()),
    }
}
