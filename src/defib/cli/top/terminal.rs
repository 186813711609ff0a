//! Terminal setup, restoration and output.
//!
//! Uses only widely supported control sequences and the 8 basic colors, so that the terminal's theme applies.

use std::io::{self, Write};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::ResetColor;
use crossterm::terminal::{self, Clear, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{execute, queue};
use ratatui_core::backend::{Backend, ClearType, WindowSize};
use ratatui_core::buffer::Cell;
use ratatui_core::layout::{Position, Size};
use ratatui_core::style::{Color, Modifier};

/// Used if the terminal does not report a size, as on a serial line.
const DEFAULT_SIZE: Size = Size::new(80, 24);
/// Larger than any real screen; more would only cost memory.
const MAX_DIMENSION: u16 = 500;

/// Keeps the terminal in raw mode. Restores it on drop, and before a panic message is printed.
pub(super) struct RawModeGuard;

impl RawModeGuard {
    pub(super) fn enable() -> io::Result<RawModeGuard> {
        let guard = RawModeGuard;
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore_terminal();
            previous_hook(panic);
        }));
        set_up_terminal()?;
        Ok(guard)
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        restore_terminal();
    }
}

/// Ctrl-Z: returns to the shell until `fg`.
pub(super) fn suspend_to_shell() -> io::Result<()> {
    restore_terminal();
    rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TSTP)?;
    set_up_terminal()
}

fn set_up_terminal() -> io::Result<()> {
    terminal::enable_raw_mode()?;
    execute!(io::stdout(), EnterAlternateScreen, Hide, DisableLineWrap, Clear(terminal::ClearType::All))
}

/// Ignores errors: they mean that the terminal is gone.
fn restore_terminal() {
    let _ = execute!(io::stdout(), ResetColor, EnableLineWrap, Show, LeaveAlternateScreen);
    let _ = terminal::disable_raw_mode();
}

/// Writes cells to stdout, a whole frame at a time.
pub(super) struct AnsiBackend {
    use_color: bool,
    frame: Vec<u8>,
}

impl AnsiBackend {
    pub(super) fn new(use_color: bool) -> AnsiBackend {
        AnsiBackend { use_color, frame: Vec::new() }
    }

    /// crossterm writes even the basic colors as 256-color sequences, which not every terminal supports.
    fn push_style(&mut self, cell: &Cell) -> io::Result<()> {
        let foreground = if self.use_color { cell.fg } else { Color::Reset };
        let color = match foreground {
            Color::Red => ";31",
            Color::Green => ";32",
            Color::Yellow => ";33",
            Color::Magenta => ";35",
            Color::Cyan => ";36",
            _ => "",
        };
        let modifiers = [(Modifier::BOLD, ";1"), (Modifier::DIM, ";2"), (Modifier::REVERSED, ";7")];
        let modifiers: String = modifiers
            .into_iter()
            .filter_map(|(modifier, code)| cell.modifier.contains(modifier).then_some(code))
            .collect();
        write!(self.frame, "\x1b[0{modifiers}{color}m")
    }
}

/// The cursor belongs to [`RawModeGuard`], and stays hidden.
impl Backend for AnsiBackend {
    type Error = io::Error;

    fn draw<'a, I: Iterator<Item = (u16, u16, &'a Cell)>>(&mut self, cells: I) -> io::Result<()> {
        let mut cursor_position = None;
        let mut current_style = None;
        for (x, y, cell) in cells {
            if cursor_position.replace((x + 1, y)) != Some((x, y)) {
                queue!(self.frame, MoveTo(x, y))?;
            }
            if current_style.replace((cell.fg, cell.modifier)) != Some((cell.fg, cell.modifier)) {
                self.push_style(cell)?;
            }
            self.frame.extend(cell.symbol().bytes());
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
        queue!(self.frame, ResetColor, Clear(terminal::ClearType::All))
    }

    /// A full screen is only ever cleared as a whole.
    fn clear_region(&mut self, _: ClearType) -> io::Result<()> {
        self.clear()
    }

    fn size(&self) -> io::Result<Size> {
        let size = terminal::window_size()?;
        let known = size.columns > 0 && size.rows > 0;
        Ok(if known { Size::new(size.columns.min(MAX_DIMENSION), size.rows.min(MAX_DIMENSION)) } else { DEFAULT_SIZE })
    }

    fn window_size(&mut self) -> io::Result<WindowSize> {
        Ok(WindowSize { columns_rows: self.size()?, pixels: Size::ZERO })
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(&std::mem::take(&mut self.frame))?;
        stdout.flush()
    }
}
