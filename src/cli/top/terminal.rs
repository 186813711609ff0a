//! The terminal itself: taken over for the screen, and given back as it was.
//!
//! Only sequences that every terminal of today knows are used, and its own 8 colours, so its theme applies.

use std::fmt::Write as _;
use std::io::{self, Write};

use ratatui_core::backend::{Backend, ClearType, WindowSize};
use ratatui_core::buffer::Cell;
use ratatui_core::layout::{Position, Size};
use ratatui_core::style::{Color, Modifier};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// The alternate screen, no cursor, no wrapping at the right edge.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J";
/// The opposite.
const LEAVE: &str = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";
/// The size of a terminal that does not know its own, as on a serial line.
const USUAL: Size = Size::new(80, 24);
/// More cells than any screen has cost only memory.
const CELLS_MAX: u16 = 500;

/// The terminal while the screen has it. It is given back on drop, and before the message of a panic.
pub(super) struct Taken {
    before: Termios,
}

impl Taken {
    pub(super) fn take() -> io::Result<Taken> {
        let taken = Taken { before: tcgetattr(io::stdin())? };
        let (before, usual) = (taken.before.clone(), std::panic::take_hook());
        std::panic::set_hook(Box::new(move |panic| {
            give_back(&before);
            usual(panic);
        }));
        taken.enter()?;
        Ok(taken)
    }

    fn enter(&self) -> io::Result<()> {
        let mut raw = self.before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        send(ENTER)
    }

    /// Ctrl-Z: returns to the shell until `fg`.
    pub(super) fn suspend(&self) -> io::Result<()> {
        give_back(&self.before);
        rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TSTP)?;
        self.enter()
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        give_back(&self.before);
    }
}

/// A terminal that fails here is gone.
fn give_back(before: &Termios) {
    let _ = send(LEAVE);
    let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
}

fn send(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush())
}

/// Writes cells to stdout, a whole frame at a time.
pub(super) struct Ansi {
    colours: bool,
    frame: String,
}

impl Ansi {
    pub(super) fn new(colours: bool) -> Ansi {
        Ansi { colours, frame: String::new() }
    }

    fn style(&mut self, cell: &Cell) {
        let colour = match cell.fg {
            _ if !self.colours => "",
            Color::Red => ";31",
            Color::Green => ";32",
            Color::Yellow => ";33",
            Color::Magenta => ";35",
            Color::Cyan => ";36",
            _ => "",
        };
        let ways = [(Modifier::BOLD, ";1"), (Modifier::DIM, ";2"), (Modifier::REVERSED, ";7")];
        self.frame.push_str("\x1b[0");
        self.frame.extend(ways.into_iter().filter(|(way, _)| cell.modifier.contains(*way)).map(|(_, code)| code));
        self.frame.extend([colour, "m"]);
    }
}

/// The cursor belongs to [`Taken`], and stays hidden.
impl Backend for Ansi {
    type Error = io::Error;

    fn draw<'a, I: Iterator<Item = (u16, u16, &'a Cell)>>(&mut self, cells: I) -> io::Result<()> {
        let (mut next, mut style) = (None, None);
        for (x, y, cell) in cells {
            if next.replace((x + 1, y)) != Some((x, y)) {
                let _ = write!(self.frame, "\x1b[{};{}H", y + 1, x + 1);
            }
            if style.replace((cell.fg, cell.modifier)) != Some((cell.fg, cell.modifier)) {
                self.style(cell);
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
        Ok(if known { Size::new(size.ws_col.min(CELLS_MAX), size.ws_row.min(CELLS_MAX)) } else { USUAL })
    }

    fn window_size(&mut self) -> io::Result<WindowSize> {
        Ok(WindowSize { columns_rows: self.size()?, pixels: Size::ZERO })
    }

    fn flush(&mut self) -> io::Result<()> {
        send(&std::mem::take(&mut self.frame))
    }
}
