//! `defib explain`: why defib acts, or what blocks it: every finding with its causes, every block with its figures.
//!
//! The daemon is asked first, because only the daemon knows since when. Without a daemon, `explain` looks once and says
//! so. After a rehearsal has ended there is no cluster to look at, so nothing is explained.

use defib_engine::playbook::Playbook;

use super::call::{CallError, Caller, unreached, unwatched};
use super::recover::plan::{self, Wanted};
use super::{Exit, Output, again, check, error_line, known, known_node, out_json, real, runtime, wrapped};
use crate::api::{ClusterStateJson, CommandRequest, HealthLevel, OfferedPlanJson, PlaybookPlanJson};
use crate::config::Config;
use crate::journal;
use crate::report::blocked::{lines_by_blocker, lines_by_playbook};
use crate::report::status_screen;
use crate::yaml::suggest_or_list;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib explain                                  every cluster\n  \
    defib explain prod --playbook restart-kubelet  one playbook, with every check\n  \
    defib explain prod --node cp2 --output json\n  \
    defib explain --all                            every playbook on every node, and why it would run or not\n\n\
    Exit codes: 0 healthy or at risk, 1 outage, 2 misuse, 4 unknown, 5 degraded, or at risk with --strict")]
pub(super) struct Typed {
    /// Only this cluster
    #[arg(value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Only this playbook, also where no open finding calls for it
    #[arg(long, value_name = "NAME")]
    playbook: Option<String>,
    /// Only this node, also where no open finding calls for anything there
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Every playbook on every node, also those that no open finding calls for, and what blocks each
    #[arg(long)]
    all: bool,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
    /// End with 5 also where a cluster is at risk
    #[arg(long)]
    strict: bool,
}

/// The greatest number of armed playbooks that are named.
const ARMED_NAMED: usize = 4;

/// The explanation of one cluster.
#[derive(serde::Serialize)]
struct Explained {
    #[serde(flatten)]
    state: ClusterStateJson,
    /// What defib would do if an operator asked for it.
    plans: Vec<OfferedPlanJson>,
    /// The other plans. They are shown with `--all`.
    #[serde(skip)]
    rest: Vec<OfferedPlanJson>,
}

pub(super) fn main(typed: &Typed, config: Config, playbooks: Vec<Playbook>) -> Exit {
    if let Some(Err(exit)) = typed.cluster.as_deref().map(|name| known(name, &config)) {
        return exit;
    }
    if let Some(node) = &typed.node {
        let mut clusters =
            config.clusters.iter().filter(|one| typed.cluster.as_ref().is_none_or(|name| *name == one.name));
        if let Some(first) =
            clusters.clone().next().filter(|_| !clusters.any(|one| one.nodes.iter().any(|own| own.name == *node)))
            && let Err(exit) = known_node(node, first)
        {
            return exit;
        }
    }
    let names: Vec<_> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
    if let Some(name) = typed.playbook.as_deref().filter(|name| !names.contains(name)) {
        error_line(&format!("defib: no playbook {name}; {}", suggest_or_list(name, &names, "there are")));
        return Exit::Misuse;
    }
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let mut explained = match runtime.block_on(ask(typed, &Caller::new(&config.journal_dir))) {
        Ok(explained) => explained,
        Err(error @ CallError::Absent(_)) if journal::writer_pid(&config.journal_dir).is_none() => {
            if let Err(exit) = real(&config) {
                return exit;
            }
            error_line(&format!("defib: {error}; what follows was seen once, by one look"));
            if let Some(text) = without_daemon(typed, &config) {
                error_line(&text);
            }
            let look = check::Typed::of(typed.cluster.clone(), typed.output, typed.strict);
            return check::main(&look, config, playbooks);
        }
        Err(error) => return unreached(&error, &config),
    };
    let unwatched = match typed.cluster {
        Some(_) => Vec::new(),
        None => unwatched(&config, explained.iter().map(|one| one.state.cluster.as_str())),
    };
    let exit = Exit::of(explained.iter().map(|one| one.state.headline.state), !unwatched.is_empty(), typed.strict);
    if typed.output == Output::Json {
        if typed.all {
            explained.iter_mut().for_each(|one| one.plans.append(&mut one.rest));
        }
        return out_json(&explained).max(exit);
    }
    let defib = again(&config);
    wrapped(explained.iter().flat_map(|one| lines(one, typed, &defib)).chain(unwatched));
    exit
}

/// The options that one look cannot answer, and the command that can. None if no such option is given.
fn without_daemon(typed: &Typed, config: &Config) -> Option<String> {
    let playbook = typed.playbook.iter().map(|name| format!("--playbook {name}"));
    let node = typed.node.iter().map(|name| format!("--node {name}"));
    let options = playbook.chain(node).chain(typed.all.then(|| "--all".to_owned())).collect::<Vec<_>>().join(" ");
    let cluster = match &typed.cluster {
        _ if config.clusters.len() == 1 => String::new(),
        named => format!(" --cluster {}", named.as_deref().unwrap_or("NAME")),
    };
    let command = format!("{} recover --dry-run{cluster} {options}", again(config));
    (!options.is_empty())
        .then(|| format!("defib: one look ignores {options}. To see what playbooks would do: {command}"))
}

async fn ask(typed: &Typed, caller: &Caller) -> Result<Vec<Explained>, CallError> {
    let path = typed.cluster.as_ref().map_or_else(|| "status".to_owned(), |name| format!("status?cluster={name}"));
    let states: Vec<ClusterStateJson> = caller.get(&path).await?;
    let mut explained = Vec::new();
    for state in states {
        let asked = CommandRequest {
            cluster: Some(state.cluster.clone()),
            playbook: typed.playbook.clone(),
            node: typed.node.clone(),
            preview: true,
            ..CommandRequest::default()
        };
        let answer = caller.preview(&asked).await?;
        let wanted = Wanted { playbook: typed.playbook.as_deref(), node: typed.node.as_deref(), all: typed.all };
        let (plans, rest) = wanted.split(answer.plans);
        explained.push(Explained { state, plans, rest });
    }
    Ok(explained)
}

fn lines(one: &Explained, typed: &Typed, defib: &str) -> Vec<String> {
    let state = &one.state;
    let mut notices = plan::notices(state);
    if state.mode != "observe" && state.pauses.is_empty() && state.headline.state != HealthLevel::Healthy {
        notices.push("  first   `defib pause --reason WHY`, if you restart a node yourself".to_owned());
    }
    let mut lines = status_screen::render_explain(state, &notices, defib);
    lines.push(String::new());
    lines.extend(decided(state, typed));
    // One playbook or one node is shown with every check.
    if !typed.all && (typed.playbook.is_some() || typed.node.is_some()) {
        lines.extend(one.plans.iter().flat_map(plan::lines));
    }
    if typed.all {
        lines.extend(plan::every(one.plans.iter().chain(&one.rest)));
    } else {
        lines.extend(plan::left_out(one.rest.len()));
    }
    lines
}

/// What defib does by itself, what it would do, and what blocks the rest.
fn decided(state: &ClusterStateJson, typed: &Typed) -> Vec<String> {
    let armed = match state.allowed_playbooks.len() {
        0 => "nothing".to_owned(),
        1..=ARMED_NAMED => state.allowed_playbooks.join(", "),
        many => format!("{many} playbooks"),
    };
    let mut lines = vec![format!("PLAYBOOKS in mode {}; allowed: {armed}", state.mode)];
    if let Some(why) = &state.without_journal {
        lines.push(format!("  nothing, ever: {why}"));
    }
    if let Some(why) = &state.observe_only_reason {
        lines.push(format!("  nothing, until that is mended: {why}"));
    }
    let asked = |playbook: &str, node: &str| {
        typed.playbook.as_ref().is_none_or(|name| playbook == *name)
            && typed.node.as_ref().is_none_or(|name| node == *name)
    };
    let run = state.run.as_ref().filter(|run| asked(&run.playbook, &run.node));
    lines.extend(run.map(|run| format!("  {} {}: {}", run.playbook, run.node, run.phase)));
    let wanted = |plan: &&PlaybookPlanJson| {
        let runs = run.is_some_and(|run| run.playbook == plan.playbook && run.node == plan.node);
        !runs && asked(&plan.playbook, &plan.node) && (typed.all || typed.playbook.is_some() || !plan.inapplicable)
    };
    let plans: Vec<&PlaybookPlanJson> = state.decisions.iter().filter(wanted).collect();
    if plans.is_empty() && run.is_none() {
        lines.push("  nothing: no open finding calls for a playbook that is allowed".to_owned());
    }
    for plan in plans.iter().filter(|plan| plan.would_run) {
        let lacks: Vec<&str> = plan.blockers.iter().map(|hold| hold.text.as_str()).collect();
        let lacks = if lacks.is_empty() { "starts now".to_owned() } else { format!("ready, but {}", lacks.join("; ")) };
        lines.push(format!("  {} {}: {lacks}", plan.playbook, plan.node));
        lines.extend(plan.unproven.then(|| plan::UNPROVEN.to_owned()));
    }
    let held = plans.iter().filter(|plan| !plan.would_run);
    let held = held.map(|plan| (plan.playbook.as_str(), plan.node.as_str(), plan.blockers.as_slice()));
    // Playbooks that were asked for are shown with everything that blocks them.
    let one = typed.all || typed.playbook.is_some() || typed.node.is_some();
    let held = if one {
        lines_by_playbook(held)
    } else {
        lines_by_blocker(held).iter().map(|text| format!("  {text}")).collect()
    };
    if !held.is_empty() {
        lines.push("BLOCKED, and by what".to_owned());
    }
    lines.extend(held);
    lines
}
