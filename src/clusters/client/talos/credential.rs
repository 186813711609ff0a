//! A talosconfig, as `talosctl` writes it: the context, its credential, and its endpoints.
//!
//! This module only reads the format. [`Credential`](crate::client::credential::Credential) keeps the result. Every
//! problem is one sentence with its solution, because most of these files were written by a program and nobody has ever
//! read them.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_base::yaml::{self, YamlNode, YamlReader, YamlValue};

use crate::client::credential::{CredentialError, Given};
use crate::client::tls::Files;

/// The limit of a talosconfig's size.
const BYTES_MAX: u64 = 1024 * 1024;

/// At most this many contexts are listed in an error.
const NAMES_MAX: usize = 8;

/// How to get a file with a context.
const EMPTY: &str =
    "it holds no context yet: name the talosconfig of your cluster, or fill this one (talosctl config merge FILE)";

/// The content of a talosconfig about a cluster, without the credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    /// The context's name.
    pub context: String,
    /// The file has no other context.
    pub only: bool,
    /// The endpoints that talosctl uses: the control plane, as written in the file.
    pub endpoints: Vec<String>,
    /// The machines that a command of talosctl is about. They may be workers.
    pub nodes: Vec<String>,
}

/// Reads a talosconfig without its credential. `context` defaults to the file's current one.
///
/// # Errors
/// [`CredentialError::Content`]: every problem of the file with its place.
pub fn outline(file: &Path, context: Option<&str>) -> Result<Outline, CredentialError> {
    read(file, context, |walk, name, chosen, only| {
        by_certificate(walk, name, chosen)?;
        Some(Outline { context: name.to_owned(), only, endpoints: endpoints(chosen), nodes: texts(chosen, &["nodes"]) })
    })
}

/// The credential of a context, and the endpoints that it names.
pub(crate) fn credential(file: &Path, context: Option<&str>) -> Result<Given, CredentialError> {
    read(file, context, |walk, name, chosen, _| {
        by_certificate(walk, name, chosen)?;
        let (ca, certificate, key) = (pem(walk, chosen, "ca"), pem(walk, chosen, "crt"), pem(walk, chosen, "key"));
        Some((Files::from_pem(file, ca?, certificate?, key?), endpoints(chosen)))
    })
}

fn read<T>(
    file: &Path,
    context: Option<&str>,
    take: impl FnOnce(&YamlReader<'_>, &str, &YamlNode, bool) -> Option<T>,
) -> Result<T, CredentialError> {
    let source = yaml::read_text(file, BYTES_MAX)?;
    let walk = YamlReader::new(file, &source);
    if source.trim().is_empty() {
        // talosctl leaves an empty file when somebody runs it before there is a talosconfig.
        walk.file_error(EMPTY.to_owned());
        return Ok(walk.finish(None)?);
    }
    let taken = yaml::parse(&walk).and_then(|root| {
        let (name, chosen, only) = chosen(&walk, &root, context)?;
        take(&walk, name, chosen, only)
    });
    Ok(walk.finish(taken)?)
}

/// The wanted context with its name.
fn chosen<'n>(
    walk: &YamlReader<'_>,
    root: &'n YamlNode,
    wanted: Option<&'n str>,
) -> Option<(&'n str, &'n YamlNode, bool)> {
    let contexts = match said(walk, root, "a talosconfig", "contexts")? {
        Some(contexts) => walk.entries(contexts, "contexts")?,
        None => &[],
    };
    if contexts.is_empty() {
        walk.file_error(EMPTY.to_owned());
        return None;
    }
    let current = said(walk, root, "a talosconfig", "context")?;
    let wanted = match (wanted, current) {
        (Some(name), _) => Some(name),
        (None, Some(current)) => Some(walk.text(current, "the context")?),
        (None, None) => None,
    };
    let names: Vec<String> =
        contexts.iter().map(|entry| entry.key.escape_debug().to_string()).take(NAMES_MAX).collect();
    let way_out = format!(
        "it has {}: name one of them as context, or name none to use the current one (talosctl config context {})",
        names.join(", "),
        names[0]
    );
    match wanted.map(|wanted| (wanted, contexts.iter().find(|entry| entry.key == wanted))) {
        Some((name, Some(entry))) => return Some((name, &entry.value, contexts.len() == 1)),
        Some((name, None)) => {
            let place = current.map_or(root.position, |current| current.position);
            walk.error(place, format!("there is no context {} in it; {way_out}", yaml::quote_value(name)));
        }
        None => walk.error(root.position, format!("no context is the current one; {way_out}")),
    }
    None
}

/// Some contexts log in without a certificate, which defib cannot.
fn by_certificate(walk: &YamlReader<'_>, name: &str, context: &YamlNode) -> Option<()> {
    let entries = walk.entries(context, "the context")?;
    let has = |key: &str| entries.iter().any(|entry| entry.key == key && !matches!(entry.value.value, YamlValue::Null));
    if has("auth") && !has("crt") {
        let text = format!(
            "the context {} has no certificate: it logs in through Omni, as a person; \
             `omnictl talosconfig --break-glass --cluster NAME --merge=false FILE` writes one that needs neither. \
             Omni must allow that, and then marks the cluster as tainted",
            yaml::quote_value(name)
        );
        walk.error(context.position, text);
        return None;
    }
    Some(())
}

/// The endpoints of a context. Wrong values among them are ignored, because the credential does not depend on them.
fn endpoints(context: &YamlNode) -> Vec<String> {
    // `target` is the older key, from when there was only one endpoint.
    texts(context, &["endpoints", "target"])
}

/// The texts under these keys, each alone or in a list.
fn texts(context: &YamlNode, keys: &[&str]) -> Vec<String> {
    let YamlValue::Map(entries) = &context.value else { return Vec::new() };
    let texts = |key: &str| match entries.iter().find(|entry| entry.key == key).map(|entry| &entry.value.value) {
        Some(YamlValue::List(items)) => items.iter().map(|item| &item.value).collect(),
        Some(value) => vec![value],
        None => Vec::new(),
    };
    let all = keys.iter().flat_map(|key| texts(key));
    let text = |value: &YamlValue| match value {
        YamlValue::Scalar(text) if !text.trim().is_empty() => Some(text.trim().to_owned()),
        _ => None,
    };
    all.filter_map(text).collect()
}

/// A PEM text in base64.
fn pem(walk: &YamlReader<'_>, context: &YamlNode, key: &str) -> Option<Vec<u8>> {
    let Some(node) = said(walk, context, "the context", key)? else {
        walk.error(context.position, format!("the context needs a {key:?}"));
        return None;
    };
    let packed: String = walk.text(node, key)?.split_whitespace().collect();
    let bytes = STANDARD.decode(packed).ok();
    if bytes.is_none() {
        walk.error(node.position, format!("{key} is not base64"));
    }
    bytes
}

/// The value of a key. The inner None: the key is missing, null or `""`, which talosctl treats alike. Unknown keys are
/// ignored, because the file is talosctl's.
fn said<'n>(walk: &YamlReader<'_>, map: &'n YamlNode, what: &str, key: &str) -> Option<Option<&'n YamlNode>> {
    walk.entries(map, what)?;
    Some(map.get(key))
}

#[cfg(test)]
mod tests {
    use defib_config::TalosCredential;

    use super::*;
    use crate::client::credential::Credential;
    use crate::client::kept::{Holds, Source as _};
    use crate::client::testing::{Authority, LOOPBACK, written};

    fn sound(authority: &Authority) -> String {
        let (certificate, key) = authority.issue(LOOPBACK, 2100);
        talosconfig(authority, &certificate, &key)
    }

    fn talosconfig(authority: &Authority, certificate: &str, key: &str) -> String {
        let packed = |text: &str| STANDARD.encode(text);
        format!(
            "context: lab\ncontexts:\n  lab:\n    endpoints: [192.0.2.1]\n    later: [1]\n    ca: {}\n    crt: {}\n    key: {}\n",
            packed(&authority.pem),
            packed(certificate),
            packed(key)
        )
    }

    fn asked(text: &str, context: Option<&str>) -> Result<(), String> {
        let folder = tempfile::tempdir().unwrap();
        let talosconfig = written(folder.path(), "talosconfig", text);
        let credential = Credential::new(&TalosCredential { talosconfig, context: context.map(ToOwned::to_owned) });
        credential.client_config().map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn the_credential_of_a_context_is_taken() {
        let text = sound(&Authority::new());
        assert_eq!(asked(&text, None), Ok(()));
        assert_eq!(asked(&text, Some("lab")), Ok(()));
        let said = asked(&text, Some("lap")).unwrap_err();
        assert!(said.contains("there is no context \"lap\" in it; it has lab: name one of them"), "{said}");
    }

    /// Talos's own tools write Ed25519 keys like this: PKCS#8 under a label of their own.
    #[test]
    fn the_key_is_read_as_talos_writes_it() {
        let authority = Authority::new();
        let (certificate, key) = authority.issue_for(LOOPBACK, 2100, &rcgen::PKCS_ED25519);
        let key = key.replace("PRIVATE KEY", "ED25519 PRIVATE KEY");
        let text = talosconfig(&authority, &certificate, &key);
        assert_eq!(asked(&text, None), Ok(()));
    }

    #[test]
    fn whom_the_file_names_is_told_once_it_was_read() {
        let folder = tempfile::tempdir().unwrap();
        let talosconfig = written(folder.path(), "talosconfig", &sound(&Authority::new()));
        let credential = Credential::new(&TalosCredential { talosconfig, context: None });
        assert_eq!(credential.holds(), Holds::default());
        credential.client_config().unwrap();
        assert_eq!(credential.holds().endpoints, ["192.0.2.1"]);
        assert!(credential.holds().not_after.is_some());
    }

    #[test]
    fn mistakes_are_named_with_their_place_and_without_the_key() {
        let text = sound(&Authority::new());
        let said = asked(&text.replace("    key: ", "    key: \u{1}!"), None).unwrap_err();
        assert!(said.contains("talosconfig"), "{said}");
        let said = asked(&text.replace("    key: ", "    key: '!!'\n    old: "), None).unwrap_err();
        assert!(said.contains("talosconfig:8:10: key is not base64") && !said.contains("LS0t"), "{said}");
        let said = asked(&text.replace("    crt: ", "    certificate: "), None).unwrap_err();
        assert!(said.contains("needs a \"crt\"") && !said.contains("LS0t"), "{said}");
        assert!(asked("", None).is_err() && asked("context: [", None).is_err() && asked("contexts: 1", None).is_err());
    }

    #[test]
    fn a_missing_file_is_named() {
        let talos = TalosCredential { talosconfig: "absent/talosconfig".into(), context: None };
        let error = Credential::new(&talos).client_config().unwrap_err();
        assert_eq!(error.to_string(), "cannot read absent/talosconfig");
    }

    /// Files as talosctl, omnictl and older versions of both write them.
    #[test]
    fn what_was_never_filled_or_is_for_others_is_one_sentence_with_the_way_out() {
        let held = "ca: eA==\n    crt: eA==\n    key: eA==\n";
        let cases: [(&str, &str); 6] = [
            ("", "it holds no context yet: name the talosconfig"),
            ("context: \"\"\ncontexts: {}\n", "it holds no context yet: name the talosconfig"),
            ("context: \ncontexts:\n", "it holds no context yet: name the talosconfig"),
            (&format!("context: old\ncontexts:\n  new:\n    {held}"), "there is no context \"old\" in it; it has new"),
            (&format!("context: \"\"\ncontexts:\n  new:\n    {held}"), "no context is the current one; it has new"),
            (
                "context: a\ncontexts:\n  a:\n    endpoints: [https://team.omni.example.org]\n    auth:\n      siderov1:\n        identity: kim@example.org\n    cluster: prod\n",
                "logs in through Omni, as a person; `omnictl talosconfig --break-glass",
            ),
        ];
        let folder = tempfile::tempdir().unwrap();
        for (text, sentence) in cases {
            let file = written(folder.path(), "talosconfig", text);
            let (one, other) = (outline(&file, None).unwrap_err().to_string(), asked(text, None).unwrap_err());
            assert!(one.contains(sentence) && other.contains(sentence), "{text:?}: {one} | {other}");
            assert!(!one.contains("; ") || one.matches("talosconfig:").count() == 1, "one sentence: {one}");
        }
    }

    #[test]
    fn endpoints_are_whom_talosctl_asks_and_nodes_are_not() {
        let folder = tempfile::tempdir().unwrap();
        let of = |text: &str| {
            let text = format!("context: a\ncontexts:\n  a:\n    {text}\n    crt: eA==\n");
            outline(&written(folder.path(), "talosconfig", &text), None).unwrap().endpoints
        };
        assert_eq!(
            of("endpoints: [192.0.2.1, \"[2001:db8::1]:50000\"]\n    nodes: [192.0.2.9]"),
            ["192.0.2.1", "[2001:db8::1]:50000"]
        );
        assert_eq!(of("endpoints: null\n    nodes: [192.0.2.9]"), Vec::<String>::new());
        assert_eq!(of("target: 192.0.2.1"), ["192.0.2.1"]);
        assert_eq!(of("target: \"\""), Vec::<String>::new());
    }
}
