//! defib itself gets next to no processor time, as in a guest of an overloaded host, while the cluster is well. Nothing
//! that it says of the cluster then may be false, and nothing is done.

use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use defib_engine::diagnosis;
use defib_engine::finding::Severity;
use defib_lab::{Fault, Lab};

use crate::daemon::fetch;
use crate::proxmox::beneath;
use crate::support::{Daemon, Stage, await_that};

/// The ops host has a fifth of a processor. These and defib share it: 5 % for each.
const BURNERS: usize = 3;
/// `STARVED_MINUTES=10` is what `make nightly` plays.
const MINUTES: u64 = 1;
/// What is averaged over half a minute is known then.
const SETTLED_AFTER: Duration = Duration::from_secs(30);

/// It has its processor back when this is dropped, also after a failed test.
struct Starved<'a> {
    lab: &'a Lab,
    burners: Vec<Child>,
}

impl<'a> Starved<'a> {
    fn new(lab: &'a Lab) -> Starved<'a> {
        lab.break_(Fault::StarveOps).unwrap();
        let burner = |_| {
            let mut burner = lab.command_in_ops("sh".as_ref()).unwrap();
            burner.args(["-c", "while :; do :; done"]).stdin(Stdio::null()).spawn().unwrap()
        };
        Starved { lab, burners: (0..BURNERS).map(burner).collect() }
    }
}

impl Drop for Starved<'_> {
    fn drop(&mut self) {
        for burner in &mut self.burners {
            let _ = burner.kill();
            let _ = burner.wait();
        }
        let _ = self.lab.mend(Fault::StarveOps);
    }
}

/// What was ever said to be wrong, with the evidence. That defib itself is overloaded is true, and advice is for quiet
/// days.
fn accusations(daemon: &Daemon) -> BTreeMap<String, String> {
    let counts = |name: &str| {
        name != "observer-overloaded" && diagnosis::find_rule(name).is_none_or(|rule| rule.class != Severity::Advice)
    };
    let records = daemon.records("finding");
    let raised = records.iter().map(|row| &row.json).filter(|body| body["change"] == "raised");
    let counted = raised.filter(|body| body["finding"].as_str().is_none_or(counts));
    counted.map(|body| (format!("{} {}", body["finding"], body["scope"]), body["text"].to_string())).collect()
}

/// How many questions were answered well.
fn answers(stage: &Stage) -> f64 {
    let answer = stage.in_ops(async || fetch("http://127.0.0.1:9870/metrics").await);
    let (_, text) = answer.unwrap_or_default();
    let well = |line: &&str| line.starts_with("defib_probe_outcome_total{") && line.contains("\"healthy\"");
    text.lines().filter(well).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

pub(crate) fn accuses_nobody(stage: &Stage) {
    let minutes = std::env::var("STARVED_MINUTES").map_or(MINUTES, |minutes| minutes.parse().unwrap());
    // defib also watches the host on which all of them are.
    let beneath = beneath();
    let mut changes: Vec<(&str, &str)> = beneath.iter().map(|(from, to)| (from.as_str(), to.as_str())).collect();
    changes.push(("mode: observe", "mode: act"));
    let config = stage.config("starved", &changes);
    let mut daemon = stage.daemon(&config);
    await_that("the daemon hears answers", Duration::from_secs(60), || answers(stage) > 0.0);
    std::thread::sleep(SETTLED_AFTER);
    // This is true of the lab's host, and known a little later.
    let overcommitted = || accusations(&daemon).keys().filter(|one| one.contains("host-overcommitted")).count();
    await_that("defib knows that the host is overcommitted", Duration::from_secs(60), || overcommitted() == 3);
    let (known, changes, heard) = (accusations(&daemon), stage.changes(), answers(stage));

    let starved = Starved::new(&stage.lab);
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(minutes * 60) {
        std::thread::sleep(Duration::from_secs(1));
        let new: Vec<_> = accusations(&daemon).into_iter().filter(|(one, _)| !known.contains_key(one)).collect();
        assert!(new.is_empty(), "after {} s without processor time: {new:#?}", since.elapsed().as_secs());
    }
    assert!(stage.lab.faults().unwrap().contains(&Fault::StarveOps), "it had its processor all the time");
    drop(starved);

    await_that("the daemon answers again", Duration::from_secs(60), || answers(stage) > 0.0);
    let heard = answers(stage) - heard;
    println!("{heard} answers in {minutes} min at 5 % of a processor");
    assert!(heard > 0.0, "it saw nothing, so it could accuse nobody");
    assert_eq!((stage.changes(), daemon.intents()), (changes, 0));
    assert!(daemon.terminate().success());
}
