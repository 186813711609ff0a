//! `defib notify test`: sends one message to every target that the configuration names, and shows each answer.

use clap::Subcommand;

use super::{Exit, error_line, runtime, sentence};
use crate::clock::Clock;
use crate::config::Config;
use crate::faults;
use crate::journal::{NoticeBody, NoticeEvent};
use crate::notify::{ResponseError, SendError, acknowledge, send_notification};
use crate::sanitize::escape_invisible;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib notify test\n  \
    sudo -u defib env CREDENTIALS_DIRECTORY=/run/credentials/defib.service defib notify test\n\n\
    Exit codes: 0 everybody took it, 2 misuse, or nobody is named, 4 somebody did not take it")]
pub(super) struct Typed {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Send one test message to every receiver under `notify:`, and show what each answered
    Test,
}

pub(super) fn main(typed: &Typed, config: &Config) -> Exit {
    let What::Test = typed.what;
    if config.receivers.is_empty() {
        error_line(&format!("defib: {} names nobody under `notify:`", config.file.display()));
        return Exit::Misuse;
    }
    match runtime() {
        Ok(runtime) => runtime.block_on(test(config)),
        Err(exit) => exit,
    }
}

async fn test(config: &Config) -> Exit {
    let now = Clock::start().now().wall;
    let notice = NoticeBody {
        key: format!("test/{}", now.0),
        event: NoticeEvent::Test,
        thread: "test".to_owned(),
        since_ms: now.0,
        at_ms: now.0,
        state: "well".to_owned(),
        title: "defib: a test".to_owned(),
        text: "This is a test of defib's notifications. You need to do nothing.".to_owned(),
        ..NoticeBody::default()
    };
    let mut exit = Exit::Well;
    for to in &config.receivers {
        let name = format!("{} ({})", to.name, to.kind.name());
        for warning in faults::receiver_warnings(config, to) {
            error_line(&warning.to_string());
        }
        let sent = send_notification(to, &notice, now).await;
        if let Some(doubt) = sent.as_ref().ok().and_then(|said| ResponseError::tolerated(to.kind, said)) {
            error_line(&format!("defib: warning: {name}: {doubt}"));
        }
        match sent {
            Ok(said) if said.is_empty() => sentence(&format!("✓ {name} took it")),
            Ok(said) => sentence(&format!("✓ {name} took it, and says: {}", escape_invisible(&said))),
            Err(error) => {
                sentence(&format!("✗ {name} did not take it: {}", why(&error)));
                exit = Exit::CannotTell;
            }
        }
        if to.seen_url_file.is_some() {
            match acknowledge::test_ack_topic(to).await {
                Ok(()) => sentence(&format!("✓ {name}: defib can read the topic of `seen-url-file`")),
                Err(error) => {
                    sentence(&format!("✗ {name}: defib cannot read the topic of `seen-url-file`: {}", why(&error)));
                    exit = Exit::CannotTell;
                }
            }
        }
    }
    exit
}

fn why(error: &SendError) -> String {
    if error.response_body().is_empty() {
        error.to_string()
    } else {
        format!("{error} (it says: {})", escape_invisible(error.response_body()))
    }
}
