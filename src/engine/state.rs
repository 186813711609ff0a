//! What the engine knows about a cluster: the latest observations, their recent history, and queries over both.

pub mod apiserver_etcd_access_failures;
pub mod apiserver_exits;
pub(crate) mod apiserver_failures;
pub mod apiserver_route;
pub(crate) mod counter_streaks;
pub(crate) mod denials;
pub(crate) mod endpoint_history;
pub(crate) mod etcd_data_history;
pub(crate) mod etcd_member_liveness;
pub mod etcd_membership;
mod etcd_read_stalls;
pub(crate) mod node_baselines;
pub(crate) mod node_map;
mod pod_restarts;
pub mod pod_start_failures;
pub mod probe_history;
pub(crate) mod probe_lookup;
pub mod quantile;
pub mod store;
pub mod view;
pub(crate) mod vip_manager_history;
