//! Generates `docs/openapi.json` from the API's types: their fields, doc comments and `serde` attributes.
//!
//! The sources are formatted, so they are parsed line by line. Unsupported syntax is an error. `tests/cli/api.rs`
//! validates real responses against the result.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{find_files, read_file, repo_root};

const OPENAPI_FILE: &str = "docs/openapi.json";
/// The directories with the types, each with the prefix of its schema names.
const TYPE_DIRS: [(&str, &str); 2] = [("src/presentation/api", ""), ("src/journal", "Journal")];

/// A parsed type, field or variant, with its comments, attributes and children.
#[derive(Clone, Debug, Default)]
struct SourceItem {
    line: String,
    docs: Vec<String>,
    serde: BTreeMap<String, String>,
    serialized: bool,
    children: Vec<SourceItem>,
}

/// Parses the items at this indentation.
fn parse_items(lines: &[&str], indent: usize) -> Vec<SourceItem> {
    let mut parsed = Vec::new();
    let mut next = SourceItem::default();
    let mut index = 0;
    while let Some(line) = lines.get(index).map(|line| line.trim()) {
        index += 1;
        if let Some(doc) = line.strip_prefix("///") {
            next.docs.push(doc.trim().replace("[`", "`").replace("`]", "`"));
        } else if let Some(attributes) = line.strip_prefix("#[serde(").and_then(|rest| rest.strip_suffix(")]")) {
            let pairs = attributes.split(", ").map(|attribute| attribute.split_once(" = ").unwrap_or((attribute, "")));
            next.serde.extend(pairs.map(|(key, value)| (key.to_owned(), value.trim_matches('"').to_owned())));
        } else if line.starts_with("#[") {
            next.serialized |= line.contains("Serialize");
        } else if !line.is_empty() && !line.starts_with("//") {
            let deeper = |line: &&&str| line.is_empty() || line.len() - line.trim_start().len() > indent;
            let body_len = lines[index..].iter().take_while(deeper).count();
            next.children = parse_items(&lines[index..index + body_len], indent + 4);
            next.line = line.trim_end_matches([',', '{', ' ']).to_owned();
            index += body_len;
            parsed.extend((!line.starts_with('}')).then_some(std::mem::take(&mut next)));
        }
    }
    parsed
}

/// All serializable types by schema name, and the schemas of those in use.
#[derive(Default)]
struct SchemaRegistry {
    known: BTreeMap<String, (&'static str, SourceItem)>,
    schemas: Map<String, Value>,
}

impl SchemaRegistry {
    fn from_sources() -> Result<SchemaRegistry, String> {
        let mut types = SchemaRegistry::default();
        for (dir, prefix) in TYPE_DIRS {
            for file in find_files(repo_root().join(dir), "rs")? {
                for item in parse_items(&Vec::from_iter(read_file(&file)?.lines()), 0)
                    .into_iter()
                    .filter(|item| item.serialized)
                {
                    let ["pub", "struct" | "enum", name] = Vec::from_iter(item.line.split(' '))[..] else { continue };
                    if let Some((_, duplicate)) = types.known.insert(format!("{prefix}{name}"), (prefix, item.clone()))
                    {
                        return Err(format!("{dir} has `{}` twice", duplicate.line));
                    }
                }
            }
        }
        Ok(types)
    }

    /// Returns the schema of a type as written in the directory with this prefix.
    fn schema_for(&mut self, type_text: &str, prefix: &'static str) -> Result<Value, String> {
        let strip_wrapper = |open: &str, close: &str| type_text.strip_prefix(open)?.strip_suffix(close);
        if let Some(inner) = strip_wrapper("Option<", ">") {
            return Ok(json!({ "anyOf": [self.schema_for(inner, prefix)?, { "type": "null" }] }));
        } else if let Some(inner) = strip_wrapper("Box<", ">") {
            return self.schema_for(inner, prefix);
        } else if let Some(inner) = ["Vec<", "BTreeSet<", "VecDeque<"].iter().find_map(|open| strip_wrapper(open, ">"))
        {
            return Ok(json!({ "type": "array", "items": self.schema_for(inner, prefix)? }));
        } else if let Some(inner) = strip_wrapper("BTreeMap<String, ", ">") {
            return Ok(json!({ "type": "object", "additionalProperties": self.schema_for(inner, prefix)? }));
        } else if let Some(inner) = strip_wrapper("(", ")") {
            let parts: Result<Vec<_>, _> = inner.split(", ").map(|part| self.schema_for(part, prefix)).collect();
            return Ok(json!({ "type": "array", "prefixItems": parts?, "items": false }));
        }
        Ok(match type_text {
            "String" | "&'static str" => json!({ "type": "string" }),
            "bool" => json!({ "type": "boolean" }),
            "u8" | "u16" | "u32" | "u64" | "usize" => json!({ "type": "integer", "minimum": 0 }),
            "i32" | "i64" => json!({ "type": "integer" }),
            "f32" | "f64" => json!({ "type": "number" }),
            "Value" => json!({}),
            _ => {
                let (name, prefix, item) = self.find_type(type_text, prefix)?;
                if self.schemas.insert(name.clone(), self.schemas.get(&name).cloned().unwrap_or_default()).is_none() {
                    let schema = match item.line.starts_with("pub enum") {
                        true => self.enum_schema(&item, prefix)?,
                        false => self.object_schema(&item.children, prefix)?,
                    };
                    self.schemas.insert(name.clone(), with_description(schema, &item));
                }
                json!({ "$ref": format!("#/components/schemas/{name}") })
            }
        })
    }

    /// Looks up a type in the same directory, or else in the journal.
    fn find_type(&self, type_text: &str, prefix: &'static str) -> Result<(String, &'static str, SourceItem), String> {
        let name = type_text.rsplit("::").next().unwrap_or(type_text);
        let local_prefix =
            (!type_text.starts_with("body::") && !type_text.starts_with("defib_journal::")).then_some(prefix);
        let mut names = local_prefix.into_iter().chain(["Journal"]).map(|prefix| format!("{prefix}{name}"));
        let found = names.find_map(|name| self.known.get(&name).map(|(prefix, item)| (name, *prefix, item.clone())));
        found.ok_or_else(|| format!("tests/tidy/openapi.rs does not know the type {type_text}"))
    }

    fn object_schema(&mut self, fields: &[SourceItem], prefix: &'static str) -> Result<Value, String> {
        let mut properties = Map::new();
        let mut required = Vec::new();
        let mut flattened = Vec::new();
        for field in fields.iter().filter(|field| !field.serde.contains_key("skip")) {
            let (name, type_text) = field.line.split_once(": ").ok_or_else(|| format!("no field: {}", field.line))?;
            let name = field.serde.get("rename").map_or(name.rsplit(' ').next().unwrap_or(name), String::as_str);
            if !field.serde.contains_key("flatten") {
                properties.insert(name.to_owned(), with_description(self.schema_for(type_text, prefix)?, field));
                required.extend((!field.serde.contains_key("skip_serializing_if")).then(|| json!(name)));
                continue;
            }
            match self.find_type(type_text, prefix)? {
                (_, _, item) if item.line.starts_with("pub enum") => {
                    flattened.push(self.schema_for(type_text, prefix)?)
                }
                (_, prefix, item) => {
                    let inner = self.object_schema(&item.children, prefix)?;
                    properties.extend(inner["properties"].as_object().cloned().unwrap_or_default());
                    required.extend(inner["required"].as_array().cloned().unwrap_or_default());
                }
            }
        }
        let mut object = json!({ "type": "object", "properties": properties, "required": required });
        if !flattened.is_empty() {
            object["allOf"] = json!(flattened);
        }
        Ok(object)
    }

    fn enum_schema(&mut self, item: &SourceItem, prefix: &'static str) -> Result<Value, String> {
        if item.serde.get("rename_all").is_none_or(|case| case != "kebab-case") {
            return Err(format!("the variants of `{}` are not in kebab-case", item.line));
        }
        let mut forms = Vec::new();
        for variant in &item.children {
            let (name, payload) = variant.line.split_once('(').unwrap_or((&variant.line, ""));
            let payload = payload.strip_suffix(')').map(|payload| self.schema_for(payload, prefix)).transpose()?;
            let tag_value = json!({ "const": to_kebab_case(name) });
            let mut object = self.object_schema(&variant.children, prefix)?;
            let form = match (item.serde.get("tag"), item.serde.get("content"), payload) {
                (_, _, payload) if variant.serde.contains_key("untagged") => {
                    let mut form = payload.unwrap_or(object);
                    form["title"] = json!("of a later version");
                    form
                }
                (None, None, None) if variant.children.is_empty() => tag_value,
                (Some(tag), Some(content), Some(payload)) => {
                    json!({ "type": "object", "properties": { tag: tag_value, content: payload }, "required": [tag, content] })
                }
                (Some(tag), None, None) => {
                    object["properties"][tag] = tag_value;
                    object["required"].as_array_mut().into_iter().for_each(|required| required.push(json!(tag)));
                    object
                }
                _ => return Err(format!("tests/tidy/openapi.rs does not know the form of {}", variant.line)),
            };
            forms.push(with_description(form, variant));
        }
        Ok(json!({ "anyOf": forms }))
    }
}

fn with_description(mut schema: Value, item: &SourceItem) -> Value {
    schema["description"] = json!(item.docs.join(" "));
    schema
}

fn to_kebab_case(name: &str) -> String {
    let letter = |(index, letter): (usize, char)| match letter.is_ascii_uppercase() && index > 0 {
        true => format!("-{}", letter.to_ascii_lowercase()),
        false => letter.to_ascii_lowercase().to_string(),
    };
    name.chars().enumerate().map(letter).collect()
}

/// Builds a GET operation from its id, summary, parameters and responses by status.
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

fn build_paths(types: &mut SchemaRegistry) -> Result<Value, String> {
    let mut json_response = |description: &str, type_text: &str| {
        let content = json!({ "application/json": { "schema": types.schema_for(type_text, "")? } });
        Ok::<_, String>(json!({ "description": description, "content": content }))
    };
    let text = |description: &str| json!({ "description": description, "content": { "text/plain": { "schema": { "type": "string" } } } });
    let health = |name: &str, summary: &str| {
        let mut path =
            get_operation(name, summary, &[], json!({ "200": text("Yes."), "503": text("No, with the reason.") }));
        let responses = json!({ "200": { "description": "Yes." }, "503": { "description": "No." } });
        path["head"] = json!({ "operationId": format!("{name}Head"), "summary": summary, "responses": responses });
        path
    };
    Ok(json!({
        "/api/v1/status": get_operation("status", "The state of every cluster", &[("query", "cluster", "Only this cluster.")], json!({
            "200": json_response("One state for each cluster.", "Vec<State>")?,
            "404": json_response("defib does not watch this cluster.", "Answer")?,
        })),
        "/api/v1/clusters/{cluster}/plans": get_operation("plans", "What defib would do, or what blocks it. Nothing is started", &[
            ("path", "cluster", "The cluster."), ("query", "playbook", "Only this playbook."), ("query", "node", "Only this node."),
        ], json!({
            "200": json_response("The plans; or `answer` is `refused`, and `text` says why.", "Answer")?,
            "503": json_response("defib is busy, or is ending.", "Answer")?,
            "504": json_response("defib's loop did not answer in time.", "Answer")?,
        })),
        "/api/v1/history": get_operation("history", "The newest 500 records since defib started, the oldest first", &[
            ("query", "after", "Only records with a greater `revision`."),
        ], json!({ "200": json_response("The records.", "Vec<Record>")? })),
        "/api/v1/openapi.json": get_operation("openapi", "This document", &[], json!({ "200": json_response("The document.", "Value")? })),
        "/healthz": health("healthz", "Whether defib's loop runs"),
        "/readyz": health("readyz", "Whether defib has judged every cluster, and can write its journal"),
        "/metrics": get_operation("metrics", "The metrics for Prometheus", &[], json!({ "200": text("The metrics.") })),
    }))
}

fn build_document() -> Result<String, String> {
    let mut types = SchemaRegistry::from_sources()?;
    let description = "What defib knows about its clusters. Nothing here changes anything. Within a version, keys may be \
                 added, but never renamed or removed.";
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "defib", "version": defib_presentation::api::API_VERSION.to_string(), "description": description },
        "paths": build_paths(&mut types)?,
        "components": { "schemas": types.schemas },
    });
    serde_json::to_string_pretty(&document).map(|text| text + "\n").map_err(|error| error.to_string())
}

#[test]
fn openapi_document_is_up_to_date() -> Result<(), String> {
    let file = repo_root().join(OPENAPI_FILE);
    let generated = build_document()?;
    if std::env::var_os("UPDATE_REFERENCE").is_some_and(|value| value == "1") {
        assert!(std::env::var_os("CI").is_none(), "the reference is not rewritten in CI");
        std::fs::write(&file, &generated).map_err(|error| format!("{OPENAPI_FILE}: {error}"))?;
    }
    assert!(
        read_file(&file)? == generated,
        "{OPENAPI_FILE} is out of date: UPDATE_REFERENCE=1 cargo test -p defib --test tidy"
    );
    Ok(())
}
