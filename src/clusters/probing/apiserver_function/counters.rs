//! Reduces an API server's metrics to the increases of a few counters.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Instant;

use defib_engine::observation::{ConsumedResource, CounterIncrease, CounterKind, CounterSample};
use defib_formats::prometheus_text::PrometheusSample;
use defib_formats::sanitize::sanitize_server_text;

use crate::counter_deltas::{CounterDeltas, CounterReading};
use crate::node_driver::component_report::largest_consumers;

const REQUESTS: &str = "apiserver_request_total";
const REQUEST_SECONDS: &str = "apiserver_request_duration_seconds_sum";
const TIMED_REQUESTS: &str = "apiserver_request_duration_seconds_count";
const TRANSFORMATIONS: &str = "apiserver_storage_transformation_operations_total";
const WEBHOOK_REJECTIONS: &str = "apiserver_admission_webhook_rejection_count";
const THROTTLED_REQUESTS: &str = "apiserver_flowcontrol_rejected_requests_total";
const OUTBOUND_REQUESTS: &str = "rest_client_requests_total";
const AUTHORIZATIONS: &str = "authorization_attempts_total";
const START_TIME: &str = "process_start_time_seconds";
const STORED_OBJECTS: &str = "apiserver_storage_objects";
/// The same, with the group in a label of its own. Kubernetes 1.34 to 1.36 report both.
const RESOURCE_OBJECTS: &str = "apiserver_resource_objects";
const DATASTORE_SECONDS: &str = "etcd_request_duration_seconds_sum";
const DATASTORE_CALLS: &str = "etcd_request_duration_seconds_count";
/// The metrics about the datastore come first in [`METRIC_NAMES`].
pub(super) const DATASTORE_METRIC_COUNT: usize = 2;
pub(super) static METRIC_NAMES: [&str; 13] = [
    DATASTORE_SECONDS,
    DATASTORE_CALLS,
    STORED_OBJECTS,
    RESOURCE_OBJECTS,
    REQUESTS,
    REQUEST_SECONDS,
    TIMED_REQUESTS,
    TRANSFORMATIONS,
    WEBHOOK_REJECTIONS,
    THROTTLED_REQUESTS,
    OUTBOUND_REQUESTS,
    AUTHORIZATIONS,
    START_TIME,
];

const KUBELET_SUBRESOURCES: [&str; 4] = ["log", "exec", "attach", "portforward"];
/// These fail with a server error if a workload is down, or has two disruption budgets.
const WORKLOAD_SUBRESOURCES: [&str; 2] = ["proxy", "eviction"];
const MAX_SUBJECTS_PER_KIND: usize = 4;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum CounterKey {
    Reported(CounterKind, String),
    /// Responses with status 429 or a server error, as a watch cache that cannot fill causes.
    UnservedRequests,
    DeniedRequests,
}

/// The amount and the total of each counter.
pub(super) struct Scrape {
    reading: CounterReading<CounterKey, 2>,
    start_time_s: u64,
    largest_resources: Vec<(String, u64)>,
    /// The addresses at which the API server calls itself. It sends a webhook nothing but POST requests.
    own_hosts: BTreeSet<String>,
}

impl Scrape {
    pub(super) fn new() -> Scrape {
        let (largest_resources, own_hosts) = Default::default();
        Scrape { reading: CounterReading::new(), start_time_s: 0, largest_resources, own_hosts }
    }

    pub(super) fn add(&mut self, sample: &PrometheusSample<'_>) {
        let label = |name| sample.label(name).unwrap_or_default();
        let count = sample.value as u64;
        let mut add = |kind, subject: &str, has_failed: bool| {
            self.reading
                .add(CounterKey::Reported(kind, subject.to_owned()), [if has_failed { count } else { 0 }, count]);
        };
        match sample.name {
            START_TIME => self.start_time_s = count,
            DATASTORE_SECONDS | DATASTORE_CALLS => {
                let values =
                    if sample.name == DATASTORE_CALLS { [0, count] } else { [(sample.value * 1_000.0) as u64, 0] };
                self.reading.add(CounterKey::Reported(CounterKind::DatastoreTime, String::new()), values);
            }
            STORED_OBJECTS | RESOURCE_OBJECTS => {
                let name = format!("{}.{}", label("resource"), label("group")).trim_end_matches('.').to_owned();
                self.largest_resources.retain(|(known, _)| *known != name);
                let counts = self.largest_resources.drain(..).chain([(name, count)]);
                let largest = largest_consumers(ConsumedResource::EtcdObjects, counts);
                self.largest_resources.extend(largest.into_iter().flat_map(|consumers| consumers.largest));
            }
            TRANSFORMATIONS
                if label("transformation_type") == "from_storage" && label("transformer_prefix") != "identity" =>
            {
                let resource = label("resource");
                add(
                    CounterKind::Decryption,
                    if resource.is_empty() { "objects" } else { &resource },
                    label("status") != "OK",
                );
            }
            // With `no_error`, the webhook has answered and denied the request.
            WEBHOOK_REJECTIONS if label("error_type") != "no_error" => {
                add(CounterKind::Admission, &label("name"), true)
            }
            THROTTLED_REQUESTS => add(CounterKind::Throttling, &label("flow_schema"), true),
            OUTBOUND_REQUESTS => {
                let code = label("code");
                let has_failed = code == "<error>" || code.starts_with('5');
                add(CounterKind::OutboundCalls, &label("host"), has_failed);
                if label("method") == "GET" && self.own_hosts.len() < MAX_SUBJECTS_PER_KIND {
                    self.own_hosts.insert(label("host").into_owned());
                }
            }
            AUTHORIZATIONS if label("result") != "allowed" => self.reading.add(CounterKey::DeniedRequests, [count; 2]),
            REQUESTS | REQUEST_SECONDS | TIMED_REQUESTS if label("component") == "apiserver" => {
                self.add_requests(sample)
            }
            _ => {}
        }
    }

    fn add_requests(&mut self, sample: &PrometheusSample<'_>) {
        let [verb, resource, subresource, code] =
            ["verb", "resource", "subresource", "code"].map(|name| sample.label(name).unwrap_or_default());
        if resource.is_empty() || WORKLOAD_SUBRESOURCES.contains(&&*subresource) {
            return;
        }
        let count = sample.value as u64;
        let share = |has_failed: bool| [if has_failed { count } else { 0 }, count];
        let is_server_error = code.starts_with('5');
        if is_server_error || code == "429" {
            self.reading.add(CounterKey::UnservedRequests, share(true));
        }
        let action = || match &*verb {
            "POST" => format!("create {resource}"),
            "PUT" => format!("update {resource}"),
            _ => format!("{} {resource}", verb.to_lowercase()),
        };
        let (kind, subject, values) = match sample.name {
            // The API server counts no request that it rejects itself here, so a 401 is from the kubelet. So is a 403
            // for logs, which no admission plugin sees.
            REQUESTS if KUBELET_SUBRESOURCES.contains(&&*subresource) => {
                let is_rejected = code == "401" || code == "403" && subresource == "log";
                (CounterKind::KubeletCalls, format!("{resource}/{subresource}"), share(is_server_error || is_rejected))
            }
            _ if verb == "WATCH" || KUBELET_SUBRESOURCES.contains(&&*subresource) => return,
            // Server-side apply answers an invalid object with status 500.
            REQUESTS => (CounterKind::ServerErrors, action(), share(is_server_error && verb != "APPLY")),
            REQUEST_SECONDS => (CounterKind::RequestTime, action(), [(sample.value * 1_000.0) as u64, 0]),
            _ => (CounterKind::RequestTime, action(), [0, count]),
        };
        self.reading.add(CounterKey::Reported(kind, subject), values);
    }
}

#[derive(Debug, Default)]
pub(super) struct CounterTracker {
    deltas: CounterDeltas<2>,
    start_time_s: u64,
    /// Denied requests of defib itself that came too late for the last scrape.
    uncounted_own_denials: u64,
}

impl CounterTracker {
    /// `own_denials` is how many of defib's requests the server has denied since the last call.
    pub(super) fn advance(&mut self, scrape: Scrape, own_denials: u64, now: Instant) -> CounterSample {
        // The start time is derived from the boot time, which may move by a second.
        if std::mem::replace(&mut self.start_time_s, scrape.start_time_s).abs_diff(scrape.start_time_s) > 1 {
            self.deltas.reset();
        }
        let (period, deltas) = self.deltas.advance(scrape.reading, now);
        let mut has_unserved_requests = false;
        let mut denied_requests = 0_u64;
        let mut increases = Vec::new();
        for (key, [amount, total]) in deltas.into_entries().filter(|(_, [amount, _])| *amount > 0) {
            match key {
                CounterKey::UnservedRequests => has_unserved_requests = true,
                CounterKey::DeniedRequests => denied_requests = amount,
                // A request that fails before its handler, as in the audit log, is in no other counter.
                CounterKey::Reported(CounterKind::OutboundCalls, host) if scrape.own_hosts.contains(&host) => {
                    let subject = "the API server from itself".to_owned();
                    increases.push(CounterIncrease { kind: CounterKind::ServerErrors, subject, amount, total });
                }
                CounterKey::Reported(kind, subject) => {
                    increases.push(CounterIncrease { kind, subject: sanitize_server_text(&subject), amount, total });
                }
            }
        }
        let denials_left = denied_requests.saturating_sub(self.uncounted_own_denials);
        self.uncounted_own_denials = own_denials.saturating_sub(denials_left);
        let denied_requests = denials_left.saturating_sub(own_denials);
        // If a provider is listed twice, its first entry fails for every object that its second entry decrypts.
        increases.retain(|increase| {
            increase.kind != CounterKind::Decryption || has_unserved_requests || increase.amount > increase.total / 2
        });
        increases.sort_by_key(|increase| (increase.kind, !increase.is_abnormal(period), Reverse(increase.amount)));
        let by_kind = increases.chunk_by(|left, right| left.kind == right.kind);
        let increases = by_kind.flat_map(|of_kind| of_kind.iter().take(MAX_SUBJECTS_PER_KIND)).cloned().collect();
        CounterSample { period, increases, largest_resources: scrape.largest_resources, denied_requests }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use defib_formats::prometheus_text::MetricsScanner;

    use super::*;

    /// Returns the abnormal increases between two scrapes that are 10 s apart. `N` in a line is 100, then 200.
    fn abnormal_increases(lines: &[String]) -> Vec<(CounterKind, String)> {
        let mut tracker = CounterTracker::default();
        let start = Instant::now();
        let [_, sample] = [1, 2].map(|number: u64| {
            let mut scrape = Scrape::new();
            let text = (lines.join("\n") + "\n").replace("} N", &format!("}} {}", number * 100));
            MetricsScanner::new(&METRIC_NAMES).feed(text.as_bytes(), |sample| scrape.add(&sample));
            tracker.advance(scrape, 0, start + Duration::from_secs(number * 10))
        });
        let abnormal = sample.increases.into_iter().filter(|increase| increase.is_abnormal(sample.period));
        abnormal.map(|increase| (increase.kind, increase.subject)).collect()
    }

    fn requests(metric: &str, verb: &str, path: &str, code: u16) -> String {
        let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
        let labels = format!(r#"resource="{resource}",subresource="{subresource}",verb="{verb}""#);
        format!(r#"{metric}{{code="{code}",component="apiserver",{labels}}} N"#)
    }

    fn decryptions(status: &str) -> String {
        format!(r#"{TRANSFORMATIONS}{{resource="secrets",status="{status}",transformation_type="from_storage"}} N"#)
    }

    #[test]
    fn names_what_fails() {
        let cases = [
            (decryptions("unknown-non-grpc"), CounterKind::Decryption, "secrets"),
            (
                format!(r#"{WEBHOOK_REJECTIONS}{{error_type="calling_webhook_error",name="policy"}} N"#),
                CounterKind::Admission,
                "policy",
            ),
            (requests(REQUESTS, "PUT", "leases", 500), CounterKind::ServerErrors, "update leases"),
            (requests(REQUESTS, "CONNECT", "pods/log", 401), CounterKind::KubeletCalls, "pods/log"),
            (
                format!(r#"{OUTBOUND_REQUESTS}{{code="<error>",host="auth:443"}} N"#),
                CounterKind::OutboundCalls,
                "auth:443",
            ),
            (
                format!(r#"{OUTBOUND_REQUESTS}{{code="500",host="[::1]:6443",method="GET"}} N"#),
                CounterKind::ServerErrors,
                "the API server from itself",
            ),
            (format!(r#"{THROTTLED_REQUESTS}{{flow_schema="batch"}} N"#), CounterKind::Throttling, "batch"),
            (requests(REQUEST_SECONDS, "LIST", "pods", 200), CounterKind::RequestTime, "list pods"),
        ];
        for (line, kind, subject) in cases {
            assert_eq!(abnormal_increases(&[line]), [(kind, subject.to_owned())]);
        }
    }

    #[test]
    fn ordinary_rejections_and_old_errors_are_normal() {
        let lines = [
            requests(REQUESTS, "POST", "pods", 403),
            requests(REQUESTS, "PUT", "leases", 409),
            requests(REQUESTS, "CONNECT", "pods/exec", 403),
            requests(REQUESTS, "GET", "services/proxy", 503),
            requests(REQUESTS, "APPLY", "deployments", 500),
            requests(REQUESTS, "GET", "secrets", 500).replace("} N", "} 7"),
            requests(REQUEST_SECONDS, "WATCH", "pods", 200),
            format!(r#"{WEBHOOK_REJECTIONS}{{error_type="no_error",name="policy"}} N"#),
        ];
        assert_eq!(abnormal_increases(&lines), []);
    }

    #[test]
    fn objects_count_once_under_either_name_of_the_metric() {
        let mut scrape = Scrape::new();
        let text = format!(
            "{RESOURCE_OBJECTS}{{group=\"\",resource=\"pods\"}} 9\n{RESOURCE_OBJECTS}{{group=\"batch\",resource=\"jobs\"}} \
             7\n{STORED_OBJECTS}{{resource=\"jobs.batch\"}} 7\n"
        );
        MetricsScanner::new(&METRIC_NAMES).feed(text.as_bytes(), |sample| scrape.add(&sample));
        assert_eq!(scrape.largest_resources, [("pods".to_owned(), 9), ("jobs.batch".to_owned(), 7)]);
    }

    #[test]
    fn own_denied_requests_do_not_count() {
        let mut tracker = CounterTracker::default();
        let counts = [(50, 0), (62, 12), (62, 5), (67, 0), (74, 3), (76, 0)].map(|(total, own)| {
            let mut scrape = Scrape::new();
            let text = format!("{AUTHORIZATIONS}{{result=\"no-opinion\"}} {total}\n");
            MetricsScanner::new(&METRIC_NAMES).feed(text.as_bytes(), |sample| scrape.add(&sample));
            tracker.advance(scrape, own, Instant::now()).denied_requests
        });
        assert_eq!(counts[1..], [0, 0, 0, 4, 2]);
    }

    #[test]
    fn provider_that_is_listed_twice_counts_only_if_requests_fail() {
        let mut lines = vec![decryptions("unknown-non-grpc"), decryptions("OK")];
        assert_eq!(abnormal_increases(&lines), []);
        lines.push(requests(REQUESTS, "WATCH", "secrets", 429));
        assert_eq!(abnormal_increases(&lines), [(CounterKind::Decryption, "secrets".to_owned())]);
    }
}
