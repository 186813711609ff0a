//! Requirements: whether kube-vip or Talos manages the VIP on the node. kube-vip runs in a container of its own.
//! Without that container Talos manages the VIP, and the node gives it up when its kubelet stops.
//!
//! kube-vip may serve only Services, or run in a namespace that defib does not list. So `vip-provider` decides first.

use super::{Case, Check, Hold, Lift};
use crate::action::RestartableContainer;
use crate::observation::{Container, ProbeKind, Target};
use crate::reason::{Reason, reason};
use crate::settings::VipProvider;

pub(crate) static RUNS: Check = Check {
    name: "kube-vip-runs",
    meaning: "kube-vip runs on the node",
    takes_duration: false,
    needs,
    judge: judge_runs,
};

pub(crate) static ABSENT: Check = Check {
    name: "no-kube-vip",
    meaning: "the node has no kube-vip container, so Talos manages the virtual address (VIP)",
    takes_duration: false,
    needs,
    judge: judge_absent,
};

const KIND: ProbeKind = ProbeKind::TalosContainers;

fn needs(case: &Case<'_>) -> Vec<(Target, ProbeKind)> {
    vec![(case.target(), KIND)]
}

fn is_kube_vip(container: &&Container) -> bool {
    container.name == RestartableContainer::KubeVip.name()
}

fn containers<'a>(case: &Case<'a>, check: &'static str) -> Result<&'a [Container], Hold> {
    let known = case.view.get::<Vec<Container>>(case.patient).map(Vec::as_slice);
    known.map_err(|why| {
        let reason = reason!("defib cannot list the containers on {node}: {why}", node = case.patient, why);
        Hold { check, reason, lifts: case.answer(KIND) }
    })
}

fn judge_runs(case: &Case<'_>) -> Result<Reason, Hold> {
    let node = case.patient;
    if matches!(case.view.settings.vip_provider, Some(VipProvider::Talos | VipProvider::Keepalived)) {
        let reason = reason!("`vip-provider` is not kube-vip, so this playbook does not apply");
        return RUNS.hold(reason, Lift::Elsewhere);
    }
    let mut own = containers(case, RUNS.name)?.iter().filter(is_kube_vip).peekable();
    let absent = own.peek().is_none();
    if own.any(|one| one.running) {
        return Ok(reason!("kube-vip runs on {node}", node));
    }
    if absent {
        return RUNS.hold(reason!("{node} has no kube-vip, so this playbook does not apply", node), Lift::Elsewhere);
    }
    RUNS.hold(reason!("kube-vip is not running on {node}", node), Lift::Patient)
}

fn judge_absent(case: &Case<'_>) -> Result<Reason, Hold> {
    match case.view.settings.vip_provider {
        Some(VipProvider::Talos) => return Ok(reason!("`vip-provider` says that Talos manages the VIP")),
        Some(_) => {
            let reason = reason!("`vip-provider` is not talos, so this playbook does not apply");
            return ABSENT.hold(reason, Lift::Elsewhere);
        }
        None => {}
    }
    match containers(case, ABSENT.name)?.iter().find(is_kube_vip) {
        None => Ok(reason!("{node} has no kube-vip, so Talos manages the VIP", node = case.patient)),
        Some(_) => {
            let reason = reason!(
                "kube-vip manages the VIP on {node}, not Talos, so this playbook does not apply",
                node = case.patient
            );
            ABSENT.hold(reason, Lift::Elsewhere)
        }
    }
}
