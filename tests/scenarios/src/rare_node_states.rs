//! Rarely used node states: Talos service events and health, an old container, a running pod that does not renew its
//! lease, and the etcd member's peer address.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::time::MonotonicTime;

#[derive(Default)]
pub(super) struct RareNodeStates {
    /// The last event of a service, until its state changes.
    pub(super) last_service_events: BTreeMap<String, String>,
    /// Services that fail Talos's own check.
    pub(super) unhealthy_services: BTreeSet<String>,
    pub(super) etcd_peer_address: Option<String>,
    /// The API server of an older pod still runs.
    pub(super) has_old_apiserver_container: bool,
    pub(super) fails_apiserver_liveness: bool,
    /// When a running pod stopped renewing its leader lease, by component.
    pub(super) lease_renewal_stopped_since: BTreeMap<String, MonotonicTime>,
}

impl RareNodeStates {
    /// Applies one clause of the scenario line `NODE COMPONENT: clause, …`.
    /// Returns `true` if the clause is fully handled, and `false` if the caller must apply it too.
    pub(super) fn apply_clause(&mut self, component: &str, clause: &str, now: MonotonicTime) -> bool {
        match (component, clause, clause.split_once(' ')) {
            ("etcd" | "kubelet" | "containerd", "unhealthy", _) => {
                self.unhealthy_services.insert(component.to_owned());
            }
            ("etcd" | "kubelet" | "containerd", "healthy", _) => drop(self.unhealthy_services.remove(component)),
            ("etcd" | "kubelet" | "containerd", _, Some(("event", text))) => {
                self.last_service_events.insert(component.to_owned(), text.to_owned());
            }
            ("etcd", _, Some(("peer", rest))) if rest.starts_with("address ") => {
                self.etcd_peer_address = rest.strip_prefix("address ").map(str::to_owned);
            }
            ("apiserver", "old container runs" | "old container ends", _) => {
                self.has_old_apiserver_container = clause.ends_with("runs")
            }
            ("apiserver", "not live" | "live", _) => self.fails_apiserver_liveness = clause != "live",
            ("scheduler" | "controller-manager", "hangs", _) => {
                self.lease_renewal_stopped_since.insert(component.to_owned(), now);
            }
            _ => {
                // The component is healthy again.
                if matches!(clause, "runs" | "well" | "Running") {
                    self.lease_renewal_stopped_since.remove(component);
                    self.last_service_events.remove(component);
                }
                return false;
            }
        }
        true
    }
}
