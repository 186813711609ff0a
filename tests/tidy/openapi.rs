//! Generates `docs/openapi.json` from the API's types with `schemars`.
//!
//! `tests/cli/api.rs` validates real responses against the result.

use defib_journal::RecordBody;
use defib_presentation::api::{API_VERSION, ClusterStateJson, CommandResponse, EventRecordJson, PreflightJson};
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use super::{read_file, repo_root, rewrite_if_requested};

const OPENAPI_FILE: &str = "docs/openapi.json";

fn schema_generator() -> SchemaGenerator {
    SchemaSettings::draft2020_12()
        .for_serialize()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .with_transform(RecursiveTransform(remove_rust_details))
        .with_transform(RecursiveTransform(use_any_of))
        .with_transform(RecursiveTransform(format_description))
        .into_generator()
}

/// Removes the keywords that describe the Rust type and are not part of the API: integer widths, sets and defaults.
fn remove_rust_details(schema: &mut Schema) {
    for keyword in ["format", "maximum", "uniqueItems", "default"] {
        schema.remove(keyword);
    }
    if schema.get("prefixItems").is_some() {
        schema.remove("minItems");
        schema.remove("maxItems");
        schema.insert("items".to_owned(), json!(false));
    }
}

/// Writes enum variants and nullable types as `anyOf`. With `oneOf`, a known value would be invalid, because it also
/// matches the variant for the values of later versions.
fn use_any_of(schema: &mut Schema) {
    if let Some(variants) = schema.remove("oneOf") {
        schema.insert("anyOf".to_owned(), variants);
    }
    let Some(types) = schema.get("type").and_then(Value::as_array) else { return };
    let [value_type, null_type] = types.as_slice() else { return };
    let mut value = json!({ "type": value_type });
    let null_schema = json!({ "type": null_type });
    schema.remove("type");
    for keyword in ["items", "minimum"] {
        if let Some(constraint) = schema.remove(keyword) {
            value[keyword] = constraint;
        }
    }
    schema.insert("anyOf".to_owned(), json!([value, null_schema]));
}

/// Joins the lines of a doc comment and removes the brackets of rustdoc links.
fn format_description(schema: &mut Schema) {
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = description.replace('\n', " ").replace("[`", "`").replace("`]", "`");
    }
}

/// Returns the schemas of all types that the paths refer to.
fn build_schemas(mut generator: SchemaGenerator) -> Result<Map<String, Value>, String> {
    let body = generator.subschema_for::<RecordBody>();
    let mut schemas = generator.take_definitions(true);
    // schemars inlines a flattened enum, but the API publishes this one as a component.
    let record = schemas.get_mut("Record").and_then(Value::as_object_mut).ok_or("there is no schema `Record`")?;
    record.remove("anyOf").ok_or("the schema `Record` has no flattened enum")?;
    record.insert("allOf".to_owned(), json!([body]));
    Ok(schemas)
}

/// Builds a GET operation from its id, summary, parameters (location, name, description) and responses by status.
fn get_operation(name: &str, summary: &str, parameters: &[(&str, &str, &str)], responses: Value) -> Value {
    let parameter = |(location, name, description): &(&str, &str, &str)| {
        let schema = json!({ "type": if *name == "after" { "integer" } else { "string" } });
        json!({ "in": location, "name": name, "description": description, "required": *location == "path", "schema": schema })
    };
    let parameters = Vec::from_iter(parameters.iter().map(parameter));
    let mut get = json!({ "operationId": name, "summary": summary, "parameters": parameters });
    get["responses"] = responses;
    json!({ "get": get })
}

fn build_paths(generator: &mut SchemaGenerator) -> Value {
    let states = generator.subschema_for::<Vec<ClusterStateJson>>();
    let command_response = generator.subschema_for::<CommandResponse>();
    let records = generator.subschema_for::<Vec<EventRecordJson>>();
    let preflight = generator.subschema_for::<PreflightJson>();
    let json_response = |description: &str, schema: &Schema| {
        let content = json!({ "application/json": { "schema": schema } });
        json!({ "description": description, "content": content })
    };
    let text_response = |description: &str| json!({ "description": description, "content": { "text/plain": { "schema": { "type": "string" } } } });
    let health = |name: &str, summary: &str| {
        let mut path = get_operation(
            name,
            summary,
            &[],
            json!({ "200": text_response("Yes."), "503": text_response("No, with the reason.") }),
        );
        let responses = json!({ "200": { "description": "Yes." }, "503": { "description": "No." } });
        path["head"] = json!({ "operationId": format!("{name}Head"), "summary": summary, "responses": responses });
        path
    };
    json!({
        "/api/v1/status": get_operation("status", "The state of every cluster", &[("query", "cluster", "Only this cluster.")], json!({
            "200": json_response("One state for each cluster.", &states),
            "404": json_response("defib does not watch this cluster.", &command_response),
        })),
        "/api/v1/clusters/{cluster}/plans": get_operation("plans", "What defib would do, or what blocks it. Nothing is started", &[
            ("path", "cluster", "The cluster."), ("query", "playbook", "Only this playbook."), ("query", "node", "Only this node."),
        ], json!({
            "200": json_response("The plans; or `answer` is `refused`, and `text` says why.", &command_response),
            "503": json_response("defib is busy, or is ending.", &command_response),
            "504": json_response("defib's loop did not answer in time.", &command_response),
        })),
        "/api/v1/clusters/{cluster}/preflight/{node}": get_operation("preflight", "Whether a node may go down now", &[
            ("path", "cluster", "The cluster."), ("path", "node", "The node."),
        ], json!({
            "200": json_response("Yes.", &preflight),
            "404": json_response("defib does not watch this node.", &command_response),
            "409": json_response("No, or the node may not come back.", &preflight),
            "503": json_response("Unknown.", &preflight),
            "504": json_response("defib has no fresh probe results.", &command_response),
        })),
        "/api/v1/history": get_operation("history", "The newest 500 records since defib started, the oldest first", &[
            ("query", "after", "Only records with a greater `revision`."),
        ], json!({ "200": json_response("The records.", &records) })),
        "/api/v1/openapi.json": get_operation("openapi", "This document", &[], json!({ "200": json_response("The document.", &json_schema!({})) })),
        "/healthz": health("healthz", "Whether defib's loop runs"),
        "/readyz": health("readyz", "Whether defib has judged every cluster, and can write its journal"),
        "/metrics": get_operation("metrics", "The metrics for Prometheus", &[], json!({ "200": text_response("The metrics.") })),
    })
}

fn build_document() -> Result<String, String> {
    let mut generator = schema_generator();
    let paths = build_paths(&mut generator);
    let description = "What defib knows about its clusters. Nothing here changes anything. Within a version, keys may be \
                 added, but never renamed or removed.";
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "defib", "version": API_VERSION.to_string(), "description": description },
        "paths": paths,
        "components": { "schemas": build_schemas(generator)? },
    });
    serde_json::to_string_pretty(&document).map(|text| text + "\n").map_err(|error| error.to_string())
}

#[test]
fn openapi_document_is_up_to_date() -> Result<(), String> {
    let file = repo_root().join(OPENAPI_FILE);
    let generated = build_document()?;
    rewrite_if_requested(&file, &generated)?;
    assert!(
        read_file(&file)? == generated,
        "{OPENAPI_FILE} is out of date: UPDATE_REFERENCE=1 cargo test -p defib --test tidy"
    );
    Ok(())
}
