//! What Talos's list of services does not say about etcd.

use std::time::Duration;

use defib_engine::observation::NodeService;
use defib_engine::platform::talos;
use defib_node_logs::parsers::secrets::mask_secrets_and_shorten;

use super::cosi_resources::{CosiResource, fetch_resource};
use super::wire::state::{EtcdMembershipPhase, EtcdMembershipStatus};
use super::{LIST_RESPONSE_BYTES_MAX, ProbeError, TalosClient, machine_service_client, timestamp_to_unix_ms, wire};

/// Names the service, and each of the resources that describe it.
const ETCD_ID: &str = "etcd";
/// A one-time check always asks. Each call of the daemon pushes older lines out of Talos's logs.
const PENDING_SETTINGS_TTL: Duration = Duration::from_secs(300);

impl CosiResource for EtcdMembershipStatus {
    const NAMESPACE: &'static str = "etcd";
    const TYPE: &'static str = "EtcdMembershipStatuses.etcd.talos.dev";
}

impl TalosClient {
    /// Describes an etcd service that is not registered yet, by the state that earlier versions of Talos list for it.
    /// `None` if the machine runs no etcd, or does not say.
    pub(super) async fn unregistered_etcd_service(&self, timeout: Duration) -> Option<NodeService> {
        let status: EtcdMembershipStatus = self.read_cosi_resource(ETCD_ID, timeout).await.ok()?;
        let (state_name, activity) = match EtcdMembershipPhase::try_from(status.phase).ok()? {
            // Only now does Talos accept a bootstrap.
            EtcdMembershipPhase::Joining if status.member_id.is_empty() => ("Preparing", "waiting to join a cluster"),
            EtcdMembershipPhase::Joining => ("Waiting", "removing an interrupted learner"),
            EtcdMembershipPhase::Preparing => ("Waiting", "waiting for its settings, certificates or volume"),
            EtcdMembershipPhase::Learner | EtcdMembershipPhase::Member => ("Starting", "about to start"),
            EtcdMembershipPhase::Leaving => ("Stopping", "leaving the cluster"),
            EtcdMembershipPhase::Left => ("Finished", "left the cluster"),
        };
        let message = if status.error.is_empty() { activity } else { &status.error };
        Some(talos::with_derived_role_and_state(NodeService {
            id: ETCD_ID.to_owned(),
            state_name: state_name.to_owned(),
            last_event_message: mask_secrets_and_shorten(message),
            ..NodeService::default()
        }))
    }

    /// Whether etcd's settings have changed since Talos prepared the service. A restart after a crash keeps the old
    /// ones.
    pub async fn has_pending_etcd_settings(&self, timeout: Duration) -> Result<bool, ProbeError> {
        let query = self.query_with_transport(timeout, |transport| async move {
            let spec = fetch_resource(transport.clone(), ["etcd", "EtcdSpecs.etcd.talos.dev", ETCD_ID]).await?;
            let metadata = spec.and_then(|spec| spec.metadata).filter(|it| it.updated != it.created);
            let Some(changed_at) = metadata.and_then(|metadata| metadata.updated) else { return Ok(false) };
            let mut machine = machine_service_client(transport).max_decoding_message_size(LIST_RESPONSE_BYTES_MAX);
            let lists = machine.service_list(wire::Empty {}).await?.into_inner().messages;
            let etcd = lists.into_iter().flat_map(|list| list.services).find(|service| service.id == ETCD_ID);
            let events = etcd.and_then(|etcd| etcd.events).unwrap_or_default().events;
            let changed_at = wire::Timestamp { seconds: changed_at.seconds, nanos: changed_at.nanos };
            Ok(was_prepared_before(&events, changed_at))
        });
        self.pending_etcd_settings_cache.get_or_fetch(PENDING_SETTINGS_TTL, query).await
    }
}

/// Talos keeps only the latest events, so the preparation may be older than all of them.
fn was_prepared_before(events: &[wire::ServiceEvent], time: wire::Timestamp) -> bool {
    let preparation = events.iter().rfind(|event| event.state == "Preparing");
    let latest_possible = preparation.or(events.iter().find(|event| event.state == "Running"));
    latest_possible.and_then(|event| event.ts).is_some_and(|at| timestamp_to_unix_ms(at) < timestamp_to_unix_ms(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_after_a_crash_does_not_apply_new_settings() {
        let at = |seconds| wire::Timestamp { seconds, nanos: 0 };
        let is_pending = |states: &[&str], changed_at| {
            let event = |(state, seconds): (&&str, i64)| wire::ServiceEvent {
                state: (*state).to_owned(),
                ts: Some(at(seconds)),
                ..Default::default()
            };
            was_prepared_before(&Vec::from_iter(states.iter().zip([10, 20, 30, 40]).map(event)), at(changed_at))
        };
        let crashed = ["Preparing", "Running", "Waiting", "Running"];
        assert_eq!([5, 15, 35].map(|changed_at| is_pending(&crashed, changed_at)), [false, true, true]);
        assert!(is_pending(&["Running", "Running"], 15) && !is_pending(&["Starting", "Waiting"], 15));
    }
}
