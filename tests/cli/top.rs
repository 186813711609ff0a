//! `defib top` on a real pseudo-terminal, which util-linux's `script` provides, beside a real daemon.

use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{DEFIB, Daemon, Stage, await_that, read};

/// `defib top` between two looks at the terminal's settings.
const SESSION: &str = "stty cols 80 rows 24; tty > tty; stty -g > before; \
    sh -c 'echo $$ > pid; exec \"$DEFIB\" top'; echo $? > code; stty -g > after";

struct Pty<'a> {
    stage: &'a Stage,
    script: Daemon,
    sent: Arc<Mutex<Vec<u8>>>,
}

impl Pty<'_> {
    fn open<'a>(stage: &'a Stage, no_color: &str) -> Pty<'a> {
        let mut command = Command::new("script");
        command.args(["--quiet", "--command", SESSION, "/dev/null"]).current_dir(stage.path(""));
        command.envs([("DEFIB", DEFIB), ("SHELL", "/bin/sh"), ("TERM", "xterm"), ("NO_COLOR", no_color)]);
        let mut script =
            Daemon(command.env_remove("DEFIB_CONFIG").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let (mut output, sent) = (script.0.stdout.take().unwrap(), Arc::new(Mutex::new(Vec::new())));
        let (mut bytes, all) = ([0; 4096], Arc::clone(&sent));
        std::thread::spawn(move || {
            while let Ok(many @ 1..) = output.read(&mut bytes) {
                all.lock().unwrap().extend(&bytes[..many]);
            }
        });
        Pty { stage, script, sent }
    }

    fn sent(&self) -> String {
        String::from_utf8_lossy(&self.sent.lock().unwrap()).into_owned()
    }

    /// The rows of the terminal, after it has obeyed what was sent.
    fn rows(&self) -> Vec<String> {
        let (mut cells, mut row, mut column) = (vec![[' '; 120]; 40], 0, 0);
        for part in self.sent().split("\x1b[").skip(1) {
            let Some((numbers, text)) = part.split_once(|letter: char| letter.is_ascii_alphabetic()) else { continue };
            match (&part[numbers.len()..=numbers.len()], numbers.split_once(';')) {
                ("H", Some((y, x))) => {
                    (row, column) = (y.parse::<usize>().unwrap() - 1, x.parse::<usize>().unwrap() - 1)
                }
                ("J", _) => cells.fill([' '; 120]),
                _ => {}
            }
            for letter in text.chars() {
                cells[row][column] = letter;
                column += 1;
            }
        }
        cells.iter().map(|row| row.iter().collect::<String>().trim_end().to_owned()).collect()
    }

    fn awaits(&self, text: &str) {
        await_that(text, || self.rows().iter().any(|row| row.contains(text)));
    }

    fn types(&mut self, keys: &str) {
        self.script.0.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// It ends with 0, and the terminal is as it was. Returns all that was sent.
    fn ends_well(mut self) -> String {
        await_that("it ends", || self.script.0.try_wait().unwrap().is_some());
        let file = |name: &str| read(&self.stage.path(name));
        assert_eq!((file("code").trim(), file("after")), ("0", file("before")));
        await_that("the cursor and the first screen are back", || self.sent().ends_with("\x1b[?25h\x1b[?1049l"));
        self.sent()
    }
}

#[test]
fn top_follows_a_daemon_through_its_end_and_its_return_and_gives_the_terminal_back() {
    if !defib_harness::has_program("script") {
        return;
    }
    let stage = Stage::in_an_outage();
    let mut pty = Pty::open(&stage, "");
    pty.awaits("defib does not run");
    let daemon = stage.daemon();
    pty.awaits("✗ OUTAGE  prod for ");
    await_that("the keys are in the last row", || pty.rows()[23].ends_with("q quit"));
    let tty = read(&stage.path("tty"));
    assert!(Command::new("stty").args(["-F", tty.trim(), "cols", "120", "rows", "40"]).status().unwrap().success());
    await_that("it fills the larger terminal", || pty.rows()[39].chars().count() == 119);
    pty.types("3");
    pty.awaits("Z finding ");
    daemon.end();
    pty.awaits("STALE: what follows is ");
    let _daemon = stage.daemon();
    pty.awaits("● live");
    pty.types("q");
    assert!(pty.ends_well().contains(";31m"), "an outage is red");
}

#[test]
fn top_gives_the_terminal_back_after_ctrl_c_and_signals_and_heeds_no_color() {
    if !defib_harness::has_program("script") {
        return;
    }
    let stage = Stage::in_an_outage();
    let _daemon = stage.daemon();
    for signal in [None, Some(Signal::SIGTERM), Some(Signal::SIGQUIT)] {
        let mut pty = Pty::open(&stage, "1");
        pty.awaits("OUTAGE");
        match signal {
            Some(signal) => kill(Pid::from_raw(read(&stage.path("pid")).trim().parse().unwrap()), signal).unwrap(),
            None => pty.types("\x03"),
        }
        let sent = pty.ends_well();
        assert!(!(31..=36).any(|colour| sent.contains(&format!(";{colour}m"))), "{sent:?}");
    }
}

#[test]
fn top_without_a_terminal_names_what_works_there() {
    let (code, said, complained) = Stage::new().run(&["top"]);
    assert!(code == 2 && said.is_empty() && complained.contains("status --watch"), "{complained}");
}
