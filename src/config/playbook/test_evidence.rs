//! The built-in playbooks that have repaired their finding on real components, each with the test that showed it.
//! `tests/tidy/main.rs` checks that each test exists.
//!
//! Scenarios and the simulated cluster do not count as evidence: in 6 of 45 publicly reported outages, a playbook that
//! passed every scenario misbehaved. Evidence applies to a playbook's content, not its name, so a modified playbook
//! counts as untested.

use defib_engine::playbook::Playbook;
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;

use super::builtin_playbook_yaml;
use super::parse::RECORDED_ON_FAILURE_KEY;

/// A change to a built-in playbook. A user's copy of the released text still counts as tested.
struct PlaybookChange {
    playbook: &'static str,
    released: &'static str,
    current: &'static str,
}

const CHANGES_SINCE_RELEASE: &[PlaybookChange] = &[
    PlaybookChange { playbook: "release-vip", released: "per-node: 1 per 1h", current: "per-node: 2 per 1h" },
    PlaybookChange {
        playbook: "remove-stale-vip",
        released: "vip-split, for: 15s",
        current: "vip-assigned-twice, for: 10s",
    },
    PlaybookChange { playbook: "remove-stale-vip", released: "within: 120s", current: "within: 60s" },
    PlaybookChange { playbook: "remove-stale-vip", released: "[ ", current: "[ vip-assigned-twice, " },
];

/// The test lab runs real etcd, kubelets and API servers. A `drill` test reproduces a whole outage there.
const LAB_TESTED_PLAYBOOKS: &[(&str, PlaybookTestEvidence)] = &[
    (
        "restart-kubelet",
        PlaybookTestEvidence::LabTested {
            test_name: "drill::apiserver_crash_loop_back_off",
            test_run_summary: "on real components, in every `make test-lab` run; passed 10 consecutive runs",
            is_tested_on_kubeadm: true,
        },
    ),
    (
        "restart-apiserver",
        PlaybookTestEvidence::LabTested {
            test_name: "playbooks::restarts_hung_apiserver",
            test_run_summary: "on real components, in every `make test-lab` run",
            is_tested_on_kubeadm: true,
        },
    ),
    (
        "release-vip",
        PlaybookTestEvidence::LabTested {
            test_name: "talos::releases_vip_and_quotes_logs",
            test_run_summary: "on a real Talos cluster, in every `make nightly` run",
            is_tested_on_kubeadm: false,
        },
    ),
    (
        "reclaim-space",
        PlaybookTestEvidence::LabTested {
            test_name: "etcd_quota::reclaims_space",
            test_run_summary: "on real components, in every `make test-lab` run",
            is_tested_on_kubeadm: true,
        },
    ),
    (
        "replace-corrupt-member",
        PlaybookTestEvidence::LabTested {
            test_name: "etcd_member_replacement::replaces_corrupt_member",
            test_run_summary: "on real components, in every `make test-lab` run",
            is_tested_on_kubeadm: false,
        },
    ),
    (
        "prioritise-control-plane",
        PlaybookTestEvidence::LabTested {
            test_name: "drill::cpu_starved_by_host",
            test_run_summary: TEST_RUN_SUMMARY_MOCK_PROXMOX,
            is_tested_on_kubeadm: false,
        },
    ),
    (
        "resume-vm",
        PlaybookTestEvidence::LabTested {
            test_name: "proxmox::resumes_paused_vm",
            test_run_summary: TEST_RUN_SUMMARY_MOCK_PROXMOX,
            is_tested_on_kubeadm: false,
        },
    ),
    (
        "revive-vm",
        PlaybookTestEvidence::LabTested {
            test_name: "proxmox::restarts_crashed_vm",
            test_run_summary: TEST_RUN_SUMMARY_MOCK_PROXMOX,
            is_tested_on_kubeadm: false,
        },
    ),
    (
        "reset-frozen-vm",
        PlaybookTestEvidence::LabTested {
            test_name: "drill::cpu_starvation_and_frozen_machine",
            test_run_summary: "on real components except for a mock Proxmox VE API, in every `make nightly` run; \
                               passed 10 consecutive runs",
            is_tested_on_kubeadm: false,
        },
    ),
    ("restart-containerd", tested_over_ssh("kubeadm::repairs_over_ssh")),
    ("start-haproxy", tested_over_ssh("kubeadm::repairs_over_ssh")),
    ("start-keepalived", tested_over_ssh("kubeadm::repairs_over_ssh")),
    ("restart-haproxy", tested_over_ssh("kubeadm::restarts_hung_vip_services")),
    ("restart-keepalived", tested_over_ssh("kubeadm::restarts_hung_vip_services")),
    ("restart-etcd", tested_over_ssh("kubeadm::repairs_etcd_members")),
    ("restart-stale-apiserver", tested_over_ssh("kubeadm::restarts_stale_apiservers")),
    ("promote-learner", tested_over_ssh("kubeadm::repairs_etcd_members")),
    ("remove-stale-learner", tested_over_ssh("kubeadm::removes_stale_learner")),
    ("remove-stale-vip", tested_with_kube_vip("kube_vip::removes_vip_from_frozen_holder")),
    ("revive-vip", tested_with_kube_vip("kube_vip::revives_lost_vip")),
    ("stop-old-apiserver", tested_over_ssh("kubeadm::stops_old_apiserver")),
    ("announce-vip", tested_over_ssh("kubeadm::announces_vip")),
    ("renew-certificates", tested_over_ssh("kubeadm::renews_certificates")),
    ("start-kubelet", tested_over_ssh("kubeadm::starts_kubelet")),
    ("restart-controller-manager", tested_over_ssh("kubeadm::restarts_controllers")),
    ("restart-scheduler", tested_over_ssh("kubeadm::restarts_controllers")),
    ("defragment", tested_over_ssh("kubeadm::defragments_and_reclaims_space")),
    ("remove-gone-member", tested_over_ssh("kubeadm::removes_gone_members")),
    ("power-on", tested_with_simulated_bmc()),
    ("power-cycle-frozen", tested_with_simulated_bmc()),
    ("power-cycle-unreachable", tested_with_simulated_bmc()),
    ("unwedge-kubelet", tested_with_mock_talos("repair_series::restarts_stuck_kubelet")),
    ("move-leader", tested_with_mock_talos("repair_series::moves_stalling_leader")),
    ("move-leader-for-reboot", tested_with_mock_talos("repair_series::reboots_leader_with_hung_runtime")),
    ("replace-removed-member", tested_with_mock_talos("repair_series::replaces_removed_member")),
];

const fn tested_with_mock_talos(test_name: &'static str) -> PlaybookTestEvidence {
    PlaybookTestEvidence::LabTested {
        test_name,
        test_run_summary: "on real components except for a mock Talos API, in every `make nightly` run",
        is_tested_on_kubeadm: false,
    }
}

const fn tested_with_simulated_bmc() -> PlaybookTestEvidence {
    PlaybookTestEvidence::LabTested {
        test_name: "kubeadm::switches_power",
        test_run_summary: "on a real kubeadm cluster with fence_ipmilan and a simulated BMC, in every `make nightly` run",
        is_tested_on_kubeadm: true,
    }
}

const fn tested_with_kube_vip(test_name: &'static str) -> PlaybookTestEvidence {
    PlaybookTestEvidence::LabTested {
        test_name,
        test_run_summary: "on a real kubeadm cluster with real kube-vip, five times in a row",
        is_tested_on_kubeadm: true,
    }
}

const fn tested_over_ssh(test_name: &'static str) -> PlaybookTestEvidence {
    PlaybookTestEvidence::LabTested {
        test_name,
        test_run_summary: "on a real kubeadm cluster, in every `make nightly` run",
        is_tested_on_kubeadm: true,
    }
}

/// In these tests the nodes' real components run in process groups, not in VMs.
const TEST_RUN_SUMMARY_MOCK_PROXMOX: &str =
    "on real components except for a mock Proxmox VE API, in every `make test-lab` run";

/// Returns the lab test evidence if `text` matches the built-in playbook, ignoring comments.
pub(super) fn find_playbook_test_evidence(playbook: &Playbook, text: &str) -> PlaybookTestEvidence {
    let name = playbook.name.as_str();
    let lab_evidence =
        LAB_TESTED_PLAYBOOKS.iter().find(|(tested_name, _)| *tested_name == name).map(|(_, evidence)| *evidence);
    match lab_evidence {
        Some(evidence) if is_unmodified_builtin(name, text) => evidence,
        _ => playbook.test_evidence,
    }
}

/// Returns whether `text` is the built-in playbook `name` of this or an earlier release, ignoring comments.
pub(super) fn is_unmodified_builtin(name: &str, text: &str) -> bool {
    let is_copy_of = |original: &str| original == text || normalized_tokens(original).eq(normalized_tokens(text));
    builtin_playbook_yaml(name).is_some_and(|builtin| {
        let changes = CHANGES_SINCE_RELEASE.iter().filter(|change| change.playbook == name);
        let undo = |text: String, change: &PlaybookChange| text.replace(change.current, change.released);
        is_copy_of(builtin) || is_copy_of(&changes.fold(builtin.to_owned(), undo))
    })
}

/// Returns the tokens without comments, and with a renamed key under its new name. A recorded copy therefore compares
/// equal, even with different line breaks.
fn normalized_tokens(text: &str) -> impl Iterator<Item = &str> {
    let normalize = |token| if token == RECORDED_ON_FAILURE_KEY { "on-failure" } else { token };
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .flat_map(|line| line.split([' ', ':']))
        .filter(|token| !token.is_empty())
        .map(normalize)
}
