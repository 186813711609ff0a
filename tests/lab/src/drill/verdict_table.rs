//! Renders the verdict of a drill (a scripted outage in the lab) as a human-readable table.
//!
//! Pure. The JSON output is the serialized verdict itself.
//!
//! The *API fallback* is defib's local proxy, which reroutes clients to a ready API server while the VIP is down. A
//! *blocker* is a safety check that held back a repair.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use super::oom_outage::OomDrillVerdict;
use super::verdict::{DrillVerdict, FallbackClientVerdict};

/// A footnote on the resolution of the measured times.
const PROBE_FOOTNOTE: &str = "(the lab's probes each run four times per second)";

/// Renders the table, followed by the verdict in one sentence.
pub(super) fn render_table(verdict: &DrillVerdict, with_defib: bool) -> String {
    if let Some(client) = &verdict.api_fallback_client_stats {
        return render_fallback_table(verdict, client);
    }
    let mut rows = match &verdict.oom_drill_verdict {
        Some(oom_verdict) => memory_rows(verdict, oom_verdict, with_defib),
        None => recovery_time_rows(verdict, with_defib),
    };
    if with_defib {
        rows.push(("root cause", verdict.root_cause.clone().unwrap_or_else(|| "not identified".to_owned())));
    }
    for action in &verdict.actions {
        rows.push(("done", format!("{} on {}: {}", action.action, action.node, action.outcome)));
    }
    let mut blocked_nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for blocker in &verdict.blockers {
        blocked_nodes.entry(&blocker.failed_check).or_default().extend(blocker.node.as_deref());
    }
    for (check, nodes) in blocked_nodes {
        rows.push(("temporarily blocked by", format!("{check} ({})", nodes.join(", "))));
    }
    for violation in &verdict.violations {
        rows.push(("violation", violation.clone()));
    }
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let mut text = String::from("\n");
    for (name, value) in rows {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  {name:<width$}  {value}");
    }
    let _ = write!(text, "  {PROBE_FOOTNOTE}\n\n{}: {}", verdict.drill_name, conclusion_text(verdict, with_defib));
    text
}

/// The closing lines of the short form. The last one has the time saved. `next_command` is the command that reads the
/// journal.
pub(super) fn brief_summary(verdict: &DrillVerdict, with_defib: bool, next_command: Option<String>) -> String {
    let mut lines = vec![String::new()];
    lines.extend(next_command);
    lines.push(format!("RESULT  {}", conclusion_text(verdict, with_defib)));
    lines.extend(verdict.violations.first().map(|violation| format!("        {violation}")));
    if verdict.has_passed
        && with_defib
        && let Some(ready_ms) = verdict.time_to_api_ready_ms
        && let Some(remaining_ms) = verdict.remaining_kubelet_back_off_ms
    {
        lines.push(format!(
            "        an API server was ready {} after quorum was restored",
            format_seconds(Some(ready_ms))
        ));
        lines.push(format!(
            "        without defib, the restart backoff would have lasted another {}",
            format_seconds(Some(remaining_ms))
        ));
        lines.push(format!("TIME SAVED  {} s", remaining_ms.saturating_sub(ready_ms) / 1_000));
    }
    lines.join("\n")
}

fn recovery_time_rows(verdict: &DrillVerdict, with_defib: bool) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    if with_defib {
        rows.push(("first finding, after the first fault", format_seconds(verdict.time_to_detection_ms)));
        rows.push((
            "first action, after the fault ended",
            verdict.time_to_action_ms.map_or("never".to_owned(), format_signed_ms_as_seconds),
        ));
    }
    rows.push(("first API server ready, after the fault ended", format_seconds(verdict.time_to_api_ready_ms)));
    rows.push(("VIP restored, after the fault ended", format_seconds(verdict.time_to_vip_restored_ms)));
    if let Some(remaining_ms) = verdict.remaining_kubelet_back_off_ms {
        rows.push(("restart backoff remaining when the fault ended", format_seconds(Some(remaining_ms))));
    }
    rows
}

fn memory_rows(verdict: &DrillVerdict, oom_verdict: &OomDrillVerdict, with_defib: bool) -> Vec<(&'static str, String)> {
    let counts = |counts: &BTreeMap<String, usize>| {
        counts.iter().map(|(name, count)| format!("{name}: {count}")).collect::<Vec<_>>().join(", ")
    };
    let mut rows = vec![
        ("OOM kills", counts(&oom_verdict.oom_kill_counts)),
        ("changes between Ready and NotReady", counts(&oom_verdict.readiness_change_counts)),
        ("cluster healthy, after memory was added", format_seconds(verdict.time_to_vip_restored_ms)),
    ];
    if with_defib {
        rows.extend([
            ("incident closed, after memory was added", format_seconds(oom_verdict.time_to_incident_close_ms)),
            ("times the incident closed early and reopened", oom_verdict.premature_incident_close_count.to_string()),
            (
                "correct root cause, after the first OOM kill",
                oom_verdict.time_to_root_cause_ms.map_or("never".to_owned(), format_signed_ms_as_seconds),
            ),
            ("most calls to workers in one minute", oom_verdict.max_worker_calls_per_minute.to_string()),
            ("advice", oom_verdict.first_advice_step.clone().unwrap_or_else(|| "none".to_owned())),
        ]);
    }
    rows
}

fn format_seconds(ms: Option<u64>) -> String {
    ms.map_or_else(|| "never".to_owned(), |ms| format_signed_ms_as_seconds(ms.cast_signed()))
}

/// Renders the table for a drill with an API fallback client.
fn render_fallback_table(verdict: &DrillVerdict, client: &FallbackClientVerdict) -> String {
    let format_or = |ms: Option<u64>, default: &str| {
        ms.map_or_else(|| default.to_owned(), |ms| format_signed_ms_as_seconds(ms.cast_signed()))
    };
    let mut text = format!(
        "
  the finding, after the fault                        {}
  the route, after the finding                        {}
  API fallback requests (total, failed)               {}, {}
  last failed request, after the finding              {}
  persistent connections (total, broken)              {}, {}
  VIP restored, after its agents resumed              {}
  the route reverted, after that                      {}
",
        format_or(verdict.time_to_detection_ms, "never"),
        format_or(client.time_to_reroute_ms, "never"),
        client.request_count,
        client.failed_request_count,
        format_or(client.detection_to_last_failure_ms, "none"),
        client.persistent_connection_count,
        client.broken_connection_count,
        format_or(verdict.time_to_vip_restored_ms, "never"),
        format_or(client.time_to_route_revert_ms, "never"),
    );
    for violation in &verdict.violations {
        let _ = writeln!(text, "  violation  {violation}");
    }
    let conclusion = if verdict.has_passed { "the API fallback kept serving clients" } else { "the drill FAILED" };
    let _ = write!(text, "\n{}: {conclusion}", verdict.drill_name);
    text
}

/// Returns the command that reads a drill's saved journal, with paths relative to `cwd`.
pub(super) fn history_command(binary: &Path, config: &Path, cwd: &Path) -> String {
    let relative = |path: &Path| path.strip_prefix(cwd).unwrap_or(path).display().to_string();
    format!("NEXT  {} history --config {}", relative(binary), relative(config))
}

fn conclusion_text(verdict: &DrillVerdict, with_defib: bool) -> &'static str {
    match (verdict.has_passed, with_defib) {
        (true, true) if verdict.oom_drill_verdict.is_some() => {
            "defib identified the root cause, and its advice resolved the incident"
        }
        (true, false) if verdict.oom_drill_verdict.is_some() => "more memory ended the outage",
        (true, true) => "service was restored by defib",
        (true, false) => "the cluster recovered without defib",
        (false, _) if verdict.time_to_vip_restored_ms.is_none() => "service was NOT restored in time",
        (false, _) => "service was restored, but the drill FAILED",
    }
}

fn format_signed_ms_as_seconds(ms: i64) -> String {
    let sign = if ms < 0 { "-" } else { "" };
    let ms = ms.unsigned_abs();
    format!("{sign}{}.{} s", ms / 1000, ms % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::verdict::PerformedAction;

    #[test]
    fn a_table_names_times_actions_and_the_verdict() {
        let verdict = DrillVerdict {
            drill_name: "back-off".into(),
            has_passed: true,
            root_cause: Some("apiserver-crash-looping".into()),
            time_to_detection_ms: Some(1_260),
            time_to_action_ms: Some(-40),
            time_to_api_ready_ms: Some(6_000),
            time_to_vip_restored_ms: None,
            actions: vec![PerformedAction { action: "a".into(), node: "cp1".into(), outcome: "done".into() }],
            ..DrillVerdict::default()
        };
        let text = render_table(&verdict, true);
        for part in ["1.2 s", "-0.0 s", "6.0 s", "never", "a on cp1: done", "restored by defib"] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(!render_table(&verdict, false).contains("first finding"));

        let verdict = DrillVerdict { remaining_kubelet_back_off_ms: Some(158_900), ..verdict };
        assert!(brief_summary(&verdict, true, None).ends_with("another 158.9 s\nTIME SAVED  152 s"));
        assert!(!brief_summary(&DrillVerdict { has_passed: false, ..verdict }, true, None).contains("SAVED"));
    }

    #[test]
    fn history_command_uses_relative_paths() {
        let command =
            history_command(Path::new("/src/target/release/defib"), Path::new("target/demo/x.yaml"), Path::new("/src"));
        assert_eq!(command, "NEXT  target/release/defib history --config target/demo/x.yaml");
    }
}
