//! One approval covers a whole plan, from `defib approve` and from the dashboard. The cluster is the simulated
//! `incident-a`, in which the VMs of all three nodes lack CPU priority.

use super::{ChildGuard, isolated_defib_command, run_to_completion, send_raw_http_to_port, wait_until};

/// A rehearsal in mode `ask` that is waiting for its first approval.
struct WaitingRehearsal {
    _child: ChildGuard,
    dir: tempfile::TempDir,
    port: u16,
    approval_prompt: String,
}

impl WaitingRehearsal {
    fn start(outage: &str) -> WaitingRehearsal {
        let dir = tempfile::tempdir().unwrap();
        let port = crate::reserve_port();
        let mut command = isolated_defib_command();
        command.args(["rehearse", outage, "--mode", "ask", "--speed", "100000", "--keep"]);
        command.args(["--listen", &format!("127.0.0.1:{port}"), "--journal"]).arg(dir.path().join("journal"));
        let (child, lines) = ChildGuard::spawn_with_stdout_lines(&mut command);
        let mut lines = lines.map_while(Result::ok);
        let approval_prompt = lines.find(|line| line.contains(" approve R-")).unwrap();
        std::thread::spawn(move || lines.count());
        WaitingRehearsal { _child: child, dir, port, approval_prompt }
    }

    fn start_with_plan() -> WaitingRehearsal {
        let rehearsal = WaitingRehearsal::start("incident-a");
        wait_until("the proposal lists the other two nodes", || {
            rehearsal.proposal()["follow_ups"].as_array().is_some_and(|follow_ups| follow_ups.len() == 2)
        });
        rehearsal
    }

    fn proposal(&self) -> serde_json::Value {
        let (_, status, _) = self.run_defib(&["status", "--output", "json"]);
        serde_json::from_str::<serde_json::Value>(&status).unwrap()["clusters"][0]["proposal"].take()
    }

    fn run_defib(&self, args: &[&str]) -> (i32, String, String) {
        let config = self.dir.path().join("journal/defib.yaml");
        run_to_completion(isolated_defib_command().arg("--config").arg(config).args(args))
    }

    fn http(&self, method_and_path: &str, cookie: &str, form: &str) -> String {
        let host = format!("127.0.0.1:{}", self.port);
        let length = form.len();
        let headers = format!("Host: {host}\r\nOrigin: http://{host}\r\nCookie: {cookie}\r\nContent-Length: {length}");
        send_raw_http_to_port(self.port, &format!("{method_and_path} HTTP/1.0\r\n{headers}\r\n\r\n{form}"))
    }

    /// Waits until the page shows the repair of every node with its undo command.
    fn wait_until_all_nodes_are_repaired(&self) {
        wait_until("the dashboard shows three undo commands", || {
            let page = self.http("GET /clusters/model", "", "");
            ["101", "102", "103"].iter().all(|vm| page.contains(&format!("Copy qm set {vm} --cpuunits 100\"")))
        });
        let (_, history, _) = self.run_defib(&["history", "--output", "json", "-n", "1000"]);
        let history: serde_json::Value = serde_json::from_str(&history).unwrap();
        assert_eq!(history.to_string().matches(r#""command":"recover""#).count(), 1, "{history:#}");
    }
}

#[test]
fn approve_without_an_argument_runs_the_only_proposal_with_its_follow_ups() {
    let rehearsal = WaitingRehearsal::start_with_plan();
    assert!(rehearsal.approval_prompt.ends_with(" --all"), "{}", rehearsal.approval_prompt);
    // Programs that were written for the released key show only the first run.
    let proposal = rehearsal.proposal();
    assert_eq!(proposal["approved_by"], format!("defib approve {}", proposal["run"].as_str().unwrap()));
    let (code, stdout, stderr) = rehearsal.run_defib(&["approve"]);
    assert!(code == 0 && stdout.contains("is in progress"), "{code}: {stdout}{stderr}");
    rehearsal.wait_until_all_nodes_are_repaired();
}

#[test]
fn disruptive_repair_is_approved_only_by_its_run_id() {
    let rehearsal = WaitingRehearsal::start("vm-frozen");
    wait_until("the status has the proposal", || rehearsal.proposal().is_object());
    wait_until("the page's events have the proposal", || {
        let page = rehearsal.http("GET /clusters/model", "", "");
        assert!(!page.contains("`defib") && !page.contains(">defib approve"), "a command lacks --config: {page}");
        page.contains("To approve, run <code>defib --config ")
    });
    let (code, stdout, stderr) = rehearsal.run_defib(&["approve"]);
    let refusal = stdout + &stderr;
    assert!(code == 3 && refusal.contains("is disruptive"), "{code}: {refusal}");
    let printed_args = Vec::from_iter(refusal.split('`').nth(1).unwrap().split_whitespace().skip(1));
    let (code, stdout, stderr) = rehearsal.run_defib(&printed_args);
    assert_eq!(code, 0, "{stdout}{stderr}");
}

#[test]
fn graph_of_a_full_database_is_at_the_quota() {
    let rehearsal = WaitingRehearsal::start("no-space");
    wait_until("the legend shows the full database", || {
        let page = rehearsal.http("GET /clusters/model", "", "");
        page.contains("Peaks of etcd database size: cp1 1.9 GiB")
    });
}

#[test]
fn dashboard_confirmation_covers_the_listed_repairs() {
    let rehearsal = WaitingRehearsal::start_with_plan();
    let (_, link, _) = rehearsal.run_defib(&["dashboard"]);
    let login = rehearsal.http(&format!("GET /open{}", link.split("/open").nth(1).unwrap().trim()), "", "");
    let cookie = login.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap().split(';').next().unwrap();
    let page = rehearsal.http("GET /clusters/model/recover", cookie, "");
    let value_of = |name: &str| {
        let (_, rest) = page.split_once(&format!("name=\"{name}\" value=\"")).expect(name);
        rest.split('"').next().unwrap()
    };
    let fields = ["token", "number", "playbook", "node", "plan", "follow_ups"];
    let form = fields.map(|name| format!("{name}={}", value_of(name))).join("&");
    let response =
        rehearsal.http("POST /clusters/model/recover", cookie, &format!("{form}&confirm={}", value_of("node")));
    let location = response.lines().find_map(|line| line.strip_prefix("location: ")).expect(&response);
    let first_screen = rehearsal.http(&format!("GET {location}"), cookie, "");
    assert!(first_screen.contains(">Repair progress<"), "{first_screen}");
    rehearsal.wait_until_all_nodes_are_repaired();
}
