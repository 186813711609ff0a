//! What a large cluster costs beside a small one: five control planes with 200 workers, and three without any.

use std::time::{Duration, Instant};

use super::swarm::{Shape, Swarm};
use super::{Folder, raised, watching};
use crate::figure::{Figure, Goal};
use crate::proc;
use crate::trouble::Trouble;

const LARGE: Shape = Shape { planes: 5, workers: 200 };
/// The large one may cost so many times as much.
const TIMES_MAX: f64 = 2.0;
/// What is compared, with its unit.
const COSTS: [(&str, &str); 3] = [("processor", "% of a core"), ("resident", "MB"), ("questions", "a minute")];

/// Watches one after the other, each for this time.
pub(crate) fn measure(span: Duration, say: fn(&str)) -> Result<Vec<Figure>, Trouble> {
    let ((small, _), (large, found)) = (costs(Shape::USUAL, span, say)?, costs(LARGE, span, say)?);
    let name = |what: &str| format!("{} control planes and {} workers: {what}", LARGE.planes, LARGE.workers);
    let compared = |((what, unit), (small, large)): ((&str, &str), (f64, f64))| {
        Figure::of(name(what), "times three nodes", vec![large / small], Some(Goal::Median(TIMES_MAX)))
            .noted(format!("{large:.1} and {small:.1} {unit}"))
    };
    let found = Figure::of(name("false findings"), "findings", vec![found as f64], Some(Goal::Median(0.0)));
    Ok(COSTS.into_iter().zip(small.into_iter().zip(large)).map(compared).chain([found]).collect())
}

/// The [`COSTS`] of one cluster, and its findings.
fn costs(shape: Shape, span: Duration, say: fn(&str)) -> Result<([f64; 3], usize), Trouble> {
    say(&format!("lets defib run watch {} control planes and {} workers", shape.planes, shape.workers));
    let folder = Folder::new()?;
    let swarm = Swarm::start(&folder.0, 1, shape)?;
    let known = match shape.workers {
        0 => "\"verdict\":\"healthy\"".to_owned(),
        workers => format!("\"reporting\":{workers}"),
    };
    let mut daemon = watching(&folder, &swarm, (&known, 1))?;
    swarm.questions();
    let (before, counted) = (proc::processor_time(daemon.pid())?, Instant::now());
    std::thread::sleep(span);
    let spent = proc::processor_time(daemon.pid())?.saturating_sub(before);
    let (questions, seconds) = (swarm.questions(), counted.elapsed().as_secs_f64());
    daemon.check()?;
    let resident = proc::memory(daemon.pid())?.resident_kib as f64 * 1024.0 / 1e6;
    let costs = [spent.as_secs_f64() / seconds * 100.0, resident, questions as f64 / seconds * 60.0];
    Ok((costs, raised(&folder.0.join("journal"))?.values().sum()))
}
