//! The repair of a service that an interrupted restart by defib left stopped. No file contains this playbook.
//!
//! Talos stops a service and starts it again only if the caller of the restart is still connected. If defib is killed
//! or disconnected in between, the service stays stopped, and no part of Talos starts it. The repair completes a step
//! that was permitted, so the playbook needs no permission of its own. Every guard and limit applies, and it is
//! reserved, durable and verified like any other run.
//!
//! It runs once for each restart, and only if nothing else can be the cause: the restart is the newest action of defib
//! on the node and at most minutes old, nobody paused the cluster since, the machine has not rebooted since, and the
//! service has not run since. defib does not start a service that somebody else stopped.

use std::time::Duration;

use crate::action::Action;
use crate::check::undisturbed::RUNNING;
use crate::check::{Case, Check};
use crate::diagnosis::machine::kubelet_left_stopped;
use crate::hold::{Hold, Lift};
use crate::ledger::{LONGEST_WINDOW, REPAIR_OF, Undone};
use crate::limit::{Limit, Limits};
use crate::observation::{ProbeKind, Target};
use crate::playbook::{Playbook, Requirement, Verify, When};
use crate::proof::Proof;
use crate::reason::{Reason, reason};

/// defib does not start a service again after this time, because somebody may rely on its being stopped by then.
const WITHIN: Duration = Duration::from_secs(15 * 60);
/// Talos answers a start at once.
const DEADLINE: Duration = Duration::from_secs(30);
/// Starts the service that this run's restart left stopped.
pub(crate) fn playbook(undone: &Undone<'_>) -> Playbook {
    let rule = &kubelet_left_stopped::RULE;
    let once = Limit { count: 1, window: LONGEST_WINDOW };
    Playbook {
        name: format!("{REPAIR_OF}{}", undone.run),
        when: When { finding: rule, for_: Duration::ZERO },
        require: vec![Requirement { check: &CHECK, duration: None }],
        // The restarts that it completes have their own limits.
        limits: Limits { per_node: once, per_cluster: once, cooldown: Duration::ZERO },
        veto: Duration::ZERO,
        steps: vec![Action::StartService { service: undone.service, deadline: DEADLINE }],
        verify: Verify { cleared: vec![rule], within: Duration::from_secs(60), steady_for: Duration::from_secs(20) },
        on_failure: None,
        proof: Proof::Drilled { test: "drill::lost_caller", often: "in ten rounds of every test run" },
        text: String::new(),
        repairs: Some(undone.run.to_owned()),
    }
}

/// Nothing except defib's own restart can be the cause.
static CHECK: Check = Check {
    name: "ours-to-end",
    meaning: "the interrupted restart is the last thing that defib did on the node, at most 15 minutes old, nobody paused the cluster since, the machine has not booted since, and its stage is running",
    takes_duration: false,
    needs,
    judge,
};

fn needs(case: &Case<'_>) -> Vec<(Target, ProbeKind)> {
    [ProbeKind::TalosServices, ProbeKind::TalosMachine, ProbeKind::TalosStage]
        .map(|kind| (case.target(), kind))
        .to_vec()
}

fn judge(case: &Case<'_>) -> Result<Reason, Hold> {
    let (view, node) = (&case.view, case.patient);
    let run = case.playbook.repairs.as_deref().unwrap_or_default();
    let Some(undone) = case.ledger.undone(view.cluster, node, case.now).filter(|one| one.run == run) else {
        return CHECK.hold(reason!("{run} is not the last thing that defib did on {node}", run, node), Lift::Person);
    };
    let age = undone.age;
    if undone.age > WITHIN {
        return CHECK.hold(
            reason!(
                "{run} was {age} ago, and defib completes a restart only within {within}",
                run,
                age,
                within = WITHIN
            ),
            Lift::Person,
        );
    }
    if undone.paused {
        return CHECK.hold(
            reason!("{cluster} was paused after {run}, so somebody may be working on {node}. If nobody is: `talosctl -n ADDRESS-OF-{node} service kubelet start`", cluster = view.cluster, run, node),
            Lift::Person,
        );
    }
    match view.up_for(node) {
        None => {
            let why = view.why(node, ProbeKind::TalosMachine);
            return CHECK.hold(
                reason!("defib cannot tell whether {node} booted since {run}: {why}", node, run, why),
                Lift::Fresh(ProbeKind::TalosMachine),
            );
        }
        Some(up) if up <= undone.age => {
            return CHECK.hold(reason!("{node} booted {up} ago, after {run}", node, up, run), Lift::Person);
        }
        Some(_) => {}
    }
    let asked = view.settings.sources.contains(&ProbeKind::TalosStage);
    match view.stage(node) {
        Ok(RUNNING) => {}
        Ok(stage) => {
            return CHECK.hold(reason!("Talos reports the stage of {node} as {stage}", node, stage), Lift::Patient);
        }
        Err(why) if asked => {
            return CHECK.hold(
                reason!("defib cannot tell whether {node} is being upgraded or rebooted: {why}", node, why),
                Lift::Fresh(ProbeKind::TalosStage),
            );
        }
        Err(_) => {}
    }
    let note = if asked { "" } else { " (defib does not check the machine's stage)" };
    Ok(reason!(
        "{run}, {age} ago, is the last thing that defib did on {node}, which has not booted since{note}",
        run,
        age,
        node,
        note
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::ActionClass;
    use crate::action::RestartableService;
    use crate::check::Guards;
    use crate::diagnosis::machine::kubelet_left_stopped::left_stopped;
    use crate::ledger::{Effect, Ledger, Reservation, Unheard};
    use crate::observation::{Facts, Observation, Path, Seen, Service, TalosMachine, TalosServices};
    use crate::settings::{ClusterSettings, Mode};
    use crate::time::{Now, Tick, UnixMs};
    use crate::view::{Elsewhere, View};
    use crate::world::World;

    const NOW: Now = Now { mono: Tick(100_000_000), wall: UnixMs(900_000_000) };

    fn ago(seconds: u64) -> UnixMs {
        NOW.wall.before(Duration::from_secs(seconds))
    }

    fn row(run: &str, playbook: &str, age_s: u64, unheard: Option<Unheard>) -> Reservation {
        Reservation {
            cluster: "prod".to_owned(),
            node: "cp1".to_owned(),
            playbook: playbook.to_owned(),
            run: run.to_owned(),
            class: ActionClass::Service,
            at: ago(age_s),
            age: Some(Duration::from_secs(age_s)),
            ended: Effect::Unverified,
            action: String::new(),
            unheard,
            changed_nothing: false,
        }
    }

    /// Whether the kubelet counts as left stopped by R-7, and the result of the repair's own check.
    fn judged(rows: Vec<Reservation>, state: &str, ran_ago_s: u64, up_s: u64) -> (bool, Result<(), String>) {
        let (cluster, node) = ("prod".to_owned(), "cp1".to_owned());
        let sources = [ProbeKind::TalosServices, ProbeKind::TalosMachine];
        let settings =
            ClusterSettings { nodes: vec![node.clone()], sources: sources.into(), ..ClusterSettings::default() };
        let mut world = World::default();
        let ran_at = Some(ago(ran_ago_s));
        let kubelet = Service {
            was_healthy: true,
            id: "kubelet".to_owned(),
            state: state.to_owned(),
            healthy: None,
            ran_at,
            said: String::new(),
        };
        let services = TalosServices { services: vec![kubelet], ..TalosServices::default() };
        let boot_time_s = ago(up_s).0.unsigned_abs() / 1_000;
        let machine = TalosMachine { boot_time_s, ..TalosMachine::default() };
        let facts = [Facts::TalosServices(services), Facts::TalosMachine(Box::new(machine))];
        for (kind, facts) in sources.into_iter().zip(facts) {
            let (target, at) = (Target::Node(cluster.clone(), node.clone()), NOW.mono);
            world.fold(Observation { target, path: Path::Talos, kind, sent: at, at, seen: Seen::Healthy(facts) });
        }
        let ledger = Ledger::open(rows, &[], NOW);
        let view = View {
            cluster: &cluster,
            settings: &settings,
            world: &world,
            ledger: &ledger,
            elsewhere: Elsewhere::default(),
            now: NOW.mono,
            wall: NOW.wall,
            seen_once: false,
            ages: true,
            hearsay: None,
        };
        let service = RestartableService::Kubelet;
        let left = left_stopped(&view, &node, service).unwrap();
        let seven = Undone { run: "R-7", service, age: Duration::ZERO, paused: false };
        let playbook = playbook(&seven);
        let case = Case {
            alike: &[],
            view,
            playbook: &playbook,
            patient: &node,
            guards: Guards::default(),
            ledger: &ledger,
            mode: Mode::Act,
            person: None,
            pauses: &[],
            store_answers: true,
            harm: None,
            other_run: None,
            now: NOW,
            duration: Duration::ZERO,
            needs: &[],
        };
        (
            left.is_some_and(|(undone, _)| undone.run == "R-7"),
            (CHECK.judge)(&case).map(|_| ()).map_err(|hold| hold.reason.to_string()),
        )
    }

    #[test]
    fn only_our_own_restart_is_ended() {
        const DAY: u64 = 86_400;
        let unheard = Unheard { service: RestartableService::Kubelet, awaited: false, paused: false };
        let seven = |age_s| row("R-7", "restart-kubelet", age_s, Some(unheard));
        let ours = |rows, state, ran_ago_s, up_s| {
            let (left, judged) = judged(rows, state, ran_ago_s, up_s);
            left && judged.is_ok()
        };
        assert!(ours(vec![seven(60)], "Finished", 59, DAY) && ours(vec![seven(60)], "Failed", 58, DAY));
        // The kubelet runs or is stopping. Or it ended before the restart, or ran on after it.
        assert!(!ours(vec![seven(60)], "Running", 59, DAY) && !ours(vec![seven(60)], "Stopping", 59, DAY));
        assert!(!ours(vec![seven(60)], "Finished", DAY, DAY), "it was stopped already");
        assert!(!ours(vec![seven(60)], "Finished", 50, DAY), "somebody else stopped it");
        // The end of the restart is known, or defib still waits for it. Or something else was done there since. A
        // repair of it does not count as something else.
        assert!(!ours(vec![row("R-7", "restart-kubelet", 60, None)], "Finished", 59, DAY));
        let awaited = row("R-7", "restart-kubelet", 60, Some(Unheard { awaited: true, ..unheard }));
        assert!(!ours(vec![awaited], "Finished", 59, DAY));
        assert!(!ours(vec![seven(60), row("R-8", "restart-apiserver", 30, None)], "Finished", 59, DAY));
        assert!(ours(vec![seven(60), row("R-8", "repair of R-7", 30, None)], "Finished", 59, DAY));
        // The restart is old, somebody paused the cluster, or the machine rebooted. Then the finding is open, and defib
        // leaves the repair to an operator.
        let told = |rows: Vec<Reservation>, up_s| {
            let ended_s = rows[0].age.unwrap().as_secs() - 1;
            let (left, judged) = judged(rows, "Finished", ended_s, up_s);
            (left, judged.unwrap_err())
        };
        assert!(matches!(told(vec![seven(901)], DAY), (true, why) if why.contains("only within 15m")));
        let paused = row("R-7", "restart-kubelet", 60, Some(Unheard { paused: true, ..unheard }));
        assert!(matches!(told(vec![paused], DAY), (true, why) if why.contains("prod was paused after R-7")));
        assert!(matches!(told(vec![seven(60)], 30), (true, why) if why.contains("cp1 booted 30s ago, after R-7")));
    }
}
