//! The status table: the jobs, layers as rows from the bottom up, nodes as columns, the controllers and the VIP.
//!
//! A layer is one level of the control plane stack: hypervisor host, machine, etcd or API server.

use defib_engine::diagnosis::Component;
use defib_engine::finding::StackLayer;

use super::TerminalPage;
use crate::api::{CLUSTER_SCOPE, ClusterStateJson, HealthLevel, JobStateJson, is_finding_in_layer};
use crate::report::{TERMINAL_COLUMNS, wrap_words};

/// With more nodes than this, or with names that are too long for a column, nodes are shown as rows.
const MAX_NODE_COLUMNS: usize = 4;
/// Includes the gap between columns.
const MIN_COLUMN_WIDTH: usize = 16;

impl ClusterStateJson {
    /// Adds the nodes × layers table. If the page lacks room, it shows only the unhealthy rows, or no table.
    pub(super) fn push_layer_table(&self, page: &mut TerminalPage) {
        let (header, rows) = self.table_rows();
        let layout = |include: fn(bool) -> bool| {
            let rows = rows
                .iter()
                .filter(|(healthy, _)| include(*healthy))
                .flat_map(|(_, row)| wrap_words(row, 13, TERMINAL_COLUMNS));
            let are_jobs_done = self.jobs.iter().all(|job| job.state != JobStateJson::Failing);
            let jobs = self.job_row().filter(|_| include(are_jobs_done));
            jobs.into_iter().chain(header.iter().cloned()).chain(rows).collect::<Vec<_>>()
        };
        let full = [vec![String::new()], layout(|_| true)].concat();
        let unhealthy_only =
            if rows.iter().all(|(healthy, _)| *healthy) { Vec::new() } else { layout(|healthy| !healthy) };
        page.push_table_alternatives(vec![full, layout(|_| true), unhealthy_only]);
    }

    pub(super) fn job_row(&self) -> Option<String> {
        let jobs = Vec::from_iter(self.jobs.iter().map(|job| format!("{} {}", job.symbol(), job.name)));
        (!jobs.is_empty()).then(|| format!("{:<10} {}", "JOBS", jobs.join("  ")))
    }

    /// Returns the header, if nodes are columns, and each row with whether it is entirely healthy.
    fn table_rows(&self) -> (Option<String>, Vec<(bool, String)>) {
        let layers = || self.per_node_stack_layers().into_iter();
        let is_healthy = |layer: StackLayer, scope: &str| self.status_cell(layer, scope).level == HealthLevel::Healthy;
        let mut header = None;
        let mut rows = Vec::new();
        if self.nodes.len() > MAX_NODE_COLUMNS || self.nodes.iter().any(|node| node.chars().count() >= MIN_COLUMN_WIDTH)
        {
            for node in &self.nodes {
                let node_layers = layers().filter(|layer| self.topology.has_layer(*layer, node));
                let row: Vec<_> =
                    node_layers.map(|layer| format!("{} {}", layer.label(), self.status_cell(layer, node))).collect();
                rows.push((layers().all(|layer| is_healthy(layer, node)), format!("{node:<12} {}", row.join("  "))));
            }
        } else {
            let longest = |node| layers().map(|layer| self.status_cell(layer, node).to_string().chars().count()).max();
            let widths: Vec<usize> = self.nodes.iter().map(|node| longest(node).unwrap_or(0)).collect();
            let pad = |(text, width): (String, &usize)| format!("{text:<0$} ", (MIN_COLUMN_WIDTH - 1).max(*width));
            let names: String = self.nodes.iter().cloned().zip(&widths).map(pad).collect();
            // Without a legend, ▼ reads as "down".
            let legend = format!("COMPONENT  {names}(▼ = degraded)");
            let is_degraded =
                |node: &String| layers().any(|layer| self.status_cell(layer, node).level == HealthLevel::Degraded);
            let shows_legend = self.nodes.iter().any(is_degraded) && legend.chars().count() <= TERMINAL_COLUMNS;
            header = Some(if shows_legend { legend } else { format!("COMPONENT  {}", names.trim_end()) });
            for layer in layers() {
                let cells = self.nodes.iter().map(|node| self.status_cell(layer, node).to_string());
                let cells: String = cells.zip(&widths).map(pad).collect();
                rows.push((
                    self.nodes.iter().all(|node| is_healthy(layer, node)),
                    format!("{:<10} {cells}", layer.label()),
                ));
            }
        }
        let [scheduler, manager] =
            [Component::Scheduler, Component::ControllerManager].map(|of| self.controller_cell(of));
        rows.push((
            scheduler.level.max(manager.level) <= HealthLevel::Unknown,
            format!("{:<10} {:<MIN_COLUMN_WIDTH$}controller manager {manager}", "scheduler", format!("{scheduler} ")),
        ));
        if self.is_quorum_lost() {
            rows.push((false, format!("{:<10} ✗ lost", "quorum")));
        } else if let Some(root) = &self.root_cause
            && root.scope == CLUSTER_SCOPE
        {
            // A cluster-scoped root cause has no column, and a ✓ on every node would contradict it.
            let root_cause_layer = layers()
                .find(|layer| is_finding_in_layer(&root.finding, *layer) && self.is_finding_active(&root.finding));
            if let Some(layer) = root_cause_layer {
                rows.push((false, format!("{:<10} {}", "cluster", self.status_cell(layer, CLUSTER_SCOPE))));
            }
        }
        let (healthy, vip) = match self.vip {
            Some(_) => (
                is_healthy(StackLayer::Vip, CLUSTER_SCOPE),
                self.status_cell(StackLayer::Vip, CLUSTER_SCOPE).to_string(),
            ),
            None => (true, "- not configured".to_owned()),
        };
        rows.push(match self.vip_manager_cell() {
            Some((name, manager)) => (
                healthy && manager.level <= HealthLevel::Unknown,
                format!("{:<10} {:<MIN_COLUMN_WIDTH$}{name} {manager}", StackLayer::Vip.name(), format!("{vip}  ")),
            ),
            None => (healthy, format!("{:<10} {vip}", StackLayer::Vip.name())),
        });
        (header, rows)
    }

    /// Whether a finding is open and its condition is present. An intermittent finding also stays open in between.
    fn is_finding_active(&self, finding: &str) -> bool {
        self.open_findings.iter().any(|open| open.key.finding == finding && !open.is_flapping_and_currently_clear)
    }
}
