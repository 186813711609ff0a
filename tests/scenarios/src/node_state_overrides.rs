//! Rarely used node states: Talos service events and health, an old container, a running pod that does not renew its
//! lease, the etcd member's peer address, versions and packet loss.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::observation::ProbeKind;
use defib_engine::time::MonotonicTime;

#[derive(Default)]
pub(super) struct NodeStateOverrides {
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
    pub(super) os_version: Option<String>,
    pub(super) etcd_version: String,
    packet_loss_percent: u64,
}

impl NodeStateOverrides {
    /// Whether packet loss makes this probe time out. The result is pseudorandom, and the same in every run.
    pub(super) fn drops_probe_by_packet_loss(&self, kind: ProbeKind, sent_at: MonotonicTime) -> bool {
        let mix = |value: u64| (value ^ (value >> 29)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let seed = || kind.name().bytes().fold(sent_at.0, |seed, byte| mix(seed ^ u64::from(byte)));
        self.packet_loss_percent > 0 && (seed() >> 32) % 100 < self.packet_loss_percent
    }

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
            ("etcd", _, Some(("version", version))) => version.clone_into(&mut self.etcd_version),
            ("machine", _, Some(("os", rest))) if rest.starts_with("version ") => {
                self.os_version = rest.strip_prefix("version ").map(str::to_owned);
            }
            ("machine", _, Some(("packet", rest))) => {
                let percent = rest.strip_prefix("loss ").and_then(|rest| rest.strip_suffix(" %")?.parse().ok());
                let Some(percent) = percent else { return false };
                self.packet_loss_percent = percent;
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
