//! Tests the summary with constructed lines. The labs test it with the logs of the real programs.

use defib_engine::observation::LogLevel::{Error, Fatal, Info, Warning};
use defib_engine::observation::ProcessEnd;
use proptest::prelude::*;

use super::*;

/// 2026-01-01T00:10:00Z, on a node one hour east of UTC.
const CLOCK: NodeClock = NodeClock { now_ms: 1_767_226_200_000, utc_offset_ms: 3_600_000 };

fn summarize(program: NodeProgram, log: &str) -> Option<LogSummary> {
    summarize_logs(&[(program, log.to_owned())], &[], CLOCK).pop()
}

fn messages_in(log: &str) -> Vec<LogMessage> {
    summarize(NodeProgram::Etcd, log).unwrap().messages
}

#[test]
fn parses_the_time_level_and_text_of_each_format() {
    for (line, level) in [
        (r#"E0101 01:09:00.000000       1 sync.go:7] "sync failed" err="disk full" pod="a""#, Error),
        (r#"E0101 01:09:00.000000       1 run.go:72] "command failed" err="sync failed: disk full""#, Fatal),
        ("E0101 01:09:00.000000       1 sync.go:7] \"sync failed\" err=<\n\tdisk full\n\tmore\n > pod=\"a\"", Error),
        (r#"{"level":"warn","ts":"2026-01-01T00:09:00Z","msg":"sync failed","error":"disk full"}"#, Warning),
        (r#"{"ts":1767226140000.1,"msg":"sync failed","err":"disk full"}"#, Error),
        (r#"{"ts":1767226140000.1,"msg":"sync failed","v":0,"err":"disk full"}"#, Info),
        (r#"time="2026-01-01T01:09:00+01:00" level=fatal msg="sync failed" error="disk full""#, Fatal),
        ("2026-01-01T00:09:00Z stderr F 2026/01/01 00:09:00 WARN sync failed: disk full", Warning),
        ("1767226140.000000 cp1 haproxy[7]: [ALERT]    (7) : sync failed: disk full", Fatal),
        (r#"user: warning: [2026-01-01T00:09:00Z]: [talos] sync failed {"error": "disk full"}"#, Error),
    ] {
        let [message] = &messages_in(line)[..] else { panic!("{line}") };
        let expected = (level, "sync failed: disk full", 60);
        assert_eq!((message.level, &*message.text, message.last_occurrence_age.as_secs()), expected, "{line}");
    }
}

#[test]
fn groups_lines_that_differ_only_in_numbers() {
    let log = "W0101 01:07:00.000000 1 a.go:1] peer 8e9e05c5 is 12 entries behind\n\
               I0101 01:08:00.000000 1 a.go:2] compacted revision 7\n\
               W0101 01:09:00.000000 1 a.go:1] peer 52164694d is 900 entries behind";
    let [message] = &messages_in(log)[..] else { panic!() };
    assert_eq!((message.first_occurrence_age.as_secs(), message.last_occurrence_age.as_secs()), (180, 60));
}

#[test]
fn keeps_the_last_panic_with_its_first_frame_outside_the_runtime() {
    let log = "F0101 01:07:00.000000 1 a.go:1] an earlier exit\n\
               I0101 01:09:00.000000 1 a.go:2] starting\n\
               panic: page 7 is out of range\n\ngoroutine 1 [running]:\npanic({0x1, 0x2})\n\
               runtime.goPanicIndex(...)\n\tpanic.go:1 +0x1\ngo.uber.org/zap.(*Logger).Panic(0x1)\n\
               go.etcd.io/bbolt.(*DB).page(0x1, {0x2, 0x3})\n\tdb.go:3 +0x1\nmain.main()";
    let texts = Vec::from_iter(messages_in(log).into_iter().map(|message| message.text));
    assert_eq!(texts, ["panic: page 7 is out of range (in bbolt.(*DB).page)"]);
}

#[test]
fn long_message_keeps_its_cause_and_hides_secrets() {
    let log = format!("Error: {}open postgres://k3s:letters@db.example: `bad` host", "starting a step: ".repeat(40));
    let text = &messages_in(&log)[0].text;
    assert!(text.len() < 270 && text.ends_with("open postgres://***@db.example: 'bad' host"), "{text}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn summary_of_any_log_is_bounded_and_printable(
        lines in prop::collection::vec(r#"(E0101 01:09:00.000000 1 a\] |-?[0-9]{9,10}\.|panic: |\{"msg":")?.{0,90}"#, 0..60)
    ) {
        let messages = summarize(NodeProgram::K3s, &lines.join("\n")).map_or(Vec::new(), |log| log.messages);
        prop_assert!(messages.len() <= MAX_MESSAGES);
        prop_assert!(messages.iter().all(|message| !message.text.contains(|c: char| c.is_control() || c == '`')));
    }
}

#[test]
fn flag_names_in_an_informational_line_are_not_a_problem() {
    assert_eq!(messages_in(r#"{"level":"info","msg":"Running","args":["--initial-corrupt-check=true"]}"#), []);
}

#[test]
fn routine_errors_are_not_problems() {
    let line = r#"E0101 01:09:00.000000 1 dns.go:1] "Nameserver limits exceeded" err="some were omitted""#;
    assert_eq!(messages_in(line), []);
    // etcd logs this for any request that takes 300 ms, including defib's probe.
    assert_eq!(messages_in(r#"{"level":"warn","msg":"request stats","time spent":"328ms"}"#), []);
}

#[test]
fn haproxy_without_servers_has_an_error_and_its_restart_has_none() {
    let log = "[WARNING]  (7) : Exiting Master process...\n\
               [ALERT]    (7) : Current worker (8) exited with code 143 (Terminated)\n\
               [WARNING]  (7) : All workers exited. Exiting... (0)\n\
               [ALERT]    (9) : proxy 'kubernetes' has no server available!";
    let [message] = &summarize(NodeProgram::Haproxy, log).unwrap().messages[..] else { panic!() };
    assert_eq!((message.level, &*message.text), (Error, "proxy 'kubernetes' has no server available!"));
}

#[test]
fn talos_log_shows_why_a_service_failed_and_which_task_hangs() {
    let restarting = "service[etcd](Waiting): Error running Containerd(etcd), going to restart forever";
    for (time, message, expected) in [
        ("09:00", format!("{restarting}: task \"etcd\" failed: exit code 2"), None),
        ("09:00", format!("{restarting}: failed to create task: mkdir /var: file exists"), Some(Fatal)),
        ("09:00", "service[etcd](Failed): Failed to run pre stage: failed to pull image".to_owned(), Some(Fatal)),
        ("09:00", "task stopAllPods (1/1): starting".to_owned(), Some(Warning)),
        ("09:55", "task stopAllPods (1/1): starting".to_owned(), None),
    ] {
        let line = format!("user: warning: [2026-01-01T00:{time}Z]: [talos] {message}");
        let summary = summarize(NodeProgram::Talos, &line).unwrap();
        assert_eq!(summary.messages.first().map(|message| message.level), expected, "{line}");
    }
}

#[test]
fn says_how_a_process_ended_and_what_it_logged_before() {
    let signal = |name: &str| ProcessEnd::Signal(name.to_owned());
    let systemd = |text: &str| format!("1767226140.000000 cp1 systemd[1]: etcd.service: {text}");
    let sigterm =
        r#"{"level":"info","ts":"2026-01-01T00:09:00Z","msg":"received signal; shutting down","signal":"terminated"}"#;
    let failed_probe =
        r#"I0101 01:08:55.000000 1 a.go:1] "Probe failed" probeType="Liveness" pod="kube-system/etcd-cp1""#;
    for (notice, container, kubelet_log, expected) in [
        (systemd("Main process exited, code=killed, status=9/KILL"), None, "", signal("SIGKILL")),
        (systemd("Main process exited, code=exited, status=2/INVALIDARGUMENT"), None, "", ProcessEnd::ExitCode(2)),
        (systemd("Failed with result 'oom-kill'."), None, "", ProcessEnd::OomKill),
        (sigterm.to_owned(), Some((0, "Completed")), "", signal("SIGTERM")),
        (sigterm.to_owned(), Some((137, "Error")), failed_probe, ProcessEnd::FailedProbe),
        (String::new(), Some((137, "OOMKilled")), failed_probe, ProcessEnd::OomKill),
        (String::new(), Some((139, "Error")), "", signal("SIGSEGV")),
    ] {
        let log = format!("I0101 01:08:59.000000 1 a.go:1] before\n{notice}\nI0101 01:09:30.000000 1 a.go:1] after");
        let termination = container.map(|(exit_code, reason)| ContainerTermination {
            program: NodeProgram::Etcd,
            exit_code,
            reason: reason.to_owned(),
            age: Duration::from_secs(58),
        });
        let logs = [(NodeProgram::Etcd, log), (NodeProgram::Kubelet, kubelet_log.to_owned())];
        let exit = summarize_logs(&logs, termination.as_slice(), CLOCK).remove(0).last_exit.unwrap();
        assert_eq!((exit.end, exit.last_lines), (expected, vec!["before".to_owned()]), "{notice}");
    }
}

#[test]
fn only_a_large_slow_read_is_a_cause() {
    let class_of = |size: u64| {
        let fields = format!(r#""msg":"apply request took too long","response":"range_response_count:9 size:{size}""#);
        messages_in(&format!(r#"{{"level":"warn",{fields}}}"#))[0].class
    };
    assert_eq!([class_of(482), class_of(30_412_877)], [ErrorClass::Connection, ErrorClass::LargeRead]);
}
