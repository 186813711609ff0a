//! What defib costs: memory and processor time of `defib run` beside the whole lab, machined and kubelets included, and
//! the size of the program.
//!
//! Left out: faults (`detect`).

use std::path::PathBuf;
use std::time::{Duration, Instant};

use defib_lab::{Lab, Layout, UpOptions};

use crate::daemon::{Daemon, program};
use crate::figure::{Figure, Goal};
use crate::proc;
use crate::trouble::Trouble;

/// Raises the whole lab, lets `defib run` watch it for `span`, and takes it down.
pub(crate) fn measure(span: Duration, say: fn(&str)) -> Result<Vec<Figure>, Trouble> {
    say("raises the whole lab, about a minute");
    let lab = Lab::up(&UpOptions::default())?;
    let measured = on(&lab, span, say);
    let down = lab.down();
    let figures = measured?;
    down?;
    Ok(figures)
}

fn on(lab: &Lab, span: Duration, say: fn(&str)) -> Result<Vec<Figure>, Trouble> {
    let layout = lab.layout();
    let mut daemon = Daemon::start(lab, &configured(layout)?, &layout.run().join("bench-run.log"))?;
    let began = Instant::now();
    // The first half is left alone: starting, and the first rounds of every probe.
    say(&format!("lets defib run watch three nodes for {} s", span.as_secs()));
    std::thread::sleep(span / 2);
    let (before, counted) = (proc::processor_time(daemon.pid())?, Instant::now());
    std::thread::sleep(span.saturating_sub(began.elapsed()));
    let spent = proc::processor_time(daemon.pid())?.saturating_sub(before);
    daemon.check()?;
    resident(&daemon, spent.as_secs_f64() / counted.elapsed().as_secs_f64())
}

fn resident(daemon: &Daemon, cores: f64) -> Result<Vec<Figure>, Trouble> {
    let memory = proc::memory(daemon.pid())?;
    let mb = |kib: u64| vec![kib as f64 * 1024.0 / 1e6];
    let size = std::fs::metadata(program()?).map_err(Trouble::file("defib"))?.len();
    let threads = proc::threads(daemon.pid())?;
    Ok(vec![
        Figure::of("defib run, three nodes: resident (VmRSS)", "MB", mb(memory.resident_kib), Some(Goal::Median(20.0)))
            .noted(format!("{threads} threads")),
        Figure::of("defib run, three nodes: proportional (Pss)", "MB", mb(memory.proportional_kib), None),
        Figure::of("defib run, three nodes: heap and stacks", "MB", mb(memory.anonymous_kib), None),
        Figure::of("defib run, three nodes: processor", "% of a core", vec![cores * 100.0], None),
        Figure::of("size of the program", "MB", vec![size as f64 / 1e6], Some(Goal::Median(20.0))),
    ])
}

/// The lab's own configuration with a journal of its own.
fn configured(layout: &Layout) -> Result<PathBuf, Trouble> {
    let text = std::fs::read_to_string(layout.config()).map_err(Trouble::file(layout.config()))?;
    let text = text.replace("\njournal: journal\n", "\njournal: bench-run\n");
    let path = layout.run().join("bench-run.yaml");
    std::fs::write(&path, text).map_err(Trouble::file(&path))?;
    Ok(path)
}
