//! `defib top` on a real pseudo-terminal, which util-linux's `script` provides, beside a real daemon or with
//! only a kubeconfig.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use defib_harness::exit_codes::EXIT_USAGE;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::fake_cluster::{FakeCluster, NODE_LAST_OCTETS};
use super::{ChildGuard, CliTestEnv, DEFIB_BIN, read_file, wait_until};

/// Runs `defib top`, and saves the terminal's settings before and after.
const SESSION_SCRIPT: &str = "stty cols 80 rows 24; tty > tty; stty -g > before; \
    sh -c 'echo $$ > pid; exec \"$DEFIB\" top'; echo $? > code; stty -g > after";

struct Pty<'a> {
    dir: &'a Path,
    script: ChildGuard,
    received: Arc<Mutex<Vec<u8>>>,
}

impl Pty<'_> {
    fn open<'a>(env: &'a CliTestEnv, no_color: &str) -> Pty<'a> {
        Pty::open_in(env.temp_dir.path(), no_color)
    }

    /// `dir` is the working directory and the home directory.
    fn open_in<'a>(dir: &'a Path, no_color: &str) -> Pty<'a> {
        let mut command = Command::new("script");
        command.args(["--quiet", "--command", SESSION_SCRIPT, "/dev/null"]).current_dir(dir);
        command.env("HOME", dir).env_remove("KUBECONFIG").env_remove("XDG_CACHE_HOME");
        command.envs([("DEFIB", DEFIB_BIN), ("SHELL", "/bin/sh"), ("TERM", "xterm"), ("NO_COLOR", no_color)]);
        let mut script = ChildGuard(
            command.env_remove("DEFIB_CONFIG").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap(),
        );
        let mut pipe = script.0.stdout.take().unwrap();
        let received = Arc::new(Mutex::new(Vec::new()));
        let mut bytes = [0; 4096];
        let buffer = Arc::clone(&received);
        std::thread::spawn(move || {
            while let Ok(count @ 1..) = pipe.read(&mut bytes) {
                buffer.lock().unwrap().extend(&bytes[..count]);
            }
        });
        Pty { dir, script, received }
    }

    fn received(&self) -> String {
        String::from_utf8_lossy(&self.received.lock().unwrap()).into_owned()
    }

    /// Returns the terminal's rows after interpreting the output.
    fn rows(&self) -> Vec<String> {
        let mut cells = vec![[' '; 120]; 40];
        let mut row = 0;
        let mut column = 0;
        for part in self.received().split("\x1b[").skip(1) {
            let Some((numbers, text)) = part.split_once(|character: char| character.is_ascii_alphabetic()) else {
                continue;
            };
            match (&part[numbers.len()..=numbers.len()], numbers.split_once(';')) {
                ("H", Some((y, x))) => {
                    row = y.parse::<usize>().unwrap() - 1;
                    column = x.parse::<usize>().unwrap() - 1;
                }
                ("J", _) => cells.fill([' '; 120]),
                _ => {}
            }
            for character in text.chars() {
                cells[row][column] = character;
                column += 1;
            }
        }
        cells.iter().map(|row| row.iter().collect::<String>().trim_end().to_owned()).collect()
    }

    fn await_text(&self, text: &str) {
        wait_until(text, || self.rows().iter().any(|row| row.contains(text)));
    }

    fn send_keys(&mut self, keys: &str) {
        self.script.0.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// Asserts exit code 0 and restored terminal settings. Returns all output.
    fn assert_clean_exit(mut self) -> String {
        wait_until("the command exits", || self.script.0.try_wait().unwrap().is_some());
        let file = |name: &str| read_file(&self.dir.join(name));
        assert_eq!((file("code").trim(), file("after")), ("0", file("before")));
        wait_until("the cursor and the main screen are restored", || self.received().ends_with("\x1b[?25h\x1b[?1049l"));
        self.received()
    }
}

#[test]
fn top_follows_a_daemon_restart_and_restores_the_terminal() {
    if !defib_harness::has_program_or_skip("script") {
        return;
    }
    let env = CliTestEnv::with_outage();
    let mut pty = Pty::open(&env, "");
    pty.await_text("defib is not running");
    let daemon = env.start_daemon();
    pty.await_text("✗ OUTAGE  prod (");
    wait_until("the keys are in the last row", || pty.rows()[23].ends_with("q quit"));
    let tty = read_file(&env.path_in_temp_dir("tty"));
    assert!(Command::new("stty").args(["-F", tty.trim(), "cols", "120", "rows", "40"]).status().unwrap().success());
    wait_until("top fills the larger terminal", || pty.rows()[39].chars().count() == 119);
    pty.send_keys("3");
    pty.await_text("Z finding ");
    daemon.terminate();
    pty.await_text("STALE: last updated ");
    let _daemon = env.start_daemon();
    pty.await_text("● live");
    pty.send_keys("q");
    assert!(pty.assert_clean_exit().contains(";31m"), "an outage is red");
}

#[test]
fn top_restores_the_terminal_after_ctrl_c_and_signals_and_honors_no_color() {
    if !defib_harness::has_program_or_skip("script") {
        return;
    }
    let env = CliTestEnv::with_outage();
    let _daemon = env.start_daemon();
    for signal in [None, Some(Signal::SIGTERM), Some(Signal::SIGQUIT)] {
        let mut pty = Pty::open(&env, "1");
        pty.await_text("OUTAGE");
        match signal {
            Some(signal) => {
                kill(Pid::from_raw(read_file(&env.path_in_temp_dir("pid")).trim().parse().unwrap()), signal).unwrap()
            }
            None => pty.send_keys("\x03"),
        }
        let received = pty.assert_clean_exit();
        assert!(!(31..=36).any(|color| received.contains(&format!(";{color}m"))), "{received:?}");
    }
}

#[test]
fn top_with_only_a_kubeconfig_monitors_the_cluster_itself() {
    if !defib_harness::has_program_or_skip("script") {
        return;
    }
    let mut cluster = FakeCluster::start();
    let home = cluster.home.path().to_owned();
    let mut pty = Pty::open_in(&home, "");
    pty.await_text("✓ HEALTHY  prod");
    cluster.stop_apiservers(&[NODE_LAST_OCTETS[2]]);
    pty.await_text("DEGRADED  prod");
    pty.send_keys("3");
    pty.await_text("Z finding ");
    pty.send_keys("?");
    pty.await_text("monitoring stops when you quit");
    pty.send_keys("q");
    pty.assert_clean_exit();
    assert!(!home.join("journal").exists());
}

#[test]
fn top_without_a_terminal_suggests_status_watch() {
    let (code, stdout, stderr) = CliTestEnv::new().run_defib(&["top"]);
    assert!(code == EXIT_USAGE && stdout.is_empty() && stderr.contains("status --watch"), "{stderr}");
}
