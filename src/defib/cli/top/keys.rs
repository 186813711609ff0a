//! Parses terminal input bytes into key actions.

use std::io::{ErrorKind, Read};

use tokio::sync::mpsc;

use super::screen::TopView;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyAction {
    Quit,
    Suspend,
    Redraw,
    ShowView(TopView),
    NextView,
    /// Scrolls down by this many lines, or up if negative.
    Scroll(isize),
    /// Moves the cluster selection by this offset.
    SwitchCluster(isize),
}

/// Half a small screen.
const PAGE_LINES: isize = 10;

/// Reads keys on a thread. The channel closes when the terminal does.
pub(super) fn spawn_key_reader() -> mpsc::Receiver<KeyAction> {
    let (key_tx, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut bytes = [0; 1024];
        loop {
            let count = match std::io::stdin().read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return,
                Ok(count) => count,
            };
            for key in parse_keys(&bytes[..count]) {
                // Input after quitting belongs to the shell.
                if key_tx.blocking_send(key).is_err() || key == KeyAction::Quit {
                    return;
                }
            }
        }
    });
    keys
}

/// Parses input bytes, ignoring unbound keys.
pub(super) fn parse_keys(mut bytes: &[u8]) -> Vec<KeyAction> {
    let mut keys = Vec::new();
    while !bytes.is_empty() {
        // A sequence ends with its first letter or tilde.
        let length = match bytes {
            [0x1b, b'[' | b'O', rest @ ..] => {
                rest.iter().position(|byte| *byte >= b'@').map_or(bytes.len(), |index| index + 3)
            }
            _ => 1,
        };
        let (sequence, rest) = bytes.split_at(length);
        keys.extend(key_action(sequence));
        bytes = rest;
    }
    keys
}

fn key_action(bytes: &[u8]) -> Option<KeyAction> {
    Some(match bytes {
        b"q" | b"Q" | b"\x03" | b"\x04" | b"\x1c" => KeyAction::Quit,
        b"\x1a" => KeyAction::Suspend,
        b"\x0c" => KeyAction::Redraw,
        b"1" | b"\r" | b"\n" | b"\x1b" => KeyAction::ShowView(TopView::Overview),
        b"2" => KeyAction::ShowView(TopView::Findings),
        b"3" => KeyAction::ShowView(TopView::Events),
        b"4" => KeyAction::ShowView(TopView::Clusters),
        b"?" => KeyAction::ShowView(TopView::Help),
        b"\t" => KeyAction::NextView,
        b"k" | [0x1b, _, b'A'] => KeyAction::Scroll(-1),
        b"j" | [0x1b, _, b'B'] => KeyAction::Scroll(1),
        b"l" | [0x1b, _, b'C'] => KeyAction::SwitchCluster(1),
        b"h" | [0x1b, _, b'D'] => KeyAction::SwitchCluster(-1),
        b"\x1b[5~" => KeyAction::Scroll(-PAGE_LINES),
        b" " | b"\x1b[6~" => KeyAction::Scroll(PAGE_LINES),
        b"g" | b"\x1b[1~" | [0x1b, _, b'H'] => KeyAction::Scroll(isize::MIN),
        b"G" | b"\x1b[4~" | [0x1b, _, b'F'] => KeyAction::Scroll(isize::MAX),
        _ => return None,
    })
}
