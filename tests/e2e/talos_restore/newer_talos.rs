//! Makes real Talos answer as a later version does. `talos_library` checks the names and fields against that version.

use defib_clusters::client::grpc_connection::GrpcChannel;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Request, Response};
use prost::Message;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{BoxError, ServiceExt};

/// A gRPC message follows a compression flag and its length.
const FRAME_HEADER_BYTES: usize = 5;
/// The phases of `EtcdMembershipStatus`, as its first field.
const PREPARING: &[u8] = &[];
const JOINING: &[u8] = &[8, 1];
const MEMBER: &[u8] = &[8, 3];

/// Any message, by its first three fields. Each is text or another message.
#[derive(Clone, PartialEq, Message)]
struct Fields {
    #[prost(bytes = "vec", repeated, tag = "1")]
    first: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    second: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    third: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct MountStat {
    #[prost(string, tag = "1")]
    filesystem: String,
    #[prost(uint64, tag = "2")]
    size: u64,
    #[prost(uint64, tag = "3")]
    available: u64,
    #[prost(string, tag = "4")]
    mounted_on: String,
}

fn fields(message: &[u8]) -> Fields {
    Fields::decode(message).unwrap()
}

pub(super) async fn claim_minor_version(response: Response<Body>, last_digit: u8) -> Result<Response<Body>, BoxError> {
    rewrite(response, |mut message| {
        let tag = message.windows(4).position(|start| start == b"v1.1").unwrap();
        message[tag + 4] = last_digit;
        message
    })
    .await
}

/// Treats every caller as a reader where the static pods are concerned. Calls `record` with each rule that applies.
pub(super) async fn answer_as_1_15(
    method: &str,
    talos: GrpcChannel,
    request: Request<Incoming>,
    record: impl Fn(&str),
) -> Result<Response<Body>, BoxError> {
    let (mut head, body) = request.into_parts();
    let mut body = body.collect().await?.to_bytes();
    let resource_type = fields(&body[FRAME_HEADER_BYTES..]).second.concat();
    let accepts_redaction = head.headers.get("x-talos-dev-redact").is_some_and(|mode| mode == "accept");
    if resource_type == b"EtcdMembershipStatuses.etcd.talos.dev" {
        head.uri =
            head.uri.to_string().replace("cosi.resource.State/Get", "machine.MachineService/ServiceList").parse()?;
        body = frame(&[]);
    }
    let response = talos.oneshot(Request::from_parts(head, Body::new(Full::new(body)))).await?;
    match (method, &resource_type[..]) {
        ("Version", _) => claim_minor_version(response, b'5').await,
        ("Mounts", _) => rewrite(response, |_| half_full_disk()).await,
        ("ServiceList", _) => rewrite(response, |list| without_unstarted_etcd(&list)).await,
        (_, b"StaticPods.kubernetes.talos.dev") if !accepts_redaction => {
            Ok(Status::new(Code::PermissionDenied, "not authorized").into_http())
        }
        (_, b"StaticPods.kubernetes.talos.dev") => {
            record("Redact");
            rewrite(response, |message| redact_flags(&message)).await
        }
        (_, b"EtcdMembershipStatuses.etcd.talos.dev") => {
            let (head, body) = response.into_parts();
            let list = body.collect().await?.to_bytes();
            let phase = list.get(FRAME_HEADER_BYTES..).map_or(PREPARING, membership_phase);
            if phase == JOINING {
                record("Joining");
            }
            let spec = Fields { first: vec![phase.to_vec()], ..Fields::default() }.encode_to_vec();
            let resource = Fields { second: vec![spec], ..Fields::default() }.encode_to_vec();
            let message = Fields { first: vec![resource], ..Fields::default() }.encode_to_vec();
            let trailers = HeaderMap::from_iter([("grpc-status".parse()?, 0.into())]);
            Ok(Response::from_parts(
                head,
                Body::new(Full::new(frame(&message)).with_trailers(async { Some(Ok(trailers)) })),
            ))
        }
        _ => Ok(response),
    }
}

/// Returns the phase that the state of this service stands for, if it is etcd.
fn phase_of(service: &[u8]) -> Option<&'static [u8]> {
    let Fields { first: id, second: state, third: events } = fields(service);
    let has_run = || String::from_utf8_lossy(&events.concat()).contains("Started task");
    (id.concat() == b"etcd").then(|| match &state.concat()[..] {
        b"Preparing" if !has_run() => JOINING,
        _ if !has_run() => PREPARING,
        _ => MEMBER,
    })
}

fn membership_phase(response: &[u8]) -> &'static [u8] {
    let services = fields(&fields(response).first.concat()).second;
    services.iter().find_map(|service| phase_of(service)).unwrap_or(PREPARING)
}

fn without_unstarted_etcd(response: &[u8]) -> Vec<u8> {
    let mut list = fields(&fields(response).first.concat());
    list.second.retain(|service| phase_of(service).is_none_or(|phase| phase == MEMBER));
    Fields { first: vec![list.encode_to_vec()], ..Fields::default() }.encode_to_vec()
}

/// The nodes are in memory, and `preflight` cannot say yes for a node without a disk.
fn half_full_disk() -> Vec<u8> {
    let disk =
        MountStat { filesystem: "/dev/sda4".into(), size: 64 << 30, available: 32 << 30, mounted_on: "/var".into() };
    let mounts = Fields { second: vec![disk.encode_to_vec()], ..Fields::default() };
    Fields { first: vec![mounts.encode_to_vec()], ..Fields::default() }.encode_to_vec()
}

fn redact_flags(response: &[u8]) -> Vec<u8> {
    let mut resource = fields(&fields(response).first.concat());
    let yaml = String::from_utf8(fields(&resource.second.concat()).second.concat()).unwrap();
    let redact =
        |line: &str| line.split_once('=').map_or(format!("{line}\n"), |(flag, _)| format!("{flag}=REDACTED\n"));
    let yaml = String::from_iter(yaml.lines().map(redact)).into_bytes();
    resource.second = vec![Fields { second: vec![yaml], ..Fields::default() }.encode_to_vec()];
    Fields { first: vec![resource.encode_to_vec()], ..Fields::default() }.encode_to_vec()
}

/// Changes the message of a response, unless it is an error.
async fn rewrite(response: Response<Body>, edit: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Result<Response<Body>, BoxError> {
    let (head, body) = response.into_parts();
    let body = body.collect().await?;
    let trailers = body.trailers().cloned();
    let edited = body.to_bytes().get(FRAME_HEADER_BYTES..).map(|message| frame(&edit(message.to_vec())));
    let Some(edited) = edited else { return Ok(Response::from_parts(head, Body::empty())) };
    Ok(Response::from_parts(head, Body::new(Full::new(edited).with_trailers(async { trailers.map(Ok) }))))
}

fn frame(message: &[u8]) -> Bytes {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat().into()
}
