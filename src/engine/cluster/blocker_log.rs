//! A blocker is a failed safety check that keeps a playbook from running on a node. This module tracks which blockers
//! are in the journal, so that each is recorded once when it begins, when its kind of unblock condition changes, and
//! when it ends. The numbers in its reason change constantly and appear only in the status.

use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use crate::interface::record::JournalRecord;
use crate::observation::NodeName;
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::time::MonotonicTime;

/// An unresponsive journal blocks every playbook, and only a successful write shows that it has recovered. So the
/// blockers that it causes are recorded again at this interval.
const JOURNAL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The names of the playbook, the node and the safety check.
pub(crate) type BlockerKey = (String, NodeName, &'static str);

#[derive(Default)]
pub(crate) struct BlockerLog {
    recorded: BTreeMap<BlockerKey, Discriminant<UnblockCondition>>,
    retry_journal_at: MonotonicTime,
}

impl BlockerLog {
    /// Compares the current blockers with the recorded ones and returns the records to write.
    pub(crate) fn record_changes(
        &mut self,
        current: &BTreeMap<BlockerKey, &Blocker>,
        journal_available: bool,
        now: MonotonicTime,
    ) -> Vec<JournalRecord> {
        if !journal_available && now >= self.retry_journal_at {
            self.retry_journal_at = now + JOURNAL_RETRY_INTERVAL;
            self.recorded.retain(|_, condition| *condition != discriminant(&UnblockCondition::JournalWritable));
        }
        let mut records = Vec::new();
        self.recorded.retain(|key, _| {
            let is_current = current.contains_key(key);
            if !is_current {
                records.push(blocker_record(key, None, now));
            }
            is_current
        });
        for (key, blocker) in current {
            let condition = discriminant(&blocker.unblock_condition);
            if self.recorded.insert(key.clone(), condition) != Some(condition) {
                records.push(blocker_record(key, Some(blocker), now));
            }
        }
        records
    }
}

/// Builds the record of a blocker that began (`Some`) or ended (`None`).
fn blocker_record(key: &BlockerKey, blocker: Option<&Blocker>, now: MonotonicTime) -> JournalRecord {
    let (playbook, node, check_name) = key;
    JournalRecord::BlockerChanged {
        playbook: playbook.clone(),
        node: node.clone(),
        check_name,
        is_raised: blocker.is_some(),
        text: blocker.map(|blocker| blocker.reason.to_string()).unwrap_or_default(),
        unblock_condition: blocker.map(|blocker| blocker.unblock_condition.describe(now)).unwrap_or_default(),
        is_not_applicable: blocker.is_some_and(Blocker::is_not_applicable),
        lacks_operator_permission: blocker.is_some_and(|blocker| {
            matches!(
                blocker.unblock_condition,
                UnblockCondition::ObserveModeDisabled
                    | UnblockCondition::PlaybookAllowed
                    | UnblockCondition::OperatorApproval
            )
        }),
    }
}
