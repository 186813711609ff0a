//! Parses the kubelet log for the API server's container back-off and the reason why its pod is not running.
//!
//! The kubelet keeps its back-off in memory and exposes it only in this log, at every sync that does not start the
//! container. Both kubelet formats are supported, klog text and JSON, with one record per line. All other lines are
//! ignored, so no log can cause an error or extra memory use. The engine computes the remaining back-off.
//!
//! Lines before the kubelet's last start are discarded, because a restart resets the back-off. The kubelet cannot log a
//! back-off for longer than it lasts, so a later line starts the next back-off, even with the same duration.

use std::time::Duration;

use defib_engine::observation::{CrashLoopBackOff, KubeletLog, PodStartFailure};
use serde_json::Value;

use super::apiserver_pod_errors::{self, PodLogEvent};
use super::log_time::age_at;

/// Longer lines are ignored. The relevant kubelet lines have about 400 bytes.
const MAX_LINE_BYTES: usize = 16 * 1024;

/// A longer duration is not a back-off: Kubernetes caps it at 300 s.
const MAX_BACKOFF: Duration = Duration::from_secs(24 * 3600);

/// How far in the future a line's timestamp may be.
const MAX_CLOCK_SKEW_MS: i64 = 5_000;

/// The mean length of a Gregorian year.
const MEAN_YEAR_MS: i64 = 31_556_952_000;

/// A kubelet logs this once, when it begins to manage pods.
const KUBELET_START_MESSAGE: &str = "Starting kubelet main sync loop";

/// Returns the newest back-off of the container `kube-apiserver` in `kube-system`, and the newest reason why that pod
/// is not running, unless a later line about the pod supersedes it. Ages are relative to `now_unix_ms`. A timestamp in
/// the future has age 0.
pub fn parse_kubelet_log(text: &str, now_unix_ms: i64) -> KubeletLog {
    let mut backoff: Option<BackoffSpan> = None;
    let mut pod_error: Option<(PodStartFailure, i64)> = None;
    for line in text.lines().filter(|line| line.len() <= MAX_LINE_BYTES) {
        let Some(line) = KubeletLogLine::parse(line.trim(), now_unix_ms) else { continue };
        if line.is_kubelet_start {
            backoff = None;
            pod_error = None;
        }
        match line.pod_event {
            Some(PodLogEvent::CannotRun(kind, message)) => {
                // The kubelet logs an error once in full, and then abbreviated.
                let message = match pod_error.take() {
                    Some((previous, _)) if previous.kind == kind && previous.message.len() > message.len() => {
                        previous.message
                    }
                    _ => message,
                };
                pod_error = Some((PodStartFailure { kind, message, age: Duration::ZERO }, line.at_ms));
            }
            Some(PodLogEvent::OtherError) => pod_error = None,
            None => {}
        }
        let Some(wait_duration) = line.back_off else { continue };
        match &mut backoff {
            Some(backoff) if backoff.is_continued_by(wait_duration, line.at_ms) => backoff.last_line_at_ms = line.at_ms,
            _ => {
                backoff = Some(BackoffSpan { wait_duration, first_line_at_ms: line.at_ms, last_line_at_ms: line.at_ms })
            }
        }
    }
    // If the node's clock is ahead, every probe would start a new back-off. Ignore lines too far in the future.
    let is_plausible = |at_ms: i64| at_ms <= now_unix_ms.saturating_add(MAX_CLOCK_SKEW_MS);
    let age_of = |at_ms: i64| age_at(at_ms, now_unix_ms);
    let apiserver_back_off = match backoff {
        Some(span) if is_plausible(span.last_line_at_ms) => Some(CrashLoopBackOff {
            wait_duration: span.wait_duration,
            first_log_line_age: age_of(span.first_line_at_ms),
            last_log_line_age: age_of(span.last_line_at_ms),
        }),
        _ => None,
    };
    let pod_start_failure = match pod_error {
        Some((failure, at_ms)) if is_plausible(at_ms) => Some(PodStartFailure { age: age_of(at_ms), ..failure }),
        _ => None,
    };
    KubeletLog { apiserver_back_off, pod_start_failure, last_container_exit: None }
}

/// The time span of the lines about one back-off.
struct BackoffSpan {
    wait_duration: Duration,
    first_line_at_ms: i64,
    last_line_at_ms: i64,
}

impl BackoffSpan {
    fn is_continued_by(&self, wait_duration: Duration, at_ms: i64) -> bool {
        self.wait_duration == wait_duration
            && u128::from(at_ms.abs_diff(self.first_line_at_ms)) <= wait_duration.as_millis()
    }
}

/// The relevant parts of one line.
struct KubeletLogLine {
    at_ms: i64,
    is_kubelet_start: bool,
    back_off: Option<Duration>,
    pod_event: Option<PodLogEvent>,
}

impl KubeletLogLine {
    fn parse(line: &str, now_unix_ms: i64) -> Option<KubeletLogLine> {
        if line.starts_with('{') {
            let line: Value = serde_json::from_str(line).ok()?;
            // `ts` is in milliseconds since 1970.
            let ts = line.get("ts")?.as_f64()?;
            let text = |key: &str| line.get(key).and_then(Value::as_str).unwrap_or_default();
            let msg = text("msg");
            let pod_event = apiserver_pod_errors::parse_klog_json_line(msg, &line);
            #[expect(
                clippy::cast_possible_truncation,
                reason = "a float cast saturates, and any timestamp is acceptable"
            )]
            return Some(KubeletLogLine {
                at_ms: ts as i64,
                is_kubelet_start: msg == KUBELET_START_MESSAGE,
                back_off: parse_apiserver_backoff(text("err")),
                pod_event,
            });
        }
        let at_ms = parse_klog_header_time(line, now_unix_ms)?;
        // Only the kubelet controls the start of the message, so text that it quotes later cannot fake a restart.
        let (_, message) = line.split_once("] ")?;
        let is_kubelet_start =
            message.strip_prefix('"').is_some_and(|message| message.starts_with(KUBELET_START_MESSAGE));
        Some(KubeletLogLine {
            at_ms,
            is_kubelet_start,
            back_off: parse_apiserver_backoff(message),
            pod_event: apiserver_pod_errors::parse_klog_text_line(message),
        })
    }
}

/// Parses `back-off 2m40s restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(UID)`. One
/// error may name several containers.
fn parse_apiserver_backoff(text: &str) -> Option<Duration> {
    text.split("back-off ").skip(1).find_map(|rest| {
        let (wait_duration, rest) = rest.split_once(" restarting failed container=")?;
        let pod = rest.strip_prefix("kube-apiserver pod=")?;
        let (_, namespace) = pod.split_once('_')?;
        if !namespace.starts_with("kube-system(") {
            return None;
        }
        parse_go_duration(wait_duration)
    })
}

/// Reads a duration of whole seconds or milliseconds as Go writes it: `2m40s`, `10s`, `1h0m0s`, `1.5s`, `500ms`.
fn parse_go_duration(text: &str) -> Option<Duration> {
    let mut seconds = 0.0;
    let mut rest = text;
    if rest.is_empty() || rest.len() > 32 {
        return None;
    }
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len()));
        let scale = match unit {
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 0.001,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * scale;
        rest = after;
    }
    let duration = Duration::try_from_secs_f64(seconds).ok()?;
    if duration <= MAX_BACKOFF { Some(duration) } else { None }
}

/// The time in klog's header, `E1123 01:02:03.123456`, in UTC as milliseconds since 1970. The header has no year, so
/// the year nearest to `now_unix_ms` is used.
pub(super) fn parse_klog_header_time(line: &str, now_unix_ms: i64) -> Option<i64> {
    let line = line.as_bytes();
    let two_digits = |offset: usize| match line.get(offset..offset + 2)? {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some(i64::from(tens - b'0') * 10 + i64::from(ones - b'0')),
        _ => None,
    };
    let separators = [(5, b' '), (8, b':'), (11, b':'), (14, b'.')];
    let well_formed = separators.iter().all(|(offset, separator)| line.get(*offset) == Some(separator));
    if !well_formed || !matches!(line.first()?, b'I' | b'W' | b'E' | b'F') {
        return None;
    }
    let month = two_digits(1)?;
    let day = two_digits(3)?;
    let hour = two_digits(6)?;
    let minute = two_digits(9)?;
    let second = two_digits(12)?;
    let hundredths = two_digits(15)?;
    let thousandth = two_digits(16)? % 10;
    let plausible = (1..=12).contains(&month) && (1..=31).contains(&day) && hour < 24 && minute < 60 && second <= 60;
    if !plausible {
        return None;
    }
    let in_day_ms = ((hour * 60 + minute) * 60 + second) * 1000 + hundredths * 10 + thousandth;
    let year = 1970 + now_unix_ms.div_euclid(MEAN_YEAR_MS);
    let time_in_year = |year| days_since_epoch(year, month, day).saturating_mul(86_400_000).saturating_add(in_day_ms);
    (year - 1..=year + 1).map(time_in_year).min_by_key(|at_ms| at_ms.abs_diff(now_unix_ms))
}

/// Days from 1970-01-01 to a date of the Gregorian calendar. The years are counted from March, so that a leap day comes
/// last.
fn days_since_epoch(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::PodStartFailureKind;

    use super::*;

    /// 2026-11-23T00:05:00Z.
    const NOW: i64 = 1_795_392_300_000;

    fn backoff_line(time: &str, wait_duration: &str) -> String {
        format!(
            r#"E1123 {time}.123456    4242 pod_workers.go:1324] "Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with CrashLoopBackOff: \"back-off {wait_duration} restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(0123abcd)\"" pod="kube-system/kube-apiserver-cp1" podUID="0123abcd""#
        )
    }

    /// Returns the back-off's duration and the ages of its first and last log lines, all in seconds.
    fn parse_backoff(lines: &[String], now: i64) -> Option<(u64, u64, u64)> {
        let backoff = super::parse_kubelet_log(&lines.join("\n"), now).apiserver_back_off?;
        Some((
            backoff.wait_duration.as_secs(),
            backoff.first_log_line_age.as_secs(),
            backoff.last_log_line_age.as_secs(),
        ))
    }

    #[test]
    fn reports_newest_backoff_and_its_timestamps() {
        let lines = [
            backoff_line("00:01:00", "1m20s"),
            backoff_line("00:03:00", "2m40s"),
            backoff_line("00:03:12", "2m40s"),
            backoff_line("00:04:50", "2m40s"),
            "noise".to_owned(),
        ];
        assert_eq!(parse_backoff(&lines, NOW), Some((160, 119, 9)));
        assert_eq!(parse_backoff(&[], NOW), None);
    }

    #[test]
    fn reads_json() {
        let at_ms = NOW - 20_000;
        let text = format!(
            r#"{{"ts":{at_ms}.25,"caller":"kubelet/pod_workers.go:1324","msg":"Error syncing pod, skipping","pod":{{"name":"kube-apiserver-cp1","namespace":"kube-system"}},"podUID":"0123abcd","err":"failed to \"StartContainer\" for \"kube-apiserver\" with CrashLoopBackOff: \"back-off 5m0s restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(0123abcd)\""}}"#
        );
        assert_eq!(parse_backoff(&[text], NOW), Some((300, 20, 20)));
    }

    #[test]
    fn separates_consecutive_backoffs_of_equal_length() {
        let lines = [
            backoff_line("00:04:00", "10s"),
            backoff_line("00:04:09", "10s"),
            backoff_line("00:04:20", "10s"),
            backoff_line("00:04:25", "10s"),
        ];
        assert_eq!(parse_backoff(&lines, NOW), Some((10, 39, 34)));
    }

    #[test]
    fn ignores_lines_before_kubelet_start() {
        let start = r#"I1123 00:04:01.000001 99 kubelet.go:2427] "Starting kubelet main sync loop""#.to_owned();
        let json = format!(r#"{{"ts":{NOW},"msg":"Starting kubelet main sync loop"}}"#);
        assert_eq!(parse_backoff(&[backoff_line("00:04:00", "2m40s"), start.clone()], NOW), None);
        assert_eq!(parse_backoff(&[backoff_line("00:04:00", "2m40s"), json], NOW), None);
        assert_eq!(
            parse_backoff(&[backoff_line("00:04:00", "2m40s"), start, backoff_line("00:04:30", "10s")], NOW),
            Some((10, 29, 29))
        );
    }

    #[test]
    fn other_containers_and_other_namespaces_do_not_count() {
        let apiserver_line = backoff_line("00:04:00", "2m40s");
        assert_eq!(
            parse_backoff(&[apiserver_line.replace("container=kube-apiserver", "container=kube-scheduler")], NOW),
            None
        );
        assert_eq!(parse_backoff(&[apiserver_line.replace("cp1_kube-system(", "cp1_default(")], NOW), None);
        assert_eq!(
            parse_backoff(&[apiserver_line.replace("container=kube-apiserver", "container=kube-apiserver-proxy")], NOW),
            None
        );
    }

    #[test]
    fn one_error_may_name_several_containers() {
        let two_containers = backoff_line("00:04:00", "2m40s").replace(
            "err=\"",
            r#"err="[failed: back-off 10s restarting failed container=konnectivity pod=a_kube-system(1), "#,
        );
        assert_eq!(parse_backoff(&[two_containers], NOW), Some((160, 59, 59)));
    }

    #[test]
    fn newest_pod_error_applies_until_superseded() {
        let failed = |time: &str, message: &str| {
            format!(
                r#"E1123 {time}.653716    1641 pod_workers.go:1324] "Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with ImagePullBackOff: \"{message}\"" pod="kube-system/kube-apiserver-cp1" podUID="e2c7""#
            )
        };
        let image = r#"Back-off pulling image \\\"registry.k8s.io/kube-apiserver:v1.34.4\\\""#;
        let full_error = failed("00:03:00", &format!("{image}: ErrImagePull: connection refused"));
        let log = [full_error, failed("00:04:15", image)].join("\n");
        let pod_error = super::parse_kubelet_log(&log, NOW).pod_start_failure.unwrap();
        assert_eq!((pod_error.kind, pod_error.age.as_secs()), (PodStartFailureKind::ImageUnavailable, 44));
        assert!(pod_error.message.ends_with("ErrImagePull: connection refused"), "{}", pod_error.message);
        let crashed = [log.clone(), backoff_line("00:04:30", "10s")].join("\n");
        assert_eq!(super::parse_kubelet_log(&crashed, NOW).pod_start_failure, None);
        let start = r#"I1123 00:04:31.000001 99 kubelet.go:2427] "Starting kubelet main sync loop""#;
        assert_eq!(super::parse_kubelet_log(&[log.as_str(), start].join("\n"), NOW).pod_start_failure, None);
        let json = format!(
            r#"{{"ts":{}.3105,"caller":"kubelet/pod_workers.go:1324","msg":"Error syncing pod, skipping","pod":{{"name":"kube-apiserver-cp1","namespace":"kube-system"}},"podUID":"e2c7","err":"failed to \"CreatePodSandbox\" for \"kube-apiserver-cp1_kube-system(e2c7)\" with CreatePodSandboxError: \"Failed to create sandbox for pod\""}}"#,
            NOW - 5_000
        );
        let pod_error = super::parse_kubelet_log(&json, NOW).pod_start_failure.unwrap();
        assert_eq!((pod_error.kind, pod_error.age.as_secs()), (PodStartFailureKind::SandboxCreationFailed, 5));
    }

    #[test]
    fn infers_year_at_new_year_and_leap_day() {
        // 2027-01-01T00:00:10Z. The line is from the last second of the year before.
        let new_year = 1_798_761_610_000;
        let old = backoff_line("23:59:59", "2m40s").replace("E1123", "E1231");
        assert_eq!(parse_backoff(&[old], new_year), Some((160, 10, 10)));
        let ahead = backoff_line("00:00:05", "2m40s").replace("E1123", "E0101");
        assert_eq!(parse_backoff(&[ahead], new_year - 8_000), Some((160, 0, 0)));
        let leap = backoff_line("00:00:00", "10s").replace("E1123", "E0229");
        // 2028-02-29T00:00:01Z.
        assert_eq!(parse_backoff(&[leap], 1_835_395_201_000), Some((10, 0, 0)));
    }

    #[test]
    fn clamps_small_clock_skew_and_ignores_large_skew() {
        assert_eq!(parse_backoff(&[backoff_line("00:05:03", "2m40s")], NOW), Some((160, 0, 0)));
        assert_eq!(parse_backoff(&[backoff_line("00:09:00", "2m40s")], NOW), None);
    }

    #[test]
    fn ignores_malformed_lines() {
        let good = backoff_line("00:04:00", "2m40s");
        let mut lines = vec![good.clone()];
        lines.extend(
            ["", "E", "E11", "{", "{}", r#"{"ts":"x"}"#, r#"{"ts":1e999,"err":""}"#, "\u{0}\u{fffd}]"]
                .map(str::to_owned),
        );
        lines.push("[".repeat(100_000));
        lines.push("{\"ts\":".repeat(2_000));
        lines.push(format!("{}{}", "x".repeat(MAX_LINE_BYTES), good));
        for bad in ["", "s", ".s", "-5s", "9e9s", "99999999h", "5", "5d", "1m1", "é", "1.2.3s"] {
            lines.push(backoff_line("00:04:30", bad));
        }
        lines.push(good.replace("E1123", "E1399"));
        lines.push(good.replace("E1123", "Eé23"));
        lines.push(good.replace("00:04:00", "24:61:99"));
        assert_eq!(parse_backoff(&lines, NOW), Some((160, 59, 59)));
        for now in [i64::MIN, -1, 0, i64::MAX] {
            let _ = parse_backoff(&lines, now);
        }
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,200}", now: i64) {
            let _ = super::parse_kubelet_log(&text, now);
            let _ = super::parse_kubelet_log(&format!("E1123 01:02:03.12{text}] back-off {text} restarting failed \
                container=kube-apiserver"), now);
        }
    }
}
