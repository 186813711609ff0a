//! Judges every playbook on every node that an open finding names, and chooses one of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::diagnose::SHARED_WITHIN;
use super::escalation::Turn;
use super::run::{Phase, Run};
use super::tracked::Tracked;
use super::{Cluster, Poll};
use crate::check::budget::wanted;
use crate::check::curable::shared::TOGETHER;
use crate::check::{Case, OtherRun};
use crate::command::{Person, Plan, Recover};
use crate::diagnosis::vip::on_sick_node;
use crate::finding::{FindingKey, Subject};
use crate::hold::{BUDGET, Hold, Judgement, Lift, WHEN};
use crate::observation::{NodeName, Path, ProbeKind, Seen, Target};
use crate::playbook::Playbook;
use crate::reason::reason;
use crate::record::Record;
use crate::repair;
use crate::settings::Mode;
use crate::time::{Human, Now, Tick};
use crate::view::View;

/// How long defib waits before it asks the same again for a case that needs the answer.
const ASKED_AGAIN: Duration = Duration::from_secs(2);

/// A playbook on one node, judged at one poll.
pub(super) struct Judged {
    pub(super) playbook: Arc<Playbook>,
    pub(super) node: NodeName,
    pub(super) judgement: Judgement,
    pub(super) needs: Vec<(Target, ProbeKind)>,
}

/// A playbook on a node that an operator may mean, judged.
pub(super) struct Wished {
    pub(super) judged: Judged,
    pub(super) plan: Plan,
}

impl Cluster {
    /// Judges every playbook on every node that calls for it.
    pub(super) fn judge(&self, poll: &Poll) -> Vec<Judged> {
        let now = poll.now;
        let view = self.view(poll);
        let mut judged = Vec::new();
        // A playbook that only an operator starts is judged when an operator asks, and while its run is under way.
        let own =
            |playbook: &Playbook| self.runs.current.as_ref().is_some_and(|run| run.playbook.name == playbook.name);
        let repairs = self.repairs(now);
        for playbook in repairs.iter().chain(self.policy.playbooks.iter()).filter(|one| !one.only_by_hand() || own(one))
        {
            for (key, tracked) in self.tracked.iter().filter(|(_, one)| std::ptr::eq(one.rule, playbook.when.finding)) {
                let Some(since) = tracked.latch.sure_since() else { continue };
                let patients = match &key.subject {
                    Subject::Node(node) => std::slice::from_ref(node),
                    Subject::Cluster => self.settings.nodes.as_slice(),
                };
                let mut candidates = Vec::new();
                for node in patients {
                    let own = self.runs.current.as_ref().filter(|run| run.is_for(&playbook.name, node));
                    let person = own.and_then(|run| run.person.as_ref());
                    let turn = match self.turn(playbook, node) {
                        Turn::NotYet(_) if own.is_none() => continue,
                        Turn::Over(hold) if own.is_none() => Some(hold),
                        _ => None,
                    };
                    let mut one = self.judge_one(view, playbook, node, person, now);
                    let called = self.not_called_for(playbook, tracked, since, person, now);
                    one.judgement.holds.splice(..0, turn.or(called));
                    self.unless_clear(&mut one.judgement, tracked, now);
                    self.unless_in_doubt(&mut one.judgement, playbook);
                    candidates.push(one);
                }
                // A fault of the cluster may be repaired on any node. defib takes the node whose run is under way, or
                // else the node with the fewest blocks.
                let treated =
                    |one: &Judged| self.runs.current.as_ref().is_some_and(|run| run.is_for(&playbook.name, &one.node));
                judged.extend(candidates.into_iter().min_by_key(|one| (!treated(one), one.judgement.holds.len())));
            }
            // While a run is under way, its node is judged even if the finding has just closed.
            if let Some(run) = self.runs.current.as_ref().filter(|run| run.playbook.name == playbook.name)
                && !judged.iter().any(|one| one.playbook.name == playbook.name && one.node == run.patient)
            {
                let mut one = self.judge_one(view, playbook, &run.patient, run.person.as_ref(), now);
                let reason = reason!("the trouble that called for it has ended");
                one.judgement.holds = vec![Hold::when(reason, Lift::Patient)];
                judged.push(one);
            }
        }
        judged
    }

    /// The repairs of defib's own interrupted restarts, and the repair that is under way.
    fn repairs(&self, now: Now) -> Vec<Arc<Playbook>> {
        let own = self.runs.current.as_ref().map(|run| &run.playbook).filter(|playbook| playbook.repairs.is_some());
        let undone = self.settings.nodes.iter().filter_map(|node| self.past.ledger.undone(&self.id, node, now));
        let new = undone.filter(|one| own.is_none_or(|own| own.repairs.as_deref() != Some(one.run)));
        own.cloned().into_iter().chain(new.map(|one| Arc::new(repair::playbook(&one)))).collect()
    }

    /// Whether it is the playbook's turn in its escalation.
    fn turn(&self, playbook: &Playbook, node: &NodeName) -> Turn {
        self.past.escalations.turn(&self.policy.playbooks, playbook, node, |name| self.settings.armed.contains(name))
    }

    fn judge_one(
        &self,
        view: View<'_>,
        playbook: &Arc<Playbook>,
        node: &NodeName,
        person: Option<&Person>,
        now: Now,
    ) -> Judged {
        let own = |run: &&Run| run.is_for(&playbook.name, node);
        let other_run = self.runs.current.as_ref().filter(|run| !own(run));
        let other_run = other_run.map(|run| OtherRun { id: &run.id, playbook: &run.playbook.name, node: &run.patient });
        // An operator who asks knows the pauses in force. A pause that comes later blocks.
        let pauses: Vec<_> = self.desk.pauses_since(person.map(|person| person.since)).collect();
        let alike = self.alike(playbook, node);
        let case = Case {
            view,
            playbook,
            patient: node,
            alike: &alike,
            guards: self.policy.guards,
            ledger: &self.past.ledger,
            mode: self.policy.mode,
            person,
            pauses: &pauses,
            store_answers: self.outbox.journal_answers(),
            harm: self.past.breaker.harm(),
            other_run,
            now,
            duration: Duration::ZERO,
            needs: &[],
        };
        let mut needs = case.reads();
        let mut judgement = Case { needs: &needs, ..case }.judge();
        let reserved = self.runs.current.as_ref().filter(own).is_some_and(|run| run.is_reserved());
        if reserved {
            // A run does not wait for its own reservation, but it does wait for a journal that no longer answers.
            judgement.holds.retain(|hold| hold.check != BUDGET || hold.lifts == Lift::Journal);
        }
        needs.retain(|(_, kind)| self.settings.sources.contains(kind));
        Judged { playbook: Arc::clone(playbook), node: node.clone(), judgement, needs }
    }

    /// See [`Case::alike`].
    fn alike(&self, playbook: &Playbook, node: &NodeName) -> Vec<NodeName> {
        let began = |node: &NodeName| {
            let key = Some(playbook.when.finding.about(node)).filter(|key| key.subject != Subject::Cluster)?;
            let latch = &self.tracked.get(&key)?.latch;
            latch.open_since().or(latch.pending_since())
        };
        let Some(own) = began(node) else { return Vec::new() };
        let within = |time: Duration| -> Vec<NodeName> {
            let together = |at: Tick| at.since(own).max(own.since(at)) <= time;
            let others = self.settings.nodes.iter().filter(|other| *other != node);
            others.filter(|other| began(other).is_some_and(together)).cloned().collect()
        };
        let slowly = within(SHARED_WITHIN);
        if (slowly.len() + 1) * 2 > self.settings.nodes.len() { slowly } else { within(TOGETHER) }
    }

    /// Why the playbook's own finding does not call for it: the finding is unknown now, or not open for long enough.
    fn not_called_for(
        &self,
        playbook: &Playbook,
        tracked: &Tracked,
        since: Tick,
        person: Option<&Person>,
        now: Now,
    ) -> Option<Hold> {
        let (name, asked) = (playbook.when.finding.name, playbook.when.for_);
        if let Some(why) = &tracked.unknown {
            let reason = reason!("defib cannot tell whether {finding} is still true: {why}", finding = name, why);
            return Some(Hold::when(reason, Lift::Patient));
        }
        let open_for = now.mono.since(since);
        let has_waited = name == on_sick_node::RULE.name && self.past.sick_vip_since == Some(since);
        if open_for >= asked || has_waited || self.policy.seen_once || person.is_some_and(|person| person.waive_for) {
            return None;
        }
        let reason = reason!(
            "{finding} has been open for {open}; the playbook waits for {asked}",
            finding = name,
            open = open_for,
            asked
        );
        Some(Hold::when(reason, Lift::At(since + asked)))
    }

    /// An open finding that is no longer seen calls for nothing, if nothing else blocks: it closes soon, or is seen
    /// again.
    fn unless_clear(&self, judgement: &mut Judgement, tracked: &Tracked, now: Now) {
        let Some(clear) = tracked.latch.clear_since().filter(|_| judgement.holds.is_empty()) else { return };
        let left = self.timing(tracked.rule).close_after.saturating_sub(now.mono.since(clear));
        let finding = tracked.rule.name;
        let reason = reason!("{finding} seems to be over, and closes in {left} unless it returns", finding, left);
        judgement.holds.push(Hold::when(reason, Lift::Patient));
    }

    /// What the same playbook repaired a moment ago may come back. defib waits for that before it tries elsewhere.
    fn unless_in_doubt(&self, judgement: &mut Judgement, playbook: &Playbook) {
        let may_last = |key: &FindingKey| self.tracked.get(key).is_some_and(Tracked::may_last);
        let doubt = self.past.cures.in_doubt(&playbook.name, may_last).filter(|_| judgement.holds.is_empty());
        if let Some((run, finding)) = doubt {
            let finding = finding.to_string();
            let reason = reason!("it is too early to say whether {run} cured {finding}", run, finding);
            judgement.holds.push(Hold::when(reason, Lift::Patient));
        }
    }

    /// Records which blocks began and which ended.
    pub(super) fn note_holds(&mut self, judged: &[Judged], poll: &mut Poll) {
        let mut current = BTreeMap::new();
        for one in judged {
            let own = self.runs.current.as_ref().is_some_and(|run| run.is_for(&one.playbook.name, &one.node));
            // A playbook that is not called for yet is not blocked: a block begins when the playbook would have run.
            let ripe = !one.judgement.holds.iter().any(|hold| hold.check == WHEN && matches!(hold.lifts, Lift::At(_)));
            for hold in one.judgement.holds.iter().filter(|_| ripe && !own) {
                current.insert((one.playbook.name.clone(), one.node.clone(), hold.check), hold);
            }
        }
        poll.batch.records.extend(self.runs.holds.note(&current, self.outbox.journal_answers(), poll.now.mono));
    }

    /// Chooses the first case without a block, and asks for its fresh probes.
    pub(super) fn choose(&mut self, judged: &[Judged], poll: &mut Poll) {
        if poll.now.mono < self.runs.choose_after || self.policy.seen_once {
            return;
        }
        let Some(chosen) = judged.iter().find(|one| one.judgement.holds.is_empty()) else {
            let outdated = self.outdated(judged, poll.now.mono);
            self.sight.hurried.extend(outdated.iter().map(|(wish, at)| (wish.clone(), *at)));
            poll.ready.probes.extend(outdated.into_keys());
            // In this mode, only the repair of an interrupted restart runs without an approval.
            if self.policy.mode == Mode::Ask {
                self.propose(judged, poll);
            }
            return;
        };
        let id = self.next_run();
        self.begin(id, chosen, None, poll);
    }

    /// The probes of a case that lacks nothing but answers, if their target has answered another probe since. defib
    /// asks them now, and not at their own interval. That would delay a repair by ten seconds after an outage that
    /// ended at once.
    fn outdated(&self, judged: &[Judged], now: Tick) -> BTreeMap<(Target, ProbeKind), Tick> {
        let lacks_answers = |one: &&Judged| one.judgement.holds.iter().all(|hold| matches!(hold.lifts, Lift::Fresh(_)));
        let outdated = |wish: &(Target, ProbeKind)| {
            let (target, kind) = wish;
            let known = self.sight.world.latest(target, *kind)?;
            let silent = matches!(&known.seen, Seen::Unhealthy(failure) if failure.is_silence());
            let lives = |kind: &ProbeKind| {
                let other = self.sight.world.latest(target, *kind);
                other.is_some_and(|other| other.sent >= known.at && matches!(other.seen, Seen::Healthy(_)))
            };
            let of_node = |kind: &&ProbeKind| kind.spec().path != Path::Hypervisor && **kind != ProbeKind::ClusterApi;
            let mut others = ProbeKind::ALL.iter().filter(of_node);
            // Once for each answer: a probe that is under way is not sent again at every poll.
            let due = now.since(known.sent) >= ASKED_AGAIN && self.sight.hurried.get(wish) != Some(&known.at);
            (silent && due && others.any(lives)).then(|| (wish.clone(), known.at))
        };
        judged.iter().filter(lacks_answers).flat_map(|one| one.needs.iter().filter_map(outdated)).collect()
    }

    /// The id of the next run.
    pub(super) fn next_run(&mut self) -> String {
        self.runs.last += 1;
        format!("R-{}", self.runs.last)
    }

    /// Begins a run: announces it, or asks for its fresh probes at once. An operator who asks needs no announcement.
    pub(super) fn begin(&mut self, id: String, chosen: &Judged, person: Option<Person>, poll: &mut Poll) -> String {
        let now = poll.now;
        let key = chosen.key();
        let mut run = Run {
            id,
            incident: self.incidents.act(&key),
            playbook: Arc::clone(&chosen.playbook),
            patient: chosen.node.clone(),
            person,
            asked: now.mono,
            phase: Phase::Announced {
                until: now.mono + chosen.playbook.veto,
                at: now.wall.after(chosen.playbook.veto),
            },
            step: 0,
            booted_s: None,
        };
        if run.person.is_some() || chosen.playbook.veto.is_zero() {
            run.look_again(&chosen.needs, now.mono, &mut poll.ready);
        } else {
            let (veto, warning) = (Human(chosen.playbook.veto), chosen.playbook.proof.warning());
            let text =
                format!("starts in {veto}. To stop this and all other actions: `defib pause --reason WHY`{warning}");
            let (playbook, node) = (chosen.playbook.name.clone(), chosen.node.clone());
            poll.batch.records.push(Record::Announced { run: run.id.clone(), playbook, node, text });
        }
        self.no_longer_proposed(&run, poll);
        let id = run.id.clone();
        self.runs.current = Some(run);
        id
    }

    /// Every playbook on every node that an operator may mean, judged as if that operator asked for it. First come
    /// those that would run, in the order in which defib would choose them; then those that an open finding calls for.
    pub(super) fn wished(&self, wish: &Recover, person: &Person, poll: &Poll) -> Vec<Wished> {
        let now = poll.now;
        let view = self.view(poll);
        let mut wished = Vec::new();
        for playbook in
            self.policy.playbooks.iter().filter(|one| wish.playbook.as_ref().is_none_or(|name| *name == one.name))
        {
            for node in self.settings.nodes.iter().filter(|node| wish.node.as_ref().is_none_or(|name| name == *node)) {
                let mut judged = self.judge_one(view, playbook, node, Some(person), now);
                let key = judged.key();
                let open = self.tracked.get(&key).and_then(|tracked| Some((tracked, tracked.latch.sure_since()?)));
                let turn = match self.turn(playbook, node) {
                    Turn::NotYet(hold) | Turn::Over(hold) if !person.waive_for => Some(hold),
                    _ => None,
                };
                let hold = match open {
                    Some((tracked, since)) => {
                        turn.or_else(|| self.not_called_for(playbook, tracked, since, Some(person), now))
                    }
                    None => {
                        let reason = reason!("{finding} is not open", finding = key.to_string());
                        Some(Hold::when(reason, Lift::Patient))
                    }
                };
                judged.judgement.holds.splice(..0, hold);
                if let Some((tracked, _)) = open {
                    self.unless_clear(&mut judged.judgement, tracked, now);
                }
                let plan = self.plan(&judged, open.map(|_| key), poll);
                wished.push(Wished { judged, plan });
            }
        }
        wished.sort_by_key(|one| (!one.plan.would(), one.plan.called_for.is_none()));
        wished
    }

    fn plan(&self, judged: &Judged, called_for: Option<FindingKey>, poll: &Poll) -> Plan {
        let Judged { playbook, node, judgement, .. } = judged;
        let steps: Vec<String> = playbook.steps.iter().map(|action| format!("{action} on {node}")).collect();
        let (verify, tells) = (&playbook.verify, playbook.only_tells());
        let view = self.view(poll);
        let limits = || self.past.ledger.room(&wanted(&view, playbook, node), poll.now).reason.to_string();
        let success = || {
            let (words, within, steady_for) = (verify.words(node), Human(verify.within), Human(verify.steady_for));
            format!("{words} must end within {within} after the step, and not return for {steady_for}")
        };
        Plan {
            playbook: playbook.name.clone(),
            node: node.clone(),
            called_for,
            limits: if tells { "once each time its finding opens".to_owned() } else { limits() },
            verify: if tells { "nothing to verify: it changes nothing".to_owned() } else { success() },
            fingerprint: fingerprint(&playbook.name, node, &steps, judgement),
            class: playbook.class(),
            proof: playbook.proof,
            steps,
            judgement: judgement.clone(),
        }
    }
}

impl Judged {
    /// The finding that would call for it.
    pub(super) fn key(&self) -> FindingKey {
        self.playbook.when.finding.about(&self.node)
    }
}

/// The plan without its figures, by FNV-1a over its names. People only compare whether two plans are the same, and
/// nobody gains by a collision.
fn fingerprint(playbook: &str, node: &str, steps: &[String], judgement: &Judgement) -> String {
    let checks = |mark: char, name: &str| format!("{mark}{name}");
    let passed = judgement.passed.iter().map(|(name, _)| checks('+', name));
    let holds = judgement.holds.iter().map(|hold| checks('-', hold.check));
    let words = [playbook.to_owned(), node.to_owned()].into_iter().chain(steps.iter().cloned());
    let all: Vec<String> = words.chain(passed).chain(holds).collect();
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = all.join("\n").bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    format!("{hash:016x}")
}
