//! The processes of the brokers: starts and stops them, prints their messages, and reports when they serve or end.
//!
//! Each broker has its own process group. Otherwise Ctrl-C in a terminal would stop all of them at once, and none could
//! move its leadership to another one. A broker stops when its standard input closes, which also happens when this
//! process ends.
//!
//! | thread | ends when |
//! | --- | --- |
//! | one for each broker, which waits for its process | the broker has ended, and its messages are printed |
//! | one for each broker, which prints its messages | its standard error is closed |

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::mpsc;
use zeroize::Zeroizing;

use crate::terminal::output::remark;

/// Longest line that is printed. Longer ones are split.
const LINE_BYTES_MAX: u64 = 16 * 1024;
/// How long to wait for the last messages of a broker that has ended. A process that it has started may keep its
/// standard error open for a little longer.
const LAST_MESSAGES_TIME_MAX: Duration = Duration::from_secs(2);
/// Capacity of the channel. Each broker sends two events, so it never fills up.
const EVENTS_MAX: usize = 256;

pub(super) enum Event {
    /// The broker serves. It may have set a new password of the user admin.
    Serves(u16, Option<Zeroizing<String>>),
    Ended(u16, io::Result<ExitStatus>),
}

pub(super) struct Processes {
    /// The standard input of each running broker; none if it was closed to stop the broker.
    running: BTreeMap<u16, Option<ChildStdin>>,
    events: mpsc::Receiver<Event>,
    sender: mpsc::Sender<Event>,
}

impl Processes {
    pub(super) fn new() -> Self {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        Self { running: BTreeMap::new(), events, sender }
    }

    pub(super) fn start(&mut self, id: u16, mut command: Command) -> io::Result<()> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        let mut child = command.spawn()?;
        let (stdin, events) = (child.stdin.take(), self.sender.clone());
        thread::Builder::new().name(format!("broker-{id}")).spawn(move || supervise(id, child, &events))?;
        self.running.insert(id, stdin);
        Ok(())
    }

    pub(super) fn are_gone(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) async fn next(&mut self) -> Event {
        let event = self.events.recv().await.expect("a sender is kept here");
        if let Event::Ended(id, _) = &event {
            self.running.remove(id);
        }
        event
    }

    /// Tells all brokers to stop, and does not wait for them.
    pub(super) fn release(&mut self) {
        self.running.values_mut().for_each(|stdin| drop(stdin.take()));
    }

    /// Stops the brokers one after another, so that each can move its leadership to the remaining ones.
    pub(super) async fn stop(mut self) {
        while let Some(mut first) = self.running.first_entry() {
            drop(first.get_mut().take());
            let id = *first.key();
            while self.running.contains_key(&id) {
                match self.next().await {
                    Event::Ended(id, Ok(status)) if !status.success() => {
                        remark(format_args!("broker {id} ended with {status}"));
                    }
                    Event::Ended(id, Err(error)) => remark(format_args!("broker {id}: {error}")),
                    Event::Ended(_, Ok(_)) | Event::Serves(..) => {}
                }
            }
        }
    }
}

fn supervise(id: u16, mut child: Child, events: &mpsc::Sender<Event>) {
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (printer, printed) = std::sync::mpsc::channel::<()>();
    let print = move || {
        // The number tells the brokers apart, because all write to one terminal.
        let print = |line: &str| remark(format_args!("broker {id}: {line}"));
        stderr.into_iter().for_each(|stderr| each_line(stderr, print));
        drop(printer);
    };
    if let Err(error) = thread::Builder::new().name(format!("stderr-{id}")).spawn(print) {
        remark(format_args!("can't print the output of broker {id}: {error}"));
    }
    let first_line = stdout.and_then(|stdout| BufReader::new(stdout).lines().next());
    if let Some(Ok(line)) = first_line
        && let Some(password) = read_ready(&Zeroizing::new(line))
    {
        // If the receiver is gone, nothing waits for the broker.
        let _ = events.blocking_send(Event::Serves(id, password));
    }
    let status = child.wait();
    let _ = printed.recv_timeout(LAST_MESSAGES_TIME_MAX);
    let _ = events.blocking_send(Event::Ended(id, status));
}

/// The parts of a broker's ready document that matter here.
#[derive(Deserialize)]
struct Ready {
    ready: bool,
    security: Option<NewLogin>,
}

#[derive(Deserialize)]
struct NewLogin {
    password: Option<String>,
}

/// Reads the first line of a broker. Returns `None` if the broker does not serve, and otherwise the password that it
/// has set.
fn read_ready(line: &str) -> Option<Option<Zeroizing<String>>> {
    let Ready { ready, security } = serde_json::from_str(line).ok()?;
    ready.then(|| security.and_then(|login| login.password).map(Zeroizing::new))
}

fn each_line(input: impl Read, mut print: impl FnMut(&str)) {
    let (mut input, mut line) = (BufReader::new(input), Vec::new());
    while let Ok(1..) = (&mut input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
        print(&String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(&line)));
        line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_serves_when_its_document_says_so() {
        assert!(read_ready("").is_none());
        assert!(read_ready(r#"{"ready":false}"#).is_none());
        assert!(read_ready(r#"{"ready":true,"kafka":"127.0.0.1:9092"}"#).unwrap().is_none());
        let password = read_ready(r#"{"ready":true,"security":{"user":"admin","password":"secret"}}"#);
        assert_eq!(password.unwrap().unwrap().as_str(), "secret");
    }

    #[test]
    fn messages_are_split_into_lines_of_bounded_length() {
        let long = "x".repeat(LINE_BYTES_MAX as usize);
        let mut lines = Vec::new();
        each_line(format!("one\n\n{long}yz\nlast").as_bytes(), |line| lines.push(line.to_owned()));
        assert_eq!(lines, ["one", "", &long, "yz", "last"]);
    }
}
