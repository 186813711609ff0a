//! Parses the node script's `boot` response: what would go wrong at the node's next boot.

use defib_engine::observation::BootProblems;

use super::consistency::{MANIFEST_DIR, bounded_clauses};
use super::probes::KUBEADM_STATIC_PODS;
use super::responses::{number_for_key, pairs_for_key, value_for_key, values_for_key};

/// A file that is written while its service starts counts as read.
const START_TIME_S: f64 = 5.0;
/// The configuration files that a service reads only when it starts.
const CONFIG_FILES: [(&str, &str); 3] = [
    ("kubelet.service", "/var/lib/kubelet/config.yaml"),
    ("kubelet.service", "/var/lib/kubelet/kubeadm-flags.env"),
    ("containerd.service", "/etc/containerd/config.toml"),
];

/// `consistency` is the response to that request.
pub fn parse_boot_problems(output: &str, consistency: &str, kubelet_unit: Option<&str>) -> BootProblems {
    let units = || output.split("\n\n").filter_map(|unit| Some((value_for_key(unit, "Id")?, unit)));
    let swap = values_for_key(output, "swap").map(|source| format!("{source} enables swap at boot"));
    let services = units().filter(|(id, unit)| is_needed(id, unit, kubelet_unit)).filter_map(describe_disabled_unit);
    let missing_files = pairs_for_key(output, "missing_file")
        .map(|(pod, path)| format!("{pod}.yaml refers to {path}, which does not exist"));
    let unread_files = units().flat_map(|(id, unit)| files_changed_since_start(output, id, unit));
    let has_image = |image: &&str| values_for_key(output, "has_image").any(|known| is_same_image(known, image));
    let images = values_for_key(output, "image").filter(|image| !has_image(image));
    BootProblems {
        swap: bounded_clauses(swap),
        services: bounded_clauses(services),
        configuration: bounded_clauses(stopped_pods(consistency).chain(missing_files).chain(unread_files)),
        always_pulled_images: bounded_clauses(values_for_key(output, "always_pulled").map(str::to_owned)),
        images: value_for_key(output, "images_unknown")
            .is_none()
            .then(|| bounded_clauses(images.map(|image| format!("{image} would have to be pulled")))),
    }
}

fn is_needed(id: &str, unit: &str, kubelet_unit: Option<&str>) -> bool {
    kubelet_unit == Some(id) || value_for_key(unit, "ActiveState") == Some("active")
}

fn describe_disabled_unit((id, unit): (&str, &str)) -> Option<String> {
    let is_set = |key| value_for_key(unit, key).is_some_and(|units| !units.is_empty());
    let is_started_by_other_unit = ["WantedBy", "RequiredBy", "TriggeredBy"].into_iter().any(is_set);
    match value_for_key(unit, "UnitFileState")? {
        "masked" => Some(format!("{id} is masked")),
        "disabled" if !is_started_by_other_unit => Some(format!("{id} is disabled")),
        "enabled-runtime" => Some(format!("{id} is enabled only until the next boot")),
        _ => None,
    }
}

fn files_changed_since_start(output: &str, id: &str, unit: &str) -> Vec<String> {
    let age_s = |path: &str| pairs_for_key(output, "age").find(|(file, _)| *file == path)?.1.parse::<f64>().ok();
    let started_s = number_for_key::<f64>(unit, "ExecMainStartTimestampMonotonic").map(|micros| micros / 1e6);
    let running_s = number_for_key::<f64>(output, "uptime").zip(started_s).map(|(uptime, started)| uptime - started);
    let running_s = running_s.filter(|_| value_for_key(unit, "ActiveState") == Some("active"));
    let is_unread = |path: &str| age_s(path).zip(running_s).is_some_and(|(age, running)| age + START_TIME_S < running);
    let files = CONFIG_FILES.iter().filter(|(owner, path)| *owner == id && is_unread(path));
    files.map(|(_, path)| format!("{path} has changed since {id} started")).collect()
}

/// The kubelet applies a manifest within seconds, so a broken one shows as a pod that does not run.
fn stopped_pods(consistency: &str) -> impl Iterator<Item = String> {
    let has_manifest =
        |pod: &str| pairs_for_key(consistency, "changed").any(|(path, _)| path == format!("{MANIFEST_DIR}{pod}.yaml"));
    let is_running = |pod: &str| pairs_for_key(consistency, "open_files").any(|(program, _)| program == pod);
    let stopped = KUBEADM_STATIC_PODS.into_iter().filter(move |pod| has_manifest(pod) && !is_running(pod));
    stopped.map(|pod| format!("{pod} is not running, so its manifest may be broken"))
}

/// The runtime lists full names, and a manifest may omit the registry or the tag.
fn is_same_image(known: &str, wanted: &str) -> bool {
    if let Some((_, digest)) = wanted.split_once('@') {
        return known.ends_with(digest);
    }
    let has_tag = wanted.rsplit('/').next().is_some_and(|name| name.contains(':'));
    let known = if has_tag { Some(known) } else { known.strip_suffix(":latest") };
    known.and_then(|known| known.strip_suffix(wanted)).is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(output: &str) -> BootProblems {
        parse_boot_problems(output, "", Some("kubelet.service"))
    }

    #[test]
    fn reports_only_the_needed_units_that_nothing_starts() {
        let units = "\nId=kubelet.service\nActiveState=inactive\nUnitFileState=disabled\nWantedBy=\n\n\
                     Id=containerd.service\nActiveState=active\nUnitFileState=disabled\nWantedBy=docker.service\n\n\
                     Id=haproxy.service\nActiveState=active\nUnitFileState=masked\nWantedBy=multi-user.target\n\n\
                     Id=etcd.service\nActiveState=inactive\nUnitFileState=disabled\n";
        assert_eq!(parse(units).services, ["kubelet.service is disabled", "haproxy.service is masked"]);
    }

    #[test]
    fn reports_a_file_that_is_newer_than_its_service() {
        let response = |age_s: u32| {
            format!(
                "uptime=1000.5\nage=/var/lib/kubelet/config.yaml {age_s}\n\nId=kubelet.service\nActiveState=active\n\
                 ExecMainStartTimestampMonotonic=400000000\n"
            )
        };
        assert_eq!(parse(&response(598)).configuration, [""; 0]);
        let changed = "/var/lib/kubelet/config.yaml has changed since kubelet.service started";
        assert_eq!(parse(&response(590)).configuration, [changed]);
    }

    #[test]
    fn reports_a_manifest_without_a_process() {
        let consistency = "changed=/etc/kubernetes/manifests/etcd.yaml 1\nopen_files=etcd 9\n\
                           changed=/etc/kubernetes/manifests/kube-scheduler.yaml 1\n";
        let expected = "kube-scheduler is not running, so its manifest may be broken";
        assert_eq!(parse_boot_problems("", consistency, None).configuration, [expected]);
    }

    #[test]
    fn matches_short_image_names_and_digests() {
        let known =
            "has_image=r.example/library/etcd:3.6\nhas_image=r.example/vip:latest\nhas_image=r.example/a@sha256:1\n";
        let missing = |image: &str| parse(&format!("image={image}\n{known}")).images.unwrap().len();
        assert_eq!(["etcd:3.6", "r.example/vip", "r.example/a:1.0@sha256:1"].map(missing), [0; 3]);
        assert_eq!(["etcd:3.7", "tcd:3.6", "etcd", "r.example/a@sha256:2"].map(missing), [1; 4]);
        assert_eq!(parse("image=etcd:3.6\nimages_unknown=yes\n").images, None);
    }
}
