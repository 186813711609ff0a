//! Maps key presses to actions.

use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use tokio::sync::mpsc;

use super::screen::TopView;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyAction {
    Quit,
    Suspend,
    Redraw,
    ShowView(TopView),
    ShowNextView,
    /// Scrolls down by this many lines, or up if negative.
    Scroll(isize),
    /// Moves the cluster selection by this offset.
    SwitchCluster(isize),
}

/// Half a small screen.
const PAGE_LINES: isize = 10;

/// Reads keys on a thread. The channel closes if reading fails.
///
/// crossterm does not report a hangup: it retries the read without a pause. The caller must detect that and exit.
pub(super) fn spawn_key_reader() -> mpsc::Receiver<KeyAction> {
    let (key_tx, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            // Input after quitting belongs to the shell.
            if let Event::Key(key) = event
                && let Some(action) = action_for_key(key)
                && (key_tx.blocking_send(action).is_err() || action == KeyAction::Quit)
            {
                return;
            }
        }
    });
    keys
}

/// Returns `None` for an unbound key.
pub(super) fn action_for_key(key: KeyEvent) -> Option<KeyAction> {
    if key.modifiers.contains(KeyModifiers::CONTROL) {
        return match key.code {
            // crossterm reports Ctrl-\ as Ctrl-4, and a line feed as Ctrl-J.
            KeyCode::Char('c' | 'd' | '4') => Some(KeyAction::Quit),
            KeyCode::Char('j') => Some(KeyAction::ShowView(TopView::Overview)),
            KeyCode::Char('z') => Some(KeyAction::Suspend),
            KeyCode::Char('l') => Some(KeyAction::Redraw),
            _ => None,
        };
    }
    Some(match key.code {
        KeyCode::Char('q' | 'Q') => KeyAction::Quit,
        KeyCode::Char('1') | KeyCode::Enter | KeyCode::Esc => KeyAction::ShowView(TopView::Overview),
        KeyCode::Char('2') => KeyAction::ShowView(TopView::Findings),
        KeyCode::Char('3') => KeyAction::ShowView(TopView::Events),
        KeyCode::Char('4') => KeyAction::ShowView(TopView::Clusters),
        KeyCode::Char('?') => KeyAction::ShowView(TopView::Help),
        KeyCode::Tab => KeyAction::ShowNextView,
        KeyCode::Char('k') | KeyCode::Up => KeyAction::Scroll(-1),
        KeyCode::Char('j') | KeyCode::Down => KeyAction::Scroll(1),
        KeyCode::Char('l') | KeyCode::Right => KeyAction::SwitchCluster(1),
        KeyCode::Char('h') | KeyCode::Left => KeyAction::SwitchCluster(-1),
        KeyCode::PageUp => KeyAction::Scroll(-PAGE_LINES),
        KeyCode::Char(' ') | KeyCode::PageDown => KeyAction::Scroll(PAGE_LINES),
        KeyCode::Char('g') | KeyCode::Home => KeyAction::Scroll(isize::MIN),
        KeyCode::Char('G') | KeyCode::End => KeyAction::Scroll(isize::MAX),
        _ => return None,
    })
}
