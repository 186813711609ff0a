//! Tests with reports from real kernels, with Talos's prefix added to each line.

use defib_engine::observation::OomKill;

use super::super::OomKillCollector;
use super::*;

const MIB: u64 = 1 << 20;

/// Linux 6.11, the whole machine. From public notes on the OOM killer, without the stack trace and the zones.
const MACHINE_WIDE_OOM_REPORT: &str = include_str!("machine.txt");

/// Talos with Linux 5: the last rows of a table in siderolabs/talos issue 4857. The first two lines are added.
const TALOS_OOM_REPORT: &str = include_str!("talos.txt");

/// A cgroup on POWER, whose pages have 64 KiB. From a patch for the kernel's test of zswap.
const LARGE_PAGE_OOM_REPORT: &str = include_str!("large_pages.txt");

/// Linux 7.3: a real API server in the lab, whose machine is a cgroup of 768 MiB. Without the stack trace.
const LAB_APISERVER_OOM_REPORT: &str = include_str!("lab.txt");

/// Parses the texts as if each were logged two minutes after the previous one.
fn parse_kills(texts: &[&str]) -> Vec<OomKill> {
    let mut kills = OomKillCollector::default();
    for (index, text) in texts.iter().enumerate() {
        text.lines().for_each(|line| {
            kills.push_line(&format!("kern:    info: [2026-02-17T09:{:02}:00Z]: {line}\n", index * 2))
        });
    }
    kills.finish(&[], 1_771_322_400_000).oom_kills
}

fn parse_report(text: &str) -> OomReport {
    parse_kills(&[text]).remove(0).kernel_report.unwrap()
}

fn names_mib_and_score_adj(consumers: &[MemoryConsumer]) -> Vec<(&str, u64, i64)> {
    consumers
        .iter()
        .map(|consumer| (consumer.name.as_str(), consumer.resident_bytes / MIB, consumer.oom_score_adj))
        .collect()
}

#[test]
fn reports_top_memory_users_and_next_victims() {
    let machine = parse_report(MACHINE_WIDE_OOM_REPORT);
    assert_eq!(
        (machine.scope, machine.exceeded_memory_limit_bytes),
        (OomScope::Machine, Some((2_097_022 - 67_366) * 4_096))
    );
    assert_eq!(
        names_mib_and_score_adj(&machine.top_consumers),
        [("stress-ng-vm", 7_793, 1_000), ("stress-ng", 16, -1_000), ("sh", 0, 0)]
    );
    assert_eq!(names_mib_and_score_adj(&machine.top_kill_candidates), [("stress-ng-vm", 7_793, 1_000), ("sh", 0, 0)]);
    assert_eq!(machine.used_bytes, (32 + 4_224 + 84 + 1_995_157) * 4_096);
    // The kernel killed the smallest process, because the largest is protected.
    let talos = parse_report(TALOS_OOM_REPORT);
    assert_eq!(names_mib_and_score_adj(&talos.top_consumers)[0], ("etcd", 1_712, -998));
    assert_eq!(
        names_mib_and_score_adj(&talos.top_kill_candidates),
        [("udevd", 0, 0), ("etcd", 1_712, -998), ("containerd-shim", 2, -499)]
    );
}

#[test]
fn real_apiserver_kill_produces_memory_advice() {
    let advice = defib_engine::diagnosis::oom_analysis::format_memory_advice(
        "cp1",
        &parse_kills(&[LAB_APISERVER_OOM_REPORT])[0],
        768 * MIB,
    );
    let consumers = "the API server used 487 MiB, etcd 72 MiB, the kubelet 31 MiB, the controller manager 20 MiB and \
                     other processes 24 MiB";
    assert_eq!(advice, format!("Give cp1 more memory (768 MiB → 1280 MiB). At the last OOM kill, {consumers}"));
}

#[test]
fn derives_page_size_from_victim() {
    let resident = LARGE_PAGE_OOM_REPORT.replace("571        0        0", "571      160      160");
    assert_eq!(names_mib_and_score_adj(&parse_report(&resident).top_consumers), [("test_zswap", 10, 0)]);
}

#[test]
fn distinguishes_pod_limit_from_kubepods_limit() {
    let exhausted_limit = |cgroup: &str| {
        let text = format!("memory: usage 51200kB, limit 51200kB, failcnt 125\n{LARGE_PAGE_OOM_REPORT}");
        let report = parse_report(&text.replace("oom_memcg=/no_zswap_test", &format!("oom_memcg={cgroup}")));
        assert_eq!(report.exceeded_memory_limit_bytes, Some(50 * MIB));
        report.scope
    };
    let pods = ["/kubepods/burstable/pod3902af1e/ed9dcd83", "/kubepods.slice/kubepods-podf9411888_a753.slice"];
    assert_eq!(pods.map(exhausted_limit), [OomScope::Pod; 2]);
    assert_eq!(["/kubepods", "/kubepods.slice", "/podruntime/etcd"].map(exhausted_limit), [OomScope::Cgroup; 3]);
}

#[test]
fn keeps_only_the_newest_report_per_process() {
    let (table, kill) = MACHINE_WIDE_OOM_REPORT.trim_end().rsplit_once('\n').unwrap();
    let reported =
        |texts: &[&str]| parse_kills(texts).iter().map(|kill| kill.kernel_report.is_some()).collect::<Vec<_>>();
    assert_eq!(reported(&[MACHINE_WIDE_OOM_REPORT, kill]), [true, false]);
    assert_eq!(reported(&[MACHINE_WIDE_OOM_REPORT, TALOS_OOM_REPORT, MACHINE_WIDE_OOM_REPORT]), [false, true, true]);
    assert_eq!(reported(&[table, kill]), [false], "the table is two minutes older");
}

#[test]
fn bounds_long_tables_and_tolerates_malformed_ones() {
    let (table, end) = TALOS_OOM_REPORT.split_once("oom-kill:").unwrap();
    let rows: String = (2_000..12_000).map(|pid| format!("[{pid}] 0 {pid} 9 1 0 0 0 7 up {pid}\n")).collect();
    let long = parse_report(&format!("{table}{rows}oom-kill:{end}"));
    assert_eq!((long.top_consumers.len(), long.top_consumers[0].name.as_str()), (MAX_TOP_MEMORY_CONSUMERS, "etcd"));
    assert_eq!(
        (long.used_bytes, long.top_consumers[5].name.get(..5)),
        (parse_report(TALOS_OOM_REPORT).used_bytes + 10_000 * 4_096, Some("7 up "))
    );
    for absurd in ["9223372036854775807", "-1", "0", "é"] {
        for number in ["2097022", "1995298", "2628942", "10515768", "1000"] {
            assert_eq!(parse_kills(&[&MACHINE_WIDE_OOM_REPORT.replace(number, absurd)]).len(), 1);
        }
    }
}
