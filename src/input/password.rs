//! Where commands get passwords from: the terminal, without showing them, or a file. Never from an argument, which
//! every user of the machine can see.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use crossterm::terminal::{disable_raw_mode, enable_raw_mode};
use zeroize::Zeroizing;

use super::text::Utf8Reader;
use crate::terminal::failure::Failure;
use crate::terminal::output::prompt;

/// Longest password. The memory for it is never moved, so that it can be cleared.
const PASSWORD_BYTES_MAX: usize = 1024;

#[derive(Debug, Args)]
pub(crate) struct PasswordArgs {
    /// Read the password from the first line of this file, or of standard input (-) [default: ask on the terminal]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl PasswordArgs {
    /// Returns the present password of a user.
    pub(crate) fn read(&self, user: &str) -> Result<Zeroizing<String>, Failure> {
        match &self.password_file {
            Some(path) if path.as_os_str() == "-" => {
                first_line(io::stdin().lock()).map_err(Failure::reading("standard input"))
            }
            Some(path) => read_password_file(path),
            None => ask(&format!("password of {user}: ")),
        }
    }

    /// Returns a new password of a user. On the terminal it is typed twice.
    pub(crate) fn read_new(&self, user: &str) -> Result<Zeroizing<String>, Failure> {
        if self.password_file.is_some() {
            return self.read(user);
        }
        let password = ask(&format!("new password of {user}: "))?;
        match ask("the same again: ")? == password {
            true => Ok(password),
            false => Err(Failure::usage("the two passwords differ: nothing was changed")),
        }
    }
}

/// Returns the password in the first line of a file.
pub(crate) fn read_password_file(path: &Path) -> Result<Zeroizing<String>, Failure> {
    File::open(path).and_then(first_line).map_err(Failure::reading(path))
}

fn first_line(source: impl Read) -> io::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(String::with_capacity(PASSWORD_BYTES_MAX + 2));
    BufReader::new(Utf8Reader::new(source)).take(PASSWORD_BYTES_MAX as u64 + 2).read_line(&mut line)?;
    let length = line.trim_end_matches(['\r', '\n']).len();
    line.truncate(length);
    match length {
        0 => Err(io::Error::other("its first line is empty, and should be the password")),
        1..=PASSWORD_BYTES_MAX => Ok(line),
        _ => Err(io::Error::other(format!("a password has at most {PASSWORD_BYTES_MAX} bytes"))),
    }
}

/// Restores the terminal when it is dropped.
struct RawMode;

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = disable_raw_mode();
        // The Enter key was not shown either.
        let _ = prompt("\n");
    }
}

/// Asks on the terminal. What is typed is not shown.
fn ask(question: &str) -> Result<Zeroizing<String>, Failure> {
    if !io::stdin().is_terminal() {
        let why =
            "there is no terminal to ask for the password: pass --password-file, with - for standard input";
        return Err(Failure::usage(why));
    }
    prompt(question)?;
    enable_raw_mode().map_err(Failure::Output)?;
    let _restored = RawMode;
    let mut typed = Zeroizing::new(String::with_capacity(PASSWORD_BYTES_MAX));
    loop {
        let Event::Key(key) = event::read().map_err(Failure::Output)? else { continue };
        match press(&mut typed, &key) {
            Typing::Continues => {}
            Typing::Done if typed.is_empty() => {
                return Err(Failure::usage("the password is empty: nothing was changed"));
            }
            Typing::Done => return Ok(typed),
            Typing::Interrupted => {
                return Err(Failure::Incomplete("interrupted: nothing was changed".to_owned()));
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Typing {
    Continues,
    Done,
    Interrupted,
}

/// Applies a key to the typed text, as a terminal does that reads a line.
fn press(typed: &mut String, key: &KeyEvent) -> Typing {
    let has_control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        _ if key.kind == KeyEventKind::Release => {}
        KeyCode::Enter => return Typing::Done,
        KeyCode::Char('c' | 'd') if has_control => return Typing::Interrupted,
        // A line break in pasted text.
        KeyCode::Char('j') if has_control => return Typing::Done,
        KeyCode::Char('u') if has_control => typed.clear(),
        KeyCode::Backspace => _ = typed.pop(),
        KeyCode::Char(character)
            if !has_control && typed.len() + character.len_utf8() <= PASSWORD_BYTES_MAX =>
        {
            typed.push(character);
        }
        _ => {}
    }
    Typing::Continues
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_is_the_password() {
        let read = |text: &str| first_line(text.as_bytes()).ok().map(|line| line.to_string());
        assert_eq!(read("a b\r\nnext").as_deref(), Some("a b"));
        assert_eq!(read(" größe ").as_deref(), Some(" größe "));
        let longest = "x".repeat(PASSWORD_BYTES_MAX);
        assert_eq!(read(&format!("{longest}\r\n")).as_ref(), Some(&longest));
        for wrong in ["", "\nsecond", &format!("{longest}x")] {
            assert_eq!(read(wrong), None);
        }
    }

    #[test]
    fn typed_text_can_be_corrected() {
        let mut typed = String::new();
        let mut press = |code, modifiers| press(&mut typed, &KeyEvent::new(code, modifiers));
        for character in ['x', 'ß', 'b'] {
            assert_eq!(press(KeyCode::Char(character), KeyModifiers::NONE), Typing::Continues);
        }
        press(KeyCode::Char('u'), KeyModifiers::CONTROL);
        press(KeyCode::Char('A'), KeyModifiers::SHIFT);
        press(KeyCode::Char('b'), KeyModifiers::NONE);
        press(KeyCode::Backspace, KeyModifiers::NONE);
        press(KeyCode::Char('x'), KeyModifiers::CONTROL);
        assert_eq!(press(KeyCode::Char('c'), KeyModifiers::CONTROL), Typing::Interrupted);
        assert_eq!(press(KeyCode::Enter, KeyModifiers::NONE), Typing::Done);
        assert_eq!(typed, "A");
    }
}
