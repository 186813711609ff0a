//! Executes the scenario lines that begin with `ask`, which simulate an operator's commands.

use defib_engine::interface::command::{
    GuidedRepair, GuidedRepairKind, OperatorCommand, OperatorCommandPayload, RecoveryRequest,
};
use defib_engine::interface::event::EngineEvent;

use super::{ScenarioRunner, parse_duration};

impl ScenarioRunner {
    /// Submits an operator command: `pause 10m WORDS`, `resume`, `ack PLAYBOOK NODE`, `preview …`, `recover …`.
    pub(super) fn submit_command(&mut self, text: &str) -> Result<(), String> {
        let cluster = self.cluster.clone();
        let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
        let action = match verb {
            "pause" => {
                let (time, reason) = rest.split_once(' ').unwrap_or((rest, ""));
                OperatorCommandPayload::Pause {
                    cluster: None,
                    reason: reason.to_owned(),
                    duration: parse_duration(time)?,
                }
            }
            "resume" => OperatorCommandPayload::Resume { cluster: Some(cluster) },
            "ack" if rest == "etcd-data" => OperatorCommandPayload::AcceptEtcdData { cluster },
            "ack" => {
                let (playbook, node) = rest.split_once(' ').ok_or("expected `ack PLAYBOOK NODE`")?;
                OperatorCommandPayload::AckPlaybookFailures {
                    cluster,
                    playbook: playbook.to_owned(),
                    node: node.to_owned(),
                }
            }
            "restore" | "replacement" => {
                let has_succeeded = match rest {
                    "begins" | "continues" => None,
                    "succeeds" => Some(true),
                    _ => return Err(format!("expected `{verb} begins`, `continues` or `succeeds`")),
                };
                let (kind, node) = match verb {
                    "restore" => (GuidedRepairKind::RestoreEtcd, None),
                    _ => (GuidedRepairKind::ReplaceEtcdMember, Some("cp2".to_owned())),
                };
                let repair = GuidedRepair { kind, node, has_succeeded };
                OperatorCommandPayload::RecordGuidedRepair { cluster, repair }
            }
            "approve" => match rest.strip_suffix(" all") {
                Some(run_id) => OperatorCommandPayload::ApproveWithFollowUps { cluster, run_id: run_id.to_owned() },
                None => OperatorCommandPayload::Approve { cluster, run_id: rest.to_owned() },
            },
            "preview" => OperatorCommandPayload::Preview(self.parse_recover(rest)?),
            "recover" => OperatorCommandPayload::Recover(self.parse_recover(rest)?),
            _ => return Err(format!("unknown operator command `{verb}`")),
        };
        self.last_event_id += 1;
        let command = OperatorCommand { request_id: self.last_event_id, requested_by: "kim@ops".to_owned(), action };
        self.fleet_engine.handle_event(EngineEvent::CommandReceived(command), self.clock_reading());
        self.poll_engine_until_idle()
    }

    /// Parses `playbook NAME`, `node NAME`, `as seen` (only if the first plan of the last preview still applies),
    /// `all` (its other plans are follow-ups), `skip-wait` (do not wait until the problem has lasted for the playbook's
    /// `for`), `ignore-limits` (ignore the rate limits) and `declare-failed NODE`.
    fn parse_recover(&self, text: &str) -> Result<RecoveryRequest, String> {
        let mut recover = RecoveryRequest { cluster: self.cluster.clone(), ..RecoveryRequest::default() };
        let mut tokens = text.split(' ').filter(|token| !token.is_empty());
        while let Some(token) = tokens.next() {
            match token {
                "playbook" => recover.playbook = tokens.next().map(str::to_owned),
                "node" => recover.node = tokens.next().map(str::to_owned),
                "as" if tokens.next() == Some("seen") => {
                    recover.plan_fingerprint = self.previewed_plan_fingerprints.first().cloned()
                }
                "all" => recover.follow_up_fingerprints.clone_from(&self.previewed_plan_fingerprints),
                "declare-failed" => recover.declared_failed_nodes.extend(tokens.next().map(str::to_owned)),
                "skip-wait" => recover.skip_trigger_wait = true,
                "ignore-limits" => recover.ignore_limits = true,
                _ => return Err(format!("unknown recover option `{token}`")),
            }
        }
        Ok(recover)
    }
}
