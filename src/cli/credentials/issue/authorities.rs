//! The CAs in the files that Talos writes: a control plane's machine configuration, or the secrets behind it.

use std::path::Path;

use crate::client::tls::PemSource;
use crate::yaml::{self, YamlError, YamlErrors, YamlNode, YamlReader, YamlValue};

/// The greatest size of the file. A machine configuration may contain manifests.
const BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Certificate and key of each CA; none: it signs nothing.
pub(super) struct Authorities {
    pub(super) kubernetes: Option<(PemSource, PemSource)>,
    pub(super) etcd: Option<(PemSource, PemSource)>,
}

/// Where a CA may be: the document's `kind` if it has one, the path in it, and the key of the certificate.
type Spot = (Option<&'static str>, &'static [&'static str], &'static str);

/// In the secrets, in a machine configuration, and in a document of its own from Talos 1.14 on.
const KUBERNETES: [Spot; 3] = [
    (None, &["certs", "k8s"], "crt"),
    (None, &["cluster", "ca"], "crt"),
    (Some("KubeAPIServerCAConfig"), &["issuingCA"], "cert"),
];
const ETCD: [Spot; 2] = [(None, &["certs", "etcd"], "crt"), (None, &["cluster", "etcd", "ca"], "crt")];

/// Reads both CAs.
pub(super) fn read(file: &Path) -> Result<Authorities, YamlErrors> {
    let documents = documents(&yaml::read_text(file, BYTES_MAX)?);
    let kubernetes = Some(find(file, &documents, "Kubernetes", &KUBERNETES)?);
    Ok(Authorities { kubernetes, etcd: Some(find(file, &documents, "etcd", &ETCD)?) })
}

/// The CA of the first document that has it.
fn find(file: &Path, documents: &[String], of: &str, spots: &[Spot]) -> Result<(PemSource, PemSource), YamlErrors> {
    let mut broken = None;
    for text in documents {
        let walk = YamlReader::new(file, text);
        let Some(root) = yaml::parse(&walk) else {
            broken = broken.or(walk.finish::<()>(None).err());
            continue;
        };
        let is = |kind: &str| {
            at(&root, &["kind"]).is_some_and(|node| matches!(&node.value, YamlValue::Scalar(it) if it == kind))
        };
        let mut here = spots.iter().filter(|(kind, ..)| kind.is_none_or(is));
        if let Some((node, spot)) = here.find_map(|spot| Some((at(&root, spot.1)?, spot))) {
            let pair = pair(&walk, node, spot);
            return walk.finish(pair);
        }
    }
    let nothing = format!(
        "holds no authority of {of}: name a control plane's machine configuration, or what talosctl gen secrets wrote"
    );
    Err(broken.unwrap_or_else(|| YamlErrors(vec![YamlError::for_file(file, nothing)])))
}

/// Each document alone, after as many empty lines as there are lines before it, so that line numbers match the file.
fn documents(source: &str) -> Vec<String> {
    let mut documents = vec![String::new()];
    for (number, line) in source.lines().enumerate() {
        if line.starts_with("---") {
            documents.push("\n".repeat(number + 1));
        } else if let Some(document) = documents.last_mut() {
            document.push_str(line);
            document.push('\n');
        }
    }
    documents.retain(|document| !document.trim().is_empty());
    documents
}

fn at<'n>(root: &'n YamlNode, path: &[&str]) -> Option<&'n YamlNode> {
    path.iter().try_fold(root, |node, key| {
        let YamlValue::Map(entries) = &node.value else { return None };
        entries.iter().find(|entry| entry.key == *key).map(|entry| &entry.value)
    })
}

/// Certificate and key, each a PEM text, plain or in base64.
fn pair(walk: &YamlReader<'_>, node: &YamlNode, (_, path, certificate): &Spot) -> Option<(PemSource, PemSource)> {
    let part = |key: &str| match at(node, &[key]).map(|node| &node.value) {
        Some(YamlValue::Scalar(text)) if !text.is_empty() => {
            Some(PemSource::Inline(format!("{}.{key}", path.join(".")).into(), text.clone().into_bytes()))
        }
        _ => None,
    };
    let (certificate, key) = (part(certificate), part("key"));
    if certificate.is_none() || key.is_none() {
        let text = format!(
            "{} has no certificate with its key: only a control plane's configuration has both",
            path.join(".")
        );
        walk.error(node.position, text);
    }
    certificate.zip(key)
}
