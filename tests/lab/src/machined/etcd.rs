//! A client for the node's etcd, over its JSON gateway, which gives the same responses as gRPC and works with the lab's
//! HTTPS client.
//!
//! It retries like Talos's etcd client: it waits for an etcd that accepts no connection or does not respond for as long
//! as the caller waits, and retries when etcd reports that it is unavailable. So a dead etcd shows as a timeout, never
//! as a refused connection.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::proto::{EtcdMember, EtcdMemberAlarm, EtcdMemberStatus, etcd_member_alarm};
use crate::https::{LabHttpsClient, LabHttpsError};
use crate::layout::{ETCD_PORT, LabLayout, LabNode};

/// Timeout for a membership request.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one attempt of a retried request: longer than the 7 s after which etcd gives up on a quorum.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts while etcd accepts no connection.
const REDIAL_DELAY: Duration = Duration::from_millis(100);
/// Talos's client retries 100 times, 25 ms apart, when etcd is unavailable. This covers the same time with fewer
/// retries.
const RETRIES_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// gRPC's number for `Unavailable`.
const UNAVAILABLE: i32 = 14;
/// etcd's error for a request that requires a leader when there is none.
const NO_LEADER: &str = "etcdserver: no leader";

/// Client for the JSON gateway of one etcd member.
#[derive(Clone)]
pub(crate) struct EtcdJsonApiClient {
    client: LabHttpsClient,
    address: SocketAddr,
}

#[derive(Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[derive(Default)]
struct GatewayStatusResponse {
    header: GatewayResponseHeader,
    version: String,
    db_size: String,
    db_size_in_use: String,
    leader: String,
    raft_index: String,
    raft_term: String,
    raft_applied_index: String,
    errors: Vec<String>,
    is_learner: bool,
    storage_version: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayResponseHeader {
    member_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayMemberList {
    members: Vec<GatewayMember>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayMember {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    is_learner: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayAlarmList {
    alarms: Vec<GatewayAlarm>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayAlarm {
    #[serde(rename = "memberID")]
    member_id: String,
    alarm: String,
}

/// The body of a gateway error response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayErrorBody {
    code: i32,
    message: String,
}

/// Why one attempt failed.
enum GatewayAttemptError {
    /// etcd did not accept the connection, or did not respond.
    Unresponsive,
    ErrorResponse(GatewayErrorBody),
}

impl EtcdJsonApiClient {
    /// Creates a client for this node's etcd, with the machined certificate.
    pub(crate) fn new(layout: &LabLayout, node: LabNode) -> Result<EtcdJsonApiClient, LabHttpsError> {
        let name = "machined-etcd";
        let client = LabHttpsClient::new(
            &layout.certificate_file("etcd-ca"),
            &layout.certificate_file(name),
            &layout.key_file(name),
        )?;
        Ok(EtcdJsonApiClient { client, address: (node.address(), ETCD_PORT).into() })
    }

    /// Returns a client for another node's etcd, with the same certificate.
    pub(crate) fn for_node(&self, node: LabNode) -> EtcdJsonApiClient {
        EtcdJsonApiClient { client: self.client.clone(), address: (node.address(), ETCD_PORT).into() }
    }

    /// Sends one membership request. A membership change waits for a quorum.
    pub(crate) async fn membership_request<T: DeserializeOwned>(
        &self,
        operation: &str,
        body: &str,
    ) -> Result<T, Status> {
        self.post_once(&format!("/v3/cluster/member/{operation}"), body, MEMBERSHIP_TIMEOUT).await
    }

    /// Returns the member's own status. Needs no leader.
    pub(super) async fn status(&self) -> Result<EtcdMemberStatus, Status> {
        let response: GatewayStatusResponse = self.post_with_retries("/v3/maintenance/status", "{}").await?;
        Ok(EtcdMemberStatus {
            protocol_version: response.version,
            db_size: parse_number(&response.db_size),
            db_size_in_use: parse_number(&response.db_size_in_use),
            leader: parse_number(&response.leader),
            raft_index: parse_number(&response.raft_index),
            raft_term: parse_number(&response.raft_term),
            raft_applied_index: parse_number(&response.raft_applied_index),
            errors: response.errors,
            is_learner: response.is_learner,
            member_id: parse_number(&response.header.member_id),
            storage_version: response.storage_version,
        })
    }

    /// Lists the members with a linearizable read, so a response proves that this member has a leader with a quorum.
    pub(super) async fn members(&self) -> Result<Vec<EtcdMember>, Status> {
        // Talos requires a leader, so etcd checks for one before it does anything else.
        let mut tries = 0;
        while self.status().await?.leader == 0 {
            tries += 1;
            if tries > RETRIES_MAX {
                return Err(Status::unknown(NO_LEADER));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let response: GatewayMemberList =
            self.post_with_retries("/v3/cluster/member/list", r#"{"linearizable":true}"#).await?;
        let member = |member: GatewayMember| EtcdMember {
            id: parse_number(&member.id),
            hostname: member.name,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
        };
        Ok(response.members.into_iter().map(member).collect())
    }

    /// Lists the active alarms. Needs a quorum.
    pub(super) async fn alarms(&self) -> Result<Vec<EtcdMemberAlarm>, Status> {
        let response: GatewayAlarmList = self.post_with_retries("/v3/maintenance/alarm", r#"{"action":"GET"}"#).await?;
        let alarm = |alarm: GatewayAlarm| EtcdMemberAlarm {
            member_id: parse_number(&alarm.member_id),
            alarm: etcd_member_alarm::AlarmType::from_str_name(&alarm.alarm).unwrap_or_default().into(),
        };
        Ok(response.alarms.into_iter().map(alarm).collect())
    }

    /// Runs Talos's etcd health check: one linearizable read.
    pub(super) async fn check_health(&self) -> Result<(), Status> {
        // The key is `health`.
        self.post_with_retries::<serde_json::Value>("/v3/kv/range", r#"{"key":"aGVhbHRo"}"#).await.map(drop)
    }

    /// Retries until there is a response, as Talos's client does. Callers time out by dropping the future.
    async fn post_with_retries<T: DeserializeOwned>(&self, path: &str, body: &str) -> Result<T, Status> {
        let mut error_count = 0;
        loop {
            match self.try_post(path, body).await? {
                Ok(response) => return Ok(response),
                Err(GatewayAttemptError::Unresponsive) => tokio::time::sleep(REDIAL_DELAY).await,
                Err(GatewayAttemptError::ErrorResponse(error)) => {
                    error_count += 1;
                    if error.code != UNAVAILABLE || error_count > RETRIES_MAX {
                        return Err(Status::unknown(error.message));
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Makes one attempt. The outer error is a response that cannot be parsed.
    async fn try_post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &str,
    ) -> Result<Result<T, GatewayAttemptError>, Status> {
        let request = (Method::POST, path, body.as_bytes().to_vec());
        let Ok(response) = self.client.send(self.address, request, ATTEMPT_TIMEOUT).await else {
            return Ok(Err(GatewayAttemptError::Unresponsive));
        };
        let decode_error = |e: serde_json::Error| Status::internal(format!("etcd's answer is not understood: {e}"));
        if response.status == 200 {
            serde_json::from_slice(&response.body).map(Ok).map_err(decode_error)
        } else {
            serde_json::from_slice(&response.body)
                .map(|error| Err(GatewayAttemptError::ErrorResponse(error)))
                .map_err(decode_error)
        }
    }

    async fn post_once<T: DeserializeOwned>(&self, path: &str, body: &str, timeout: Duration) -> Result<T, Status> {
        let request = (Method::POST, path, body.as_bytes().to_vec());
        let response = self.client.send(self.address, request, timeout).await;
        let response = response.map_err(|e| Status::unavailable(e.to_string()))?;
        if response.status != 200 {
            return Err(Status::unavailable(String::from_utf8_lossy(&response.body).trim().to_owned()));
        }
        serde_json::from_slice(&response.body)
            .map_err(|e| Status::internal(format!("etcd's answer is not understood: {e}")))
    }
}

/// Parses a 64-bit number, which the gateway writes as a string and omits if it is zero.
fn parse_number<T: std::str::FromStr + Default>(text: &str) -> T {
    text.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_gateway_errors_and_alarms() {
        let text = r#"{"error":"etcdserver: request timed out","code":14,"message":"etcdserver: request timed out"}"#;
        let error: GatewayErrorBody = serde_json::from_str(text).unwrap();
        assert_eq!((error.code, error.message.as_str()), (UNAVAILABLE, "etcdserver: request timed out"));
        let text = r#"{"header":{},"alarms":[{"memberID":"17","alarm":"NOSPACE"}]}"#;
        let alarms: GatewayAlarmList = serde_json::from_str(text).unwrap();
        assert_eq!((alarms.alarms[0].member_id.as_str(), alarms.alarms[0].alarm.as_str()), ("17", "NOSPACE"));
    }

    #[test]
    fn omitted_numbers_are_zero() {
        let text =
            r#"{"header":{"member_id":"17"},"version":"3.6.16","dbSize":"20480","leader":"18446744073709551615"}"#;
        let response: GatewayStatusResponse = serde_json::from_str(text).unwrap();
        assert_eq!(parse_number::<u64>(&response.header.member_id), 17);
        assert_eq!(parse_number::<u64>(&response.leader), u64::MAX);
        assert_eq!(parse_number::<i64>(&response.db_size_in_use), 0);
    }
}
