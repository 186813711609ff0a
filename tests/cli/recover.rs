//! `defib recover` as a conversation, against rehearsals in mode observe: what one yes covers, and what ends it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::{DEFIB, Daemon, await_that, said};

/// A playbook for a lost VIP that can run on every node, and always counts as a success: the finding that it
/// verifies never opens.
fn placebo(steady_s: u32) -> String {
    let cooldown_s = steady_s + 50;
    format!(
        "name: placebo\nwhen: {{ finding: vip-lost, for: 60s }}\nrequire: [ talos-reachable ]\n\
         limits: {{ per-node: 2 per 1h, per-cluster: 4 per 1h, cooldown: {cooldown_s}s }}\n\
         steps:\n  - restart-service: {{ service: kubelet, deadline: 60s }}\n\
         verify: {{ cleared: machine-frozen, within: 45s, steady-for: {steady_s}s }}\non-failure: notify\n"
    )
}

const PLACEBO: &str = "recover --playbook placebo --waive-for";

struct Rehearsal {
    _daemon: Daemon,
    folder: tempfile::TempDir,
}

impl Rehearsal {
    fn of(story: &str, speed: &str, playbook: Option<&str>) -> Rehearsal {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(DEFIB);
        command.args(["rehearse", story, "--mode", "observe", "--keep", "--speed", speed, "--journal", "kept"]);
        if let Some(text) = playbook {
            std::fs::create_dir(folder.path().join("own")).unwrap();
            std::fs::write(folder.path().join("own/placebo.yaml"), text).unwrap();
            command.arg("--playbooks").arg(folder.path().join("own"));
        }
        command.arg("--all").current_dir(folder.path()).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut daemon = Daemon(command.spawn().unwrap());
        let mut lines = BufReader::new(daemon.0.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains("BREAK")), "the story did not begin");
        std::thread::spawn(move || lines.count());
        Rehearsal { _daemon: daemon, folder }
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(self.folder.path().join("kept")).env("NO_COLOR", "1").stdout(Stdio::piped());
        command
    }

    fn start(&self, line: &str) -> Child {
        let mut command = self.command(DEFIB);
        command.args(line.split(' ')).stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn json(&self, line: &str) -> (i32, Value) {
        let (code, said, _) = said(self.start(&format!("{line} -o json")).wait_with_output().unwrap());
        (code, serde_json::from_str(&said).unwrap_or_default())
    }

    fn await_plans(&self, line: &str, at_least: usize) {
        await_that("there are plans", || {
            let plans = self.json(&format!("{line} --dry-run")).1["plans"].take();
            plans.as_array().is_some_and(|all| all.iter().filter(|plan| plan["would"] == true).count() >= at_least)
        });
    }

    fn state(&self) -> Value {
        self.json("status").1["clusters"][0].take()
    }

    /// The runs that an operator asked for, such as `placebo on cp1`.
    fn asked_for(&self) -> Vec<String> {
        let history = flat(&said(self.start("history --limit 1000").wait_with_output().unwrap()).1);
        let run = |after: &str| after.split([' ', ',']).skip(1).take(3).collect::<Vec<_>>().join(" ");
        let mut runs = Vec::from_iter(history.split("asked for R-").skip(1).map(run));
        runs.sort();
        runs
    }

    /// Runs the command on a terminal, calls `meanwhile` at the question, and says yes. Any later question gets a no.
    fn say_yes(&self, line: &str, meanwhile: impl FnOnce()) -> (i32, String) {
        let mut script = self.command("script");
        script.args(["--quiet", "--return", "--command", &format!("{DEFIB} {line}"), "/dev/null"]);
        let mut terminal = Daemon(script.stdin(Stdio::piped()).spawn().unwrap());
        let (mut keys, mut screen) =
            (terminal.0.stdin.take().unwrap(), BufReader::new(terminal.0.stdout.take().unwrap()));
        let (mut shown, mut meanwhile) = (Vec::new(), Some(meanwhile));
        while screen.read_until(b']', &mut shown).unwrap() > 0 {
            if shown.ends_with(b"[y/N]") {
                let first = meanwhile.take().map(|meanwhile| meanwhile()).is_some();
                keys.write_all(if first { b"y\n" } else { b"n\n" }).unwrap();
            }
        }
        (terminal.0.wait().unwrap().code().unwrap(), flat(&String::from_utf8_lossy(&shown)))
    }
}

fn flat(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn one_yes_and_the_cluster_is_well() {
    let rehearsal = Rehearsal::of("vip-lost", "4", None);
    rehearsal.await_plans("recover --waive-for", 2);
    let (code, shown) = rehearsal.say_yes("recover --waive-for", || {});
    assert_eq!((code, shown.matches("[y/N]").count()), (0, 1), "{shown}");
    assert!(shown.contains("THEN revive-vip on cp") && shown.contains("✓ HEALTHY model"), "{shown}");
    assert_eq!(rehearsal.asked_for().len(), 1, "what is no longer needed does not run: {shown}");
}

#[test]
fn one_yes_covers_three_nodes_and_the_exit_code_follows_the_cluster() {
    let rehearsal = Rehearsal::of("incident-a", "4", None);
    await_that("cp3 is frozen", || rehearsal.state()["findings"].to_string().contains("machine-frozen"));
    rehearsal.await_plans("recover", 3);
    let (code, shown) = rehearsal.say_yes("recover --playbook prioritise-control-plane --wait 10s", || {});
    assert_eq!(rehearsal.asked_for(), ["cp1", "cp2", "cp3"].map(|node| format!("prioritise-control-plane on {node}")));
    assert!(shown.contains("and then 2 more as listed? [y/N]") && shown.matches("[y/N]").count() == 1, "{shown}");
    // cp3 stays frozen, and the API servers may still be in back-off.
    let last = shown.rsplit_once("MODEL").unwrap().1;
    assert!(code == 5 && last.contains("▼ DEGRADED") || code == 1 && last.contains("✗ OUTAGE"), "{code}: {shown}");
}

#[test]
fn a_script_gets_one_action_and_a_node_that_was_not_printed_gets_none() {
    let rehearsal = Rehearsal::of("vip-lost", "4", Some(&placebo(1)));
    rehearsal.await_plans(PLACEBO, 3);
    let (code, ended) = rehearsal.json(&format!("{PLACEBO} --yes"));
    assert_eq!((code, &ended["result"], &ended["run"]), (1, &"not-recovered".into(), &ended["runs"][0]), "{ended:#}");
    assert_eq!(rehearsal.asked_for(), ["placebo on cp1"]);
    // cp1 cools down while the plan is printed, and could run again before the command ends.
    let ended = rehearsal.start(&format!("{PLACEBO} --yes --until-well")).wait_with_output().unwrap();
    let (code, shown) = (ended.status.code(), flat(&said(ended).1));
    assert!(code == Some(1) && shown.contains("placebo on cp1 was not in the plan, and needs a new yes"), "{shown}");
    assert_eq!(rehearsal.asked_for(), ["placebo on cp1", "placebo on cp2", "placebo on cp3"]);
}

#[test]
fn a_pause_ends_the_yes() {
    let rehearsal = Rehearsal::of("vip-lost", "4", Some(&placebo(40)));
    rehearsal.await_plans(PLACEBO, 3);
    let recovering = rehearsal.start(&format!("{PLACEBO} --yes --until-well"));
    await_that("the first action is done", || {
        said(rehearsal.start("history --limit 1000").wait_with_output().unwrap()).1.contains("acted ")
    });
    assert_eq!(rehearsal.json("pause --reason racks").0, 0);
    let (code, shown, _) = said(recovering.wait_with_output().unwrap());
    assert!(code == 1 && flat(&shown).contains("paused defib: racks; nothing more was done"), "{code}: {shown}");
    assert_eq!(rehearsal.asked_for(), ["placebo on cp1"]);
}

#[test]
fn a_new_cause_ends_the_yes() {
    // cp3 freezes, and five seconds later etcd hangs on cp2.
    let logs = "name: placebo\nwhen: { finding: machine-unreachable, for: 60s }\nsteps:\n  - collect-evidence\n";
    let rehearsal = Rehearsal::of("back-off", "0.4", Some(logs));
    rehearsal.await_plans(PLACEBO, 1);
    let hangs = || await_that("etcd hangs", || rehearsal.state()["incidents"].to_string().contains("etcd-member-hung"));
    let (code, shown) = rehearsal.say_yes(PLACEBO, hangs);
    assert!(code == 3 && shown.contains("there is a new cause: etcd on cp2 runs, but does not answer"), "{shown}");
    assert_eq!(rehearsal.asked_for(), [""; 0]);
}

/// Passes one request on to the daemon. Once a run is under way or over, it adds a harm to the daemon's state.
fn relay(mut client: UnixStream, daemon: &Path, harmed: &mut bool) {
    let mut daemon = UnixStream::connect(daemon).unwrap();
    let (mut from, mut to) = (client.try_clone().unwrap(), daemon.try_clone().unwrap());
    std::thread::spawn(move || std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both)));
    let mut answer = BufReader::new(&mut daemon);
    let head: Vec<String> = answer.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let mut body: Value = serde_json::Deserializer::from_reader(answer).into_iter().next().unwrap().unwrap();
    *harmed |= body["answer"] == "started";
    if let Some(harm) = body.pointer_mut("/0/harm").filter(|_| *harmed) {
        let text = "2 of 3 voters serve";
        *harm = json!({"run": "R-1", "playbook": "placebo", "node": "cp1", "text": text, "acknowledged_by": ""});
    }
    let body = body.to_string();
    write!(client, "{}\r\ncontent-length: {}\r\n\r\n{body}", head[0], body.len()).unwrap();
}

/// No story gets worse after an action, so a relay pretends it. The guard `no-harm` does not see that harm: the command
/// must stop by itself.
#[test]
fn a_harm_ends_the_yes() {
    let rehearsal = Rehearsal::of("vip-lost", "4", Some(&placebo(1)));
    rehearsal.await_plans(PLACEBO, 3);
    let (kept, relayed) = (rehearsal.folder.path().join("kept"), rehearsal.folder.path().join("kept/relayed"));
    std::fs::create_dir(&relayed).unwrap();
    std::fs::copy(kept.join("defib.yaml"), relayed.join("defib.yaml")).unwrap();
    let listener = UnixListener::bind(relayed.join("defib.sock")).unwrap();
    std::thread::spawn(move || {
        let mut harmed = false;
        listener.incoming().for_each(|client| relay(client.unwrap(), &kept.join("defib.sock"), &mut harmed));
    });
    let recovering = rehearsal.start(&format!("--config relayed/defib.yaml {PLACEBO} --yes --until-well"));
    let (code, shown, complained) = said(recovering.wait_with_output().unwrap());
    let shown = flat(&shown);
    assert!(code == 1 && shown.contains("got worse after an action: 2 of 3 voters serve"), "{shown}{complained}");
    assert!(shown.contains("THEN placebo on cp2") && shown.contains("DEFIB HAS STOPPED ACTING"), "{shown}");
    assert_eq!(rehearsal.asked_for(), ["placebo on cp1"]);
}
