//! Which shipped playbooks have repaired their finding on real components, and the test that showed it. `tests/tidy.rs`
//! checks that each test exists.
//!
//! Scenarios and the modelled cluster prove nothing here: in 6 of 45 outages that people reported, a playbook that
//! passed every scenario did something wrong. A proof belongs to the content of a playbook, not to its name: a changed
//! playbook is unproven.

use defib_engine::playbook::Playbook;
use defib_engine::proof::PlaybookProof;

use super::read::RENAMED;
use super::shipped;

/// Every shipped playbook with a proof.
const KNOWN: &[(&str, PlaybookProof)] = &[
    (
        "restart-kubelet",
        PlaybookProof::LabTested {
            test: "drill::back_off",
            success_rate: "10 times in a row, and once in every `make test-lab`",
        },
    ),
    (
        "restart-apiserver",
        PlaybookProof::LabTested {
            test: "playbooks::a_hung_api_server_is_restarted",
            success_rate: "once in every `make test-lab`",
        },
    ),
    (
        "release-vip",
        PlaybookProof::LabTested {
            test: "talos::real_nodes_stay_healthy_and_are_repaired",
            success_rate: "once in every `make test-lab`, on real Talos",
        },
    ),
    (
        "reclaim-space",
        PlaybookProof::LabTested {
            test: "space::a_full_etcd_takes_writes_again",
            success_rate: "once in every `make test-lab`",
        },
    ),
    (
        "replace-corrupt-member",
        PlaybookProof::LabTested {
            test: "replace::a_corrupt_member_joins_anew_by_a_persons_word",
            success_rate: "once in every `make test-lab`",
        },
    ),
    ("prioritise-control-plane", PlaybookProof::LabTested { test: "drill::host_starved", success_rate: BENEATH }),
    (
        "resume-vm",
        PlaybookProof::LabTested { test: "proxmox::a_machine_that_stands_still_is_woken", success_rate: BENEATH },
    ),
    (
        "revive-vm",
        PlaybookProof::LabTested { test: "proxmox::a_machine_that_crashed_is_started", success_rate: BENEATH },
    ),
    (
        "reset-frozen-vm",
        PlaybookProof::LabTested {
            test: "drill::incident_a",
            success_rate: "10 times in a row, and once in every `make nightly`, on a stand-in for Proxmox VE",
        },
    ),
];

/// There the nodes' real components run in groups of processes, not in VMs.
const BENEATH: &str = "once in every `make test-lab`, on a stand-in for Proxmox VE";

/// The proof that this playbook works. Changes to its comments do not matter.
pub(super) fn of(playbook: &Playbook, text: &str) -> PlaybookProof {
    let name = playbook.name.as_str();
    let known = KNOWN.iter().find(|(known, _)| *known == name).map(|(_, proof)| *proof);
    let same = shipped(name).is_some_and(|shipped| rules(shipped).eq(rules(text)));
    known.filter(|_| same).unwrap_or(playbook.proof)
}

/// The words without comments, and with the new name of a renamed key. So an old copy counts as the same text, also
/// with other line breaks.
fn rules(text: &str) -> impl Iterator<Item = &str> {
    let (old, new) = RENAMED;
    let today = move |word| if word == old { new } else { word };
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .flat_map(|line| line.split([' ', ':']))
        .filter(|word| !word.is_empty())
        .map(today)
}
