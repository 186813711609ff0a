//! Terminal setup, restoration and output.
//!
//! Uses only widely supported control sequences and the 8 basic colors, so that the terminal's theme applies.

use std::fmt::Write as _;
use std::io::{self, Write};

use ratatui_core::backend::{Backend, ClearType, WindowSize};
use ratatui_core::buffer::Cell;
use ratatui_core::layout::{Position, Size};
use ratatui_core::style::{Color, Modifier};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// The alternate screen, no cursor, no wrapping at the right edge.
const ENTER_SCREEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J";
/// Undoes [`ENTER_SCREEN`].
const LEAVE_SCREEN: &str = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";
/// Used if the terminal does not report a size, as on a serial line.
const DEFAULT_SIZE: Size = Size::new(80, 24);
/// Larger than any real screen; more would only cost memory.
const MAX_DIMENSION: u16 = 500;

/// Keeps the terminal in raw mode. Restores it on drop, and before a panic message is printed.
pub(super) struct RawModeGuard {
    original: Termios,
}

impl RawModeGuard {
    pub(super) fn acquire() -> io::Result<RawModeGuard> {
        let guard = RawModeGuard { original: tcgetattr(io::stdin())? };
        let original = guard.original.clone();
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore_terminal(&original);
            previous_hook(panic);
        }));
        guard.enter()?;
        Ok(guard)
    }

    fn enter(&self) -> io::Result<()> {
        let mut raw = self.original.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        write_stdout(ENTER_SCREEN)
    }

    /// Ctrl-Z: returns to the shell until `fg`.
    pub(super) fn suspend(&self) -> io::Result<()> {
        restore_terminal(&self.original);
        rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TSTP)?;
        self.enter()
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        restore_terminal(&self.original);
    }
}

/// Ignores errors: they mean that the terminal is gone.
fn restore_terminal(original: &Termios) {
    let _ = write_stdout(LEAVE_SCREEN);
    let _ = tcsetattr(io::stdin(), OptionalActions::Now, original);
}

fn write_stdout(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush())
}

/// Writes cells to stdout, a whole frame at a time.
pub(super) struct AnsiBackend {
    use_color: bool,
    frame: String,
}

impl AnsiBackend {
    pub(super) fn new(use_color: bool) -> AnsiBackend {
        AnsiBackend { use_color, frame: String::new() }
    }

    fn push_style(&mut self, cell: &Cell) {
        let color = match cell.fg {
            _ if !self.use_color => "",
            Color::Red => ";31",
            Color::Green => ";32",
            Color::Yellow => ";33",
            Color::Magenta => ";35",
            Color::Cyan => ";36",
            _ => "",
        };
        let modifiers = [(Modifier::BOLD, ";1"), (Modifier::DIM, ";2"), (Modifier::REVERSED, ";7")];
        self.frame.push_str("\x1b[0");
        self.frame.extend(
            modifiers.into_iter().filter(|(modifier, _)| cell.modifier.contains(*modifier)).map(|(_, code)| code),
        );
        self.frame.extend([color, "m"]);
    }
}

/// The cursor belongs to [`RawModeGuard`], and stays hidden.
impl Backend for AnsiBackend {
    type Error = io::Error;

    fn draw<'a, I: Iterator<Item = (u16, u16, &'a Cell)>>(&mut self, cells: I) -> io::Result<()> {
        let mut next = None;
        let mut style = None;
        for (x, y, cell) in cells {
            if next.replace((x + 1, y)) != Some((x, y)) {
                let _ = write!(self.frame, "\x1b[{};{}H", y + 1, x + 1);
            }
            if style.replace((cell.fg, cell.modifier)) != Some((cell.fg, cell.modifier)) {
                self.push_style(cell);
            }
            self.frame.push_str(cell.symbol());
        }
        Ok(())
    }

    fn hide_cursor(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn show_cursor(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn get_cursor_position(&mut self) -> io::Result<Position> {
        Ok(Position::ORIGIN)
    }

    fn set_cursor_position<P: Into<Position>>(&mut self, _: P) -> io::Result<()> {
        Ok(())
    }

    fn clear(&mut self) -> io::Result<()> {
        self.frame.push_str("\x1b[0m\x1b[2J");
        Ok(())
    }

    /// A full screen is only ever cleared as a whole.
    fn clear_region(&mut self, _: ClearType) -> io::Result<()> {
        self.clear()
    }

    fn size(&self) -> io::Result<Size> {
        let size = tcgetwinsize(io::stdout())?;
        let known = size.ws_col > 0 && size.ws_row > 0;
        Ok(if known { Size::new(size.ws_col.min(MAX_DIMENSION), size.ws_row.min(MAX_DIMENSION)) } else { DEFAULT_SIZE })
    }

    fn window_size(&mut self) -> io::Result<WindowSize> {
        Ok(WindowSize { columns_rows: self.size()?, pixels: Size::ZERO })
    }

    fn flush(&mut self) -> io::Result<()> {
        write_stdout(&std::mem::take(&mut self.frame))
    }
}
