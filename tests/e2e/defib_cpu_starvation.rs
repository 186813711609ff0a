//! defib itself gets almost no CPU time, as in a guest of an overloaded host, while the cluster is healthy. It must
//! report no false findings and take no action.

use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use defib_engine::diagnosis;
use defib_engine::finding::Severity;
use defib_lab::{Lab, LabFault};

use crate::daemon::http_get;
use crate::proxmox::write_config_with_hypervisor;
use crate::support::{DaemonProcess, E2eContext, wait_until};

/// The defib host has a fifth of a CPU, shared by these burners and defib: 5 % each.
const CPU_BURNER_COUNT: usize = 3;
/// `make nightly` sets `STARVED_MINUTES=10`.
const DEFAULT_STARVATION_MINUTES: u64 = 1;
/// defib needs this long to compute its 30-second averages.
const WARMUP_DURATION: Duration = Duration::from_secs(30);

/// Starves the defib host until dropped, even after a failed test.
struct CpuStarvation<'a> {
    lab: &'a Lab,
    burners: Vec<Child>,
}

impl<'a> CpuStarvation<'a> {
    fn new(lab: &'a Lab) -> CpuStarvation<'a> {
        lab.inject_fault(LabFault::StarveDefibHostCpu).unwrap();
        let burner = |_| {
            let mut burner = lab.command_on_defib_host("sh".as_ref()).unwrap();
            burner.args(["-c", "while :; do :; done"]).stdin(Stdio::null()).spawn().unwrap()
        };
        CpuStarvation { lab, burners: (0..CPU_BURNER_COUNT).map(burner).collect() }
    }
}

impl Drop for CpuStarvation<'_> {
    fn drop(&mut self) {
        for burner in &mut self.burners {
            let _ = burner.kill();
            let _ = burner.wait();
        }
        let _ = self.lab.remove_fault(LabFault::StarveDefibHostCpu);
    }
}

/// Returns every finding ever raised, with its evidence. Ignores advice, and `observer-overloaded` (defib itself is
/// overloaded), which is true here.
fn raised_findings(daemon: &DaemonProcess) -> BTreeMap<String, String> {
    let is_relevant = |name: &str| {
        name != "observer-overloaded" && diagnosis::find_rule(name).is_none_or(|rule| rule.severity != Severity::Advice)
    };
    let records = daemon.journal_records("finding");
    let raised = records.iter().map(|row| &row.raw_body).filter(|body| body["change"] == "raised");
    let counted = raised.filter(|body| body["finding"].as_str().is_none_or(is_relevant));
    counted.map(|body| (format!("{} {}", body["finding"], body["scope"]), body["text"].to_string())).collect()
}

/// The number of healthy probe results so far.
fn healthy_probe_count(e2e: &E2eContext) -> f64 {
    let response = e2e.run_on_defib_host(async || http_get("http://127.0.0.1:9870/metrics").await);
    let (_, text) = response.unwrap_or_default();
    let is_healthy = |line: &&str| line.starts_with("defib_probe_outcome_total{") && line.contains("\"healthy\"");
    text.lines().filter(is_healthy).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

pub(crate) fn raises_no_false_findings(e2e: &E2eContext) {
    let minutes =
        std::env::var("STARVED_MINUTES").map_or(DEFAULT_STARVATION_MINUTES, |minutes| minutes.parse().unwrap());
    // defib also monitors the hypervisor that runs the nodes.
    let config = write_config_with_hypervisor(e2e, "starved", &[("mode: observe", "mode: act")]);
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the daemon's probes succeed", Duration::from_secs(60), || healthy_probe_count(e2e) > 0.0);
    std::thread::sleep(WARMUP_DURATION);
    // This finding is true for the lab's host, and opens a little later.
    let overcommitted =
        || raised_findings(&daemon).keys().filter(|finding| finding.contains("host-overcommitted")).count();
    wait_until("defib knows that the host is overcommitted", Duration::from_secs(60), || overcommitted() == 3);
    let initial_findings = raised_findings(&daemon);
    let mutating_calls_before = e2e.mutating_talos_call_count();
    let probe_count = healthy_probe_count(e2e);

    let starved = CpuStarvation::new(&e2e.lab);
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(minutes * 60) {
        std::thread::sleep(Duration::from_secs(1));
        let new: Vec<_> = raised_findings(&daemon)
            .into_iter()
            .filter(|(finding, _)| !initial_findings.contains_key(finding))
            .collect();
        assert!(new.is_empty(), "after {} s of CPU starvation: {new:#?}", started.elapsed().as_secs());
    }
    assert!(
        e2e.lab.active_faults().unwrap().contains(&LabFault::StarveDefibHostCpu),
        "the starvation fault was not active"
    );
    drop(starved);

    wait_until("the daemon responds again", Duration::from_secs(60), || healthy_probe_count(e2e) > 0.0);
    let probe_count = healthy_probe_count(e2e) - probe_count;
    println!("{probe_count} healthy probes in {minutes} min at 5% of a CPU");
    assert!(probe_count > 0.0, "no probe succeeded, so the test proves nothing");
    assert_eq!((e2e.mutating_talos_call_count(), daemon.journaled_action_count()), (mutating_calls_before, 0));
    assert!(daemon.terminate().success());
}
