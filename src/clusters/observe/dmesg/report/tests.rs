//! Reports that real kernels wrote, with Talos's beginning before each line.

use defib_engine::observation::OomKill;

use super::super::Kills;
use super::*;

const MIB: u64 = 1 << 20;

/// Linux 6.11, the whole machine. From public notes on the OOM killer, without the stack trace and the zones.
const MACHINE: &str = include_str!("machine.txt");

/// Talos with Linux 5: the last rows of a table in siderolabs/talos issue 4857. The first two lines are added.
const TALOS: &str = include_str!("talos.txt");

/// A cgroup on POWER, whose pages have 64 KiB. From a patch for the kernel's test of zswap.
const LARGE_PAGES: &str = include_str!("large_pages.txt");

/// Linux 7.3: a real API server in the lab, whose machine is a cgroup of 768 MiB. Without the stack trace.
const LAB: &str = include_str!("lab.txt");

/// Each text is logged in a minute of its own, two minutes after the one before.
fn read(texts: &[&str]) -> Vec<OomKill> {
    let mut kills = Kills::default();
    for (at, text) in texts.iter().enumerate() {
        text.lines()
            .for_each(|line| kills.hear(&format!("kern:    info: [2026-02-17T09:{:02}:00Z]: {line}\n", at * 2)));
    }
    kills.finish(&[], 1_771_322_400_000).oom_kills
}

fn report(text: &str) -> OomReport {
    read(&[text]).remove(0).report.unwrap()
}

fn named(users: &[MemoryConsumer]) -> Vec<(&str, u64, i64)> {
    users.iter().map(|user| (user.name.as_str(), user.bytes / MIB, user.score_adj)).collect()
}

#[test]
fn a_table_names_who_used_the_machine_and_whom_the_kernel_kills_first() {
    let machine = report(MACHINE);
    assert_eq!((machine.scope, machine.limit_bytes), (OomScope::Machine, Some((2_097_022 - 67_366) * 4_096)));
    assert_eq!(
        named(&machine.top_consumers),
        [("stress-ng-vm", 7_793, 1_000), ("stress-ng", 16, -1_000), ("sh", 0, 0)]
    );
    assert_eq!(named(&machine.kill_order), [("stress-ng-vm", 7_793, 1_000), ("sh", 0, 0)]);
    assert_eq!(machine.used_bytes, (32 + 4_224 + 84 + 1_995_157) * 4_096);
    // The kernel killed the smallest process, because the largest is protected.
    let talos = report(TALOS);
    assert_eq!(named(&talos.top_consumers)[0], ("etcd", 1_712, -998));
    assert_eq!(named(&talos.kill_order), [("udevd", 0, 0), ("etcd", 1_712, -998), ("containerd-shim", 2, -499)]);
}

#[test]
fn the_kill_of_a_real_api_server_becomes_advice_with_its_figures() {
    let said = defib_engine::diagnosis::memory::format_advice("cp1", &read(&[LAB])[0], 768 * MIB);
    let users = "API server 487, etcd 72, kubelet 31, controller manager 20, others 24";
    assert_eq!(said, format!("Give cp1 more memory, 768 MiB → 1280 MiB: {users}"));
}

#[test]
fn the_size_of_a_page_comes_from_the_victim() {
    let resident = LARGE_PAGES.replace("571        0        0", "571      160      160");
    assert_eq!(named(&report(&resident).top_consumers), [("test_zswap", 10, 0)]);
}

#[test]
fn the_limit_of_a_pod_is_not_that_of_all_pods() {
    let of = |cgroup: &str| {
        let text = format!("memory: usage 51200kB, limit 51200kB, failcnt 125\n{LARGE_PAGES}");
        let report = report(&text.replace("oom_memcg=/no_zswap_test", &format!("oom_memcg={cgroup}")));
        assert_eq!(report.limit_bytes, Some(50 * MIB));
        report.scope
    };
    let pods = ["/kubepods/burstable/pod3902af1e/ed9dcd83", "/kubepods.slice/kubepods-podf9411888_a753.slice"];
    assert_eq!(pods.map(of), [OomScope::Pod; 2]);
    assert_eq!(["/kubepods", "/kubepods.slice", "/podruntime/etcd"].map(of), [OomScope::Cgroup; 3]);
}

#[test]
fn a_report_belongs_to_one_kill_and_only_the_newest_of_a_process_is_kept() {
    let (table, kill) = MACHINE.trim_end().rsplit_once('\n').unwrap();
    let reported = |texts: &[&str]| read(texts).iter().map(|kill| kill.report.is_some()).collect::<Vec<_>>();
    assert_eq!(reported(&[MACHINE, kill]), [true, false]);
    assert_eq!(reported(&[MACHINE, TALOS, MACHINE]), [false, true, true]);
    assert_eq!(reported(&[table, kill]), [false], "the table is two minutes older");
}

#[test]
fn a_long_table_is_bounded_and_a_broken_one_does_no_harm() {
    let (table, end) = TALOS.split_once("oom-kill:").unwrap();
    let rows: String = (2_000..12_000).map(|pid| format!("[{pid}] 0 {pid} 9 1 0 0 0 7 up {pid}\n")).collect();
    let long = report(&format!("{table}{rows}oom-kill:{end}"));
    assert_eq!((long.top_consumers.len(), long.top_consumers[0].name.as_str()), (USERS_MAX, "etcd"));
    assert_eq!(
        (long.used_bytes, long.top_consumers[5].name.get(..5)),
        (report(TALOS).used_bytes + 10_000 * 4_096, Some("7 up "))
    );
    for absurd in ["9223372036854775807", "-1", "0", "é"] {
        for figure in ["2097022", "1995298", "2628942", "10515768", "1000"] {
            assert_eq!(read(&[&MACHINE.replace(figure, absurd)]).len(), 1);
        }
    }
}
