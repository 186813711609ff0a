//! Tracks since when each condition of a simulated node has held.

use defib_engine::observation::NodeName;
use defib_engine::time::MonotonicTime;
use defib_simulator::ClusterModel;
use defib_simulator::node::{NodeFaults, ProcessState, SimulatedNode};

use crate::vm_invariants::VmInvariantState;

/// A node's state just before a step, so that the step's immediate effects are not counted against it.
pub(crate) struct NodeHistory {
    /// Each `*_since` field is the time since when its condition has been true.
    pub(crate) ready_since: Option<MonotonicTime>,
    pub(crate) unready_since: Option<MonotonicTime>,
    pub(crate) not_serving_since: Option<MonotonicTime>,
    /// The etcd member serves.
    pub(crate) serving_since: Option<MonotonicTime>,
    pub(crate) upgrading_since: Option<MonotonicTime>,
    pub(crate) healthy_since: Option<MonotonicTime>,
    pub(crate) kubelet: ProcessState,
    /// A restart lost its caller and left the kubelet stopped.
    pub(crate) kubelet_left_stopped: bool,
    pub(crate) etcd: ProcessState,
    pub(crate) runtime_hung_at: Option<MonotonicTime>,
    pub(crate) etcd_dead_at: Option<MonotonicTime>,
    /// The API server's responses reach defib.
    pub(crate) reachable_since: Option<MonotonicTime>,
    /// When the member was last too slow to lead.
    pub(crate) slow_leader_at: Option<MonotonicTime>,
    pub(crate) vm: VmInvariantState,
    /// The kubelet reports that the API server's image cannot be pulled.
    pub(crate) image_missing_since: Option<MonotonicTime>,
    /// The node's address leads to another machine.
    pub(crate) misaddressed_since: Option<MonotonicTime>,
}

impl NodeHistory {
    /// Continues the `earlier` history with the node's state at `now`.
    pub(crate) fn observe(
        model: &ClusterModel,
        name: &NodeName,
        node: &SimulatedNode,
        earlier: Option<&NodeHistory>,
        now: MonotonicTime,
    ) -> NodeHistory {
        let since = |condition: bool, earlier: Option<MonotonicTime>| {
            if condition { Some(earlier.unwrap_or(now)) } else { None }
        };
        let last = |condition: bool, earlier: Option<MonotonicTime>| if condition { Some(now) } else { earlier };
        let ready = model.is_ready(name);
        let works = ready && node.kubelet.is_running() && node.etcd.is_running();
        NodeHistory {
            ready_since: since(ready, earlier.and_then(|earlier| earlier.ready_since)),
            unready_since: since(!ready, earlier.and_then(|earlier| earlier.unready_since)),
            not_serving_since: since(
                !model.etcd.is_serving(name),
                earlier.and_then(|earlier| earlier.not_serving_since),
            ),
            serving_since: since(model.etcd.is_serving(name), earlier.and_then(|earlier| earlier.serving_since)),
            // An upgrade cannot be observed on a machine that is off or halted.
            upgrading_since: since(
                node.faults.upgrading && node.is_up(),
                earlier.and_then(|earlier| earlier.upgrading_since),
            ),
            healthy_since: since(
                works && node.faults == NodeFaults::default(),
                earlier.and_then(|earlier| earlier.healthy_since),
            ),
            kubelet: node.kubelet,
            kubelet_left_stopped: node.faults.kubelet_left_stopped,
            etcd: node.etcd,
            runtime_hung_at: last(node.faults.runtime_hangs, earlier.and_then(|earlier| earlier.runtime_hung_at)),
            etcd_dead_at: last(
                matches!(node.etcd, ProcessState::Exited(_)),
                earlier.and_then(|earlier| earlier.etcd_dead_at),
            ),
            slow_leader_at: last(
                node.faults.lacks_cpu() || node.faults.slow_disk,
                earlier.and_then(|earlier| earlier.slow_leader_at),
            ),
            reachable_since: since(
                !model.blackholed.contains(name),
                earlier.and_then(|earlier| earlier.reachable_since),
            ),
            vm: VmInvariantState::observe(model, name, earlier.map(|earlier| &earlier.vm), now),
            image_missing_since: since(
                node.faults.image_unavailable
                    && node.is_up()
                    && node.kubelet.is_running()
                    && !node.faults.rejects_credentials,
                earlier.and_then(|earlier| earlier.image_missing_since),
            ),
            misaddressed_since: since(
                model.resolve(name) != name,
                earlier.and_then(|earlier| earlier.misaddressed_since),
            ),
        }
    }
}
