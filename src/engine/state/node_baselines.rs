//! What each node used to be, and how reliably defib reaches it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::observation::{
    NodeName, Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage, are_disjoint,
};
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

/// Connection timeouts that last longer are an outage of the node or of its link, not lost packets.
const MAX_DROPOUT: Duration = Duration::from_secs(4);
const MAX_DROPOUTS: usize = 16;
/// A node lets defib log in within this time after its network is up.
const MAX_BOOT_TIME: Duration = Duration::from_secs(120);

/// The keys, issuers or audiences that an API server accepts.
#[derive(Clone, Debug, Default)]
pub(crate) struct AcceptedValues {
    values: Vec<String>,
    confirmed_at: MonotonicTime,
    last_replacement: Option<Replacement>,
}

/// A change that kept none of the accepted values, so that the tokens from before it are no longer valid.
#[derive(Clone, Debug)]
pub(crate) struct Replacement {
    pub(crate) dropped: Vec<String>,
    /// When the API server last accepted them.
    pub(crate) at: MonotonicTime,
    /// Set if this change undid the previous one: how long that had lasted.
    undid_change_after: Option<Duration>,
}

impl AcceptedValues {
    fn record(&mut self, current: &[String], at: MonotonicTime) {
        let undone = self.last_replacement.take_if(|earlier| !are_disjoint(&earlier.dropped, current));
        let dropped = std::mem::replace(&mut self.values, current.to_vec());
        if are_disjoint(&dropped, current) {
            let undone = undone.filter(|earlier| earlier.undid_change_after.is_none());
            let undid_change_after = undone.map(|earlier| self.confirmed_at.duration_since(earlier.at));
            self.last_replacement = Some(Replacement { dropped, at: self.confirmed_at, undid_change_after });
        }
        self.confirmed_at = at;
    }

    pub(crate) fn last_replacement(&self) -> Option<&Replacement> {
        self.last_replacement.as_ref()
    }
}

impl Replacement {
    /// Whether a pod may still have a token from before it.
    pub(crate) fn is_recent(&self, now: MonotonicTime, token_lifetime: Duration) -> bool {
        now < self.at + token_lifetime
    }

    /// Whether it harms only the pods that got a token since the change that it undid.
    pub(crate) fn is_revert(&self, token_lifetime: Duration) -> bool {
        self.undid_change_after.is_some_and(|duration| duration < token_lifetime)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeBaseline {
    pub(crate) service_account_keys: AcceptedValues,
    /// By flag.
    token_flags: BTreeMap<String, AcceptedValues>,
    pub(crate) has_reported_own_hostname: bool,
    /// Since when the node has reported the VIP on a network interface.
    pub(crate) holds_vip_since: Option<MonotonicTime>,
    /// When defib could briefly not connect to the API server's port, oldest first.
    pub(crate) dropouts: VecDeque<MonotonicTime>,
    unreachable_since: Option<MonotonicTime>,
    /// When the node was last silent. A reboot can be so quick that its ports are only ever closed.
    pub(crate) last_silent_at: Option<MonotonicTime>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeBaselines(NodeMap<NodeBaseline>);

impl NodeBaselines {
    pub(crate) fn get(&self, node: &NodeName) -> Option<&NodeBaseline> {
        self.0.get(node)
    }

    pub(super) fn record(&mut self, observation: &Observation) {
        let Some(node) = observation.target.node() else { return };
        let at = observation.finished_at;
        match &observation.outcome {
            ProbeOutcome::Succeeded(ProbeData::ServiceAccountKeys(keys)) => {
                self.0.get_or_default(node).service_account_keys.record(&keys.key_ids, at)
            }
            ProbeOutcome::Succeeded(ProbeData::NodeConsistency(consistency)) => {
                let known = &mut self.0.get_or_default(node).token_flags;
                for (flag, values) in &consistency.token_flags {
                    known.entry(flag.clone()).or_default().record(values, at);
                }
            }
            ProbeOutcome::Succeeded(ProbeData::MachineIdentity(identity)) => {
                let baseline = self.0.get_or_default(node);
                baseline.has_reported_own_hostname |= identity.has_hostname_of_node(node);
                let holds_vip = identity.holds_vip == Some(true) && !identity.is_vip_on_loopback;
                baseline.holds_vip_since = holds_vip.then(|| baseline.holds_vip_since.unwrap_or(at));
            }
            outcome if observation.kind == ProbeKind::Apiserver => {
                self.0.get_or_default(node).record_contact(outcome, at)
            }
            _ => {}
        }
    }
}

impl NodeBaseline {
    /// Returns the last replacement of each setting that decides which tokens are valid, with its flag.
    pub(crate) fn token_replacements(&self) -> impl Iterator<Item = (&str, &Replacement)> {
        // In reverse, the issuer comes before the audiences, which default to it.
        let flags = self.token_flags.iter().rev().map(|(flag, values)| (flag.as_str(), values));
        let settings = flags.chain([("--service-account-key-file", &self.service_account_keys)]);
        settings.filter_map(|(flag, values)| Some((flag, values.last_replacement()?)))
    }

    /// Whether the node was unreachable shortly before this time, or since.
    pub(crate) fn was_silent_around(&self, at: MonotonicTime) -> bool {
        self.last_silent_at.is_some_and(|silent_at| at.duration_since(silent_at) < MAX_BOOT_TIME)
    }

    /// The kernel answers a connection attempt, so a busy or hung process causes no dropout.
    fn record_contact(&mut self, outcome: &ProbeOutcome, at: MonotonicTime) {
        if matches!(outcome, ProbeOutcome::Failed(failure) if !failure.proves_machine_up()) {
            self.last_silent_at = Some(at);
        }
        if *outcome == ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Connect)) {
            self.unreachable_since.get_or_insert(at);
        } else if outcome.proves_machine_up()
            && let Some(since) = self.unreachable_since.take()
            && at.duration_since(since) <= MAX_DROPOUT
        {
            if self.dropouts.len() == MAX_DROPOUTS {
                self.dropouts.pop_front();
            }
            self.dropouts.push_back(since);
        }
    }
}
