//! Follows the planner's messages from every command, in every state of three nodes.

use defib_clusters::guided_recovery::etcd_node_state::DatabaseState;
use defib_engine::observation::ClusterUid;

use super::plan::DiscardedHistory;
use super::planner::{Planner, Repair, Request};
use super::refusal::{ManualAction, NextStep, Refusal, Refused};
use super::survey::Survey;
use super::tests::{ORIGINAL_UID, config, intact, leaderless, serving, stopped};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Node {
    /// Runs with the original data. Two such nodes have quorum.
    Healthy,
    Stopped,
    /// Has no data, and fails to start.
    Empty,
    Damaged,
    /// Had no data, and has started a cluster of its own with this identity and revision.
    InAnotherCluster(ClusterUid, u64),
    /// Was started with `--force-new-cluster`, and has this revision.
    SplitOff(u64),
    Unreachable,
}

const REVISION: u64 = 5_000;
const STATES: [Node; 11] = [
    Node::Healthy,
    Node::Stopped,
    Node::Empty,
    Node::Damaged,
    Node::InAnotherCluster(ClusterUid::Missing, 80),
    Node::InAnotherCluster(ClusterUid::Missing, 9_000),
    Node::InAnotherCluster(ClusterUid::Known(2), 80),
    Node::InAnotherCluster(ClusterUid::Known(2), 9_000),
    Node::SplitOff(4_900),
    Node::SplitOff(5_100),
    Node::Unreachable,
];

impl Node {
    fn has_original_data(self) -> bool {
        matches!(self, Node::Healthy | Node::Stopped)
    }

    fn has_other_data(self) -> bool {
        matches!(self, Node::InAnotherCluster(..) | Node::SplitOff(_))
    }
}

fn survey(nodes: [Node; 3], request: &Request) -> Survey {
    let has_quorum = nodes.iter().filter(|node| **node == Node::Healthy).count() >= 2;
    let mut survey = Survey::default();
    for (number, node) in (1..).zip(nodes) {
        let alone = |cluster_uid, revision| {
            // kubeadm's first node keeps the original cluster ID.
            let mut node = serving(number, revision, &[number]);
            node.state.report.status.as_mut().unwrap().header.cluster_id = 3;
            node.state.cluster_uid = cluster_uid;
            node
        };
        survey.nodes.push(match node {
            Node::Healthy if has_quorum => serving(number, REVISION, &[1, 2, 3]),
            Node::Healthy => leaderless(number, REVISION),
            Node::Stopped => stopped(number, intact(REVISION - 1)),
            Node::Empty => stopped(number, DatabaseState::Missing),
            Node::Damaged => stopped(number, DatabaseState::Damaged),
            Node::InAnotherCluster(uid, revision) => alone(uid, revision),
            Node::SplitOff(revision) => alone(ORIGINAL_UID, revision),
            Node::Unreachable if request.declared_failed_nodes.contains(&config(number).name) => {
                survey.powered_off.push(config(number));
                continue;
            }
            Node::Unreachable => {
                survey.unreachable.push((config(number), "timed out".to_owned()));
                continue;
            }
        });
    }
    survey
}

struct Plan {
    source: String,
    changed_nodes: Vec<String>,
    discarded: Vec<DiscardedHistory>,
}

fn decide(nodes: [Node; 3], request: &Request) -> Result<Plan, Refused> {
    let survey = survey(nodes, request);
    let planner = Planner::new(&survey, request);
    let Repair::ReplaceMember(target) = &request.repair else {
        let restore = planner.restore()?;
        let changed_nodes = survey.nodes.iter().map(|node| node.name()).collect();
        return Ok(Plan { source: restore.source.name(), changed_nodes, discarded: restore.discarded });
    };
    let replacement = planner.replacement(target)?;
    replacement.healthy.prove_damage(replacement.target, &[]).map_err(|reason| planner.refuse(reason))?;
    let source = replacement.healthy.reference_member.name();
    Ok(Plan { source, changed_nodes: vec![target.clone()], discarded: Vec::from_iter(replacement.discarded) })
}

fn assert_keeps_the_data(nodes: [Node; 3], request: &Request, plan: &Plan) {
    let state_of = |name: &String| (1..).zip(nodes).find(|(number, _)| config(*number).name == *name).unwrap().1;
    let context = format!("{nodes:?} {request:?}");
    let is_backed_up = |name: &String| plan.discarded.iter().any(|history| history.nodes.contains(name));
    for name in plan.changed_nodes.iter().filter(|name| **name != plan.source) {
        assert!(!state_of(name).has_other_data() || is_backed_up(name), "{name} has no backup: {context}");
    }
    if request.snapshot_file.is_some() || state_of(&plan.source).has_original_data() {
        return;
    }
    for name in plan.changed_nodes.iter().filter(|name| state_of(name).has_original_data()) {
        assert!(is_backed_up(name), "{name} has no backup: {context}");
    }
    let is_chosen = request.source_node.is_some();
    assert!(is_chosen || !nodes.iter().any(|node| node.has_original_data()), "wrong source: {context}");
}

/// Follows every next step, and returns how many paths end at a plan. `seen` has the messages that led here.
fn follow(nodes: [Node; 3], request: &Request, seen: &[Refusal]) -> usize {
    let refused = match decide(nodes, request) {
        Ok(plan) => {
            assert_keeps_the_data(nodes, request, &plan);
            return 1;
        }
        Err(refused) => refused,
    };
    let context = format!("{nodes:?} {request:?}: {seen:?}, then {refused:?}");
    assert!(!seen.contains(&refused.reason), "a message is repeated: {context}");
    // That action says nothing about what to do.
    let is_stated = |step: &NextStep| *step != NextStep::Manual(ManualAction::RunAgain);
    assert!(refused.next_steps.iter().any(is_stated), "no next step: {context}");
    let seen = [seen, &[refused.reason]].concat();
    let plans = refused.next_steps.iter().map(|step| match step {
        NextStep::Run(_, next) => follow(nodes, next, &seen),
        NextStep::Manual(_) => 0,
    });
    plans.sum()
}

#[test]
fn every_path_ends_at_a_safe_plan_or_a_manual_action() {
    let names = || (1..=3).map(|number| config(number).name);
    let mut requests = vec![Request { snapshot_file: Some("etcd.db".into()), ..Request::default() }];
    for repair in names().map(Repair::ReplaceMember).chain([Repair::Restore]) {
        for source_node in names().map(Some).chain([None]) {
            requests.push(Request { repair: repair.clone(), source_node, ..Request::default() });
        }
    }
    for index in 0..STATES.len().pow(3) {
        let nodes = [0, 1, 2].map(|digit| STATES[index / STATES.len().pow(digit) % STATES.len()]);
        for request in &requests {
            follow(nodes, request, &[]);
        }
        // Without quorum, the command on the screen leads to a plan, unless a node must come back first.
        let healthy_count = nodes.iter().filter(|node| **node == Node::Healthy).count();
        let needs_missing_node =
            nodes.contains(&Node::Unreachable) && !nodes.iter().any(|node| node.has_original_data());
        if healthy_count < 2 && !needs_missing_node {
            assert!(follow(nodes, &Request::default(), &[]) > 0, "{nodes:?}");
        }
    }
}
