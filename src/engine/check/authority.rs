//! Guard: the configuration or an operator allows this playbook now.

use super::{Case, Check, Hold, Lift, nothing};
use crate::action::Action;
use crate::hold::AUTHORITY;
use crate::observation::ProbeKind;
use crate::pause::PauseKind;
use crate::proof::Proof;
use crate::reason::{Reason, reason};
use crate::settings::Mode;

pub(crate) static CHECK: Check = Check {
    name: AUTHORITY,
    meaning: "the mode is `act`, the playbook is allowed for the cluster (`arm`), defib can read all its certificates for the cluster, and there is no pause or maintenance window. An operator who starts or approves the run replaces the mode and `arm`. A kubelet that defib's own interrupted restart left stopped is started in mode `ask`, too. A playbook that erases data runs only if an operator names it and the node. defib's role in Talos allows the action",
    takes_duration: false,
    needs: nothing,
    judge,
};

fn judge(case: &Case<'_>) -> Result<Reason, Hold> {
    let allowed = people_allow_it(case)?;
    talos_allows_it(case).map(|()| allowed)
}

/// An order that Talos refuses would still count against the limits.
fn talos_allows_it(case: &Case<'_>) -> Result<(), Hold> {
    let role = match case.playbook.step_that_hurts() {
        Some(Action::ReplaceMember { .. }) => "os:admin",
        Some(
            Action::RestartService { .. }
            | Action::StartService { .. }
            | Action::RestartContainer { .. }
            | Action::RebootNode { .. },
        ) => "os:operator",
        _ => return Ok(()),
    };
    let talos = case.view.credentials().unwrap_or_default().iter().find(|one| one.what == "talos");
    let has = talos.map(|talos| talos.groups.as_slice()).unwrap_or_default();
    if has.is_empty() || has.iter().any(|has| has == role || has == "os:admin") {
        return Ok(());
    }
    CHECK.hold(
        reason!("defib's talosconfig has the role {has}, and this repair needs {role}", has = has.join(", "), role),
        Lift::Person,
    )
}

fn people_allow_it(case: &Case<'_>) -> Result<Reason, Hold> {
    let hold = |reason: Reason| CHECK.hold(reason, Lift::Person);
    if let Some((pause, lifts)) = case.pauses.iter().find(|(pause, _)| pause.holds <= case.playbook.class()) {
        let reason = match pause.kind {
            PauseKind::File => reason!(
                "paused by the file `pause`: {reason}. To resume, delete that file in the journal folder",
                reason = pause.reason
            ),
            _ => reason!("paused by {by}: {reason}", by = pause.by, reason = pause.reason),
        };
        return CHECK.hold(reason, lifts.clone());
    }
    if case.playbook.only_by_hand() && !case.person.is_some_and(|person| person.by_name) {
        let (playbook, node) = (&case.playbook.name, case.patient);
        let reason = reason!(
            "it erases the data of {node}, so only an operator can start it: `defib recover --playbook {playbook} --node {node}`",
            node,
            playbook
        );
        return hold(reason);
    }
    let proof = case.playbook.proof;
    let unproven = proof.warning();
    if let Some(person) = case.person {
        return Ok(reason!("{by} started it{unproven}", by = person.by, unproven));
    }
    if case.mode == Mode::Observe {
        let reason = reason!("the mode is `observe`. Set `mode: ask` or `mode: act` in defib.yaml to allow repairs");
        return CHECK.hold(reason, Lift::Mode);
    }
    if let Some(unread) = case.view.unread() {
        let reason = reason!(
            "defib cannot use its {what} certificate ({why}), so it only observes {cluster}",
            what = unread.what,
            why = unread.why,
            cluster = case.view.cluster
        );
        return CHECK.hold(reason, Lift::Fresh(ProbeKind::Credentials));
    }
    if let Some(run) = &case.playbook.repairs {
        return Ok(reason!("it completes {run}, which was interrupted", run));
    }
    if !case.view.settings.armed.contains(&case.playbook.name) {
        let (name, cluster) = (&case.playbook.name, case.view.cluster);
        let reason = match proof {
            Proof::Drilled { .. } | Proof::Harmless => reason!(
                "{name} is not allowed on {cluster}. To allow it, add it to `arm` of {cluster} in defib.yaml",
                name,
                cluster
            ),
            Proof::Unproven => {
                reason!(
                    "{name} is not allowed on {cluster}. It was tested only in simulation. To allow it, add it to `arm-unproven` of {cluster} in defib.yaml",
                    name,
                    cluster
                )
            }
        };
        return CHECK.hold(reason, Lift::Armed);
    }
    if case.mode == Mode::Ask {
        let reason = reason!("the mode is `ask`, so an operator must approve it");
        return CHECK.hold(reason, Lift::Approval);
    }
    Ok(reason!("the mode is `act`, and the playbook is allowed{unproven}", unproven))
}
