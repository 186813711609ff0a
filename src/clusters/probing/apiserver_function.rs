//! The probes that show whether an API server does its job: `apiserver.metrics`, `apiserver.keys` and
//! `apiserver.compaction`.
//!
//! Each uses a connection of its own, so that a large response never delays `/readyz`. A role from an older version
//! allows none, and the checks then count as not configured.

mod compaction;
mod counters;

use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::interface::settings::Datastore;
use defib_engine::observation::{
    ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ServiceAccountKeys, UnknownStateCause,
};
use defib_formats::prometheus_text::MetricsScanner;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use serde::Deserialize;
use tokio::sync::Mutex;

use self::compaction::CompactionTracker;
use self::counters::{CounterTracker, DATASTORE_METRIC_COUNT, METRIC_NAMES, Scrape};
use super::api_permissions::{JWKS_PATH, METRICS_PATH, RBAC_DENIAL_RETRY_DELAY};
use crate::client::kubernetes::ApiServerClient;

const MAX_KEYS: usize = 32;

/// One of the probes of one API server.
#[derive(Debug)]
pub(super) struct ApiserverFunctionProbe {
    client: Arc<ApiServerClient>,
    /// With etcd, its own probes report its latency.
    has_sql_datastore: bool,
    state: Mutex<ProbeState>,
}

#[derive(Debug, Default)]
struct ProbeState {
    counters: CounterTracker,
    compaction: CompactionTracker,
    /// How often in a row the request was denied, and the last denial.
    denials: Option<(u32, Instant, ProbeError)>,
}

impl ApiserverFunctionProbe {
    pub(super) fn new(client: Arc<ApiServerClient>, datastore: Option<Datastore>) -> ApiserverFunctionProbe {
        ApiserverFunctionProbe { client, has_sql_datastore: datastore == Some(Datastore::Sql), state: Mutex::default() }
    }

    pub(super) async fn probe(&self, kind: ProbeKind, timeout: Duration) -> ProbeOutcome {
        let state = &mut *self.state.lock().await;
        // A starting API server denies everything for a moment, so only a second denial causes a pause.
        if let Some((2.., at, error)) = &state.denials
            && at.elapsed() < RBAC_DENIAL_RETRY_DELAY
        {
            return error.clone().into();
        }
        let deadline = StallExcludingInstant::now() + timeout;
        let result = match kind {
            ProbeKind::ServiceAccountKeys => self.read_keys(deadline).await,
            ProbeKind::DatastoreCompaction => state.compaction.probe(&self.client, deadline).await,
            _ => self.read_counters(&mut state.counters, deadline).await,
        };
        let earlier_denials = state.denials.take().map_or(0, |(count, ..)| count);
        if let Err(error @ ProbeError::ServerStateUnknown(UnknownStateCause::OutdatedAccess(_))) = &result {
            state.denials = Some((earlier_denials.saturating_add(1), Instant::now(), error.clone()));
        }
        result.map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
    }

    async fn read_keys(&self, deadline: StallExcludingInstant) -> Result<ProbeData, ProbeError> {
        let response = self.client.connect_uncached(deadline).await?.get(JWKS_PATH, deadline).await?;
        require_success(response.status, JWKS_PATH)?;
        Ok(ProbeData::ServiceAccountKeys(parse_key_set(&response.body)?))
    }

    async fn read_counters(
        &self,
        tracker: &mut CounterTracker,
        deadline: StallExcludingInstant,
    ) -> Result<ProbeData, ProbeError> {
        let connection = self.client.connect_uncached(deadline).await?;
        let names = if self.has_sql_datastore { &METRIC_NAMES[..] } else { &METRIC_NAMES[DATASTORE_METRIC_COUNT..] };
        let mut scanner = MetricsScanner::new(names);
        let mut scrape = Scrape::new();
        let on_chunk = |chunk: &[u8]| scanner.feed(chunk, |sample| scrape.add(&sample));
        require_success(connection.stream(METRICS_PATH, deadline, on_chunk).await?, METRICS_PATH)?;
        scanner.finish(|sample| scrape.add(&sample));
        Ok(ProbeData::Counters(tracker.advance(scrape, self.client.take_denial_count(), Instant::now())))
    }
}

fn require_success(status: u16, path: &str) -> Result<(), ProbeError> {
    let cause = match status {
        200 => return Ok(()),
        401 => UnknownStateCause::Unauthorized("status 401".to_owned()),
        403 => UnknownStateCause::OutdatedAccess(format!("its role may not get {path}")),
        404 => UnknownStateCause::OutdatedAccess(format!("the API server does not serve {path}")),
        code => return Err(ProbeFailure::ErrorStatus { code, detail: String::new() }.into()),
    };
    Err(ProbeError::ServerStateUnknown(cause))
}

fn parse_key_set(body: &str) -> Result<ServiceAccountKeys, ProbeFailure> {
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<Key>,
    }
    #[derive(Deserialize)]
    struct Key {
        kid: String,
    }
    let set: KeySet =
        serde_json::from_str(body).map_err(|_| ProbeFailure::MalformedResponse("expected a key set".to_owned()))?;
    Ok(ServiceAccountKeys {
        key_ids: set.keys.iter().take(MAX_KEYS).map(|key| sanitize_server_text(&key.kid)).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_set_yields_its_ids() {
        let keys = parse_key_set(r#"{"keys":[{"use":"sig","kty":"RSA","kid":"a-_1"},{"kid":"b"}]}"#).unwrap();
        assert_eq!(keys.key_ids, ["a-_1", "b"]);
        assert!(parse_key_set("ok").is_err());
    }

    #[test]
    fn denied_request_is_not_a_rejected_credential() {
        let error = require_success(403, METRICS_PATH).unwrap_err();
        assert!(matches!(error, ProbeError::ServerStateUnknown(UnknownStateCause::OutdatedAccess(_))), "{error}");
    }
}
