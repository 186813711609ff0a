//! Probes one API server directly: its readiness and, if it is not ready, its liveness.
//!
//! While the server is ready, only `/readyz` is requested, once over the cached connection: a ready server is alive. If
//! the server is not ready or is slow to respond, `/livez` is requested too, without the etcd check, so that the result
//! is about the process alone.
//!
//! The checks behind `/readyz` wait up to 2 s each for etcd, one after the other. If `/readyz` does not answer in time
//! and `/livez` does, the server is alive and not ready. defib repeats `/livez` during that wait, because the server
//! may stop answering then.
//!
//! Requests concurrent with a pending `/readyz` use a second connection, which is opened then and kept during the wait.
//! No request queues behind the late response, and an unhealthy server gets one extra handshake per probe. The way in
//! which that connection fails shows whether the machine is down, the process is down, or the process hangs.
//!
//! `timeouts.first_response` limits the wait for any response, and `timeouts.total` limits the whole probe.

use defib_engine::observation::{ApiserverStatus, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::{StallExcludingInstant, sleep, sleep_until};
use defib_transport::ProbeError;

use crate::client::kubernetes::{ApiServerClient, ApiServerConnection, ApiServerResponse, PresentedCertificate};
use crate::probing::adaptive_timeout::ProbeTimeouts;

const LIVEZ_PATH: &str = "/livez?exclude=etcd";
/// `?verbose` is not needed, because a failed response always lists its checks.
const READYZ_PATH: &str = "/readyz";

/// Maximum number of failing checks reported. Kubernetes has about forty, and further names add nothing.
const MAX_FAILING_CHECKS: usize = 16;

/// Reported instead of the check names if `/readyz` timed out.
const READYZ_TIMED_OUT: &str = "timed out";

/// `/livez` is requested once `/readyz` has been pending for the first-response deadline divided by this number.
const LIVEZ_DELAY_DIVISOR: u32 = 3;

/// Probes one API server. For `/readyz` and `/livez`, 200 and 500 are valid results; any other status is a failure.
pub async fn probe_apiserver(client: &ApiServerClient, kind: ProbeKind, timeouts: ProbeTimeouts) -> ProbeOutcome {
    let result = match kind {
        ProbeKind::ApiserverVersion => fetch_version(client, timeouts).await.map(ProbeData::ApiserverVersion),
        _ => check_health(client, timeouts).await.map(ProbeData::Apiserver),
    };
    result.map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
}

/// Whether the server counts as not ready only because `/readyz` did not respond in time.
pub(crate) fn has_readyz_timed_out(status: &ApiserverStatus) -> bool {
    status.failing_checks == [READYZ_TIMED_OUT]
}

async fn fetch_version(client: &ApiServerClient, timeouts: ProbeTimeouts) -> Result<String, ProbeError> {
    let response = client.get("/version", StallExcludingInstant::now() + timeouts.total).await?;
    if response.status == 200 { parse_version(&response.body) } else { Err(response.into_failure().into()) }
}

fn parse_version(body: &str) -> Result<String, ProbeError> {
    let json: Option<serde_json::Value> = serde_json::from_str(body).ok();
    let version = json.as_ref().and_then(|json| json["gitVersion"].as_str());
    version
        .map(sanitize_server_text)
        .ok_or_else(|| ProbeFailure::MalformedResponse("the response has no version".to_owned()).into())
}

async fn check_health(client: &ApiServerClient, timeouts: ProbeTimeouts) -> Result<ApiserverStatus, ProbeError> {
    let started = StallExcludingInstant::now();
    let first_response_deadline = started + timeouts.first_response;
    let deadline = started + timeouts.total;
    let readyz = client.get(READYZ_PATH, deadline);
    tokio::pin!(readyz);
    let mut second_connection = None;
    let livez = async {
        sleep_until(started + timeouts.first_response / LIVEZ_DELAY_DIVISOR).await;
        request_livez(client, &mut second_connection, first_response_deadline).await
    };
    let livez = tokio::select! {
        biased;
        response = &mut readyz => {
            let mut status = parse_readyz(response?, started)?;
            if !status.is_ready {
                let livez_deadline = (StallExcludingInstant::now() + timeouts.first_response).min(deadline);
                status.is_live = match client.get(LIVEZ_PATH, livez_deadline).await {
                    Ok(response) => parse_livez(response)?.is_live,
                    // The server answered a moment ago, so it is not dead. But nothing shows that it is healthy.
                    Err(ProbeError::ServerFailed(ProbeFailure::Timeout(_))) => false,
                    Err(error) => return Err(error),
                };
            }
            return Ok(status);
        }
        live = livez => match live {
            Ok(status) => status,
            Err(failure @ ProbeError::ServerFailed(_)) => return Err(failure),
            // A local error on the second connection says nothing about the first, so wait for the first.
            Err(ProbeError::ServerStateUnknown(_)) => return parse_readyz(readyz.await?, started),
        },
    };
    // The server may stop answering while defib still waits for `/readyz`. So defib keeps asking `/livez`.
    let livez_failure = async {
        loop {
            sleep(timeouts.first_response).await;
            let livez_deadline = StallExcludingInstant::now() + timeouts.first_response;
            if livez_deadline >= deadline {
                return std::future::pending().await;
            }
            match request_livez(client, &mut second_connection, livez_deadline).await {
                // The server responded, even if only with an error status.
                Err(ProbeError::ServerFailed(ProbeFailure::ErrorStatus { .. })) => {}
                Err(ProbeError::ServerFailed(failure)) => return failure,
                Ok(_) | Err(ProbeError::ServerStateUnknown(_)) => {}
            }
        }
    };
    let response = tokio::select! {
        biased;
        response = &mut readyz => response,
        failure = livez_failure => return Err(failure.into()),
    };
    match response {
        Ok(response) => {
            let status = parse_readyz(response, started)?;
            Ok(ApiserverStatus { is_live: status.is_ready || livez.is_live, ..status })
        }
        Err(ProbeError::ServerFailed(ProbeFailure::Timeout(TimeoutStage::Response))) => Ok(ApiserverStatus {
            failing_checks: vec![READYZ_TIMED_OUT.to_owned()],
            readyz_latency: started.elapsed(),
            ..livez
        }),
        Err(error) => Err(error),
    }
}

/// Requests `/livez` over the second connection.
async fn request_livez(
    client: &ApiServerClient,
    second_connection: &mut Option<ApiServerConnection>,
    livez_deadline: StallExcludingInstant,
) -> Result<ApiserverStatus, ProbeError> {
    parse_livez(client.get_with_connection(second_connection, LIVEZ_PATH, livez_deadline).await?)
}

/// Converts a `/readyz` response. Sets `is_live` only if the server is ready.
fn parse_readyz(response: ApiServerResponse, started: StallExcludingInstant) -> Result<ApiserverStatus, ProbeError> {
    let readyz_latency = started.elapsed();
    let (is_ready, response) = health_status(response)?;
    let PresentedCertificate { sha256: certificate_sha256, not_after: certificate_not_after } =
        response.server_certificate;
    let failing_checks = if is_ready { Vec::new() } else { failing_checks(&response.body) };
    Ok(ApiserverStatus {
        is_ready,
        is_live: is_ready,
        failing_checks,
        readyz_latency,
        certificate_sha256,
        certificate_not_after,
    })
}

/// Converts a `/livez` response. Does not determine readiness.
fn parse_livez(response: ApiServerResponse) -> Result<ApiserverStatus, ProbeError> {
    let (is_live, response) = health_status(response)?;
    let PresentedCertificate { sha256: certificate_sha256, not_after: certificate_not_after } =
        response.server_certificate;
    Ok(ApiserverStatus { is_live, certificate_sha256, certificate_not_after, ..ApiserverStatus::default() })
}

fn health_status(response: ApiServerResponse) -> Result<(bool, ApiServerResponse), ProbeError> {
    match response.status {
        200 => Ok((true, response)),
        500 => Ok((false, response)),
        _ => Err(response.into_failure().into()),
    }
}

/// Returns the check names in lines such as `[-]etcd failed: reason withheld`, in order.
fn failing_checks(body: &str) -> Vec<String> {
    body.lines()
        .filter_map(|line| line.trim().strip_prefix("[-]")?.split_whitespace().next())
        .take(MAX_FAILING_CHECKS)
        .map(sanitize_server_text)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_failing_checks() {
        let body = "[+]ping ok\n[+]log ok\n[-]etcd failed: reason withheld\n[-]etcd-readiness failed: reason \
                    withheld\n[+]poststarthook/start-apiextensions-informers ok\n[+]informer-sync excluded: \
                    ok\nreadyz check failed\n";
        assert_eq!(failing_checks(body), ["etcd", "etcd-readiness"]);
        assert!(failing_checks("ok").is_empty());
        assert!(failing_checks("").is_empty());
    }

    /// Failures as API servers of these versions reported them. Their lists of passed checks differ most.
    #[test]
    fn names_failing_checks_of_several_versions() {
        let body = |passed: &[&str], failed_checks: &[&str], last: &str| {
            let passed = passed.iter().map(|check| format!("[+]{check} ok\n"));
            let failed_checks = failed_checks.iter().map(|check| format!("[-]{check} failed: reason withheld\n"));
            passed.chain(failed_checks).collect::<String>() + last
        };
        let old = ["poststarthook/rbac/bootstrap-roles", "poststarthook/ca-registration"];
        let hooks = ["ping", "log", "etcd", "poststarthook/generic-apiserver-start-informers"];
        assert_eq!(failing_checks(&body(&hooks, &old, "healthz check failed\n")), old, "1.17");
        let etcd = ["etcd"];
        let hooks =
            ["ping", "log", "poststarthook/start-kube-apiserver-admission-initializer", "autoregister-completion"];
        assert_eq!(failing_checks(&body(&hooks, &etcd, "readyz check failed\n")), etcd, "1.18");
        let started =
            ["informer-sync", "poststarthook/start-apiextensions-controllers", "poststarthook/crd-informer-synced"];
        let hooks = ["ping", "log", "etcd", "etcd-readiness", "poststarthook/priority-and-fairness-filter"];
        assert_eq!(failing_checks(&body(&hooks, &started, "readyz check failed\n")), started, "1.31");
        let leaving = ["shutdown"];
        assert_eq!(failing_checks(&body(&["ping", "log", "etcd"], &leaving, "readyz check failed\n")), leaving);
    }

    #[test]
    fn bounds_and_sanitizes_check_names() {
        let many = "[-]x failed\n".repeat(1_000);
        assert_eq!(failing_checks(&many).len(), MAX_FAILING_CHECKS);
        let long = format!("[-]{}\u{1b}[2J failed", "y".repeat(10_000));
        let names = failing_checks(&long);
        assert!(names[0].chars().count() <= 160 && !names[0].contains('\u{1b}'));
        assert!(failing_checks("[-]\n[-]   \n[ -]a failed").is_empty());
    }

    /// Uses an abridged API server response.
    #[test]
    fn parses_version_and_rejects_body_without_one() {
        let body = "{\n  \"major\": \"1\",\n  \"gitVersion\": \"v1.34.4\",\n  \"platform\": \"linux/amd64\"\n}";
        assert_eq!(parse_version(body), Ok("v1.34.4".to_owned()));
        for body in ["", "ok", "[]", "{\"gitVersion\": 1}", "{\"major\": \"1\"}"] {
            assert!(
                matches!(parse_version(body), Err(ProbeError::ServerFailed(ProbeFailure::MalformedResponse(_)))),
                "{body}"
            );
        }
    }

    #[test]
    fn only_200_and_500_are_health_results() {
        let response = |status| ApiServerResponse {
            status,
            body: "b".to_owned(),
            server_certificate: PresentedCertificate::default(),
            retry_after: None,
        };
        assert_eq!(health_status(response(200)), Ok((true, response(200))));
        assert_eq!(health_status(response(500)), Ok((false, response(500))));
        let failure = ProbeFailure::ErrorStatus { code: 429, detail: "b".to_owned() };
        assert_eq!(health_status(response(429)), Err(ProbeError::ServerFailed(failure)));
    }
}
