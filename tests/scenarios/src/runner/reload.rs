//! Executes the scenario line `defib reloads: …`, which changes the settings without a restart.

use std::collections::BTreeSet;

use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::observation::ProbeKind;

use super::{ScenarioRunner, ScheduledEvent};

impl ScenarioRunner {
    /// Reconfigures the running process. Each `; `-separated clause sets the mode (`observe`, `ask`, `act`), allows
    /// playbooks (`armed NAME…`), removes probes, changes the node addresses, or removes the cluster until the next
    /// reload.
    pub(super) fn reload(&mut self, clauses: &str) -> Result<(), String> {
        let cluster_id = self.cluster.clone();
        let now = self.clock_reading();
        let mut clusters_with_new_addresses = BTreeSet::new();
        let mut is_cluster_removed = false;
        for clause in clauses.split("; ") {
            match clause.split(' ').collect::<Vec<_>>().as_slice() {
                ["observe"] => self.settings.mode = OperatingMode::Observe,
                ["ask"] => self.settings.mode = OperatingMode::Ask,
                ["act"] => self.settings.mode = OperatingMode::Act,
                ["armed", names @ ..] => {
                    let cluster = self.settings.clusters.entry(cluster_id.clone()).or_default();
                    cluster.disallowed_playbook_reasons.clear();
                    cluster.allowed_playbooks = names.iter().map(ToString::to_string).collect();
                }
                ["other", "addresses"] => drop(clusters_with_new_addresses.insert(cluster_id.clone())),
                ["without", "the", "cluster"] => is_cluster_removed = true,
                ["without", prefixes @ ..] => prefixes.iter().try_for_each(|prefix| self.remove_probes(prefix))?,
                _ => return Err(format!("unknown reload clause `{clause}`")),
            }
        }
        let mut settings = self.settings.clone();
        settings.clusters.retain(|_, _| !is_cluster_removed);
        self.fleet_engine.reconfigure(&settings, (&SavedState::default(), now), &clusters_with_new_addresses, now);
        self.poll_engine_until_idle()
    }

    /// Disables the probes whose names start with `prefix`, each with one result in flight. As in the daemon, those
    /// that work without a credential continue as port checks.
    fn remove_probes(&mut self, prefix: &str) -> Result<(), String> {
        let has_prefix = |kind: &ProbeKind| kind.spec().name.starts_with(prefix);
        if !ProbeKind::ALL.iter().any(has_prefix) {
            return Err(format!("no probe name starts with `{prefix}`"));
        }
        let enabled = &mut self.settings.clusters.entry(self.cluster.clone()).or_default().enabled_probes;
        let removed: Vec<_> = enabled.iter().copied().filter(has_prefix).collect();
        enabled.retain(|kind| !removed.contains(kind));
        for (target, kind) in self.targets.clone().into_iter().filter(|(_, kind)| removed.contains(kind)) {
            self.send_probe(target, kind);
        }
        let (port_checks, stopped): (Vec<ProbeKind>, _) =
            removed.iter().partition(|kind| kind.works_without_credential());
        self.connect_only_probes.extend(port_checks);
        self.targets.retain(|(_, kind)| !stopped.contains(kind));
        self.schedule.retain(|_, event| !matches!(event, ScheduledEvent::ProbeDue(_, kind) if stopped.contains(kind)));
        Ok(())
    }
}
