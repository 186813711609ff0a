//! Provides the programs of the lab: from the user's folders, from conda-forge, or built from their Go modules.
//!
//! etcd and Kubernetes are looked for in `KUBEBUILDER_ASSETS`, then on the PATH. An unsupported version is refused,
//! with a message. Next, Kubernetes and its clients come from conda-forge, if `micromamba` is on the PATH.
//! Everything else is built with Go into the user's cache, in a folder that is named by a hash of the build's inputs.
//! That folder appears only when it is complete. Left out: deleting old builds.

mod axe;
mod conda;
mod families;
mod pypi;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};

pub use self::axe::provide_axe;
use self::families::{CLIENTS, Elsewhere, Family, JUDGES, LAB, OF_PROXMOX, TALOS, Wanted};
use crate::node::image::hex;
use crate::system::process::{ProcessError, is_program, on_path, run};

/// How often a build says that it still goes on.
const STILL_BUILDING: Duration = Duration::from_secs(10);
/// How often a build is looked at.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Why a program is not to be had.
#[derive(Debug, thiserror::Error)]
pub enum ProgramsError {
    /// There is neither the program nor a Go to build it.
    #[error(
        "cannot build {programs}: `go` is missing (the programs of etcd and Kubernetes may also lie in KUBEBUILDER_ASSETS or on the PATH)"
    )]
    NoGo {
        /// What is missing.
        programs: String,
    },
    /// There is no folder for a cache.
    #[error("neither XDG_CACHE_HOME nor HOME is set, so there is no folder for what is built")]
    NoCache,
    /// A file of the build could not be written.
    #[error("cannot write {}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// Go could not be run.
    #[error("cannot run `go`")]
    Run(#[source] std::io::Error),
    /// Go did not build.
    #[error("building {what} failed; what go said is in {}", log.display())]
    Build {
        /// What was built.
        what: String,
        /// Go's own words.
        log: PathBuf,
    },
    /// An installation lacks one of its programs.
    #[error("{} is missing: delete its folder in the cache, and try again", .0.display())]
    Missing(PathBuf),
    /// micromamba did not install a package.
    #[error("cannot install from conda-forge: {0}")]
    Conda(ProcessError),
    /// The script that judges pages could not be fetched.
    #[error("cannot fetch axe-core from the npm registry: {0}")]
    Axe(String),
    /// The clients written in Python could not be fetched.
    #[error("cannot fetch proxmoxer and prometheus-pve-exporter from PyPI: {0}")]
    Pypi(String),
}

/// A program that is there.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Program {
    /// Its name.
    pub name: String,
    /// Its version, without a `v`.
    pub version: String,
    /// Its file.
    pub path: PathBuf,
    /// Where it was found: `KUBEBUILDER_ASSETS`, `PATH`, `conda-forge`, `cache`, or `built`.
    pub from: String,
}

/// Finds every program that a lab runs, and builds what is missing. Tells `say` what it found and how a build goes on.
pub fn provide(say: &dyn Fn(&str)) -> Result<Vec<Program>, ProgramsError> {
    provide_of(&LAB, say)
}

/// The same for the programs that only tests ask for a judgement: the real `talosctl`.
pub fn provide_judges(say: &dyn Fn(&str)) -> Result<Vec<Program>, ProgramsError> {
    provide_of(&JUDGES, say)
}

/// `kubectl`, `kubeadm`, `crictl`, `etcdctl` and `etcdutl`.
pub fn provide_clients(say: &dyn Fn(&str)) -> Result<Vec<Program>, ProgramsError> {
    provide_of(&CLIENTS, say)
}

/// What real nodes of Talos are made of, and the folder with Talos's own configuration files: that of `machined`. That
/// program is a file that cannot be run: outside its container it reboots the machine.
pub fn provide_talos(say: &dyn Fn(&str)) -> Result<Vec<Program>, ProgramsError> {
    provide_of(&TALOS, say)
}

/// Clients of Proxmox VE that judge the lab's: first `lab-proxmox`, which asks by go-proxmox, then the folder of those
/// that are written in Python.
pub fn provide_proxmox_judges(say: &dyn Fn(&str)) -> Result<Vec<Program>, ProgramsError> {
    let mut judges = provide_of(&OF_PROXMOX, say)?;
    judges.push(pypi::provide(say)?);
    Ok(judges)
}

fn provide_of(families: &[Family], say: &dyn Fn(&str)) -> Result<Vec<Program>, ProgramsError> {
    let mut all = Vec::new();
    for family in families {
        let mut installed = None;
        for wanted in family.programs {
            let program = match family.at_hand(wanted, say) {
                Some(program) => program,
                None => {
                    let installation = match &installed {
                        Some(installation) => installation,
                        None => installed.insert(family.install(say)?),
                    };
                    Program {
                        name: wanted.name.to_owned(),
                        version: installation.version.to_owned(),
                        path: installation.folder.join(wanted.name),
                        from: installation.from.to_owned(),
                    }
                }
            };
            // Otherwise a test could find a program of the same name on the PATH, and judge by that.
            if !program.path.is_file() {
                return Err(ProgramsError::Missing(program.path));
            }
            say(&format!("{} {} from {} ({})", program.name, program.version, program.from, program.path.display()));
            all.push(program);
        }
    }
    Ok(all)
}

/// The programs of one family in the cache.
struct Installation {
    folder: PathBuf,
    version: &'static str,
    /// See [`Program::from`].
    from: &'static str,
}

impl Family {
    /// Installs the programs from conda-forge if possible. Otherwise builds them with Go.
    fn install(&self, say: &dyn Fn(&str)) -> Result<Installation, ProgramsError> {
        if let Some(environment) = &self.conda {
            match environment.provide(say) {
                Ok(Some(folder)) => {
                    return Ok(Installation { folder, version: environment.version, from: "conda-forge" });
                }
                Ok(None) => {}
                Err(error) => say(&format!("{error}; using Go instead")),
            }
        }
        let (folder, from) = self.cached(say)?;
        Ok(Installation { folder, version: self.version, from })
    }

    fn at_hand(&self, wanted: &Wanted, say: &dyn Fn(&str)) -> Option<Program> {
        let elsewhere = self.elsewhere.as_ref()?;
        let assets = std::env::var_os("KUBEBUILDER_ASSETS").map(|folder| PathBuf::from(folder).join(wanted.name));
        let places = [(assets.filter(|file| is_program(file)), "KUBEBUILDER_ASSETS"), (on_path(wanted.name), "PATH")];
        for (path, from) in places {
            let Some(path) = path else { continue };
            match self.judge(elsewhere, &path) {
                Ok(version) => {
                    return Some(Program { name: wanted.name.to_owned(), version, path, from: from.to_owned() });
                }
                Err(why) => say(&format!("{} from {from} is not used: {why}", wanted.name)),
            }
        }
        None
    }

    /// The program's version, or why the lab does not take it.
    fn judge(&self, elsewhere: &Elsewhere, path: &Path) -> Result<String, String> {
        let output = Command::new(path).arg("--version").stdin(Stdio::null()).output();
        let output = output.map_err(|e| format!("it does not run: {e}"))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let Some((version, major, minor)) = version_in(&text) else {
            return Err("it does not say its version".to_owned());
        };
        if !(elsewhere.accepts)(major, minor) {
            return Err(format!("it is {} {version}, and the lab is written for {}", self.name, elsewhere.accepted));
        }
        Ok(version)
    }

    /// The folder of the build's programs, and whether it was there or has been made.
    fn cached(&self, say: &dyn Fn(&str)) -> Result<(PathBuf, &'static str), ProgramsError> {
        let files = [("go.mod", self.module), ("go.sum", self.sums)].into_iter().chain(self.sources.iter().copied());
        let mut input = Vec::new();
        let tags = (!self.tags.is_empty()).then_some(self.tags);
        let packages = self.programs.iter().map(|wanted| wanted.package);
        for part in files.clone().map(|(_, text)| text).chain([self.flags]).chain(tags).chain(packages) {
            input.extend(part.as_bytes());
            input.push(0);
        }
        let hash = hex(&digest(&SHA256, &input).as_ref()[..8]);
        let cache = cache_folder()?;
        let folder = cache.join(&hash);
        let is_there = |wanted: &Wanted| {
            let file = folder.join(wanted.name);
            if wanted.runs { is_program(&file) } else { file.is_file() }
        };
        if self.programs.iter().all(is_there) {
            return Ok((folder, "cache"));
        }
        let go = on_path("go").ok_or_else(|| {
            let names: Vec<&str> = self.programs.iter().map(|wanted| wanted.name).collect();
            ProgramsError::NoGo { programs: names.join(", ") }
        })?;
        remove_abandoned(&cache, &hash);
        let work = cache.join(format!("{hash}.building-{}", std::process::id()));
        let file = |path: &Path| {
            let path = path.to_owned();
            move |source| ProgramsError::File { path, source }
        };
        let programs = work.join("programs");
        std::fs::create_dir_all(&programs).map_err(file(&programs))?;
        for (name, text) in files {
            std::fs::write(work.join(name), text).map_err(file(&work.join(name)))?;
        }
        for wanted in self.programs {
            self.build(&go, wanted, &work, say)?;
            if !wanted.runs {
                let built = programs.join(wanted.name);
                std::fs::set_permissions(&built, std::fs::Permissions::from_mode(0o600)).map_err(file(&built))?;
            }
        }
        for (module, from, name) in self.files {
            let found = Command::new(&go).current_dir(&work).args(["list", "-m", "-f", "{{.Dir}}", module]).output();
            let found = String::from_utf8_lossy(&found.map_err(ProgramsError::Run)?.stdout).trim().to_owned();
            let path = Path::new(&found).join(from);
            std::fs::copy(&path, programs.join(name)).map_err(file(&path))?;
        }
        match std::fs::rename(&programs, &folder) {
            // Somebody else built the same at the same time.
            Err(_) if folder.is_dir() => {}
            renamed => renamed.map_err(file(&folder))?,
        }
        std::fs::remove_dir_all(&work).map_err(file(&work))?;
        Ok((folder, "built"))
    }

    fn build(&self, go: &Path, wanted: &Wanted, work: &Path, say: &dyn Fn(&str)) -> Result<(), ProgramsError> {
        let log = work.join(format!("{}.log", wanted.name));
        let file = |source| ProgramsError::File { path: log.clone(), source };
        let output = std::fs::File::create(&log).map_err(file)?;
        let errors = output.try_clone().map_err(file)?;
        let what = format!("{} of {} {}", wanted.name, self.name, self.version);
        say(&format!("building {what} from its Go module, once; about {1} for all of {0}", self.name, self.usual));
        let began = Instant::now();
        let mut child = Command::new(go)
            .current_dir(work)
            .env("CGO_ENABLED", "0")
            // The compiler is faster if it collects garbage less often, and writes no debug information.
            .env("GOGC", "400")
            .args(["build", "-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false"])
            .args(["-tags", self.tags, "-ldflags", self.flags, "-o"])
            .arg(work.join("programs").join(wanted.name))
            .arg(wanted.package)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .map_err(ProgramsError::Run)?;
        let mut told = began;
        loop {
            if let Some(status) = child.try_wait().map_err(ProgramsError::Run)? {
                return if status.success() { Ok(()) } else { Err(ProgramsError::Build { what, log }) };
            }
            if told.elapsed() >= STILL_BUILDING {
                told = Instant::now();
                say(&format!("building {what}: {} s so far", began.elapsed().as_secs()));
            }
            std::thread::sleep(LOOK_AGAIN);
        }
    }
}

/// Takes away what a build that was killed left: its folder names the process, and that is gone. What cannot be removed
/// only takes up room.
fn remove_abandoned(cache: &Path, hash: &str) {
    for entry in std::fs::read_dir(cache).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let builder = name.strip_prefix(hash).and_then(|rest| rest.strip_prefix(".building-"));
        if builder.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

fn cache_folder() -> Result<PathBuf, ProgramsError> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = absolute("XDG_CACHE_HOME").or_else(|| absolute("HOME").map(|home| home.join(".cache")));
    cache.map(|cache| cache.join("defib-lab")).ok_or(ProgramsError::NoCache)
}

/// Returns the version that a program reports for `--version`, without a `v`.
pub(crate) fn reported_version(program: &Path) -> Result<String, ProcessError> {
    let name = program.to_string_lossy();
    let output = run(&name, &["--version"])?;
    let version = version_in(&output).map(|(version, _, _)| version);
    version.ok_or_else(|| ProcessError::Failed { line: format!("{name} --version"), said: output })
}

/// The first `N.N.N` of a text, whole and as its first two numbers.
fn version_in(text: &str) -> Option<(String, u32, u32)> {
    let words = text.split(|c: char| c.is_whitespace() || c == ',');
    words.map(|word| word.trim_start_matches('v')).find_map(|word| {
        let mut numbers = word.split('.');
        let major = numbers.next()?.parse().ok()?;
        let minor = numbers.next()?.parse().ok()?;
        numbers.next().filter(|patch| patch.starts_with(|c: char| c.is_ascii_digit()))?;
        Some((word.to_owned(), major, minor))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_as_the_programs_say_them() {
        let etcd = version_in("etcd Version: 3.6.16\nGit SHA: 1\nGo Version: go1.25.1\n");
        assert_eq!(etcd, Some(("3.6.16".to_owned(), 3, 6)));
        assert_eq!(version_in("Kubernetes v1.34.4\n"), Some(("1.34.4".to_owned(), 1, 34)));
        assert_eq!(version_in("no version here, 1.2"), None);
    }
}
