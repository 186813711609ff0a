//! The right answer to a fault, and how a screen differs from it.

use regex_lite::Regex;

use crate::Screen;
use crate::fault::matches_name_and_node;

/// In `states`, `roots` and `nodes`, any entry is right, and an empty list accepts everything.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub(crate) states: Vec<String>,
    pub(crate) roots: Vec<String>,
    pub(crate) nodes: Vec<String>,
    /// All must be active. Each is `NAME`, or `NAME NODE`.
    pub(crate) findings: Vec<String>,
    /// Each must match a row of the first screen.
    pub(crate) shows: Vec<Regex>,
    pub(crate) quote: Option<Quote>,
    /// Must match the first possible trigger on the first screen.
    pub(crate) trigger: Option<Regex>,
}

/// The line of a program's log that names the cause.
#[derive(Clone, Debug)]
pub(crate) struct Quote {
    pub(crate) program: String,
    pub(crate) text: Regex,
}

impl Quote {
    fn is_log_row(&self, row: &str) -> bool {
        row.starts_with(&format!("log {} on ", self.program)) && self.text.is_match(row)
    }

    fn is_shown_in(&self, row: &str) -> bool {
        self.is_log_row(row) || row.starts_with("why ") && self.text.is_match(row)
    }
}

impl Answer {
    /// Returns what is wrong with a screen. It must not quote the cause of a fault that was played `earlier` on the
    /// same cluster.
    pub fn mismatches(&self, screen: &Screen, earlier: &[Answer]) -> Vec<String> {
        let mut mismatches = Vec::new();
        let (root, node) = screen.root();
        for (label, expected, actual) in
            [("state", &self.states, screen.state()), ("root", &self.roots, root), ("node", &self.nodes, node)]
        {
            if !expected.is_empty() && !expected.iter().any(|value| value == actual) {
                mismatches.push(format!("{label} is {actual}, not {}", expected.join(" or ")));
            }
        }
        for expected in &self.findings {
            if !screen.active_findings().any(|finding| matches_name_and_node(expected, &finding)) {
                mismatches.push(format!("no finding {expected}"));
            }
        }
        let rows = screen.first_rows();
        for pattern in self.shows.iter().filter(|pattern| !rows.iter().any(|row| pattern.is_match(row))) {
            mismatches.push(format!("does not show /{pattern}/"));
        }
        if let Some(quote) = self.quote.as_ref().filter(|quote| !rows.iter().any(|row| quote.is_shown_in(row))) {
            mismatches.push(format!("does not quote /{}/ from {}", quote.text, quote.program));
        }
        let first_trigger = rows.iter().find(|row| row.contains("(possible trigger)"));
        if let Some(pattern) = self.trigger.as_ref().filter(|it| !first_trigger.is_some_and(|row| it.is_match(row))) {
            mismatches.push(format!("the first possible trigger is not /{pattern}/"));
        }
        let other_rows = rows.iter().filter(|row| !self.quote.as_ref().is_some_and(|quote| quote.is_log_row(row)));
        for quote in earlier.iter().filter_map(|answer| answer.quote.as_ref()) {
            if other_rows.clone().any(|row| quote.is_log_row(row)) {
                mismatches.push(format!("quotes /{}/ from an earlier fault", quote.text));
            }
        }
        mismatches
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fault_file::tests::fault_with;

    const EXPECT: &str = "expect:
  state: [degraded, outage]
  root: haproxy-down
  node: cp2
  findings: [haproxy-down cp2, vip-lost]
  shows: next .*systemctl start haproxy
  quotes: { from: haproxy, text: unknown keyword }";
    const TEXT: &str = "▼ DEGRADED
  log     haproxy on cp2: unknown
          keyword 'balanse'
  next    Run `systemctl start haproxy`.";

    fn right_report() -> Value {
        let root = json!({ "finding": "haproxy-down", "scope": "cp2" });
        json!({ "state": "degraded", "root": root, "findings": [root, { "finding": "vip-lost", "scope": "cluster" }] })
    }

    fn mismatches(text: &str, report: Value, earlier: &[Answer]) -> Vec<String> {
        fault_with(EXPECT).unwrap().status_answer.mismatches(&Screen::new(text.to_owned(), report), earlier)
    }

    #[test]
    fn each_wrong_value_of_the_report_is_a_mismatch() {
        assert_eq!(mismatches(TEXT, right_report(), &[]), [""; 0]);
        for (pointer, value, expected) in [
            ("/state", json!("well"), "state is well, not degraded or outage"),
            ("/root/finding", json!("vip-lost"), "root is vip-lost, not haproxy-down"),
            ("/root/scope", json!("cp3"), "node is cp3, not cp2"),
            ("/findings/0/scope", json!("cp3"), "no finding haproxy-down cp2"),
            ("/findings/1", json!({ "finding": "vip-lost", "passing": true }), "no finding vip-lost"),
        ] {
            let mut report = right_report();
            *report.pointer_mut(pointer).unwrap() = value;
            assert_eq!(mismatches(TEXT, report, &[]), [expected]);
        }
        assert_eq!(mismatches("", Value::Null, &[]).len(), 7);
    }

    #[test]
    fn only_the_first_possible_trigger_counts() {
        let fault = fault_with("expect: { state: degraded }\ntrigger: haproxy on cp2").unwrap();
        let is_right = |text: &str| {
            let screen = Screen::new(text.replace('?', " was reconfigured (possible trigger)\n"), right_report());
            fault.status_answer.mismatches(&screen, &[]).is_empty()
        };
        let screens = ["  context haproxy on cp2?", "  context etcd on cp2?  context haproxy on cp2?", TEXT];
        assert_eq!(screens.map(is_right), [true, false, false]);
    }

    #[test]
    fn without_an_incident_the_first_unexplained_risk_is_the_root() {
        let finding = |name: &str, class: &str| json!({ "finding": name, "scope": "cp1", "class": class });
        let effect = json!({ "finding": "etcd-quorum-thin", "class": "risk", "explained_by": [{}] });
        let findings = [
            finding("watchdog-off", "advice"),
            finding("machine-cpu-short", "risk"),
            effect,
            finding("swap-enabled", "risk"),
        ];
        let screen = Screen::new(String::new(), json!({ "root": null, "findings": findings }));
        assert_eq!(screen.root(), ("swap-enabled", "cp1"));
    }

    #[test]
    fn the_text_must_be_on_the_first_screen_and_in_the_right_row() {
        let no_quote = "does not quote /unknown keyword/ from haproxy";
        assert_eq!(mismatches(&TEXT.replace("log     haproxy on", "why     "), right_report(), &[]), [""; 0]);
        assert_eq!(mismatches(&TEXT.replace("haproxy on", "kubelet on"), right_report(), &[]), [no_quote]);
        let scrolled = format!("{}{TEXT}", "\n".repeat(21));
        assert_eq!(mismatches(&scrolled, right_report(), &[]), ["does not show /next .*systemctl start haproxy/"]);
    }

    #[test]
    fn a_quote_from_an_earlier_fault_is_a_mismatch() {
        let earlier = ["expect: { state: outage, quotes: { from: etcd, text: no space } }", EXPECT];
        let earlier = earlier.map(|keys| fault_with(keys).unwrap().status_answer);
        assert_eq!(mismatches(TEXT, right_report(), &earlier), [""; 0]);
        let text = format!("{TEXT}\n  log     etcd on cp1: no space left");
        assert_eq!(mismatches(&text, right_report(), &earlier), ["quotes /no space/ from an earlier fault"]);
    }
}
