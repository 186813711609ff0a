//! One API server, asked directly: is it ready, and if not, is its process healthy?
//!
//! While the server is ready, defib asks only `/readyz`, with one request over the held connection: a ready server is
//! alive. If the server is not ready, or does not answer for a moment, defib also asks `/livez`, without the etcd
//! check, so that the answer is about the process alone.
//!
//! The checks behind `/readyz` wait up to 2 s each for etcd, one after the other. If `/readyz` does not answer in time
//! and `/livez` does, the server is alive and not ready. defib repeats `/livez` during that wait, because the server
//! may stop answering then.
//!
//! The requests beside an unanswered `/readyz` use a second connection. defib makes it at that moment and keeps it
//! during the wait. So no request queues behind the late answer, and an unhealthy server gets one extra handshake a
//! round. A failure of that connection shows what failed: the machine, the process, or its answer.

use defib_base::awake_time::{AwakeInstant, sleep, sleep_until};
use defib_engine::observation::{ApiserverStatus, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage};

use crate::client::kubernetes::{Answer, Connection, Kubernetes, Shown};
use crate::client::{Trouble, detail};
use crate::observe::patience::Deadlines;

const LIVE: &str = "/livez?exclude=etcd";
/// The plain form is enough: a failure names its checks anyway.
const READY: &str = "/readyz";

/// At most this many failing checks are named. Kubernetes has some forty, and further names add nothing.
const NAMES_MAX: usize = 16;

/// Stands in place of the names if `/readyz` did not answer in time.
const NO_ANSWER: &str = "no answer in time";

/// `/readyz` gets this fraction of the time for a first answer, before defib also asks `/livez`.
const ALONE: u32 = 3;

/// Probes one API server. For `/readyz` and `/livez` 200 and 500 are answers; every other status is a failure.
pub async fn poll(client: &Kubernetes, kind: ProbeKind, deadlines: Deadlines) -> ProbeOutcome {
    let answer = match kind {
        ProbeKind::ApiserverVersion => version(client, deadlines).await.map(ProbeData::ApiserverVersion),
        _ => ask(client, deadlines).await.map(ProbeData::Apiserver),
    };
    answer.map_or_else(ProbeOutcome::from, ProbeOutcome::Healthy)
}

async fn version(client: &Kubernetes, deadlines: Deadlines) -> Result<String, Trouble> {
    let answer = client.get("/version", AwakeInstant::now() + deadlines.whole).await?;
    if answer.status == 200 { version_in(&answer.body) } else { Err(answer.into_failure().into()) }
}

fn version_in(body: &str) -> Result<String, Trouble> {
    let told: Option<serde_json::Value> = serde_json::from_str(body).ok();
    let version = told.as_ref().and_then(|told| told["gitVersion"].as_str());
    version.map(detail).ok_or_else(|| ProbeFailure::Malformed("it names no version".to_owned()).into())
}

async fn ask(client: &Kubernetes, deadlines: Deadlines) -> Result<ApiserverStatus, Trouble> {
    let began = AwakeInstant::now();
    let (sign_by, until) = (began + deadlines.sign, began + deadlines.whole);
    let ready = client.get(READY, until);
    tokio::pin!(ready);
    let mut other = None;
    let beside = async {
        sleep_until(began + deadlines.sign / ALONE).await;
        sign(client, &mut other, sign_by).await
    };
    let beside = tokio::select! {
        biased;
        answer = &mut ready => {
            let mut facts = readiness(answer?, began)?;
            if !facts.ready {
                facts.live = match client.get(LIVE, (AwakeInstant::now() + deadlines.sign).min(until)).await {
                    Ok(answer) => live(answer)?.live,
                    // The server answered a moment ago, so it is not dead. But nothing shows that it is healthy.
                    Err(Trouble::Failed(ProbeFailure::Timeout(_))) => false,
                    Err(trouble) => return Err(trouble),
                };
            }
            return Ok(facts);
        }
        live = beside => match live {
            Ok(facts) => facts,
            Err(failed @ Trouble::Failed(_)) => return Err(failed),
            // A problem with the second connection on our own side says nothing about the first. Then only the first
            // counts.
            Err(Trouble::Unknown(_)) => return readiness(ready.await?, began),
        },
    };
    // The server may stop answering while defib still waits for `/readyz`. So defib keeps asking `/livez`.
    let silence = async {
        loop {
            sleep(deadlines.sign).await;
            let by = AwakeInstant::now() + deadlines.sign;
            if by >= until {
                return std::future::pending().await;
            }
            match sign(client, &mut other, by).await {
                // The server answered, even if only with an error status.
                Ok(_) | Err(Trouble::Unknown(_) | Trouble::Failed(ProbeFailure::Status { .. })) => {}
                Err(Trouble::Failed(failed)) => return failed,
            }
        }
    };
    let answer = tokio::select! {
        biased;
        answer = &mut ready => answer,
        failed = silence => return Err(failed.into()),
    };
    match answer {
        Ok(answer) => {
            let facts = readiness(answer, began)?;
            Ok(ApiserverStatus { live: facts.ready || beside.live, ..facts })
        }
        Err(Trouble::Failed(ProbeFailure::Timeout(TimeoutStage::Response))) => {
            Ok(ApiserverStatus { failing_checks: vec![NO_ANSWER.to_owned()], latency: began.elapsed(), ..beside })
        }
        Err(trouble) => Err(trouble),
    }
}

/// Asks `/livez` over a second connection.
async fn sign(
    client: &Kubernetes,
    other: &mut Option<Connection>,
    by: AwakeInstant,
) -> Result<ApiserverStatus, Trouble> {
    live(client.get_over(other, LIVE, by).await?)
}

/// The facts from `/readyz`. Of liveness it only shows that a ready server is alive.
fn readiness(answer: Answer, asked: AwakeInstant) -> Result<ApiserverStatus, Trouble> {
    let took = asked.elapsed();
    let (ready, answer) = verdict(answer)?;
    let Shown { sha256: certificate_sha256, not_after: certificate_not_after } = answer.certificate;
    let failing = if ready { Vec::new() } else { failing(&answer.body) };
    Ok(ApiserverStatus {
        ready,
        live: ready,
        failing_checks: failing,
        latency: took,
        certificate_sha256,
        certificate_not_after,
    })
}

/// The facts from `/livez`. It shows nothing of readiness.
fn live(answer: Answer) -> Result<ApiserverStatus, Trouble> {
    let (live, answer) = verdict(answer)?;
    let Shown { sha256: certificate_sha256, not_after: certificate_not_after } = answer.certificate;
    Ok(ApiserverStatus { live, certificate_sha256, certificate_not_after, ..ApiserverStatus::default() })
}

fn verdict(answer: Answer) -> Result<(bool, Answer), Trouble> {
    match answer.status {
        200 => Ok((true, answer)),
        500 => Ok((false, answer)),
        _ => Err(answer.into_failure().into()),
    }
}

/// The names in lines such as `[-]etcd failed: reason withheld`, in their order.
fn failing(body: &str) -> Vec<String> {
    body.lines()
        .filter_map(|line| line.trim().strip_prefix("[-]")?.split_whitespace().next())
        .take(NAMES_MAX)
        .map(detail)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_failing_checks() {
        let body = "[+]ping ok\n[+]log ok\n[-]etcd failed: reason withheld\n[-]etcd-readiness failed: reason withheld\n\
                    [+]poststarthook/start-apiextensions-informers ok\n[+]informer-sync excluded: ok\nreadyz check failed\n";
        assert_eq!(failing(body), ["etcd", "etcd-readiness"]);
        assert!(failing("ok").is_empty());
        assert!(failing("").is_empty());
    }

    /// Failures as API servers of these versions reported them. Their lists of passed checks differ most.
    #[test]
    fn names_the_failing_checks_of_several_generations() {
        let body = |passed: &[&str], failed: &[&str], last: &str| {
            let passed = passed.iter().map(|check| format!("[+]{check} ok\n"));
            let failed = failed.iter().map(|check| format!("[-]{check} failed: reason withheld\n"));
            passed.chain(failed).collect::<String>() + last
        };
        let old = ["poststarthook/rbac/bootstrap-roles", "poststarthook/ca-registration"];
        let hooks = ["ping", "log", "etcd", "poststarthook/generic-apiserver-start-informers"];
        assert_eq!(failing(&body(&hooks, &old, "healthz check failed\n")), old, "1.17");
        let etcd = ["etcd"];
        let hooks =
            ["ping", "log", "poststarthook/start-kube-apiserver-admission-initializer", "autoregister-completion"];
        assert_eq!(failing(&body(&hooks, &etcd, "readyz check failed\n")), etcd, "1.18");
        let started =
            ["informer-sync", "poststarthook/start-apiextensions-controllers", "poststarthook/crd-informer-synced"];
        let hooks = ["ping", "log", "etcd", "etcd-readiness", "poststarthook/priority-and-fairness-filter"];
        assert_eq!(failing(&body(&hooks, &started, "readyz check failed\n")), started, "1.31");
        let leaving = ["shutdown"];
        assert_eq!(failing(&body(&["ping", "log", "etcd"], &leaving, "readyz check failed\n")), leaving);
    }

    #[test]
    fn bounds_what_a_hostile_server_names() {
        let many = "[-]x failed\n".repeat(1_000);
        assert_eq!(failing(&many).len(), NAMES_MAX);
        let long = format!("[-]{}\u{1b}[2J failed", "y".repeat(10_000));
        let names = failing(&long);
        assert!(names[0].chars().count() <= 160 && !names[0].contains('\u{1b}'));
        assert!(failing("[-]\n[-]   \n[ -]a failed").is_empty());
    }

    /// An answer of an API server, with some fields left out.
    #[test]
    fn the_version_is_read_and_what_names_none_is_garbage() {
        let body = "{\n  \"major\": \"1\",\n  \"gitVersion\": \"v1.34.4\",\n  \"platform\": \"linux/amd64\"\n}";
        assert_eq!(version_in(body), Ok("v1.34.4".to_owned()));
        for body in ["", "ok", "[]", "{\"gitVersion\": 1}", "{\"major\": \"1\"}"] {
            assert!(matches!(version_in(body), Err(Trouble::Failed(ProbeFailure::Malformed(_)))), "{body}");
        }
    }

    #[test]
    fn only_200_and_500_are_verdicts() {
        let answer = |status| Answer { status, body: "b".to_owned(), certificate: Shown::default(), retry_after: None };
        assert_eq!(verdict(answer(200)), Ok((true, answer(200))));
        assert_eq!(verdict(answer(500)), Ok((false, answer(500))));
        let failure = ProbeFailure::Status { code: 429, detail: "b".to_owned() };
        assert_eq!(verdict(answer(429)), Err(Trouble::Failed(failure)));
    }
}
