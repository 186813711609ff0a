//! defib's Talos certificate may only read, although playbooks are allowed (`arm`): Talos would refuse a step just when
//! it matters.
//!
//! Talos lets `os:operator` (and `os:admin`) restart services and machines; `os:reader` may see everything and change
//! nothing. If no playbook is allowed, that is enough.

use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::reason::{UnknownReason, reason};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "role-too-weak",
    meaning: "playbooks are allowed (`arm`), but defib's Talos certificate has neither the role os:operator nor os:admin. Talos would refuse every repair",
    title: "defib's Talos certificate has too few rights for its playbooks",
    next: &[
        "Make a new one, and put it in place of the old one: `talosctl -n {any} config new new-config --roles=os:operator --crt-ttl 8760h`.",
    ],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Credentials],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

/// Either role may do what a step needs.
const ENOUGH: [&str; 2] = ["os:operator", "os:admin"];

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let credentials = match view.credentials() {
        Ok(credentials) => credentials,
        Err(why) => return Verdict::Unknown(why),
    };
    let armed = view.settings.armed.len();
    let Some(talos) = credentials.iter().find(|one| one.what == "talos").filter(|_| armed > 0) else {
        return Verdict::Clear;
    };
    if talos.not_after.is_none() {
        return Verdict::Unknown(UnknownReason::Lacks(
            ProbeKind::Credentials,
            reason!("the certificate for talos has not been read"),
        ));
    }
    if talos.groups.iter().any(|group| ENOUGH.contains(&group.as_str())) {
        return Verdict::Clear;
    }
    let has = if talos.groups.is_empty() { "no role".to_owned() } else { talos.groups.join(", ") };
    Verdict::raised(format!("it has {has}; the allowed playbooks ({armed}) need os:operator"))
}
