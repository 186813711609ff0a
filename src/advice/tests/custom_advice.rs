//! Checks an operator's own entries.

use defib_engine::interface::component_evidence::LogQuote;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ErrorClass, NodeProgram};

use super::*;

fn load(text: &str) -> Result<CustomAdvice, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("site.yaml"), text).unwrap();
    CustomAdvice::load(dir.path()).map_err(|errors| errors.to_string())
}

#[test]
fn a_known_message_gets_its_step_and_its_runbook() {
    let advice = load(
        "messages:\n  - phrases: [vault is sealed]\n    problem: that Vault is sealed\n    text: Unseal it on {node}\n    \
         command: vault operator unseal\n    runbook: https://wiki.example/vault\n\
         runbooks:\n  apiserver-down: https://wiki.example/api\n",
    )
    .unwrap();
    let quote = LogQuote {
        node: "cp1".to_owned(),
        program: NodeProgram::Apiserver,
        text: "KMS plugin: Vault is sealed".to_owned(),
        class: ErrorClass::Other,
        needs_troubleshooting_step: false,
    };
    let vars = TemplateVars { node: Some("cp1"), ..TemplateVars::default() };
    let context = StepContext { environment: ClusterEnvironment::default(), status: &ClusterStatus::default(), vars };
    let steps = render_steps(&[context.step_for_quote(&quote, &advice).unwrap()]);
    let steps = Vec::from_iter(steps.into_iter().map(|step| step.text));
    assert!(steps[0].ends_with("show that Vault is sealed. Unseal it on cp1: `vault operator unseal`."), "{steps:?}");
    assert_eq!(advice.runbook("apiserver-down", &[quote]), Some("https://wiki.example/vault"));
    assert_eq!(advice.runbook("apiserver-down", &[]), Some("https://wiki.example/api"));
    assert_eq!(advice.runbook("etcd-member-down", &[]), None);
}

#[test]
fn an_error_names_its_place() {
    let entry = "messages:\n  - phrases: [vault is sealed]\n    problem: a fault\n    text: Fix it.\n";
    for (text, expected) in [
        ("runbooks:\n  apiserver-dwn: https://wiki.example\n".to_owned(), "site.yaml:2:"),
        ("steps:\n  mine:\n    text: Fix it.\n".to_owned(), "site.yaml:1:"),
        (entry.replace("Fix it.", "Fix {nod}."), "site.yaml:4:"),
        (entry.replace("[vault is sealed]", "['']"), "site.yaml:2:"),
        // An entry can neither name a repair, nor give a line the class of a fault.
        (format!("{entry}    playbook: reboot-node\n"), "site.yaml:5:"),
        (format!("{entry}    class: disk-full\n"), "site.yaml:5:"),
    ] {
        let error = load(&text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
