//! Tracks since when each condition of a simulated node has held.

use defib_engine::observation::NodeName;
use defib_engine::time::MonotonicTime;
use defib_simulator::ClusterModel;
use defib_simulator::node::{NodeFaults, ProcessState, SimulatedNode};

use crate::vm_invariants::VmInvariantState;

/// A node's state just before a repair step, so that the step's immediate effects are not counted against it.
pub(crate) struct NodeHistory {
    /// Each `*_since` field is the time since when its condition has been true.
    pub(crate) apiserver_ready_since: Option<MonotonicTime>,
    pub(crate) apiserver_unready_since: Option<MonotonicTime>,
    pub(crate) etcd_not_serving_since: Option<MonotonicTime>,
    pub(crate) etcd_serving_since: Option<MonotonicTime>,
    pub(crate) upgrading_since: Option<MonotonicTime>,
    pub(crate) fault_free_since: Option<MonotonicTime>,
    pub(crate) kubelet_state: ProcessState,
    /// The client disconnected during a kubelet restart, so Talos left the kubelet stopped.
    pub(crate) is_kubelet_left_stopped: bool,
    pub(crate) etcd_state: ProcessState,
    pub(crate) runtime_last_hung_at: Option<MonotonicTime>,
    pub(crate) etcd_last_dead_at: Option<MonotonicTime>,
    /// The API server's responses reach defib.
    pub(crate) apiserver_reachable_since: Option<MonotonicTime>,
    /// When the member was last too slow to lead.
    pub(crate) last_too_slow_to_lead_at: Option<MonotonicTime>,
    /// The state of the node's VM, as far as the invariants on VM operations need it.
    pub(crate) vm_state: VmInvariantState,
    /// The kubelet reports that the API server's image cannot be pulled.
    pub(crate) image_missing_since: Option<MonotonicTime>,
    /// The node's address leads to another machine.
    pub(crate) address_mismatch_since: Option<MonotonicTime>,
}

impl NodeHistory {
    /// Continues the `earlier` history with the node's state at `now`.
    pub(crate) fn from_model(
        model: &ClusterModel,
        name: &NodeName,
        node: &SimulatedNode,
        earlier: Option<&NodeHistory>,
        now: MonotonicTime,
    ) -> NodeHistory {
        let true_since = |condition: bool, earlier: Option<MonotonicTime>| {
            if condition { Some(earlier.unwrap_or(now)) } else { None }
        };
        let last_true_at =
            |condition: bool, earlier: Option<MonotonicTime>| if condition { Some(now) } else { earlier };
        let ready = model.is_apiserver_ready(name);
        let is_functional = ready && node.kubelet.is_running() && node.etcd.is_running();
        NodeHistory {
            apiserver_ready_since: true_since(ready, earlier.and_then(|earlier| earlier.apiserver_ready_since)),
            apiserver_unready_since: true_since(!ready, earlier.and_then(|earlier| earlier.apiserver_unready_since)),
            etcd_not_serving_since: true_since(
                !model.etcd.serves_linearizable_reads(name),
                earlier.and_then(|earlier| earlier.etcd_not_serving_since),
            ),
            etcd_serving_since: true_since(
                model.etcd.serves_linearizable_reads(name),
                earlier.and_then(|earlier| earlier.etcd_serving_since),
            ),
            // An upgrade cannot be observed on a machine that is off or halted.
            upgrading_since: true_since(
                node.faults.upgrading && node.is_userspace_running(),
                earlier.and_then(|earlier| earlier.upgrading_since),
            ),
            fault_free_since: true_since(
                is_functional && node.faults == NodeFaults::default(),
                earlier.and_then(|earlier| earlier.fault_free_since),
            ),
            kubelet_state: node.kubelet,
            is_kubelet_left_stopped: node.faults.kubelet_restart_interrupted,
            etcd_state: node.etcd,
            runtime_last_hung_at: last_true_at(
                node.faults.runtime_hangs,
                earlier.and_then(|earlier| earlier.runtime_last_hung_at),
            ),
            etcd_last_dead_at: last_true_at(
                matches!(node.etcd, ProcessState::ExitedAt(_)),
                earlier.and_then(|earlier| earlier.etcd_last_dead_at),
            ),
            last_too_slow_to_lead_at: last_true_at(
                node.faults.lacks_cpu() || node.faults.slow_disk,
                earlier.and_then(|earlier| earlier.last_too_slow_to_lead_at),
            ),
            apiserver_reachable_since: true_since(
                !model.blackholed_apiservers.contains(name),
                earlier.and_then(|earlier| earlier.apiserver_reachable_since),
            ),
            vm_state: VmInvariantState::from_model(model, name, earlier.map(|earlier| &earlier.vm_state), now),
            image_missing_since: true_since(
                node.faults.image_unavailable
                    && node.is_userspace_running()
                    && node.kubelet.is_running()
                    && !node.faults.rejects_credentials,
                earlier.and_then(|earlier| earlier.image_missing_since),
            ),
            address_mismatch_since: true_since(
                model.node_responding_at_address_of(name) != name,
                earlier.and_then(|earlier| earlier.address_mismatch_since),
            ),
        }
    }
}
