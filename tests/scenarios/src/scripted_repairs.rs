//! Plays the repair of a case. A case names the playbook runs that end its outage, and the effects of each:
//!
//! ```text
//! repair: restart-apiserver cp2
//! effect: cp2 apiserver: healthy
//! ```
//!
//! defib only observes until the case's last fault is in place. Then it may run every playbook. The effects are
//! scripted, so this tests defib's decisions and verification, not what an action does to a real node.

use std::time::Duration;

use defib_config::playbook::{BUILTIN_PLAYBOOKS, load_playbooks};
use defib_engine::action::ActionRiskLevel;

use crate::script::ScenarioScript;
use crate::{ScenarioRunner, continue_scenario, render, run_script};

/// The time between two polls of the engine, and from the start of an action to its effects.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time for each repair to start and be verified.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// No other action may follow the last repair within this time.
const QUIET_PERIOD: Duration = Duration::from_secs(10 * 60);

/// Who starts the first repair of a case. Later repairs are automatic, except a reboot after a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStartMode {
    Automatic,
    /// An operator confirms `defib recover --playbook NAME --node NODE`, with a credential that permits it.
    Confirmed,
}

/// Why a case's repair did not complete.
#[derive(Debug, thiserror::Error)]
pub enum RepairFailure {
    #[error("{0}")]
    InvalidCase(String),
    #[error("{0} did not start")]
    NotStarted(String),
    #[error("defib did not verify {0}")]
    NotVerified(String),
    #[error("defib ran {0}, which is not the next repair of the case")]
    UnexpectedAction(String),
}

struct ScriptedRepair<'a> {
    playbook: &'a str,
    node: &'a str,
    /// Whether an operator who confirms the repair adds `--declare-failed` for its node.
    declares_failure: bool,
    effects: Vec<&'a str>,
}

/// Whether the case names a repair.
pub fn has_scripted_repair(text: &str) -> bool {
    text.lines().any(|line| line.starts_with("repair: "))
}

/// Returns the runner after defib has run and verified exactly the case's repairs, in their order.
pub fn play_scripted_repairs(text: &str, start: RepairStartMode) -> Result<ScenarioRunner, RepairFailure> {
    let repairs = parse_repairs(text).map_err(RepairFailure::InvalidCase)?;
    let mut runner = play_faults(text).map_err(RepairFailure::InvalidCase)?;
    if start == RepairStartMode::Confirmed {
        execute(&mut runner, "defib talos: roles os:admin")?;
    }
    execute(&mut runner, "defib reloads: act")?;
    let confirmed_count = count_repairs_in_one_confirmation(&repairs)?;
    for (index, repair) in repairs.iter().enumerate() {
        let is_confirmed = start == RepairStartMode::Confirmed && index < confirmed_count;
        play_repair(&mut runner, repair, index, is_confirmed)?;
    }
    advance(&mut runner, QUIET_PERIOD)?;
    match runner.started_repairs().into_iter().nth(repairs.len()) {
        Some(action) => Err(RepairFailure::UnexpectedAction(action)),
        None => Ok(runner),
    }
}

/// `defib recover` asks once for a leadership transfer and the reboot that it prepares.
fn count_repairs_in_one_confirmation(repairs: &[ScriptedRepair<'_>]) -> Result<usize, RepairFailure> {
    let [first, second, ..] = repairs else { return Ok(1) };
    let playbooks =
        load_playbooks(BUILTIN_PLAYBOOKS, None).map_err(|errors| RepairFailure::InvalidCase(errors.to_string()))?;
    let find = |name: &str| playbooks.iter().find(|playbook| playbook.name == name);
    let (Some(transfer), Some(reboot)) = (find(first.playbook), find(second.playbook)) else { return Ok(1) };
    let prepares_reboot = first.node == second.node
        && transfer.is_preparatory_leader_move()
        && transfer.trigger.rule.name == reboot.trigger.rule.name
        && reboot.risk_level() == ActionRiskLevel::InterruptsMachine;
    Ok(if prepares_reboot { 2 } else { 1 })
}

fn parse_repairs(text: &str) -> Result<Vec<ScriptedRepair<'_>>, String> {
    let mut repairs = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        if let Some(run) = line.strip_prefix("repair: ") {
            let (playbook, node) =
                run.split_once(' ').ok_or(format!("line {number}: expected `repair: PLAYBOOK NODE`"))?;
            let declares_failure = text.lines().any(|line| line.strip_prefix("declare-failed: ") == Some(node));
            repairs.push(ScriptedRepair { playbook, node, declares_failure, effects: Vec::new() });
        } else if let Some(effect) = line.strip_prefix("effect: ") {
            let repair = repairs.last_mut().ok_or(format!("line {number}: an effect must follow its repair"))?;
            repair.effects.push(effect);
        }
    }
    Ok(repairs)
}

/// Plays the case in mode `observe`, without the time that passes after its last fault.
fn play_faults(text: &str) -> Result<ScenarioRunner, String> {
    let mut script = ScenarioScript::parse(text)?;
    while script.inputs.pop_if(|input| input.command.starts_with("run ") || input.command == "screen").is_some() {}
    let verbose = render::VerboseFindingsAndChecks::default();
    run_script(&script, "; observe; armed everything", verbose).map(|(runner, _)| runner)
}

/// `index` is the number of earlier repairs.
fn play_repair(
    runner: &mut ScenarioRunner,
    repair: &ScriptedRepair<'_>,
    index: usize,
    is_confirmed: bool,
) -> Result<(), RepairFailure> {
    let ScriptedRepair { playbook, node, declares_failure, effects } = repair;
    let declaration = if *declares_failure { format!(" declare-failed {node}") } else { String::new() };
    let name = format!("{playbook} {node}");
    let mut polls = 0..REPAIR_TIMEOUT.as_secs() / POLL_INTERVAL.as_secs();
    while runner.started_repairs().len() == index {
        polls.next().ok_or_else(|| RepairFailure::NotStarted(name.clone()))?;
        if is_confirmed {
            execute(runner, &format!("operator recover playbook {playbook} node {node}{declaration}"))?;
        }
        advance(runner, POLL_INTERVAL)?;
    }
    if let Some(action) = runner.started_repairs().into_iter().nth(index).filter(|action| *action != name) {
        return Err(RepairFailure::UnexpectedAction(action));
    }
    advance(runner, POLL_INTERVAL)?;
    for effect in effects {
        execute(runner, effect)?;
    }
    while runner.verified_run_count() == index {
        polls.next().ok_or_else(|| RepairFailure::NotVerified(name.clone()))?;
        advance(runner, POLL_INTERVAL)?;
    }
    Ok(())
}

fn advance(runner: &mut ScenarioRunner, time: Duration) -> Result<(), RepairFailure> {
    execute(runner, &format!("run {}s", time.as_secs()))
}

fn execute(runner: &mut ScenarioRunner, input: &str) -> Result<(), RepairFailure> {
    continue_scenario(runner, input).map(drop).map_err(RepairFailure::InvalidCase)
}
