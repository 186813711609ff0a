//! Plays a scenario or an outage case against the engine, in virtual time. `README.md` describes the input language.
//!
//! This is a crate of its own so that Cargo can optimise it: a test run plays some hundred virtual hours.

mod address;
mod answer;
mod certificates;
mod credentials;
mod gauges;
mod hypervisor;
mod leases;
mod node;
mod rare;
mod script;
mod stage;
mod tell;
mod workers;
mod world;
mod written;

use std::sync::Mutex;

pub use stage::Stage;

/// The file of this name as it would be with what comes out.
pub fn play(name: &str, text: &str) -> Result<String, String> {
    let script = script::Script::read(text)?;
    let (stage, output) = carry(&script, "", tell::InFull::of(name, &script.opening)?)?;
    if let Some(last) = script.inputs.last() {
        stage.end().map_err(|why| format!("line {}: it ends here, and {why}", last.line))?;
    }
    Ok(script.with_output(&output))
}

/// The stage as it stands at the end of a file, with some clauses more about its cluster.
pub fn end(text: &str, clauses: &str) -> Result<Stage, String> {
    carry(&script::Script::read(text)?, clauses, tell::InFull::default()).map(|(stage, _)| stage)
}

/// Plays a file for a reader. Returns each input line with its events in full sentences, then the status screen, then
/// the line `ACTS ["playbook node", …]`. Unless the file names a mode, the mode is `act` and every playbook is allowed.
pub fn transcript(text: &str) -> Result<Vec<String>, String> {
    let script = script::Script::read(text)?;
    let mut clauses = script.inputs.iter().take(1).flat_map(|cluster| cluster.words.split("; "));
    let names_mode = clauses.any(|clause| ["observe", "ask", "act"].contains(&clause));
    let defaults = if names_mode { "" } else { "; act; armed everything" };
    let (stage, output) = carry(&script, defaults, tell::InFull::everything())?;
    let mut lines = Vec::new();
    for (input, events) in script.inputs.iter().zip(output) {
        lines.push(format!("> {}", input.words));
        lines.extend(events);
    }
    lines.push(String::new());
    lines.extend(stage.screen());
    let acts: Vec<String> = stage.acts().iter().map(|act| format!("{} {}", act.playbook, act.node)).collect();
    lines.push(format!("ACTS {acts:?}"));
    Ok(lines)
}

/// Carries out every input line; gives the stage, and what came out for each.
fn carry(script: &script::Script, clauses: &str, full: tell::InFull) -> Result<(Stage, Vec<Vec<String>>), String> {
    let mut inputs = script.inputs.iter();
    let at = |input: &script::Input, why: String| format!("line {}: {why}", input.line);
    let first = inputs.next().ok_or("there is no input line")?;
    let mut stage = Stage::new(&format!("{}{clauses}", first.words), full).map_err(|why| at(first, why))?;
    let mut output = vec![Vec::new()];
    for input in inputs {
        output.push(stage.input(&input.words).map_err(|why| at(input, why))?);
    }
    Ok((stage, output))
}

/// Plays all of them, on every processor; gives the results in their order.
pub fn play_all<T: Sync, R: Send>(all: &[T], play: impl Fn(&T) -> Result<R, String> + Sync) -> Result<Vec<R>, String> {
    let left = Mutex::new(all.iter().enumerate());
    let some = || Vec::from_iter(std::iter::from_fn(|| left.lock().ok()?.next()).map(|(at, one)| (at, play(one))));
    let mut played = std::thread::scope(|scope| {
        let hands = std::thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..hands).map(|_| scope.spawn(some)).collect();
        threads.into_iter().try_fold(Vec::new(), |mut played, thread| {
            played.extend(thread.join().map_err(|_| "a play panics")?);
            Ok::<_, String>(played)
        })
    })?;
    played.sort_by_key(|(at, _)| *at);
    played.into_iter().map(|(_, result)| result).collect()
}
