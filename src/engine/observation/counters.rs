//! Counters that show whether a server does its job, and whether a node gets its network and CPU time.

use std::time::Duration;

listed_enum! {
    /// What a counter counts. Each variant names the subject, the amount and the total of its [`CounterIncrease`].
    pub enum CounterKind {
        /// By resource: stored objects that the API server could not decrypt, of all that it tried.
        Decryption,
        /// By webhook: requests that were rejected because the call to an admission webhook failed.
        Admission,
        /// By verb and resource: responses with a server error, of all responses.
        ServerErrors,
        /// By subresource: failed requests that the API server passes to a kubelet, of all such requests.
        KubeletCalls,
        /// By host: the API server's own failed requests, such as those to a webhook, of all such requests.
        OutboundCalls,
        /// By flow schema: requests that API Priority and Fairness rejected.
        Throttling,
        /// By verb and resource: the milliseconds that requests took, and their number.
        RequestTime,
        /// By the peer's node, or empty for other clients: retransmitted TCP segments, of all segments with data.
        Retransmissions,
        /// By program: the milliseconds that it waited for a CPU, of those in which it waited or ran.
        CpuWait,
        /// Without a subject: the milliseconds that calls to a SQL datastore took, and their number.
        DatastoreTime,
    }
}

/// How some counters have changed since the previous probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CounterSample {
    /// The time since the previous probe. Zero if there is none to compare with; the increases then count from the
    /// start of the process.
    pub period: Duration,
    /// Only those with an amount. Bounded by the probe.
    pub increases: Vec<CounterIncrease>,
    /// The resources of which an API server stores the most objects, with their numbers. The largest is first.
    pub largest_resources: Vec<(String, u64)>,
    /// Other clients' requests that no authorizer allowed. They only prompt a look at the logs.
    pub denied_requests: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterIncrease {
    pub kind: CounterKind,
    pub subject: String,
    pub amount: u64,
    pub total: u64,
}

impl CounterIncrease {
    /// Whether a healthy system does not show this increase within `period`.
    pub fn is_abnormal(&self, period: Duration) -> bool {
        let has_share = |percent: u64| self.amount.saturating_mul(100) >= self.total.saturating_mul(percent);
        let per_second = self.amount as f64 / period.as_secs_f64();
        match self.kind {
            CounterKind::Decryption | CounterKind::Admission => self.amount > 0,
            CounterKind::ServerErrors => self.amount > 0 && has_share(25),
            CounterKind::KubeletCalls | CounterKind::OutboundCalls => self.amount > 0 && has_share(50),
            CounterKind::Throttling => per_second >= 1.0,
            // Five requests at a time, which each miss the Kubernetes SLO of one second.
            CounterKind::RequestTime => per_second >= 5_000.0 && self.amount >= self.total.saturating_mul(1_000),
            // A request makes at least one call, so half of its SLO is gone.
            CounterKind::DatastoreTime => self.total > 0 && self.amount >= self.total.saturating_mul(500),
            CounterKind::Retransmissions => self.amount >= 2 && has_share(5),
            // A few seconds may be a burst, such as defib's own logins and log reads at its start.
            CounterKind::CpuWait => per_second >= 500.0 && has_share(if period.as_secs() < 8 { 95 } else { 80 }),
        }
    }
}
