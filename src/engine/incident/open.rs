//! The open findings of a cluster, and which of them explains which: the map, at a place and at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::diagnosis::map::{self, Component, Ill, Link, Reach};
use crate::diagnosis::{self, Rule, Tag};
use crate::finding::{Class, FindingKey, Layer, Subject, Traits};
use crate::observation::NodeName;
use crate::time::{Moment, Tick};

/// A cause may be seen this much later than its effect: a burst asks the machine when the effect shows.
const SEEN_LATER: Duration = Duration::from_millis(500);
/// A weakness explains what begins within this time after it began, or after it was last grave. It is the longest
/// back-off of a kubelet.
const FRESH_FOR: Duration = Duration::from_secs(5 * 60);

/// A finding as a cause and as an effect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sign<'a> {
    pub(crate) key: &'a FindingKey,
    pub(crate) rule: &'static Rule,
    /// When it began, by its evidence.
    pub(crate) began: Moment,
    /// When it began, or was last grave.
    pub(crate) acute: Moment,
    pub(crate) traits: Traits,
}

impl Sign<'_> {
    /// Whether it can explain the other one, by the map and by their times, and is on the same node if both have one.
    pub(crate) fn explains(&self, effect: &Sign<'_>) -> bool {
        let here = match (&self.key.subject, &effect.key.subject) {
            (Subject::Node(one), Subject::Node(other)) => one == other || self.reaches_all(effect),
            _ => true,
        };
        let first = self.began <= effect.began.after(SEEN_LATER) && !effect.traits.own_reason;
        here && !self.traits.slight
            && map::link(self.rule, effect.rule).is_some_and(|link| match link {
                Link::Always => true,
                Link::IfFirst => first,
                Link::IfFresh => first && effect.began <= self.acute.after(FRESH_FOR),
            })
    }

    /// It is a fault of etcd's leader, and the effect is one of etcd's clients.
    fn reaches_all(&self, effect: &Sign<'_>) -> bool {
        self.traits.of_leader && effect.rule.part > Component::Store
    }
}

/// What decides whether the fault of a node reaches the whole cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Places<'a> {
    /// How many nodes there are.
    pub(crate) nodes: usize,
    /// The only node that can be to blame for a lost VIP: it held the VIP last, and another API server has been ready
    /// for long. `None`: that is unknown.
    pub(crate) vip_waits_for: Option<&'a NodeName>,
}

/// The open findings, since when each is open, and which explains which.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Open {
    /// Since when each is open.
    pub(crate) since: BTreeMap<FindingKey, Tick>,
    /// Findings that were not seen lately and that something contradicts: they explain nothing. Each with the finding
    /// that hides it.
    pub(crate) doubted: BTreeMap<FindingKey, Option<FindingKey>>,
    /// Findings that come and go, and are absent at the moment.
    pub(crate) passing: BTreeSet<FindingKey>,
    /// When each began, by its evidence, and everything that explains it.
    links: BTreeMap<FindingKey, (Moment, Vec<FindingKey>)>,
}

impl Open {
    /// Findings as a journal has them, in a cluster of so many `nodes`. A journal does not say how fresh or how grave a
    /// warning was. So each explains what it can: hand in only findings that belonged together.
    #[must_use]
    pub fn recorded<'a>(since: &'a BTreeMap<FindingKey, Tick>, nodes: usize) -> Open {
        let sign = |(key, since): (&'a FindingKey, &Tick)| {
            let rule = diagnosis::rule(key.rule)?;
            let began = if rule.class.hurts() { Moment::from(*since) } else { Moment::FIRST };
            Some(Sign {
                key,
                rule,
                began,
                acute: Moment::LAST,
                traits: Traits { of_leader: rule.ill == Ill::Slow && rule.layer() == Layer::Etcd, ..Traits::default() },
            })
        };
        let signs: Vec<_> = since.iter().filter_map(sign).collect();
        Open { since: since.clone(), ..Open::default() }.linked(&signs, Places { nodes, vip_waits_for: None })
    }

    /// With these findings open, in doubt and passing; [`Open::linked`] completes it.
    pub(crate) fn new(
        since: BTreeMap<FindingKey, Tick>,
        doubted: BTreeMap<FindingKey, Option<FindingKey>>,
        passing: BTreeSet<FindingKey>,
    ) -> Open {
        Open { since, doubted, passing, links: BTreeMap::new() }
    }

    /// Works out which explains which. `signs`: one for each open finding.
    pub(crate) fn linked(mut self, signs: &[Sign<'_>], places: Places<'_>) -> Open {
        let found: Vec<Vec<&Sign<'_>>> = signs.iter().map(|effect| self.explaining(effect, signs, places)).collect();
        let of = |sign: &Sign<'_>| signs.iter().zip(&found).find(|(one, _)| one.key == sign.key).map(|(_, all)| all);
        let link = |(effect, causes): (&Sign<'_>, &Vec<&Sign<'_>>)| {
            // Of two that can explain each other, the earlier one does.
            let is_effect = |cause: &Sign<'_>| {
                let mutual = of(cause).is_some_and(|all| all.iter().any(|one| one.key == effect.key));
                mutual && (effect.began, effect.key) < (cause.began, cause.key)
            };
            let causes = causes.iter().filter(|cause| !is_effect(cause)).map(|cause| cause.key.clone());
            (effect.key.clone(), (effect.began, causes.collect()))
        };
        let links = signs.iter().zip(&found).map(link).collect();
        self.links = links;
        self
    }

    fn explaining<'s, 'a>(&self, effect: &Sign<'a>, signs: &'s [Sign<'a>], places: Places<'_>) -> Vec<&'s Sign<'a>> {
        let mut causes: Vec<_> =
            signs.iter().filter(|cause| !self.doubted.contains_key(cause.key) && cause.explains(effect)).collect();
        if effect.key.subject == Subject::Cluster {
            let nodes = |of: &mut dyn Iterator<Item = &Sign<'a>>| -> BTreeSet<&'a NodeName> {
                of.filter_map(|sign| sign.key.subject.node()).collect()
            };
            let ill = nodes(&mut causes.iter().copied());
            let lost =
                nodes(&mut signs.iter().filter(|one| one.rule.part <= Component::Machine && one.rule.class.hurts()));
            let left = nodes(&mut signs.iter().filter(|one| one.rule.is(Tag::NoMember)));
            let reaches = |cause: &Sign<'_>, node: &NodeName| match (effect.rule.part.spec().reach, places) {
                // A node that is no member has no part in the quorum.
                _ if effect.rule.part == Component::Store && left.contains(node) => false,
                _ if cause.rule.part == effect.rule.part || cause.reaches_all(effect) => true,
                (Reach::Any, _) => true,
                (Reach::Most, _) => ill.len() * 2 > places.nodes,
                (Reach::Holder, Places { vip_waits_for: Some(holder), .. }) => node == holder,
                // The VIP can return on any node. So its cause is what keeps the machines that run from taking it.
                (Reach::Holder, _) => !lost.contains(node) || lost.len() == places.nodes,
            };
            causes.retain(|cause| cause.key.subject.node().is_none_or(|node| reaches(cause, node)));
        }
        // If a finding is in doubt, the fault that hides its state explains it, too.
        let hides = self.doubted.get(effect.key).and_then(Option::as_ref).filter(|_| effect.rule.class.hurts());
        let hiding = signs.iter().find(|one| hides == Some(one.key) && causes.iter().all(|known| known.key != one.key));
        causes.extend(hiding);
        causes
    }

    /// Every open finding that explains this one.
    #[must_use]
    pub fn causes(&self, effect: &FindingKey) -> &[FindingKey] {
        self.links.get(effect).map_or(&[], |(_, causes)| causes)
    }

    /// Those of them that explain no other one of them.
    #[must_use]
    pub fn nearest(&self, effect: &FindingKey) -> Vec<FindingKey> {
        let all = self.causes(effect);
        all.iter().filter(|cause| all.iter().all(|other| !self.causes(other).contains(cause))).cloned().collect()
    }

    /// How many outages this finding is, or leads to through any others.
    pub(crate) fn outages_from(&self, cause: &FindingKey) -> usize {
        let mut reached = BTreeSet::from([cause]);
        let mut left = vec![cause];
        while let Some(cause) = left.pop() {
            let effects = self.links.iter().filter(|(_, (_, causes))| causes.contains(cause));
            left.extend(effects.map(|(effect, _)| effect).filter(|effect| reached.insert(effect)));
        }
        reached.iter().filter_map(|key| diagnosis::rule(key.rule)).filter(|rule| rule.class == Class::Outage).count()
    }

    /// When an open finding began, by its evidence.
    pub(crate) fn began(&self, key: &FindingKey) -> Option<Moment> {
        self.links.get(key).map(|(began, _)| *began)
    }
}

impl std::ops::Deref for Open {
    type Target = BTreeMap<FindingKey, Tick>;

    fn deref(&self) -> &Self::Target {
        &self.since
    }
}
