//! The services of a simulated node that defib reaches over SSH.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::action::RestartableService;
use defib_engine::observation::{NodeService, ServiceRole, ServiceState};
use defib_engine::platform::{Platform, systemd};
use defib_engine::time::MonotonicTime;
use defib_node_logs::parsers::fatal_line::find_fatal_error;

use super::crash_loop::CrashLoop;

/// For this long after a crash, the probe reports a unit that is not active yet as restarting.
const MAX_FAILING_START: Duration = Duration::from_secs(65);

/// The services that a scenario has changed, by ID.
#[derive(Default)]
pub(super) struct SimSystemdUnits(BTreeMap<String, (NodeService, Option<CrashLoop>)>);

impl SimSystemdUnits {
    /// Applies `ID STATE [MESSAGE]`, `ID crashes every TIME [MESSAGE]` or `ID unhealthy`. Returns `false` if the
    /// clause is not recognized.
    pub(super) fn apply_clause(&mut self, clause: &str, now: MonotonicTime) -> bool {
        let Some((id, rest)) = clause.split_once(' ') else { return false };
        let (crash_loop, (state, message)) = match CrashLoop::parse(rest, now) {
            Some((crash_loop, message)) => (Some(crash_loop), ("restarting", message)),
            None => (None, rest.split_once(' ').unwrap_or((rest, ""))),
        };
        let service = match state {
            "unhealthy" => NodeService { is_healthy: Some(false), ..systemd::new_service(id, ServiceState::Running) },
            _ => systemd::new_service(id, systemd::state_from_name(state)),
        };
        let is_valid = systemd::role_of(id).is_some() && service.state != ServiceState::Other;
        let last_event_message = find_fatal_error(message).unwrap_or_else(|| message.to_owned());
        self.0.insert(id.to_owned(), (NodeService { last_event_message, ..service }, crash_loop));
        is_valid
    }

    /// Whether the unit that runs the kubelet is down, other than briefly in a crash loop.
    pub(super) fn is_kubelet_down(&self) -> bool {
        self.0.values().any(|(service, crash_loop)| {
            matches!(service.role, ServiceRole::Kubelet | ServiceRole::K3sServer)
                && !service.is_running()
                && crash_loop.is_none()
        })
    }

    pub(super) fn services(
        &self,
        platform: Platform,
        is_apiserver_ready: bool,
        now: MonotonicTime,
    ) -> Vec<NodeService> {
        let mut services = BTreeMap::new();
        for (id, (service, crash_loop)) in &self.0 {
            // k3s and RKE2 become active only once the API server is ready.
            let is_activating =
                !is_apiserver_ready && platform != Platform::Kubeadm && platform.kubelet_unit() == Some(id.as_str());
            let service = match crash_loop {
                Some(crash_loop) if is_activating && crash_loop.time_since_crash(now) < MAX_FAILING_START => {
                    service.clone()
                }
                Some(crash_loop) if crash_loop.is_running(now) => systemd::new_service(id, ServiceState::Running),
                _ => service.clone(),
            };
            let restart_count = crash_loop.map(|crash_loop| crash_loop.restart_count(now));
            services.insert(id.clone(), NodeService { restart_count, ..service });
        }
        for id in RestartableService::ALL.into_iter().filter_map(|service| platform.systemd_unit(service)) {
            services.entry(id.to_owned()).or_insert_with(|| systemd::new_service(id, ServiceState::Running));
        }
        services.into_values().collect()
    }
}

/// Returns where the last clause begins. Its message may contain commas.
pub(super) fn start_of_last_unit_clause(clauses: &str) -> usize {
    let starts = systemd::ROLES_BY_ID.iter().filter_map(|(id, _)| clauses.rfind(&format!(", {id} ")));
    starts.max().map_or(0, |comma| comma + 1)
}
