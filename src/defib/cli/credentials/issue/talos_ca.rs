//! Reads the CAs from a Talos control plane machine configuration or secrets bundle.

use std::path::Path;

use defib_formats::yaml;
use defib_formats::yaml::{YamlError, YamlErrors, YamlNode, YamlReader, YamlValue};
use defib_transport::tls::PemSource;

/// A machine configuration may embed manifests, so the limit is generous.
const MAX_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// Certificate and key of each CA. `None` if no certificate is to be issued from it.
pub(super) struct ClusterCaKeyPairs {
    pub(super) kubernetes: Option<(PemSource, PemSource)>,
    pub(super) etcd: Option<(PemSource, PemSource)>,
}

/// Where a CA may be: the document's `kind` if it has one, the YAML path, and the certificate's field name.
type CaLocation = (Option<&'static str>, &'static [&'static str], &'static str);

/// In the secrets, in a machine configuration, and in a document of its own from Talos 1.14 on.
const KUBERNETES_CA_LOCATIONS: [CaLocation; 3] = [
    (None, &["certs", "k8s"], "crt"),
    (None, &["cluster", "ca"], "crt"),
    (Some("KubeAPIServerCAConfig"), &["issuingCA"], "cert"),
];
const ETCD_CA_LOCATIONS: [CaLocation; 2] =
    [(None, &["certs", "etcd"], "crt"), (None, &["cluster", "etcd", "ca"], "crt")];

pub(super) fn read_ca_key_pairs(file: &Path) -> Result<ClusterCaKeyPairs, YamlErrors> {
    let documents = split_documents(&yaml::read_text_file(file, MAX_FILE_BYTES)?);
    let kubernetes = Some(find_ca(file, &documents, "Kubernetes", &KUBERNETES_CA_LOCATIONS)?);
    Ok(ClusterCaKeyPairs { kubernetes, etcd: Some(find_ca(file, &documents, "etcd", &ETCD_CA_LOCATIONS)?) })
}

/// Returns the CA from the first document that contains it.
fn find_ca(
    file: &Path,
    documents: &[String],
    service: &str,
    locations: &[CaLocation],
) -> Result<(PemSource, PemSource), YamlErrors> {
    let mut parse_error = None;
    for text in documents {
        let reader = YamlReader::new(file, text);
        let Some(root) = yaml::parse_yaml(&reader) else {
            parse_error = parse_error.or(reader.into_result::<()>(None).err());
            continue;
        };
        let has_kind = |kind: &str| {
            node_at_path(&root, &["kind"])
                .is_some_and(|node| matches!(&node.value, YamlValue::Scalar(actual) if actual == kind))
        };
        let mut candidates = locations.iter().filter(|(kind, ..)| kind.is_none_or(has_kind));
        if let Some((node, location)) =
            candidates.find_map(|location| Some((node_at_path(&root, location.1)?, location)))
        {
            let pair = read_key_pair(&reader, node, location);
            return reader.into_result(pair);
        }
    }
    let message = format!(
        "contains no {service} CA; specify a control plane machine configuration or the output of talosctl gen secrets"
    );
    Err(parse_error.unwrap_or_else(|| YamlErrors(vec![YamlError::without_position(file, message)])))
}

/// Splits a YAML stream into documents. Each is padded with leading newlines, so that line numbers match the file.
fn split_documents(source: &str) -> Vec<String> {
    let mut documents = vec![String::new()];
    for (index, line) in source.lines().enumerate() {
        if line.starts_with("---") {
            documents.push("\n".repeat(index + 1));
        } else if let Some(document) = documents.last_mut() {
            document.push_str(line);
            document.push('\n');
        }
    }
    documents.retain(|document| !document.trim().is_empty());
    documents
}

fn node_at_path<'n>(root: &'n YamlNode, path: &[&str]) -> Option<&'n YamlNode> {
    path.iter().try_fold(root, |node, key| {
        let YamlValue::Map(entries) = &node.value else { return None };
        entries.iter().find(|entry| entry.key == *key).map(|entry| &entry.value)
    })
}

/// Reads a certificate and its key, each as plain or base64-encoded PEM.
fn read_key_pair(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    (_, path, certificate): &CaLocation,
) -> Option<(PemSource, PemSource)> {
    let read_field = |key: &str| match node_at_path(node, &[key]).map(|node| &node.value) {
        Some(YamlValue::Scalar(text)) if !text.is_empty() => {
            Some(PemSource::Inline(format!("{}.{key}", path.join(".")).into(), text.clone().into_bytes()))
        }
        _ => None,
    };
    let certificate = read_field(certificate);
    let key = read_field("key");
    if certificate.is_none() || key.is_none() {
        let text = format!(
            "{} is missing the certificate or the key; only a control plane machine configuration has both",
            path.join(".")
        );
        reader.report_error(node.position, text);
    }
    Some((certificate?, key?))
}
