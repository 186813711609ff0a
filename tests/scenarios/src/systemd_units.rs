//! The services of a simulated node that defib reaches over SSH.

use std::collections::BTreeMap;

use defib_engine::action::RestartableService;
use defib_engine::observation::{NodeService, NodeServices, ServiceState};
use defib_engine::platform::{Platform, systemd};

/// The services that a scenario has changed, by ID.
#[derive(Default)]
pub(super) struct SimUnits(BTreeMap<String, NodeService>);

impl SimUnits {
    /// Applies `ID STATE [MESSAGE]` or `ID unhealthy`. Returns `false` if the clause is not recognized.
    pub(super) fn apply_clause(&mut self, clause: &str) -> bool {
        let mut words = clause.splitn(3, ' ');
        let [id, state, message] = [(); 3].map(|()| words.next().unwrap_or_default());
        let service = match state {
            "unhealthy" => NodeService { is_healthy: Some(false), ..systemd::new_service(id, ServiceState::Running) },
            _ => systemd::new_service(id, systemd::state_from_name(state)),
        };
        let is_valid = systemd::role_of(id).is_some() && service.state != ServiceState::Other;
        self.0.insert(id.to_owned(), NodeService { last_event_message: message.to_owned(), ..service });
        is_valid
    }

    pub(super) fn services(&self, platform: Platform) -> NodeServices {
        let mut services = self.0.clone();
        for id in RestartableService::ALL.into_iter().filter_map(|service| platform.systemd_unit(service)) {
            services.entry(id.to_owned()).or_insert_with(|| systemd::new_service(id, ServiceState::Running));
        }
        NodeServices { os_version: String::new(), services: services.into_values().collect() }
    }
}
