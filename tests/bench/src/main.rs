//! `make bench`: defib's figures on real parts, as a table for people and one JSON file for programs.
//!
//! It raises labs of its own, one after the other, and takes them down: one without kubelets, on which faults are made
//! many times (`detect`), and a whole one (`whole`). The engine alone (`engine`), many clusters under one daemon
//! (`fleet`) and a large cluster (`size`) need neither a lab nor root. It judges nothing but the goals that are written
//! beside the figures; docs/performance.md says what they mean. The machine is to do nothing else meanwhile.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the command line's own edge")]

mod daemon;
mod detect;
mod engine;
mod figure;
mod fleet;
mod http;
mod proc;
mod trouble;
mod whole;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use figure::{Figure, table};
use serde::Serialize;
use trouble::Trouble;

/// defib's figures, measured on the lab's real parts
///
/// Examples:
///   defib-bench --json target/bench/figures.json
///   defib-bench --quick --only detect
///   defib-bench --only detect --fault apiserver-death
///   defib-bench --only fleet --clusters 50
#[derive(Parser)]
#[command(name = "defib-bench", version, verbatim_doc_comment)]
struct Cli {
    /// A tenth of the samples: to see that it works, not to quote
    #[arg(long)]
    quick: bool,
    /// Only this part
    #[arg(long, value_parser = ["detect", "engine", "fleet", "size", "whole"])]
    only: Option<String>,
    /// For `fleet`: so many clusters under one daemon
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=500))]
    clusters: u16,
    /// Of `detect` only this kind of fault
    #[arg(long, value_parser = detect::KINDS, requires = "only")]
    fault: Option<String>,
    /// Where the JSON goes
    #[arg(long, value_name = "FILE", default_value = "target/bench/figures.json")]
    json: PathBuf,
}

/// The JSON file.
#[derive(Serialize)]
struct Report {
    version: &'static str,
    at_ms: i64,
    machine: String,
    load_before: f64,
    quick: bool,
    figures: Vec<Figure>,
}

fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(trouble) => {
            eprint!("defib-bench: {trouble}");
            let mut cause = std::error::Error::source(&trouble);
            while let Some(next) = cause {
                eprint!(": {next}");
                cause = next.source();
            }
            eprintln!();
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> Result<(), Trouble> {
    let load_before = proc::load()?;
    let machine = proc::machine()?;
    println!("{machine}; load {load_before} before");
    let wanted = |part: &str| cli.only.as_deref().is_none_or(|only| only == part);
    let mut figures = Vec::new();
    if wanted("engine") {
        figures.extend(engine::measure(say)?);
    }
    if wanted("fleet") {
        figures.extend(fleet::measure(cli.clusters, Duration::from_secs(if cli.quick { 10 } else { 60 }), say)?);
    }
    if wanted("size") {
        figures.extend(fleet::size::measure(Duration::from_secs(if cli.quick { 20 } else { 120 }), say)?);
    }
    if wanted("whole") {
        figures.extend(whole::measure(Duration::from_secs(if cli.quick { 20 } else { 120 }), say)?);
    }
    if wanted("detect") {
        figures.extend(detect::measure(if cli.quick { 3 } else { 30 }, cli.fault.as_deref(), say)?);
    }
    println!("\n{}", table(&figures));
    let at_ms = daemon::now_ms();
    let report = Report { version: env!("CARGO_PKG_VERSION"), at_ms, machine, load_before, quick: cli.quick, figures };
    let text = serde_json::to_vec_pretty(&report).map_err(std::io::Error::from).map_err(Trouble::file(&cli.json))?;
    if let Some(folder) = cli.json.parent() {
        std::fs::create_dir_all(folder).map_err(Trouble::file(folder))?;
    }
    std::fs::write(&cli.json, text).map_err(Trouble::file(&cli.json))?;
    println!("\nthe same as JSON: {}", cli.json.display());
    Ok(())
}

fn say(line: &str) {
    eprintln!("bench: {line}");
}
