//! Measures the engine's allocations for the same healthy clusters that `defib-bench-engine` times: the memory that it
//! holds, and how often it allocates for an observation (a probe result) that causes no output.
//!
//! A separate binary, so that nothing else pays for the counting. Prints one JSON object, which `defib-bench` reads.

mod bench_environment;

use std::alloc::System;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use bench_environment::WARMUP_S;
use defib_bench_reports::AllocationReport;
use defib_engine::interface::event::EngineEvent;
use defib_engine::observation::{ProbeKind, ProbeOutcome, ProbeTarget};
use defib_engine::time::MonotonicTime;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Virtual seconds in which allocations are counted.
const MEASUREMENT_DURATION_S: u64 = 20;

fn main() -> ExitCode {
    bench_environment::print_report("defib-bench-allocations", measure())
}

fn measure() -> Result<AllocationReport, defib_formats::yaml::YamlErrors> {
    let (mut environment, mut engine) = bench_environment::new_environment_and_engine()?;
    let mut output = AllocationReport::default();
    let mut last_outcomes = BTreeMap::new();
    for second in 1..=WARMUP_S + MEASUREMENT_DURATION_S {
        for (at, event) in environment.events_until(MonotonicTime(0) + Duration::from_secs(second)) {
            let now = bench_environment::clock_reading_at(at);
            let is_unchanged = is_repeat(&mut last_outcomes, &event);
            let region = Region::new(ALLOCATOR);
            engine.handle_event(event, now);
            let is_evaluation_due = engine.next_poll_at().is_some_and(|wake| wake <= at);
            let has_output = bench_environment::poll_until_idle(&mut engine, now);
            let stats = region.change();
            if second > WARMUP_S && !has_output {
                let counter = match (is_evaluation_due, is_unchanged) {
                    (true, _) => &mut output.observations_without_output.evaluated,
                    (false, true) => &mut output.observations_without_output.unchanged,
                    (false, false) => &mut output.observations_without_output.stored,
                };
                counter.record(stats.allocations + stats.reallocations);
            }
        }
    }
    // The engine's heap is what dropping it frees.
    let end = Region::new(ALLOCATOR);
    drop(engine);
    output.heap_bytes = end.change().bytes_deallocated;
    Ok(output)
}

/// Whether an observation has the same outcome as the previous one.
fn is_repeat(last_outcomes: &mut BTreeMap<(ProbeTarget, ProbeKind), ProbeOutcome>, event: &EngineEvent) -> bool {
    let EngineEvent::ProbeCompleted(observation) = event else { return false };
    let previous = last_outcomes.insert((observation.target.clone(), observation.kind), observation.outcome.clone());
    previous.is_some_and(|previous| previous == observation.outcome)
}
