//! `defib playbook`: lists playbooks, and checks playbook files. It contacts no cluster and changes nothing.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use defib_engine::playbook::Playbook;
use defib_engine::proof::PlaybookProof;
use defib_engine::time::HumanDuration;
use serde_json::{Value, json};

use super::{CONFIG, Exit, Output, error_line, out, out_json};
use crate::compose;
use crate::config::{self, ClusterConfig, Config};
use crate::playbook::{self, BUILTIN_PLAYBOOKS, PlaybookSource};
use crate::report::{COLUMNS, wrap};
use crate::yaml::{YamlErrors, suggest_or_list};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    defib playbook list\n  \
    defib playbook show restart-kubelet > mine/restart-kubelet.yaml\n  \
    defib playbook lint mine/\n  \
    defib playbook schema > playbook.schema.json\n\n\
    Exit codes: 0 done, or nothing is wrong; 2 misuse, or something is wrong")]
pub(super) struct Typed {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// List every playbook: what calls for it, what it does, and where it is allowed
    List {
        /// How it is written.
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Print a playbook as it was written, with its reasons
    Show {
        /// Which.
        name: String,
    },
    /// Show every mistake in playbooks, each with its place
    ///
    /// Each by itself, and together with the shipped ones: escalations, and two that answer one finding.
    Lint {
        /// Files, or folders of them; the configuration's folder where none is named.
        files: Vec<PathBuf>,
    },
    /// Print the JSON Schema of a playbook, for editors
    Schema,
}

pub(super) fn main(typed: &Typed, config: &Path) -> Exit {
    let done = match &typed.what {
        What::Schema => return out_json(&playbook::playbook_schema()),
        What::Lint { files } => lint(files, config),
        What::List { output } => loaded(config).map(|(config, sheets)| list(*output, config.as_ref(), &sheets)),
        What::Show { name } => loaded(config).map(|(_, sheets)| show(name, &sheets)),
    };
    done.unwrap_or_else(|problems| {
        error_line(&problems.to_string());
        Exit::Misuse
    })
}

/// The configuration; none if there is no file. Then only the shipped playbooks exist.
fn configuration(file: &Path) -> Result<Option<Config>, YamlErrors> {
    if file == Path::new(CONFIG) && !file.exists() { Ok(None) } else { config::load_config(file).map(Some) }
}

fn loaded(file: &Path) -> Result<(Option<Config>, Vec<PlaybookSource>), YamlErrors> {
    let config = configuration(file)?;
    let folder = config.as_ref().and_then(|config| config.playbooks_dir.as_deref());
    let sheets = sheets(folder.as_slice())?;
    Ok((config, sheets))
}

/// The shipped playbooks and those in these files and folders. It reports what is not read there.
fn sheets(places: &[&Path]) -> Result<Vec<PlaybookSource>, YamlErrors> {
    places
        .iter()
        .filter_map(|place| playbook::skipped_files_warning(place))
        .for_each(|text| error_line(&format!("defib: {text}")));
    playbook::load_sources(BUILTIN_PLAYBOOKS, places)
}

fn lint(files: &[PathBuf], file: &Path) -> Result<Exit, YamlErrors> {
    let mut places: Vec<PathBuf> = files.to_vec();
    if files.is_empty() {
        places.extend(configuration(file)?.and_then(|config| config.playbooks_dir));
    }
    let places: Vec<&Path> = places.iter().map(PathBuf::as_path).collect();
    let sheets = sheets(&places)?;
    let own = sheets.iter().filter(|sheet| !sheet.is_builtin()).count();
    let all = playbooks(&sheets);
    let warnings = all.iter().filter_map(playbook::deprecation_warning).chain(compose::stepping_back(&all));
    warnings.for_each(|text| error_line(&format!("defib: {text}")));
    out(&format!("nothing is wrong: {own} own playbooks, {} shipped ones", sheets.len() - own));
    Ok(Exit::Well)
}

fn playbooks(sheets: &[PlaybookSource]) -> Vec<Playbook> {
    sheets.iter().map(|sheet| sheet.playbook.clone()).collect()
}

fn show(name: &str, sheets: &[PlaybookSource]) -> Exit {
    let Some(sheet) = sheets.iter().find(|sheet| sheet.playbook.name == name) else {
        let names: Vec<&str> = sheets.iter().map(|sheet| sheet.playbook.name.as_str()).collect();
        error_line(&format!("defib: no playbook {name}; {}", suggest_or_list(name, &names, "there are")));
        return Exit::Misuse;
    };
    // It is a comment, so that the output is a valid playbook.
    let changed = match sheet.playbook.proof {
        PlaybookProof::LabTested { .. } => "; a changed copy of it is unproven",
        _ => "",
    };
    let proof = format!("Proof: {}{changed}.", sheet.playbook.proof);
    wrap(&proof, 0, COLUMNS - 2).iter().for_each(|line| out(&format!("# {line}")));
    out("#");
    out(sheet.playbook.source.trim_end());
    Exit::Well
}

fn list(output: Output, config: Option<&Config>, sheets: &[PlaybookSource]) -> Exit {
    let all = playbooks(sheets);
    let armed = |playbook: &Playbook| -> Vec<&str> {
        let clusters = config.map(|config| config.clusters.as_slice()).unwrap_or_default();
        let here = |one: &&ClusterConfig| compose::armed(one, &all).any(|armed| armed.name == playbook.name);
        clusters.iter().filter(here).map(|one| one.name.as_str()).collect()
    };
    if output == Output::Json {
        let one = |sheet: &PlaybookSource| -> Value {
            let playbook = &sheet.playbook;
            json!({
                "name": playbook.name,
                "file": sheet.file,
                "finding": playbook.trigger.finding.name,
                "for_ms": u64::try_from(playbook.trigger.open_for.as_millis()).unwrap_or(u64::MAX),
                "class": playbook.class().to_string(),
                "steps": playbook.steps.iter().map(ToString::to_string).collect::<Vec<_>>(),
                "on_failure": playbook.on_failure,
                // The old name of `on-failure`, for programs that still read it.
                "otherwise": playbook.on_failure,
                "proof": playbook.proof.to_string(),
                "unproven": !playbook.proof.is_sufficient(),
                "armed": armed(playbook),
            })
        };
        return out_json(&json!({ "playbooks": sheets.iter().map(one).collect::<Vec<_>>() }));
    }
    let row = |text: String| wrap(&text, 13, COLUMNS).iter().for_each(|line| out(line));
    for sheet in sheets {
        let playbook = &sheet.playbook;
        let steps: Vec<String> = playbook.steps.iter().map(ToString::to_string).collect();
        let (when, class) = (&playbook.trigger, playbook.class());
        out(&format!("{} ({class})", playbook.name));
        row(format!("  when       {} for {}", when.finding.name, HumanDuration(when.open_for)));
        row(format!("  does       {}", steps.join(", then ")));
        row(format!("  on failure {}", playbook.on_failure.as_deref().unwrap_or("notify")));
        let armed = armed(playbook);
        let armed = match (config, armed.is_empty()) {
            (None, _) => "no configuration here allows it".to_owned(),
            (Some(_), true) => "nowhere".to_owned(),
            (Some(_), false) => armed.join(", "),
        };
        row(format!("  proof      {}", playbook.proof));
        row(format!("  allowed    {armed}"));
        if !sheet.is_builtin() {
            row(format!("  file       {}", sheet.file.display()));
        }
    }
    Exit::Well
}
