//! The keys of the screen, from the bytes that a terminal sends.

use std::io::{ErrorKind, Read};

use tokio::sync::mpsc;

use super::screen::View;

/// What a key means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Quit,
    Suspend,
    Redraw,
    Show(View),
    NextView,
    /// So many lines down; up if negative.
    Scroll(isize),
    /// So many clusters further.
    Cluster(isize),
}

/// Half a small screen.
const PAGE: isize = 10;

/// The keys as they are pressed. They end when the terminal is gone.
pub(super) fn pressed() -> mpsc::Receiver<Key> {
    let (tell, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut bytes = [0; 1024];
        loop {
            let many = match std::io::stdin().read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return,
                Ok(many) => many,
            };
            for key in read(&bytes[..many]) {
                // What is typed after the end belongs to the shell.
                if tell.blocking_send(key).is_err() || key == Key::Quit {
                    return;
                }
            }
        }
    });
    keys
}

/// The keys in these bytes. Others are left out.
pub(super) fn read(mut bytes: &[u8]) -> Vec<Key> {
    let mut keys = Vec::new();
    while !bytes.is_empty() {
        // A sequence ends with its first letter or tilde.
        let length = match bytes {
            [0x1b, b'[' | b'O', rest @ ..] => {
                rest.iter().position(|byte| *byte >= b'@').map_or(bytes.len(), |at| at + 3)
            }
            _ => 1,
        };
        let (one, rest) = bytes.split_at(length);
        keys.extend(meaning(one));
        bytes = rest;
    }
    keys
}

fn meaning(bytes: &[u8]) -> Option<Key> {
    Some(match bytes {
        b"q" | b"Q" | b"\x03" | b"\x04" | b"\x1c" => Key::Quit,
        b"\x1a" => Key::Suspend,
        b"\x0c" => Key::Redraw,
        b"1" | b"\r" | b"\n" | b"\x1b" => Key::Show(View::Now),
        b"2" => Key::Show(View::Findings),
        b"3" => Key::Show(View::Events),
        b"4" => Key::Show(View::Clusters),
        b"?" => Key::Show(View::Help),
        b"\t" => Key::NextView,
        b"k" | [0x1b, _, b'A'] => Key::Scroll(-1),
        b"j" | [0x1b, _, b'B'] => Key::Scroll(1),
        b"l" | [0x1b, _, b'C'] => Key::Cluster(1),
        b"h" | [0x1b, _, b'D'] => Key::Cluster(-1),
        b"\x1b[5~" => Key::Scroll(-PAGE),
        b" " | b"\x1b[6~" => Key::Scroll(PAGE),
        b"g" | b"\x1b[1~" | [0x1b, _, b'H'] => Key::Scroll(isize::MIN),
        b"G" | b"\x1b[4~" | [0x1b, _, b'F'] => Key::Scroll(isize::MAX),
        _ => return None,
    })
}
