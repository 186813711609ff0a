//! What a node's fence agent reports.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PowerState {
    pub is_on: bool,
    /// The agent and the device that it asked, such as `fence_ipmilan (ip 192.0.2.51)`.
    pub device: String,
}
