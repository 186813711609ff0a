//! The configuration lists a playbook that defib will not run by itself. The operator relies on a repair that does not
//! come, and would learn that only in the outage.
//!
//! An older version may have accepted the same file, so defib starts with it.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "playbook-not-allowed",
    meaning: "`arm` or `arm-unproven` lists a playbook that defib will not run by itself: it is unproven and stands in `arm`, it steps back for one of yours, or it needs a token that may act on VMs",
    title: "defib.yaml lists a playbook that defib will not run by itself",
    next: &["See what to write in defib.yaml: `defib config check`.", "Then load the file: `defib reload`."],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let listed = &view.settings.not_armed;
    if listed.is_empty() { Verdict::Clear } else { Verdict::raised(listed.join(". ")) }
}
