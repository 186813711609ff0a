//! `defib check`: one look, without the daemon. One look cannot show since when or how often something is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::diagnosis;
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::{ClusterId, Observation, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::record::JournalBatch;
use defib_engine::route::ApiRoute;
use defib_engine::saved::SavedState;
use defib_engine::status::ClusterStatus;
use defib_engine::time::HumanDuration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::call::Caller;
use super::credentials::rights;
use super::{Exit, Output, again, error_line, is_model, known, out_json, real, runtime, show, status};
use crate::api::{self, CheckReport, ClusterStateJson, HealthLevel, WatchedCluster};
use crate::awake_time;
use crate::clients::FleetClients;
use crate::clock::Clock;
use crate::compose;
use crate::config::Config;
use crate::driver::{Driver, Ports};
use crate::observe::ClusterObserver;
use crate::report::status_screen;

/// The timeout for the daemon's answer.
const DAEMON_WITHIN: Duration = Duration::from_secs(2);
/// How long `--wait` waits by default: longer than a kubelet's longest back-off and a reboot together.
const WAITS: Duration = Duration::from_secs(600);
/// The shortest and the longest pause between two looks of `--wait`. In between it is a quarter of the time waited.
const PAUSES: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(15));

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib check\n  \
    defib check --wait healthy --timeout 5m && echo 'go on with the next node'\n  \
    defib check --cluster prod --output json | jq '.[0].root'\n\n\
    Exit codes: 0 healthy or at risk, 1 outage, 2 misuse, 4 unknown, 5 degraded, or at risk with --strict. \
    With --wait: 0 as soon as it is so, else the code of the last look")]
pub(super) struct Typed {
    /// Only this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
    /// End with 5 also where a cluster is at risk
    #[arg(long)]
    strict: bool,
    /// Look again, every 3 to 15 seconds, until every cluster is in this state
    #[arg(long, value_name = "STATE", value_enum)]
    wait: Option<Wanted>,
    /// How long --wait goes on, such as 90s or 1h (default: 10m)
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = super::duration)]
    timeout: Option<Duration>,
}

/// What `--wait` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Wanted {
    /// Every node does its part. With --strict, no risk is open either
    Healthy,
    /// People can use the cluster, even if it is degraded
    Usable,
}

impl Typed {
    pub(super) fn of(cluster: Option<String>, output: Output, strict: bool) -> Typed {
        Typed { cluster, output, strict, wait: None, timeout: None }
    }

    /// The exit code for one cluster.
    fn exit(&self, report: &CheckReport) -> Exit {
        match report.state.headline.state {
            HealthLevel::Risk | HealthLevel::Degraded if self.wait == Some(Wanted::Usable) => Exit::Well,
            level => Exit::at(level, self.strict),
        }
    }
}

pub(super) fn main(typed: &Typed, mut config: Config, playbooks: Vec<Playbook>) -> Exit {
    let watched = crate::journal::writer_pid(&config.journal_dir).is_some();
    // The steps in a rehearsal name this command, too.
    if watched && typed.output == Output::Text && typed.wait.is_none() && is_model(&config) {
        error_line("defib: a model has no addresses to look at, so this is what `defib status` shows");
        return status::main(&status::Typed::default(), &config);
    }
    if let Err(exit) = real(&config) {
        return exit;
    }
    let beside = match only(typed.cluster.as_deref(), &mut config) {
        Ok(beside) => beside,
        Err(exit) => return exit,
    };
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    if !watched {
        taken(&config).for_each(|text| error_line(&format!("defib: {text}")));
    }
    let reports = runtime.block_on(wait(typed, &config, beside, playbooks));
    let worst = reports.iter().map(|report| typed.exit(report)).max().unwrap_or(Exit::Well);
    if typed.output == Output::Json {
        return worst.max(out_json(&reports));
    }
    let defib = again(&config);
    for (number, report) in reports.iter().enumerate() {
        (number > 0).then(|| show(""));
        status_screen::render_check(report, &defib, watched).iter().for_each(|line| show(line));
    }
    worst
}

/// Looks until the clusters are as `--wait` says, or its time is over. Returns the last look.
async fn wait(typed: &Typed, config: &Config, beside: bool, playbooks: Vec<Playbook>) -> Vec<CheckReport> {
    let (mut looker, began) = (Looker::new(config, beside, playbooks), Instant::now());
    let (limit, mut told) = (typed.timeout.unwrap_or(WAITS), None);
    loop {
        let reports = looker.look().await;
        let worst = reports.iter().filter(|one| typed.exit(one) != Exit::Well).max_by_key(|one| typed.exit(one));
        let Some(ClusterStateJson { cluster, headline, root, .. }) =
            worst.filter(|_| typed.wait.is_some()).map(|one| &one.state)
        else {
            return reports;
        };
        let left = limit.saturating_sub(began.elapsed());
        if left.is_zero() {
            error_line(&format!("defib: timeout: {cluster} is still not as you asked after {}", HumanDuration(limit)));
            return reports;
        }
        let now = Some((cluster.clone(), headline.state, root.clone()));
        if now != told {
            let (left, state) = (HumanDuration(Duration::from_secs(left.as_secs() + 1)), headline.state.title());
            error_line(&format!("defib: waiting up to {left}. {cluster}: {state}: {}", headline.sentence));
        }
        told = now;
        sleep((began.elapsed() / 4).clamp(PAUSES.0, PAUSES.1).min(left)).await;
    }
}

/// By cluster, the safety nets that the daemon reports as broken: only the daemon has them. A look does not need the
/// daemon, and waits for it only briefly.
async fn broken(config: &Config) -> BTreeMap<ClusterId, String> {
    if crate::journal::writer_pid(&config.journal_dir).is_none() {
        return BTreeMap::new();
    }
    let answer = timeout(DAEMON_WITHIN, Caller::new(&config.journal_dir).get::<Vec<ClusterStateJson>>("status")).await;
    let broken = |state: ClusterStateJson| {
        let finding = state.findings.into_iter().find(|one| one.key.finding == diagnosis::SAFETY_NET_BROKEN)?;
        Some((state.cluster, finding.text))
    };
    answer.ok().and_then(Result::ok).unwrap_or_default().into_iter().filter_map(broken).collect()
}

/// The addresses on which a daemon could not listen. Only for a time when none runs: a daemon has them itself.
fn taken(config: &Config) -> impl Iterator<Item = String> {
    let lifelines = config
        .clusters
        .iter()
        .filter_map(|one| Some((format!("lifeline of {}", one.name), one.api_fallback.as_ref()?.listen?)));
    let metrics = config.metrics_listen.iter().map(|listen| ("metrics-listen".to_owned(), listen.address));
    lifelines.chain(metrics).filter_map(|(whose, address)| {
        // The daemon may be another user, with other rights.
        let error =
            std::net::TcpListener::bind(address).err().filter(|error| error.kind() != ErrorKind::PermissionDenied)?;
        Some(format!("warning: {whose}: defib could not listen on {address}: {error}"))
    })
}

/// Keeps only the named cluster, if one is named. Returns whether the file has several clusters.
pub(super) fn only(named: Option<&str>, config: &mut Config) -> Result<bool, Exit> {
    let beside = config.clusters.len() > 1;
    if let Some(name) = named {
        known(name, config)?;
        config.clusters.retain(|cluster| cluster.name == *name);
    }
    Ok(beside)
}

/// The greatest number of probes at the same time. With more, they would delay each other.
const AT_ONCE: usize = 256;

/// Sends every probe once, up to [`AT_ONCE`] at a time, and judges the answers. `beside`: there are several clusters.
pub(super) async fn look(config: &Config, beside: bool, playbooks: Vec<Playbook>) -> Vec<CheckReport> {
    Looker::new(config, beside, playbooks).look().await
}

/// What stays from one look to the next. The clients keep their connections, and know which calls still hang on a
/// machine, so that none is made beside them.
struct Looker<'a> {
    config: &'a Config,
    beside: bool,
    clock: Clock,
    settings: FleetSettings,
    clients: Arc<FleetClients>,
    observer: Arc<ClusterObserver>,
    /// Warnings are printed at the first look only.
    warned: bool,
    _pulse: JoinSet<std::convert::Infallible>,
}

impl Looker<'_> {
    fn new(config: &Config, beside: bool, playbooks: Vec<Playbook>) -> Looker<'_> {
        let clock = Clock::start();
        let settings = FleetSettings { one_shot: true, ..compose::settings(config, playbooks) };
        let clients = Arc::new(FleetClients::new(&config.clusters));
        let observer = Arc::new(ClusterObserver::with_clients(Arc::clone(&clients), &config.network_checks, clock));
        let mut pulse = JoinSet::new();
        pulse.spawn(awake_time::run_heartbeat());
        Looker { config, beside, clock, settings, clients, observer, warned: false, _pulse: pulse }
    }

    async fn look(&mut self) -> Vec<CheckReport> {
        let warns = !std::mem::replace(&mut self.warned, true);
        let Looker { config, beside, clock, settings, clients, observer, .. } = &*self;
        let (mut probes, mut seen) = (JoinSet::new(), Vec::<Observation>::new());
        for (target, _, kind) in observer.probe_requests() {
            if probes.len() == AT_ONCE {
                seen.extend(probes.join_next().await.and_then(Result::ok));
            }
            let observer = Arc::clone(observer);
            probes.spawn(async move { observer.probe(&target, kind).await });
        }
        let (answers, mut broken) = tokio::join!(probes.join_all(), broken(config));
        seen.extend(answers);
        // A full screen leaves the risks out.
        let nets = BTreeSet::from_iter(broken.values().filter(|_| warns));
        nets.iter().for_each(|text| error_line(&format!("defib: warning: {text}")));
        for one in &mut seen {
            if let (ProbeTarget::Local(cluster), ProbeOutcome::Healthy(ProbeData::SafetyNets(nets))) =
                (&one.target, &mut one.outcome)
            {
                nets.problems.extend(broken.remove(cluster));
            }
        }
        seen.sort_by(|a, b| (&a.target, a.kind).cmp(&(&b.target, b.kind)));
        if warns {
            rights::lacking(clients, &seen).await.iter().for_each(|text| error_line(&format!("defib: {text}")));
        }

        let named = crate::daemon::as_the_daemon_sees(config, &seen);
        let mut driver = Driver::new(settings, &SavedState::default(), clock.now(), Watching);
        let now = clock.now();
        driver.turn(named.into_iter().map(EngineEvent::Observed), now);
        let report = |cluster: &crate::config::ClusterConfig| {
            let mine: Vec<_> =
                seen.iter().filter(|one| one.target.cluster().is_none_or(|id| *id == cluster.name)).collect();
            let status = driver.status(&cluster.name)?;
            let missing = api::missing_credentials(|needs| cluster.satisfies(needs));
            let armed = settings.clusters.get(&cluster.name)?.allowed_playbooks.iter().cloned().collect();
            let watched = WatchedCluster { allowed_playbooks: armed, ..compose::watched(cluster, *beside) };
            Some(api::build_check_report(watched.text_context(config.mode), status, &mine, missing))
        };
        config.clusters.iter().filter_map(report).collect()
    }
}

/// Ports for a single look: there is no journal, and nothing is ever started.
struct Watching;

impl Ports for Watching {
    fn write(&mut self, _: JournalBatch) {}
    fn ask(&mut self, _: ProbeTarget, _: ProbeKind) {}
    fn start(&mut self, _: StepPermit) {}
    fn route(&mut self, _: &ClusterId, _: ApiRoute) {}
    fn publish(&mut self, _: &ClusterId, _: &ClusterStatus) {}
}
