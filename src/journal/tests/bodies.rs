//! A row is read as it was written, whichever version of the program wrote it.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::body::*;
use super::*;

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![Just(Change::Raised), Just(Change::Cleared), "re-[a-z]{0,4}".prop_map(Change::Other)]
}

fn order() -> impl Strategy<Value = Order> {
    let known = prop_oneof![Just(Order::Pause), Just(Order::Resume), Just(Order::Ack), Just(Order::Recover)];
    prop_oneof![4 => known, 1 => "un-[a-z]{0,4}".prop_map(Order::Other)]
}

fn named() -> impl Strategy<Value = Vec<Named>> {
    vec(any::<(String, String)>().prop_map(|(finding, scope)| Named { finding, scope }), 0..3)
}

fn text() -> impl Strategy<Value = Text> {
    any::<String>().prop_map(|text| Text { text })
}

fn start() -> impl Strategy<Value = Start> {
    let program = any::<(u32, String, String, Vec<String>, Option<String>, Option<String>)>();
    let may = any::<(Option<std::collections::BTreeSet<String>>, std::collections::BTreeSet<String>)>();
    let before = any::<(Option<i64>, Vec<String>, Vec<String>, Option<String>, Option<String>)>();
    let model = any::<(bool, Option<String>, Option<u64>)>();
    (program, may, before, model).prop_map(|(program, may, before, (model, story, seed))| {
        let (pid, version, mode, clusters, journal, listen) = program;
        let (armed, unproven) = may;
        let (lived_until_ms, interrupted, unended, damaged, without_journal) = before;
        Start {
            pid,
            version,
            mode,
            clusters,
            journal,
            listen,
            armed,
            unproven,
            lived_until_ms,
            interrupted,
            unended,
            damaged,
            without_journal,
            model,
            story,
            seed,
        }
    })
}

fn command() -> impl Strategy<Value = Command> {
    let about = any::<(Option<String>, Option<i64>, Option<String>, Option<String>, Option<String>)>();
    let how = any::<(Option<bool>, Option<bool>, Option<bool>, Option<String>, Option<u64>)>();
    (any::<String>(), order(), about, how).prop_map(|(by, command, about, how)| {
        let (reason, until_ms, run, playbook, node) = about;
        let (all, waive_for, pass_limits, boot, boot_ms) = how;
        Command { by, command, reason, until_ms, all, run, playbook, node, waive_for, pass_limits, boot, boot_ms }
    })
}

fn notice() -> impl Strategy<Value = Notice> {
    let event = prop_oneof![Just(Event::Test), Just(Event::Outage), Just(Event::NeedsPerson), Just(Event::Recovered)];
    let about = any::<(String, String, String, i64, i64, String)>();
    let said = any::<(Option<String>, String, String)>();
    (event, about, named(), said).prop_map(|(event, about, mut roots, (proposal, title, text))| {
        let (key, cluster, thread, since_ms, at_ms, state) = about;
        let root = roots.pop();
        Notice { key, event, cluster, thread, since_ms, at_ms, state, root, proposal, title, text, ..Notice::default() }
    })
}

fn heirs() -> impl Strategy<Value = heirs::Heirs> {
    let heir = any::<(String, String, bool, String)>();
    (any::<(u64, Vec<String>, Vec<String>)>(), heir).prop_map(|((last_run, joined, left), (from, to, sure, node))| {
        let heir = heirs::Heir { from, to, sure, nodes: [(node.clone(), vec![node])].into() };
        let renamed = [(heir.from.clone(), heir.to.clone())].into();
        heirs::Heirs { last_run, joined, left, heirs: vec![heir], renamed }
    })
}

fn state() -> impl Strategy<Value = State> {
    let words = any::<(String, String, String, String, Option<i64>)>();
    (words, named()).prop_map(|((state, sentence, layer, word, since_ms), effects)| {
        let cells = [(layer, [("cp1".to_owned(), (state.clone(), word))].into())].into();
        State { state, sentence, since_ms, effects, cells, ..State::default() }
    })
}

fn changed() -> impl Strategy<Value = Changed> {
    any::<(String, Option<String>, i64, i64, String)>().prop_map(|(sort, node, earliest_ms, latest_ms, text)| Changed {
        sort,
        node,
        earliest_ms,
        latest_ms,
        text,
    })
}

/// A strategy for each kind.
fn each() -> Vec<BoxedStrategy<Body>> {
    type Words3 = (String, String, String);
    type Words4 = (String, String, String, String);
    type Words5 = (String, String, String, String, String);
    let left = any::<(String, String)>();
    let left = (left, named()).prop_map(|((playbook, node), findings)| Left { playbook, node, findings });
    let passed = vec(any::<(String, String)>().prop_map(|(check, text)| Passed { check, text }), 0..3);
    let decision = any::<(Words3, Option<String>, Option<String>, bool)>();
    let harm = any::<(Words3, Words3, Option<usize>, Option<usize>)>();
    let incident = any::<(Words3, Option<String>, Option<String>)>();
    vec![
        start().prop_map(Body::Start).boxed(),
        text().prop_map(Body::Ending).boxed(),
        text().prop_map(Body::Stop).boxed(),
        any::<(String, String)>().prop_map(|(by, text)| Body::Journal(Acknowledged { by, text })).boxed(),
        any::<std::collections::BTreeMap<String, String>>().prop_map(Body::Layers).boxed(),
        (any::<Words3>(), (change(), any::<bool>()), any::<(Option<u64>, Option<u64>, Option<(String, String)>)>())
            .prop_map(|((finding, scope, text), (change, passes), (vm, neighbour, value))| {
                let values = value.into_iter().collect();
                Body::Finding(Finding { finding, scope, change, passes, text, vm, neighbour, values })
            })
            .boxed(),
        (incident, named())
            .prop_map(|(((incident, state, text), root, root_scope), findings)| {
                Body::Incident(Incident { incident, state, root, root_scope, findings, text })
            })
            .boxed(),
        (any::<Words5>(), (change(), any::<bool>()))
            .prop_map(|((playbook, node, check, text, lifts), (change, elsewhere))| {
                Body::Hold(Hold { playbook, node, check, change, text, lifts, elsewhere, lacks_permission: !elsewhere })
            })
            .boxed(),
        any::<Words4>()
            .prop_map(|(run, playbook, node, text)| Body::Announced(Announced { run, playbook, node, text }))
            .boxed(),
        (decision, passed)
            .prop_map(|(((run, playbook, node), incident, by, unproven), passed)| {
                Body::Decision(Decision { run, incident, playbook, node, by, unproven, passed })
            })
            .boxed(),
        any::<Words5>()
            .prop_map(|(run, step, action, outcome, text)| Body::Outcome(Acted { run, step, action, outcome, text }))
            .boxed(),
        (any::<Words3>(), option::of(left))
            .prop_map(|((run, state, text), left)| Body::Run(Run { run, state, text, left }))
            .boxed(),
        harm.prop_map(|((run, playbook, node), (lost, text, acknowledged_by), before, left)| {
            Body::Harm(Harm { run, playbook, node, lost, before, left, text, acknowledged_by })
        })
        .boxed(),
        command().prop_map(Body::Command).boxed(),
        any::<(bool, Option<i64>, Vec<String>, String)>()
            .prop_map(|(direct, direct_since_ms, ready, text)| {
                Body::Route(Route { direct, direct_since_ms, ready, text })
            })
            .boxed(),
        notice().prop_map(Body::Notice).boxed(),
        any::<(String, String)>().prop_map(|(to, key)| Body::Delivered(Delivered { to, key })).boxed(),
        any::<(Words3, Vec<String>, Vec<String>, bool)>()
            .prop_map(|((by, file, mode), changes, watched, refused)| {
                Body::Reload(Reload { by, file, changes, refused, mode, watched })
            })
            .boxed(),
        heirs().prop_map(Body::Heirs).boxed(),
        state().prop_map(|state| Body::State(Box::new(state))).boxed(),
        changed().prop_map(Body::Changed).boxed(),
        any::<(String, i64)>().prop_map(|(text, at)| raw("notified", json!({"text": text, "at": [at]}))).boxed(),
    ]
}

/// The place of a kind in [`each`]. So a new kind does not compile before it has a place.
fn place(body: &Body) -> usize {
    match body {
        Body::Start(_) => 0,
        Body::Ending(_) => 1,
        Body::Stop(_) => 2,
        Body::Journal(_) => 3,
        Body::Layers(_) => 4,
        Body::Finding(_) => 5,
        Body::Incident(_) => 6,
        Body::Hold(_) => 7,
        Body::Announced(_) => 8,
        Body::Decision(_) => 9,
        Body::Outcome(_) => 10,
        Body::Run(_) => 11,
        Body::Harm(_) => 12,
        Body::Command(_) => 13,
        Body::Route(_) => 14,
        Body::Notice(_) => 15,
        Body::Delivered(_) => 16,
        Body::Reload(_) => 17,
        Body::Heirs(_) => 18,
        Body::State(_) => 19,
        Body::Changed(_) => 20,
        Body::Other { .. } => 21,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_kind_is_read_as_it_was_written(all in each()) {
        for (number, body) in all.iter().enumerate() {
            prop_assert_eq!(place(body), number);
            let (kind, json) = body.columns().unwrap();
            prop_assert_eq!(&Body::read(&kind, &json), body);
            let streamed = serde_json::to_string(body).unwrap();
            prop_assert_eq!(&serde_json::from_str::<Body>(&streamed).unwrap(), body);
        }
    }
}

#[test]
fn what_a_later_program_wrote_is_kept_and_shown() {
    let folder = folder();
    let opened = open(folder.path());
    let finding = json!({"finding": "vip-lost", "scope": "cluster", "change": "raised", "text": "gone", "severity": 3});
    let notified = json!({"to": ["ops"]});
    let rows = [("finding", finding.clone()), ("notified", notified.clone())];
    let rows = rows.map(|(kind, json)| NewRecord { body: raw(kind, json), ..record(0, NOW.0) });
    write(&opened.journal, records(rows.into())).unwrap();
    let page = Reader::open(folder.path()).unwrap().recent_records(10, None, &[]).unwrap();
    let [later, known] = page.rows.as_slice() else { unreachable!("{page:?}") };
    assert!(matches!(&known.body, Body::Finding(one) if one.finding == "vip-lost" && one.change == Change::Raised));
    assert_eq!(later.body, raw("notified", notified.clone()));
    let shown = [known, later].map(|row| serde_json::to_value(row).unwrap()["body"].clone());
    assert_eq!(shown, [finding, notified]);
}

#[test]
fn what_binds_is_in_force_as_far_as_it_can_be_read() {
    let pause = Body::read("command", &json!({"command": "pause", "reason": "racks", "until_ms": "noon", "by": 7}));
    let expected = Command { command: Order::Pause, reason: Some("racks".to_owned()), ..Command::default() };
    assert_eq!(pause, Body::Command(expected));
    let harm = json!({"run": "R-1", "playbook": "reboot", "node": "cp1", "before": [3], "lost": "disks"});
    let Body::Harm(harm) = Body::read("harm", &harm) else { unreachable!("it names its run") };
    assert_eq!((harm.node.as_str(), harm.lost.as_str(), harm.before), ("cp1", "disks", None));
    for nothing in [json!("R-1"), json!(["R-1", "reboot", "cp1"]), json!({"run": 7})] {
        assert_eq!(Body::read("harm", &nothing), raw("harm", nothing));
    }
}
