//! Server-sent events that keep an open page up to date.
//!
//! A `beat` (heartbeat) event is sent every second, with the time of the main loop's last iteration. After a change, a
//! `parts` event precedes it, with the changed sections of the page and the tab's appearance. Only one event is
//! buffered per client. A client that has not read it when the next is due is disconnected, and reconnects
//! automatically. At most [`MAX_EVENT_STREAMS`] streams run at once, each for at most [`MAX_STREAM_AGE`].

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::{Body, Bytes, Frame};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;

use super::dashboard::{DashboardSite, PageSubscription};
use super::page::PageUpdate;
use crate::status_hub::StatusHub;

pub(super) const MAX_EVENT_STREAMS: usize = 16;
/// Much shorter than the time after which a page calls itself stale.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a heartbeat waits for the page to render. A slower result is sent with the next one.
const RENDER_WAIT: Duration = Duration::from_millis(500);
/// The health history chart advances even if nothing changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// A silently broken connection releases its slot after this time at the latest.
const MAX_STREAM_AGE: Duration = Duration::from_secs(5 * 60);

#[derive(Debug)]
pub(super) struct PageUpdateStream {
    events: mpsc::Receiver<Bytes>,
}

impl PageUpdateStream {
    /// Starts the event stream of one page. It ends on disconnect or after [`MAX_STREAM_AGE`].
    pub(super) fn start(
        site: Arc<DashboardSite>,
        hub: Arc<StatusHub>,
        subscription: PageSubscription,
        permit: OwnedSemaphorePermit,
    ) -> PageUpdateStream {
        let (sender, events) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut sent = SentSections::default();
            let deadline = Instant::now() + MAX_STREAM_AGE;
            let mut text = "retry: 1000\n".to_owned();
            // The status revision and start time of the last render.
            let mut last_render: Option<(u64, Instant)> = None;
            let mut rendering = None;
            while Instant::now() < deadline {
                let revision = hub.latest_status_revision(&subscription.cluster);
                let due = last_render.is_none_or(|(known, at)| known != revision || at.elapsed() >= REFRESH_INTERVAL);
                if due && rendering.is_none() {
                    last_render = Some((revision, Instant::now()));
                    rendering = Some(Box::pin(Arc::clone(&site).page_update(subscription.clone())));
                }
                if let Some(future) = &mut rendering
                    && let Ok(update) = tokio::time::timeout(RENDER_WAIT, future).await
                {
                    rendering = None;
                    text.extend(update.map(|update| sent.diff_event(&update)));
                }
                text.push_str(&heartbeat_event(&hub));
                // If the channel is full, the client has not taken the last event: it is too slow for live updates.
                if sender.try_send(Bytes::from(std::mem::take(&mut text))).is_err() {
                    break;
                }
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            }
            drop(permit);
        });
        PageUpdateStream { events }
    }
}

fn heartbeat_event(hub: &StatusHub) -> String {
    let lag = hub.time_since_main_loop_ran();
    let as_of_ms = hub.clock().now().wall.earlier_by(lag).0;
    format!("event: beat\ndata: {{\"as_of_ms\":{as_of_ms},\"late_ms\":{}}}\n\n", lag.as_millis())
}

/// A hash of each section as it was last sent to the page.
#[derive(Debug, Default)]
struct SentSections(BTreeMap<&'static str, u64>);

impl SentSections {
    /// Returns the event with everything that changed since the last call, or an empty string.
    fn diff_event(&mut self, update: &PageUpdate) -> String {
        let browser_tab_changed = self.changed("", &update.browser_tab_markup);
        let sections = update.sections.iter().filter(|(id, text)| self.changed(id, text));
        let sections: String = sections.map(|(_, text)| text.as_str()).collect();
        if !browser_tab_changed && sections.is_empty() {
            return String::new();
        }
        let lines = format!("{}{sections}", update.browser_tab_markup)
            .lines()
            .map(|line| format!("data: {line}\n"))
            .collect::<String>();
        format!("event: parts\n{lines}\n")
    }

    fn changed(&mut self, id: &'static str, text: &str) -> bool {
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        let hash = hasher.finish();
        self.0.insert(id, hash) != Some(hash)
    }
}

impl Body for PageUpdateStream {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.events.poll_recv(context).map(|event| event.map(|event| Ok(Frame::data(event))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_changed_is_sent() {
        let parts = |etcd: &str| PageUpdate {
            browser_tab_markup: "<body class=\"well\">".to_owned(),
            sections: vec![("grid", format!("<p>{etcd}</p>")), ("restoration", "<pre>a\nb</pre>".to_owned())],
        };
        let mut sent = SentSections::default();
        let first = "event: parts\ndata: <body class=\"well\"><p>ok</p><pre>a\ndata: b</pre>\n\n";
        assert_eq!(sent.diff_event(&parts("ok")), first);
        assert_eq!(sent.diff_event(&parts("ok")), "");
        assert_eq!(sent.diff_event(&parts("down")), "event: parts\ndata: <body class=\"well\"><p>down</p>\n\n");
    }
}
