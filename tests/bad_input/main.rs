//! Feeds bad input of every kind to the parsers in every test run: valid input mutated with a fixed seed, and every
//! input that ever caused a failure.
//!
//! `SEED=n` uses another seed, as `make nightly` does. `ROUNDS=n` runs longer. `CORPUS=DIR` writes the valid inputs as
//! a seed corpus for `make fuzz`. The files in `tests/bad_input/found` are used unchanged.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests report failures by panicking")]
#![expect(clippy::print_stderr, reason = "prints the seed so that a failure can be reproduced")]

mod targets;
mod valid_inputs;

use std::alloc::System;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use defib_simulator::rng::SplitMix64;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use targets::FUZZ_TARGETS;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Serializes the tests, because allocations are counted for the whole process.
fn lock_allocator() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The default seed. It is fixed, so that one commit always gives one result.
const SEED: u64 = 1_798_301_346;
/// The number of mutations per kind of input.
const MUTATIONS_PER_TARGET: u64 = 150;
/// The maximum length of a mutated input.
const MAX_INPUT_BYTES: usize = 64 * 1024;

/// A parser may allocate at most this multiple of its input's length in total. The highest seen was 36, for rows that
/// are each written to a journal ten times.
const MAX_ALLOCATION_FACTOR: usize = 48;
/// The allocation allowed regardless of input length, for buffers and setup.
const MAX_FIXED_ALLOCATION: usize = 1024 * 1024;

/// Tokens that commonly break parsers.
const PARSER_BREAKING_TOKENS: [&str; 24] = [
    "\0",
    "\u{1b}[2J",
    "\u{feff}",
    "\r",
    "\t",
    "\u{2028}",
    "---\n",
    "&a *a",
    "*a",
    "!!binary ",
    "{{{{",
    "[[[[",
    "'",
    "\"",
    ": ",
    "- ",
    "#",
    "-1",
    "18446744073709551616",
    "1e999",
    "NaN",
    "null",
    "99999999999d",
    "\\u0000",
];

fn regression_inputs(name: &str) -> Vec<Vec<u8>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/bad_input/found").join(name);
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| std::fs::read(entry.path()).unwrap()).collect()
}

fn mutate(rng: &mut SplitMix64, valid: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = rng.choose(valid).cloned().unwrap_or_default();
    for _ in 0..rng.next_in_range(1, 6) {
        let mut random_offset = |length: usize| usize::try_from(rng.next_in_range(0, length as u64)).unwrap();
        let first_offset = random_offset(bytes.len());
        let second_offset = random_offset(bytes.len());
        let from = first_offset.min(second_offset);
        let to = first_offset.max(second_offset).min(from + 64);
        match rng.next_in_range(0, 5) {
            0 => drop(bytes.drain(from..to)),
            1 => {
                let piece = bytes[from..to].to_vec();
                bytes.splice(from..from, piece);
            }
            2 => {
                let token = rng.choose(&PARSER_BREAKING_TOKENS).copied().unwrap_or_default();
                bytes.splice(from..from, token.bytes());
            }
            3 => {
                if let Some(byte) = bytes.get_mut(from) {
                    *byte ^= 1 << rng.next_in_range(0, 7);
                }
            }
            4 => {
                let donor = rng.choose(valid).cloned().unwrap_or_default();
                let cut = usize::try_from(rng.next_in_range(0, donor.len() as u64)).unwrap();
                bytes.splice(from..to, donor[cut..].iter().copied().take(256));
            }
            _ => {
                let token = rng.choose(&PARSER_BREAKING_TOKENS).copied().unwrap_or_default();
                bytes.splice(from..to, token.repeat(40).bytes());
            }
        }
    }
    bytes.truncate(MAX_INPUT_BYTES);
    bytes
}

fn run_target(name: &str, target: fn(&[u8]), bytes: &[u8], label: &str) {
    if std::panic::catch_unwind(|| target(bytes)).is_err() {
        let file = std::env::temp_dir().join(format!("defib-bad-input-{name}"));
        std::fs::write(&file, bytes).unwrap();
        panic!("{name}, {label}: copy {} to tests/bad_input/found/{name}", file.display());
    }
}

#[test]
fn no_input_panics_and_every_error_has_a_location() {
    let _guard = lock_allocator();
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seed = number("SEED").unwrap_or(SEED);
    let rounds = number("ROUNDS").unwrap_or(MUTATIONS_PER_TARGET);
    eprintln!("SEED={seed}");
    for (name, target) in FUZZ_TARGETS {
        let valid = valid_inputs::seed_inputs(name);
        if let Some(dir) = std::env::var_os("CORPUS") {
            let dir = Path::new(&dir).join(name);
            std::fs::create_dir_all(&dir).unwrap();
            for (number, bytes) in valid.iter().enumerate() {
                std::fs::write(dir.join(number.to_string()), bytes).unwrap();
            }
        }
        valid.iter().for_each(|bytes| run_target(name, target, bytes, "unmodified input"));
        regression_inputs(name).iter().for_each(|bytes| run_target(name, target, bytes, "regression input"));
        let mut rng = SplitMix64::new(seed);
        for round in 0..rounds {
            let bytes = mutate(&mut rng, &valid);
            run_target(name, target, &bytes, &format!("SEED={seed}, round {round}"));
        }
    }
}

/// Returns the total bytes allocated while one input is parsed, which bounds the peak. Excludes SQLite, which uses its
/// own allocator.
fn measure_allocation(name: &str, target: fn(&[u8]), bytes: &[u8], label: &str) -> usize {
    let region = Region::new(ALLOCATOR);
    run_target(name, target, bytes, label);
    region.change().bytes_allocated
}

#[test]
fn nothing_grows_without_bound() {
    let _guard = lock_allocator();
    let long = [b'a', b'\n', 0, 0xff].map(|byte| vec![byte; 2 * 1024 * 1024]);
    let deep = ["[", "{", "- ", "? ", "{a: ", "{\"a\":", "a:\n ", "\"", "&a *a "]
        .map(|open| open.repeat(100_000).into_bytes());
    for (name, target) in FUZZ_TARGETS {
        // Warm up, so that one-time initialization is not counted.
        target(b"");
        for (number, bytes) in long.iter().chain(&deep).enumerate() {
            let allocated = measure_allocation(name, target, bytes, &format!("long input {number}"));
            let limit = MAX_ALLOCATION_FACTOR * bytes.len() + MAX_FIXED_ALLOCATION;
            assert!(
                allocated <= limit,
                "{name}, long input {number}: {} bytes took {allocated}, more than {limit}",
                bytes.len()
            );
        }
    }
}

#[test]
fn allocations_are_counted() {
    let _guard = lock_allocator();
    let copy_input: fn(&[u8]) = |bytes| drop(bytes.to_vec());
    let allocated = measure_allocation("copy", copy_input, &[0; 4096], "unmodified input");
    assert!((4096..8192).contains(&allocated), "{allocated}");
}
