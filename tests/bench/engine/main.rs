//! Times the engine alone: 1,000 healthy clusters of three nodes, probed at the regular intervals, in virtual time.
//!
//! The observations come from `defib_simulator` and are generated outside the timed sections. Measured in
//! real time: ingesting one observation, evaluating a cluster, and finding that no cluster is due, which is the most
//! common case. Whether a poll will evaluate is determined before its timer starts. There are no probes, sockets or
//! journal. Prints one JSON object, which `defib-bench` reads. Allocations are counted separately by
//! `defib-bench-allocations`, because counting slows down what is timed here.

mod bench_environment;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use bench_environment::{CLUSTER_COUNT, WARMUP_S};
use defib_bench_reports::TimingReport;
use defib_engine::time::MonotonicTime;

/// Virtual seconds timed; each is a sample.
const MEASURED_S: u64 = 20;

/// The total duration and count of an operation.
#[derive(Default)]
struct OperationTimer {
    elapsed: Duration,
    count: usize,
}

impl OperationTimer {
    fn record(&mut self, elapsed: Duration, count: usize) {
        self.elapsed += elapsed;
        self.count += count;
    }

    /// Returns the mean duration, or `None` if the operation never ran.
    fn mean_ns(&self) -> Option<f64> {
        if self.count == 0 { None } else { Some(self.elapsed.as_secs_f64() * 1e9 / self.count as f64) }
    }
}

fn main() -> ExitCode {
    bench_environment::print_report("defib-bench-engine", measure())
}

fn measure() -> Result<TimingReport, defib_formats::yaml::YamlErrors> {
    let (mut environment, mut engine) = bench_environment::new_environment_and_engine()?;
    let mut output = TimingReport { clusters: CLUSTER_COUNT, ..TimingReport::default() };
    for second in 1..=WARMUP_S + MEASURED_S {
        let events = environment.events_until(MonotonicTime(0) + Duration::from_secs(second));
        let mut ingesting = OperationTimer::default();
        let mut evaluating = OperationTimer::default();
        let mut idling = OperationTimer::default();
        for (at, event) in events {
            let now = bench_environment::clock_reading_at(at);
            let began = Instant::now();
            engine.handle_event(event, now);
            ingesting.record(began.elapsed(), 1);
            let due = engine.due_clusters(now).count();
            let began = Instant::now();
            bench_environment::poll_until_idle(&mut engine, now);
            let elapsed = began.elapsed();
            if due > 0 { evaluating.record(elapsed, due) } else { idling.record(elapsed, 1) }
        }
        if second > WARMUP_S {
            output.observations += ingesting.count;
            output.evaluations += evaluating.count;
            output.idle_poll_count += idling.count;
            output.ingest_ns.extend(ingesting.mean_ns());
            output.evaluate_ns.extend(evaluating.mean_ns());
            output.idle_poll_ns.extend(idling.mean_ns());
            output.cpu_percent.push((ingesting.elapsed + evaluating.elapsed + idling.elapsed).as_secs_f64() * 100.0);
        }
    }
    Ok(output)
}
