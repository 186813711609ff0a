//! `deploy/prometheus/defib.rules.yaml`: an alert for every finding that can be the root cause of an incident.
//!
//! The part above [`GENERATED_MARKER`] is handwritten. The rest is generated from the diagnosis rules.

use std::fmt::Write;

use defib_engine::diagnosis::{self, DiagnosisRule};

/// Relative to the repository root.
pub(crate) const ALERT_RULES_FILE: &str = "deploy/prometheus/defib.rules.yaml";
const GENERATED_MARKER: &str = "      # The rest is generated from the findings: `UPDATE_REFERENCE=1 cargo test -p defib --test tidy` writes it.\n";
/// Where the dashboard explains a finding.
const RUNBOOK_URL: &str = "http://127.0.0.1:9870/findings#";
/// The nodes of a finding, in Prometheus's template language. An incident may spread while its alert fires.
const NODES_TEMPLATE: &str = "{{ range $i, $one := query (printf \"defib_finding{cluster=%q,finding=%q} == 1\" $labels.cluster $labels.root) }}\
                     {{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}";

/// Returns the expected file contents, given the current ones.
pub(crate) fn generate_alert_rules(current: &str) -> Result<String, String> {
    let (handwritten, _) = current
        .split_once(GENERATED_MARKER)
        .ok_or_else(|| format!("{ALERT_RULES_FILE} lacks the line {GENERATED_MARKER}"))?;
    let mut text = format!("{handwritten}{GENERATED_MARKER}");
    diagnosis::ALL_RULES.iter().filter(|rule| can_be_root_cause(rule)).for_each(|rule| write_alert(&mut text, rule));
    Ok(text)
}

/// Returns whether the finding opens incidents or explains them.
fn can_be_root_cause(rule: &DiagnosisRule) -> bool {
    let explains = |effect: &&DiagnosisRule| {
        effect.severity.is_outage_or_degraded() && diagnosis::causal_map::causal_link(rule, effect).is_some()
    };
    let explains_indirectly = |effect: &&DiagnosisRule| {
        diagnosis::causal_map::causal_link(rule, effect).is_some() && can_be_root_cause(effect)
    };
    rule.severity.is_outage_or_degraded()
        || diagnosis::ALL_RULES.iter().any(explains)
        || diagnosis::ALL_RULES.iter().any(explains_indirectly)
}

fn write_alert(text: &mut String, rule: &DiagnosisRule) {
    let name = rule.name;
    let words = name.split('-').map(|word| word[..1].to_uppercase() + &word[1..]);
    let summary = format!("{{{{ $labels.cluster }}}}: {}", rule.title.replace("{node}", NODES_TEMPLATE));
    let _ = write!(
        text,
        "\n      - alert: ControlPlane{}\n        expr: defib:incident{{root=\"{name}\"}}\n        annotations:\n          \
         summary: '{}'\n          description: |-\n",
        words.collect::<String>(),
        summary.replace('\'', "''")
    );
    // An alert cannot know the cluster's distribution. The page at the runbook URL does.
    let steps = match crate::reference_pages::talos_and_kubeadm_steps(rule) {
        (steps, None) => steps,
        (talos, Some(kubeadm)) => {
            [vec!["On Talos:".to_owned()], talos, vec!["On kubeadm:".to_owned()], kubeadm].concat()
        }
    };
    for step in steps {
        let _ = writeln!(text, "            {step}");
    }
    let _ = writeln!(text, "          runbook_url: {RUNBOOK_URL}{name}");
}
