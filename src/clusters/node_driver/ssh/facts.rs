//! Parses the responses to `facts` and `disk-usage`: a node's settings, its last exits, and what uses its resources.

use std::path::Path;
use std::time::Duration;

use defib_engine::observation::{ConsumedResource, Consumers, NodeProgram, NodeSetting, SettingName};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use defib_node_logs::parsers::log_summary::ContainerTermination;
use defib_node_logs::parsers::log_time::parse_rfc3339_ms;

use super::responses::pairs_for_key;
use crate::node_driver::component_report::largest_consumers;

const MAX_ENTRIES: usize = 128;

fn pairs<'a>(output: &'a str, key: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    pairs_for_key(output, key).take(MAX_ENTRIES)
}

pub fn parse_settings(output: &str, now: UnixMs) -> Vec<NodeSetting> {
    let setting = |(keyword, value): (&str, &str)| {
        let name = SettingName::from_keyword(keyword).filter(|_| !value.is_empty())?;
        Some(NodeSetting { name, value: sanitize_server_text(value), modified_age: None })
    };
    let file = |(checksum, path): (&str, &str)| {
        let modified_s =
            pairs(output, "modified").find(|(_, other)| *other == path).and_then(|(at, _)| at.parse().ok());
        NodeSetting {
            name: SettingName::File(sanitize_server_text(path)),
            value: sanitize_server_text(checksum),
            modified_age: modified_s.map(|at_s| now.duration_since(UnixMs(0).later_by(Duration::from_secs(at_s)))),
        }
    };
    pairs(output, "setting").filter_map(setting).chain(pairs(output, "checksum").map(file)).collect()
}

pub fn parse_terminations(output: &str, now: UnixMs) -> Vec<ContainerTermination> {
    let parse = |(name, rest): (&str, &str)| {
        let [exit_code, finished_at, reason] = Vec::from_iter(rest.split(' '))[..] else { return None };
        Some(ContainerTermination {
            program: NodeProgram::from_name(name)?,
            exit_code: exit_code.parse().ok()?,
            reason: sanitize_server_text(reason),
            age: now.duration_since(UnixMs(parse_rfc3339_ms(finished_at)?)),
        })
    };
    pairs(output, "exit").filter_map(parse).collect()
}

pub fn parse_consumers(output: &str) -> Vec<Consumers> {
    use ConsumedResource::{DiskSpace, Inodes, Memory, Threads};
    let parse = |(key, resource, unit): (&str, ConsumedResource, u64)| {
        let amount =
            |(amount, name): (&str, &str)| Some((name.to_owned(), amount.parse::<u64>().ok()?.saturating_mul(unit)));
        let amounts = Vec::from_iter(pairs(output, key).filter_map(amount));
        let are_directories = matches!(resource, DiskSpace | Inodes);
        largest_consumers(resource, if are_directories { most_specific_directories(&amounts) } else { amounts })
    };
    let keys = [("memory", Memory, 1_024), ("threads", Threads, 1), ("space", DiskSpace, 1_024), ("inodes", Inodes, 1)];
    keys.into_iter().filter_map(parse).collect()
}

/// Replaces a directory by its subdirectories if one of them has half of its content.
fn most_specific_directories(all: &[(String, u64)]) -> Vec<(String, u64)> {
    let contains = |outer: &str, inner: &str| outer != inner && Path::new(inner).starts_with(outer);
    let is_specific =
        |(path, amount): &&(String, u64)| !all.iter().any(|(inner, part)| contains(path, inner) && *part >= amount / 2);
    let specific = all.iter().filter(is_specific);
    specific.clone().filter(|(path, _)| !specific.clone().any(|(outer, _)| contains(outer, path))).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_directories_that_hold_the_data() {
        let output = "space=100\t/\nspace=70\t/var\nspace=60\t/var/log\nspace=30\t/usr\nspace=9\t/usr/lib\n";
        let [disk] = &parse_consumers(output)[..] else { panic!() };
        assert_eq!(disk.largest, [("/var/log".to_owned(), 61_440), ("/usr".to_owned(), 30_720)]);
    }

    #[test]
    fn parses_the_exit_of_a_static_pod_in_local_time() {
        let output = "exit=etcd 137 1970-01-01T01:01:00.5+01:00 OOMKilled\nexit=coredns 1 1970-01-01T00:01:00Z Error";
        let [exit] = &parse_terminations(output, UnixMs(90_500))[..] else { panic!() };
        assert_eq!((exit.program, exit.exit_code, exit.age.as_secs()), (NodeProgram::Etcd, 137, 30));
    }
}
