//! Generates `docs/reference/` from defib's own tables: one page each for findings, probes, guards, playbooks and
//! limits.

use std::fmt::Write;
use std::time::Duration;

use defib_engine::action::{ACTION_SPECS, Action, ActionSyntax};
use defib_engine::check::{GUARDS, REQUIREMENTS, SafetyCheck};
use defib_engine::diagnosis::{self, DiagnosisRule, TemplateVars};
use defib_engine::finding::RuleScope;
use defib_engine::observation::PROBES;
use defib_engine::platform::Platform;
use defib_engine::playbook::Playbook;
use defib_engine::safety::ledger::{
    DISRUPTION_SPACING, EXHAUSTION_RUNS, EXHAUSTION_WINDOW, INEFFECTIVE_RUN_BACKOFF, LONGEST_WINDOW,
};
use defib_engine::safety::limit::{DisruptionLimits, PlaybookLimits, RateLimit};
use defib_engine::time::HumanDuration;

/// Returns each page's file name in `docs/reference` and its text.
pub(crate) fn generate_pages() -> Result<Vec<(&'static str, String)>, String> {
    let shipped = defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None)
        .map_err(|problems| problems.to_string())?;
    Ok(vec![
        ("findings.md", build_page("Findings", write_findings)),
        ("probes.md", build_page("Probes", write_probes)),
        ("guards.md", build_page("Guards and requirements", write_guards)),
        ("playbooks.md", build_page("Playbooks", |page| write_playbooks(page, &shipped))),
        ("causes.md", build_page("Causes", super::causes::write_causes)),
        ("limits.md", build_page("Limits", |page| write_limits(page, &shipped))),
    ])
}

fn build_page(title: &str, write: impl FnOnce(&mut String)) -> String {
    let mut page = format!(
        "# {title}\n\n<!-- This page is generated: `UPDATE_REFERENCE=1 cargo test -p defib --test tidy` writes it. -->\n"
    );
    write(&mut page);
    super::wrap::wrap_page(&page)
}

fn write_findings(page: &mut String) {
    page.push_str("\nA finding is a condition that defib looks for. It opens when the condition has lasted for *opens after*, and closes when the condition has been gone for *closes after*. If defib cannot tell, the finding neither opens nor closes.\n\nYou can change each threshold and delay under `thresholds:` in `defib.yaml`, for all clusters or for one cluster:\n\n    thresholds:\n      etcd-slow-disk: { fsync-from: 50ms, opens-after: 2m }\n");
    for rule in diagnosis::ALL_RULES {
        let DiagnosisRule { name, description: meaning, title, next_steps: next, class, scope, .. } = rule;
        let fill = |text: &str| TemplateVars::default().render(text);
        let _ = write!(page, "\n## {name}\n\n{} {}\n\n", fill(&to_sentence(title)), to_sentence(meaning));
        for step in *next {
            let _ = writeln!(page, "{}", fill(step));
        }
        if rule.steps(Platform::Kubeadm) != *next {
            page.push_str("\nWithout Talos, such as on kubeadm:\n\n");
            for step in rule.steps(Platform::Kubeadm) {
                let _ = writeln!(page, "{}", fill(step));
            }
        }
        page.push('\n');
        let scope = match scope {
            RuleScope::Cluster => "once for the cluster",
            RuleScope::Node => "for every node",
        };
        write_bullet(page, "layer", rule.layer().name());
        write_bullet(page, "class", class.name());
        write_bullet(page, "judged", scope);
        write_bullet(page, "reads", &format_list(rule.probe_kinds.iter().map(|kind| kind.name().to_owned())));
        write_bullet(page, "part", &format!("{} ([possible causes](causes.md#{name}))", rule.component.spec().name));
        write_bullet(page, "opens after", &format_time(rule.timing.open_after));
        write_bullet(page, "closes after", &format_time(rule.timing.close_after));
        for threshold in rule.thresholds {
            let span =
                format!("{} to {}", threshold.format_value(threshold.min), threshold.format_value(threshold.max));
            write_bullet(
                page,
                &format!("`{}`", threshold.name),
                &format!(
                    "{} (may be set: {span}); {}",
                    threshold.format_value(threshold.default_value),
                    threshold.source
                ),
            );
        }
    }
}

fn write_probes(page: &mut String) {
    page.push_str("\nA probe asks one target over one path. An answer older than *valid for* counts as unknown. While [watches](../talos.md) report no change, an answer stays valid, and defib asks only as often as *if unchanged* says.\n\n| probe | what it checks | every | if unchanged | deadline | valid for |\n|---|---|---|---|---|---|\n");
    for spec in PROBES {
        let every = format_time(spec.interval);
        let deadline = format_time(spec.deadline);
        let max_age = format_time(spec.kind.max_age());
        let unchanged = spec.kind.watch_validity().map(format_time).unwrap_or_default();
        let _ = writeln!(
            page,
            "| `{}` | {} | {every} | {unchanged} | {deadline} | {max_age} |",
            spec.name,
            spec.asks.trim()
        );
    }
}

fn write_guards(page: &mut String) {
    page.push_str("\nBefore an action, defib checks all guards and the requirements of the playbook. A check that does not pass blocks the playbook. `defib explain` shows each block with its reason, and what ends it. If the configuration has no source for a check, `defib explain` shows which key is missing. An answer that is missing or too old blocks.\n");
    checks(
        page,
        "Guards",
        "defib checks them before every action, in this order. No setting and no playbook can turn one off. Only `defib recover` can pass some limits of `budget` and parts of `authority`, see [safety](../safety.md#what-an-operators-command-can-override).",
        GUARDS,
    );
    checks(page, "Requirements", "A playbook lists them under `require`.", REQUIREMENTS);
}

fn checks(page: &mut String, title: &str, intro: &str, checks: &[&SafetyCheck]) {
    let _ = write!(page, "\n## {title}\n\n{intro}\n\n| name | passes when |\n|---|---|\n");
    for check in checks {
        let argument = if check.takes_duration { ": DURATION" } else { "" };
        let _ = writeln!(page, "| `{}{argument}` | {} |", check.name, check.description);
    }
}

fn write_playbooks(page: &mut String, shipped: &[Playbook]) {
    page.push_str("\ndefib has these playbooks built in. If several could run, defib takes the first one in this order.\n\n- A playbook makes at most one change. Saving logs (`collect-evidence`) is not a change.\n- It runs by itself only if you allow it under `arm` or `arm-unproven`: see [which key](../configuration.md#what-to-allow-first). One thing needs no permission: if a kubelet restart by defib was cut off, defib starts that kubelet again.\n- To write your own, copy one with `defib playbook show NAME > mine/NAME.yaml`, and check it with `defib playbook lint mine/`. Set `playbooks: mine` in `defib.yaml`. A playbook with the name of a built-in one replaces it. `defib playbook schema` prints a JSON Schema for editors.\n- `on-failure` names the playbook that defib tries next. You must allow that one, too.\n- Try your playbooks on a simulated cluster first: `defib rehearse back-off --playbooks mine`.\n");
    write_actions(page);
    for playbook in shipped {
        write_playbook(page, playbook, shipped);
    }
}

fn write_playbook(page: &mut String, playbook: &Playbook, shipped: &[Playbook]) {
    let Playbook {
        name,
        trigger,
        requirements,
        limits,
        veto_window,
        steps,
        verify,
        on_failure,
        proof,
        source: _,
        repairs: _,
    } = playbook;
    let _ = write!(page, "\n## {name}\n\n");
    write_header_comment(page, name);
    page.push('\n');
    write_bullet(page, "proof", &proof.to_string());
    write_bullet(page, "class", &playbook.class().to_string());
    let condition = format!("{} has been open for {}", trigger.finding.name, format_time(trigger.open_for));
    write_bullet(page, "when", &condition);
    let required = requirements.iter().map(|requirement| {
        requirement.duration.map_or_else(
            || requirement.check.name.to_owned(),
            |duration| format!("{}: {}", requirement.check.name, format_time(duration)),
        )
    });
    write_bullet(page, "requires", &format_list(required));
    if playbook.is_read_only() {
        write_bullet(page, "steps", &format_list(steps.iter().map(Action::to_string)));
        write_bullet(page, "limits", "once on a node while the finding is open");
        return;
    }
    write_bullet(
        page,
        "limits",
        &format!("{}, cooldown of the node {}", format_windows(limits), format_time(limits.cooldown)),
    );
    write_bullet(
        page,
        "starts",
        &if veto_window.is_zero() {
            "at once".to_owned()
        } else {
            format!("{} after defib announced it; `defib pause` stops it", format_time(*veto_window))
        },
    );
    write_bullet(
        page,
        "steps",
        &format_list(
            steps.iter().map(|step| format!("{step} ({}, within {})", step.class(), format_time(step.deadline()))),
        ),
    );
    let success = format!(
        "{} closes within {} after the action, and stays closed for {}",
        verify.cleared.iter().map(|rule| rule.name).collect::<Vec<_>>().join(", "),
        format_time(verify.within),
        format_time(verify.steady_for)
    );
    write_bullet(page, "successful if", &success);
    let is_escalation = shipped.iter().any(|candidate| candidate.on_failure.as_deref() == Some(name.as_str()));
    write_bullet(
        page,
        "on failure",
        &describe_on_failure(on_failure.as_deref(), is_escalation, playbook.is_manual_only()),
    );
}

/// Writes the comment with which a built-in playbook starts.
fn write_header_comment(page: &mut String, name: &str) {
    let text = defib_config::playbook::BUILTIN_PLAYBOOKS
        .iter()
        .find(|(shipped, _)| *shipped == name)
        .map_or("", |(_, text)| text);
    for line in text.lines().map_while(|line| line.strip_prefix('#')) {
        let _ = writeln!(page, "{}", line.trim_start());
    }
}

/// Describes what defib does after a run that did not help. `is_escalation`: the playbook is another one's escalation.
fn describe_on_failure(next: Option<&str>, is_escalation: bool, manual_only: bool) -> String {
    let shown = "`defib status`, the log and the metrics show it";
    match next {
        Some(next) => format!("defib tries [{next}](#{next}) if you allowed it; {shown}"),
        None if manual_only => format!("defib stops; {shown}"),
        None if is_escalation => format!("defib stops on this node until you run `defib ack`; {shown}"),
        None => format!("{shown}; defib may run it again within its limits"),
    }
}

fn write_actions(page: &mut String) {
    page.push_str("\n## Actions\n\nWhat you can write under `steps`.\n\n| action | what it does |\n|---|---|\n");
    for form in ACTION_SPECS {
        let detail = match &form.syntax {
            ActionSyntax::NoArgs(_) => String::new(),
            ActionSyntax::WithDeadline(_) => ": { deadline: DURATION }".to_owned(),
            ActionSyntax::WithParameter(detail) => {
                format!(": {{ {}: {}, deadline: DURATION }}", detail.key, detail.allowed_values.join(" or "))
            }
        };
        let _ = writeln!(page, "| `{}{detail}` | {} |", form.name, form.description);
    }
}

fn write_limits(page: &mut String, shipped: &[Playbook]) {
    page.push_str("\nEvery action counts against its limits, even if it failed or was cancelled. defib counts an action before it starts it. A change of the system clock does not reset a limit.\n\n## Limits of each playbook\n\nTo change one, copy the playbook and edit `limits`.\n\n| playbook | on a node | in a cluster | pause on the node after any run |\n|---|---|---|---|\n");
    for playbook in shipped.iter().filter(|playbook| !playbook.is_read_only()) {
        let PlaybookLimits { per_node, per_cluster, cooldown } = &playbook.limits;
        let node = format_window(*per_node);
        let cluster = format_window(*per_cluster);
        let _ = writeln!(page, "| `{}` | {node} | {cluster} | {} |", playbook.name, format_time(*cooldown));
    }
    page.push_str("\n## Limits for all playbooks\n\n*Disruptive* actions take a whole machine down. Only their two counts can be changed, under `disruptive` in `defib.yaml`.\n\n| limit | value |\n|---|---|\n");
    let mut line = |name: &str, value: String| {
        let _ = writeln!(page, "| {name} | {value} |");
    };
    line("runs at the same time in a cluster", "1".to_owned());
    line("disruptive runs at the same time in all clusters", "1".to_owned());
    line("pause between disruptive actions in a cluster", format_time(DISRUPTION_SPACING));
    let DisruptionLimits { per_node, per_fleet } = DisruptionLimits::default();
    line("disruptive runs on a node, of all playbooks together", format_window(per_node));
    line("disruptive runs in all clusters together", format_window(per_fleet));
    line(
        "after a run that did not help: pause before the same action on another node",
        format_time(INEFFECTIVE_RUN_BACKOFF),
    );
    line(
        "after a finding came back within ten minutes: pause before the same action anywhere",
        format_time(INEFFECTIVE_RUN_BACKOFF),
    );
    line(
        "runs of a playbook on a node until you must run `defib ack`",
        format!("{EXHAUSTION_RUNS} within {}", format_time(EXHAUSTION_WINDOW)),
    );
    line("the longest period that a limit can have", format_time(LONGEST_WINDOW));
}

fn format_windows(limits: &PlaybookLimits) -> String {
    format!("{} on a node, {} in a cluster", format_window(limits.per_node), format_window(limits.per_cluster))
}

fn format_window(limit: RateLimit) -> String {
    format!("{} per {}", limit.count, format_time(limit.window))
}

fn write_bullet(page: &mut String, name: &str, value: &str) {
    let _ = writeln!(page, "- {name}: {value}");
}

fn format_list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { "nothing".to_owned() } else { items.join(", ") }
}

fn format_time(duration: Duration) -> String {
    if duration.is_zero() { "at once".to_owned() } else { HumanDuration(duration).to_string() }
}

fn to_sentence(text: &str) -> String {
    let mut letters = text.chars();
    // Program names keep their lowercase initial.
    if ["defib", "etcd", "kube-"].iter().any(|name| text.starts_with(name)) {
        return format!("{text}.");
    }
    let first = letters.next().map(char::to_uppercase).into_iter().flatten();
    first.chain(letters).chain(['.']).collect()
}
