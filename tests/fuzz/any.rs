//! Fuzzes the input format that `TARGET` names. `tests/bad_input/targets.rs` defines the invariants.

#![no_main]
#![expect(clippy::unwrap_used, clippy::panic, reason = "a fuzz target reports failures by panicking")]

mod targets;

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var("TARGET").unwrap_or_default();
    let names: Vec<&str> = targets::FUZZ_TARGETS.iter().map(|(name, _)| *name).collect();
    let found = targets::FUZZ_TARGETS.iter().find(|(target, _)| *target == name);
    found.unwrap_or_else(|| panic!("TARGET={name} is not one of {}", names.join(", "))).1
});

fuzz_target!(|bytes: &[u8]| TARGET(bytes));
