//! The last scheduled snapshot of etcd failed. The next one may fail, too.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::ProbeKind;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "backup-failed",
    meaning: "the last scheduled etcd snapshot could not be taken or saved. Checked only where `snapshots` is configured",
    title: "the last snapshot of etcd failed",
    next: &["Take one now: `defib snapshot`. It shows what is wrong."],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Snapshots],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    match view.snapshots() {
        Err(why) => Verdict::Unknown(why),
        Ok(snapshots) => match &snapshots.failed {
            Some(why) => Verdict::raised(why.clone()),
            None => Verdict::Clear,
        },
    }
}
