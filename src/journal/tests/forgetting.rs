//! What the journal deletes, and that no clock decides it.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_base::clock::BootTime;
use defib_engine::ledger::LONGEST_WINDOW;
use defib_engine::record::{JournalRecord, RecordedCommand};
use defib_engine::regression::{Regression, RegressionKind};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

#[test]
fn what_is_beyond_the_number_is_forgotten_in_small_steps() {
    let limits = Limits { records: 50, commands: 10, intents: 20, ..Limits::default() };
    let folder = folder();
    let opened = keeps(folder.path(), NOW, limits);
    write(&opened.journal, records((0..600).map(|number| record(number, NOW.0)).collect())).unwrap();
    let spent = |number| IntentRow { outcome: Some(Outcome::Done), ..intent(&format!("s{number}"), NOW.0) };
    write(&opened.journal, intents((0..600).map(spent).collect())).unwrap();
    drop(opened);
    (0..2).for_each(|_| drop(keeps(folder.path(), NOW, limits)));
    let reader = Reader::open(folder.path()).unwrap();
    assert_eq!(reader.recent_records(1_000, None, &[]).unwrap().rows.len(), 50);
    let kept = reader.intents(1_000).unwrap().rows;
    assert_eq!((kept.len(), kept[0].step.as_str()), (20, "s599"), "the newest stay");
}

#[test]
fn a_crowded_file_makes_room_for_what_comes() {
    let folder = folder();
    let opened = keeps(folder.path(), NOW, Limits { pages: 400, ..Limits::default() });
    for number in 0..2_000 {
        let row = NewRecord {
            body: raw("finding", json!({ "number": number, "fill": "x".repeat(1_000) })),
            ..record(number, NOW.0)
        };
        write(&opened.journal, records(vec![row])).unwrap();
    }
    let reader = Reader::open(folder.path()).unwrap();
    let page = reader.recent_records(10_000, None, &[]).unwrap();
    assert!((256..1_500).contains(&page.rows.len()), "{}", page.rows.len());
    assert_eq!(page.rows[0].json["number"], 1_999);
}

#[test]
fn a_clock_that_is_ahead_hides_no_reservation_of_another_boot() {
    let folder = folder();
    let opened = open(folder.path());
    let row = |run: &str, at_ms| IntentRow { run: run.to_owned(), ..intent(run, at_ms) };
    // A virtual machine keeps its priority until somebody removes it.
    let share = IntentRow { action: "prioritise-vm".to_owned(), ..row("R-0", NOW.0 - 400 * DAY_MS) };
    write(&opened.journal, intents(vec![share, row("R-1", NOW.0 - 40 * DAY_MS), row("R-2", NOW.0)])).unwrap();
    drop(opened);
    let known = |now: i64| {
        let saved = restore::saved(&Journal::open(folder.path(), UnixMs(now)).unwrap(), None);
        saved.reservations.iter().map(|one| one.run.clone()).collect::<Vec<_>>()
    };
    assert_eq!(known(NOW.0 + 300 * DAY_MS), ["R-0", "R-2"]);
    assert_eq!(known(NOW.0 - 300 * DAY_MS), ["R-0", "R-1", "R-2"]);
}

/// An event for a journal or its clocks.
#[derive(Clone, Debug)]
enum Happens {
    /// The wall clock is set to this many days from the right time.
    Set(i64),
    /// This many hours pass.
    Pass(u64),
    /// A step is reserved in this cluster.
    Reserve(u8),
    Pause(u8),
    Resume(u8),
    Harm(u8),
    Acknowledge(u8),
    /// This many findings are written.
    Flood(usize),
    /// The program restarts.
    Start,
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        2 => (-1_000_i64..1_000).prop_map(Happens::Set),
        2 => (0_u64..200).prop_map(Happens::Pass),
        3 => (0_u8..3).prop_map(Happens::Reserve),
        2 => (0_u8..3).prop_map(Happens::Pause),
        1 => (0_u8..3).prop_map(Happens::Resume),
        2 => (0_u8..3).prop_map(Happens::Harm),
        1 => (0_u8..3).prop_map(Happens::Acknowledge),
        1 => (256_usize..300).prop_map(Happens::Flood),
        3 => Just(Happens::Start),
    ]
}

/// What a start must know. Times are hours that really passed.
#[derive(Default)]
struct Truth {
    hours: u64,
    /// The error of the wall clock, in days.
    off: i64,
    reserved: Vec<(String, u64)>,
    paused: BTreeSet<String>,
    harmed: BTreeSet<String>,
}

impl Truth {
    fn wall(&self) -> UnixMs {
        UnixMs(NOW.0 + self.off * DAY_MS + i64::try_from(self.hours).unwrap() * 3_600_000)
    }

    fn boot(&self) -> BootTime {
        BootTime { id: "b".to_owned(), uptime: Duration::from_secs(self.hours * 3_600) }
    }

    /// Everything that is in force is known, whatever the clocks said.
    fn is_known_by(&self, opened: &Opened) {
        let saved = restore::saved(opened, Some(&self.boot()));
        let known: BTreeSet<&str> = saved.reservations.iter().map(|one| one.run.as_str()).collect();
        for (run, at) in &self.reserved {
            let counts = Duration::from_secs((self.hours - at) * 3_600) <= LONGEST_WINDOW;
            assert_eq!(known.contains(run.as_str()), counts, "{run}, of hour {at}, at hour {}", self.hours);
        }
        assert_eq!(saved.pauses.keys().cloned().collect::<BTreeSet<_>>(), self.paused, "pauses");
        assert_eq!(saved.harm.keys().cloned().collect::<BTreeSet<_>>(), self.harmed, "harms");
    }

    fn write(&mut self, journal: &Journal, one: &Happens) {
        let (at, boot) = (self.wall(), self.boot());
        let tell = |cluster: u8, one: &JournalRecord| {
            let row = records::row(one, &format!("c{cluster}"), at, Some(&boot));
            write(journal, records(vec![row])).unwrap();
            format!("c{cluster}")
        };
        let command = |order| JournalRecord::Command { operator: "kim".to_owned(), command: order };
        let (playbook, node) = ("restart-kubelet".to_owned(), "cp1".to_owned());
        match *one {
            Happens::Set(days) => self.off = days,
            Happens::Pass(hours) => self.hours += hours,
            Happens::Reserve(cluster) => {
                let run = format!("R-{}", self.reserved.len() + 1);
                let row = IntentRow {
                    run: run.clone(),
                    cluster: format!("c{cluster}"),
                    reserved_boot: Some(boot),
                    ..intent(&format!("c{cluster}/{run}/1"), at.0)
                };
                write(journal, intents(vec![row])).unwrap();
                self.reserved.push((run, self.hours));
            }
            Happens::Pause(cluster) => {
                let (reason, until) = ("racks".to_owned(), at.after(Duration::from_secs(60)));
                self.paused
                    .insert(tell(cluster, &command(RecordedCommand::Pause { reason, until, all_clusters: false })));
            }
            Happens::Resume(cluster) => drop(self.paused.remove(&tell(cluster, &command(RecordedCommand::Resume)))),
            Happens::Harm(cluster) => {
                let harm = Regression { run: "R-1".to_owned(), playbook, node, loss: RegressionKind::ApiAvailability };
                self.harmed.insert(tell(cluster, &JournalRecord::Harm(harm)));
            }
            Happens::Acknowledge(cluster) => {
                self.harmed.remove(&tell(cluster, &command(RecordedCommand::Ack { playbook, node })));
            }
            Happens::Flood(many) => {
                write(journal, records((0..many).map(|number| record(number, at.0)).collect())).unwrap();
            }
            Happens::Start => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn whatever_the_clocks_say_nothing_that_is_in_force_is_forgotten(all in vec(happens(), 1..40)) {
        let limits = Limits { records: 30, commands: 2, intents: 1_000, ..Limits::default() };
        let (folder, mut truth) = (folder(), Truth::default());
        let mut opened = keeps(folder.path(), NOW, limits);
        for one in all {
            truth.write(&opened.journal, &one);
            if matches!(one, Happens::Start) {
                drop(opened);
                opened = keeps(folder.path(), truth.wall(), limits);
                truth.is_known_by(&opened);
            }
        }
        drop(opened);
        truth.is_known_by(&keeps(folder.path(), truth.wall(), limits));
    }
}
