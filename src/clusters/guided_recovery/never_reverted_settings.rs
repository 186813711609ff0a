//! Finds the changes that defib never reverts. Compares lines, because a broken file may not be valid YAML.

/// A setting is protected if its name, in lowercase and without hyphens, contains one of these.
const NAME_FRAGMENTS: [&str; 24] = [
    // Keys, CAs and tokens.
    "encryption",
    "cafile",
    "certificateauthority",
    "clustersigning",
    "serviceaccount",
    "token",
    // Network ranges.
    "cidr",
    "iprange",
    // The identity and the data of etcd.
    "clusterinit",
    "clusterreset",
    "datadir",
    "datastore",
    "disableetcd",
    "etcdprefix",
    "etcdservers",
    "forcenewcluster",
    "hostnameoverride",
    "initialadvertisepeerurls",
    "initialcluster",
    "nodeip",
    "nodename",
    "waldir",
    "withnodeid",
    // Equivalent to a minor version.
    "emulatedversion",
];
const EXACT_NAMES: [&str; 6] = ["server", "--name", "--config-file", "hostPath", "mountPath", "subPath"];
/// These only authenticate users.
const UNPROTECTED_FLAGS: [&str; 3] = ["--oidc-", "--authentication-token-webhook-", "--feature-gates="];

#[derive(Debug, PartialEq)]
struct Setting {
    name: String,
    value: String,
}

/// Returns the name of a protected setting that differs between the two configurations.
pub fn find_protected_change(
    component: &str,
    last_known_good_lines: &[String],
    current_lines: &[String],
) -> Option<String> {
    let good = protected_settings(last_known_good_lines);
    let mut current = protected_settings(current_lines);
    // A new volume, such as one for an audit policy, can hold cluster data only in etcd's pod.
    let is_volume = |setting: &Setting| ["hostPath", "mountPath"].contains(&setting.name.as_str());
    current.retain(|setting| !is_volume(setting) || component == "etcd" || good.contains(setting));
    // The order matters if a setting is repeated.
    let is_changed = |name: &&String| {
        let has_name = |setting: &&Setting| setting.name == **name;
        good.iter().filter(has_name).ne(current.iter().filter(has_name))
    };
    good.iter().chain(&current).map(|setting| &setting.name).find(is_changed).cloned()
}

fn protected_settings(lines: &[String]) -> Vec<Setting> {
    let without_comments = lines.iter().map(|line| without_comment(line).trim_end());
    let lines = Vec::from_iter(without_comments.filter(|line| !line.is_empty() && !line.starts_with('#')));
    let mut settings = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let text = line.replace(['"', '\''], "");
        if let Some((_, image)) = text.split_once("image:") {
            settings.push(Setting { name: "the image's minor version".to_owned(), value: minor_version(image) });
        }
        // The kubelet's flags share one line. k3s writes etcd's flags without hyphens.
        let text = text.replace(" name=", " --name=").replace("[name=", " --name=").replace(" --", "\n--");
        for part in text.lines().filter(|part| !UNPROTECTED_FLAGS.iter().any(|flag| part.starts_with(flag))) {
            if let Some(name) = names_in(part).find(|name| is_protected(name)) {
                let value = part[part.find(name).unwrap_or(0)..].to_owned() + &continuation(line, &lines[index + 1..]);
                settings.push(Setting { name: name.to_owned(), value });
            }
        }
    }
    settings
}

fn without_comment(line: &str) -> &str {
    let mut prefixes = line.match_indices(" #").map(|(index, _)| &line[..index]);
    prefixes.find(|prefix| prefix.matches(['"', '\'']).count().is_multiple_of(2)).unwrap_or(line)
}

/// Returns each flag, and each word that is followed by `=`, `:` or k3s's `+:`.
fn names_in(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter);
    let words = text.split_inclusive(is_separator);
    let names = words.filter(|word| word.starts_with("--") || word.ends_with(['=', ':', '+']));
    let yaml_key = text.split_once(" :").map(|(key, _)| key.trim()).filter(|key| !key.contains(is_separator));
    names.map(move |word| word.trim_end_matches(is_separator)).chain(yaml_key)
}

fn is_protected(name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace(['-', '_'], "");
    EXACT_NAMES.contains(&name) || NAME_FRAGMENTS.iter().any(|fragment| letters.contains(fragment))
}

/// Returns the part of a value that is on the following lines.
fn continuation(line: &str, following: &[&str]) -> String {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_flag_without_value = line.contains("--") && !line.contains('=');
    if is_flag_without_value {
        return following.first().filter(|next| !next.contains("--")).map_or("", |next| next.trim()).to_owned();
    }
    if !line.ends_with([':', '|', '>', '-', '[', ',']) && !line.contains("mountPath:") {
        return String::new();
    }
    let is_list_item = |line: &str| line.trim_start().starts_with('-');
    let belongs = |next: &&&str| {
        indent(next) > indent(line) || indent(next) == indent(line) && is_list_item(next) && !is_list_item(line)
    };
    following.iter().take_while(belongs).map(|next| next.trim()).collect()
}

/// Returns the whole tag or digest if it contains no version.
fn minor_version(image: &str) -> String {
    let name_and_tag = image.rsplit('/').next().unwrap_or(image);
    let tag = name_and_tag.split_once(':').map_or("", |(_, tag)| tag.trim_start_matches('v'));
    Vec::from_iter(tag.split('.').take(2)).join(".")
}

#[cfg(test)]
mod tests {
    fn find_protected_change(component: &str, good: &str, current: &str) -> Option<String> {
        let lines = |text: &str| Vec::from_iter(text.lines().map(str::to_owned));
        super::find_protected_change(component, &lines(good), &lines(current))
    }

    #[test]
    fn protected_changes_are_found_in_both_directions() {
        for (first, second, name) in [
            ("", "    - --encryption-provider-config=/a", "--encryption-provider-config"),
            ("- --encryption-provider-config\n- /a", "- --encryption-provider-config\n- /b", "--encryption"),
            ("", r#"kube-apiserver-arg: ["v=2", "encryption-provider-config=/a"]"#, "encryption-provider-config"),
            ("- --force-new-cluster", "", "--force-new-cluster"),
            ("- --name=a", "- --name=b", "--name"),
            ("- --data-dir=/a\n- --data-dir=/b", "- --data-dir=/b\n- --data-dir=/a", "--data-dir"),
            ("cluster-init: true", "# cluster-init: true", "cluster-init"),
            ("\"server\": https://a", "\"server\": https://b", "server"),
            ("server : https://a", "", "server"),
            ("token: >-\n  a", "token: >-\n  b", "token"),
            ("cluster-cidr+: # pods\n- 10.0.0.0/16", "cluster-cidr+: # pods\n- 10.1.0.0/16", "cluster-cidr"),
            ("KUBELET_ADDRESS=\"--node-ip=192.0.2.1\"", "KUBELET_ADDRESS=\"--node-ip=192.0.2.2\"", "--node-ip"),
            ("  clientCAFile: /a", "  clientCAFile: /b", "clientCAFile"),
            ("- hostPath:\n    path: /a", "- hostPath:\n    path: /b", "hostPath"),
            ("image: example.org:5000/etcd:3.5.21-0", "image: example.org:5000/etcd:3.6.4-0", "minor version"),
            ("- mountPath: /a\n  name: old", "- mountPath: /a\n  name: new", "mountPath"),
            ("", "  subPath: restored", "subPath"),
            ("etcd-arg:\n- name=a", "etcd-arg:\n- name=b", "--name"),
            ("token: 'a #1'", "token: 'a #2'", "token"),
            ("image: etcd@sha256:aa", "image: etcd@sha256:bb", "minor version"),
        ] {
            for found in [find_protected_change("k3s", first, second), find_protected_change("k3s", second, first)] {
                assert!(found.as_ref().is_some_and(|found| found.contains(name)), "{second}: {found:?}");
            }
        }
    }

    #[test]
    fn ordinary_mistakes_can_be_reverted() {
        for (good, current) in [
            ("- --client-ca-file=/a\n- --v=2", "- --client-ca-file=/a\n   - --v=2"),
            ("- --cert-file=/server.crt", "- --cert-file=/server.cert"),
            ("", "- --oidc-ca-file=/a\n- --feature-gates=LegacyServiceAccountTokenCleanUp=true"),
            ("  name: etcd", "  name: etcdd"),
            ("token: a", "token: 'a'\r\nprofile: cis"),
            ("ARGS=\"--node-ip=192.0.2.1\"", "ARGS=\"--typo --node-ip=192.0.2.1 --v=2\""),
            ("image: a/kube-apiserver:v1.34.3", "image: b/kube-apiserver:1.34.99"),
        ] {
            assert_eq!(find_protected_change("kube-apiserver", good, current), None, "{current}");
        }
    }

    #[test]
    fn new_volume_is_protected_only_for_etcd() {
        let volume = "- hostPath:\n    path: /a";
        assert_eq!(find_protected_change("kube-apiserver", "", volume), None);
        assert_eq!(find_protected_change("etcd", "", volume).as_deref(), Some("hostPath"));
    }
}
