//! `docs/reference/` as the program's own tables give it: a page each for findings, probes, guards, playbooks and
//! limits.

use std::fmt::Write;
use std::time::Duration;

use defib_engine::action::{ACTION_SPECS, Action, ActionSyntax};
use defib_engine::check::{GUARDS, REQUIREMENTS, SafetyCheck};
use defib_engine::diagnosis::{self, DiagnosisRule, TemplateVars};
use defib_engine::finding::RuleScope;
use defib_engine::ledger::{
    DISRUPTION_SPACING, EXHAUSTION_RUNS, EXHAUSTION_WINDOW, INEFFECTIVE_RUN_BACKOFF, LONGEST_WINDOW,
};
use defib_engine::limit::{DisruptionLimits, PlaybookLimits, RateLimit};
use defib_engine::observation::PROBES;
use defib_engine::playbook::Playbook;
use defib_engine::time::HumanDuration;

/// Every page: its name below `docs/reference`, and its text.
pub(crate) fn pages() -> Result<Vec<(&'static str, String)>, String> {
    let shipped = defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, None)
        .map_err(|problems| problems.to_string())?;
    Ok(vec![
        ("findings.md", page("Findings", findings)),
        ("probes.md", page("Probes", probes)),
        ("guards.md", page("Guards and requirements", guards)),
        ("playbooks.md", page("Playbooks", |page| playbooks(page, &shipped))),
        ("causes.md", page("Causes", super::causes::write)),
        ("limits.md", page("Limits", |page| limits(page, &shipped))),
    ])
}

fn page(title: &str, write: impl FnOnce(&mut String)) -> String {
    let mut page = format!(
        "# {title}\n\n<!-- This page is generated: `UPDATE_REFERENCE=1 cargo test -p defib --test tidy` writes it. -->\n"
    );
    write(&mut page);
    super::wrap::wrapped(&page)
}

fn findings(page: &mut String) {
    page.push_str("\nA finding is a condition that defib looks for. It opens when the condition has lasted for *opens after*, and closes when the condition has been gone for *closes after*. If defib cannot tell, the finding neither opens nor closes.\n\nYou can change each threshold and delay under `thresholds:` in `defib.yaml`, for all clusters or for one cluster:\n\n    thresholds:\n      etcd-slow-disk: { fsync-from: 50ms, opens-after: 2m }\n");
    for rule in diagnosis::ALL_RULES {
        let DiagnosisRule { name, description: meaning, title, next_steps: next, class, scope, .. } = rule;
        let about = |text: &str| TemplateVars::default().render(text);
        let _ = write!(page, "\n## {name}\n\n{} {}\n\n", about(&sentence(title)), sentence(meaning));
        for step in *next {
            let _ = writeln!(page, "{}", about(step));
        }
        if rule.steps(false) != *next {
            page.push_str("\nWithout Talos, such as on kubeadm:\n\n");
            for step in rule.steps(false) {
                let _ = writeln!(page, "{}", about(step));
            }
        }
        page.push('\n');
        let scope = match scope {
            RuleScope::Cluster => "once for the cluster",
            RuleScope::Node => "for every node",
        };
        row(page, "layer", rule.layer().name());
        row(page, "class", class.name());
        row(page, "judged", scope);
        row(page, "reads", &list(rule.probe_kinds.iter().map(|kind| kind.name().to_owned())));
        row(page, "part", &format!("{} ([possible causes](causes.md#{name}))", rule.component.spec().name));
        row(page, "opens after", &time(rule.timing.open_after));
        row(page, "closes after", &time(rule.timing.close_after));
        for one in rule.thresholds {
            let span = format!("{} to {}", one.format_value(one.min), one.format_value(one.max));
            row(
                page,
                &format!("`{}`", one.name),
                &format!("{} (may be set: {span}); {}", one.format_value(one.default_value), one.source),
            );
        }
    }
}

fn probes(page: &mut String) {
    page.push_str("\nA probe asks one target over one path. An answer older than *valid for* counts as unknown. While [watches](../talos.md) report no change, an answer stays valid, and defib asks only as often as *if unchanged* says.\n\n| probe | what it checks | every | if unchanged | deadline | valid for |\n|---|---|---|---|---|---|\n");
    for spec in PROBES {
        let (every, deadline, max_age) = (time(spec.interval), time(spec.deadline), time(spec.kind.max_age()));
        let unchanged = spec.kind.watch_validity().map(time).unwrap_or_default();
        let _ = writeln!(
            page,
            "| `{}` | {} | {every} | {unchanged} | {deadline} | {max_age} |",
            spec.name,
            spec.asks.trim()
        );
    }
}

fn guards(page: &mut String) {
    page.push_str("\nBefore an action, defib checks all guards and the requirements of the playbook. A check that does not pass blocks the playbook. `defib explain` shows each block with its reason, and what ends it. If the configuration has no source for a check, `defib explain` shows which key is missing. An answer that is missing or too old blocks.\n");
    checks(
        page,
        "Guards",
        "defib checks them before every action, in this order. No setting and no playbook can turn one off. Only `defib recover` can pass some limits of `budget` and parts of `authority`, see [safety](../safety.md#what-an-operators-command-can-override).",
        GUARDS,
    );
    checks(page, "Requirements", "A playbook lists them under `require`.", REQUIREMENTS);
}

fn checks(page: &mut String, title: &str, about: &str, checks: &[&SafetyCheck]) {
    let _ = write!(page, "\n## {title}\n\n{about}\n\n| name | passes when |\n|---|---|\n");
    for check in checks {
        let figure = if check.takes_duration { ": DURATION" } else { "" };
        let _ = writeln!(page, "| `{}{figure}` | {} |", check.name, check.description);
    }
}

fn playbooks(page: &mut String, shipped: &[Playbook]) {
    page.push_str("\ndefib has these playbooks built in. If several could run, defib takes the first one in this order.\n\n- A playbook makes at most one change. Saving logs (`collect-evidence`) is not a change.\n- It runs by itself only if you allow it under `arm` or `arm-unproven`: see [which key](../configuration.md#what-to-allow-first). One thing needs no permission: if a kubelet restart by defib was cut off, defib starts that kubelet again.\n- To write your own, copy one with `defib playbook show NAME > mine/NAME.yaml`, and check it with `defib playbook lint mine/`. Set `playbooks: mine` in `defib.yaml`. A playbook with the name of a built-in one replaces it. `defib playbook schema` prints a JSON Schema for editors.\n- `on-failure` names the playbook that defib tries next. You must allow that one, too.\n- Try your playbooks on a simulated cluster first: `defib rehearse back-off --playbooks mine`.\n");
    actions(page);
    for playbook in shipped {
        let Playbook {
            name,
            trigger: when,
            requirements: require,
            limits,
            veto_window: veto,
            steps,
            verify,
            on_failure,
            proof,
            source: _,
            repairs: _,
        } = playbook;
        let _ = write!(page, "\n## {name}\n\n");
        let text =
            defib::playbook::BUILTIN_PLAYBOOKS.iter().find(|(shipped, _)| shipped == name).map_or("", |(_, text)| text);
        for line in text.lines().map_while(|line| line.strip_prefix('#')) {
            let _ = writeln!(page, "{}", line.trim_start());
        }
        page.push('\n');
        row(page, "proof", &proof.to_string());
        row(page, "class", &playbook.class().to_string());
        row(page, "when", &format!("{} has been open for {}", when.finding.name, time(when.open_for)));
        let required = require.iter().map(|wanted| {
            wanted.duration.map_or_else(
                || wanted.check.name.to_owned(),
                |figure| format!("{}: {}", wanted.check.name, time(figure)),
            )
        });
        row(page, "requires", &list(required));
        if playbook.is_read_only() {
            row(page, "steps", &list(steps.iter().map(Action::to_string)));
            row(page, "limits", "once on a node while the finding is open");
            continue;
        }
        row(page, "limits", &format!("{}, cooldown of the node {}", windows(limits), time(limits.cooldown)));
        row(
            page,
            "starts",
            &if veto.is_zero() {
                "at once".to_owned()
            } else {
                format!("{} after defib announced it; `defib pause` stops it", time(*veto))
            },
        );
        row(
            page,
            "steps",
            &list(steps.iter().map(|step| format!("{step} ({}, within {})", step.class(), time(step.deadline())))),
        );
        let within = format!(
            "{} closes within {} after the action, and stays closed for {}",
            verify.cleared.iter().map(|rule| rule.name).collect::<Vec<_>>().join(", "),
            time(verify.within),
            time(verify.steady_for)
        );
        row(page, "successful if", &within);
        let follows = shipped.iter().any(|other| other.on_failure.as_deref() == Some(name.as_str()));
        row(page, "on failure", &after_failure(on_failure.as_deref(), follows, playbook.is_manual_only()));
    }
}

/// What defib does after a run that did not help; `follows`: the playbook is the next level of another one.
fn after_failure(next: Option<&str>, follows: bool, only_by_hand: bool) -> String {
    let shown = "`defib status`, the log and the metrics show it";
    match next {
        Some(next) => format!("defib tries [{next}](#{next}) if you allowed it; {shown}"),
        None if only_by_hand => format!("defib stops; {shown}"),
        None if follows => format!("defib stops on this node until you run `defib ack`; {shown}"),
        None => format!("{shown}; defib may run it again within its limits"),
    }
}

fn actions(page: &mut String) {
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

fn limits(page: &mut String, shipped: &[Playbook]) {
    page.push_str("\nEvery action counts against its limits, even if it failed or was cancelled. defib counts an action before it starts it. A change of the system clock does not reset a limit.\n\n## Limits of each playbook\n\nTo change one, copy the playbook and edit `limits`.\n\n| playbook | on a node | in a cluster | pause on the node after any run |\n|---|---|---|---|\n");
    for playbook in shipped.iter().filter(|playbook| !playbook.is_read_only()) {
        let PlaybookLimits { per_node, per_cluster, cooldown } = &playbook.limits;
        let (node, cluster) = (window(*per_node), window(*per_cluster));
        let _ = writeln!(page, "| `{}` | {node} | {cluster} | {} |", playbook.name, time(*cooldown));
    }
    page.push_str("\n## Limits for all playbooks\n\n*Disruptive* actions take a whole machine down. Only their two counts can be changed, under `disruptive` in `defib.yaml`.\n\n| limit | value |\n|---|---|\n");
    let mut line = |what: &str, figure: String| {
        let _ = writeln!(page, "| {what} | {figure} |");
    };
    line("runs at the same time in a cluster", "1".to_owned());
    line("disruptive runs at the same time in all clusters", "1".to_owned());
    line("pause between disruptive actions in a cluster", time(DISRUPTION_SPACING));
    let DisruptionLimits { per_node, per_fleet } = DisruptionLimits::default();
    line("disruptive runs on a node, of all playbooks together", window(per_node));
    line("disruptive runs in all clusters together", window(per_fleet));
    line("after a run that did not help: pause before the same action on another node", time(INEFFECTIVE_RUN_BACKOFF));
    line(
        "after a finding came back within ten minutes: pause before the same action anywhere",
        time(INEFFECTIVE_RUN_BACKOFF),
    );
    line(
        "runs of a playbook on a node until you must run `defib ack`",
        format!("{EXHAUSTION_RUNS} within {}", time(EXHAUSTION_WINDOW)),
    );
    line("the longest period that a limit can have", time(LONGEST_WINDOW));
}

fn windows(limits: &PlaybookLimits) -> String {
    format!("{} on a node, {} in a cluster", window(limits.per_node), window(limits.per_cluster))
}

fn window(limit: RateLimit) -> String {
    format!("{} per {}", limit.count, time(limit.window))
}

fn row(page: &mut String, name: &str, value: &str) {
    let _ = writeln!(page, "- {name}: {value}");
}

fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { "nothing".to_owned() } else { items.join(", ") }
}

fn time(duration: Duration) -> String {
    if duration.is_zero() { "at once".to_owned() } else { HumanDuration(duration).to_string() }
}

fn sentence(words: &str) -> String {
    let mut letters = words.chars();
    // Names of programs keep their small letter.
    if ["defib", "etcd", "kube-"].iter().any(|name| words.starts_with(name)) {
        return format!("{words}.");
    }
    let first = letters.next().map(char::to_uppercase).into_iter().flatten();
    first.chain(letters).chain(['.']).collect()
}
