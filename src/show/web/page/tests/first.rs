//! What comes first on a page: the cause and the steps, the outlook of a quiet day, the recommended action.

use defib_engine::action::ActionClass;
use defib_engine::command::{RecoveryPlan, RecoveryPreview};
use defib_engine::status::NodeMetrics;

use super::super::super::archive::DAY_MS;
use super::*;
use crate::api::{Brief, Postmortem, Statement};

const AGE: Age = Age { as_of_ms: NOW_MS, late: Duration::ZERO, tick: MonotonicTime(0), model: false };

fn with_headline(change: impl FnOnce(&mut Headline)) -> String {
    scene((&watched(), Some(&outage())), &[], Duration::ZERO, |scene| {
        let mut state = scene.state.clone();
        change(&mut state.headline);
        cluster(&Scene { state: &state, ..scene })
    })
}

fn report(text: &str) -> Postmortem {
    let said = vec![Statement { text: text.to_owned(), rows: vec![7], ..Statement::default() }];
    Postmortem {
        version: 1,
        model: false,
        cluster: "prod".to_owned(),
        incident: "I-7".to_owned(),
        worst: Level::Outage,
        began_ms: NOW_MS - 3 * DAY_MS,
        ended_ms: Some(NOW_MS - 2 * DAY_MS),
        outage_ms: 372_900,
        root: Some((&key("machine-unreachable", Some("cp3"))).into()),
        summary: said.clone(),
        brief: Brief { happened: said[0].clone(), course: said.clone(), ..Brief::default() },
        impact: said.clone(),
        cause: said.clone(),
        chain: said.clone(),
        before: said.clone(),
        timeline: said.clone(),
        done: said.clone(),
        would_have_run: said.clone(),
        not_done: said.clone(),
        to_do: said,
        logged: Vec::new(),
        gaps: Vec::new(),
    }
}

#[test]
fn who_is_affected_the_cause_and_the_steps_come_before_everything_else() {
    let page = with_headline(|headline| {
        (headline.affected, headline.owner) = (Some("Pods go on.".to_owned()), Some("ann".to_owned()));
        (headline.sure, headline.changed) = (Some("likely".to_owned()), Some("a roll-out".to_owned()));
    });
    let text = read(&page);
    let order =
        ["Pods go on.", "Owner: ann", "Cause likely", "Changed a roll-out", "What you can do", "What defib does"];
    let places: Vec<_> = order.iter().chain(&["Where", "Why"]).map(|words| text.find(words).expect(words)).collect();
    assert!(places.is_sorted(), "{text}");
    assert!(page.contains(r#"href="/clusters/prod/incidents/I-7""#), "{page}");
}

#[test]
fn the_way_to_recovery_stands_above_the_steps_and_the_grid_marks_the_cause() {
    let page = with_headline(|_| {});
    assert!(page.find("Review recovery").unwrap() < page.find("class=\"steps\"").unwrap(), "{page}");
    assert!(page.contains("data-cause>machine") && page.matches("data-cause").count() == 1, "{page}");
}

#[test]
fn a_young_or_a_short_outage_is_no_sliver() {
    let row =
        |ago_s: i64, etcd| RecordRow::from_columns(1, NOW_MS - ago_s * 1_000, "prod", "layers", json!({"etcd": etcd}));
    let width = |status: &ClusterStatus, rows: &[RecordRow], window| {
        let shown = |scene: Scene<'_>| strips::section(&Scene { window, live: true, ..scene }).into_string();
        let strips = scene((&watched(), Some(status)), rows, Duration::ZERO, shown);
        let bar = strips.split_once("<rect class=\"outage\"").expect(&strips).1;
        bar.split_once("width=\"").unwrap().1.split_once('%').unwrap().0.parse::<f64>().unwrap()
    };
    for (lasts_s, least) in [(0, 1.5), (3, 9.0), (10, 30.0), (100, 30.0), (1_200, 30.0), (9_000, 99.0)] {
        let mut status = outage();
        status.findings.iter_mut().for_each(|one| one.since = UnixMs(NOW_MS - lasts_s * 1_000));
        assert!(width(&status, &[row(lasts_s, "outage"), row(10_000, "well")], Window::Auto) >= least, "{lasts_s}");
    }
    let over = [row(30, "well"), row(40, "outage"), row(10_000, "well")];
    assert!(width(&healthy(), &over, Window::Auto) >= 15.0 && width(&healthy(), &over, Window::Day) >= 1.5);
}

#[test]
fn a_report_begins_with_what_people_ask_and_folds_the_rest() {
    let said = |text: &str| Statement { text: text.to_owned(), ..Statement::default() };
    let (happened, course) = (said("Outage of 6 minutes."), vec![said("defib ran x.")]);
    let report = Postmortem {
        brief: Brief {
            happened,
            affected: Some(said("Pods go on.")),
            cause: Some(said("a disk.")),
            suspect: None,
            course,
        },
        cause: vec![said("a disk: it is full.")],
        timeline: vec![said("An event."); 40],
        ..report("A detail.")
    };
    let page = incident((&watched(), OperatingMode::Observe), (&[], AGE), &report, &[]);
    let open = read(page.split("<details").next().unwrap());
    let first = "CauseA disk: it is full.What happenedOutage of 6 minutes.Who was affectedPods go on.\
                 How it endeddefib ran x.What is left to doA detail.Timeline";
    assert!(open.contains(first) && open.matches("An event.").count() == 6, "{open}");
    assert!(page.matches("An event.").count() == 40 && !page.contains(" open=\""), "{page}");
}

#[test]
fn a_runbook_is_a_link_only_to_the_web() {
    let page = |runbook: &str| with_headline(|headline| headline.runbook = Some(runbook.to_owned()));
    assert!(page("https://wiki.example/a?b&c").contains(r#"<a href="https://wiki.example/a?b&amp;c" rel="#));
    for other in ["javascript://%0aalert(1)", "file:///etc/runbook", "the red folder", "//wiki.example"] {
        assert!(page(other).contains(&format!("Runbook: <b>{other}</b>")), "{other}");
    }
}

#[test]
fn every_section_that_a_script_gets_has_its_place_on_the_page() {
    scene((&watched(), Some(&outage())), &rows(), Duration::ZERO, |scene| {
        let page = cluster(&scene);
        for (id, _) in parts(&scene).sections {
            assert_eq!(page.matches(&format!(" id=\"{id}\"")).count(), 1, "{id}");
        }
    });
}

#[test]
fn a_quiet_day_shows_the_uptime_the_last_outage_and_the_next_certificate() {
    let until = |days: i64| NodeMetrics {
        certificate_not_after: Some(UnixMs(NOW_MS + days * DAY_MS)),
        ..NodeMetrics::default()
    };
    let figures = [("cp1".to_owned(), until(300)), ("cp2".to_owned(), until(41))].into();
    let day = DailyUptime {
        cluster: "prod".to_owned(),
        day: NOW_MS / DAY_MS - 3,
        watched_minutes: 1440.0,
        outage_minutes: 6.2,
    };
    let quiet = Quiet { days: vec![day], last_outage: Some(report("").into()) };
    let status = ClusterStatus { node_metrics: figures, ..healthy() };
    let page = scene((&watched(), Some(&status)), &[], Duration::ZERO, |scene| {
        cluster(&Scene { quiet: Some(&quiet), ..scene })
    });
    for words in [
        "Uptime at 192.0.2.100:6443",
        "6m12s of outage in the 24h that defib watched.99.56 %",
        "Last outage3d ago, for 6m12s",
        "Report of I-7",
        "Expires in 41 daysOn cp2, valid until 2027-01-06.",
        "Next riskNone known",
    ] {
        assert!(read(&page).contains(words), "{words:?} is not in {}", read(&page));
    }
    assert!(page.contains("The last 30 days. outage: 1, not watched: 29"), "{page}");
}

#[test]
fn the_list_of_clusters_has_the_cause_and_the_duration() {
    let text = read(&overview(&[tab(&watched(), OperatingMode::Observe, Some(&outage()))], &Days::new(), AGE));
    assert!(text.contains("Cause: cp3 ") && text.contains("for 2m40s"), "{text}");
}

#[test]
fn no_sentence_of_a_report_is_ever_markup() {
    let page = incident((&watched(), OperatingMode::Observe), (&[], AGE), &report("<img src=x>: `a \"><img>`."), &[]);
    assert!(!page.contains("<img") && page.matches("&lt;img src=x&gt;").count() == 11, "{page}");
    assert!(read(&page).contains("6m12s of outage") && !page.contains("does not know"), "{page}");
}

#[test]
fn the_card_on_top_is_a_repair_and_says_whether_it_can_be_undone() {
    let plan = |playbook: &str, node: &str, step: &str, class| RecoveryPlan {
        playbook: playbook.to_owned(),
        node: node.to_owned(),
        trigger: Some(key("host-starved", Some(node))),
        steps: vec![format!("collect-evidence on {node}"), format!("{step} on {node}")],
        class,
        proof: PlaybookProof::Unproven,
        check_results: CheckResults::default(),
        limits: String::new(),
        verify: String::new(),
        fingerprint: String::new(),
    };
    let top = |plans: &[RecoveryPlan]| {
        let preview = RecoveryPreview { cluster: "prod".to_owned(), plans: plans.to_vec() };
        let wanted = (Ok(&preview), Wish::default());
        let page = review((&watched(), &Settled::default()), (&[], AGE), Some(&outage()), wanted, Some(&stamp()));
        read(page.split("class=\"folds\"").next().unwrap())
    };
    let plans = [
        plan("quorum-lost", "cp1", "collect-evidence", ActionClass::Harmless),
        plan("replace", "cp1", "replace-member", ActionClass::Erasing),
        plan("prioritise", "cp2", "prioritise-vm", ActionClass::Service),
        plan("prioritise", "cp3", "prioritise-vm", ActionClass::Service),
    ];
    let text = top(&plans);
    for words in ["defib recommendsGive cp2 more CPU time", "Can it be undone?Yes.", "It could also run on cp3"] {
        assert!(text.contains(words), "{words:?} is not in {text}");
    }
    assert_eq!(text.matches("to confirm").count(), 1, "{text}");
    assert!(text.find("to confirm").unwrap() < text.find("What you can do yourself").unwrap(), "{text}");
    assert!(top(&plans[..2]).contains("defib recommends no action"));
    assert!(top(&[plan("reboot", "cp1", "reboot-node default", ActionClass::Disruptive)]).contains("undone?No."));
}
