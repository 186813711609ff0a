//! The page of recovery. One card is on top: the action that defib recommends, or why it recommends none. Below it are
//! the steps for people. Every other playbook is folded, with each check and its figures.

use defib_engine::action::ActionClass;
use defib_engine::blocker::{self, UnblockCondition};
use defib_engine::command::{RecoveryPlan, RecoveryPreview};
use defib_engine::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use maud::{Markup, html};

use super::super::act::Wish;
use super::deeds::Deed;
use super::forms::{self, Stamp};
use super::{Age, Tab, address, fold, frame, words};
use crate::api::{About, Level, RECOVER, Watched, headline};
use crate::hub::Settled;
use crate::report::titled;

/// What all plans of a page share.
struct Review<'a> {
    cluster: &'a str,
    about: About<'a>,
    tick: MonotonicTime,
    wish: Wish,
    stamp: Option<&'a Stamp>,
}

/// A plan with its place in the preview, which makes the number of its form unique.
type Placed<'a> = (usize, &'a RecoveryPlan);

pub(in super::super) fn page(
    (watched, settled): (&Watched, &Settled),
    (tabs, age): (&[Tab], Age),
    status: Option<&ClusterStatus>,
    (preview, wish): (Result<&RecoveryPreview, &str>, Wish),
    stamp: Option<&Stamp>,
) -> String {
    let review = Review { cluster: &watched.name, about: watched.about(settled.mode), tick: age.tick, wish, stamp };
    let plans = preview.map_or(&[][..], |preview| preview.plans.as_slice());
    let first = nearest(plans, wish);
    let rest = plans.iter().enumerate().filter(|(at, _)| first.is_none_or(|(first, _)| first != *at));
    let (called, others): (Vec<Placed<'_>>, Vec<Placed<'_>>) = rest.partition(|(_, plan)| plan.trigger.is_some());
    let headline = headline(review.about, status);
    // The card on top stands for the step that calls defib.
    let by_hand = headline.next.iter().filter(|step| first.is_none() || !step.starts_with(RECOVER));
    let by_hand: Vec<&String> = by_hand.collect();
    let main = html! {
        div.narrow {
            div.intro {
                h1.title { "Recovery of " (watched.name) }
                p { (words::sign(headline.state)) " " (headline.sentence) }
                @if let Some(said) = wished(wish) { p.warning { "As it would be " (said) "." } }
            }
            section #recommended.card aria-label="What defib recommends" {
                @match (preview, first) {
                    (Err(why), _) => p.warning { (why) },
                    (_, Some(first)) => (review.on_top(first, plans)),
                    _ => {
                        h2.deed { "defib recommends no action" }
                        p { "No playbook repairs what defib sees now." }
                    }
                }
            }
            @if !by_hand.is_empty() {
                section #by-hand.card { h2 { "What you can do yourself" } (words::steps(by_hand)) }
            }
            div.folds {
                (review.folded("called", "more for what is wrong now", &called))
                (review.folded("others", "more, which no open finding calls for", &others))
            }
            p { a href=(address::cluster(&watched.name)) { "Back, touch nothing" } }
        }
    };
    frame::page("recovery", tabs, Some((watched, settled.mode)), age, None, &main)
}

/// The first plan that repairs what is wrong and would run; else the one that is nearest to that. Saving logs repairs
/// nothing, and defib never recommends to erase a node.
fn nearest(plans: &[RecoveryPlan], wish: Wish) -> Option<Placed<'_>> {
    let repairs = |(_, plan): &Placed<'_>| {
        let elsewhere =
            plan.check_results.blockers.iter().any(|hold| hold.unblock_condition == UnblockCondition::NotApplicable);
        plan.trigger.is_some() && !elsewhere && ![ActionClass::Harmless, ActionClass::Erasing].contains(&plan.class)
    };
    let distance = |(_, plan): &Placed<'_>| match plan.would_run() {
        true => None,
        false => Some((would(plan, wish).is_none(), plan.class, plan.check_results.blockers.len())),
    };
    plans.iter().enumerate().filter(repairs).min_by_key(distance)
}

impl Review<'_> {
    fn on_top(&self, (at, plan): Placed<'_>, all: &[RecoveryPlan]) -> Markup {
        let alike = all.iter().filter(|one| one.playbook == plan.playbook && one.node != plan.node && one.would_run());
        let alike: Vec<&str> = alike.map(|one| one.node.as_str()).collect();
        html! {
            p.label { @if plan.would_run() { "defib recommends" } @else { "Nothing can run now. The nearest action:" } }
            h2.deed { (Deed::of(plan).title) }
            (self.facts(plan))
            (self.decision((at, plan), true))
            @if plan.would_run() && self.stamp.is_some() && !alike.is_empty() {
                p.quiet {
                    "This repairs only " (plan.node) ". It could also run on " (alike.join(", "))
                    ": if the cluster is not healthy afterwards, come back to this page."
                }
            }
            (fold("checks", &html! { (plan.check_results.passed.len()) " safety checks passed" }, &passed(plan)))
        }
    }

    fn folded(&self, id: &str, heading: &str, plans: &[Placed<'_>]) -> Markup {
        let inside = html! {
            @for &(at, plan) in plans {
                details.review {
                    summary {
                        (Deed::of(plan).title) " "
                        span.quiet { (plan.playbook) @if !plan.would_run() { ", blocked" } }
                    }
                    (self.facts(plan)) (self.decision((at, plan), false)) (passed(plan))
                }
            }
        };
        html! { @if !plans.is_empty() { section { (fold(id, &html! { (plans.len()) " " (heading) }, &inside)) } } }
    }

    /// Why, what it does, whether it can be undone, and what blocks it.
    fn facts(&self, plan: &RecoveryPlan) -> Markup {
        let Deed { does, undo, .. } = Deed::of(plan);
        html! {
            dl.facts {
                @if let Some(key) = &plan.trigger {
                    @let node = key.subject.node().map_or("", String::as_str);
                    dt { "Why" } dd { (words::capital(&titled(key.rule, &[node]))) "." }
                }
                dt { "What it does" } dd { @for one in does { (words::typed(&words::capital(one))) ". " } }
                dt { "Can it be undone?" } dd { (words::typed(&undo.join(" "))) }
                @if !plan.proof.is_sufficient() {
                    dt { "Unproven" }
                    dd.warning { "It was tested only in simulation, never on a real etcd, kubelet and API server." }
                }
                @if !plan.would_run() {
                    dt { "Blocked by" }
                    dd {
                        @for hold in &plan.check_results.blockers {
                            p { (hold.reason) "; " (hold.unblock_condition.describe(self.tick)) " " code { (hold.check) } }
                        }
                    }
                }
            }
        }
    }

    /// The form that starts the plan. For a blocked plan: a link to the options that pass the block, if there are any.
    fn decision(&self, (at, plan): Placed<'_>, recommended: bool) -> Markup {
        match (plan.would_run(), self.stamp, would(plan, self.wish)) {
            (true, Some(stamp), _) => {
                let stamp = Stamp { number: format!("{}-{at}", stamp.number), ..stamp.clone() };
                self.run(plan, &stamp, recommended)
            }
            (true, None, _) if recommended && self.wish == Wish::default() => html! {
                div.shell {
                    p { b { "To start it, run this on defib's host. " } "It shows the plan, and asks first." }
                    (words::command(&self.about.command("defib recover"), true))
                    (forms::looks())
                }
            },
            (true, None, _) => forms::looks(),
            (false, _, Some(more)) => html! {
                p {
                    a.button href={ (address::recovery(self.cluster)) (more.query()) } {
                        "Review it " (wished(more).unwrap_or_default())
                    }
                }
            },
            (false, _, None) => html! { p.quiet { "Blocked: no button can pass these checks." } },
        }
    }

    fn run(&self, plan: &RecoveryPlan, stamp: &Stamp, recommended: bool) -> Markup {
        let inside = html! {
            (forms::hidden("playbook", &plan.playbook))
            (forms::hidden("node", &plan.node))
            (forms::hidden("plan", &plan.fingerprint))
            @for name in self.wish.fields() { (forms::hidden(name, "yes")) }
            label {
                "Type " (plan.node) " to confirm "
                input name="confirm" required="" autocomplete="off" autocapitalize="none" size="12";
            }
            button.primary[recommended] type="submit" { (Deed::of(plan).title) }
        };
        forms::form(self.cluster, "recover", stamp, &inside)
    }
}

/// The playbook in its own words, and the checks that passed.
fn passed(plan: &RecoveryPlan) -> Markup {
    html! {
        ul.holds {
            @for (check, text) in &plan.check_results.passed {
                li { (words::sign(Level::Well)) " " code { (check) } ": " (text) }
            }
        }
        p.quiet {
            "Playbook " code { (plan.playbook) } ": " (plan.steps.join(", then ")) ". Limits: " (plan.limits)
            ". Success: " (plan.verify) "."
        }
    }
}

/// The options in words; none if there are none.
fn wished(wish: Wish) -> Option<&'static str> {
    match (wish.waive_for, wish.pass_limits) {
        (false, false) => None,
        (true, false) => Some("without waiting"),
        (false, true) => Some("past the limits"),
        (true, true) => Some("without waiting and past the limits"),
    }
}

/// The options with which nothing would block the plan, as far as is known; none if no option helps.
fn would(plan: &RecoveryPlan, wish: Wish) -> Option<Wish> {
    let mut more = wish;
    for hold in &plan.check_results.blockers {
        match (hold.check, &hold.unblock_condition) {
            (blocker::WHEN_CONDITION, UnblockCondition::At(_)) => more.waive_for = true,
            (blocker::BUDGET_GUARD, UnblockCondition::At(_)) => more.pass_limits = true,
            _ => return None,
        }
    }
    (more != wish).then_some(more)
}
