//! The terminal while `millstream top` uses it: the alternate screen, without a cursor, in raw mode. The previous
//! contents are restored, however the command ends.

use std::io;
use std::time::Duration;

use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use crossterm::style::{Attribute, Color, Print, SetAttribute, SetForegroundColor};
use crossterm::terminal::{
    Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
    disable_raw_mode, enable_raw_mode, size,
};
use crossterm::{cursor, queue};

use super::frame::{Frame, Style};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

const HELP: &str = "q ends";

/// Returns the number of columns of the terminal. `docker run -t` and `script` may create terminals without a size,
/// whose width counts as unlimited.
pub(super) fn columns() -> usize {
    match size() {
        Ok((columns, _)) if columns > 0 => columns.into(),
        _ => usize::MAX,
    }
}

pub(super) struct Screen<'a> {
    output: &'a mut Output,
}

impl<'a> Screen<'a> {
    pub(super) fn open(output: &'a mut Output) -> Result<Self, Failure> {
        enable_raw_mode().map_err(Failure::Output)?;
        // From here on, dropping `screen` restores the terminal.
        let screen = Self { output };
        let mut bytes = Vec::new();
        queue!(bytes, EnterAlternateScreen, cursor::Hide, DisableLineWrap).map_err(Failure::Output)?;
        screen.output.bytes(&bytes)?;
        Ok(screen)
    }

    pub(super) fn show(&mut self, frame: &Frame) -> Result<(), Failure> {
        let (columns, rows) = size().map_err(Failure::Output)?;
        let lines = frame.lines(columns.into());
        let bytes = render(&lines, columns.into(), rows.into()).map_err(Failure::Output)?;
        self.output.bytes(&bytes)?;
        self.output.flush()
    }

    /// Waits for a key. Returns true for `q`, Esc and Ctrl-C, which is no signal in raw mode. If the terminal is
    /// resized, draws the frame again.
    pub(super) fn quit_requested(&mut self, wait: Duration, frame: &Frame) -> Result<bool, Failure> {
        if !event::poll(wait).map_err(Failure::Output)? {
            return Ok(false);
        }
        match event::read().map_err(Failure::Output)? {
            Event::Key(key) => Ok(is_quit_key(&key)),
            Event::Resize(..) => self.show(frame).map(|()| false),
            _ => Ok(false),
        }
    }
}

impl Drop for Screen<'_> {
    fn drop(&mut self) {
        let mut bytes = Vec::new();
        // If this fails, the terminal is gone.
        let _ = queue!(bytes, EnableLineWrap, cursor::Show, LeaveAlternateScreen);
        let _ = self.output.bytes(&bytes);
        let _ = self.output.flush();
        let _ = disable_raw_mode();
    }
}

fn is_quit_key(key: &KeyEvent) -> bool {
    let control = key.modifiers.contains(KeyModifiers::CONTROL);
    key.kind != KeyEventKind::Release
        && match key.code {
            KeyCode::Char('q' | 'Q') | KeyCode::Esc => true,
            KeyCode::Char('c') => control,
            _ => false,
        }
}

/// Draws the lines of a frame on a screen of the given size. The last line says how many lines do not fit.
fn render(lines: &[(String, Style)], columns: usize, rows: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let room = rows.saturating_sub(1);
    let fits = lines.len() <= room;
    for (row, (line, style)) in (0_u16..).zip(lines.iter().take(room)) {
        let line: String = line.chars().take(columns).collect();
        queue!(bytes, cursor::MoveTo(0, row))?;
        match style {
            Style::Plain => {}
            Style::Head => queue!(bytes, SetAttribute(Attribute::Bold))?,
            Style::Waiting => queue!(bytes, SetForegroundColor(Color::Yellow))?,
            Style::Bad => queue!(bytes, SetForegroundColor(Color::Red))?,
        }
        queue!(bytes, Print(line), SetAttribute(Attribute::Reset), Clear(ClearType::UntilNewLine))?;
    }
    queue!(bytes, Clear(ClearType::FromCursorDown))?;
    let help = match fits {
        true => HELP.to_owned(),
        false => format!("{HELP}; {} more lines need a taller terminal", lines.len() - room),
    };
    let help: String = help.chars().take(columns).collect();
    let last = u16::try_from(room).unwrap_or(u16::MAX);
    queue!(bytes, cursor::MoveTo(0, last), Print(help), Clear(ClearType::UntilNewLine))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn q_escape_and_control_c_quit() {
        let key = |code, modifiers| is_quit_key(&KeyEvent::new(code, modifiers));
        assert!(key(KeyCode::Char('q'), KeyModifiers::NONE));
        assert!(key(KeyCode::Esc, KeyModifiers::NONE));
        assert!(key(KeyCode::Char('c'), KeyModifiers::CONTROL));
        assert!(!key(KeyCode::Char('c'), KeyModifiers::NONE));
        assert!(!key(KeyCode::Char('x'), KeyModifiers::NONE));
    }

    #[test]
    fn a_frame_is_cut_to_the_screen() {
        let lines: Vec<_> = (0..5).map(|at| (format!("line {at} is long"), Style::Plain)).collect();
        let text = |columns, rows| String::from_utf8(render(&lines, columns, rows).unwrap()).unwrap();
        let whole = text(80, 6);
        assert!(whole.contains("line 4 is long") && whole.ends_with("q ends\x1b[K"), "{whole:?}");
        let cut = text(6, 4);
        assert!(cut.contains("line 2\x1b") && !cut.contains("line 3"), "{cut:?}");
        assert!(text(80, 4).contains("q ends; 2 more lines"), "{cut:?}");
        // A terminal can be as small as this.
        assert!(!text(0, 0).contains("line"));
    }
}
