//! COSI's `Get` and `Watch` for the resources by which a client learns whom it talks to and what the machine is doing.
//!
//! Kinds that Talos has and the lab keeps nothing of are answered as where no such resource exists; other kinds and
//! namespaces are refused, in Talos's words (internal/app/resources). A machine here has no watchdog, so there is no
//! status of one. The statuses of static pods never change, as on a Talos whose kubelet reaches no API server. Left
//! out: lists, watches of one resource, and every condition of a machine's readiness but its services.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use prost::Message;
use tonic::{Request, Response, Status};

use super::addressed;
use super::calls::now_ms;
use super::etcd::Etcd;
use super::follow::{Stream, follow};
use super::server::Machined;
use super::services::{Services, Stage};
use super::wire::state::state_server::State;
use super::wire::state::{
    EtcdMemberSpec, Event, EventType, GetRequest, GetResponse, HostnameStatusSpec, MachineStatusSpec,
    MachineStatusStatus, Metadata, NetIpPrefix, NodeAddressSpec, Resource, ServiceSpec, Spec, SystemInformationSpec,
    Timestamp, UnmetCondition, VolumeStatusSpec, WatchRequest, WatchResponse,
};
use crate::layout::{Node, VIP};

/// For the node's own etcd to tell its id, where it is not known yet.
const ETCD_WITHIN: Duration = Duration::from_secs(1);

/// The namespaces of a control plane's Talos.
const NAMESPACES: [&str; 12] = [
    "cluster",
    "config",
    "controlplane",
    "cri",
    "etcd",
    "files",
    "hardware",
    "k8s",
    "network",
    "perf",
    "runtime",
    "secrets",
];
/// Kinds that a control plane's Talos has; those of them that an observer may want.
const KINDS: [&str; 14] = [
    "AddressStatuses.net.talos.dev",
    "EtcdMembers.etcd.talos.dev",
    "HostnameStatuses.net.talos.dev",
    "MachineStatuses.runtime.talos.dev",
    "Members.cluster.talos.dev",
    "NodeAddresses.net.talos.dev",
    "NodeStatuses.kubernetes.talos.dev",
    "ServicePIDs.runtime.talos.dev",
    "Services.v1alpha1.talos.dev",
    "StaticPodStatuses.kubernetes.talos.dev",
    "SystemInformations.hardware.talos.dev",
    "TimeStatuses.v1alpha1.talos.dev",
    "VolumeStatuses.block.talos.dev",
    "WatchdogTimerStatuses.runtime.talos.dev",
];

type Events = Stream<WatchResponse>;

/// What the resources are made of.
#[derive(Clone)]
pub(super) struct Resources {
    node: Node,
    services: Arc<Services>,
    etcd: Etcd,
    /// The id of the node's own member, once it was told.
    member: Arc<OnceLock<u64>>,
    booted_ms: u64,
}

/// A resource's spec in both forms, and whose work it is.
struct Kept {
    owner: &'static str,
    bytes: Vec<u8>,
    yaml: String,
}

impl Resources {
    pub(super) fn new(node: Node, services: Arc<Services>, etcd: Etcd) -> Self {
        Self { node, services, etcd, member: Arc::default(), booted_ms: now_ms() }
    }

    async fn get(&self, asked: GetRequest) -> Result<Resource, Status> {
        if !KINDS.iter().any(|kind| kind.eq_ignore_ascii_case(&asked.r#type)) {
            return Err(Status::permission_denied(format!("resource type {:?} is not supported", asked.r#type)));
        }
        if !NAMESPACES.contains(&asked.namespace.as_str()) {
            return Err(Status::permission_denied(format!("namespace {:?} is not supported", asked.namespace)));
        }
        let GetRequest { namespace, r#type: kind, id } = asked;
        let missing = || Status::not_found(format!("resource {kind}({namespace}/{id}@undefined) doesn't exist"));
        if namespace == "etcd" && !self.node.is_worker() {
            self.learn_member().await;
        }
        self.all(&namespace, &kind).remove(&id).ok_or_else(missing)
    }

    fn resource(&self, namespace: &str, kind: &str, id: &str, Kept { owner, bytes, yaml }: Kept) -> Resource {
        let at = Timestamp { seconds: i64::try_from(self.booted_ms / 1_000).unwrap_or(i64::MAX), nanos: 0 };
        let metadata = Metadata {
            namespace: namespace.to_owned(),
            r#type: kind.to_owned(),
            id: id.to_owned(),
            version: "1".to_owned(),
            owner: owner.to_owned(),
            phase: "running".to_owned(),
            created: Some(at),
            updated: Some(at),
        };
        Resource { metadata: Some(metadata), spec: Some(Spec { proto_spec: bytes, yaml_spec: yaml }) }
    }

    /// The resources of a kind, by their ids.
    fn all(&self, namespace: &str, kind: &str) -> BTreeMap<String, Resource> {
        let all = match (namespace, kind) {
            ("runtime", "MachineStatuses.runtime.talos.dev") => {
                vec![("machine", machine_status(self.services.stage(), &ill(&self.services)))]
            }
            ("network", "HostnameStatuses.net.talos.dev") => vec![("hostname", hostname(self.node.name()))],
            ("network", "NodeAddresses.net.talos.dev") => vec![("current", node_address(&carried(self.node)))],
            ("hardware", "SystemInformations.hardware.talos.dev") => {
                vec![("systeminformation", system_information(&self.node.uuid()))]
            }
            ("etcd", "EtcdMembers.etcd.talos.dev") => {
                Vec::from_iter(self.member.get().map(|id| ("local", member(*id))))
            }
            ("runtime", "VolumeStatuses.block.talos.dev") => vec![("ETCD", etcd_volume())],
            // A service that does not run has no resource.
            ("runtime", "Services.v1alpha1.talos.dev") => {
                let all = self.services.all().iter().map(|one| (one.id, one.told()));
                all.filter(|(_, told)| told.state == "Running")
                    .map(|(id, told)| (id, service(true, told.healthy)))
                    .collect()
            }
            _ => Vec::new(),
        };
        all.into_iter().map(|(id, kept)| (id.to_owned(), self.resource(namespace, kind, id, kept))).collect()
    }

    /// As Talos keeps it: read once, from the member itself.
    async fn learn_member(&self) {
        if self.member.get().is_none()
            && let Ok(Ok(status)) = tokio::time::timeout(ETCD_WITHIN, self.etcd.status()).await
        {
            self.member.get_or_init(|| status.member_id);
        }
    }

    /// An empty message; what exists, if that is asked for; then each change.
    fn watch(self, asked: WatchRequest, now_ms: u64) -> Result<Events, Status> {
        if !KINDS.contains(&asked.r#type.as_str()) || asked.id.is_some() || asked.api_version != 1 {
            return Err(Status::unimplemented(format!("the lab has no such watch: {asked:?}")));
        }
        let mut known = self.all(&asked.namespace, &asked.r#type);
        let mut first = vec![WatchResponse::default()];
        if asked.options.is_some_and(|options| options.bootstrap_contents) {
            first.extend(known.values().map(|one| event(EventType::Created, one)));
            first.push(all_sent(asked.clone(), now_ms));
        }
        Ok(follow(first, move || {
            let before = std::mem::replace(&mut known, self.all(&asked.namespace, &asked.r#type));
            let gone = before.iter().filter(|(id, _)| !known.contains_key(*id));
            let changed = known.iter().filter_map(|(id, one)| match before.get(id) {
                None => Some(event(EventType::Created, one)),
                Some(old) => (old != one).then(|| event(EventType::Updated, one)),
            });
            gone.map(|(_, one)| event(EventType::Destroyed, one)).chain(changed).collect()
        }))
    }
}

fn event(what: EventType, resource: &Resource) -> WatchResponse {
    WatchResponse { event: vec![Event { resource: Some(resource.clone()), event_type: what.into() }] }
}

/// The mark after the resources that existed. It has the machine's time.
fn all_sent(asked: WatchRequest, now_ms: u64) -> WatchResponse {
    let now = Some(Timestamp {
        seconds: i64::try_from(now_ms / 1_000).unwrap_or(i64::MAX),
        nanos: i32::try_from(now_ms % 1_000 * 1_000_000).unwrap_or(0),
    });
    let metadata = Metadata {
        namespace: asked.namespace,
        r#type: asked.r#type,
        version: "undefined".to_owned(),
        phase: "running".to_owned(),
        created: now,
        updated: now,
        ..Metadata::default()
    };
    event(EventType::Bootstrapped, &Resource { metadata: Some(metadata), spec: Some(Spec::default()) })
}

#[tonic::async_trait]
impl State for Machined {
    type WatchStream = Events;

    /// The server never ends a watch.
    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Events>, Status> {
        addressed::to_one(request.metadata(), "/cosi.resource.State/Watch")?;
        let asked = request.get_ref().clone();
        let (argument, now_ms) = (format!("{}/{}", asked.namespace, asked.r#type), self.figures.clock().0);
        let resources = self.resources.clone();
        let work = async move { resources.watch(asked, now_ms) };
        self.carry_out(&request, "Watch", &argument, work).await.1.map(Response::new)
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        addressed::to_one(request.metadata(), "/cosi.resource.State/Get")?;
        let asked = request.get_ref().clone();
        let argument = format!("{}/{}/{}", asked.namespace, asked.r#type, asked.id);
        let resources = self.resources.clone();
        let work = async move { Ok(GetResponse { resource: Some(resources.get(asked).await?) }) };
        self.answer(&request, "Get", &argument, work).await
    }
}

/// What keeps the machine from being ready, as Talos says it of services.
fn ill(services: &Services) -> String {
    let word = |service: &super::supervise::Service| {
        let told = service.told();
        let how = match (told.state, told.healthy) {
            ("Running", None | Some(true)) => return None,
            ("Running", Some(false)) => "healthy",
            _ => "running",
        };
        Some(format!("{} not {how}", service.id))
    };
    services.all().iter().filter_map(word).collect::<Vec<_>>().join(", ")
}

/// `ill` is empty where every service is well. A machine that goes down is ready, by Talos's own logic: the stage
/// counts.
fn machine_status(stage: Stage, ill: &str) -> Kept {
    let judged = matches!(stage, Stage::Booting | Stage::Running);
    let unmet = UnmetCondition { name: "services".to_owned(), reason: ill.to_owned() };
    let unmet_conditions = if judged && !ill.is_empty() { vec![unmet] } else { Vec::new() };
    let ready = unmet_conditions.is_empty();
    let conditions = match ready {
        true => " []".to_owned(),
        false => format!("\n        - name: services\n          reason: {ill}"),
    };
    let status = Some(MachineStatusStatus { ready, unmet_conditions });
    Kept {
        owner: "runtime.MachineStatusController",
        bytes: MachineStatusSpec { stage: stage as i32, status }.encode_to_vec(),
        yaml: format!("stage: {}\nstatus:\n    ready: {ready}\n    unmetConditions:{conditions}\n", stage.name()),
    }
}

fn hostname(name: &str) -> Kept {
    Kept {
        owner: "network.HostnameSpecController",
        bytes: HostnameStatusSpec { hostname: name.to_owned() }.encode_to_vec(),
        yaml: format!("hostname: {name}\ndomainname: \"\"\n"),
    }
}

/// What a virtual machine of QEMU's says it is; its uuid is the one that the Proxmox beneath has, too.
fn system_information(uuid: &str) -> Kept {
    let (manufacturer, product_name) = ("QEMU".to_owned(), "Standard PC (Q35 + ICH9, 2009)".to_owned());
    let yaml = format!("manufacturer: {manufacturer}\nproductName: {product_name}\nuuid: {uuid}\n");
    Kept {
        owner: "hardware.SystemInfoController",
        bytes: SystemInformationSpec { manufacturer, product_name, uuid: uuid.to_owned() }.encode_to_vec(),
        yaml,
    }
}

fn node_address(addresses: &[(Ipv4Addr, i32)]) -> Kept {
    let prefix = |(ip, length): &(Ipv4Addr, i32)| NetIpPrefix { ip: ip.octets().to_vec(), prefix_length: *length };
    let lines: String = addresses.iter().map(|(ip, length)| format!("    - {ip}/{length}\n")).collect();
    Kept {
        owner: "network.NodeAddressController",
        bytes: NodeAddressSpec { addresses: addresses.iter().map(prefix).collect() }.encode_to_vec(),
        yaml: format!("addresses:\n{lines}sortAlgorithm: v1\n"),
    }
}

/// The node's own address, and the virtual one where this node carries it: only then can it be bound here.
fn carried(node: Node) -> Vec<(Ipv4Addr, i32)> {
    let vip = UdpSocket::bind((VIP, 0)).is_ok().then_some((VIP, 32));
    [Some((node.address(), 24)), vip].into_iter().flatten().collect()
}

fn member(id: u64) -> Kept {
    let member_id = format!("{id:016x}");
    let yaml = format!("memberID: {member_id}\n");
    Kept { owner: "etcd.MemberController", bytes: EtcdMemberSpec { member_id }.encode_to_vec(), yaml }
}

fn service(running: bool, healthy: Option<bool>) -> Kept {
    let (unknown, healthy) = (healthy.is_none(), healthy.unwrap_or(false));
    Kept {
        owner: "v1alpha1.ServiceController",
        bytes: ServiceSpec { running, healthy, unknown }.encode_to_vec(),
        yaml: format!("running: {running}\nhealthy: {healthy}\nunknown: {unknown}\n"),
    }
}

/// Up to Talos 1.13 etcd's data is a folder of the partition EPHEMERAL.
fn etcd_volume() -> Kept {
    let (ready, directory) = (6, 3);
    let parent_id = "EPHEMERAL".to_owned();
    Kept {
        owner: "block.VolumeManagerController",
        bytes: VolumeStatusSpec { phase: ready, location: String::new(), r#type: directory, parent_id }.encode_to_vec(),
        yaml: "phase: ready\ntype: directory\nparentID: EPHEMERAL\n".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes and texts that Talos's own code makes of the same (pkg/machinery v1.13.9).
    #[test]
    fn specs_are_taloss_own() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let ill = "etcd not healthy, kubelet not running";
        let addresses = [(Ipv4Addr::new(192, 0, 2, 1), 24), (Ipv4Addr::new(192, 0, 2, 100), 32)];
        let table = [
            (hostname("cp1"), "0a03637031", "hostname: cp1\ndomainname: \"\"\n"),
            (
                node_address(&addresses),
                "0a080a04c000020110180a080a04c00002641020",
                "addresses:\n    - 192.0.2.1/24\n    - 192.0.2.100/32\nsortAlgorithm: v1\n",
            ),
            (
                machine_status(Stage::Running, ""),
                "080412020801",
                "stage: running\nstatus:\n    ready: true\n    unmetConditions: []\n",
            ),
            (
                machine_status(Stage::Booting, ill),
                "0801123312310a087365727669636573122565746364206e6f74206865616c7468792c206b7562656c6574206e6f742072756e6e696e67",
                "stage: booting\nstatus:\n    ready: false\n    unmetConditions:\n        - name: services\n          reason: etcd not healthy, kubelet not running\n",
            ),
            (
                system_information("00000000-0000-4000-8000-000000000101"),
                "0a0451454d55121e5374616e646172642050432028513335202b20494348392c2032303039292a2430303030303030302d303030302d343030302d383030302d303030303030303030313031",
                "manufacturer: QEMU\nproductName: Standard PC (Q35 + ICH9, 2009)\nuuid: 00000000-0000-4000-8000-000000000101\n",
            ),
            (member(0x8e9e_05c5_2164_694d), "0a1038653965303563353231363436393464", "memberID: 8e9e05c52164694d\n"),
            (service(true, Some(true)), "08011001", "running: true\nhealthy: true\nunknown: false\n"),
            (
                etcd_volume(),
                "08068001039a0109455048454d4552414c",
                "phase: ready\ntype: directory\nparentID: EPHEMERAL\n",
            ),
        ];
        for (kept, bytes, yaml) in table {
            assert_eq!((hex(&kept.bytes).as_str(), kept.yaml.as_str()), (bytes, yaml));
        }
        let rebooting = machine_status(Stage::Rebooting, ill);
        assert!(rebooting.yaml.starts_with("stage: rebooting\nstatus:\n    ready: true\n"), "{}", rebooting.yaml);
    }
}
