//! Fills a real etcd up to its quota with real writes. defib detects it and reclaims space, and writes succeed again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::grpc_connection::{CachedGrpcConnection, GrpcChannel};
use defib_engine::observation::ProbeFailure;
use defib_lab::LabNode;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;
use etcd_client::{AlarmAction, AlarmType, Channel, Client, Error};
use tonic::Status;

use crate::support::{E2eContext, wait_until};

/// `MAX_WRITES` writes of this size are twice the lab's quota.
const VALUE_BYTES: usize = 1024 * 1024;
const MAX_WRITES: usize = 256;
const KEY: &str = "defib/e2e/fills";
const TIMEOUT: Duration = Duration::from_secs(20);

/// A client for one member, over defib's own connection code.
pub(crate) struct EtcdTestClient {
    credential: Arc<CredentialCache>,
    connection: CachedGrpcConnection,
}

impl EtcdTestClient {
    pub(crate) fn new(e2e: &E2eContext, node: LabNode) -> EtcdTestClient {
        let config = defib_config::load_config(&e2e.lab.layout().observe_mode_config_file()).unwrap();
        let cluster = &config.clusters[0];
        let credential =
            Arc::new(CredentialCache::new(PemCredentialLoader::new(cluster.etcd_credential.as_ref().unwrap())));
        let node = cluster.nodes.iter().find(|candidate| candidate.name == node.to_string()).unwrap();
        EtcdTestClient {
            credential,
            connection: CachedGrpcConnection::new(SocketAddr::new(node.address, cluster.ports.etcd)),
        }
    }

    pub(crate) async fn request<T, F: Future<Output = Result<T, Error>>>(
        &self,
        operation: impl Fn(Client) -> F,
    ) -> Result<T, ProbeError> {
        let config = |deadline| self.credential.client_config(deadline);
        let to_status = |error| match error {
            Error::GRpcStatus(status) => status,
            other => Status::internal(other.to_string()),
        };
        let call = async |channel: GrpcChannel| {
            let channel = Channel::Custom(tower::util::BoxCloneSyncService::new(channel));
            let client = Client::from_channel(channel, None).await.map_err(to_status)?;
            operation(client).await.map_err(to_status)
        };
        self.connection.call(config, TIMEOUT, call).await
    }

    async fn put(&self, bytes: usize) -> Result<(), ProbeError> {
        self.request(|client| async move { client.kv_client().put(KEY, vec![7; bytes], None).await.map(drop) }).await
    }

    /// Writes until etcd raises NOSPACE, and returns the database size.
    pub(crate) async fn fill_quota(&self) -> i64 {
        for _ in 0..MAX_WRITES {
            if let Err(error) = self.put(VALUE_BYTES).await {
                assert!(matches!(&error, ProbeError::ServerFailed(ProbeFailure::ErrorStatus { .. })), "{error}");
                assert!(error.to_string().contains("space exceeded"), "{error}");
                let (alarms, size) = self.alarms_and_size().await;
                assert!(alarms > 0);
                return size;
            }
        }
        panic!("{MAX_WRITES} writes of {VALUE_BYTES} bytes do not fill etcd")
    }

    /// Returns the number of members that report an alarm, and the database size.
    async fn alarms_and_size(&self) -> (usize, i64) {
        self.request(|client| async move {
            let mut maintenance = client.maintenance_client();
            let alarms = maintenance.alarm(AlarmAction::Get, AlarmType::None, None).await?.alarms().len();
            Ok((alarms, maintenance.status().await?.db_size()))
        })
        .await
        .unwrap()
    }
}

pub(crate) fn reclaims_space(e2e: &E2eContext) {
    let config = e2e.write_config(
        "reclaim-space",
        &[("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm: [reclaim-space]")],
    );
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the daemon has started", Duration::from_secs(30), || daemon.has_started());

    let full_size = e2e.run_on_defib_host(async || EtcdTestClient::new(e2e, LabNode::Cp1).fill_quota().await);
    wait_until("etcd-no-space is detected", Duration::from_secs(60), || {
        daemon.has_finding_change("etcd-no-space", "raised")
    });
    // For five minutes after the lab starts, its machines count as freshly booted, which blocks the repair.
    wait_until("the repair succeeds", Duration::from_secs(600), || daemon.has_successful_repair());

    let (alarms, size) = e2e.run_on_defib_host(async || {
        let etcd = EtcdTestClient::new(e2e, LabNode::Cp1);
        etcd.put(1).await.unwrap();
        etcd.alarms_and_size().await
    });
    assert_eq!(alarms, 0, "all alarms are cleared");
    assert!(size < full_size / 2, "{size} of {full_size} bytes are left");
    assert_eq!(daemon.journaled_action_count(), 1);
    let snapshots = std::fs::read_dir(config.journal_dir.join("evidence")).unwrap().flatten();
    let db_files: Vec<_> =
        snapshots.filter(|file| file.path().extension().is_some_and(|extension| extension == "db")).collect();
    assert!(db_files.len() == 1 && db_files[0].metadata().unwrap().len() > full_size as u64 / 2, "{db_files:?}");
    assert!(daemon.terminate().success());
    for file in db_files {
        std::fs::remove_file(file.path()).unwrap();
    }
}
