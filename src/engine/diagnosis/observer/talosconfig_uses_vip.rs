//! A talosconfig that uses the VIP as an endpoint: the VIP is gone just when it is needed.
//!
//! Talos's own documentation warns of that: the VIP needs etcd, and Talos's API must work without it. defib connects to
//! each machine directly, whatever the file says. People and scripts that use the same file do not.

use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::reason::{UnknownReason, reason};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "talosconfig-uses-vip",
    meaning: "the talosconfig names the virtual address (VIP) as an endpoint. When that address is lost, `talosctl` fails, too",
    title: "the talosconfig uses the virtual address (VIP) as an endpoint",
    next: &["Use the nodes' own addresses: `talosctl config endpoint ADDRESS ADDRESS ADDRESS`."],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Credentials],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    match view.credentials() {
        Err(why) => Verdict::Unknown(why),
        Ok(credentials) if credentials.iter().any(|one| one.names_vip) => {
            Verdict::raised("its endpoints include the VIP".to_owned())
        }
        Ok(credentials) => match credentials.iter().find(|one| one.what == "talos" && one.not_after.is_none()) {
            Some(_) => Verdict::Unknown(UnknownReason::Lacks(
                ProbeKind::Credentials,
                reason!("the talosconfig has not been read"),
            )),
            None => Verdict::Clear,
        },
    }
}
