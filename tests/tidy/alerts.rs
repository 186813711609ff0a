//! `deploy/prometheus/defib.rules.yaml`: an alert for every finding that can be the root of an incident.
//!
//! A person writes what stands above [`MADE`], and the findings' table gives the rest.

use std::fmt::Write;

use defib_engine::diagnosis::{self, DiagnosisRule, TemplateVars};

/// The file, from the root.
pub(crate) const FILE: &str = "deploy/prometheus/defib.rules.yaml";
/// What follows this line is made here.
const MADE: &str = "      # The rest is generated from the findings: `UPDATE_REFERENCE=1 cargo test -p defib --test tidy` writes it.\n";
/// Where the dashboard explains a finding.
const RUNBOOK: &str = "http://127.0.0.1:9870/findings#";
/// The nodes of a finding, in Prometheus's template language. An incident may spread while its alert fires.
const NODES: &str = "{{ range $i, $one := query (printf \"defib_finding{cluster=%q,finding=%q} == 1\" $labels.cluster $labels.root) }}\
                     {{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}";

/// The file as it should be, from the file as it is.
pub(crate) fn rules(written: &str) -> Result<String, String> {
    let (by_hand, _) = written.split_once(MADE).ok_or_else(|| format!("{FILE} lacks the line {MADE}"))?;
    let mut text = format!("{by_hand}{MADE}");
    diagnosis::ALL_RULES.iter().filter(|rule| can_be_a_root(rule)).for_each(|rule| alert(&mut text, rule));
    Ok(text)
}

/// It opens incidents or explains them.
fn can_be_a_root(rule: &DiagnosisRule) -> bool {
    let explains =
        |other: &&DiagnosisRule| other.class.is_failure() && diagnosis::map::causal_link(rule, other).is_some();
    let through = |other: &&DiagnosisRule| diagnosis::map::causal_link(rule, other).is_some() && can_be_a_root(other);
    rule.class.is_failure() || diagnosis::ALL_RULES.iter().any(explains) || diagnosis::ALL_RULES.iter().any(through)
}

fn alert(text: &mut String, rule: &DiagnosisRule) {
    let name = rule.name;
    let words = name.split('-').map(|word| word[..1].to_uppercase() + &word[1..]);
    let summary = format!("{{{{ $labels.cluster }}}}: {}", rule.title.replace("{node}", NODES));
    let _ = write!(
        text,
        "\n      - alert: ControlPlane{}\n        expr: defib:incident{{root=\"{name}\"}}\n        annotations:\n          \
         summary: '{}'\n          description: |-\n",
        words.collect::<String>(),
        summary.replace('\'', "''")
    );
    // An alert cannot know whether the cluster runs Talos.
    let both = [&["On Talos:"], rule.next_steps, &["Without Talos:"], rule.non_talos_steps].concat();
    for step in if rule.non_talos_steps.is_empty() { rule.next_steps } else { &both } {
        let _ = writeln!(text, "            {}", TemplateVars::default().render(step));
    }
    let _ = writeln!(text, "          runbook_url: {RUNBOOK}{name}");
}
