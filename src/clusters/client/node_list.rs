//! Lists the nodes of a cluster, like `kubectl get nodes -o wide`.
//!
//! The API server builds the table from its cache, without etcd. A row takes 200 bytes, a Node object 10,000.

use std::net::IpAddr;

use defib_engine::observation::ProbeFailure;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use serde::Deserialize;
use serde_json::Value;

use super::kubernetes::ApiServerClient;

const NODES_PATH: &str = "/api/v1/nodes?resourceVersion=0&includeObject=None";
const TABLE_MEDIA_TYPE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
/// Enough for several times [`NODES_MAX`] rows. A larger list is a failure and is never read partially.
const TABLE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Kubernetes supports at most this many nodes.
pub(crate) const NODES_MAX: usize = 5_000;

/// The details of a Node that the API server reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubernetesNodeDetails {
    /// The node's internal IP address.
    pub internal_ip: Option<IpAddr>,
    /// The kubelet version.
    pub kubelet_version: Option<String>,
    /// Whether the node is unschedulable, which indicates maintenance.
    pub is_cordoned: bool,
    /// Whether the node has the `control-plane` role.
    pub is_control_plane: bool,
}

/// One row of the node table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedNode {
    pub name: String,
    /// Whether the node's status is Ready.
    pub is_ready: bool,
    pub details: KubernetesNodeDetails,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeTable {
    column_definitions: Vec<NodeTableColumn>,
    rows: Option<Vec<NodeTableRow>>,
}

#[derive(Deserialize)]
struct NodeTableColumn {
    name: String,
}

#[derive(Deserialize)]
struct NodeTableRow {
    cells: Vec<Value>,
}

impl ApiServerClient {
    /// Lists all nodes, on a dedicated connection.
    ///
    /// # Errors
    /// [`ProbeError`]; `Unauthorized` if defib lacks the role.
    pub async fn list_nodes(&self, deadline: StallExcludingInstant) -> Result<Vec<ListedNode>, ProbeError> {
        let response = self
            .connect_uncached(deadline)
            .await?
            .with_body_limit(TABLE_BYTES_MAX)
            .get_with_accept(NODES_PATH, TABLE_MEDIA_TYPE, deadline)
            .await?
            .error_if_unauthorized()?;
        if response.status != 200 {
            return Err(response.into_failure().into());
        }
        parse_node_table(&response.body)
            .ok_or_else(|| ProbeFailure::MalformedResponse("expected a table of nodes".to_owned()).into())
    }
}

fn parse_node_table(body: &str) -> Option<Vec<ListedNode>> {
    let table: NodeTable = serde_json::from_str(body).ok()?;
    let column = |name: &str| table.column_definitions.iter().position(|column| column.name == name);
    let name = column("Name")?;
    let status = column("Status")?;
    let roles = column("Roles");
    let version = column("Version");
    let address = column("Internal-IP");
    let parse_row = |row: &NodeTableRow| {
        let cell = |index: Option<usize>| row.cells.get(index?)?.as_str();
        let cell_contains =
            |index, value: &str| cell(index).is_some_and(|values| values.split(',').any(|item| item == value));
        let details = KubernetesNodeDetails {
            internal_ip: cell(address).and_then(|address| address.parse().ok()),
            kubelet_version: cell(version).map(sanitize_server_text).filter(|version| !version.is_empty()),
            is_cordoned: cell_contains(Some(status), "SchedulingDisabled"),
            is_control_plane: cell_contains(roles, "control-plane"),
        };
        Some(ListedNode {
            name: sanitize_server_text(cell(Some(name))?),
            is_ready: cell_contains(Some(status), "Ready"),
            details,
        })
    };
    table.rows.iter().flatten().map(parse_row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_columns_by_name_and_rejects_non_tables() {
        let table = r#"{"kind":"Table","columnDefinitions":[{"name":"Name"},{"name":"Status"},{"name":"Roles"},
            {"name":"Age"},{"name":"Version"},{"name":"Internal-IP"}],"rows":[
            {"cells":["cp1","Ready","control-plane,etcd","9d","v1.34.4","192.0.2.1"],"object":null},
            {"cells":["w1","NotReady,SchedulingDisabled","<none>","9d","","<none>"],"object":null}]}"#;
        let internal_ip = Some([192, 0, 2, 1].into());
        let kubelet_version = Some("v1.34.4".to_owned());
        let first = KubernetesNodeDetails { internal_ip, kubelet_version, is_cordoned: false, is_control_plane: true };
        let second = KubernetesNodeDetails { is_cordoned: true, ..KubernetesNodeDetails::default() };
        let listed = |name: &str, is_ready, details| ListedNode { name: name.to_owned(), is_ready, details };
        assert_eq!(parse_node_table(table), Some(vec![listed("cp1", true, first), listed("w1", false, second)]));
        let rows = vec![r#"{"cells":["w","NotReady"]}"#; 7_000].join(",");
        let large = format!(r#"{{"columnDefinitions":[{{"name":"Name"}},{{"name":"Status"}}],"rows":[{rows}]}}"#);
        assert_eq!(parse_node_table(&large).map(|nodes| nodes.len()), Some(7_000), "no row is dropped");
        let empty = r#"{"columnDefinitions":[{"name":"Name"},{"name":"Status"}],"rows":null}"#;
        assert_eq!(parse_node_table(empty), Some(Vec::new()));
        for invalid in ["", "ok", r#"{"kind":"NodeList","items":[]}"#, &empty.replace("null", r#"[{"cells":[1]}]"#)] {
            assert_eq!(parse_node_table(invalid), None, "{invalid}");
        }
    }
}
