//! Selects a context from several kubeconfig files, by the rules of client-go's `clientcmd`.
//!
//! The first file that sets `current-context` wins. So does the first file that defines a context, cluster or user of
//! some name, and later files add no keys to that entry. A context may refer to entries in other files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{MAX_SUGGESTIONS, entry_name, list_items};
use crate::yaml::{self, YamlError, YamlErrors, YamlNode, YamlReader};

/// The size limit of one file. An operator's kubeconfig takes about 6 KiB for each cluster.
const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// One parsed file.
pub struct KubeconfigFile {
    path: PathBuf,
    source: String,
    root: YamlNode,
}

/// A named context, cluster or user, and the file that defines it.
#[derive(Clone, Copy)]
pub struct KubeconfigEntry<'f> {
    pub name: &'f str,
    /// The entry's own keys.
    pub fields: &'f YamlNode,
    file: &'f KubeconfigFile,
}

/// A context with its cluster and its user.
pub struct MergedContext<'f> {
    pub name: &'f str,
    pub cluster: KubeconfigEntry<'f>,
    pub user: Option<KubeconfigEntry<'f>>,
}

/// The value of an entry that has only a name.
static NO_FIELDS: YamlNode =
    YamlNode { position: yaml::SourcePosition { line: 1, column: 1 }, value: yaml::YamlValue::Null };

impl KubeconfigFile {
    /// Reads and parses a file. An empty file is valid.
    ///
    /// # Errors
    /// The file cannot be read, or is not a kubeconfig.
    pub fn read(path: &Path) -> Result<KubeconfigFile, YamlErrors> {
        KubeconfigFile::parse(path, yaml::read_text_file(path, MAX_FILE_BYTES)?)
    }

    fn parse(path: &Path, source: String) -> Result<KubeconfigFile, YamlErrors> {
        let reader = YamlReader::new(path, &source);
        let root = yaml::parse_lenient_yaml(&reader);
        if let Some(root) = &root
            && !matches!(root.value, yaml::YamlValue::Null)
        {
            reader.read_map_entries(root, "the kubeconfig");
            for (list, label) in [("contexts", "context"), ("clusters", "cluster"), ("users", "user")] {
                let items = root.get(list).and_then(|node| reader.read_list(node, list)).unwrap_or_default();
                let names = items.iter().filter_map(|item| Some((yaml::quote_value(entry_name(item)?), item.position)));
                reader.check_unique(label, names);
            }
        }
        let root = reader.into_result(root)?;
        Ok(KubeconfigFile { path: path.to_owned(), source, root })
    }

    fn error_at(&self, node: &YamlNode, message: String) -> YamlErrors {
        YamlErrors(vec![YamlError::at_position(&self.path, &self.source, node.position, message)])
    }
}

impl<'f> KubeconfigEntry<'f> {
    /// The file that defines the entry.
    pub fn file(&self) -> &'f Path {
        &self.file.path
    }

    /// Returns a reader for the entry's keys, which locates errors in its file.
    pub fn reader(&self) -> YamlReader<'f> {
        YamlReader::new(&self.file.path, &self.file.source)
    }

    /// Resolves a path in this entry, which is relative to the directory of its file.
    pub fn resolve_path(&self, path: &str) -> PathBuf {
        self.file.path.parent().unwrap_or(Path::new("")).join(path)
    }
}

/// Resolves the context with this name, or the current one.
///
/// # Errors
/// The context, its cluster or its user is not defined. The error lists the names that are.
pub fn select_context<'f>(
    files: &'f [KubeconfigFile],
    requested: Option<&str>,
) -> Result<MergedContext<'f>, YamlErrors> {
    let first_path = files.first().map_or(Path::new("kubeconfig"), |file| &file.path);
    let file_error = |message| YamlErrors(vec![YamlError::without_position(first_path, message)]);
    let current = files.iter().find_map(|file| Some((file, file.root.get("current-context")?)));
    let context = match (requested, current) {
        (Some(name), _) => find_entry(files, "context", name).map_err(file_error)?,
        (None, Some((file, node))) => follow_reference(files, "context", file, node)?,
        (None, None) => {
            return Err(file_error(match defined_names(files, "contexts") {
                names if names.is_empty() => "no contexts found; use your cluster's kubeconfig".to_owned(),
                names => format!("no current context is set; pass --context with one of {names}"),
            }));
        }
    };
    let Some(cluster) = context.fields.get("cluster") else {
        let message = format!("context {} has no cluster", yaml::quote_value(context.name));
        return Err(context.file.error_at(context.fields, message));
    };
    let cluster = follow_reference(files, "cluster", context.file, cluster)?;
    let user = context.fields.get("user").map(|user| follow_reference(files, "user", context.file, user));
    Ok(MergedContext { name: context.name, cluster, user: user.transpose()? })
}

/// Returns the entry whose name is `reference`, a value in `file`.
fn follow_reference<'f>(
    files: &'f [KubeconfigFile],
    kind: &str,
    file: &KubeconfigFile,
    reference: &YamlNode,
) -> Result<KubeconfigEntry<'f>, YamlErrors> {
    let found = match &reference.value {
        yaml::YamlValue::Scalar(name) => find_entry(files, kind, name),
        _ => Err(format!("expected the name of a {kind}")),
    };
    found.map_err(|message| file.error_at(reference, message))
}

/// `kind` is `context`, `cluster` or `user`.
fn find_entry<'f>(files: &'f [KubeconfigFile], kind: &str, name: &str) -> Result<KubeconfigEntry<'f>, String> {
    let list = format!("{kind}s");
    for file in files {
        for item in list_items(&file.root, &list) {
            if let Some(item_name) = entry_name(item)
                && item_name == name
            {
                return Ok(KubeconfigEntry { name: item_name, fields: item.get(kind).unwrap_or(&NO_FIELDS), file });
            }
        }
    }
    let available = match defined_names(files, &list) {
        names if names.is_empty() => format!("`{list}` is empty"),
        names => format!("expected one of {names}"),
    };
    Err(format!("{kind} {} not found; {available}", yaml::quote_value(name)))
}

fn defined_names(files: &[KubeconfigFile], list: &str) -> String {
    let names = BTreeSet::from_iter(files.iter().flat_map(|file| list_items(&file.root, list)).filter_map(entry_name));
    Vec::from_iter(names.into_iter().take(MAX_SUGGESTIONS).map(|name| name.escape_debug().to_string())).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "
contexts: [{ name: prod, context: { cluster: prod, user: admin } }, { name: lost, context: { cluster: gone } }]
users: [{ name: admin, user: { tokenFile: token } }]
";
    const SECOND: &str = "
current-context: prod
contexts: [{ name: prod, context: { cluster: dev } }, { name: dev, context: { cluster: dev } }]
clusters: [{ name: prod, cluster: { server: a } }, { name: dev, cluster: { server: b } }]
users: [{ name: admin, user: { token: x } }]
";

    fn parse_all(sources: &[&str]) -> Result<Vec<KubeconfigFile>, YamlErrors> {
        let parse = |(index, source): (usize, &&str)| {
            KubeconfigFile::parse(Path::new(&format!("/{index}/config")), (*source).to_owned())
        };
        sources.iter().enumerate().map(parse).collect()
    }

    #[test]
    fn first_definition_wins_and_paths_follow_the_defining_file() {
        let files = parse_all(&["", FIRST, SECOND, "current-context: dev"]).unwrap();
        let context = select_context(&files, None).unwrap();
        let user = context.user.unwrap();
        assert_eq!((context.name, context.cluster.name), ("prod", "prod"));
        assert!(user.fields.get("token").is_none(), "a later file adds no keys");
        assert_eq!(user.resolve_path("token"), Path::new("/1/token"));
        assert_eq!(context.cluster.resolve_path("ca.crt"), Path::new("/2/ca.crt"));
        assert_eq!(context.cluster.resolve_path("/ca.crt"), Path::new("/ca.crt"));
        assert!(select_context(&files, Some("dev")).unwrap().user.is_none());
    }

    #[test]
    fn errors_name_the_file_and_the_defined_names() {
        let cases: [(&[&str], Option<&str>, &str); 6] = [
            (&[""], None, "/0/config: no contexts found"),
            (&[FIRST], None, "pass --context with one of lost, prod"),
            (&[FIRST, SECOND], Some("x"), "context \"x\" not found; expected one of dev, lost, prod"),
            (&[SECOND, FIRST], Some("lost"), "/1/config:2:103: cluster \"gone\" not found; expected one of dev, prod"),
            (&["users: [{ name: a }, { name: a }]"], None, "duplicate user \"a\""),
            (&[SECOND, "[]"], None, "/1/config:1:1: expected a map"),
        ];
        for (sources, requested, expected) in cases {
            let result = parse_all(sources).and_then(|files| select_context(&files, requested).map(drop));
            let error = result.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
