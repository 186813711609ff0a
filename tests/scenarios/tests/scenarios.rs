//! Plain text in, decisions out: every file of `tests/scenarios` gives the engine a world and shows what it made of it.
//!
//! The files are compared byte for byte; `UPDATE_SCENARIOS=1` writes what came out instead. `tests/scenarios/README.md`
//! tells the words. Left out: whether what came out is right, which is for whoever reads the file.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use defib_scenarios::{play, play_all};

/// So many lines around a difference are shown.
const CONTEXT: usize = 3;

#[test]
fn every_scenario_comes_out_as_written() -> Result<(), String> {
    let update = std::env::var_os("UPDATE_SCENARIOS").is_some_and(|value| value == "1");
    assert!(!(update && std::env::var_os("CI").is_some()), "scenarios are not rewritten in CI");
    let files = files()?;
    assert!(!files.is_empty(), "there is no scenario");
    // One difference is enough for `make mutants`, which plays all of them hundreds of times.
    let fail_fast = std::env::var_os("FAIL_FAST").is_some();
    let has_failed = AtomicBool::new(false);
    let check = |file: &PathBuf| {
        if fail_fast && has_failed.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let problem = compare(file, update)?;
        has_failed.fetch_or(problem.is_some(), Ordering::Relaxed);
        Ok(problem.map(|problem| format!("{}: {problem}", file.display())))
    };
    let wrong: Vec<String> = play_all(&files, check)?.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{} of {} scenarios\n\n{}", wrong.len(), files.len(), wrong.join("\n"));
    Ok(())
}

/// Plays a scenario, and returns what is wrong with it. With `update`, a different output is written to the file.
fn compare(file: &Path, update: bool) -> Result<Option<String>, String> {
    let text = read(file)?;
    match play(&file.file_stem().unwrap_or_default().to_string_lossy(), &text) {
        Err(why) => Ok(Some(why)),
        Ok(out) if out == text => Ok(None),
        Ok(out) if update => {
            std::fs::write(file, out).map(|()| None).map_err(|error| format!("{}: {error}", file.display()))
        }
        Ok(out) => Ok(Some(format!("differs\n{}", difference(&text, &out)))),
    }
}

#[test]
fn unknown_words_are_an_error_with_their_line() {
    let text = "# A mistake.\n\n> cluster prod: cp1\n> cp1 etcd: asleep\n";
    assert_eq!(play("", text), Err("line 4: nothing answers with the words `asleep`".to_owned()));
}

#[test]
fn a_scenario_says_what_it_is_for() {
    assert!(play("", "> cluster prod: cp1\n").is_err_and(|why| why.contains("sentence of purpose")));
}

#[test]
fn what_is_missing_at_the_end_has_the_last_line_as_its_place() {
    let without = "line 3: it ends without an input line: one begins with `> `";
    assert_eq!(play("", "# A purpose.\n\n# And no more.\n"), Err(without.to_owned()));
    let text = "# A mistake.\n\n> cluster prod: cp1\n> next step: never reports\n> run 1s\n";
    assert_eq!(play("", text), Err("line 5: it ends here, and no step came after `next step`".to_owned()));
}

fn read(file: &Path) -> Result<String, String> {
    std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

/// Those of `tests/scenarios`, or of the folder that the variable `SCENARIOS` names.
fn files() -> Result<Vec<PathBuf>, String> {
    let own = || PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let folder = std::env::var_os("SCENARIOS").map_or_else(own, |folder| own().join("../..").join(folder));
    let entries = std::fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    Ok(files)
}

/// The lines around the first difference: `-` as written, `+` as it came out.
fn difference(written: &str, out: &str) -> String {
    let (written, out): (Vec<_>, Vec<_>) = (written.lines().collect(), out.lines().collect());
    let same = written.iter().zip(&out).take_while(|(a, b)| a == b).count();
    let tail = written.iter().rev().zip(out.iter().rev()).take_while(|(a, b)| a == b).count();
    let tail = tail.min(written.len() - same).min(out.len() - same);
    let mut text = format!("  line {}:\n", same + 1);
    let mut show = |sign: char, lines: &[&str]| {
        for line in lines {
            text.push_str(&format!("  {sign} {line}\n"));
        }
    };
    show(' ', &written[same.saturating_sub(CONTEXT)..same]);
    show('-', &written[same..written.len() - tail]);
    show('+', &out[same..out.len() - tail]);
    text
}
