//! Tells from pods whether the scheduler has looked at them.

use std::time::{Duration, SystemTime};

use defib_engine::observation::JobMiss;
use defib_engine::time::HumanDuration;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use serde::Deserialize;

use crate::client::kubernetes::ApiServerClient;
use crate::client::object_reads::ObjectReader;
use crate::probing::control_plane_objects::api_types::{ApiTime, ObjectList, time_between};

/// Served from the watch cache, which has an index for this field.
const UNSCHEDULED_QUERY: &str = "pods?resourceVersion=0&fieldSelector=spec.nodeName%3D,status.phase%3DPending";
const TIMEOUT: Duration = Duration::from_secs(4);
/// As long as two misses of the test.
const MAX_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    creation_timestamp: ApiTime,
    deletion_timestamp: ApiTime,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    scheduler_name: String,
    scheduling_gates: Vec<serde::de::IgnoredAny>,
    resource_claims: Vec<serde::de::IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Condition {
    r#type: String,
    pub(super) reason: String,
    pub(super) message: String,
}

impl Status {
    pub(super) fn condition(&self, name: &str) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.r#type == name)
    }
}

impl Pod {
    pub(super) fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.0.is_some()
    }

    pub(super) fn is_for_default_scheduler(&self) -> bool {
        self.spec.scheduler_name == "default-scheduler" && self.spec.scheduling_gates.is_empty()
    }

    pub(super) fn scheduler_report(&self) -> Option<&Condition> {
        self.status.condition("PodScheduled")
    }

    fn ignored_for(&self, now: SystemTime) -> Option<Duration> {
        // The scheduler reports nothing on a pod whose claims do not exist yet.
        let is_queued = self.is_for_default_scheduler() && self.spec.resource_claims.is_empty();
        let is_waiting = is_queued && !self.is_being_deleted() && self.scheduler_report().is_none();
        Some(time_between(self.metadata.creation_timestamp.0?, now)).filter(|age| is_waiting && *age >= MAX_WAIT)
    }
}

/// Returns a miss for the pod that has waited longest. Looks in `kube-system` if defib may not list all pods.
pub(super) async fn find_ignored_pod(client: &ApiServerClient) -> Option<JobMiss> {
    let mut reader = ObjectReader::new(client, StallExcludingInstant::now() + TIMEOUT);
    for scope in ["", "namespaces/kube-system/"] {
        let Ok(pods) = reader.read::<ObjectList<Pod>>(&format!("/api/v1/{scope}{UNSCHEDULED_QUERY}")).await else {
            continue;
        };
        let now = reader.server_time()?;
        let ignored = pods?.into_items().into_iter().filter_map(|pod| Some((pod.ignored_for(now)?, pod.metadata)));
        let (age, pod) = ignored.max_by_key(|(age, _)| *age)?;
        let name = sanitize_server_text(&format!("{}/{}", pod.namespace, pod.name));
        let detail = format!("the scheduler has not looked at the pod {name}, created {} ago", HumanDuration(age));
        return Some(JobMiss { count: JobMiss::FAILING_COUNT, age, detail, failure: None });
    }
    None
}
