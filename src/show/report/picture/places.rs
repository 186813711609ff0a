//! Where something is wrong: layers from the ground up, nodes as columns, and the VIP beneath them.

use defib_engine::diagnosis;
use defib_engine::finding::StackLayer;

use super::Page;
use crate::api::{Level, State, blames};
use crate::report::{COLUMNS, wrap};

/// With more nodes than this, or with names that are too long for a column, nodes are shown as rows.
const NODES_WIDE: usize = 4;
/// The least width of a node's column, with a gap.
const NODE_COLUMNS: usize = 16;

impl State {
    /// Nodes × layers. A full page shows only the rows in which something is wrong, and then none.
    pub(super) fn places(&self, page: &mut Page) {
        let (header, rows) = self.rows();
        let form = |wanted: fn(bool) -> bool| {
            let rows = rows.iter().filter(|(well, _)| wanted(*well)).flat_map(|(_, row)| wrap(row, 13, COLUMNS));
            header.iter().cloned().chain(rows).collect::<Vec<_>>()
        };
        let whole = [vec![String::new()], form(|_| true)].concat();
        let wrong = if rows.iter().all(|(well, _)| *well) { Vec::new() } else { form(|well| !well) };
        page.shrinking(vec![whole, form(|_| true), wrong]);
    }

    /// The header if nodes are columns, and each row with whether all is healthy in it.
    fn rows(&self) -> (Option<String>, Vec<(bool, String)>) {
        let layers = || self.layers().into_iter();
        let well = |layer: StackLayer, scope: &str| self.cell(layer, scope).level == Level::Well;
        let (mut header, mut rows) = (None, Vec::new());
        if self.nodes.len() > NODES_WIDE || self.nodes.iter().any(|node| node.chars().count() >= NODE_COLUMNS) {
            for node in &self.nodes {
                let row: Vec<_> =
                    layers().map(|layer| format!("{} {}", layer.name(), self.cell(layer, node))).collect();
                rows.push((layers().all(|layer| well(layer, node)), format!("{node:<12} {}", row.join("  "))));
            }
        } else {
            let longest = |node| layers().map(|layer| self.cell(layer, node).to_string().chars().count()).max();
            let widths: Vec<usize> = self.nodes.iter().map(|node| longest(node).unwrap_or(0)).collect();
            let wide = |(text, width): (String, &usize)| format!("{text:<0$} ", (NODE_COLUMNS - 1).max(*width));
            let names: String = self.nodes.iter().cloned().zip(&widths).map(wide).collect();
            header = Some(format!("WHERE      {}", names.trim_end()));
            for layer in layers() {
                let cells = self.nodes.iter().map(|node| self.cell(layer, node).to_string());
                let cells: String = cells.zip(&widths).map(wide).collect();
                rows.push((self.nodes.iter().all(|node| well(layer, node)), format!("{:<10} {cells}", layer.name())));
            }
        }
        if self.stands(diagnosis::ETCD_QUORUM_LOST) {
            rows.push((false, format!("{:<10} ✗ lost", "quorum")));
        } else if let Some(root) = self.root.as_ref().filter(|root| root.scope == "cluster") {
            // It has no column, and the ticks of all nodes would deny it.
            let own = layers().find(|layer| blames(&root.finding, *layer) && self.stands(&root.finding));
            rows.extend(own.map(|layer| (false, format!("{:<10} {}", "cluster", self.cell(layer, "cluster")))));
        }
        let (well, vip) = match self.vip {
            Some(_) => (well(StackLayer::Vip, "cluster"), self.cell(StackLayer::Vip, "cluster").to_string()),
            None => (true, "- none is configured".to_owned()),
        };
        rows.push((well, format!("{:<10} {vip}", StackLayer::Vip.name())));
        (header, rows)
    }

    /// Whether a finding about the cluster is seen now.
    fn stands(&self, finding: &str) -> bool {
        self.findings.iter().any(|one| one.key.finding == finding && !one.passing)
    }
}
