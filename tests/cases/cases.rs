//! The judges of the diagnosis; `make diagnose` prints what they find.
//!
//! A case is an outage that people reported, or a look-alike, with the one right answer. It is played with all
//! credentials, and with parts of them: [`USUAL_SETS`], or every part in `make diagnose`. Less knowledge may only turn
//! an answer into *unknown*: never into another root, never into another act. `tests/cases/README.md` tells how a file
//! is written. [`chains`] and [`noise`] generate more.

#![expect(clippy::print_stdout, reason = "the score")]

mod answer;
mod chains;
mod noise;
mod score;
mod sure;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use answer::{Answer, Grade, Told};
use defib_scenarios::play_all;
use score::Score;

/// All that a configuration can give.
const ALL: [&str; 3] = ["kubernetes", "etcd", "talos"];

/// The partial sets of credentials that the README describes.
const USUAL_SETS: [&str; 4] = ["kubernetes etcd talos", "kubernetes etcd", "kubernetes", "talos"];

/// Whether cases are played with this partial set of credentials. `EVERY_CREDENTIAL_SET=1` asks for all of them.
fn is_played(credentials: &str) -> bool {
    USUAL_SETS.contains(&credentials) || std::env::var_os("EVERY_CREDENTIAL_SET").is_some_and(|value| value == "1")
}

/// One file.
struct Case {
    /// Its folder and its name: `etcd/no-space`.
    name: String,
    text: String,
    right: Answer,
    /// Whether its first answer was right; `None`: the rules were written with it in hand.
    right_at_first: Option<bool>,
}

/// What is told with every part of the credentials; with all of them first.
type Plays = Vec<(String, Told)>;

impl Case {
    fn read(path: &Path, folder: &Path) -> Result<Case, String> {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
        let line = |start: &str| text.lines().find_map(|line| line.strip_prefix(start));
        let answer = line("= ").ok_or("no line begins with `= `")?;
        let right = serde_json::from_str(answer).map_err(|error| format!("{answer}: {error}"))?;
        let graded = |first: &str| match first.trim_end_matches('.').rsplit_once(' ') {
            Some((_, grade @ ("(right)" | "(half)" | "(wrong)" | "(none)"))) => Ok(grade == "(right)"),
            _ => Err("the first answer does not end with (right), (half), (wrong) or (none)"),
        };
        let right_at_first = line("# first answer: ").map(graded).transpose()?;
        let name = path.strip_prefix(folder).unwrap_or(path).with_extension("").display().to_string();
        Ok(Case { name, text, right, right_at_first })
    }

    fn kind(&self) -> &str {
        self.name.split('/').next().unwrap_or_default()
    }

    fn play(&self) -> Result<Plays, String> {
        let held = credentials(&self.text);
        let set = |bits: usize| {
            let names = held.iter().enumerate().filter(|(index, _)| (bits >> index) & 1 == 1);
            let names: Vec<&str> = names.map(|(_, name)| *name).collect();
            if names.is_empty() { "none".to_owned() } else { names.join(" ") }
        };
        let (all, is_healthy) = ((1 << held.len()) - 1, self.right.state == defib::api::HealthLevel::Healthy);
        let sets = std::iter::once(set(all)).chain((0..all).rev().map(set).filter(|set| is_healthy || is_played(set)));
        let play = |set: String| answer::tell(&self.text, &set).map(|told| (set, told));
        sets.map(play).collect::<Result<_, _>>().map_err(|why| format!("{}: {why}", self.name))
    }
}

/// The credentials that the cluster of this text has.
fn credentials(text: &str) -> Vec<&'static str> {
    let first = text.lines().find(|line| line.starts_with("> ")).unwrap_or_default();
    let named = first.split("; ").find_map(|clause| clause.strip_prefix("credentials "));
    let held = ALL.into_iter().filter(|one| named.is_none_or(|named| named.contains(one)));
    held.chain(first.contains("; hypervisor").then_some("hypervisor")).collect()
}

/// An outage that a judge has made, and the root that it must get.
struct Made {
    /// Its judge, and what it is made of: `noise etcd/no-space beside low memory`.
    name: String,
    text: String,
    /// The finding and its node.
    root: (String, String),
}

/// The answers that are known to be wrong, by their names in `open.txt`, and those that are wrong now.
struct Open {
    written: String,
    /// Those of `written` that were not wrong so far.
    gone: BTreeSet<String>,
    unlisted: Vec<String>,
}

impl Open {
    fn read() -> Result<Open, String> {
        let written =
            std::fs::read_to_string(folder().join("open.txt")).map_err(|error| format!("open.txt: {error}"))?;
        let gone = written.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let gone =
            gone.filter(|name| name.split_once(" with ").is_none_or(|(_, set)| is_played(set))).map(str::to_owned);
        Ok(Open { gone: gone.collect(), written, unlisted: Vec::new() })
    }

    fn wrong(&mut self, name: &str, right: &str, told: &str) {
        let text = format!("{name}\n  right {right}\n  told  {told}");
        if self.gone.remove(name) { println!("open: {text}") } else { self.unlisted.push(text) }
    }

    /// What fails the test. An update takes out what is answered well now: the list never grows by itself.
    fn end(mut self) -> Result<Vec<String>, String> {
        if updates() {
            let left = self.written.lines().filter(|line| !self.gone.contains(*line)).map(|line| format!("{line}\n"));
            let written = std::fs::write(folder().join("open.txt"), left.collect::<String>());
            written.map_err(|error| format!("open.txt: {error}"))?;
        } else {
            let mended = |name| format!("{name}\n  is answered well now: UPDATE_SCENARIOS=1 takes it out of open.txt");
            self.unlisted.extend(self.gone.iter().map(mended));
        }
        Ok(self.unlisted)
    }
}

/// The open list and the page's table are written, not compared.
fn updates() -> bool {
    std::env::var_os("UPDATE_SCENARIOS").is_some_and(|value| value == "1")
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap_or(Path::new("")).to_owned()
}

fn folder() -> PathBuf {
    repository().join("tests/cases")
}

/// The file, or the files of the folder and of the folders in it.
fn files(path: &Path) -> Result<Vec<PathBuf>, String> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let is_case = |path: &PathBuf| path.extension().is_some_and(|end| end == "txt") && !path.ends_with("open.txt");
    let mut paths: Vec<_> =
        entries.flatten().map(|one| one.path()).filter(|one| one.is_dir() || is_case(one)).collect();
    paths.sort();
    Ok(paths.iter().map(|path| files(path)).collect::<Result<Vec<_>, _>>()?.concat())
}

fn cases(path: &Path) -> Result<Vec<Case>, String> {
    let read = |file: &PathBuf| Case::read(file, &folder()).map_err(|why| format!("{}: {why}", file.display()));
    files(path)?.iter().map(read).collect()
}

fn judge_cases(cases: &[Case], score: &mut Score, open: &mut Open) -> Result<(), String> {
    let played = play_all(cases, Case::play)?;
    open.unlisted.extend(sure::judge(cases, &played));
    for (case, plays) in cases.iter().zip(played) {
        let ((_, whole), parts) = plays.split_first().ok_or("a case was not played")?;
        let grade = case.right.grade(whole, whole);
        score.count(case.kind(), grade, case.right_at_first);
        if grade != Grade::Right {
            open.wrong(&case.name, &json(&case.right), &json(&whole.answer));
        }
        for (credentials, one) in parts.iter().filter(|(_, one)| case.right.grade(one, whole) == Grade::Wrong) {
            open.wrong(&format!("{} with {credentials}", case.name), &json(&case.right), &json(&one.answer));
        }
    }
    Ok(())
}

/// Plays what a judge has made; gives how many got their root.
fn judge_made(made: &[Made], open: &mut Open) -> Result<usize, String> {
    let play = |one: &Made| {
        answer::tell(&one.text, &credentials(&one.text).join(" ")).map_err(|why| format!("{}: {why}", one.name))
    };
    let mut right = 0;
    for (one, told) in made.iter().zip(play_all(made, play)?) {
        if told.answer.root().as_ref() == Some(&one.root) {
            right += 1;
        } else {
            open.wrong(&one.name, &format!("{} {}", one.root.0, one.root.1), &json(&told.answer));
        }
    }
    Ok(right)
}

#[test]
fn diagnose() -> Result<(), String> {
    let (mut score, mut open) = (Score::default(), Open::read()?);
    let (cases, whole) = match std::env::var_os("CASES").filter(|path| !path.is_empty()) {
        Some(path) => (cases(&repository().join(path))?, false),
        None => (cases(&folder())?, true),
    };
    judge_cases(&cases, &mut score, &mut open)?;
    let wrong = if whole {
        let chains = chains::JUDGES.map(|(judge, apart, cause_first)| (judge, chains::made(apart, cause_first)));
        for (judge, made) in chains.into_iter().chain([(noise::JUDGE, noise::made(&cases, &open.written))]) {
            score.judged(judge, made.len(), judge_made(&made, &mut open)?);
        }
        println!("\n{score}");
        open.end()?
    } else {
        open.unlisted
    };
    let shown = if whole { score.is_shown(updates()) } else { Ok(()) };
    assert!(wrong.is_empty(), "{} answers\n\n{}", wrong.len(), wrong.join("\n"));
    shown
}

fn json(answer: &Answer) -> String {
    serde_json::to_string(answer).unwrap_or_else(|error| error.to_string())
}
