//! People are told where they already are: in their chat, by their pager, and through any program.

use defib::journal::{NoticeAck, NoticeBody, NoticeEvent};
use serde_json::{Value, json};

use super::services::{NAMES, SECRET, Services, WAIT_S, answer};
use super::{Sent, Stage, await_that, now};
use crate::read;

/// Sends a message to every receiver of the stage.
fn tell(stage: &Stage, notice: &NoticeBody) {
    let config = defib::config::load_config_without_clusters(&stage.path("defib.yaml")).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for to in &config.receivers {
        runtime
            .block_on(defib::notify::send_notification(to, notice, now()))
            .unwrap_or_else(|error| panic!("{}: {error:?}", to.name));
    }
}

fn unwrapped(said: &str) -> String {
    said.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn every_service_takes_a_test_and_a_refusal_shows_no_secret() {
    let (stage, services) = (Stage::new(), Services::start(false));
    stage.configure(&services.configure(&stage));
    let (code, said, _) = stage.run(&["notify", "test"]);
    assert_eq!((code, said.matches(" took it").count()), (0, 5), "{said}");
    assert_eq!(services.alerts(), ["info triggered"]);
    for file in ["slack", "discord", "teams", "telegram", "key"] {
        std::fs::write(stage.path(file), read(&stage.path(file)).replace(SECRET, "withdrawn")).unwrap();
    }
    let (code, said, _) = stage.run(&["notify", "test"]);
    assert_eq!((code, said.matches("did not take it").count()), (4, 5), "{said}");
    assert!(!said.contains("withdrawn"), "{said}");
}

#[test]
fn the_longest_and_oddest_message_is_taken_and_one_step_further_is_refused() {
    let (stage, services) = (Stage::new(), Services::start(false));
    stage.configure(&format!("names: [ops.example]\n{}", services.configure(&stage)));
    let odd = "Why: <b>&amp; **a** @kim a.example <!channel> \\` `x<y` 😀\nWhy: `a<b` *c* &\n\nRunbook: https://wiki.example/?a=1&b=2";
    for text in
        [odd.to_owned(), "*".repeat(3_000), "😀".repeat(750), "You: `a` b `c`\n".repeat(100), "<&>".repeat(1_000)]
    {
        let (title, ticket) = (format!("{}: <Outage>", "é".repeat(1_100)), "ab".repeat(12));
        tell(
            &stage,
            &NoticeBody { title, text, ack_token: ticket, event: NoticeEvent::Outage, ..NoticeBody::default() },
        );
    }
    for (name, place, wrong) in [
        ("slack", "/blocks/0/text/text", json!("x".repeat(151))),
        ("discord", "/embeds/0/description", json!("x".repeat(4_097))),
        ("discord", "/allowed_mentions", Value::Null),
        ("teams", "/attachments/0/contentType", Value::Null),
        ("telegram", "/text", json!("a < b")),
        ("telegram", "/text", json!("<b>a</b>".repeat(101))),
        ("pagerduty", "/payload/source", json!("")),
    ] {
        let (_, sent) = services.asked(name).swap_remove(0);
        assert!(sent.body.contains("https://ops.example/seen/abab") && sent.body.contains("wiki.example"), "{sent:?}");
        let mut body: Value = serde_json::from_str(&sent.body).unwrap();
        *body.pointer_mut(place).unwrap() = wrong;
        assert_eq!(answer(&Sent { body: body.to_string(), ..sent }, false).0, 400, "{name}: {place}");
    }
}

#[test]
fn a_service_that_asks_to_wait_is_asked_again_after_that_time() {
    let (stage, services) = (Stage::in_an_outage(), Services::start(true));
    stage.configure(&services.configure(&stage));
    let _daemon = stage.daemon();
    for name in NAMES {
        await_that(name, || !services.taken(name).is_empty());
        let asked = services.asked(name);
        assert_eq!((asked[0].0, &asked[0].1.body), (429, &asked[1].1.body), "{name}");
        assert!(asked[1].1.at_ms - asked[0].1.at_ms >= WAIT_S * 1_000, "{name}: {asked:#?}");
    }
}

#[test]
fn pagerduty_wakes_people_again_when_a_degraded_cluster_fails() {
    let (stage, services) = (Stage::new(), Services::start(false));
    stage.configure(&services.configure(&stage));
    let mut at_ms = 0;
    let mut after = |event: NoticeEvent, critical: bool, seen: bool| {
        at_ms += 1;
        let (key, seen) = (format!("prod/I-1/{at_ms}"), seen.then(NoticeAck::default));
        let (title, text) = ("prod".to_owned(), "Why: a".to_owned());
        tell(&stage, &NoticeBody { key, event, critical, ack: seen, title, text, at_ms, ..NoticeBody::default() });
        services.alerts()
    };
    assert_eq!(after(NoticeEvent::Degraded, false, false), ["warning triggered"]);
    assert_eq!(after(NoticeEvent::Acknowledged, false, true), ["warning acknowledged"]);
    assert_eq!(after(NoticeEvent::Outage, true, false), ["warning resolved", "critical triggered"]);
    assert_eq!(after(NoticeEvent::Degraded, true, true), ["warning resolved", "critical acknowledged"]);
    assert_eq!(after(NoticeEvent::Recovered, true, true), ["warning resolved", "critical resolved"]);
}

#[test]
fn a_program_gets_the_message_in_its_form_and_no_shell_reads_it() {
    let stage = Stage::new();
    let keeps = |input: &str| {
        let file = stage.path(input).display().to_string();
        format!("  - {{ name: {input}, to: command, command: [tee, \"{file}\", \"{file} $HOME;\"], input: {input} }}\n")
    };
    let variables = "  - { name: env, to: command, command: [printenv, DEFIB_TITLE, DEFIB_JSON] }\n";
    stage.configure(&format!("notify:\n{}{variables}", ["text", "json", "mail"].map(keeps).concat()));
    let (code, said, _) = stage.run(&["notify", "test"]);
    let said = unwrapped(&said);
    assert!(code == 0 && said.contains("env (command) took it, and says: defib: a test {"), "{said}");
    assert!(read(&stage.path("text $HOME;")).starts_with("defib: a test\nThis is a test"));
    assert_eq!(serde_json::from_str::<Value>(&read(&stage.path("json"))).unwrap()["event"], "test");
    let mail = read(&stage.path("mail"));
    assert!(mail.starts_with("Subject: defib: a test\n") && mail.contains("\n\nThis is a test"), "{mail}");

    stage.configure("  - { name: fails, to: command, command: [\"false\"] }\n  - { name: gone, to: command, command: [bin/gone] }\n");
    let (code, said, _) = stage.run(&["notify", "test"]);
    let said = unwrapped(&said);
    assert!(code == 4 && said.contains("ended with exit code 1") && said.contains("cannot be started"), "{said}");
    let (_, said, complained) = stage.run(&["config", "check"]);
    assert!(unwrapped(&(said + &complained)).contains("notify gone: its program cannot be started"), "{complained}");
}

#[test]
fn a_rehearsed_outage_reaches_every_service_in_words_for_people() {
    let (stage, services) = (Stage::new(), Services::start(false));
    let program =
        format!("  - {{ name: log, to: command, command: [tee, -a, \"{}\"] }}\n", stage.path("log").display());
    std::fs::write(stage.path("defib.yaml"), format!("names: [ops.example]\n{}{program}", services.configure(&stage)))
        .unwrap();
    let (code, said, complained) = stage.run(&["rehearse", "vip-lost", "--notify"]);
    assert_eq!(code, 0, "{said}{complained}");
    for name in NAMES {
        assert!(services.asked(name).iter().all(|(status, _)| *status < 300), "{:#?}", services.asked(name));
        let first = &services.taken(name)[0];
        assert!(first.contains("REHEARSAL model: Outage") && first.contains("Affected: Running pods"), "{first}");
        assert!(name == "pagerduty" || services.taken(name).concat().contains("recovered after"), "{name}");
    }
    assert_eq!(services.alerts(), ["critical resolved"]);
    let log = read(&stage.path("log"));
    assert!(log.contains("\nDone: defib restarted kube-vip on cp") && !log.contains("done: stopped"), "{log}");
    assert!(!log.contains("ops.example"), "the proxy leads to the real defib: {log}");
}

#[test]
fn a_runbook_with_letters_outside_ascii_is_a_link_at_every_service() {
    let (stage, services) = (Stage::new(), Services::start(false));
    stage.configure(&services.configure(&stage));
    let (title, text) = ("prod: Outage".to_owned(), "Runbook: https://wiki.example/Ausfälle?a=%20".to_owned());
    tell(&stage, &NoticeBody { title, text, event: NoticeEvent::Outage, ..NoticeBody::default() });
    for name in NAMES {
        let body = &services.taken(name)[0];
        assert!(body.contains("https://wiki.example/Ausf%C3%A4lle?a=%20"), "{name}: {body}");
    }
}
