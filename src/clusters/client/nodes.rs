//! The nodes of a cluster, as `kubectl get nodes -o wide` lists them.
//!
//! The API server makes that table from its cache, without etcd. A row takes 200 bytes, the node's object 10,000.

use std::net::IpAddr;

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::ProbeFailure;
use serde::Deserialize;
use serde_json::Value;

use super::kubernetes::Kubernetes;
use super::{Trouble, detail};

const PATH: &str = "/api/v1/nodes?resourceVersion=0&includeObject=None";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
/// Enough for several times [`NODES_MAX`] rows. A larger list is a failure, and is never read in part.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// Kubernetes supports at most this many nodes.
pub(crate) const NODES_MAX: usize = 5_000;

/// What Kubernetes knows of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Its internal address.
    pub address: Option<IpAddr>,
    /// The version of its kubelet.
    pub version: Option<String>,
    /// It takes no new pods: somebody works on it.
    pub cordoned: bool,
    /// It has the role of a control plane.
    pub control_plane: bool,
}

/// One row of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// The node's name.
    pub name: String,
    /// Kubernetes calls it Ready.
    pub ready: bool,
    /// The rest.
    pub node: Node,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Table {
    column_definitions: Vec<Column>,
    rows: Option<Vec<Row>>,
}

#[derive(Deserialize)]
struct Column {
    name: String,
}

#[derive(Deserialize)]
struct Row {
    cells: Vec<Value>,
}

impl Kubernetes {
    /// All nodes, over a connection of their own.
    ///
    /// # Errors
    /// [`Trouble`]; `Unauthorized` if defib lacks the role.
    pub async fn nodes(&self, until: AwakeInstant) -> Result<Vec<Listed>, Trouble> {
        let answer = self.open(until).await?.reading(BYTES_MAX).get_as(PATH, TABLE, until).await?.authorized()?;
        if answer.status != 200 {
            return Err(answer.into_failure().into());
        }
        read(&answer.body).ok_or_else(|| ProbeFailure::Malformed("no table of nodes".to_owned()).into())
    }
}

fn read(body: &str) -> Option<Vec<Listed>> {
    let table: Table = serde_json::from_str(body).ok()?;
    let column = |name: &str| table.column_definitions.iter().position(|column| column.name == name);
    let (name, status) = (column("Name")?, column("Status")?);
    let (roles, version, address) = (column("Roles"), column("Version"), column("Internal-IP"));
    let listed = |row: &Row| {
        let cell = |at: Option<usize>| row.cells.get(at?)?.as_str();
        let has = |at, word: &str| cell(at).is_some_and(|words| words.split(',').any(|one| one == word));
        let node = Node {
            address: cell(address).and_then(|address| address.parse().ok()),
            version: cell(version).map(detail).filter(|version| !version.is_empty()),
            cordoned: has(Some(status), "SchedulingDisabled"),
            control_plane: has(roles, "control-plane"),
        };
        Some(Listed { name: detail(cell(Some(name))?), ready: has(Some(status), "Ready"), node })
    };
    table.rows.iter().flatten().map(listed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_columns_are_found_by_their_names_and_anything_else_is_no_table() {
        let table = r#"{"kind":"Table","columnDefinitions":[{"name":"Name"},{"name":"Status"},{"name":"Roles"},
            {"name":"Age"},{"name":"Version"},{"name":"Internal-IP"}],"rows":[
            {"cells":["cp1","Ready","control-plane,etcd","9d","v1.34.4","192.0.2.1"],"object":null},
            {"cells":["w1","NotReady,SchedulingDisabled","<none>","9d","","<none>"],"object":null}]}"#;
        let (address, version) = (Some([192, 0, 2, 1].into()), Some("v1.34.4".to_owned()));
        let first = Node { address, version, cordoned: false, control_plane: true };
        let second = Node { cordoned: true, ..Node::default() };
        let listed = |name: &str, ready, node| Listed { name: name.to_owned(), ready, node };
        assert_eq!(read(table), Some(vec![listed("cp1", true, first), listed("w1", false, second)]));
        let rows = vec![r#"{"cells":["w","NotReady"]}"#; 7_000].join(",");
        let large = format!(r#"{{"columnDefinitions":[{{"name":"Name"}},{{"name":"Status"}}],"rows":[{rows}]}}"#);
        assert_eq!(read(&large).map(|nodes| nodes.len()), Some(7_000), "no row is dropped");
        let empty = r#"{"columnDefinitions":[{"name":"Name"},{"name":"Status"}],"rows":null}"#;
        assert_eq!(read(empty), Some(Vec::new()));
        for other in ["", "ok", r#"{"kind":"NodeList","items":[]}"#, &empty.replace("null", r#"[{"cells":[1]}]"#)] {
            assert_eq!(read(other), None, "{other}");
        }
    }
}
