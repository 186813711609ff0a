//! Decides whether the regrets of a run of seeds fail it.
//!
//! A correct repair can cost time if a later fault hits what it restored, and no safety check can foresee that (see
//! [`crate::regret_counterfactuals`]). New seeds are therefore judged together.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_engine::time::MonotonicTime;
use libtest_mimic::Failed;

use crate::regret::Regret;

const MAX_REGRET_PERCENT: u64 = 3;
/// A shorter run may have as many regrets as a run of this length, because its share would be mostly chance.
const MIN_SEED_COUNT: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RegretRule {
    /// For fixed seeds: none has a regret.
    NoRegret,
    /// For new seeds: few have a regret, and acting saves at least as much time as it loses.
    RareRegret,
}

/// What acting changed in a run of seeds, compared with only observing.
#[derive(Default)]
pub(crate) struct ActingBalance {
    /// Each regret with its seed, sorted.
    pub(crate) regrets: Vec<(u64, Regret)>,
    pub(crate) seeds_with_actions: u64,
    pub(crate) observing_downtime: Duration,
    /// The sum over the seeds in which acting shortened the downtime.
    pub(crate) time_saved: Duration,
    /// The sum over the seeds in which acting lengthened it, by declared downtime or not.
    pub(crate) time_lost: Duration,
}

impl ActingBalance {
    pub(crate) fn of_seed(seed: u64, regrets: Vec<Regret>, acting: Duration, observing: Duration) -> ActingBalance {
        ActingBalance {
            regrets: regrets.into_iter().map(|regret| (seed, regret)).collect(),
            seeds_with_actions: 1,
            observing_downtime: observing,
            time_saved: observing.saturating_sub(acting),
            time_lost: acting.saturating_sub(observing),
        }
    }

    pub(crate) fn merge(&mut self, other: ActingBalance) {
        self.regrets.extend(other.regrets);
        self.regrets.sort();
        self.seeds_with_actions += other.seeds_with_actions;
        self.observing_downtime += other.observing_downtime;
        self.time_saved += other.time_saved;
        self.time_lost += other.time_lost;
    }

    fn seeds_with_regret(&self) -> u64 {
        BTreeSet::from_iter(self.regrets.iter().map(|(seed, _)| seed)).len() as u64
    }

    pub(crate) fn satisfies(&self, rule: RegretRule, seed_count: u64) -> bool {
        match rule {
            RegretRule::NoRegret => self.regrets.is_empty(),
            RegretRule::RareRegret => {
                let is_valid = !self.regrets.iter().any(|(_, regret)| matches!(regret, Regret::SimulationsDiverged(_)));
                let is_rare = self.seeds_with_regret() * 100 <= MAX_REGRET_PERCENT * seed_count.max(MIN_SEED_COUNT);
                is_valid && is_rare && self.time_lost <= self.time_saved
            }
        }
    }

    pub(crate) fn print(&self, seed_count: u64) {
        for (seed, regret) in &self.regrets {
            println!("REGRET SEED={seed}: {regret}");
        }
        println!(
            "defib acted in {} seeds with {:.0} s of downtime, saved {:.0} s and lost {:.0} s; \
             {} of {seed_count} seeds have a regret",
            self.seeds_with_actions,
            self.observing_downtime.as_secs_f64(),
            self.time_saved.as_secs_f64(),
            self.time_lost.as_secs_f64(),
            self.seeds_with_regret(),
        );
    }
}

pub(crate) fn check_limits() -> Result<(), Failed> {
    let seconds = Duration::from_secs;
    let voter_lost = Regret::VoterLost { node_number: 1, since: MonotonicTime(0) };
    // Each of `regret_count` seeds has two regrets and loses 10 s. One more seed saves `saved_s`.
    let balance = |regret_count: u64, saved_s: u64| {
        let mut total = ActingBalance::of_seed(0, Vec::new(), Duration::ZERO, seconds(saved_s));
        for seed in 1..=regret_count {
            let regrets = vec![voter_lost, Regret::ServiceLost(seconds(10))];
            total.merge(ActingBalance::of_seed(seed, regrets, seconds(15), seconds(5)));
        }
        total
    };
    for (regret_count, saved_s, seed_count, expected) in [
        (30, 9_000, 1_000, true),
        (31, 9_000, 1_000, false),
        (90, 9_000, 3_000, true),
        (91, 9_000, 3_000, false),
        (4, 9_000, 100, true),
        (31, 9_000, 100, false),
        (2, 20, 1_000, true),
        (2, 19, 1_000, false),
    ] {
        let has_passed = balance(regret_count, saved_s).satisfies(RegretRule::RareRegret, seed_count);
        assert_eq!(has_passed, expected, "{regret_count} of {seed_count} seeds, {saved_s} s saved");
    }
    assert!(balance(0, 0).satisfies(RegretRule::NoRegret, 1_000));
    assert!(!balance(1, 9_000).satisfies(RegretRule::NoRegret, 1_000));

    let diverged = vec![Regret::SimulationsDiverged(MonotonicTime(0))];
    let invalid = ActingBalance::of_seed(1, diverged, Duration::ZERO, seconds(9_000));
    assert!(!invalid.satisfies(RegretRule::RareRegret, 1_000));
    Ok(())
}
