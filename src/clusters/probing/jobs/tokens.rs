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
use defib_engine::observation::{Job, JobOutcome, JobResult, ProbeFailure};
use defib_engine::time::HumanDuration;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderValue};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{REQUEST_TIMEOUT, RequestError, Server, missed, on_each, parse_object, replica_set_path};
use crate::client::kubernetes::{ApiRequest, ApiServerClient};
use crate::client::object_reads::ObjectReader;
use crate::probing::api_permissions::JOB_OBJECT_NAME;

const TOKENS_PER_LIFETIME: u32 = 10;
const RENEWAL_PERCENT: u32 = 80;

#[derive(Debug)]
pub(super) struct TokenTest {
    lifetime: Duration,
    /// The oldest first.
    held: VecDeque<Token>,
    /// Set after a miss: a token from after it shows what has changed, and whether the account still exists.
    needs_new_token: bool,
    /// Selects the API server that issues the next token.
    turn: usize,
}

#[derive(Clone, Debug)]
struct Token {
    /// Marked as sensitive, so that it is never printed.
    header: HeaderValue,
    issued_at: (Instant, SystemTime),
    /// The server may grant less than defib requests.
    lifetime: Duration,
    account_uid: Value,
    issuer: Value,
    audiences: Value,
    key_id: Value,
}

impl TokenTest {
    pub(super) fn new(lifetime: Duration) -> TokenTest {
        TokenTest { lifetime, held: VecDeque::new(), needs_new_token: false, turn: 0 }
    }

    /// Returns `None` if defib cannot get a token for its test account.
    pub(super) async fn run(&mut self, ready: &[Server]) -> Option<Vec<JobResult>> {
        self.held.retain(|token| token.age() < token.lifetime * RENEWAL_PERCENT / 100);
        let is_due = self.held.back().is_none_or(|last| last.age() >= last.lifetime / TOKENS_PER_LIFETIME);
        let mut newest = self.held.back().cloned();
        let mut not_issued = None;
        if is_due || self.needs_new_token {
            let (node, client) = ready.get(self.turn % ready.len())?;
            match request_token(client, self.lifetime).await {
                Ok(token) => {
                    self.turn += 1;
                    self.held.retain(|held| held.account_uid == token.account_uid);
                    self.held.extend((is_due || self.held.is_empty()).then(|| token.clone()));
                    newest = Some(token);
                }
                Err(error) if error.is_missing_or_forbidden() => {
                    self.held.clear();
                    return None;
                }
                Err(error) => not_issued = Some((node.clone(), error.into_outcome("the request for a new token"))),
            }
        }
        let mut outcomes = match self.held.front().zip(newest) {
            Some((oldest, newest)) => on_each(ready, |_, client| present(client, oldest.clone(), newest.clone())).await,
            None => Default::default(),
        };
        outcomes.extend(not_issued);
        self.needs_new_token = outcomes.values().any(|outcome| matches!(outcome, JobOutcome::Missed(_)));
        Some(
            outcomes
                .into_iter()
                .map(|(node, outcome)| JobResult::new(Job::AcceptTokens, Some(&node), outcome))
                .collect(),
        )
    }
}

async fn request_token(client: &ApiServerClient, lifetime: Duration) -> Result<Token, RequestError> {
    #[derive(Deserialize)]
    struct TokenRequest {
        status: Status,
    }
    #[derive(Deserialize)]
    struct Status {
        token: String,
    }
    let path = format!("/api/v1/namespaces/{JOB_OBJECT_NAME}/serviceaccounts/{JOB_OBJECT_NAME}/token");
    let body = json!({ "spec": { "expirationSeconds": lifetime.as_secs() } }).to_string().into_bytes();
    let issued_at = (Instant::now(), SystemTime::now());
    let mut reader = ObjectReader::new(client, StallExcludingInstant::now() + REQUEST_TIMEOUT);
    // Unless the operator has added the test's objects, defib sends nothing but reads.
    parse_object::<IgnoredAny>(&reader.send(ApiRequest::get(&replica_set_path())).await?)?;
    let response = reader.send(ApiRequest { method: Method::POST, body, ..ApiRequest::get(&path) }).await?;
    let token = parse_object::<TokenRequest>(&response)?.status.token;
    let malformed = || ProbeError::from(ProbeFailure::MalformedResponse("expected a JSON Web Token".to_owned()));
    Ok(Token::parse(&token, issued_at).ok_or_else(malformed)?)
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
            // The account has no rights of its own, and only a known user can be forbidden something.
            Ok(response) if matches!(response.status, 200 | 403) => {}
            Ok(response) if response.status == 401 => return missed(token.describe_rejection(&newest)),
            Ok(response) => return RequestError::from_response(&response).into_outcome("a request with a token"),
            // That is the failure of another job.
            Err(error) => return JobOutcome::NotTested(format!("a request with a token failed ({error})")),
        }
    }
    JobOutcome::Done(started_at.elapsed())
}

impl Token {
    fn parse(token: &str, issued_at: (Instant, SystemTime)) -> Option<Token> {
        let decode = |part: &str| serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        let mut parts = token.split('.').map(decode);
        let header = parts.next()??;
        let claims = parts.next()??;
        let mut authorization = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
        authorization.set_sensitive(true);
        let seconds = u32::try_from(claims["exp"].as_u64()?.checked_sub(claims["iat"].as_u64()?)?).ok()?;
        Some(Token {
            header: authorization,
            issued_at,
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
            return "a newly issued token is rejected with status 401".to_owned();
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
