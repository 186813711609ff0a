//! The dashboard in a real browser, beside a real control plane: live, stale, without a script, on a phone, for people
//! who see little or hear it, and acting.

use std::time::Duration;

use defib_lab::fault::{Fault, Kind};
use serde_json::json;

use crate::browser::Browser;
use crate::support::{Config, Daemon, Stage, await_that};

const PAGE: &str = "http://127.0.0.1:9870/clusters/lab";
const WIDE: (u32, u32) = (1280, 800);
const PHONE: (u32, u32) = (390, 844);
/// The narrowest phone.
const NARROW: u32 = 320;
const SOON: Duration = Duration::from_secs(60);

fn text(words: &str) -> String {
    format!("(document.body?.innerText ?? '').includes({})", json!(words))
}

/// On a busy machine a member of etcd may be slow, which is a risk and no outage.
fn well() -> String {
    "/Healthy|At risk/.test(document.body?.innerText ?? '')".to_owned()
}

pub(crate) fn in_a_browser(stage: &Stage) {
    if !crate::browser::has_browser() {
        return;
    }
    let config = stage.config("dashboard", &[]);
    let daemon = stage.daemon(&config);
    await_that("the daemon started", SOON, || !daemon.records("start").is_empty());

    let mut browser = Browser::open(stage, WIDE.0, WIDE.1);
    browser.go(PAGE);
    browser.until("the page is live and healthy", SOON, &format!("{} && {}", well(), text("● live")));
    // The lab's API servers have a certificate each, so the address stands on one node.
    let here = "document.querySelectorAll('tr.vip td.well').length === 1";
    browser.until("the address stands on its holder", SOON, &format!("{here} && {}", text("ok on cp")));
    assert_eq!(browser.value("document.querySelectorAll('meter').length"), json!(0), "no limit is in use");
    browser.until("the next certificate is named", SOON, &text("Next API server certificate"));
    let days = "[...document.querySelectorAll('#days .days i')].slice(0, -2).map((day) => day.className)";
    assert_eq!(browser.value(days), json!(vec!["gap"; 28]), "days that defib did not watch");
    browser.is_for_everybody("healthy");
    browser.picture("healthy");

    // A fault shows on the open page, with its name.
    let fault: Kind = "hang-etcd".parse().unwrap();
    let fault: Fault = fault.on(Some(defib_lab::Node::Cp2)).unwrap();
    stage.lab.break_(fault).unwrap();
    browser.until(
        "the open page shows the outage",
        SOON,
        &format!("{} && {}", "/Outage|Degraded/.test(document.body.innerText)", text("etcd-member-hung")),
    );
    browser.picture("outage");
    // What matters most is seen without scrolling.
    let bottom = "Math.max(...['headline', 'grid', 'strips'].map((id) => document.getElementById(id).getBoundingClientRect().bottom))";
    let bottom = browser.value(bottom);
    assert!(bottom.as_f64().unwrap() <= f64::from(WIDE.1), "{bottom}");
    browser.is_for_everybody("outage");
    browser.fits(NARROW);
    browser.picture("outage-on-a-phone");
    steps_are_at_hand(&mut browser);
    let report = browser.value("document.querySelector('#headline a[href*=incidents]').href");
    browser.size(WIDE.0, WIDE.1);
    stage.lab.heal().unwrap();
    browser.until("the open page shows that it is over", SOON, &well());

    other_pages(&mut browser, report.as_str().unwrap());

    // A lost address shows the way past it, until the address has been well for a while.
    for node in defib_lab::Node::ALL {
        stage.lab.break_(Fault::LoseVip(node)).unwrap();
    }
    browser.until(
        "the page says where to go",
        SOON,
        &format!("{} && {}", text("Route directly to cp"), text(", since ")),
    );
    browser.picture("vip-lost");
    stage.lab.heal().unwrap();
    let back = format!("{} && !{}", well(), text("Route directly to"));
    browser.until("the page goes back to the address", 2 * SOON, &back);

    on_a_phone_and_without_a_script(&mut browser);
    acts_once(stage, &config, &daemon, &mut browser);

    stale_where_defib_is_gone(stage, &config, daemon, &mut browser);
}

/// On a phone the first step is in the first screen, and its command is one line that a button copies.
fn steps_are_at_hand(browser: &mut Browser) {
    browser.fits(PHONE.0);
    let first = "document.querySelector('#now .steps li')?.getBoundingClientRect().bottom";
    browser.until("the first step is in the first screen", SOON, &format!("{first} <= {}", PHONE.1));
    let permissions = json!({"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]});
    browser.ask("Browser.grantPermissions", permissions);
    browser.ask("Emulation.setFocusEmulationEnabled", json!({"enabled": true}));
    let click = "{ const one = document.querySelector('#now .command'); one.lastChild.click(); one.textContent }";
    let command = browser.value(click);
    let copied = format!("navigator.clipboard.readText().then((text) => text === {command})");
    browser.until("the command is in the clipboard", SOON, &copied);
}

/// The report of an incident is still at its address after the cluster is healthy again.
fn other_pages(browser: &mut Browser, report: &str) {
    let recovery = format!("{PAGE}/recover");
    for (address, words) in [(report, "Timeline (UTC)"), (recovery.as_str(), "defib recommends no action")] {
        // These pages do not update themselves, and defib may see late that healing has restarted the kubelets.
        await_that(words, SOON, || {
            browser.go(address);
            browser.value(&text(words)) == true
        });
        browser.is_for_everybody(address);
        browser.fits(NARROW);
        browser.size(WIDE.0, WIDE.1);
    }
    browser.go(PAGE);
}

/// Killed: an open page says so by itself, and comes back by itself.
fn stale_where_defib_is_gone(stage: &Stage, config: &Config, mut daemon: Daemon, browser: &mut Browser) {
    browser.go(PAGE);
    browser.until("the page is live", SOON, &text("● live"));
    daemon.child.kill().unwrap();
    daemon.child.wait().unwrap();
    let tab = |stale: bool| {
        let icon = "document.querySelector('link[rel=icon]').href.includes('/stale.')";
        format!("document.title.startsWith('stale: ') === {stale} && {icon} === {stale}")
    };
    let stale = format!("{} && {}", text("Stale since"), tab(true));
    browser.until("the page and its tab say that it is stale", Duration::from_secs(20), &stale);
    browser.picture("stale");
    let forbidden: Vec<_> = browser.complaints.iter().filter(|text| text.contains("Content Security Policy")).collect();
    assert!(forbidden.is_empty(), "{forbidden:?}");
    let daemon = stage.daemon(config);
    let live = format!("{} && !{} && {}", text("● live"), text("Stale since"), tab(false));
    browser.until("the page and its tab are live again", SOON, &live);
    drop(daemon);
}

/// On a phone nothing moves sideways, and nothing is lost without a script.
fn on_a_phone_and_without_a_script(browser: &mut Browser) {
    browser.fits(NARROW);
    browser.picture("phone");
    browser.ask("Emulation.setScriptExecutionDisabled", json!({"value": true}));
    browser.go(PAGE);
    for shown in [well(), text("as of"), text("What happened"), text("Over time")] {
        browser.until("the page is whole without a script", SOON, &shown.replace("innerText", "textContent"));
    }
    let dead = "[...document.querySelectorAll('button[type=button]')].some((button) => button.offsetParent)";
    assert_eq!(browser.value(dead), json!(false), "a button that needs the script");
    browser.ask("Emulation.setScriptExecutionDisabled", json!({"value": false}));
    browser.size(WIDE.0, WIDE.1);
}

/// Whoever only reaches the address may look; the link that the daemon's user is given lets this browser act.
fn acts_once(stage: &Stage, config: &Config, daemon: &Daemon, browser: &mut Browser) {
    assert_eq!(browser.value("document.querySelectorAll('form').length"), json!(0), "nothing can be sent");
    let link = stage.run(config, &["dashboard"]).stdout;
    browser.go(String::from_utf8_lossy(&link).trim());
    browser.until("the page has its forms", SOON, "document.querySelector('form.pause') !== null");

    // A pause by the form, once however often it is sent.
    browser.go(PAGE);
    browser.value("document.querySelector('#pause').open = true");
    browser.is_for_everybody("with its forms");
    browser.value("document.querySelector('form.pause input[name=reason]').value = 'a <b>drill</b>'");
    browser.value(
        "document.querySelector('form.pause button').click(); document.querySelector('form.pause button').click()",
    );
    browser.until("the pause is shown with its author", SOON, &text("on the dashboard: a <b>drill</b>"));
    browser.picture("paused");
    assert_eq!(daemon.records("command").len(), 1, "sent twice, done once");
    browser.value("document.querySelector('button.resume').click()");
    browser.until("it goes on", SOON, &format!("{} && !{}", well(), text("on the dashboard: a <b>drill</b>")));
}
