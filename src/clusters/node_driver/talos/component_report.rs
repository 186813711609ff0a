//! Reads the component logs, static pods and readable configuration of a Talos node, one request at a time.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::time::Duration;

use defib_engine::observation::NodeProgram::{
    self, Apiserver, Containerd, ControllerManager, Etcd, Kernel, KubeVip, Kubelet, Scheduler, Talos,
};
use defib_engine::observation::{
    ComponentReport, ConsumedResource, NodeService, NodeSetting, ServiceRole, SettingName,
};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use defib_node_logs::parsers::log_summary::{ContainerTermination, NodeClock};
use defib_node_logs::parsers::log_time::parse_rfc3339_ms;
use defib_node_logs::parsers::talos_config_apply::find_config_applies;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use crate::client::talos::TalosClient;
use crate::client::talos::cosi_resources::{CosiReadError, STATIC_POD_STATUS};
use crate::node_driver::component_report::{RawReport, largest_consumers, summarize_config};

const LOG_LINES: u16 = 600;
/// Talos also logs every API call there, so this is about half an hour, and 700 kB.
const MACHINED_LOG_LINES: u16 = 3_000;
const MAX_OTHER_SERVICES: usize = 3;
/// No request gets less time, because a timeout closes the connection that the other probes share.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The parts of the machine configuration that `os:reader` can see, by the namespace, type and ID of their resources.
const SETTING_RESOURCES: [(SettingName, [&str; 3]); 4] = [
    (SettingName::Firewall, ["network", "NfTablesChains.net.talos.dev", "ingress"]),
    (SettingName::Vip, ["k8s", "NodeIPConfigs.kubernetes.talos.dev", "kubelet"]),
    (SettingName::PolicyFiles, ["controlplane", "ConfigStatuses.kubernetes.talos.dev", "static-pods"]),
    (SettingName::Secrets, ["controlplane", "SecretStatuses.kubernetes.talos.dev", "static-pods"]),
];

struct ReportReader<'a> {
    client: &'a TalosClient,
    now: UnixMs,
    /// No request starts after this.
    last_request_at: StallExcludingInstant,
    raw: RawReport,
}

/// Skips whatever cannot be read: a service that never started has no log.
pub(super) async fn fetch_component_report(
    client: &TalosClient,
    now_ms: i64,
    timeout: Duration,
) -> Result<ComponentReport, ProbeError> {
    let last_request_at = StallExcludingInstant::now() + timeout.saturating_sub(REQUEST_TIMEOUT);
    let mut reader = ReportReader { client, now: UnixMs(now_ms), last_request_at, raw: RawReport::default() };
    reader.read_service_logs().await?;
    reader.read_static_pods().await;
    reader.read_container_logs().await;
    reader.read_configuration().await;
    reader.read_failing_services().await;
    reader.read_memory_consumers().await;
    reader.raw.summarize(NodeClock { now_ms, utc_offset_ms: 0 }).await
}

impl ReportReader<'_> {
    /// Sends the request unless the time is up.
    async fn send<T, E>(&self, request: impl Future<Output = Result<T, E>>) -> Option<T> {
        if StallExcludingInstant::now() < self.last_request_at { request.await.ok() } else { None }
    }

    async fn read_service_logs(&mut self) -> Result<(), ProbeError> {
        let append = |[kernel, talos]: &mut [String; 2], line: &str| {
            if line.contains("]: [talos] ") { talos } else { kernel }.extend([line, "\n"]);
        };
        let kernel_log = self.client.fold_kernel_log(append, REQUEST_TIMEOUT).await;
        let kernel_log_error =
            kernel_log.map(|texts| self.raw.logs.extend([Kernel, Talos].into_iter().zip(texts))).err();
        for (program, service) in [(Etcd, "etcd"), (Kubelet, "kubelet"), (Containerd, "cri")] {
            let log = self.send(self.client.service_log(service, LOG_LINES, REQUEST_TIMEOUT)).await;
            self.raw.logs.extend(log.map(|log| (program, log)));
        }
        kernel_log_error.filter(|_| self.raw.logs.is_empty()).map_or(Ok(()), Err)
    }

    async fn read_static_pods(&mut self) {
        for program in [Apiserver, ControllerManager, Scheduler] {
            let pod = self.send(self.client.static_pod(program.name(), REQUEST_TIMEOUT)).await;
            let Some((manifest, updated_at)) = pod else { continue };
            // The annotations before the spec hold counters that start again at each boot.
            let Some((_, spec)) = manifest.split_once("\nspec:") else { continue };
            let config = summarize_config(program, spec, &checksum(spec), self.now.duration_since(updated_at));
            self.raw.report.configs.push(config);
        }
    }

    async fn read_container_logs(&mut self) {
        let mut containers = self.send(self.client.kube_system_containers(REQUEST_TIMEOUT)).await.unwrap_or_default();
        // An exited container's log precedes that of its successor.
        containers.sort_by_key(|container| container.is_running);
        for program in [Apiserver, ControllerManager, Scheduler, KubeVip] {
            let mut log = String::new();
            let instances = containers.iter().filter(|container| container.name == program.name());
            for container in instances.clone().take(3) {
                log += &self
                    .send(self.client.container_log(container, LOG_LINES, REQUEST_TIMEOUT))
                    .await
                    .unwrap_or_default();
            }
            self.raw.logs.push((program, log));
            if let Some(exited) = instances.into_iter().find(|container| !container.is_running) {
                let resource = [STATIC_POD_STATUS.0, STATIC_POD_STATUS.1, &exited.pod];
                let (status, _) =
                    self.send(self.client.resource_yaml(resource, REQUEST_TIMEOUT)).await.unwrap_or_default();
                self.raw.terminations.extend(parse_terminations(program, &status, self.now));
            }
        }
    }

    async fn read_configuration(&mut self) {
        // Talos logs to the kernel, except in a container.
        let talos_log = self.raw.logs.iter().find(|(program, _)| *program == Talos);
        self.raw.report.config_applies = match talos_log {
            None => Vec::new(),
            Some((_, log)) if !log.is_empty() => find_config_applies(log, self.now.0),
            Some(_) => {
                let log = self.send(self.client.service_log("machined", MACHINED_LOG_LINES, REQUEST_TIMEOUT)).await;
                find_config_applies(&log.unwrap_or_default(), self.now.0)
            }
        };
        for (name, resource) in SETTING_RESOURCES {
            let read = async {
                match self.client.resource_yaml(resource, REQUEST_TIMEOUT).await.map_err(CosiReadError::from) {
                    Err(CosiReadError::NotFound(_)) if name == SettingName::Firewall => Ok((String::new(), None)),
                    result => result.map(|(spec, at)| (setting_value(&name, &spec), Some(self.now.duration_since(at)))),
                }
            };
            let setting = self.send(read).await.map(|(value, modified_age)| NodeSetting { name, value, modified_age });
            self.raw.report.settings.extend(setting);
        }
    }

    async fn read_failing_services(&mut self) {
        let Some(listed) = self.send(self.client.services(REQUEST_TIMEOUT)).await else { return };
        let is_failing = |service: &&NodeService| {
            matches!(service.role, ServiceRole::Other | ServiceRole::SystemContainerRuntime)
                && (service.has_failed() || service.is_healthy == Some(false))
        };
        for service in listed.services.iter().filter(is_failing).take(MAX_OTHER_SERVICES) {
            let log = self.send(self.client.service_log(&service.id, LOG_LINES, REQUEST_TIMEOUT)).await;
            self.raw.service_logs.extend(log.map(|log| (service.id.clone(), log)));
        }
    }

    async fn read_memory_consumers(&mut self) {
        let memory = self.send(self.client.total_and_available_memory(REQUEST_TIMEOUT)).await;
        if memory.is_some_and(|(total, available)| available < total / 4) {
            let usage = self.send(self.client.container_memory_usage(REQUEST_TIMEOUT)).await.unwrap_or_default();
            self.raw.report.consumers.extend(largest_consumers(ConsumedResource::Memory, usage));
        }
    }
}

fn checksum(text: &str) -> String {
    format!("{:04x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(text) & 0xffff)
}

/// The kubelet must not use a VIP as the node's address, so Talos lists it among the excluded subnets.
fn setting_value(name: &SettingName, spec: &str) -> String {
    if *name != SettingName::Vip {
        return checksum(spec);
    }
    let excluded = spec.split_once("excludeSubnets:").map_or("", |(_, list)| list).lines().skip(1);
    let items = excluded.map_while(|line| line.trim().strip_prefix("- "));
    let addresses = items.filter_map(|item| item.trim_matches('"').parse::<IpAddr>().ok());
    Vec::from_iter(addresses.take(4).map(|address| address.to_string())).join(", ")
}

/// Parses each `terminated` of a pod's status, whose keys are in alphabetical order.
fn parse_terminations(program: NodeProgram, status: &str, now: UnixMs) -> Vec<ContainerTermination> {
    let parse = |block: &str| {
        let value = |key| block.lines().find_map(|line| Some(line.trim().strip_prefix(key)?.trim_matches('"')));
        Some(ContainerTermination {
            program,
            exit_code: value("exitCode: ")?.parse().ok()?,
            reason: sanitize_server_text(value("reason: ")?),
            age: now.duration_since(UnixMs(parse_rfc3339_ms(value("finishedAt: ")?)?)),
        })
    };
    status.split(" terminated:\n").skip(1).filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vip_is_the_excluded_entry_without_a_prefix_length() {
        let spec = "validSubnets:\n    - 192.0.2.1\nexcludeSubnets:\n    - 10.244.0.0/16\n";
        assert_eq!(setting_value(&SettingName::Vip, spec), "");
        assert_eq!(setting_value(&SettingName::Vip, &format!("{spec}    - 192.0.2.100\n")), "192.0.2.100");
    }

    #[test]
    fn pod_status_gives_the_last_exit() {
        let status = "lastState:\n  terminated:\n    exitCode: 137\n    finishedAt: \"1970-01-01T00:01:00Z\"\n    \
                      reason: OOMKilled\nstate:\n  waiting:\n    reason: CrashLoopBackOff\n";
        let [exit] = &parse_terminations(Apiserver, status, UnixMs(90_000))[..] else { panic!() };
        assert_eq!((exit.exit_code, exit.reason.as_str(), exit.age.as_secs()), (137, "OOMKilled", 30));
    }
}
