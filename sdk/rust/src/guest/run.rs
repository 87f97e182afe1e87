//! Sources and sinks in a component. The functions are independent, so that a component imports only what it uses.

use std::time::Duration;

pub use super::bindings::runner as bindings;
pub(crate) use super::http::http;
pub(crate) use super::{connector, directories, queue, tcp};
pub use bindings::export_run_world;
pub use bindings::exports::millstream::plugin::run::{Guest, RunError};
pub(crate) use bindings::millstream::plugin::files::File;
use bindings::millstream::plugin::{consumer, files, positions, producer, secrets, timers};

use super::batch_bindings::millstream::plugin::metrics;
use crate::run::{Message, Outgoing, Partition, SeekTo};
use crate::{Error, Result};

/// The code that `#[source]` and `#[sink]` expand to.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_run {
    (
        $config:ty, $run:expr
        $(, $check:expr, $stop_warning:expr)?
        $(; $captured:expr, $columns:expr, $refusal:expr)?
        $(=> $leftovers:expr, $clean_up:expr)?
    ) => {
        const _: () = {
            struct Plugin;

            std::thread_local! {
                static CONFIG: std::cell::RefCell<Option<$config>> = const { std::cell::RefCell::new(None) };
            }

            impl $crate::guest::run::Guest for Plugin {
                fn init(config: String) -> Result<(), String> {
                    CONFIG.set(Some($crate::run::__config(&config)?));
                    Ok(())
                }

                fn run() -> Result<(), $crate::guest::run::RunError> {
                    $crate::guest::run::ended(CONFIG.with_borrow(|config| match config {
                        Some(config) => $run(config),
                        None => Err($crate::Error::stop("run was called before init")),
                    }))
                }
            }

    $crate::guest::run::export_run_world!(Plugin with_types_in $crate::guest::run::bindings);

            $(
                impl $crate::guest::connector::Guest for Plugin {
                    fn check() -> Option<Vec<$crate::guest::connector::Finding>> {
                        let found = CONFIG.with_borrow(|config| config.as_ref().and_then($check));
                        found.map($crate::guest::connector::findings)
                    }

                    fn stop_warning() -> Option<String> {
                        CONFIG.with_borrow(|config| config.as_ref().and_then($stop_warning))
                    }
                }

                $crate::guest::connector::export_connector_world!(
                    Plugin with_types_in $crate::guest::connector::bindings
                );
            )?

            $(
                impl $crate::guest::copies::Guest for Plugin {
                    fn captured() -> Vec<$crate::guest::copies::Table> {
                        let tables = CONFIG.with_borrow(|config| config.as_ref().map($captured));
                        $crate::guest::copies::tables(tables.unwrap_or_default())
                    }

                    fn columns(
                        table: $crate::guest::copies::Table,
                    ) -> Result<Vec<$crate::guest::copies::Column>, String> {
                        let answer = CONFIG.with_borrow(|config| match config {
                            Some(config) => $columns(&$crate::guest::copies::table(table), config),
                            None => Err($crate::Error::stop("columns was called before init")),
                        });
                        answer.map($crate::guest::copies::columns).map_err($crate::run::connector::__failure)
                    }

                    fn refusal(feeds: Vec<$crate::guest::copies::Feed>) -> Result<Option<String>, String> {
                        let answer = CONFIG.with_borrow(|config| match config {
                            Some(config) => $refusal(&$crate::guest::copies::feeds(feeds), config),
                            None => Err($crate::Error::stop("refusal was called before init")),
                        });
                        answer.map_err($crate::run::connector::__failure)
                    }
                }

                $crate::guest::copies::export_copier_world!(Plugin with_types_in $crate::guest::copies::bindings);
            )?

            $(
                impl $crate::guest::cleanup::Guest for Plugin {
                    fn leftovers() -> Vec<String> {
                        CONFIG.with_borrow(|config| config.as_ref().map($leftovers)).unwrap_or_default()
                    }

                    fn clean_up() -> Result<Vec<String>, String> {
                        let answer = CONFIG.with_borrow(|config| match config {
                            Some(config) => $clean_up(config),
                            None => Err($crate::Error::stop("clean-up was called before init")),
                        });
                        answer.map_err($crate::run::connector::__failure)
                    }
                }

                $crate::guest::cleanup::export_cleaner_world!(Plugin with_types_in $crate::guest::cleanup::bindings);
            )?
        };
    };
}

/// Converts the result of a plugin's function for the host.
#[doc(hidden)]
pub fn ended(result: Result<()>) -> Result<(), RunError> {
    match result {
        Ok(()) | Err(Error::Stopping) => Ok(()),
        Err(Error::Retry(reason)) => Err(RunError::Retry(reason)),
        Err(error) => Err(RunError::Stop(error.reason().to_owned())),
    }
}

fn of_consumer(error: consumer::Error) -> Error {
    match error {
        consumer::Error::Stopping => Error::Stopping,
        consumer::Error::Unavailable(text) | consumer::Error::NotOwned(text) => Error::Retry(text),
        consumer::Error::NotGranted(text) | consumer::Error::Invalid(text) => Error::Stop(text),
    }
}

/// Returns false if another member owns the partition.
fn if_owned(result: Result<(), consumer::Error>) -> Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(consumer::Error::NotOwned(_)) => Ok(false),
        Err(error) => Err(of_consumer(error)),
    }
}

fn of_producer(error: producer::Error) -> Error {
    match error {
        producer::Error::Stopping => Error::Stopping,
        producer::Error::Unavailable(text) => Error::Retry(text),
        producer::Error::NotGranted(text) | producer::Error::Invalid(text) => Error::Stop(text),
    }
}

fn of_positions(error: positions::Error) -> Error {
    match error {
        positions::Error::Stopping => Error::Stopping,
        positions::Error::Unavailable(text) => Error::Retry(text),
        positions::Error::Invalid(text) => Error::Stop(text),
    }
}

fn partition(of: &Partition) -> consumer::TopicPartition {
    consumer::TopicPartition { topic: of.topic.clone(), partition: of.partition }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn subscribe(topics: &[&str]) -> Result<()> {
    let topics: Vec<String> = topics.iter().map(|&topic| topic.to_owned()).collect();
    consumer::subscribe(&topics).map_err(of_consumer)
}

pub(crate) fn poll(max_records: u32, timeout: Duration) -> Result<Vec<Message>> {
    let timeout = u32::try_from(millis(timeout)).unwrap_or(u32::MAX);
    let polled = consumer::poll(max_records, timeout).map_err(of_consumer)?;
    let message = |found: consumer::Message| Message {
        topic: found.topic,
        partition: found.partition,
        offset: found.offset,
        timestamp: found.timestamp,
        key: found.key,
        value: found.value,
        headers: found.headers.into_iter().map(|header| (header.key, header.value)).collect(),
    };
    Ok(polled.into_iter().map(message).collect())
}

pub(crate) fn commit() -> Result<bool> {
    if_owned(consumer::commit())
}

pub(crate) fn commit_offsets(offsets: &[(Partition, i64)]) -> Result<bool> {
    let of = |(Partition { topic, partition }, offset): &(Partition, i64)| consumer::PartitionOffset {
        topic: topic.clone(),
        partition: *partition,
        offset: *offset,
    };
    let offsets: Vec<_> = offsets.iter().map(of).collect();
    if_owned(consumer::commit_offsets(&offsets))
}

pub(crate) fn committed(of: &Partition) -> Result<Option<i64>> {
    Ok(consumer::committed(&[partition(of)]).map_err(of_consumer)?.pop().flatten())
}

pub(crate) fn reject(of: &Partition, offset: i64, reason: &str) -> Result<()> {
    // If another member owns the partition, it also has the record.
    if_owned(consumer::reject(&partition(of), offset, reason)).map(drop)
}

pub(crate) fn send(message: Outgoing) -> Result<()> {
    let mut packed = Vec::new();
    message.pack(&mut packed);
    producer::send_packed(&packed).map_err(of_producer)
}

pub(crate) fn flush() -> Result<()> {
    producer::flush().map_err(of_producer)
}

pub(crate) fn seek(of: &Partition, to: SeekTo) -> Result<bool> {
    let to = match to {
        SeekTo::Offset(offset) => consumer::SeekTo::Offset(offset),
        SeekTo::Timestamp(timestamp) => consumer::SeekTo::Timestamp(timestamp),
        SeekTo::Beginning => consumer::SeekTo::Beginning,
        SeekTo::End => consumer::SeekTo::End,
        SeekTo::Committed => consumer::SeekTo::Committed,
    };
    if_owned(consumer::seek(&partition(of), to))
}

pub(crate) fn pause(of: &Partition) -> Result<bool> {
    if_owned(consumer::pause(&[partition(of)]))
}

pub(crate) fn resume(of: &Partition) -> Result<bool> {
    if_owned(consumer::resume(&[partition(of)]))
}

pub(crate) fn assignment() -> Vec<Partition> {
    let owned = consumer::assignment().into_iter();
    owned.map(|of| Partition { topic: of.topic, partition: of.partition }).collect()
}

pub(crate) fn sleep(time: Duration) -> Result<()> {
    timers::sleep(millis(time)).map_err(|error| match error {
        timers::Error::Stopping => Error::Stopping,
        timers::Error::Unavailable(text) => Error::Retry(text),
    })
}

pub(crate) fn load_position() -> Result<Option<Vec<u8>>> {
    positions::load().map_err(of_positions)
}

pub(crate) fn save_position(position: &[u8]) -> Result<()> {
    positions::save(position).map_err(of_positions)
}

fn of_secrets(error: secrets::Error) -> Error {
    match error {
        secrets::Error::NotGranted(text) => Error::Stop(text),
        secrets::Error::Unavailable(text) => Error::Retry(text),
    }
}

pub(crate) fn secret(name: &str) -> Result<Vec<u8>> {
    secrets::get(name).map_err(of_secrets)?.reveal().map_err(of_secrets)
}

pub(crate) fn secret_reference(name: &str) -> Result<String> {
    secrets::get(name).map_err(of_secrets)?.reference().map_err(of_secrets)
}

fn of_files(error: files::Error) -> Error {
    match error {
        files::Error::NotGranted(text) | files::Error::Invalid(text) => Error::Stop(text),
        files::Error::Unavailable(text) => Error::Retry(text),
    }
}

pub(crate) fn open_file(name: &str) -> Result<File> {
    files::open(name).map_err(of_files)
}

pub(crate) fn file_size(file: &File) -> Result<u64> {
    file.size().map_err(of_files)
}

pub(crate) fn read_open_file(file: &File, offset: u64, max: u32) -> Result<Vec<u8>> {
    file.read(offset, max).map_err(of_files)
}

fn of_metrics(error: metrics::Error) -> Error {
    let metrics::Error::Invalid(text) = error;
    Error::Stop(text)
}

pub(crate) fn counter(name: &str, by: u64) -> Result<()> {
    metrics::counter(name, by).map_err(of_metrics)
}

pub(crate) fn gauge(name: &str, value: f64) -> Result<()> {
    metrics::gauge(name, value).map_err(of_metrics)
}

pub(crate) fn histogram(name: &str, value: f64) -> Result<()> {
    metrics::histogram(name, value).map_err(of_metrics)
}
