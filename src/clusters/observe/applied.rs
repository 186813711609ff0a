//! When a machine last got a configuration, according to its kernel's log.
//!
//! The role `os:reader` may not read the configuration. But Talos logs each request to apply one, unless it is a dry
//! run or is refused (`ApplyConfiguration` in its `v1alpha1_server.go`, from 1.9 to 1.13). The line does not say what
//! differs, or whether anything does.

use defib_engine::time::UnixMs;

use super::log_time::at_ms;

/// The time of such a line; `None`: it is another line.
#[must_use]
pub fn at(line: &str) -> Option<UnixMs> {
    let (head, message) = line.split_once("]: ")?;
    let (_, time) = head.split_once('[').filter(|_| message.starts_with("[talos] apply config request: mode "))?;
    at_ms(time).map(UnixMs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_talos_own_line_counts() {
        let line = |message: &str| at(&format!("user: warning: [2024-05-13T15:14:11.25Z]: {message}\n"));
        assert_eq!(line("[talos] apply config request: mode auto(no_reboot)"), Some(UnixMs(1_715_613_251_250)));
        assert_eq!(line("[talos] service[etcd](Running): [talos] apply config request: mode auto"), None);
        assert_eq!(at("user: warning: [noon]: [talos] apply config request: mode reboot"), None);
    }
}
