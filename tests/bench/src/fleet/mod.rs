//! What many clusters take of one daemon, and whether it still hears each of them in time: `defib run` beside a
//! [`Swarm`] of control planes that are well, all on the loopback.
//!
//! They stay well, so every finding but advice is false. The swarm has a thread of its own in this process and takes
//! about as much processor time as the daemon: what runs late with it on few processors would not elsewhere. It needs
//! neither root nor the lab.

mod answers;
pub(crate) mod size;
mod swarm;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use defib::journal::JournalReader;
use defib::journal::body::{ConditionChange, FindingBody, RecordBody};

use crate::daemon::{Daemon, program};
use crate::figure::{Figure, Goal};
use crate::trouble::{Trouble, wait};
use crate::{http, proc};
use swarm::{Shape, Swarm};

/// Where the daemon is asked.
const LISTENS: ([u8; 4], u16) = ([127, 0, 0, 1], 9872);
/// For every cluster to be known after the start.
const KNOWN_WITHIN: Duration = Duration::from_secs(180);
/// For an answer of the daemon.
const ANSWER: Duration = Duration::from_secs(30);
/// The newest findings that are read.
const ROWS: usize = 10_000;
/// Answers that are timed.
const TIMED: usize = 10;

/// Watches so many clusters, and measures over this time once all of them are known.
pub(crate) fn measure(clusters: u16, span: Duration, say: fn(&str)) -> Result<Vec<Figure>, Trouble> {
    let folder = Folder::new()?;
    let swarm = Swarm::start(&folder.0, clusters, Shape::USUAL)?;
    say(&format!("lets defib run watch {clusters} clusters on the loopback"));
    let began = Instant::now();
    let daemon = watching(&folder, &swarm, ("\"verdict\":\"healthy\"", clusters))?;
    let known = began.elapsed();
    say(&format!("all are known after {:.0} s; measures for {} s", known.as_secs_f64(), span.as_secs()));
    let (ill, spent, own) =
        (not_healthy()?, proc::processor_time(daemon.pid())?, proc::processor_time(std::process::id())?);
    swarm.waits_ms();
    let counted = Instant::now();
    std::thread::sleep(span);
    let waits_ms = swarm.waits_ms();
    let share =
        |now: Duration, before| now.saturating_sub(before).as_secs_f64() / counted.elapsed().as_secs_f64() * 100.0;
    let (spent, own) =
        (share(proc::processor_time(daemon.pid())?, spent), share(proc::processor_time(std::process::id())?, own));
    let ill = not_healthy()?.saturating_sub(ill);
    let memory = proc::memory(daemon.pid())?.resident_kib as f64 * 1024.0 / 1e6;
    let (healthz, metrics) = (timed("/healthz")?, timed("/metrics")?);
    let raised = raised(&folder.0.join("journal"))?;
    let words = raised.iter().map(|(name, times)| format!("{name} {times}")).collect::<Vec<_>>().join(", ");
    let name = |what: &str| format!("{clusters} clusters: {what}");
    let one = |what, unit, value, most| Figure::of(name(what), unit, vec![value], Some(Goal::Median(most)));
    Ok(vec![
        one("false findings since the start", "findings", raised.values().sum::<usize>() as f64, 0.0).noted(words),
        one("start -> every one known", "s", known.as_secs_f64(), 60.0),
        one("processor", "% of a core", spent, 50.0).noted(format!("the swarm beside it: {own:.0}")),
        one("resident", "MB", memory, 512.0),
        one("probes that were not healthy", "probes", ill as f64, 0.0),
        Figure::of(name("an etcd is asked again after"), "ms", waits_ms, Some(Goal::P99(1_100.0))),
        Figure::of(name("/healthz"), "ms", healthz, Some(Goal::P99(100.0))),
        Figure::of(name("/metrics"), "ms", metrics, Some(Goal::P99(1_000.0))),
    ])
}

/// A daemon beside the swarm, once its status has these words so many times.
fn watching(folder: &Folder, swarm: &Swarm, (words, times): (&str, u16)) -> Result<Daemon, Trouble> {
    let config = folder.0.join("defib.yaml");
    std::fs::write(&config, swarm.config(LISTENS.into())).map_err(Trouble::file(&config))?;
    let mut daemon = Daemon::by(Command::new(program()?), &config, &folder.0.join("log"))?;
    wait("every cluster to be known", KNOWN_WITHIN, Duration::from_secs(1), || {
        daemon.check()?;
        Ok((ask("/api/v1/status").unwrap_or_default().matches(words).count() == usize::from(times)).then_some(()))
    })?;
    Ok(daemon)
}

/// Where the journal and the certificates are, until it is dropped.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Result<Self, Trouble> {
        let path = std::env::temp_dir().join(format!("defib-bench-{}", std::process::id()));
        std::fs::create_dir_all(&path).map_err(Trouble::file(&path))?;
        Ok(Self(path))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // What is left lies among temporary files.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn ask(path: &str) -> Result<String, Trouble> {
    let answer = http::get(SocketAddr::from(LISTENS), path, ANSWER);
    let (_, body) = answer.map_err(|source| Trouble::Ask { who: format!("defib's {path}"), source })?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Probes so far that ended in anything else than health.
fn not_healthy() -> Result<u64, Trouble> {
    let metrics = ask("/metrics")?;
    let outcomes = metrics.lines().filter(|line| line.starts_with("defib_probe_outcome_total{"));
    let ill = outcomes.filter(|line| !line.contains("outcome=\"healthy\""));
    Ok(ill.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).sum())
}

/// How long some answers took, in milliseconds.
fn timed(path: &str) -> Result<Vec<f64>, Trouble> {
    let one = |_| {
        let began = Instant::now();
        ask(path).map(|_| began.elapsed().as_secs_f64() * 1_000.0)
    };
    (0..TIMED).map(one).collect()
}

/// How often each finding was raised, by the journal. Advice is left out: the swarm has no watchdogs.
fn raised(journal: &Path) -> Result<BTreeMap<String, usize>, Trouble> {
    let mut raised = BTreeMap::new();
    for row in JournalReader::open(journal)?.recent_records(ROWS, None, &["finding"])?.rows {
        if let RecordBody::Finding(FindingBody { finding, change: ConditionChange::Raised, .. }) = row.body
            && defib::api::HealthLevel::from_rule(&finding).is_some()
        {
            *raised.entry(finding).or_default() += 1;
        }
    }
    Ok(raised)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use defib::clock::Clock;
    use defib::observe::ClusterObserver;
    use defib_engine::observation::ProbeOutcome;

    use super::*;

    #[test]
    fn everything_that_can_be_asked_of_a_swarm_is_well() {
        let folder = Folder::new().expect("a folder");
        let swarm = Swarm::start(&folder.0, 3, Shape { workers: 200, ..Shape::USUAL }).expect("a swarm");
        let config = folder.0.join("defib.yaml");
        std::fs::write(&config, swarm.config(LISTENS.into())).expect("a file");
        let read = defib::compose::read(&config, |folder| {
            defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, folder)
        });
        let (config, _) = read.expect("a configuration");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("an event loop");
        let ill = runtime.block_on(async {
            let observer = Arc::new(ClusterObserver::new(&config.clusters, &config.network_checks, Clock::start()));
            let mut ill = Vec::new();
            for (target, _, kind) in observer.probe_requests() {
                // Twice: over a fresh connection, and over the one that is held.
                for _ in 0..2 {
                    let seen = observer.probe(&target, kind).await.outcome;
                    if !matches!(seen, ProbeOutcome::Healthy(_)) {
                        ill.push((target.clone(), kind, seen));
                    }
                }
            }
            ill
        });
        assert!(ill.is_empty(), "{ill:#?}");
        assert_eq!(swarm.waits_ms().len(), 9, "each etcd was asked twice for its status");
    }
}
