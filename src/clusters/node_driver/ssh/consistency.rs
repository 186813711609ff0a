//! The `node.consistency` probe over SSH. The certificates are verified again only after one of their files changed,
//! because that starts dozens of processes on the node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use defib_engine::observation::{APISERVER_POD_NAME, NodeConsistency, ResourceUsage, is_same_hostname};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::SshDriver;
use super::boot::parse_boot_problems;
use super::responses::{node_time_ms, pairs_for_key, value_for_key, values_for_key};
use crate::node_driver::compared_flags::{is_token_flag, split_flag, token_flags};

/// The kubelet reads the manifests every 20 s, and an API server may take 30 s to shut down.
const MANIFEST_APPLY_TIME_S: i64 = 60;
/// The request starts systemctl and crictl.
const BOOT_REQUEST_INTERVAL: Duration = Duration::from_secs(100);
const MAX_ENTRIES: usize = 32;
pub(super) const MANIFEST_DIR: &str = "/etc/kubernetes/manifests/";

/// The `changed` lines at the last verification of the certificates, and its output.
pub(super) type VerifiedCertificates = tokio::sync::Mutex<Option<(String, String)>>;

impl SshDriver {
    pub(super) async fn fetch_consistency(
        &self,
        deadline: StallExcludingInstant,
    ) -> Result<NodeConsistency, ProbeError> {
        let output = self.query_if_supported("consistency", deadline).await?;
        let change_times = String::from_iter(values_for_key(&output, "changed"));
        let mut verified = self.verified_certificates.lock().await;
        verified.take_if(|(known_times, _)| *known_times != change_times);
        let (_, certificates) = match &mut *verified {
            Some(known) => known,
            empty => empty.insert((change_times, self.query_if_supported("verify-certificates", deadline).await?)),
        };
        let consistency = parse_consistency(&output, certificates, node_time_ms(&output)? / 1_000, &self.other_nodes);
        let boot = self.fetch_boot_response(deadline).await;
        let boot_problems = boot.map(|boot| parse_boot_problems(&boot, &output, self.platform.kubelet_unit()));
        Ok(NodeConsistency { boot_problems, ..consistency })
    }

    /// A failure is kept as long as a response, so that a slow node gets no more requests than a healthy one.
    async fn fetch_boot_response(&self, deadline: StallExcludingInstant) -> Option<String> {
        let mut last = self.last_boot_response.lock().await;
        last.take_if(|(fetched_at, _)| fetched_at.elapsed() >= BOOT_REQUEST_INTERVAL);
        match &mut *last {
            Some(known) => known.1.clone(),
            empty => empty.insert((Instant::now(), self.query_if_supported("boot", deadline).await.ok())).1.clone(),
        }
    }
}

pub(super) fn bounded_clauses(clauses: impl Iterator<Item = String>) -> Vec<String> {
    clauses.take(MAX_ENTRIES).map(|clause| sanitize_server_text(&clause)).collect()
}

/// Parses the responses to `consistency` and `verify-certificates`.
pub fn parse_consistency(output: &str, certificates: &str, now_s: i64, other_nodes: &[String]) -> NodeConsistency {
    let unsigned = pairs_for_key(certificates, "unsigned").map(|(file, ca)| format!("{file} is not signed by {ca}"));
    let wrong_keys = pairs_for_key(certificates, "wrong_key").map(|(file, key)| format!("{file} does not match {key}"));
    let kubelet_name = value_for_key(certificates, "subject").and_then(|subject| subject.split_once("system:node:"));
    let foreign = kubelet_name
        .and_then(|(_, rest)| rest.split([',', '/', ' ']).next())
        .filter(|name| other_nodes.iter().any(|node| is_same_hostname(node, name)))
        .map(|name| format!("the kubelet's client certificate belongs to the node {name}"));
    // A key ID is in the URL-safe alphabet, without padding.
    let to_key_id = |hash: &str| sanitize_server_text(&hash.trim_end_matches('=').replace('+', "-").replace('/', "_"));
    NodeConsistency {
        shared_values: parse_shared_values(output, certificates),
        token_flags: token_flags(pairs_for_key(output, "flag").map(|(_, flag)| flag)),
        signing_key_id: value_for_key(certificates, "signing_key").map(to_key_id),
        invalid_certificates: bounded_clauses(unsigned.chain(wrong_keys).chain(foreign)),
        unapplied_config: bounded_clauses(second_manifests(output).chain(unapplied_flags(output, now_s))),
        resources: parse_resources(output),
        apiserver_manifest_changed_at: manifest_changed_s(output, APISERVER_POD_NAME)
            .map(|time| UnixMs(time.saturating_mul(1_000))),
        ..NodeConsistency::default()
    }
}

fn group_by_first<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().insert(value);
    }
    groups
}

fn second_manifests(output: &str) -> impl Iterator<Item = String> {
    let definitions = values_for_key(output, "defines").filter_map(|line| line.split_once(":  name: "));
    let files_by_pod = group_by_first(definitions.map(|(path, pod)| (pod, path.trim_start_matches(MANIFEST_DIR))));
    files_by_pod.into_iter().filter(|(_, files)| files.len() > 1).map(|(pod, files)| {
        format!("{} both define {pod}, and the kubelet runs only one", Vec::from_iter(files).join(" and "))
    })
}

fn manifest_changed_s(output: &str, pod: &str) -> Option<i64> {
    let manifest = format!("{MANIFEST_DIR}{pod}.yaml");
    pairs_for_key(output, "changed").find(|(path, _)| *path == manifest)?.1.parse().ok()
}

fn unapplied_flags(output: &str, now_s: i64) -> impl Iterator<Item = String> {
    let is_overdue = move |pod: &str| {
        manifest_changed_s(output, pod).is_some_and(|time| now_s.saturating_sub(time) > MANIFEST_APPLY_TIME_S)
    };
    group_by_first(pairs_for_key(output, "differs")).into_iter().filter(move |(pod, _)| is_overdue(pod)).map(
        |(pod, flags)| format!("the running {pod} differs from its manifest in {}", Vec::from_iter(flags).join(", ")),
    )
}

fn parse_shared_values(output: &str, certificates: &str) -> BTreeMap<String, Vec<String>> {
    let mut values = BTreeMap::<String, Vec<String>>::new();
    for (ca, hash) in pairs_for_key(certificates, "ca").take(MAX_ENTRIES) {
        values.entry(sanitize_server_text(ca)).or_default().push(hash.chars().take(16).collect());
    }
    let name_of = |pod: &str, flag: &str| sanitize_server_text(&format!("{flag} of {pod}"));
    for (pod, argument) in pairs_for_key(output, "flag").take(MAX_ENTRIES) {
        if let Some((flag, list)) = split_flag(argument).filter(|(flag, _)| !is_token_flag(flag)) {
            values.entry(name_of(pod, flag)).or_default().extend(list);
        }
    }
    // A missing flag has its default, if the API server runs.
    if pairs_for_key(output, "flag").any(|(pod, _)| pod == APISERVER_POD_NAME) {
        values.entry(name_of(APISERVER_POD_NAME, "--etcd-prefix")).or_insert(vec!["/registry".to_owned()]);
    }
    values
}

fn parse_resources(output: &str) -> Vec<ResourceUsage> {
    let word =
        |text: &str, index| text.split(['/', ' ', '\t']).filter(|word| !word.is_empty()).nth(index)?.parse().ok();
    let in_file = |path_end: &str, index| {
        let mut files = output.lines().filter_map(|line| line.split_once(':'));
        word(files.find(|(path, _)| path.ends_with(path_end))?.1, index)
    };
    let task_limit = ["/pid_max", "/threads-max"].iter().filter_map(|name| in_file(name, 0)).min();
    let conntrack = ["/nf_conntrack_count", "/nf_conntrack_max"].map(|name| in_file(name, 0));
    let mut usages = BTreeMap::from([
        ("process IDs".to_owned(), [in_file("/loadavg", 4), task_limit]),
        ("file handles".to_owned(), [0, 2].map(|index| in_file("/file-nr", index))),
        ("conntrack entries".to_owned(), conntrack),
    ]);
    // `COUNT Max open files SOFT HARD files`
    for (program, rest) in pairs_for_key(output, "open_files") {
        usages.insert(format!("open files of {program}"), [word(rest, 0), word(rest, 4)]);
    }
    for line in values_for_key(output, "inodes") {
        let [_, total, used, _, _, mount_point] = Vec::from_iter(line.split_whitespace().take(7))[..] else { continue };
        usages.insert(format!("inodes on {mount_point}"), [word(used, 0), word(total, 0)]);
    }
    for (group, used) in output.lines().filter_map(|line| line.split_once("/pids.current:")) {
        let name = group.rsplit('/').next().filter(|name| !["cgroup", "pids"].contains(name)).unwrap_or("the root");
        usages
            .insert(format!("process IDs of {name} cgroup"), [word(used, 0), in_file(&format!("{group}/pids.max"), 0)]);
    }
    let known = usages.into_iter().filter_map(|(name, [used, limit])| {
        Some(ResourceUsage { name: sanitize_server_text(&name), used: used?, limit: limit? })
    });
    // Every probe result is recorded, and a usage below half of its limit is of no interest.
    known.filter(|usage| usage.limit > 0 && usage.used >= usage.limit / 2).take(MAX_ENTRIES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONSE: &str = "\
changed=/etc/kubernetes/manifests/kube-apiserver.yaml 1000
defines=/etc/kubernetes/manifests/etcd.yaml:  name: etcd
defines=/etc/kubernetes/manifests/kube-apiserver.yaml:  name: kube-apiserver
defines=/etc/kubernetes/manifests/kube-apiserver.yaml.bak:  name: kube-apiserver
flag=kube-apiserver --service-account-issuer=https://a
differs=kube-apiserver --max-requests-inflight
open_files=etcd 1000 Max open files            1024                 524288               files
open_files=kubelet 30 Max open files            1048576              1048576              files
inodes=Filesystem Inodes IUsed IFree IUse% Mounted on
inodes=/dev/sda1 5000 4999 1 100% /var
inodes=btrfs 0 0 0 - /
/proc/loadavg:0.10 0.20 0.30 2/31000 4711
/proc/sys/kernel/pid_max:32768
/proc/sys/kernel/threads-max:190000
/proc/sys/fs/file-nr:2048\t0\t9223372036854775807
/sys/fs/cgroup/kubepods.slice/pids.current:300
/sys/fs/cgroup/kubepods.slice/pids.max:max
/sys/fs/cgroup/system.slice/kubelet.service/pids.current:20
/sys/fs/cgroup/system.slice/kubelet.service/pids.max:20
";

    #[test]
    fn changed_manifest_gets_a_minute_to_take_effect() {
        let copy =
            "kube-apiserver.yaml and kube-apiserver.yaml.bak both define kube-apiserver, and the kubelet runs only one";
        assert_eq!(parse_consistency(RESPONSE, "", 1_060, &[]).unapplied_config, [copy]);
        let flag = "the running kube-apiserver differs from its manifest in --max-requests-inflight";
        assert_eq!(parse_consistency(RESPONSE, "", 1_061, &[]).unapplied_config, [copy, flag]);
    }

    #[test]
    fn lists_the_resources_that_are_half_used() {
        let usages =
            Vec::from_iter(parse_resources(RESPONSE).into_iter().map(|usage| (usage.name, usage.used, usage.limit)));
        let expected = [
            ("inodes on /var", 4_999, 5_000),
            ("open files of etcd", 1_000, 1_024),
            ("process IDs", 31_000, 32_768),
            ("process IDs of kubelet.service cgroup", 20, 20),
        ];
        assert_eq!(usages, expected.map(|(name, used, limit)| (name.to_owned(), used, limit)));
    }

    #[test]
    fn reports_certificates_and_fills_in_default_flags() {
        let certificates =
            "wrong_key=/a.crt /a.key\nsubject=O = system:nodes, CN = system:node:cp2\nsigning_key=a+/=\n";
        let node = parse_consistency(RESPONSE, certificates, 0, &["cp2".to_owned()]);
        let expected = ["/a.crt does not match /a.key", "the kubelet's client certificate belongs to the node cp2"];
        assert_eq!(node.invalid_certificates, expected);
        assert_eq!(node.signing_key_id.as_deref(), Some("a-_"));
        assert_eq!(node.token_flags["--api-audiences"], ["https://a"]);
        assert_eq!(node.shared_values["--etcd-prefix of kube-apiserver"], ["/registry"]);
        assert_eq!(parse_consistency("", certificates, 0, &["cp3".to_owned()]).invalid_certificates.len(), 1);
    }
}
