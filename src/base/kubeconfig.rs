//! Reads one context of a kubeconfig with its cluster and its user, as kubectl does.
//!
//! Null, `""` and a missing key are the same; `True`, `yes` and `on` are true. Unknown keys are ignored, because the
//! file belongs to other programs, too. Left out: what the values mean, which the caller knows.

use crate::yaml::{self, Node, Value, Walk};

/// The size limit of a kubeconfig.
pub const BYTES_MAX: u64 = 1024 * 1024;

/// If a name is not found, at most this many existing names are suggested.
const NAMES_MAX: usize = 8;

/// A context with its cluster and its user.
#[derive(Clone, Copy, Debug)]
pub struct Context<'n> {
    /// Its name.
    pub name: &'n str,
    /// Its own keys.
    pub binding: &'n Node,
    /// The cluster's name and keys.
    pub cluster: (&'n str, &'n Node),
    /// The user's name and keys; `None` if the context has no user.
    pub user: Option<(&'n str, &'n Node)>,
}

/// The context with this name, or the current one. Missing parts are reported to `walk`, each with what to do.
#[must_use]
pub fn context<'n>(walk: &Walk<'_>, root: &'n Node, wanted: Option<&'n str>) -> Option<Context<'n>> {
    walk.entries(root, "a kubeconfig")?;
    let current = root.said("current-context");
    let (name, place) = match (wanted, current) {
        (Some(name), _) => (name, root.place),
        (None, Some(node)) => (walk.text(node, "current-context")?, node.place),
        (None, None) => {
            let text = match offered(root, "contexts") {
                names if names.is_empty() => "it holds no context: name the kubeconfig of your cluster".to_owned(),
                names => format!("no context is the current one; it has {names}: name one of them as context"),
            };
            walk.problem(root.place, text);
            return None;
        }
    };
    let binding = named(walk, root, ("contexts", "context"), name, place)?;
    let Some(cluster) = binding.said("cluster") else {
        walk.problem(binding.place, format!("the context {} names no cluster", yaml::quoted(name)));
        return None;
    };
    let cluster = (walk.text(cluster, "cluster")?, cluster.place);
    let cluster = (cluster.0, named(walk, root, ("clusters", "cluster"), cluster.0, cluster.1)?);
    let user = match binding.said("user") {
        Some(node) => {
            let name = walk.text(node, "user")?;
            Some((name, named(walk, root, ("users", "user"), name, node.place)?))
        }
        None => None,
    };
    let context = Context { name, binding, cluster, user };
    if let Some((key, place)) = left_out(&context) {
        walk.problem(place, format!("{key} is left out, as `kubectl config view` does it: add --raw to that command"));
        return None;
    }
    Some(context)
}

/// The name of each context, and the name of its cluster.
pub fn contexts(root: &Node) -> impl Iterator<Item = (&str, Option<&str>)> {
    items(root, "contexts")
        .iter()
        .filter_map(|item| Some((name_of(item)?, item.said("context").and_then(|binding| binding.text_of("cluster")))))
}

/// The first key whose value kubectl has replaced by a word. A token does not matter beside a certificate.
fn left_out(context: &Context<'_>) -> Option<(&'static str, yaml::Place)> {
    let hidden = |map: &Node, key: &'static str| {
        let node = map.said(key)?;
        let is_word = matches!(&node.value, Value::Text(text) if ["DATA+OMITTED", "REDACTED"].contains(&text.as_str()));
        is_word.then_some((key, node.place))
    };
    hidden(context.cluster.1, "certificate-authority-data").or_else(|| {
        let (_, user) = context.user?;
        let token = hidden(user, "token").filter(|_| user.said("client-certificate").is_none());
        hidden(user, "client-certificate-data").or_else(|| hidden(user, "client-key-data")).or(token)
    })
}

/// The value of a boolean word in the YAML of Kubernetes; `None` if it is not one.
#[must_use]
pub fn flag(text: &str) -> Option<bool> {
    // Each word may be in small letters, in capitals, or with a capital first letter. Other mixtures are not booleans.
    let (first, rest) = text.split_at_checked(1)?;
    let one_way = rest.chars().all(|c| c.is_ascii_lowercase())
        || first.chars().all(|c| c.is_ascii_uppercase()) && rest.chars().all(|c| c.is_ascii_uppercase());
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" if one_way => Some(true),
        "false" | "no" | "n" | "off" if one_way => Some(false),
        _ => None,
    }
}

/// `contexts: [{ name: NAME, context: … }]`: the value that belongs to this name.
fn named<'n>(
    walk: &Walk<'_>,
    root: &'n Node,
    (list, key): (&str, &str),
    name: &str,
    place: yaml::Place,
) -> Option<&'n Node> {
    let found = items(root, list).iter().find(|item| name_of(item) == Some(name));
    let Some(found) = found else {
        let others = match offered(root, list) {
            names if names.is_empty() => format!("its {list} are empty"),
            names => format!("it has {names}"),
        };
        walk.problem(place, format!("there is no {key} {} in it; {others}", yaml::quoted(name)));
        return None;
    };
    let Some(inner) = found.said(key) else {
        walk.problem(found.place, format!("the {key} {} is empty", yaml::quoted(name)));
        return None;
    };
    walk.entries(inner, key)?;
    Some(inner)
}

fn items<'n>(root: &'n Node, list: &str) -> &'n [Node] {
    match root.said(list).map(|node| &node.value) {
        Some(Value::List(items)) => items,
        _ => &[],
    }
}

fn name_of(item: &Node) -> Option<&str> {
    item.text_of("name")
}

fn offered(root: &Node, list: &str) -> String {
    let names = items(root, list).iter().filter_map(name_of).take(NAMES_MAX);
    names.map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn read(text: &str, wanted: Option<&str>) -> Result<String, String> {
        let walk = Walk::new(Path::new("config"), text);
        let root = yaml::parse(&walk);
        let found = root.as_ref().and_then(|root| {
            let found = context(&walk, root, wanted)?;
            Some(format!("{} {} {:?}", found.name, found.cluster.0, found.user.map(|(name, _)| name)))
        });
        walk.end(found).map_err(|problems| problems.0[0].text.clone())
    }

    const ADMIN: &str = "
current-context: a@prod
contexts: [{ name: a@prod, context: { cluster: prod, user: a } }, { name: b, context: { cluster: prod, user: \"\" } }]
clusters: [{ name: prod, cluster: { server: \"https://192.0.2.100:6443\" } }]
users: [{ name: a, user: { token: x } }]
";

    #[test]
    fn a_context_is_found_with_what_it_names() {
        assert_eq!(read(ADMIN, None), Ok("a@prod prod Some(\"a\")".to_owned()));
        let nobody = ADMIN.replace("users: [{ name: a, user: { token: x } }]", "users: null");
        assert_eq!(read(&nobody, Some("b")), Ok("b prod None".to_owned()), "an empty user is none");
    }

    #[test]
    fn what_is_missing_is_said_with_what_there_is() {
        let cases: [(&str, &str); 7] = [
            ("{}", "it holds no context: name"),
            ("current-context: \"\"\ncontexts: []\n", "it holds no context: name"),
            (
                &ADMIN.replace("current-context: a@prod", ""),
                "no context is the current one; it has a@prod, b: name one",
            ),
            (
                &ADMIN.replace("current-context: a@prod", "current-context: c"),
                "there is no context \"c\" in it; it has a@prod, b",
            ),
            (
                &ADMIN.replace("cluster: prod, user: a", "cluster: dev, user: a"),
                "there is no cluster \"dev\" in it; it has prod",
            ),
            (&ADMIN.replace("name: a, user", "name: z, user"), "there is no user \"a\" in it; it has z"),
            ("[]", "a kubeconfig is a map"),
        ];
        for (text, words) in cases {
            let said = read(text, None).unwrap_err();
            assert!(said.contains(words), "{text}: {said}");
        }
    }

    #[test]
    fn words_are_true_as_kubernetes_reads_them() {
        for text in ["true", "True", "TRUE", "yes", "Yes", "y", "Y", "on", "ON"] {
            assert_eq!(flag(text), Some(true), "{text}");
        }
        for text in ["false", "False", "no", "N", "off", "OFF"] {
            assert_eq!(flag(text), Some(false), "{text}");
        }
        for text in ["", "tRUE", "TRue", "1", "é", "none"] {
            assert_eq!(flag(text), None, "{text}");
        }
    }

    #[test]
    fn a_file_without_its_secrets_is_refused_with_the_way_to_get_them() {
        for (from, to, words) in [
            (
                "{ server:",
                "{ certificate-authority-data: DATA+OMITTED, server:",
                "certificate-authority-data is left out",
            ),
            ("token: x", "client-key-data: REDACTED", "add --raw"),
            ("token: x", "token: REDACTED", "token is left out"),
            ("current-context: a@prod", "current-context: ENC[AES256_GCM,data:AAAA,type:str]", "encrypted with SOPS"),
        ] {
            let said = read(&ADMIN.replace(from, to), None).unwrap_err();
            assert!(said.contains(words), "{to}: {said}");
        }
    }
}
