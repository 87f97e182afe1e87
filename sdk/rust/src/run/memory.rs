//! The host of tests, with topics in memory, for each thread. Polls return the messages that the test has added. After
//! them, the plugin is stopped.

pub(crate) mod connector;
pub(crate) mod directories;
mod files;
pub(crate) mod queue;
pub(crate) mod state;
pub(crate) mod tcp;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

pub use files::Files;
pub(crate) use files::{File, file_size, open_file, read_open_file};

use super::connector::Figure;
use super::directory::DirectoryResult;
use super::http::{Request, Response};
use super::{Message, Outgoing, Partition, SeekTo};
use crate::expected::{FOUND, MISSING};
use crate::registry::memory::Registry;
use crate::{Error, Result};

thread_local! {
    static HOST: RefCell<Host> = RefCell::default();
}

/// A change of a test's files while the plugin waits.
pub(crate) type FileChange = Box<dyn FnOnce(&mut Files)>;

/// Gets the path of each call that changes a directory, and may make the call fail.
pub(crate) type BeforeWrite = Box<dyn FnMut(&str) -> DirectoryResult>;

/// Answers the requests of a plugin in a test.
pub(crate) type Server = Box<dyn FnMut(&Request) -> Result<Response>>;

/// The state of the host.
#[derive(Default)]
pub(crate) struct Host {
    pub(crate) input: VecDeque<Message>,
    pub(crate) sent: Vec<Outgoing>,
    /// The messages that were sent before a commit, a flush, a saved position or a wait.
    pub(crate) written: Vec<Outgoing>,
    pub(crate) polled: BTreeMap<Partition, i64>,
    /// The rejected records, with the reasons.
    pub(crate) rejected: BTreeMap<(Partition, i64), String>,
    pub(crate) committed: BTreeMap<Partition, i64>,
    pub(crate) position: Option<Vec<u8>>,
    pub(crate) secrets: BTreeMap<String, Vec<u8>>,
    pub(crate) files: Files,
    /// The changes of the files, one for each wait.
    pub(crate) file_changes: VecDeque<FileChange>,
    /// The granted directories by name, each with true if the plugin may write to it.
    pub(crate) directories: BTreeMap<String, (PathBuf, bool)>,
    pub(crate) before_write: Option<BeforeWrite>,
    pub(crate) counters: BTreeMap<String, u64>,
    /// Each thing that the plugin [expects](crate::Expected), with true if a record has had it.
    pub(crate) expected: BTreeMap<String, bool>,
    pub(crate) gauges: BTreeMap<String, f64>,
    /// All values, in their order.
    pub(crate) histograms: BTreeMap<String, Vec<f64>>,
    pub(crate) state: state::Partitions,
    pub(crate) server: Option<Server>,
    pub(crate) registry: Registry,
    pub(crate) output_topic: Option<String>,
    /// The number of waits after which the plugin is stopped.
    pub(crate) sleeps_left: u32,
    pub(crate) waits: Vec<Duration>,
    /// The number of TCP reads without data after which the plugin is stopped; none if there is no limit.
    pub(crate) idle_reads_left: Option<u32>,
    pub(crate) is_sink: bool,
    /// The number of times that the sink's offsets were reset, from which its progress keys are made.
    pub(crate) resets: u16,
    pub(crate) status: Option<(String, Vec<Figure>)>,
}

/// Notes a report of an [`Expected`](crate::Expected). Returns false if the line is an ordinary log line.
pub(crate) fn note_expected(line: &str) -> bool {
    let missing = line.strip_prefix(MISSING).map(|name| (name, false));
    let Some((name, is_found)) = missing.or(line.strip_prefix(FOUND).map(|name| (name, true))) else {
        return false;
    };
    HOST.with_borrow_mut(|host| *host.expected.entry(name.to_owned()).or_default() |= is_found);
    true
}

/// Runs `work` with this host. Returns its result, and the state of the host after it.
pub(crate) fn with<T>(host: Host, work: impl FnOnce() -> T) -> (T, Host) {
    HOST.set(host);
    let done = work();
    (done, HOST.take())
}

pub(crate) fn host<T>(call: impl FnOnce(&mut Host) -> Result<T>) -> Result<T> {
    HOST.with_borrow_mut(call)
}

/// Makes a change that can't fail.
fn change(change: impl FnOnce(&mut Host)) -> Result<()> {
    HOST.with_borrow_mut(change);
    Ok(())
}

impl Host {
    fn write(&mut self) {
        self.written.append(&mut self.sent);
    }
}

/// Removes the messages of all other topics from the input.
pub(crate) fn subscribe(topics: &[&str]) -> Result<()> {
    change(|host| host.input.retain(|message| topics.contains(&message.topic.as_str())))
}

pub(crate) fn poll(max_records: u32, _timeout: Duration) -> Result<Vec<Message>> {
    host(|host| {
        if host.input.is_empty() {
            return Err(Error::Stopping);
        }
        let count = host.input.len().min(max_records as usize);
        let polled: Vec<Message> = host.input.drain(..count).collect();
        for Message { topic, partition, offset, .. } in &polled {
            let partition = Partition { topic: topic.clone(), partition: *partition };
            host.polled.insert(partition, offset + 1);
        }
        Ok(polled)
    })
}

pub(crate) fn commit() -> Result<bool> {
    host(|host| {
        host.write();
        host.committed.extend(host.polled.clone());
        Ok(true)
    })
}

pub(crate) fn commit_offsets(offsets: &[(Partition, i64)]) -> Result<bool> {
    host(|host| {
        host.write();
        host.committed.extend(offsets.iter().cloned());
        Ok(true)
    })
}

pub(crate) fn committed(partition: &Partition) -> Result<Option<i64>> {
    host(|host| Ok(host.committed.get(partition).copied()))
}

pub(crate) fn reject(partition: &Partition, offset: i64, reason: &str) -> Result<()> {
    host(|host| {
        let committed = host.committed.get(partition).copied().unwrap_or(i64::MIN);
        if !host.polled.get(partition).is_some_and(|next| (committed..*next).contains(&offset)) {
            return Err(Error::stop(format!("record {offset} was not polled, or is committed")));
        }
        host.rejected.insert((partition.clone(), offset), reason.to_owned());
        Ok(())
    })
}

pub(crate) fn send(message: Outgoing) -> Result<()> {
    change(|host| host.sent.push(message))
}

pub(crate) fn flush() -> Result<()> {
    change(Host::write)
}

/// Does nothing in memory. A test that needs to seek runs the plugin on a node.
pub(crate) fn seek(_: &Partition, _: SeekTo) -> Result<bool> {
    Ok(false)
}

pub(crate) fn pause(_: &Partition) -> Result<bool> {
    Ok(false)
}

pub(crate) fn resume(_: &Partition) -> Result<bool> {
    Ok(false)
}

pub(crate) fn assignment() -> Vec<Partition> {
    HOST.with_borrow(|host| host.polled.keys().cloned().collect())
}

pub(crate) fn sleep(time: Duration) -> Result<()> {
    host(|host| {
        host.waits.push(time);
        host.write();
        host.sleeps_left = host.sleeps_left.checked_sub(1).ok_or(Error::Stopping)?;
        if let Some(change) = host.file_changes.pop_front() {
            change(&mut host.files);
        }
        Ok(())
    })
}

pub(crate) fn load_position() -> Result<Option<Vec<u8>>> {
    host(|host| Ok(host.position.clone()))
}

pub(crate) fn save_position(position: &[u8]) -> Result<()> {
    host(|host| {
        host.write();
        host.position = Some(position.to_vec());
        Ok(())
    })
}

pub(crate) fn secret(name: &str) -> Result<Vec<u8>> {
    let missing = || Error::stop(format!("the test grants no secret {name:?}"));
    host(|host| host.secrets.get(name).cloned().ok_or_else(missing))
}

pub(crate) fn secret_reference(name: &str) -> Result<String> {
    secret(name).map(|_| format!("[secret {name}]"))
}

/// The server is taken out of the host during a request, because it may call the host itself.
pub(crate) fn http(request: &Request) -> Result<Response> {
    let server = HOST.with_borrow_mut(|host| host.server.take());
    let Some(mut server) = server else {
        return Err(Error::stop(format!("the test answers no request to {:?}", request.url())));
    };
    let answer = server(request);
    HOST.with_borrow_mut(|host| host.server = Some(server));
    answer
}

pub(crate) fn counter(name: &str, by: u64) -> Result<()> {
    change(|host| *host.counters.entry(name.to_owned()).or_default() += by)
}

pub(crate) fn gauge(name: &str, value: f64) -> Result<()> {
    change(|host| _ = host.gauges.insert(name.to_owned(), value))
}

pub(crate) fn histogram(name: &str, value: f64) -> Result<()> {
    change(|host| host.histograms.entry(name.to_owned()).or_default().push(value))
}
