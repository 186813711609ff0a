//! A certificate of defib that expires soon, has expired, or cannot be used. Without it defib sees nothing just when it
//! matters.
//!
//! Raised below seven days, as kubernetes-mixin's `KubeClientCertificateExpiration` warns, or below a quarter of its
//! own lifetime if that is shorter. `talosctl config new` makes a certificate for one year by default.

use std::time::Duration;

use crate::diagnosis::without_talos::{ISSUE, PUT};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Credential, ProbeKind, renewed_before_end};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Threshold, Unit};
use crate::time::{Human, UnixMs};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "credential-expiring",
    meaning: "a client certificate of defib, or the CA of the servers that it connects to, expires within 7 days or a quarter of its lifetime, has expired, or cannot be read",
    title: "a certificate that defib uses expires soon or cannot be read",
    next: &[
        "For Talos: `talosctl -n {any} config new new-config --roles=os:reader --crt-ttl 8760h`. If defib may act: `--roles=os:operator`.",
        "For Kubernetes and etcd: `defib credentials issue --from controlplane.yaml --out pki --force`.",
        "Put the new files in place of the old ones. If defib runs as a service: `sudo systemctl restart defib`. If a CA expires, replace the CA first.",
    ],
    without_talos: &[ISSUE, PUT, "If a CA expires, replace the CA first."],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Credentials],
    timing: Timing::ms(0, 0),
    thresholds: &[&WITHIN],
    assess,
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "credential-expiring",
    name: "within",
    usual: 604_800.0,
    unit: Unit::Time,
    least: 3_600.0,
    most: 31_536_000.0,
    beside: None,
    source: "kubernetes-mixin, KubeClientCertificateExpiration: 7 days",
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let credentials = match view.credentials() {
        Ok(credentials) => credentials,
        Err(why) => return Verdict::Unknown(why),
    };
    let trouble = |credential: &Credential| {
        let Credential { what, not_after, problem, lifetime, .. } = credential;
        let within = renewed_before_end(view.time(&WITHIN), *lifetime);
        match (problem, not_after.map(|until| ends(until, view.wall, within))) {
            (Some(problem), _) => Some(format!("{what}: {problem}")),
            (None, Some(Some(ends))) => Some(format!("{what} {ends}")),
            _ => None,
        }
    };
    let troubles: Vec<_> = credentials.iter().filter_map(trouble).collect();
    let undated: Vec<_> =
        credentials.iter().filter(|one| one.not_after.is_none()).map(|one| one.what.as_str()).collect();
    let authority = |credential: &Credential| {
        let ends = ends(credential.authority_not_after?, view.wall, view.time(&WITHIN))?;
        Some(format!("the CA of the servers for {} {ends}", credential.what))
    };
    let ours = (!troubles.is_empty()).then(|| format!("defib's certificate for {}", troubles.join("; for ")));
    let troubles: Vec<_> = ours.into_iter().chain(credentials.iter().filter_map(authority)).collect();
    match (troubles.is_empty(), undated.as_slice()) {
        (false, _) => Verdict::raised(troubles.join("; ")),
        (true, []) => Verdict::Clear,
        (true, undated) => {
            let reason = reason!("the expiry date is unknown for {names}", names = undated.join(", "));
            Verdict::Unknown(UnknownReason::Lacks(ProbeKind::Credentials, reason))
        }
    }
}

/// When a certificate expires, in words; none if that is later than `within`.
pub(crate) fn ends(until: UnixMs, now: UnixMs, within: Duration) -> Option<String> {
    let left_ms = until.0.saturating_sub(now.0);
    let span = Human(Duration::from_millis(left_ms.unsigned_abs()));
    let days = Duration::from_millis(left_ms.unsigned_abs()).as_secs() / (24 * 3_600);
    match left_ms {
        ..=0 if days > 1 => Some(format!("expired {days} days ago")),
        ..=0 => Some(format!("expired {span} ago")),
        _ if Duration::from_millis(left_ms.unsigned_abs()) >= within => None,
        _ if days > 1 => Some(format!("expires in {days} days (limit {})", days_or_less(within))),
        _ => Some(format!("expires in {span} (limit {})", days_or_less(within))),
    }
}

fn days_or_less(span: Duration) -> String {
    match span.as_secs() / (24 * 3_600) {
        0 | 1 => Human(span).to_string(),
        days => format!("{days} days"),
    }
}
