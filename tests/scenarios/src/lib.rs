//! Plays a scenario (a scripted outage) against the engine, in virtual time. Its first input line configures the
//! cluster with `; `-separated clauses, and the others change what probes see. `README.md` describes the syntax.
//!
//! This is a separate crate so that Cargo can optimize it: a test run plays several hundred virtual hours.

mod api_objects;
mod certificates;
mod component_evidence;
mod crash_loop;
mod credentials;
mod explanation_checker;
mod hypervisor;
mod input_synonyms;
mod jobs;
mod leases;
mod logs;
mod metrics;
mod node;
mod node_facts;
mod node_function;
mod node_state_overrides;
mod probe_response;
mod render;
mod runner;
mod script;
mod scripted_repairs;
mod systemd_units;
mod view_checker;
mod workers;
mod world;
mod wrong_machine_at_address;

use std::sync::Mutex;

pub use explanation_checker::{ExplanationChecker, ExplanationViolation};
pub use runner::ScenarioRunner;
pub use scripted_repairs::{RepairFailure, RepairStartMode, has_scripted_repair, play_scripted_repairs};
pub use view_checker::{check_incident_views, check_steps_against_warnings};

/// Plays the scenario `name`, and returns its text with the actual output filled in.
pub fn run_scenario_file(name: &str, text: &str) -> Result<String, String> {
    let script = script::ScenarioScript::parse(text)?;
    let (runner, output) =
        run_script(&script, "", render::VerboseFindingsAndChecks::for_scenario(name, &script.opening_comment)?)?;
    if let Some(last) = script.inputs.last() {
        runner
            .check_all_scripted_events_happened()
            .map_err(|error| format!("line {}: the scenario ends, but {error}", last.line_number))?;
    }
    Ok(script.render_with_output(&output))
}

/// Plays a file with extra `clauses` for its cluster, and returns the runner in its final state.
pub fn run_scenario_with_extra_cluster_options(text: &str, clauses: &str) -> Result<ScenarioRunner, String> {
    run_script(&script::ScenarioScript::parse(text)?, clauses, render::VerboseFindingsAndChecks::default())
        .map(|(runner, _)| runner)
}

/// Continues a scenario with one more input line, and returns its output.
pub fn continue_scenario(runner: &mut ScenarioRunner, input: &str) -> Result<Vec<String>, String> {
    runner.execute_line(&input_synonyms::normalize(input)).map_err(|error| format!("`{input}`: {error}"))
}

/// Plays a file for `make play`. Returns each input line with its events in full sentences, then the status screen,
/// then the repairs as `ACTS ["playbook node", …]`. Unless the file sets a mode, all playbooks run automatically.
/// Also returns the runner in its final state.
pub fn play_to_transcript(text: &str) -> Result<(Vec<String>, ScenarioRunner), String> {
    let script = script::ScenarioScript::parse(text)?;
    let mut clauses = script.inputs.iter().take(1).flat_map(|cluster| cluster.command.split("; "));
    let sets_mode = clauses.any(|clause| ["observe", "ask", "act"].contains(&clause));
    // `armed everything` allows every playbook.
    let defaults = if sets_mode { "" } else { "; act; armed everything" };
    let (runner, output) = run_script(&script, defaults, render::VerboseFindingsAndChecks::everything())?;
    let mut lines = Vec::new();
    for (input, events) in script.inputs.iter().zip(output) {
        lines.push(format!("> {}", input.command));
        lines.extend(events);
    }
    lines.push(String::new());
    lines.extend(runner.status_screen_lines());
    lines.push(format!("ACTS {:?}", runner.started_repairs()));
    Ok((lines, runner))
}

/// Executes every input line. Returns the runner and the output of each line. `verbose` selects the findings and
/// safety checks that are printed in full.
fn run_script(
    script: &script::ScenarioScript,
    clauses: &str,
    verbose: render::VerboseFindingsAndChecks,
) -> Result<(ScenarioRunner, Vec<Vec<String>>), String> {
    let mut inputs = script.inputs.iter().map(|input| (input, input_synonyms::normalize(&input.command)));
    let at_line = |input: &script::ScenarioInput, error: String| format!("line {}: {error}", input.line_number);
    let (first, cluster) = inputs.next().ok_or("there is no input line")?;
    let mut runner =
        ScenarioRunner::new(&format!("{cluster}{clauses}"), verbose).map_err(|error| at_line(first, error))?;
    let mut output = vec![Vec::new()];
    for (input, command) in inputs {
        // Log lines are verbatim, so no synonym may be replaced in them.
        if runner.apply_if_log_or_config_line(&input.command).map_err(|error| at_line(input, error))? {
            output.push(Vec::new());
            continue;
        }
        output.push(runner.execute_line(&command).map_err(|error| at_line(input, error))?);
    }
    runner.check_incident_views().map_err(|error| format!("the views of an incident disagree: {error}"))?;
    Ok((runner, output))
}

/// Applies `operation` to all items in parallel, and returns the results in order.
pub fn map_in_parallel<T: Sync, R: Send>(
    items: &[T],
    operation: impl Fn(&T) -> Result<R, String> + Sync,
) -> Result<Vec<R>, String> {
    let queue = Mutex::new(items.iter().enumerate());
    let worker = || {
        Vec::from_iter(std::iter::from_fn(|| queue.lock().ok()?.next()).map(|(index, item)| (index, operation(item))))
    };
    let mut results = std::thread::scope(|scope| {
        let parallelism = std::thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..parallelism).map(|_| scope.spawn(worker)).collect();
        threads.into_iter().try_fold(Vec::new(), |mut results, thread| {
            results.extend(thread.join().map_err(|_| "a scenario panicked")?);
            Ok::<_, String>(results)
        })
    })?;
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
