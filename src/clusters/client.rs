//! Clients for the components of a control plane.
//!
//! A client takes one request and returns the response or a [`defib_transport::ProbeError`]. One deadline covers
//! everything, including the dial. The size of a response is limited. Each client connects to exactly one address,
//! never through another node. Interpreting responses and scheduling probes is the job of `observe`.

pub mod channel;
pub mod cluster_api;
mod cluster_info;
mod connection_age;
pub mod credential;
pub mod disconnect;
pub mod endpoint;
pub mod etcd;
pub mod exposition;
pub(crate) mod handshake;
pub(crate) mod handshake_queue;
mod kubeconfig;
pub mod kubernetes;
pub mod nodes;
pub mod talos;
