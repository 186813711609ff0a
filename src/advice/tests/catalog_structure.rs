//! Checks that the built-in files are complete, and that each step declares what it does.

use std::collections::BTreeSet;

use defib_engine::action::{Action, ActionRiskLevel};
use defib_engine::diagnosis::ALL_RULES;

use crate::catalog::{Variant, builtin};
use crate::{GeneralStep, StepKind, builtin_catalog_errors};

/// Parts of the commands that stop or erase an API server, an etcd member or a node.
const DISRUPTIVE_COMMANDS: &[&str] = &[
    "qm reboot {vm}",
    "qm reset",
    "qm stop",
    "qm shutdown",
    "} reboot",
    "} reset",
    "systemctl reboot",
    "kubeadm reset",
    "service etcd restart",
    "systemctl restart k3s",
    "systemctl restart rke2",
    "systemctl restart k0s",
    "restart --no-block etcd",
    "etcd leave",
];

#[test]
fn the_files_have_no_errors() {
    assert!(builtin_catalog_errors().0.is_empty(), "{}", builtin_catalog_errors());
}

#[test]
fn every_step_exists_and_is_used() {
    let catalog = builtin();
    let of_situations = catalog.situations.iter().flat_map(|(.., lists)| lists);
    let lists = catalog.findings.values().flatten().chain(of_situations).chain(&catalog.restore);
    let mut used = BTreeSet::from_iter(lists.flat_map(|list| &list.ids).map(String::as_str));
    used.extend(GeneralStep::ALL.iter().map(|step| step.id()));
    for (_, variant) in builtin().step_specs().flat_map(|(_, spec)| &spec.variants) {
        if let Variant::Use(id) = variant {
            used.insert(id);
        }
    }
    let defined = BTreeSet::from_iter(catalog.steps.keys().map(String::as_str));
    assert_eq!(Vec::from_iter(used.symmetric_difference(&defined)), Vec::<&&str>::new());
    assert_eq!(catalog.findings.len(), ALL_RULES.len());
}

#[test]
fn a_disruptive_command_declares_its_effect() {
    let mut undeclared = Vec::new();
    for (id, spec) in builtin().step_specs() {
        for wording in spec.wordings() {
            let text = wording.all_text();
            let is_disruptive = super::code_spans(&text).any(|code| {
                code.contains("crictl stop") && (code.contains("etcd") || code.contains("apiserver"))
                    || DISRUPTIVE_COMMANDS.iter().any(|command| code.contains(command))
            });
            if is_disruptive && wording.effect.is_none() && spec.kind != StepKind::Restore {
                undeclared.push(format!("{id}: {text}"));
            }
        }
    }
    assert!(undeclared.is_empty(), "add `stops` or `erases`:\n{}", undeclared.join("\n"));
}

#[test]
fn every_repair_has_a_manual_step() {
    let has_manual_step = |action: &Action| {
        builtin().step_specs().any(|(_, spec)| spec.actions.contains(action) && spec.playbook.is_none())
    };
    let repairs = Action::all_kinds().into_iter().filter(|action| action.risk_level() > ActionRiskLevel::ReadOnly);
    assert_eq!(Vec::from_iter(repairs.filter(|action| !has_manual_step(action))), []);
}
