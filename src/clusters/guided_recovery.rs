//! Node access for the repairs that only an operator may run. It uses the operator's own SSH login and a script that is
//! never installed, so the daemon's keys cannot move or replace data.

pub mod certificate_node;
pub mod config_node;
pub mod etcd_node;
pub mod etcd_node_state;
pub mod protected_settings;
pub mod script_runner;
