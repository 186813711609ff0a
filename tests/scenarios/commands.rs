//! The input lines that begin with `ask`: an operator's commands.

use defib_engine::command::{OperatorAction, OperatorCommand, RecoveryRequest};
use defib_engine::event::EngineEvent;

use super::{Stage, duration};

impl Stage {
    /// What a person asks: `pause 10m WORDS`, `resume`, `ack PLAYBOOK NODE`, `preview …`, `recover …`.
    pub(super) fn ask_engine(&mut self, words: &str) -> Result<(), String> {
        let cluster = self.cluster.clone();
        let (verb, rest) = words.split_once(' ').unwrap_or((words, ""));
        let ask = match verb {
            "pause" => {
                let (time, reason) = rest.split_once(' ').unwrap_or((rest, ""));
                OperatorAction::Pause { cluster: None, reason: reason.to_owned(), for_: duration(time)? }
            }
            "resume" => OperatorAction::Resume { cluster: Some(cluster) },
            "ack" => {
                let (playbook, node) = rest.split_once(' ').ok_or("ack PLAYBOOK NODE")?;
                OperatorAction::Ack { cluster, playbook: playbook.to_owned(), node: node.to_owned() }
            }
            "approve" => OperatorAction::Approve { cluster, run: rest.to_owned() },
            "preview" => OperatorAction::Preview(self.wish(rest)?),
            "recover" => OperatorAction::Recover(self.wish(rest)?),
            _ => return Err(format!("nobody can ask `{verb}`")),
        };
        self.last_number += 1;
        let command = OperatorCommand { id: self.last_number, by: "kim@ops".to_owned(), kind: ask };
        self.fleet.handle(EngineEvent::CommandReceived(command), self.clocks());
        self.drain()
    }

    /// `playbook NAME`, `node NAME`, `as seen` (the first plan of the last preview), `waive-for`, `pass-limits`.
    fn wish(&self, words: &str) -> Result<RecoveryRequest, String> {
        let mut wish = RecoveryRequest { cluster: self.cluster.clone(), ..RecoveryRequest::default() };
        let mut words = words.split(' ').filter(|word| !word.is_empty());
        while let Some(word) = words.next() {
            match word {
                "playbook" => wish.playbook = words.next().map(str::to_owned),
                "node" => wish.node = words.next().map(str::to_owned),
                "as" if words.next() == Some("seen") => wish.plan.clone_from(&self.seen_plan),
                "waive-for" => wish.waive_for = true,
                "pass-limits" => wish.pass_limits = true,
                _ => return Err(format!("a recovery knows no `{word}`")),
            }
        }
        Ok(wish)
    }
}
