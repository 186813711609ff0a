//! Shows that the regret of seed 1000051 depends on faults that can begin after defib's decision. The same action in
//! the same state costs or saves service time.

use std::time::Duration;

use defib_engine::time::MonotonicTime;
use defib_simulator::fault::{Fault, FaultKind};
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::{ClusterModel, MODEL_TIME_STEP};
use libtest_mimic::Failed;

pub(crate) fn check_kubelet_start_can_cost_or_save() -> Result<(), Failed> {
    // The first OOM kill comes after 87 s, and the third after 271 s.
    for (memory_shortage_secs, saves_time) in [(100, true), (297, false)] {
        let acting = downtime(true, memory_shortage_secs)?;
        let observing = downtime(false, memory_shortage_secs)?;
        println!("memory is short for {memory_shortage_secs} s: down for {acting:?} acting, {observing:?} observing");
        assert_eq!(acting < observing, saves_time);
        assert!(acting.abs_diff(observing) > Duration::from_secs(5));
    }
    Ok(())
}

/// The VIP holder's kubelet is stopped for five minutes, as `start-kubelet` requires. Memory runs short a minute later.
fn downtime(starts_kubelet: bool, memory_shortage_secs: u64) -> Result<Duration, Failed> {
    let fault = |kind| Fault { kind, node: "cp1".to_owned() };
    let mut model = ClusterModel::healthy(3, SimulatedVipProvider::KubeVip, 1);
    model.inject_fault(&fault(FaultKind::StopKubelet));
    let decided_at = MonotonicTime(300_000);
    model.advance_to(decided_at);
    if starts_kubelet {
        model.nodes.get_mut("cp1").ok_or("there is no cp1")?.restart_kubelet(decided_at);
    }
    model.availability_history = Some(Vec::new());
    model.advance_to(MonotonicTime(360_000));
    model.inject_fault(&fault(FaultKind::ApiserverOomKillLoop));
    model.advance_to(model.now() + Duration::from_secs(memory_shortage_secs));
    model.clear_fault(&fault(FaultKind::ApiserverOomKillLoop));
    model.advance_to(MonotonicTime(800_000));
    let samples = model.availability_history.iter().flatten();
    Ok(samples.filter(|sample| !sample.accepts_writes).map(|_| MODEL_TIME_STEP).sum())
}
