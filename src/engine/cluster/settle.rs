//! New settings for a cluster that goes on. What defib knows of it, what defib did, and operators' commands stay.
//!
//! If the cluster's machines or their addresses have changed, nothing that defib saw counts any more. Then the cluster
//! begins as after a restart of defib, and limits, pauses, the stop after harm and escalations stay in force. A run
//! whose step was started ends as it began. A run that has not started is judged by the new settings (`recover`). Left
//! out: whether settings may change now (the program decides that).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::breaker::Breaker;
use super::router::Router;
use super::tracked::{Tracked, Tracks, record};
use super::{Cluster, Sight, Status};
use crate::diagnosis::{self, Rule};
use crate::finding::{FindingKey, Layer, Scope, Subject};
use crate::observation::{Needs, ProbeKind};
use crate::playbook::Playbook;
use crate::settings::{ClusterSettings, Mode};
use crate::time::Tick;

/// Every finding that is possible in a cluster with these settings, from the lowest layer up.
pub(super) fn findings(settings: &ClusterSettings) -> Vec<(FindingKey, &'static Rule)> {
    let keys = |rule: &'static Rule| {
        let subjects = match rule.scope {
            Scope::Cluster => vec![Subject::Cluster],
            Scope::Node => settings.nodes.iter().cloned().map(Subject::Node).collect(),
        };
        subjects.into_iter().map(move |subject| (FindingKey { rule: rule.name, subject }, rule))
    };
    // Without a hypervisor or a VIP that can be asked, the whole layer is left out, instead of a row of unknown
    // findings. So are findings about snapshots or logs that nobody keeps, and about nodes that defib may not read.
    let asked = |kind: &ProbeKind| settings.sources.contains(kind);
    let hypervisor = ProbeKind::needing(Needs::Hypervisor).any(|kind| asked(&kind));
    let optional = |kind: &ProbeKind| {
        matches!(kind.spec().needs, Needs::Snapshots | Needs::Logs | Needs::Program | Needs::ClusterApi)
            || matches!(kind, ProbeKind::EtcdNodeLeases | ProbeKind::Workers)
    };
    let missing = |kind: &ProbeKind| optional(kind) && !asked(kind);
    let stands = |rule: &&&'static Rule| match rule.layer() {
        Layer::Host => hypervisor,
        Layer::Vip => asked(&ProbeKind::Vip) || !asked(&ProbeKind::Apiserver),
        _ => !rule.reads.iter().any(missing),
    };
    diagnosis::ALL.iter().filter(stands).flat_map(|rule| keys(rule)).collect()
}

impl Cluster {
    /// Goes on with these settings. `moved`: since when the cluster has other machines or addresses; then no run is
    /// under way.
    pub(crate) fn settle(
        &mut self,
        settings: ClusterSettings,
        mode: Mode,
        playbooks: Arc<[Arc<Playbook>]>,
        moved: Option<Tick>,
    ) {
        let mut known: BTreeMap<_, _> = std::mem::take(&mut self.tracked).into_all().collect();
        if let Some(now) = moved {
            known.clear();
            self.runs.current = None;
            self.sight = Sight { since: now, ..Sight::default() };
            self.router = Router::restored(self.router.route(), &settings.nodes);
            self.past.breaker = Breaker::restored(self.past.breaker.harm().cloned());
            self.incidents.begin_anew();
            self.past.escalations.begin_anew();
            self.status = Status::default();
        }
        self.sight.world.forget(&self.settings.sources.difference(&settings.sources).copied().collect());
        let tracked = findings(&settings).into_iter().map(|(key, rule)| {
            let one = known.remove(&key).unwrap_or_else(|| Tracked::new(rule));
            (key, one)
        });
        self.tracked = Tracks::new(tracked.collect());
        // These findings are no longer judged.
        for (key, _) in known.into_iter().filter(|(_, one)| one.open_since().is_some()) {
            let text = "the configuration no longer asks for it".to_owned();
            self.outbox.records.push(record(&key, false, false, text));
        }
        (self.settings, self.policy.mode, self.policy.playbooks) = (settings, mode, playbooks);
        self.end_proposal_that_is_not_allowed();
        // What the limits leave depends on the playbooks.
        self.status.limits = Arc::default();
        (self.pace.dirty, self.pace.quiet) = (true, false);
    }
}
