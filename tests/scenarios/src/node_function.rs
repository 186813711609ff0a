//! A simulated node's counters, service account keys, consistency, datastore and power state.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    BootProblems, CompactionProgress, CounterIncrease, CounterKind, CounterSample, NodeConsistency, PowerState,
    ProbeData, ProbeKind, ResourceUsage, ServiceAccountKeys,
};
use defib_engine::time::MonotonicTime;

use crate::world::{parse_duration, parse_number, wall_clock_at};

const COUNTER_NAMES: [(&str, CounterKind); 10] = [
    ("decryption", CounterKind::Decryption),
    ("admission", CounterKind::Admission),
    ("server-errors", CounterKind::ServerErrors),
    ("kubelet-calls", CounterKind::KubeletCalls),
    ("outbound-calls", CounterKind::OutboundCalls),
    ("throttling", CounterKind::Throttling),
    ("request-ms", CounterKind::RequestTime),
    ("retransmissions", CounterKind::Retransmissions),
    ("cpu-wait-ms", CounterKind::CpuWait),
    ("datastore-ms", CounterKind::DatastoreTime),
];

#[derive(Default)]
pub(super) struct SimNodeFunction {
    /// The increases per second, and since when they apply.
    rates: Vec<(CounterIncrease, MonotonicTime)>,
    /// The last reads of the API server's counters and of the node's.
    read_at: [Cell<Option<MonotonicTime>>; 2],
    denies_requests: bool,
    key_ids: Option<Vec<String>>,
    consistency: NodeConsistency,
    is_reported_off: bool,
    pub(super) fence_latency: Duration,
    compaction_stopped_at: Option<MonotonicTime>,
}

impl SimNodeFunction {
    /// Applies a clause of a node's `counters`, `consistency`, `datastore` or `fence`. Returns `false` for any other.
    pub(super) fn apply_clause(&mut self, clause: &str, now: MonotonicTime) -> Result<bool, String> {
        let to_strings = |words: &[&str]| Vec::from_iter(words.iter().map(ToString::to_string));
        match &Vec::from_iter(clause.split(' '))[..] {
            ["normal"] => (self.rates, self.denies_requests) = Default::default(),
            ["denials"] => self.denies_requests = true,
            ["agrees"] => *self = SimNodeFunction { read_at: self.read_at.clone(), ..SimNodeFunction::default() },
            ["takes", time] => self.fence_latency = parse_duration(time)?,
            ["reports", state @ ("on" | "off")] => self.is_reported_off = *state == "off",
            ["compaction", state @ ("stops" | "works")] => {
                self.compaction_stopped_at = (*state == "stops").then_some(now)
            }
            ["keys", ids @ ..] => self.key_ids = Some(to_strings(ids)),
            ["signs", "with", id] => self.consistency.signing_key_id = Some((*id).to_owned()),
            ["ca", hashes @ ..] => {
                self.consistency.shared_values = BTreeMap::from([("ca.crt".to_owned(), to_strings(hashes))])
            }
            ["audiences", names @ ..] => {
                self.consistency.token_flags = BTreeMap::from([("--api-audiences".to_owned(), to_strings(names))])
            }
            ["invalid", text @ ..] => self.consistency.invalid_certificates.push(text.join(" ")),
            ["unapplied", text @ ..] => self.consistency.unapplied_config.push(text.join(" ")),
            ["flags", "hidden"] => self.consistency.are_flags_hidden = true,
            ["etcd", "settings", "pending"] => self.consistency.has_pending_etcd_settings = true,
            ["manifest", "written"] => self.consistency.apiserver_manifest_changed_at = Some(wall_clock_at(now)),
            ["uses", used, "of", limit, name @ ..] => {
                let usage =
                    ResourceUsage { name: name.join(" "), used: parse_number(used)?, limit: parse_number(limit)? };
                self.consistency.resources = vec![usage];
            }
            [name, amount, "of", total, subject @ ..] => {
                let Some((_, kind)) = COUNTER_NAMES.into_iter().find(|(known, _)| known == name) else {
                    return Ok(false);
                };
                let rate = CounterIncrease {
                    kind,
                    subject: subject.join(" "),
                    amount: parse_number(amount)?,
                    total: parse_number(total)?,
                };
                self.rates.push((rate, now));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn probe_data(&self, kind: ProbeKind, now: MonotonicTime) -> ProbeData {
        match kind {
            ProbeKind::Power => {
                ProbeData::Power(PowerState { is_on: !self.is_reported_off, device: "fence_ipmilan".to_owned() })
            }
            ProbeKind::DatastoreCompaction => {
                let overdue_for = now.duration_since(self.compaction_stopped_at.unwrap_or(now));
                ProbeData::DatastoreCompaction(CompactionProgress { retained_revisions: 5_000, overdue_for })
            }
            ProbeKind::NodeConsistency => {
                let boot_problems = Some(BootProblems { images: Some(Vec::new()), ..BootProblems::default() });
                ProbeData::NodeConsistency(Box::new(NodeConsistency { boot_problems, ..self.consistency.clone() }))
            }
            ProbeKind::ServiceAccountKeys => ProbeData::ServiceAccountKeys(ServiceAccountKeys {
                key_ids: self.key_ids.clone().unwrap_or(vec!["a".to_owned()]),
            }),
            _ => ProbeData::Counters(self.read_counters(kind == ProbeKind::NodeCounters, now)),
        }
    }

    fn read_counters(&self, is_of_node: bool, now: MonotonicTime) -> CounterSample {
        let previous = self.read_at[usize::from(is_of_node)].replace(Some(now));
        let increase = |(rate, since): &(CounterIncrease, MonotonicTime)| {
            let seconds = now.duration_since(previous.unwrap_or_default().max(*since)).as_secs().max(1);
            CounterIncrease { amount: rate.amount * seconds, total: rate.total * seconds, ..rate.clone() }
        };
        let is_read = |(rate, _): &&(CounterIncrease, _)| {
            matches!(rate.kind, CounterKind::Retransmissions | CounterKind::CpuWait) == is_of_node
        };
        CounterSample {
            largest_resources: Vec::new(),
            denied_requests: if self.denies_requests && !is_of_node { 20 } else { 0 },
            period: now.duration_since(previous.unwrap_or(now)),
            increases: self.rates.iter().filter(is_read).map(increase).collect(),
        }
    }
}
