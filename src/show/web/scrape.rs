//! `metrics-listen`: a second listener, for a Prometheus on another host. It serves only programs, and has no pages.
//!
//! With a certificate it speaks TLS. With a token it answers only requests that carry the token. Its address may appear
//! after defib has started. If a file cannot be used, connections are closed and defib runs on; the log reports the
//! reason once.

use std::sync::{Arc, Mutex, PoisonError};

use defib_base::listener::bind_with_retry;
use defib_base::sanitize::format_error_chain;
use defib_base::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use defib_clusters::metrics_auth::{self, MetricsAuth};
use defib_config::MetricsListenerConfig;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Request, StatusCode};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::programs::Programs;
use super::stall::Stall;
use super::workers::Workers;
use super::{Answer, HEADER_WITHIN, guard, speak, take, text};

/// The state of this listener.
struct Scrape {
    listen: MetricsListenerConfig,
    programs: Arc<Programs>,
    /// Its files are read on these threads.
    workers: Workers,
    /// The last problem with the files that was logged.
    said: Mutex<Option<String>>,
}

/// Serves until it is dropped.
pub async fn serve_metrics(listen: MetricsListenerConfig, programs: Arc<Programs>) {
    let address = listen.address;
    let net = SubsystemHealthReporter::new(SubsystemKind::MetricsListen, &address.to_string());
    let failed = |error| {
        net.report(Some(format!("it cannot listen: {error}")));
        tracing::error!(
            %error,
            "metrics-listen: cannot listen on {address}; it is tried again. Does this host have the address, and is the port free?"
        );
    };
    let listener = bind_with_retry(address, failed).await;
    drop(net);
    let scrape = Arc::new(Scrape { listen, programs, workers: Workers::default(), said: Mutex::default() });
    take(&listener, |stream| Arc::clone(&scrape).connection(stream)).await;
}

impl Scrape {
    async fn connection(self: Arc<Scrape>, stream: TcpStream) {
        let Some(MetricsAuth { tls, token }) = self.keys().await else { return };
        let answer =
            move |request: Request<Incoming>| std::future::ready(answer(&self.programs, token.as_deref(), &request));
        let stream = Stall::new(stream);
        let Some(tls) = tls else { return speak(stream, answer).await };
        match timeout(HEADER_WITHIN, TlsAcceptor::from(tls).accept(stream)).await {
            Ok(Ok(stream)) => speak(stream, answer).await,
            Ok(Err(error)) => tracing::debug!(%error, "a scrape ended before its first word"),
            Err(_) => {}
        }
    }

    /// The current content of the files; none if a file cannot be used, which is logged.
    async fn keys(&self) -> Option<MetricsAuth> {
        let listen = self.listen.clone();
        let read = timeout(HEADER_WITHIN, self.workers.run(move || metrics_auth::load_metrics_auth(&listen))).await;
        let wrong = match read {
            Ok(Some(Ok(keys))) => {
                *self.said.lock().unwrap_or_else(PoisonError::into_inner) = None;
                return Some(keys);
            }
            Ok(Some(Err(error))) => format_error_chain(&error),
            _ => format!("its files were not read within {} s", HEADER_WITHIN.as_secs()),
        };
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if said.as_ref() != Some(&wrong) {
            tracing::error!("metrics-listen serves nobody: {wrong}");
            *said = Some(wrong);
        }
        None
    }
}

fn answer(programs: &Programs, token: Option<&str>, request: &Request<Incoming>) -> Answer {
    if token.is_some_and(|token| !shows(request.headers(), token)) {
        let said = "the token is missing or wrong: send `Authorization: Bearer TOKEN`\n";
        let mut answer = text(StatusCode::UNAUTHORIZED, "text/plain", said);
        answer.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        return answer;
    }
    let elsewhere = || text(StatusCode::NOT_FOUND, "text/plain", "only /metrics, /healthz and /readyz are here\n");
    programs.answer(request.method(), request.uri().path()).unwrap_or_else(elsewhere)
}

fn shows(headers: &HeaderMap, token: &str) -> bool {
    let shown = guard::only(headers, &AUTHORIZATION).and_then(|value| value.split_once(' '));
    shown.is_some_and(|(scheme, shown)| scheme.eq_ignore_ascii_case("bearer") && guard::same(shown, token))
}
