//! The sandbox in which a command runs: its own namespaces and root directory, with only the loopback interface. It
//! sees only this machine's binaries, read-only. Its `/etc` has only what `furnish.sh` creates.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// Binaries that run until they are killed, and what they print once they have accepted their arguments.
const LONG_RUNNING_PROGRAM_MARKERS: [(&str, &str); 5] = [
    ("ping", "bytes from"),
    ("iostat", "avg-cpu"),
    ("tcpdump", "listening on"),
    ("journalctl", "No journal files"),
    ("kubeadm", "connection refused"),
];

pub(crate) struct CommandSandbox(TempDir);

impl CommandSandbox {
    pub(crate) fn new() -> CommandSandbox {
        let sandbox = CommandSandbox(tempfile::tempdir().unwrap());
        for dir in ["programs", "files", "root"] {
            std::fs::create_dir(sandbox.0.path().join(dir)).unwrap();
        }
        let installers = [
            defib_lab::provide_talosctl,
            defib_lab::provide_kubernetes_and_etcd_clis,
            defib_lab::provide_helm,
            defib_lab::provide_control_plane_binaries,
        ];
        let binaries = installers
            .into_iter()
            .flat_map(|install| install(&|_| {}).unwrap())
            .map(|binary| (binary.name, binary.path));
        for (name, path) in binaries.chain([("defib".to_owned(), env!("CARGO_BIN_EXE_defib").into())]) {
            symlink(path, sandbox.0.path().join("programs").join(name)).unwrap();
        }
        for name in ["kubernetes.yaml", "defib.service"] {
            let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy").join(name);
            std::fs::copy(shipped, sandbox.0.path().join("files").join(name)).unwrap();
        }
        // The chart has symbolic links that point outside it.
        let helm_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/helm");
        assert!(
            Command::new("cp").arg("-rL").arg(helm_dir).arg(sandbox.0.path().join("files")).status().unwrap().success()
        );
        let (code, output) = sandbox.run_in_namespaces("keep", &["bash", "-euc", include_str!("furnish.sh")], None);
        assert_eq!(code, 0, "{output}");
        sandbox
    }

    /// Returns the exit code and the combined output. Every prompt is answered with yes.
    pub(crate) fn run(&self, args: &[String]) -> (i32, String) {
        let mut args: Vec<&str> = args.iter().map(String::as_str).collect();
        match args[0] {
            // `defib help` only prints, and does not accept `--help`.
            "defib" if args.get(1) == Some(&"help") => {}
            // defib parses every argument before this one. `tests/cli` runs its commands.
            "defib" => args.push("--help"),
            // etcdctl would try to connect for minutes.
            "etcdctl" => args.push("--command-timeout=1s"),
            // kubeadm retries for up to two minutes, and logs why each attempt fails only at this level.
            "kubeadm" => args.push("--v=9"),
            _ => {}
        }
        let success_marker =
            LONG_RUNNING_PROGRAM_MARKERS.iter().find(|(program, _)| *program == args[0]).map(|(_, marker)| *marker);
        let (code, output) = self.run_in_namespaces("copy", &args, success_marker);
        // Some binaries print their help for an unknown command, and exit with 0.
        let is_own_help =
            args.join(" ").strip_suffix(" --help").is_some_and(|name| output.contains(&format!("Usage:\n  {name} ")));
        (if code == 0 && args[0] != "defib" && output.contains("Usage:") && !is_own_help { 2 } else { code }, output)
    }

    /// `files_mode` is `keep` to preserve the command's changes to the sandbox files, or `copy` to discard them.
    fn run_in_namespaces(&self, files_mode: &str, args: &[&str], success_marker: Option<&str>) -> (i32, String) {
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
        command.args(["bash", "-euc", include_str!("enter.sh"), files_mode]).args(args).current_dir(self.0.path());
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = String::new();
        for line in BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok) {
            output = output + &line + "\n";
            if success_marker.is_some_and(|marker| line.contains(marker)) {
                child.kill().unwrap();
                child.wait().unwrap();
                return (0, output);
            }
        }
        (child.wait().unwrap().code().unwrap_or(-1), output)
    }
}
