//! From what is known of a cluster to its findings, and which of them explains which.

use std::time::Duration;

use super::tracked::Tracked;
use super::{Cluster, Poll, figures};
use crate::diagnosis::Rule;
use crate::finding::{Class, Evidence, FindingKey, Layer, Subject, Verdict};
use crate::incident::{Act, Open, Places, Sign};
use crate::observation::{ProbeKind, Target};
use crate::reason::UnknownReason;
use crate::record::Record;
use crate::status::{self, Shared};
use crate::time::Now;
use crate::view::View;

/// A fault that begins on most nodes within this time is one fault of all of them.
pub(super) const SHARED_WITHIN: Duration = Duration::from_secs(5 * 60);

/// The rule's verdict. Without a credential for a server defib sees only its port. What that leaves unknown about etcd,
/// or about the cluster as a whole, is unknown because it is not configured, whatever the port does.
fn assess(view: &View<'_>, rule: &Rule, subject: &Subject, was_open: bool) -> Verdict {
    let (verdict, layer) = ((rule.assess)(view, subject, was_open), rule.layer());
    let lacks_credential = || {
        let applies = layer == Layer::Etcd || *subject == Subject::Cluster && rule.reads.contains(&layer.probe());
        applies && layer.probe().connects_alone() && !view.settings.sources.contains(&layer.probe())
    };
    match verdict {
        Verdict::Unknown(why) if why.not_asked().is_none() && lacks_credential() => {
            Verdict::Unknown(UnknownReason::NotAsked(layer.probe()))
        }
        verdict => verdict,
    }
}

/// What the lines that a node has sent say of a risk that is unknown for want of its kernel's log.
fn hearsay(view: &View<'_>, rule: &Rule, subject: &Subject, verdict: &Verdict) -> Option<Evidence> {
    let wanted = matches!(verdict, Verdict::Unknown(_)) && rule.class == Class::Risk;
    let node = subject.node().filter(|_| wanted && rule.reads.contains(&ProbeKind::TalosDmesg))?;
    view.by_hearsay(node, |view| match (rule.assess)(view, subject, false) {
        Verdict::Raised(said) => {
            Some(Evidence { text: format!("{} (from a received log line, not verified)", said.text), ..said })
        }
        Verdict::Clear | Verdict::Unknown(_) => None,
    })
}

impl Cluster {
    /// Judges every rule again.
    pub(super) fn diagnose(&mut self, poll: &mut Poll) {
        let (now, first) = (poll.now, poll.batch.records.len());
        let mut tracks = std::mem::take(&mut self.tracked);
        for (key, tracked) in tracks.ground_up() {
            let (rule, was_open) = (tracked.rule, tracked.latch.open_since().is_some());
            let verdict = assess(&self.view(poll), rule, &key.subject, was_open);
            let timing = self.timing(rule);
            let raised = matches!(verdict, Verdict::Raised(_)) && !was_open;
            if raised && tracked.latch.pending_since().is_none() && rule.class.hurts() {
                let target = match &key.subject {
                    Subject::Cluster => Target::Vip(self.id.clone()),
                    Subject::Node(node) => Target::Node(self.id.clone(), node.clone()),
                };
                self.sight.bursts.raised(target, now.mono);
            }
            // Somebody has given the machine more memory. Whether that helped shows in what happens from then on.
            let enlarged = key.subject.node().and_then(|node| self.sight.world.memory.of(node)?.enlarged());
            enlarged.into_iter().for_each(|at| tracked.forget_before(at));
            let hearsay = hearsay(&self.view(poll), rule, &key.subject, &verdict);
            poll.batch.records.extend(tracked.take(key, (verdict, hearsay), timing, now));
        }
        poll.batch.records.extend(tracks.open_early(now));
        self.tracked = tracks;
        for at in first..poll.batch.records.len() {
            let Some(Record::Finding { key, opened: true, .. }) = poll.batch.records.get(at) else { continue };
            let known = figures::of_finding(&self.view(poll), key);
            if let Some(Record::Finding { vm, neighbour, values, .. }) = poll.batch.records.get_mut(at) {
                (*vm, *neighbour, *values) = known;
            }
        }
        let appears = |tracked: &Tracked| tracked.rule.class.hurts() && tracked.latch.pending_since().is_some();
        self.pace.quiet = !self.tracked.values().any(appears);
    }

    /// The open findings, put together as incidents.
    pub(super) fn gather(&mut self, poll: &Poll) -> Open {
        let shown = || self.tracked.iter().filter_map(|(key, one)| Some((key, one, one.open_since()?)));
        let signs: Vec<Sign<'_>> = shown().map(|(key, one, _)| one.sign(key)).collect();
        let open = Open::new(
            shown().map(|(key, _, since)| (key.clone(), since)).collect(),
            self.tracked.doubted().map(|(key, hides)| (key.clone(), hides.cloned())).collect(),
            shown().filter(|(_, one, _)| one.is_passing()).map(|(key, ..)| key.clone()).collect(),
        );
        let places = Places { nodes: self.settings.nodes.len(), vip_waits_for: self.view(poll).vip_waits_for() };
        let open = open.linked(&signs, places);
        for (key, tracked) in self.tracked.ground_up().filter(|(_, one)| one.open_since().is_some()) {
            tracked.causes.extend(open.causes(key).iter().cloned());
        }
        let act =
            self.runs.current.as_ref().filter(|run| run.has_acted()).map(|run| Act { run: &run.id, since: run.asked });
        self.incidents.gather(&open, act, poll.now.mono);
        open
    }

    /// The findings as people see them: the open ones, and as risks those that keep returning.
    pub(super) fn findings(&self, open: &Open, now: Now) -> Vec<status::Finding> {
        let finding = |(key, tracked): (&FindingKey, &Tracked)| {
            let (class, text, explained_by) = match tracked.open_since() {
                Some(_) => (tracked.rule.class, tracked.evidence(), open.nearest(key)),
                None => {
                    let text = tracked.returns(now.mono)?;
                    (
                        Class::Risk,
                        text,
                        tracked.causes.iter().filter(|cause| open.contains_key(cause)).cloned().collect(),
                    )
                }
            };
            Some(status::Finding {
                key: key.clone(),
                layer: tracked.rule.layer(),
                class,
                since: tracked.since,
                last_seen: tracked.last_seen().map(|seen| seen.wall),
                text,
                explained_by,
            })
        };
        self.tracked.iter().filter_map(finding).collect()
    }

    /// The nodes that share this root: they are most of all, it began on them together, and nothing has explained it.
    pub(super) fn shared(&self, root: &FindingKey, open: &Open) -> Option<Shared> {
        let rule = self.tracked.get(root).filter(|one| one.rule.class.hurts())?.rule;
        let began = |key: &FindingKey| {
            let own = self.tracked.get(key).is_some_and(|one| one.causes.is_empty() && !one.is_passing());
            open.began(key).filter(|_| own && key.subject != Subject::Cluster)
        };
        let first = began(root)?;
        let alike = self.settings.nodes.iter().filter_map(|node| Some((node, began(&rule.about(node))?.apart(first))));
        let (nodes, apart): (Vec<_>, Vec<_>) =
            alike.filter(|(_, apart)| *apart <= SHARED_WITHIN).map(|(node, apart)| (node.clone(), apart)).unzip();
        let most = nodes.len() > 1 && nodes.len() * 2 > self.settings.nodes.len();
        most.then(|| Shared { nodes, within: apart.into_iter().max().unwrap_or_default() })
    }
}
