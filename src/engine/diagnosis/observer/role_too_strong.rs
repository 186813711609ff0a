//! A certificate of defib with more rights than defib ever needs: whoever steals it controls the cluster.
//!
//! By itself, defib needs at most `os:operator` in Talos. In Talos's table of roles, only `os:admin` may reset a
//! machine, read its secrets and upgrade it. An operator who has a member replaced gives defib such a certificate for
//! that. In Kubernetes defib needs no right at all, because `/readyz` and `/livez` are open to everybody. That defib
//! does not use more rights protects nobody; a certificate without them does.

use crate::diagnosis::without_talos::ISSUE;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Credential, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "role-too-strong",
    meaning: "defib's certificate has the role os:admin in Talos or the group system:masters in Kubernetes. Whoever steals it controls the cluster, and defib needs neither for what it does by itself",
    title: "a certificate of defib has more rights than defib needs",
    next: &[
        "Use a certificate with fewer rights.",
        "For Talos: `talosctl -n {any} config new new-config --roles=os:operator --crt-ttl 8760h`.",
        "For Kubernetes: `defib credentials issue --from controlplane.yaml --out pki --force`.",
    ],
    without_talos: &["Use a certificate with fewer rights.", ISSUE],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Credentials],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

/// The role or group that may do everything, with its system.
const STRONG: [(&str, &str); 2] = [("talos", "os:admin"), ("kubernetes", "system:masters")];

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let credentials = match view.credentials() {
        Ok(credentials) => credentials,
        Err(why) => return Verdict::Unknown(why),
    };
    let strong = |one: &Credential| {
        let has = |(what, group): &&(&str, &str)| one.what == *what && one.groups.iter().any(|own| own == group);
        STRONG.iter().find(has).map(|(what, group)| format!("for {what} has {group}"))
    };
    let found: Vec<_> = credentials.iter().filter_map(strong).collect();
    match (found.is_empty(), credentials.iter().find(|one| one.not_after.is_none())) {
        (false, _) => Verdict::raised(format!("defib's certificate {}", found.join("; the one "))),
        (true, Some(unread)) => {
            let reason = reason!("the certificate for {name} has not been read", name = &unread.what);
            Verdict::Unknown(UnknownReason::Lacks(ProbeKind::Credentials, reason))
        }
        (true, None) => Verdict::Clear,
    }
}
