//! Node access for the repairs that only an operator may run. It uses the operator's own SSH login and a script that is
//! never installed, so the daemon's keys cannot move or replace data.

pub mod certificate_reissue_script;
pub mod config_revert_script;
pub mod etcd_node_state;
pub mod etcd_recovery_script;
pub mod never_reverted_settings;
pub mod script_runner;
