//! Presents service account tokens to each API server, without a client certificate.
//!
//! A kubelet renews a pod's token at 80% of its lifetime, so at any time the pods have tokens of every age below that.
//! defib requests a token ten times per lifetime, and presents the oldest that is not due and the newest. The test
//! thus fails for as long as any pod's token may. Tokens are kept only in memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use defib_engine::observation::{Job, JobOutcome, JobResult, NodeName, ProbeFailure, TimeoutStage};
use defib_engine::time::HumanDuration;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderValue};
use serde_json::{Value, json};

use super::admissions::{Admissions, Write};
use super::api::TestApi;
use super::{REQUEST_TIMEOUT, RequestError, Server, missed, on_each};
use crate::client::kubernetes::{ApiRequest, ApiServerClient};
use crate::client::object_reads::ObjectReader;
use crate::probing::api_permissions::JOB_OBJECT_NAME;

const TOKENS_PER_LIFETIME: u32 = 10;
const RENEWAL_PERCENT: u32 = 80;
/// The probe has no time to wait for each server.
const TIME_FOR_OTHER_ISSUERS: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct TokenTest {
    lifetime: Duration,
    /// The oldest first. None is from during a failure, so that reverting a change ends that failure.
    held: VecDeque<Token>,
    /// Set after a miss: a token from after it shows what has changed, and whether the account still exists.
    needs_new_token: bool,
    /// Selects the API server that issues the next token. After a miss, it is the same one.
    turn: usize,
    admissions: Admissions,
}

#[derive(Clone, Debug)]
struct Token {
    /// Marked as sensitive, so that it is never printed.
    header: HeaderValue,
    issued_at: (Instant, SystemTime),
    issued_by: NodeName,
    /// The server may grant less than defib requests.
    lifetime: Duration,
    account_uid: Value,
    issuer: Value,
    audiences: Value,
    key_id: Value,
}

impl TokenTest {
    pub(super) fn new(lifetime: Duration) -> TokenTest {
        TokenTest {
            lifetime,
            held: VecDeque::new(),
            needs_new_token: false,
            turn: 0,
            admissions: Admissions::default(),
        }
    }

    /// Returns `None` if defib cannot get a token for its test account.
    pub(super) async fn run(&mut self, ready: &[Server]) -> Option<Vec<JobResult>> {
        self.held.retain(|token| token.age() < token.lifetime * RENEWAL_PERCENT / 100);
        let is_due = self.held.back().is_none_or(|last| last.age() >= last.lifetime / TOKENS_PER_LIFETIME);
        let mut issued = None;
        let mut not_issued = Vec::new();
        let issuers = if is_due || self.needs_new_token { ready.len() } else { 0 };
        // If one server issues no token, the others show whether that is its own fault.
        let servers = ready.iter().cycle().skip(self.turn % ready.len().max(1)).take(issuers);
        let started_at = Instant::now();
        for server in servers.take_while(|_| started_at.elapsed() < TIME_FOR_OTHER_ISSUERS) {
            match self.request_token(server).await {
                Ok(token) => {
                    self.held.retain(|held| held.account_uid == token.account_uid);
                    issued = Some(token);
                    break;
                }
                Err(JobOutcome::NotSetUp) => {
                    *self = TokenTest::new(self.lifetime);
                    return None;
                }
                Err(outcome) => not_issued.push((server.0.clone(), outcome)),
            }
        }
        let mut outcomes = match issued.as_ref().or(self.held.back()) {
            Some(newest) => {
                let oldest = self.held.front().unwrap_or(newest);
                on_each(ready, |_, client| present(client, oldest.clone(), newest.clone())).await
            }
            None => Default::default(),
        };
        outcomes.extend(not_issued);
        self.needs_new_token = outcomes.values().any(|outcome| matches!(outcome, JobOutcome::Missed(_)));
        if let Some(token) = issued.filter(|_| !self.needs_new_token && (is_due || self.held.is_empty())) {
            self.held.push_back(token);
            self.turn += 1;
        }
        let to_result = |(node, outcome)| JobResult::new(Job::AcceptTokens, Some(&node), outcome);
        Some(outcomes.into_iter().map(to_result).collect())
    }

    async fn request_token(&mut self, (node, client): &Server) -> Result<Token, JobOutcome> {
        let mut api = TestApi::new(client);
        // Unless the operator has added the test's objects, defib sends nothing but reads.
        match self.admissions.load(&mut api).await {
            Err(error) if error.is_missing_or_forbidden() => return Err(JobOutcome::NotSetUp),
            Err(error) if !self.admissions.has(Write::Token) => {
                return Err(JobOutcome::NotTested(format!("reading the test ConfigMap failed ({error})")));
            }
            _ => {}
        }
        match issue_token(&mut api, node, self.lifetime).await {
            Ok(token) => {
                self.admissions.record(Write::Token, &mut api).await;
                Ok(token)
            }
            Err(error) if error.is_object_missing() => Err(JobOutcome::NotSetUp),
            Err(error) => Err(self.admissions.judge(Write::Token, error)),
        }
    }
}

async fn issue_token(api: &mut TestApi<'_>, node: &NodeName, lifetime: Duration) -> Result<Token, RequestError> {
    let path = format!("/api/v1/namespaces/{JOB_OBJECT_NAME}/serviceaccounts/{JOB_OBJECT_NAME}/token");
    let body = json!({ "spec": { "expirationSeconds": lifetime.as_secs() } }).to_string().into_bytes();
    let response: Value = api.send(ApiRequest { method: Method::POST, body, ..ApiRequest::get(&path) }).await?;
    let token = response["status"]["token"].as_str().and_then(|token| Token::parse(token, node));
    let malformed = ProbeFailure::MalformedResponse("expected a JSON Web Token".to_owned());
    token.ok_or(RequestError::NoResponse(malformed.into()))
}

async fn present(client: Arc<ApiServerClient>, oldest: Token, newest: Token) -> JobOutcome {
    let started_at = Instant::now();
    let deadline = StallExcludingInstant::now() + REQUEST_TIMEOUT;
    let tokens = [&newest, &oldest];
    let distinct = &tokens[usize::from(oldest.header == newest.header)..];
    let mut reader = ObjectReader::new(&client, deadline).without_credential();
    for token in distinct {
        let headers = vec![(AUTHORIZATION, token.header.clone())];
        match reader.send(ApiRequest { headers, ..ApiRequest::get("/api") }).await {
            // Only a known user can be forbidden something, or be throttled.
            Ok(response) if matches!(response.status, 200 | 403 | 429) => {}
            Ok(response) if response.status == 401 => return missed(token.describe_rejection(&newest)),
            Ok(response) => return RequestError::from_response(&response).into_outcome("a request with a token"),
            Err(error @ ProbeError::ServerFailed(ProbeFailure::Timeout(TimeoutStage::Response))) => {
                return RequestError::from(error).into_outcome("a request with a token");
            }
            // That is the failure of another job.
            Err(error) => return JobOutcome::NotTested(format!("a request with a token failed ({error})")),
        }
    }
    JobOutcome::Done(started_at.elapsed())
}

impl Token {
    fn parse(token: &str, issued_by: &NodeName) -> Option<Token> {
        let decode = |part: &str| serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        let mut parts = token.split('.').map(decode);
        let header = parts.next()??;
        let claims = parts.next()??;
        let mut authorization = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
        authorization.set_sensitive(true);
        let seconds = u32::try_from(claims["exp"].as_u64()?.checked_sub(claims["iat"].as_u64()?)?).ok()?;
        Some(Token {
            header: authorization,
            issued_at: (Instant::now(), SystemTime::now()),
            issued_by: issued_by.clone(),
            lifetime: Duration::from_secs(seconds.into()),
            account_uid: claims["kubernetes.io"]["serviceaccount"]["uid"].clone(),
            issuer: claims["iss"].clone(),
            audiences: claims["aud"].clone(),
            key_id: header["kid"].clone(),
        })
    }

    /// The monotonic clock stops while defib's host is suspended.
    fn age(&self) -> Duration {
        self.issued_at.0.elapsed().max(self.issued_at.1.elapsed().unwrap_or_default())
    }

    fn describe_rejection(&self, newest: &Token) -> String {
        let age = HumanDuration(Duration::from_secs(self.age().as_secs()));
        let changed = |flag: &str, before: &Value| {
            format!(". Since then, {flag} has changed from {}", sanitize_server_text(&before.to_string()))
        };
        let change = if self.header == newest.header {
            return format!("the newest token, which {} issued, is rejected with status 401", self.issued_by);
        } else if self.issuer != newest.issuer {
            changed("--service-account-issuer", &self.issuer)
        } else if self.audiences != newest.audiences {
            changed("--api-audiences", &self.audiences)
        } else if self.key_id != newest.key_id {
            ". Since then, the signing key has changed".to_owned()
        } else {
            String::new()
        };
        format!("a token issued {age} ago is rejected with status 401, while new ones work{change}")
    }
}
