//! Finds Talos configuration apply requests in the kernel log.
//!
//! The role `os:reader` may not read the configuration. But Talos logs each request to apply one, unless it is a dry
//! run or is refused (`ApplyConfiguration` in its `v1alpha1_server.go`, from 1.9 to 1.13). The line does not say what
//! differs, or whether anything does.

use defib_engine::time::UnixMs;

use super::log_time::parse_rfc3339_ms;

/// Returns the time of an apply request, or `None` for any other line.
pub fn parse_config_apply_time(line: &str) -> Option<UnixMs> {
    let (head, message) = line.split_once("]: ")?;
    if !message.starts_with("[talos] apply config request: mode ") {
        return None;
    }
    let (_, time) = head.split_once('[')?;
    parse_rfc3339_ms(time).map(UnixMs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_only_the_talos_apply_line() {
        let line =
            |message: &str| parse_config_apply_time(&format!("user: warning: [2024-05-13T15:14:11.25Z]: {message}\n"));
        assert_eq!(line("[talos] apply config request: mode auto(no_reboot)"), Some(UnixMs(1_715_613_251_250)));
        assert_eq!(line("[talos] service[etcd](Running): [talos] apply config request: mode auto"), None);
        assert_eq!(parse_config_apply_time("user: warning: [noon]: [talos] apply config request: mode reboot"), None);
    }
}
