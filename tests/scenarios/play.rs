//! One scenario, played: its script, the stage, and what came out.

#[path = "address.rs"]
mod address;
#[path = "answer.rs"]
mod answer;
#[path = "certificates.rs"]
mod certificates;
#[path = "credentials.rs"]
mod credentials;
#[path = "gauges.rs"]
mod gauges;
mod hypervisor;
mod leases;
mod node;
mod rare;
#[path = "script.rs"]
mod script;
#[path = "stage.rs"]
mod stage;
#[path = "tell.rs"]
mod tell;
mod workers;
#[path = "world.rs"]
mod world;
#[path = "written.rs"]
mod written;

/// The file of this name as it would be with what comes out.
pub(crate) fn play(name: &str, text: &str) -> Result<String, String> {
    let script = script::Script::read(text)?;
    let (stage, output) = carry(&script, "", tell::InFull::of(name, &script.opening)?)?;
    if let Some(last) = script.inputs.last() {
        stage.end().map_err(|why| format!("line {}: it ends here, and {why}", last.line))?;
    }
    Ok(script.with_output(&output))
}

/// The stage as it stands at the end of a file, with some clauses more about its cluster.
pub(crate) fn end(text: &str, clauses: &str) -> Result<stage::Stage, String> {
    carry(&script::Script::read(text)?, clauses, tell::InFull::default()).map(|(stage, _)| stage)
}

/// Carries out every input line; gives the stage, and what came out for each.
fn carry(
    script: &script::Script,
    clauses: &str,
    full: tell::InFull,
) -> Result<(stage::Stage, Vec<Vec<String>>), String> {
    let mut inputs = script.inputs.iter();
    let at = |input: &script::Input, why: String| format!("line {}: {why}", input.line);
    let first = inputs.next().ok_or("there is no input line")?;
    let mut stage = stage::Stage::new(&format!("{}{clauses}", first.words), full).map_err(|why| at(first, why))?;
    let mut output = vec![Vec::new()];
    for input in inputs {
        output.push(stage.input(&input.words).map_err(|why| at(input, why))?);
    }
    Ok((stage, output))
}
