//! Which blocks are already written down, so that each is reported once: when it begins, when it would end in another
//! way than before, and when it ends. Figures alone change all the time; the status shows them.

use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use crate::hold::{Hold, Lift};
use crate::observation::NodeName;
use crate::record::Record;
use crate::time::Tick;

/// While the journal does not answer, its blocks are recorded again this often. The answer shows whether that lasts.
const TRY_STORE_EVERY: Duration = Duration::from_secs(10);

/// The playbook, the node, the check.
pub(crate) type Key = (String, NodeName, &'static str);

#[derive(Default)]
pub(crate) struct Holds {
    told: BTreeMap<Key, Discriminant<Lift>>,
    try_store_after: Tick,
}

impl Holds {
    /// Takes every block of this moment, and returns what to record.
    pub(crate) fn note(&mut self, current: &BTreeMap<Key, &Hold>, store_answers: bool, now: Tick) -> Vec<Record> {
        if !store_answers && now >= self.try_store_after {
            self.try_store_after = now + TRY_STORE_EVERY;
            self.told.retain(|_, lift| *lift != discriminant(&Lift::Journal));
        }
        let mut records = Vec::new();
        self.told.retain(|key, _| {
            let lasts = current.contains_key(key);
            if !lasts {
                records.push(record(key, None, now));
            }
            lasts
        });
        for (key, hold) in current {
            let lift = discriminant(&hold.lifts);
            if self.told.insert(key.clone(), lift) != Some(lift) {
                records.push(record(key, Some(hold), now));
            }
        }
        records
    }
}

/// `hold`: the block began; none: it ended.
fn record((playbook, node, check): &Key, hold: Option<&Hold>, now: Tick) -> Record {
    Record::Hold {
        playbook: playbook.clone(),
        node: node.clone(),
        check,
        raised: hold.is_some(),
        text: hold.map_or_else(String::new, |hold| hold.reason.to_string()),
        lifts: hold.map_or_else(String::new, |hold| hold.lifts.describe(now)),
        elsewhere: hold.is_some_and(|hold| hold.lifts == Lift::Elsewhere),
        lacks_permission: hold.is_some_and(|hold| matches!(hold.lifts, Lift::Mode | Lift::Armed | Lift::Approval)),
    }
}
