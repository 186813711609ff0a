//! Where a command runs: in namespaces and a root folder of its own, with nothing but the loopback. Of this machine it
//! sees only programs, and can change none. Its `/etc` has only what `furnish.sh` makes.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// Programs that go on until somebody ends them, and what they say once they have accepted their arguments.
const GO_ON: [(&str, &str); 5] = [
    ("ping", "bytes from"),
    ("iostat", "avg-cpu"),
    ("tcpdump", "listening on"),
    ("journalctl", "No journal files"),
    ("kubeadm", "connection refused"),
];

pub(crate) struct Room(TempDir);

impl Room {
    pub(crate) fn new() -> Room {
        let room = Room(tempfile::tempdir().unwrap());
        for folder in ["programs", "files", "root"] {
            std::fs::create_dir(room.0.path().join(folder)).unwrap();
        }
        let built = [defib_lab::provide_judges, defib_lab::provide_clients, defib_lab::provide_programs];
        let built = built.into_iter().flat_map(|provide| provide(&|_| {}).unwrap()).map(|one| (one.name, one.path));
        for (name, path) in built.chain([("defib".to_owned(), env!("CARGO_BIN_EXE_defib").into())]) {
            symlink(path, room.0.path().join("programs").join(name)).unwrap();
        }
        for name in ["kubernetes.yaml", "defib.service"] {
            let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy").join(name);
            std::fs::copy(shipped, room.0.path().join("files").join(name)).unwrap();
        }
        let (code, said) = room.enter("keep", &["bash", "-euc", include_str!("furnish.sh")], None);
        assert_eq!(code, 0, "{said}");
        room
    }

    /// The exit code, and all that the command said. It gets a yes to every question.
    pub(crate) fn run(&self, words: &[String]) -> (i32, String) {
        let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words[0] {
            // It reads every argument before this one. `tests/cli` plays its commands.
            "defib" => words.push("--help"),
            // It would try to connect for minutes.
            "etcdctl" => words.push("--command-timeout=1s"),
            // It tries again for up to two minutes, and logs why each try fails only at this level.
            "kubeadm" => words.push("--v=9"),
            _ => {}
        }
        let accepted = GO_ON.iter().find(|(program, _)| *program == words[0]).map(|(_, words)| *words);
        let (code, said) = self.enter("copy", &words, accepted);
        // Some programs answer a command that they do not know with their help, and end with 0.
        (if code == 0 && words[0] != "defib" && said.contains("Usage:") { 2 } else { code }, said)
    }

    fn enter(&self, files: &str, words: &[&str], accepted: Option<&str>) -> (i32, String) {
        let mut command = Command::new("unshare");
        command.args([
            "--net",
            "--mount",
            "--ipc",
            "--uts",
            "--pid",
            "--fork",
            "--kill-child",
            "--propagation",
            "private",
        ]);
        command.args(["bash", "-euc", include_str!("enter.sh"), files]).args(words).current_dir(self.0.path());
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let mut said = String::new();
        for line in BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok) {
            said = said + &line + "\n";
            if accepted.is_some_and(|words| line.contains(words)) {
                child.kill().unwrap();
                child.wait().unwrap();
                return (0, said);
            }
        }
        (child.wait().unwrap().code().unwrap_or(-1), said)
    }
}
