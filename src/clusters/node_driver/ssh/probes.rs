//! The read-only requests of the SSH driver.

use std::time::{Duration, Instant, SystemTime};

use defib_engine::interface::settings::NodeRoles;
use defib_engine::observation::{
    APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, ContainerExit, KubeletLog, NodeServices, ProbeData, ProbeKind,
    SCHEDULER_POD_NAME, UnknownStateCause,
};
use defib_engine::platform::Platform;
use defib_engine::platform::systemd::ETCD_POD_ID;
use defib_node_logs::parsers::{apiserver_exit_reason, fatal_line, image_pull};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::persistent_session::PersistentSshSession;
use super::session::ssh_setup_error;
use super::{SshDriver, SshRole, responses, units};

const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(8);
const MAX_EVIDENCE_BYTES_PER_REQUEST: usize = 256 << 10;
/// etcd comes first, because a node with external etcd has only the others.
pub(super) static KUBEADM_STATIC_PODS: [&str; 4] =
    ["etcd", APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME];

/// Returns the static pods whose kubeadm manifest is missing only during maintenance.
pub(super) fn required_static_pods(platform: Platform, roles: NodeRoles) -> &'static [&'static str] {
    match (platform, roles) {
        (Platform::Kubeadm, NodeRoles::Stacked) => &KUBEADM_STATIC_PODS,
        (Platform::Kubeadm, NodeRoles::ApiserverOnly) => &KUBEADM_STATIC_PODS[1..],
        _ => &[],
    }
}

impl SshDriver {
    pub(super) async fn query(
        &self,
        session: &PersistentSshSession,
        request: &str,
        deadline: StallExcludingInstant,
    ) -> Result<String, ProbeError> {
        session.request(request, deadline, || self.start_session(SshRole::Reader)).await
    }

    /// Sends a request that needs a program which a node may lack. A refusal counts as not configured.
    pub(super) async fn query_if_supported(
        &self,
        request: &str,
        deadline: StallExcludingInstant,
    ) -> Result<String, ProbeError> {
        let connect = || self.start_session(SshRole::Reader);
        let response = self.slow_query_session.response_to(request, deadline, connect, |_| {}).await?;
        response.into_output().map_err(|error| match error {
            ProbeError::ServerStateUnknown(UnknownStateCause::SshSetup(reason)) => {
                ProbeError::ServerStateUnknown(UnknownStateCause::OutdatedAccess(reason))
            }
            error => error,
        })
    }

    pub(super) async fn fetch_probe_data(
        &self,
        kind: ProbeKind,
        deadline: StallExcludingInstant,
    ) -> Result<ProbeData, ProbeError> {
        let query_state = |request| self.query(&self.fast_query_session, request, deadline);
        Ok(match kind {
            ProbeKind::NodeContainers => {
                let output = self.query(&self.slow_query_session, "containers", deadline).await?;
                ProbeData::NodeContainers(responses::parse_containers(&output)?)
            }
            ProbeKind::CertificateFiles => {
                let output = self.query(&self.slow_query_session, "certificates", deadline).await?;
                ProbeData::CertificateFiles(responses::parse_certificate_files(&output))
            }
            ProbeKind::ComponentReport => ProbeData::ComponentReport(self.fetch_component_report(deadline).await?),
            ProbeKind::NodeConsistency => ProbeData::NodeConsistency(Box::new(self.fetch_consistency(deadline).await?)),
            ProbeKind::NodeCounters => {
                let output = self.query_if_supported("counters", deadline).await?;
                let mut tracker = self.counters.lock().await;
                ProbeData::Counters(tracker.advance(&output, self.node.address, &self.node_addresses, Instant::now()))
            }
            ProbeKind::KubeletLog => ProbeData::KubeletLog(self.fetch_kubelet_log(deadline).await?),
            ProbeKind::KernelLog => {
                ProbeData::KernelLog(responses::parse_kernel_log(&query_state("kernel-log").await?)?)
            }
            ProbeKind::LifecycleStage => ProbeData::LifecycleStage(responses::parse_lifecycle_stage(
                &query_state("maintenance").await?,
                required_static_pods(
                    self.platform,
                    if self.has_sql_datastore { NodeRoles::ApiserverOnly } else { self.node.roles },
                ),
            )?),
            ProbeKind::MachineIdentity => {
                ProbeData::MachineIdentity(responses::parse_identity(&query_state("identity").await?, self.vip)?)
            }
            ProbeKind::MachineMetrics => {
                let sent_at = SystemTime::now();
                let output = query_state("metrics").await?;
                let round_trip = sent_at.elapsed().unwrap_or_default();
                ProbeData::MachineMetrics(Box::new(responses::parse_metrics(
                    &output,
                    self.platform,
                    sent_at,
                    round_trip,
                )?))
            }
            _ => ProbeData::NodeServices(self.fetch_services(deadline).await?),
        })
    }

    async fn fetch_services(&self, deadline: StallExcludingInstant) -> Result<NodeServices, ProbeError> {
        let output = self.query(&self.fast_query_session, "services", deadline).await?;
        let mut listed = units::parse_services(&output, self.platform)?;
        // An API server node must have its distribution's kubelet unit.
        if listed.kubelet().is_none() && self.node.runs_apiserver() {
            let unit = self.platform.kubelet_unit().unwrap_or_default();
            return Err(ssh_setup_error(&format!("the node has no {unit}, so `distribution` may be wrong")));
        }
        for service in &mut listed.services {
            if !service.has_failed() || !service.last_event_message.is_empty() {
                continue;
            }
            let request =
                if service.id == ETCD_POD_ID { "pod-log etcd".to_owned() } else { format!("unit-log {}", service.id) };
            let log = self.query(&self.fast_query_session, &request, deadline).await.unwrap_or_default();
            service.last_event_message = fatal_line::find_fatal_error(&log).unwrap_or_default();
        }
        Ok(listed)
    }

    fn kubelet_log_request(&self) -> String {
        match self.platform {
            Platform::Rke2 => "rke2-kubelet-log".to_owned(),
            platform => format!("unit-log {}", platform.kubelet_unit().unwrap_or_default()),
        }
    }

    async fn fetch_kubelet_log(&self, deadline: StallExcludingInstant) -> Result<KubeletLog, ProbeError> {
        let output = self.query(&self.slow_query_session, &self.kubelet_log_request(), deadline).await?;
        let last_container_exit = self.fetch_apiserver_exit(deadline).await;
        let log = KubeletLog { last_container_exit, ..responses::parse_kubelet_log(&output)? };
        let runtime_log = self.query(&self.slow_query_session, "unit-log containerd.service", deadline).await;
        Ok(image_pull::merge_runtime_log(log, &runtime_log.unwrap_or_default(), responses::node_time_ms(&output)?))
    }

    /// Returns `None` unless the newest API server container has exited and its log is readable.
    async fn fetch_apiserver_exit(&self, deadline: StallExcludingInstant) -> Option<ContainerExit> {
        let [state_request, log_request] =
            ["last-container", "pod-log"].map(|verb| format!("{verb} {APISERVER_POD_NAME}"));
        let state = self.query(&self.slow_query_session, &state_request, deadline).await.ok()?;
        // The response is `STATE=EXIT_CODE`, with the container runtime's name for the state.
        let exit_code = responses::value_for_key(&state, "CONTAINER_EXITED")?;
        let log = self.query(&self.slow_query_session, &log_request, deadline).await.ok()?;
        let exit = apiserver_exit_reason::parse_container_exit(&log, responses::node_time_ms(&log).ok()?)?;
        Some(apiserver_exit_reason::correct_cause_with_exit_code(exit, Some(exit_code)))
    }

    /// A restarted kubelet soon removes the pod logs, so those are read first.
    pub(super) async fn fetch_evidence(&self) -> String {
        let deadline = StallExcludingInstant::now() + EVIDENCE_TIMEOUT;
        let kubelet_log = self.kubelet_log_request();
        let requests = [
            "pod-log kube-apiserver",
            "pod-log etcd",
            "services",
            &kubelet_log,
            "unit-log containerd.service",
            "unit-log haproxy.service",
            "unit-log keepalived.service",
            "containers",
        ];
        let mut sections = Vec::new();
        for request in requests {
            let output =
                self.query(&self.slow_query_session, request, deadline).await.unwrap_or_else(|error| error.to_string());
            let start = output.ceil_char_boundary(output.len().saturating_sub(MAX_EVIDENCE_BYTES_PER_REQUEST));
            sections.push(format!("\n== {request}\n{}\n", &output[start..]));
        }
        sections.concat()
    }
}
