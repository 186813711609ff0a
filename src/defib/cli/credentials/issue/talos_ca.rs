//! Reads the CAs from a Talos control plane machine configuration or secrets bundle, as talosctl or Terraform writes
//! them.

use std::path::{Path, PathBuf};

use defib_formats::yaml;
use defib_formats::yaml::{YamlError, YamlErrors, YamlNode, YamlReader};
use defib_transport::tls::PemSource;

/// A machine configuration may embed manifests, so the limit is generous.
const MAX_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// Certificate and key of each CA. `None` if no certificate is to be issued from it.
pub(super) struct ClusterCaKeyPairs {
    pub(super) kubernetes: Option<(PemSource, PemSource)>,
    pub(super) etcd: Option<(PemSource, PemSource)>,
}

/// Where a CA may be: the document's `kind` if it has one, and the YAML path.
type CaLocation = (Option<&'static str>, &'static [&'static str]);

/// The secrets bundle, the machine configuration, and a separate document.
const KUBERNETES_CA_LOCATIONS: [CaLocation; 3] =
    [(None, &["certs", "k8s"]), (None, &["cluster", "ca"]), (Some("KubeAPIServerCAConfig"), &["issuingCA"])];
const ETCD_CA_LOCATIONS: [CaLocation; 3] =
    [(None, &["certs", "etcd"]), (None, &["cluster", "etcd", "ca"]), (Some("EtcdCAConfig"), &["issuingCA"])];
/// Where a node's root secrets have the CA of Kubernetes, and that of etcd.
const ROOT_SECRET_LOCATIONS: [CaLocation; 2] = [(None, &["issuingCA"]), (None, &["etcdCA"])];

/// The paths at which a document may contain the configuration or the secrets: at its root, in a resource from
/// `talosctl get`, and in Terraform's `talos_machine_secrets`.
const ROOT_PATHS: [&[&str]; 3] = [&[], &["spec"], &["machine_secrets"]];

/// One parsed document, with the name and the text that its errors refer to.
struct SourceDocument {
    origin: PathBuf,
    text: String,
    root: Result<YamlNode, YamlErrors>,
}

/// Reads the Kubernetes CA, and the etcd CA if the file has one.
pub(super) fn read_ca_key_pairs(file: &Path) -> Result<ClusterCaKeyPairs, YamlErrors> {
    let mut documents = parse_documents(file, &yaml::read_text_file(file, MAX_FILE_BYTES)?);
    // `talosctl get machineconfig -o yaml` prints the configuration as one string.
    let specs = documents.iter().filter_map(|document| document.root.as_ref().ok()?.get_str("spec"));
    let spec_origin = PathBuf::from(format!("{} (spec)", file.display()));
    let embedded: Vec<SourceDocument> = specs.flat_map(|spec| parse_documents(&spec_origin, spec)).collect();
    documents.extend(embedded);

    let kubernetes = find_ca(&documents, &KUBERNETES_CA_LOCATIONS)?;
    let etcd = find_ca(&documents, &ETCD_CA_LOCATIONS)?;
    if kubernetes.is_none() || etcd.is_none() {
        // The missing CA may be in a document that cannot be parsed.
        if let Some(errors) = documents.into_iter().find_map(|document| document.root.err()) {
            return Err(errors);
        }
    }
    if kubernetes.is_none() {
        let message = "contains no Kubernetes CA; specify a control plane machine configuration or the output of \
                       talosctl gen secrets";
        return Err(YamlErrors(vec![YamlError::without_position(file, message.to_owned())]));
    }
    Ok(ClusterCaKeyPairs { kubernetes, etcd })
}

/// Reads the CAs from the root secrets that a node returned. Errors are dropped, because they would quote secrets.
pub(super) fn parse_root_secrets(origin: &Path, text: &str) -> [Option<(PemSource, PemSource)>; 2] {
    let documents = parse_documents(origin, text);
    ROOT_SECRET_LOCATIONS.map(|location| find_ca(&documents, &[location]).ok().flatten())
}

fn parse_documents(origin: &Path, source: &str) -> Vec<SourceDocument> {
    let parse = |text: String| {
        let reader = YamlReader::new(origin, &text);
        let root = yaml::parse_lenient_yaml(&reader);
        let root = reader.into_result(root);
        SourceDocument { origin: origin.to_owned(), text, root }
    };
    split_documents(source).into_iter().map(parse).collect()
}

/// Returns the CA from the first document that contains it.
fn find_ca(
    documents: &[SourceDocument],
    locations: &[CaLocation],
) -> Result<Option<(PemSource, PemSource)>, YamlErrors> {
    for document in documents {
        let Ok(root) = &document.root else { continue };
        for content in ROOT_PATHS.iter().filter_map(|path| node_at_path(root, path)) {
            for (kind, path) in locations {
                let has_kind = kind.is_none() || content.get_str("kind") == *kind;
                if has_kind && let Some(node) = node_at_path(content, path) {
                    let reader = YamlReader::new(&document.origin, &document.text);
                    let pair = read_key_pair(&reader, node, &path.join("."));
                    return reader.into_result(pair).map(Some);
                }
            }
        }
    }
    Ok(None)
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
    path.iter().try_fold(root, |node, key| node.get(key))
}

/// Reads a certificate and its key, each as plain or base64-encoded PEM.
fn read_key_pair(reader: &YamlReader<'_>, node: &YamlNode, path: &str) -> Option<(PemSource, PemSource)> {
    let read_field = |key: &str| {
        let text = node.get_str(key)?;
        Some(PemSource::Inline(format!("{path}.{key}").into(), text.as_bytes().to_vec()))
    };
    let certificate = read_field("crt").or_else(|| read_field("cert"));
    let key = read_field("key");
    if certificate.is_none() || key.is_none() {
        let text = format!(
            "{path} is missing the certificate or the key; only a control plane machine configuration has both"
        );
        reader.report_error(node.position, text);
    }
    Some((certificate?, key?))
}
