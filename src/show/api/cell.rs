//! The grid of nodes and layers: each cell in a word. The terminal and the page show these cells.
//!
//! *Unknown is never healthy*: a cell is healthy only if its layer's own probe is answered, nothing about it is wrong,
//! and no outage of it is unknown. Unknown risks are shown separately: most need another credential, or a second look.

use std::cmp::Reverse;
use std::fmt;

use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::StackLayer;

use super::{Level, NotKnown, Open, Source, State, Unknown};

/// While one of these is seen, no member of etcd can do its part: one that could would be a proof of the quorum.
const LEADERLESS: [&str; 2] = [diagnosis::ETCD_QUORUM_LOST, diagnosis::ETCD_NO_LEADER];
const NOT_WATCHED: &str = "not watched";

/// The state of one layer of one node or cluster, and the finding or the reason behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    pub(crate) level: Level,
    /// The state in a word or two: `ok`, `down`, `not watched`.
    pub(crate) word: String,
    /// The evidence, or why the state is unknown; empty for a healthy layer.
    pub text: String,
}

impl Cell {
    fn new(level: Level, word: &str, text: &str) -> Cell {
        Cell { level, word: word.to_owned(), text: text.to_owned() }
    }

    /// Its sign. What nobody asked for raises no question.
    pub(crate) fn sign(&self) -> &'static str {
        if self.word == NOT_WATCHED { "-" } else { self.level.sign() }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.sign(), self.word)
    }
}

impl State {
    /// The layers that have a cell for each node, from the ground up. The hosts are there if a hypervisor is asked.
    pub fn layers(&self) -> Vec<StackLayer> {
        let host = StackLayer::Host.name();
        let asked = self.recorded().is_some_and(|shown| shown.cells.contains_key(host))
            || self.figures.values().any(|one| one.vm.is_some())
            || self.findings.iter().any(|one| one.layer == host)
            || self.unknown.iter().any(|one| one.layer == host);
        asked
            .then_some(StackLayer::Host)
            .into_iter()
            .chain([StackLayer::Machine, StackLayer::Etcd, StackLayer::Apiserver])
            .collect()
    }

    /// The state of a layer on a node, or for `cluster`.
    pub fn cell(&self, layer: StackLayer, scope: &str) -> Cell {
        if let Some((level, word)) = self.recorded().and_then(|shown| shown.cells.get(layer.name())?.get(scope)) {
            return Cell::new(Level::named(level).unwrap_or(Level::Unknown), word, "");
        }
        if self.cut_off {
            return Cell::new(Level::Unknown, "unknown", "defib itself is cut off");
        }
        if !self.is_judged() {
            return Cell::new(Level::Unknown, "unknown", "not judged yet");
        }
        let cell = self.found(layer, scope).or_else(|| self.unknown_cell(layer, scope));
        let cell = cell.unwrap_or_else(|| self.answering(layer, scope));
        let Some(node) = self.vip_holder.as_deref().filter(|_| layer == StackLayer::Vip) else { return cell };
        match self.found(StackLayer::Apiserver, node) {
            Some(own) if own.level >= Level::Degraded && cell.level < Level::Degraded => {
                Cell::new(Level::Risk, &format!("on {node}, whose API server does not work"), &own.text)
            }
            _ => Cell { word: format!("{} on {node}", cell.word), ..cell },
        }
    }

    /// The worst finding there. Among equals the deepest: a host that does not answer goes before a busy host.
    fn found(&self, layer: StackLayer, scope: &str) -> Option<Cell> {
        let here = self.findings.iter().filter(|one| one.key.scope == scope);
        let here = here.filter(|one| one.layer == layer.name() || blames(&one.key.finding, layer));
        let depth = |one: &Open| diagnosis::ALL_RULES.iter().position(|rule| rule.name == one.key.finding);
        let levels = here.filter_map(|one| Some((level(one)?, one)));
        let (level, one) = levels.max_by_key(|(level, one)| (*level, !one.passing, Reverse(depth(one))))?;
        Some(Cell::new(level, if one.passing { "unstable" } else { short(layer, &one.key.finding) }, &one.text))
    }

    /// A loss that cannot be excluded there. It does not count if it needs another probe that is not configured.
    fn unknown_cell(&self, layer: StackLayer, scope: &str) -> Option<Cell> {
        let here = |one: &&Unknown| one.layer == layer.name() && one.key.scope == scope && one.hurts();
        let own = |one: &&Unknown| not_asked(one).is_none_or(|probe| probe == layer.primary_probe().name());
        let one = self.unknown.iter().filter(here).filter(own).min_by_key(|one| not_asked(one).is_some())?;
        Some(Cell::new(Level::Unknown, if not_asked(one).is_some() { NOT_WATCHED } else { "unknown" }, &one.why))
    }

    /// A layer that answers, and has no finding of its own.
    fn answering(&self, layer: StackLayer, scope: &str) -> Cell {
        let leaderless = self.findings.iter().find(|one| LEADERLESS.contains(&&*one.key.finding) && !one.passing);
        match (layer, leaderless, self.figures.get(scope).and_then(|one| one.vm)) {
            (StackLayer::Etcd, Some(one), _) => Cell::new(Level::Outage, "no leader", &one.text),
            _ if matches!(self.source, Source::Journal(_)) => {
                Cell::new(Level::Unknown, "unknown", "not in the journal")
            }
            (StackLayer::Host, _, Some(vm)) => self.at_root(layer, scope, &format!("VM {vm}")),
            _ => self.at_root(layer, scope, "ok"),
        }
    }

    /// No tick stands at a root that has ended while its effects last.
    fn at_root(&self, layer: StackLayer, scope: &str, well: &str) -> Cell {
        let is_root = self.root.as_ref().is_some_and(|root| root.scope == scope && blames(&root.finding, layer));
        match is_root && self.headline.state >= Level::Degraded {
            true => Cell::new(Level::Risk, "was the cause", "it has ended, but its effects last"),
            false => Cell::new(Level::Well, well, ""),
        }
    }
}

/// Whether a finding is a fault of this layer. A machine measures that it lacks CPU time, but its host withholds it.
pub(crate) fn blames(finding: &str, layer: StackLayer) -> bool {
    diagnosis::find_rule(finding)
        .is_some_and(|rule| rule.layer() == layer || (rule.component, layer) == (Component::Cpu, StackLayer::Host))
}

/// The level of a finding; none for advice. A finding that comes and goes and is absent now is a risk at most.
fn level(finding: &Open) -> Option<Level> {
    let level = Level::of_rule(&finding.key.finding).or_else(|| Level::named(&finding.class))?;
    Some(if finding.passing { level.min(Level::Risk) } else { level })
}

/// The probe that is not configured, if that is the reason.
pub(super) fn not_asked(unknown: &Unknown) -> Option<&str> {
    if let NotKnown::NotAsked { probe, .. } = unknown.reason.bare() { Some(probe) } else { None }
}

/// A finding's name without the prefix that its layer already shows.
fn short(layer: StackLayer, rule: &str) -> &str {
    let own = rule.strip_prefix(layer.name()).and_then(|rest| rest.strip_prefix('-'));
    let rest = own.or(rule.strip_prefix("vm-")).unwrap_or(rule);
    rest.strip_prefix("member-").unwrap_or(rest)
}
