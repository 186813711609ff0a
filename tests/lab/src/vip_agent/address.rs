//! Adds, announces and removes the VIP on a network device.
//!
//! Uses the system's `ip` and `arping`, which run in the node's network namespace like the agent. Neighbors keep the
//! old holder until they receive a gratuitous ARP, so adding the address without announcing it would move no traffic.
//! Does not support IPv6.

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// Timeout for `ip` and `arping`. Both need milliseconds, and `arping` is told to stop after 1 s.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason why the VIP could not be added or removed.
#[derive(Debug, thiserror::Error)]
pub(super) enum VipAddressError {
    #[error("cannot run {command}")]
    Spawn { command: String, source: std::io::Error },
    #[error("{command} failed: {stderr}")]
    Failed {
        command: String,
        /// The last line of stderr.
        stderr: String,
    },
    #[error("{command} did not exit within {} s", COMMAND_TIMEOUT.as_secs())]
    Timeout { command: String },
}

/// The virtual address, and the device of this namespace that may carry it.
#[derive(Clone, Debug)]
pub(super) struct VirtualAddress {
    /// The address; carried as a /32.
    pub(super) address: Ipv4Addr,
    /// The device, such as `eth0`.
    pub(super) device: String,
}

impl VirtualAddress {
    /// Adds the address to the device, if it is not there yet, and announces it.
    pub(super) async fn add_and_announce(&self) -> Result<(), VipAddressError> {
        run_command("ip", &["address", "replace", &self.prefix(), "dev", &self.device]).await?;
        self.announce().await
    }

    /// Announces the address with one gratuitous ARP request.
    pub(super) async fn announce(&self) -> Result<(), VipAddressError> {
        run_command("arping", &["-q", "-U", "-c", "1", "-w", "1", "-I", &self.device, &self.address.to_string()]).await
    }

    /// Removes the address from the device. Returns whether it was there.
    pub(super) async fn remove_from_device(&self) -> Result<bool, VipAddressError> {
        match run_command("ip", &["address", "delete", &self.prefix(), "dev", &self.device]).await {
            Ok(()) => Ok(true),
            Err(VipAddressError::Failed { stderr, .. }) if stderr.contains("Cannot assign requested address") => {
                Ok(false)
            }
            Err(VipAddressError::Failed { stderr, .. }) if stderr.contains("Address not found") => Ok(false),
            Err(e) => Err(e),
        }
    }

    fn prefix(&self) -> String {
        format!("{}/32", self.address)
    }
}

async fn run_command(binary: &str, arguments: &[&str]) -> Result<(), VipAddressError> {
    let command = format!("{binary} {}", arguments.join(" "));
    let output_future =
        Command::new(binary).args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).output();
    let Ok(result) = tokio::time::timeout(COMMAND_TIMEOUT, output_future).await else {
        return Err(VipAddressError::Timeout { command });
    };
    let output = result.map_err(|source| VipAddressError::Spawn { command: command.clone(), source })?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(VipAddressError::Failed { command, stderr: stderr.lines().last().unwrap_or_default().to_owned() })
}
