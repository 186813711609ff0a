//! `defib explain`: shows why defib acts or is blocked: each finding with its causes, each failed safety check
//! (blocker) with its values.
//!
//! Queries the daemon first, because only the daemon knows when a finding began. Without a daemon it probes once and
//! says so. After a rehearsal has ended there is no cluster to probe, so nothing is explained.
//!
//! A *plan* is what one playbook would do on one node if an operator started it.

use defib_config::Config;
use defib_engine::playbook::Playbook;
use defib_formats::yaml::suggest_or_list_candidates;
use defib_presentation::api::{
    ClusterStateJson, HealthLevel, OperatorCommandRequest, PlaybookDecisionJson, RecoverPlanJson,
};
use defib_presentation::report::blocked_playbooks::{render_lines_by_blocker, render_lines_by_playbook};
use defib_presentation::report::status_screen;

use super::daemon_client::{DaemonClient, DaemonClientError, report_daemon_unreachable, unmonitored_cluster_lines};
use super::output::wrap_with_hanging_indent;
use super::recover::plan_display::{self, PlanFilter};
use super::{
    CliExit, OutputFormat, build_tokio_runtime, check, defib_command_prefix, print_error, print_json,
    print_wrapped_lines, reject_simulation_journal, report_usage_error, require_configured_cluster,
    require_configured_node,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Explain all clusters\n  \
                  defib explain\n\n  \
                  # Show one playbook with all its safety checks\n  \
                  defib explain prod --playbook restart-kubelet\n\n  \
                  # Explain one node, as JSON\n  \
                  defib explain prod --node cp2 --output json\n\n  \
                  # Show why each playbook can or cannot run on each node\n  \
                  defib explain --all\n\nExit codes: 0 healthy or at risk, 1 outage, 2 usage error, 4 cluster \
                  state unknown, 5 degraded (or at risk with --strict)")]
pub(super) struct ExplainArgs {
    /// Limit the output to this cluster
    #[arg(value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Show only this playbook, even if no current finding matches it
    #[arg(long, value_name = "NAME")]
    playbook: Option<String>,
    /// Show only this node, even if it has no problems
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Show all risks and recommendations, and why each playbook can or cannot run on each node
    #[arg(long)]
    all: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
    /// Also exit with code 5 if a cluster is at risk
    #[arg(long)]
    strict: bool,
}

impl ExplainArgs {
    fn has_filter(&self) -> bool {
        self.playbook.is_some() || self.node.is_some()
    }
}

/// Above this number, allowed playbooks are counted instead of listed.
const MAX_LISTED_PLAYBOOKS: usize = 4;
/// During an outage, risks and recommendations are shown only if they fit in this many lines per cluster.
const MAX_OUTAGE_LINES: usize = 100;

#[derive(serde::Serialize)]
struct ClusterExplanation {
    #[serde(flatten)]
    state: ClusterStateJson,
    /// What defib would do if an operator asked for it.
    plans: Vec<RecoverPlanJson>,
    /// Shown only with `--all`.
    #[serde(skip)]
    hidden_plans: Vec<RecoverPlanJson>,
}

pub(super) fn main(args: &ExplainArgs, config: Config, playbooks: Vec<Playbook>) -> CliExit {
    if let Err(exit) = validate_args(args, &config, &playbooks) {
        return exit;
    }
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let mut explanations = match runtime.block_on(fetch_explanations(args, &DaemonClient::new(&config.journal_dir))) {
        Ok(explanations) => explanations,
        Err(error @ DaemonClientError::NotListening(_)) if defib_journal::writer_pid(&config.journal_dir).is_none() => {
            if let Err(exit) = reject_simulation_journal(&config) {
                return exit;
            }
            print_error(&format!("defib: {error}; running a one-time check instead"));
            if let Some(text) = ignored_options_warning(args, &config) {
                print_error(&text);
            }
            let check_args = check::CheckArgs::new(args.cluster.clone(), args.output, args.strict);
            return check::main(&check_args, config, playbooks);
        }
        Err(error) => return report_daemon_unreachable(&error, &config),
    };
    let unmonitored = match args.cluster {
        Some(_) => Vec::new(),
        None => unmonitored_cluster_lines(
            &config,
            explanations.iter().map(|explanation| explanation.state.cluster.as_str()),
        ),
    };
    let exit = CliExit::from_health_levels(
        explanations.iter().map(|explanation| explanation.state.headline.health_level),
        !unmonitored.is_empty(),
        args.strict,
    );
    if args.output == OutputFormat::Json {
        if args.all {
            explanations.iter_mut().for_each(|explanation| explanation.plans.append(&mut explanation.hidden_plans));
        }
        return print_json(&explanations).max(exit);
    }
    let command_prefix = defib_command_prefix(&config);
    print_wrapped_lines(
        explanations
            .iter()
            .flat_map(|explanation| render_explanation(explanation, args, &command_prefix))
            .chain(unmonitored),
    );
    exit
}

/// Checks that the cluster, the node and the playbook in the arguments exist.
fn validate_args(args: &ExplainArgs, config: &Config, playbooks: &[Playbook]) -> Result<(), CliExit> {
    if let Some(name) = &args.cluster {
        require_configured_cluster(name, config)?;
    }
    if let Some(node) = &args.node {
        let clusters: Vec<_> = config
            .clusters
            .iter()
            .filter(|cluster| args.cluster.as_ref().is_none_or(|name| *name == cluster.name))
            .collect();
        let is_known = clusters.iter().flat_map(|cluster| &cluster.nodes).any(|candidate| candidate.name == *node);
        if !is_known && let Some(first) = clusters.first() {
            require_configured_node(node, first)?;
        }
    }
    let names: Vec<_> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
    if let Some(name) = args.playbook.as_deref()
        && !names.contains(&name)
    {
        return Err(report_usage_error(&format!(
            "unknown playbook {name}; {}",
            suggest_or_list_candidates(name, &names, "the playbooks are")
        )));
    }
    Ok(())
}

/// Returns a warning about options that need the daemon, with an alternative command. `None` if none was given.
fn ignored_options_warning(args: &ExplainArgs, config: &Config) -> Option<String> {
    let mut options = Vec::new();
    if let Some(name) = &args.playbook {
        options.push(format!("--playbook {name}"));
    }
    if let Some(name) = &args.node {
        options.push(format!("--node {name}"));
    }
    if args.all {
        options.push("--all".to_owned());
    }
    if options.is_empty() {
        return None;
    }
    let options = options.join(" ");
    let cluster = if config.clusters.len() == 1 {
        String::new()
    } else {
        format!(" --cluster {}", args.cluster.as_deref().unwrap_or("NAME"))
    };
    let command = format!("{} recover --dry-run{cluster} {options}", defib_command_prefix(config));
    Some(format!(
        "defib: without the daemon, this command ignores {options}. To see what playbooks would do, run: {command}"
    ))
}

async fn fetch_explanations(
    args: &ExplainArgs,
    client: &DaemonClient,
) -> Result<Vec<ClusterExplanation>, DaemonClientError> {
    let path = match &args.cluster {
        Some(name) => format!("status?cluster={name}"),
        None => "status".to_owned(),
    };
    let states: Vec<ClusterStateJson> = client.get(&path).await?;
    let mut explanations = Vec::new();
    for state in states {
        let request = OperatorCommandRequest {
            cluster: Some(state.cluster.clone()),
            playbook: args.playbook.clone(),
            node: args.node.clone(),
            is_preview: true,
            ..OperatorCommandRequest::default()
        };
        let response = client.preview_recovery_plans(&request).await?;
        let filter = PlanFilter {
            playbook: args.playbook.as_deref(),
            node: args.node.as_deref(),
            include_untriggered: args.all,
        };
        let (plans, hidden_plans) = filter.split_shown_and_hidden_plans(response.plans);
        explanations.push(ClusterExplanation { state, plans, hidden_plans });
    }
    Ok(explanations)
}

fn render_explanation(explanation: &ClusterExplanation, args: &ExplainArgs, command_prefix: &str) -> Vec<String> {
    let state = &explanation.state;
    let mut notices = plan_display::render_daemon_notices(state);
    let may_repair = state.mode != "observe" && state.pauses.is_empty() && !state.lacks_node_access();
    if may_repair && state.headline.health_level != HealthLevel::Healthy {
        let note = "If you need to restart a node, run `defib pause --reason \"manual restart\"` first.";
        notices.push(format!("  note    {note}"));
    }
    let playbook_lines = render_playbooks(explanation, args);
    let max_lines = if state.headline.health_level == HealthLevel::Outage && !args.all {
        MAX_OUTAGE_LINES.saturating_sub(playbook_lines.iter().map(|line| wrap_with_hanging_indent(line).len()).sum())
    } else {
        usize::MAX
    };
    [status_screen::render_explain_screen(state, &notices, command_prefix, max_lines), playbook_lines].concat()
}

fn render_playbooks(explanation: &ClusterExplanation, args: &ExplainArgs) -> Vec<String> {
    let mut lines = vec![String::new()];
    lines.extend(render_decisions(&explanation.state, args));
    // One playbook or one node is shown with every check.
    if !args.all && args.has_filter() {
        lines.extend(explanation.plans.iter().flat_map(plan_display::render_plan));
    }
    if args.all {
        lines.extend(plan_display::render_plan_summaries(explanation.plans.iter().chain(&explanation.hidden_plans)));
    } else {
        lines.extend(plan_display::hidden_plans_note(explanation.hidden_plans.len()));
    }
    lines
}

/// Renders the active run, the playbooks that would run, and the blockers of the rest.
fn render_decisions(state: &ClusterStateJson, args: &ExplainArgs) -> Vec<String> {
    let allowed = match state.allowed_playbooks.len() {
        0 => "none".to_owned(),
        1..=MAX_LISTED_PLAYBOOKS => state.allowed_playbooks.join(", "),
        count => format!("{count} playbooks"),
    };
    let mode = defib_presentation::report::journal_record_line::describe_mode(&state.mode);
    let mut lines = vec![format!("PLAYBOOKS ({mode}; {allowed} configured)")];
    if let Some(reason) = &state.missing_journal_reason {
        lines.push(format!("  Repairs are disabled ({reason})."));
    }
    if let Some(reason) = &state.observe_only_reason {
        lines.push(format!("  Repairs are disabled until this is fixed ({reason})."));
    }
    let is_selected = |playbook: &str, node: &str| {
        args.playbook.as_ref().is_none_or(|name| playbook == *name)
            && args.node.as_ref().is_none_or(|name| node == *name)
    };
    let run = state.active_run.as_ref().filter(|run| is_selected(&run.playbook, &run.node));
    if let Some(run) = run {
        lines.push(format!("  {} on {}: defib {}", run.playbook, run.node, run.phase));
    }
    let is_shown = |evaluation: &&PlaybookDecisionJson| {
        let is_running = run.is_some_and(|run| run.playbook == evaluation.playbook && run.node == evaluation.node);
        !is_running
            && is_selected(&evaluation.playbook, &evaluation.node)
            && (args.all || args.playbook.is_some() || !evaluation.is_inapplicable_or_read_only)
    };
    let evaluations: Vec<&PlaybookDecisionJson> = state.playbook_evaluations.iter().filter(is_shown).collect();
    if evaluations.is_empty() && run.is_none() {
        let level = state.headline.health_level;
        let text = if level == HealthLevel::Healthy {
            "Nothing to repair."
        } else if args.has_filter() {
            "No allowed playbook matches your selection."
        } else if level == HealthLevel::Unknown {
            "No allowed playbook applies."
        } else if defib_presentation::api::find_disallowed_repair(&state.playbook_evaluations).is_some() {
            "A playbook applies, but defib.yaml does not allow it."
        } else {
            "defib has no automatic repair for this problem."
        };
        lines.push(format!("  {text}"));
    }
    for evaluation in evaluations.iter().filter(|evaluation| evaluation.lacks_only_operator_permission) {
        let pending: Vec<&str> = evaluation.blockers.iter().map(|blocker| blocker.text.as_str()).collect();
        let pending =
            if pending.is_empty() { "starting now".to_owned() } else { format!("ready, but {}", pending.join("; ")) };
        lines.push(format!("  {} on {}: {pending}", evaluation.playbook, evaluation.node));
        if evaluation.is_only_tested_in_simulation {
            lines.push(plan_display::SIMULATION_ONLY_PLAYBOOK_WARNING.to_owned());
        }
    }
    let blocked = evaluations.iter().filter(|evaluation| !evaluation.lacks_only_operator_permission);
    let blocked = blocked
        .map(|evaluation| (evaluation.playbook.as_str(), evaluation.node.as_str(), evaluation.blockers.as_slice()));
    // Explicitly selected playbooks are shown with all their blockers.
    let detailed = args.all || args.has_filter();
    let blocked = if detailed {
        render_lines_by_playbook(blocked)
    } else {
        render_lines_by_blocker(blocked).iter().map(|text| format!("  {text}")).collect()
    };
    if !blocked.is_empty() {
        lines.push("BLOCKED".to_owned());
    }
    lines.extend(blocked);
    lines
}
