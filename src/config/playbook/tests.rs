//! Valid, invalid and random playbooks.
//!
//! A *flight recording* stores the engine's inputs, including its playbooks, for replay. A playbook's `test_evidence`
//! says how it was tested. An *escalation* is the playbook that runs after another one fails.

use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use defib_engine::action::{Action, RestartableService};
use defib_engine::safety::rate_limit::RateLimit;
use proptest::prelude::*;

use super::*;

/// A built-in playbook that belongs to no escalation.
static VALID_PLAYBOOK: LazyLock<String> = LazyLock::new(|| {
    builtin_playbook_yaml("restart-kubelet").unwrap().replace("on-failure: reboot-unrevived", "on-failure: notify")
});

fn error_lines(text: &str) -> Vec<String> {
    let YamlErrors(problems) = parse_playbook(Path::new("p.yaml"), text).expect_err(text);
    problems.iter().map(|problem| format!("{}:{}: {}", problem.line, problem.column, problem.message)).collect()
}

/// Returns the valid playbook with one piece of text replaced.
fn with_replaced(from: &str, to: &str) -> String {
    assert!(VALID_PLAYBOOK.contains(from), "{from}");
    VALID_PLAYBOOK.replacen(from, to, 1)
}

#[test]
fn findings_verified_by_builtin_playbooks_have_outcome_wording() {
    for playbook in load_playbooks(BUILTIN_PLAYBOOKS, None).unwrap() {
        for rule in &playbook.verification.rules_to_clear {
            assert!(
                defib_engine::playbook::verification_wording::has_rule_specific_outcome_text(rule),
                "{} verifies {}",
                playbook.name,
                rule.name
            );
        }
    }
}

#[test]
fn parses_builtin_playbooks() {
    let playbooks = load_playbooks(BUILTIN_PLAYBOOKS, None).unwrap();
    assert_eq!(playbooks.len(), BUILTIN_PLAYBOOKS.len());
    for (playbook, (name, _)) in playbooks.iter().zip(BUILTIN_PLAYBOOKS) {
        assert_eq!(playbook.name, *name);
    }
    let kubelet = playbooks.iter().find(|playbook| playbook.name == "restart-kubelet").unwrap();
    assert_eq!(
        (kubelet.trigger.rule.name, kubelet.trigger.min_finding_open_duration),
        ("apiserver-down", Duration::from_secs(20))
    );
    let require: Vec<_> =
        kubelet.required_checks.iter().map(|requirement| (requirement.check.name, requirement.duration)).collect();
    assert_eq!(
        require,
        [
            ("talos-reachable", None),
            ("etcd-member-serving", None),
            ("no-ready-apiserver", None),
            ("pod-settled", Some(Duration::from_secs(300))),
            ("back-off-remaining", Some(Duration::from_secs(45))),
            ("memory-suffices", None),
        ]
    );
    assert_eq!(kubelet.limits.per_node, RateLimit { max_runs: 2, window: Duration::from_secs(3_600) });
    assert_eq!(kubelet.limits.per_cluster, RateLimit { max_runs: 4, window: Duration::from_secs(21_600) });
    assert_eq!(kubelet.limits.cooldown, Duration::from_secs(300));
    let restart = Action::RestartService { service: RestartableService::Kubelet, timeout: Duration::from_secs(60) };
    assert_eq!(kubelet.steps, [Action::CollectDiagnostics, restart]);
    assert_eq!(kubelet.verification.clear_timeout, Duration::from_secs(180));
    assert_eq!(kubelet.verification.stay_clear_duration, Duration::from_secs(20));
}

#[test]
fn reports_all_errors_at_once() {
    let errors = error_lines(
        "\
name: Restart Kubelet
when: { finding: apiserver-dwon, for: 0s }
require: [ talos-reachable: 5s, pod-settled, nonsense, back-off-remaining: soon, \
  no-ready-apiserver, no-ready-apiserver ]
limits: { per-node: 0 per 1h, per-cluster: often, cooldown: 31days }
steps:
  - collect-evidence: now
  - restart-service: { service: etcd, dedline: 60s }
  - restart-service
  - reboot
verify: { cleared: apiserver-down, within: 20s, steady-for: 1ns }
on-failure: Pray
extra: 1
",
    );
    let prefixes = [
        "1:7: invalid value \"Restart Kubelet\" for `name`; expected 1 to 63",
        "2:18: unknown finding \"apiserver-dwon\"; did you mean `apiserver-down`?",
        "2:39: invalid value \"0s\" for `for`; expected a duration from 1ms to 30 days",
        "3:29: check `talos-reachable` does not take a duration",
        "3:33: check `pod-settled` requires a duration, such as `pod-settled: 5m`",
        "3:46: unknown check \"nonsense\"; expected one of talos-reachable",
        "3:76: invalid value \"soon\" for `back-off-remaining`; expected a duration such as",
        "3:102: duplicate requirement no-ready-apiserver (first used on line 3)",
        "4:21: invalid count 0 for `per-node`; expected 1 to 1000",
        "4:44: invalid value \"often\" for `per-cluster`; expected a rate limit such as 2 per 1h",
        "4:61: invalid value \"31days\" for `cooldown`; expected a duration from 1ms to 30 days",
        "6:23: action `collect-evidence` does not take arguments",
        "7:33: unknown `service` value \"etcd\"; expected one of kubelet",
        "7:39: unknown key `dedline`; did you mean `deadline`?",
        "8:5: action `restart-service` requires `{",
        "9:5: unknown action \"reboot\"; expected one of collect-evidence, restart-service",
        "10:44: `within` (20s) must be at least 30s",
        "10:61: invalid value \"1ns\" for `steady-for`; expected a duration from",
        "11:13: invalid value \"Pray\" for `on-failure`; expected 1 to 63",
        "12:1: unknown key `extra` in a playbook",
    ];
    assert_eq!(errors.len(), prefixes.len(), "{errors:#?}");
    for (error, prefix) in errors.iter().zip(prefixes) {
        assert!(error.starts_with(prefix), "{error}\n{prefix}");
    }
}

#[test]
fn reports_individual_errors() {
    for (text, expected) in [
        (
            with_replaced("cooldown: 5m", "cooldown: 3m"),
            "`cooldown` (3m) must be at least 3m20s (`verify.within` plus `verify.steady-for`), or a run could start \
             while the previous run is still being verified",
        ),
        (
            with_replaced("within: 180s", "within: 36s"),
            "`within` (36s) must be at least 43s because restart-service kubelet needs 35s to take effect and \
             apiserver-down needs 8s to resolve",
        ),
        (with_replaced("2 per 1h", "5 per 1h"), "`per-node` (5) must not exceed `per-cluster` (4)"),
        (with_replaced("2 per 1h", "-1 per 1h"), "invalid value \"-1 per 1h\" for `per-node`; expected a rate limit"),
        (with_replaced("2 per 1h", "2 per 99y"), "expected a duration from 1ms to 30 days"),
        (with_replaced("pod-settled: 5m", "{ pod-settled: 5m, nonsense: 1 }"), "use a separate list item for each"),
        (with_replaced("pod-settled: 5m", "[pod-settled]"), "expected a requirement (`NAME` or `NAME: DURATION`)"),
        (with_replaced("pod-settled: 5m", "pod-settled:"), "check `pod-settled` requires a duration"),
        (with_replaced("for: 20s", "for: 20"), "invalid value \"20\" for `for`; expected a duration such as"),
        (with_replaced("for: 20s", "for: 99999999999999999999s"), "expected a duration such as"),
        (with_replaced("name: restart-kubelet\n", ""), "missing required key `name`"),
        (
            with_replaced("  - restart-service: { service: kubelet, deadline: 60s }\n", ""),
            "`limits` has no effect in a read-only playbook, which runs once while its finding is open",
        ),
        ("name: a\nsteps: []".to_owned(), "2:8: `steps` is empty"),
        ("[]".to_owned(), "1:1: expected a map for a playbook; valid keys are name"),
    ] {
        let errors = error_lines(&text).join("\n");
        assert!(errors.contains(expected), "{expected}\n{errors}");
    }
}

#[test]
fn directory_adds_and_replaces_playbooks() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("b.yaml"), with_replaced("for: 20s", "for: 25s")).unwrap();
    let custom =
        VALID_PLAYBOOK.replace("name: restart-kubelet", "name: mine").replace("apiserver-down", "apiserver-hung");
    fs::write(dir.path().join("a.yml"), custom).unwrap();
    fs::write(dir.path().join(".hidden.yaml"), "nonsense").unwrap();
    fs::write(dir.path().join("notes.txt"), "nonsense").unwrap();
    fs::create_dir(dir.path().join("old.yaml")).unwrap();
    let playbooks = load_playbooks(&[("restart-kubelet", &VALID_PLAYBOOK)], Some(dir.path())).unwrap();
    let names: Vec<_> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
    assert_eq!(names, ["restart-kubelet", "mine"]);
    assert_eq!(playbooks[0].trigger.min_finding_open_duration, Duration::from_secs(25));
}

#[test]
fn reports_errors_in_every_file_of_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.yaml"), &*VALID_PLAYBOOK).unwrap();
    fs::write(dir.path().join("b.yaml"), &*VALID_PLAYBOOK).unwrap();
    fs::write(dir.path().join("c.yaml"), with_replaced("service: kubelet,", "service: etcd,")).unwrap();
    fs::write(dir.path().join("d.yaml"), vec![b' '; 256 * 1024 + 1]).unwrap();
    let YamlErrors(errors) = load_playbooks(&[("restart-kubelet", &VALID_PLAYBOOK)], Some(dir.path())).unwrap_err();
    let texts: Vec<_> = errors.iter().map(|problem| problem.message.as_str()).collect();
    assert_eq!(texts.len(), 3, "{texts:?}");
    assert!(texts[0].starts_with("playbook restart-kubelet is already defined in ") && texts[0].ends_with("a.yaml"));
    assert!(texts[1].starts_with("unknown `service` value \"etcd\"; expected one of kubelet"));
    assert_eq!(texts[2], "the file is larger than 256 KiB");
    let absent = load_playbooks(&[], Some(&dir.path().join("absent"))).unwrap_err();
    assert!(absent.to_string().contains("absent: cannot read the directory: "));
}

/// Returns the errors between two playbooks, each derived from the valid one by text replacements, or `"nothing"` if
/// there are none.
fn errors_between(first_edits: &[(&str, &str)], second_edits: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().unwrap();
    for (file, edits) in [("a.yaml", first_edits), ("b.yaml", second_edits)] {
        let text = edits.iter().fold(VALID_PLAYBOOK.clone(), |text, (from, to)| {
            assert!(text.contains(from), "{from}");
            text.replace(from, to)
        });
        fs::write(dir.path().join(file), text).unwrap();
    }
    match load_playbooks(&[], Some(dir.path())) {
        Ok(_) => "nothing".to_owned(),
        Err(problems) => problems.to_string().replace(&format!("{}/", dir.path().display()), ""),
    }
}

#[test]
fn erasing_playbooks_neither_escalate_nor_conflict() {
    let erasing_yaml = builtin_playbook_yaml("replace-removed-member").unwrap();
    let renamed = erasing_yaml.replace("name: replace-removed-member", "name: mine");
    let reboot = renamed.replace("replace-member: { deadline: 15m }", "reboot-node: { mode: default, deadline: 60s }");
    let try_load =
        |texts: &[(&str, &str)]| load_playbooks(texts, None).map(drop).map_err(|problems| problems.to_string());
    assert_eq!(try_load(&[("replace-removed-member", erasing_yaml), ("mine", &reboot)]), Ok(()));
    assert_eq!(try_load(&[("replace-removed-member", erasing_yaml), ("mine", &renamed)]), Ok(()));
    let escalating = reboot.replace("on-failure: notify", "on-failure: replace-removed-member");
    let errors = try_load(&[("replace-removed-member", erasing_yaml), ("mine", &escalating)]).unwrap_err();
    assert!(errors.contains("cannot escalate to replace-removed-member because it erases"), "{errors}");
}

#[test]
fn validates_escalations_and_conflicts() {
    let custom = ("name: restart-kubelet", "name: mine");
    let escalate = ("on-failure: notify", "on-failure: mine");
    assert_eq!(errors_between(&[escalate], &[custom]), "nothing");
    let errors = errors_between(&[], &[custom]);
    assert!(errors.starts_with("b.yaml:"), "{errors}");
    assert!(
        errors.contains("mine and restart-kubelet both trigger on apiserver-down with no defined order"),
        "{errors}"
    );
    let errors =
        errors_between(&[("on-failure: notify", "on-failure: mien")], &[custom, ("apiserver-down", "apiserver-hung")]);
    assert!(errors.contains("unknown playbook \"mien\" in `on-failure`; did you mean `mine`?"), "{errors}");
    let errors = errors_between(&[escalate], &[custom, ("on-failure: notify", "on-failure: restart-kubelet")]);
    assert!(errors.contains("`on-failure` forms a cycle (restart-kubelet → mine → restart-kubelet)"), "{errors}");
    assert!(errors.contains("`on-failure` forms a cycle (mine → restart-kubelet → mine)"), "{errors}");
    let errors = errors_between(&[escalate], &[custom, ("finding: apiserver-down", "finding: apiserver-hung")]);
    assert!(errors.contains("invalid escalation; if restart-kubelet fails, apiserver-down is still open"), "{errors}");
    let reboot = "reboot-node: { mode: default";
    let slow = ("within: 180s", "within: 10m");
    let long_cooldown = ("cooldown: 5m", "cooldown: 11m");
    let errors =
        errors_between(&[escalate, ("restart-service: { service: kubelet", reboot), slow, long_cooldown], &[custom]);
    assert!(
        errors.contains(
            "from restart-kubelet (class disruptive) to mine (class service); the less disruptive \
        playbook must run first"
        ),
        "{errors}"
    );
    let errors = errors_between(
        &[("on-failure: notify", "on-failure: restart-kubelet")],
        &[custom, ("apiserver-down", "apiserver-hung")],
    );
    assert!(errors.contains("`on-failure` forms a cycle (restart-kubelet → restart-kubelet)"), "{errors}");
}

#[test]
fn only_a_recording_may_have_the_former_name_of_a_key() {
    let text = builtin_playbook_yaml("restart-kubelet").unwrap();
    let text = text.replace("on-failure: reboot-unrevived", "otherwise: notify");
    let errors = parse_playbook(Path::new("p"), &text).unwrap_err().to_string();
    assert!(errors.contains("unknown key `otherwise` in a playbook"), "{errors}");
    assert_eq!(load_playbooks_from_recording(&[("restart-kubelet", &text)], None).unwrap().len(), 1);
}

#[test]
fn lints_added_playbooks_but_not_recorded_ones() {
    let short = with_replaced("cooldown: 5m", "cooldown: 2m");
    let recorded = [("restart-kubelet", short.as_str())];
    assert!(load_playbooks(&recorded, None).is_err());
    let loaded = load_playbooks_from_recording(&recorded, None).unwrap();
    assert_eq!((loaded[0].name.as_str(), loaded[0].limits.cooldown), ("restart-kubelet", Duration::from_secs(120)));
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("mine.yaml"), &short).unwrap();
    assert!(load_playbooks_from_recording(&recorded, Some(dir.path())).is_err());
}

#[test]
fn rejects_directory_with_too_many_files() {
    let dir = tempfile::tempdir().unwrap();
    for number in 0..65 {
        // Each playbook escalates to the next.
        let text = with_replaced("name: restart-kubelet", &format!("name: p{number}"));
        let next = if number == 64 { "notify".to_owned() } else { format!("p{}", number + 1) };
        let text = text.replace("on-failure: notify", &format!("on-failure: {next}"));
        fs::write(dir.path().join(format!("{number}.yaml")), text).unwrap();
    }
    assert!(
        load_playbooks(&[], Some(dir.path())).unwrap_err().to_string().ends_with("too many playbooks (maximum 64)")
    );
    fs::remove_file(dir.path().join("0.yaml")).unwrap();
    assert_eq!(load_playbooks(&[], Some(dir.path())).unwrap().len(), 64);
}

proptest! {
    #[test]
    fn arbitrary_text_never_panics(text in "\\PC{0,200}") {
        drop(parse_playbook(Path::new("p"), &text).map_err(|problems| problems.to_string()));
    }

    #[test]
    fn mutated_playbook_never_panics(
        offset in 0..VALID_PLAYBOOK.len(),
        removed in 0_usize..30,
        inserted in "[ -~\n\u{e9}]{0,8}",
    ) {
        let end = (offset + removed).min(VALID_PLAYBOOK.len());
        let text = format!("{}{inserted}{}", &VALID_PLAYBOOK[..offset], &VALID_PLAYBOOK[end..]);
        drop(parse_playbook(Path::new("p"), &text).map_err(|problems| problems.to_string()));
    }

    #[test]
    fn arbitrary_duration_never_panics(duration in "[0-9a-z. µ]{0,30}") {
        drop(parse_playbook(Path::new("p"), &with_replaced("20s", &duration)).map_err(|problems| problems.to_string()));
    }
}

#[test]
fn builtin_playbooks_are_ordered_but_recorded_ones_may_conflict() {
    let playbooks = load_playbooks(BUILTIN_PLAYBOOKS, None).unwrap();
    let sources = load_playbooks_with_source(BUILTIN_PLAYBOOKS, &[]).unwrap();
    let all_parsed = true;
    let is_exempt_from_conflict_check = |_: &PlaybookWithSource| false;
    assert_eq!(cross_playbook_lint::lint_across_playbooks(&sources, all_parsed, is_exempt_from_conflict_check), []);
    assert!(playbooks.iter().all(|playbook| find_overriding_custom_playbook(&playbooks, playbook).is_none()));
    let custom = with_replaced("name: restart-kubelet", "name: mine");
    assert!(load_playbooks_from_recording(&[("restart-kubelet", &VALID_PLAYBOOK), ("mine", &custom)], None).is_ok());
}

#[test]
fn copy_with_other_comments_is_superseded_like_the_builtin() {
    let custom = with_replaced("name: restart-kubelet", "name: mine");
    let copy = format!("# A comment of an earlier release.\n{}", builtin_playbook_yaml("restart-kubelet").unwrap());
    let builtins = BUILTIN_PLAYBOOKS.iter().copied().filter(|(name, _)| *name != "restart-kubelet");
    let texts: Vec<_> = builtins.chain([("restart-kubelet", copy.as_str()), ("mine", custom.as_str())]).collect();
    let playbooks = load_playbooks(&texts, None).unwrap();
    let copied = playbooks.iter().find(|playbook| playbook.name == "restart-kubelet").unwrap();
    assert_eq!(find_overriding_custom_playbook(&playbooks, copied).unwrap().name, "mine");
}

#[test]
fn playbook_must_require_the_checks_of_its_action() {
    let mut count = 0;
    for (name, text) in BUILTIN_PLAYBOOKS {
        let playbook = parse_playbook(Path::new(name), text).unwrap();
        for check in playbook.steps.iter().flat_map(Action::required_check_names) {
            let error = parse_playbook(Path::new(name), &text.replace(check, "talos-reachable")).unwrap_err();
            assert!(error.to_string().contains(&format!("needs `{check}` under `require`")), "{error}");
            count += 1;
        }
    }
    assert!(count > 0);
}
