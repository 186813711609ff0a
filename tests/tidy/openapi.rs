//! `docs/openapi.json`, made from the types that the API sends: their fields, comments and `serde` attributes.
//!
//! The sources are formatted, so they are read line by line. What this reader does not understand is an error.
//! `tests/cli/api.rs` holds real answers against the result.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{files, read, root};

const FILE: &str = "docs/openapi.json";
/// The folders with the types, each with the prefix of their names in the document.
const FOLDERS: [(&str, &str); 2] = [("src/show/api", ""), ("src/journal", "Journal")];

/// A type, a field or a variant, with what stands above it and below it.
#[derive(Clone, Debug, Default)]
struct Item {
    line: String,
    about: Vec<String>,
    serde: BTreeMap<String, String>,
    serialized: bool,
    inner: Vec<Item>,
}

/// The items of these lines, which have this indentation.
fn items(lines: &[&str], indent: usize) -> Vec<Item> {
    let (mut all, mut next, mut at) = (Vec::new(), Item::default(), 0);
    while let Some(line) = lines.get(at).map(|line| line.trim()) {
        at += 1;
        if let Some(about) = line.strip_prefix("///") {
            next.about.push(about.trim().replace("[`", "`").replace("`]", "`"));
        } else if let Some(words) = line.strip_prefix("#[serde(").and_then(|rest| rest.strip_suffix(")]")) {
            let pairs = words.split(", ").map(|word| word.split_once(" = ").unwrap_or((word, "")));
            next.serde.extend(pairs.map(|(key, value)| (key.to_owned(), value.trim_matches('"').to_owned())));
        } else if line.starts_with("#[") {
            next.serialized |= line.contains("Serialize");
        } else if !line.is_empty() && !line.starts_with("//") {
            let deeper = |line: &&&str| line.is_empty() || line.len() - line.trim_start().len() > indent;
            let below = lines[at..].iter().take_while(deeper).count();
            next.inner = items(&lines[at..at + below], indent + 4);
            next.line = line.trim_end_matches([',', '{', ' ']).to_owned();
            at += below;
            all.extend((!line.starts_with('}')).then_some(std::mem::take(&mut next)));
        }
    }
    all
}

/// All types that can be sent, by their names in the document, and the schemas of those that are.
#[derive(Default)]
struct Types {
    known: BTreeMap<String, (&'static str, Item)>,
    schemas: Map<String, Value>,
}

impl Types {
    fn read() -> Result<Types, String> {
        let mut types = Types::default();
        for (folder, prefix) in FOLDERS {
            for file in files(root().join(folder), "rs")? {
                for item in items(&Vec::from_iter(read(&file)?.lines()), 0).into_iter().filter(|item| item.serialized) {
                    let ["pub", "struct" | "enum", name] = Vec::from_iter(item.line.split(' '))[..] else { continue };
                    if let Some((_, twin)) = types.known.insert(format!("{prefix}{name}"), (prefix, item.clone())) {
                        return Err(format!("{folder} has `{}` twice", twin.line));
                    }
                }
            }
        }
        Ok(types)
    }

    /// The schema of a type as it is written in the folder with this prefix.
    fn of(&mut self, written: &str, prefix: &'static str) -> Result<Value, String> {
        let around = |open: &str, close: &str| written.strip_prefix(open)?.strip_suffix(close);
        if let Some(inner) = around("Option<", ">") {
            return Ok(json!({ "anyOf": [self.of(inner, prefix)?, { "type": "null" }] }));
        } else if let Some(inner) = around("Box<", ">") {
            return self.of(inner, prefix);
        } else if let Some(inner) = ["Vec<", "BTreeSet<", "VecDeque<"].iter().find_map(|open| around(open, ">")) {
            return Ok(json!({ "type": "array", "items": self.of(inner, prefix)? }));
        } else if let Some(inner) = around("BTreeMap<String, ", ">") {
            return Ok(json!({ "type": "object", "additionalProperties": self.of(inner, prefix)? }));
        } else if let Some(inner) = around("(", ")") {
            let parts: Result<Vec<_>, _> = inner.split(", ").map(|part| self.of(part, prefix)).collect();
            return Ok(json!({ "type": "array", "prefixItems": parts?, "items": false }));
        }
        Ok(match written {
            "String" | "&'static str" => json!({ "type": "string" }),
            "bool" => json!({ "type": "boolean" }),
            "u8" | "u16" | "u32" | "u64" | "usize" => json!({ "type": "integer", "minimum": 0 }),
            "i32" | "i64" => json!({ "type": "integer" }),
            "f32" | "f64" => json!({ "type": "number" }),
            "Value" => json!({}),
            _ => {
                let (name, prefix, item) = self.find(written, prefix)?;
                if self.schemas.insert(name.clone(), self.schemas.get(&name).cloned().unwrap_or_default()).is_none() {
                    let schema = match item.line.starts_with("pub enum") {
                        true => self.variants(&item, prefix)?,
                        false => self.object(&item.inner, prefix)?,
                    };
                    self.schemas.insert(name.clone(), described(schema, &item));
                }
                json!({ "$ref": format!("#/components/schemas/{name}") })
            }
        })
    }

    /// A type of the same folder, or else of the journal.
    fn find(&self, written: &str, prefix: &'static str) -> Result<(String, &'static str, Item), String> {
        let name = written.rsplit("::").next().unwrap_or(written);
        let own = (!written.starts_with("body::") && !written.starts_with("defib_journal::")).then_some(prefix);
        let mut names = own.into_iter().chain(["Journal"]).map(|prefix| format!("{prefix}{name}"));
        let found = names.find_map(|name| self.known.get(&name).map(|(prefix, item)| (name, *prefix, item.clone())));
        found.ok_or_else(|| format!("tests/tidy/openapi.rs does not know the type {written}"))
    }

    fn object(&mut self, fields: &[Item], prefix: &'static str) -> Result<Value, String> {
        let (mut properties, mut required, mut beside) = (Map::new(), Vec::new(), Vec::new());
        for field in fields.iter().filter(|field| !field.serde.contains_key("skip")) {
            let (name, written) = field.line.split_once(": ").ok_or_else(|| format!("no field: {}", field.line))?;
            let name = field.serde.get("rename").map_or(name.rsplit(' ').next().unwrap_or(name), String::as_str);
            if !field.serde.contains_key("flatten") {
                properties.insert(name.to_owned(), described(self.of(written, prefix)?, field));
                required.extend((!field.serde.contains_key("skip_serializing_if")).then(|| json!(name)));
                continue;
            }
            match self.find(written, prefix)? {
                (_, _, item) if item.line.starts_with("pub enum") => beside.push(self.of(written, prefix)?),
                (_, prefix, item) => {
                    let inner = self.object(&item.inner, prefix)?;
                    properties.extend(inner["properties"].as_object().cloned().unwrap_or_default());
                    required.extend(inner["required"].as_array().cloned().unwrap_or_default());
                }
            }
        }
        let mut object = json!({ "type": "object", "properties": properties, "required": required });
        if !beside.is_empty() {
            object["allOf"] = json!(beside);
        }
        Ok(object)
    }

    fn variants(&mut self, item: &Item, prefix: &'static str) -> Result<Value, String> {
        if item.serde.get("rename_all").is_none_or(|case| case != "kebab-case") {
            return Err(format!("the variants of `{}` are not in kebab-case", item.line));
        }
        let mut forms = Vec::new();
        for variant in &item.inner {
            let (name, held) = variant.line.split_once('(').unwrap_or((&variant.line, ""));
            let held = held.strip_suffix(')').map(|held| self.of(held, prefix)).transpose()?;
            let word = json!({ "const": kebab(name) });
            let mut object = self.object(&variant.inner, prefix)?;
            let form = match (item.serde.get("tag"), item.serde.get("content"), held) {
                (_, _, held) if variant.serde.contains_key("untagged") => {
                    let mut form = held.unwrap_or(object);
                    form["title"] = json!("of a later version");
                    form
                }
                (None, None, None) if variant.inner.is_empty() => word,
                (Some(tag), Some(content), Some(held)) => {
                    json!({ "type": "object", "properties": { tag: word, content: held }, "required": [tag, content] })
                }
                (Some(tag), None, None) => {
                    object["properties"][tag] = word;
                    object["required"].as_array_mut().into_iter().for_each(|all| all.push(json!(tag)));
                    object
                }
                _ => return Err(format!("tests/tidy/openapi.rs does not know the form of {}", variant.line)),
            };
            forms.push(described(form, variant));
        }
        Ok(json!({ "anyOf": forms }))
    }
}

fn described(mut schema: Value, item: &Item) -> Value {
    schema["description"] = json!(item.about.join(" "));
    schema
}

fn kebab(name: &str) -> String {
    let letter = |(at, letter): (usize, char)| match letter.is_ascii_uppercase() && at > 0 {
        true => format!("-{}", letter.to_ascii_lowercase()),
        false => letter.to_ascii_lowercase().to_string(),
    };
    name.chars().enumerate().map(letter).collect()
}

/// A GET: its name, what it is for, its parameters, and its answers by status.
fn get(name: &str, summary: &str, parameters: &[(&str, &str, &str)], responses: Value) -> Value {
    let parameter = |(place, name, about): &(&str, &str, &str)| {
        let schema = json!({ "type": if *name == "after" { "integer" } else { "string" } });
        json!({ "in": place, "name": name, "description": about, "required": *place == "path", "schema": schema })
    };
    let parameters = Vec::from_iter(parameters.iter().map(parameter));
    let mut get = json!({ "operationId": name, "summary": summary, "parameters": parameters });
    get["responses"] = responses;
    json!({ "get": get })
}

fn paths(types: &mut Types) -> Result<Value, String> {
    let mut answer = |about: &str, written: &str| {
        let content = json!({ "application/json": { "schema": types.of(written, "")? } });
        Ok::<_, String>(json!({ "description": about, "content": content }))
    };
    let text =
        |about: &str| json!({ "description": about, "content": { "text/plain": { "schema": { "type": "string" } } } });
    let health = |name: &str, summary: &str| {
        let mut path = get(name, summary, &[], json!({ "200": text("Yes."), "503": text("No, with the reason.") }));
        let responses = json!({ "200": { "description": "Yes." }, "503": { "description": "No." } });
        path["head"] = json!({ "operationId": format!("{name}Head"), "summary": summary, "responses": responses });
        path
    };
    Ok(json!({
        "/api/v1/status": get("status", "The state of every cluster", &[("query", "cluster", "Only this cluster.")], json!({
            "200": answer("One state for each cluster.", "Vec<State>")?,
            "404": answer("defib does not watch this cluster.", "Answer")?,
        })),
        "/api/v1/clusters/{cluster}/plans": get("plans", "What defib would do, or what blocks it. Nothing is started", &[
            ("path", "cluster", "The cluster."), ("query", "playbook", "Only this playbook."), ("query", "node", "Only this node."),
        ], json!({
            "200": answer("The plans; or `answer` is `refused`, and `text` says why.", "Answer")?,
            "503": answer("defib is busy, or is ending.", "Answer")?,
            "504": answer("defib's loop did not answer in time.", "Answer")?,
        })),
        "/api/v1/history": get("history", "The newest 500 records since defib started, the oldest first", &[
            ("query", "after", "Only records with a greater `revision`."),
        ], json!({ "200": answer("The records.", "Vec<Record>")? })),
        "/api/v1/openapi.json": get("openapi", "This document", &[], json!({ "200": answer("The document.", "Value")? })),
        "/healthz": health("healthz", "Whether defib's loop runs"),
        "/readyz": health("readyz", "Whether defib has judged every cluster, and can write its journal"),
        "/metrics": get("metrics", "The metrics for Prometheus", &[], json!({ "200": text("The metrics.") })),
    }))
}

fn document() -> Result<String, String> {
    let mut types = Types::read()?;
    let about = "What defib knows about its clusters. Nothing here changes anything. Within a version, keys may be \
                 added, but never renamed or removed.";
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "defib", "version": defib::api::API_VERSION.to_string(), "description": about },
        "paths": paths(&mut types)?,
        "components": { "schemas": types.schemas },
    });
    serde_json::to_string_pretty(&document).map(|text| text + "\n").map_err(|error| error.to_string())
}

#[test]
fn the_description_of_the_api_is_that_of_its_types() -> Result<(), String> {
    let (file, made) = (root().join(FILE), document()?);
    if std::env::var_os("UPDATE_REFERENCE").is_some_and(|value| value == "1") {
        assert!(std::env::var_os("CI").is_none(), "the reference is not rewritten in CI");
        std::fs::write(&file, &made).map_err(|error| format!("{FILE}: {error}"))?;
    }
    assert!(read(&file)? == made, "{FILE} is out of date: UPDATE_REFERENCE=1 cargo test -p defib --test tidy");
    Ok(())
}
