//! `defib reloads: …`: the same process with other settings.

use std::collections::BTreeSet;

use defib_engine::saved::SavedState;
use defib_engine::settings::OperatingMode;

use super::Stage;

impl Stage {
    /// The same process goes on with other settings: `observe`, `ask` or `act`, `armed NAME…`, `other addresses`; or
    /// `without the cluster`, until it reloads again.
    pub(super) fn reload(&mut self, clauses: &str) -> Result<(), String> {
        let (id, now) = (self.cluster.clone(), self.clocks());
        let (mut moved, mut gone) = (BTreeSet::new(), false);
        for clause in clauses.split("; ") {
            match clause.split(' ').collect::<Vec<_>>().as_slice() {
                ["observe"] => self.settings.mode = OperatingMode::Observe,
                ["ask"] => self.settings.mode = OperatingMode::Ask,
                ["act"] => self.settings.mode = OperatingMode::Act,
                ["armed", names @ ..] => {
                    let own = self.settings.clusters.entry(id.clone()).or_default();
                    own.disallowed_reasons.clear();
                    own.allowed_playbooks = names.iter().map(ToString::to_string).collect();
                }
                ["other", "addresses"] => drop(moved.insert(id.clone())),
                ["without", "the", "cluster"] => gone = true,
                _ => return Err(format!("a reload knows no `{clause}`")),
            }
        }
        let mut settings = self.settings.clone();
        settings.clusters.retain(|_, _| !gone);
        self.fleet.reconfigure(&settings, (&SavedState::default(), now), &moved, now);
        self.drain()
    }
}
