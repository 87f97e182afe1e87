//! Runs a transform under plain `cargo test`, through the same encoding as in the broker.
//!
//! ```
//! use millstream_sdk::prelude::*;
//! use millstream_sdk::testing::{Harness, Input};
//!
//! #[transform]
//! fn shout(record: Record, out: &mut Output) -> Result<()> {
//!     out.record(&record).value(record.text()?.to_uppercase()).emit()
//! }
//!
//! let mut harness = Harness::<shout>::new("null").unwrap();
//! let outcome = harness.run([Input::value("hello").key("greeting")]).unwrap();
//! assert_eq!(outcome.outputs[0].text(), "HELLO");
//! assert_eq!(outcome.outputs[0].key.as_deref(), Some(&b"greeting"[..]));
//! ```

mod decode;
mod input;
mod outcome;
mod runs;

pub use input::Input;
pub use outcome::{Emitted, Outcome, Rejection};
pub use runs::{RunDone, RunTest};

pub use crate::registry::memory::Registry;
pub use crate::run::memory::Files;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::mem;
use std::time::Duration;

use crate::calls::{Request, Response};
use crate::instance::{Instance, Rejected, instantiate};
use crate::log::Level;
use crate::record::Batch;
use crate::run::memory;
use crate::state::KeyedTimer;
use crate::{Clock, Error, Result, Transform};

/// Most log lines that are kept between two runs. Further ones are dropped, as by the host.
const LOG_LINES_MAX: usize = 10_000;

/// The topic that the transform reads, unless the test names one.
const INPUT_TOPIC: &str = "input";

/// Most calls with timers after a batch.
const TIMER_CALLS_MAX: usize = 1000;

thread_local! {
    static LOG: RefCell<Vec<(Level, String)>> = const { RefCell::new(Vec::new()) };
}

/// An instance of a transform, the topic that it reads, and its state.
///
/// ```
/// use std::time::Duration;
/// use millstream_sdk::prelude::*;
/// use millstream_sdk::testing::{Harness, Input};
///
/// /// Counts the records of each key, and reports them after ten seconds without a clock in the records.
/// #[transform]
/// fn count(record: Record, out: &mut Output, counts: &mut State<u64>, timers: &mut Timers) -> Result<()> {
///     if record.timer().is_some() {
///         let count = counts.get(record.key())?.unwrap_or(0);
///         counts.delete(record.key())?;
///         return out.record(&record).value(count.to_string()).emit();
///     }
///     if counts.update(record.key(), |count| count.unwrap_or(0) + 1)? == 1 {
///         timers.set(Clock::Wall, record.key(), timers.wall_time() + 10_000)?;
///     }
///     Ok(())
/// }
///
/// let mut harness = Harness::<count>::new("null").unwrap();
/// harness.run(["a", "b", "a"].map(|key| Input::null().key(key))).unwrap();
/// assert_eq!(harness.state("counts")["a"], "2");
///
/// let outcome = harness.after(Duration::from_secs(10)).unwrap();
/// assert_eq!(outcome.outputs[0].text(), "2");
/// assert!(harness.state("counts").is_empty());
/// ```
pub struct Harness<T> {
    instance: Box<dyn Instance>,
    topic: String,
    partition: u32,
    /// The next offset of each topic and partition.
    offsets: BTreeMap<(String, u32), i64>,
    form: Form,
    host: memory::Host,
    transform: PhantomData<T>,
}

#[derive(Clone, Copy)]
enum Form {
    Packed,
    Typed,
}

impl<T: Transform> Harness<T> {
    /// Makes an instance with this configuration, which is JSON. A pipeline without `config:` passes `null`.
    pub fn new(config: &str) -> Result<Self> {
        Self::on_host(memory::Host::default(), Form::Packed, config)
    }

    /// Makes an instance that is called in the plain form, as `#[transform(typed)]` exports it. The results should be
    /// the same.
    pub fn typed(config: &str) -> Result<Self> {
        Self::on_host(memory::Host::default(), Form::Typed, config)
    }

    /// Makes an instance with granted secrets, by their names.
    pub fn with_secrets<'a>(
        config: &str,
        secrets: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self> {
        let secrets = secrets.into_iter().map(|(name, secret)| (name.to_owned(), secret.into())).collect();
        Self::on_host(memory::Host { secrets, ..memory::Host::default() }, Form::Packed, config)
    }

    fn on_host(host: memory::Host, form: Form, config: &str) -> Result<Self> {
        let (instance, host) = memory::with(host, || instantiate::<T>(config));
        Ok(Self {
            instance: instance?,
            topic: INPUT_TOPIC.to_owned(),
            partition: 0,
            offsets: BTreeMap::new(),
            form,
            host,
            transform: PhantomData,
        })
    }

    /// Replaces the transform by another one, as the deployment of a new version does. State and timers stay. Fails if
    /// the new version does not read the [formats](crate::state::Format) of the state.
    pub fn upgrade<N: Transform>(self, config: &str) -> Result<Harness<N>> {
        let upgraded = Harness::on_host(self.host, self.form, config)?;
        Ok(Harness { topic: self.topic, partition: self.partition, offsets: self.offsets, ..upgraded })
    }

    /// Continues with another topic of the stage. The first one is `input`. Partitions with the same number have one
    /// state.
    pub fn topic(&mut self, topic: &str) -> &mut Self {
        topic.clone_into(&mut self.topic);
        self
    }

    /// Sets the stage's [output topic](crate::registry::output_topic). The first one is `output`.
    pub fn output_topic(&mut self, topic: &str) -> &mut Self {
        self.host.output_topic = Some(topic.to_owned());
        self
    }

    /// Answers the transform's [calls](crate::calls).
    pub fn http(&mut self, server: impl FnMut(&Request) -> Result<Response> + 'static) -> &mut Self {
        self.host.server = Some(Box::new(server));
        self
    }

    /// Returns the schema registry that the transform reads, to add schemas to it.
    pub fn registry(&mut self) -> &mut Registry {
        &mut self.host.registry
    }

    /// Continues with another partition of the topic. The first one is 0. Each has its own state and timers.
    pub fn partition(&mut self, partition: u32) -> &mut Self {
        self.partition = partition;
        self.host.state.current = partition;
        self
    }

    /// Sets the values of a table of the stage, which the transform can only read.
    pub fn table<'a>(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> &mut Self {
        self.host.state.set_table(name, values);
        self
    }

    /// Returns what a store has for the present partition: keys and values as text. Values are JSON, unless the store
    /// is a `State<Bytes>`.
    pub fn state(&self, store: &str) -> BTreeMap<String, String> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        self.host.state.values(store).map(|(key, value)| (text(key), text(value))).collect()
    }

    /// Returns the present value of the plugin's counter with this name.
    pub fn counter(&self, name: &str) -> u64 {
        self.host.counters.get(name).copied().unwrap_or_default()
    }

    /// Returns what the transform [expects](crate::Expected) and no record has had, like `the field "amount"`.
    pub fn missing(&self) -> Vec<&str> {
        self.host.expected.iter().filter(|(_, is_found)| !**is_found).map(|(name, _)| name.as_str()).collect()
    }

    /// Runs the transform on one batch. An error concerns the whole batch: retry or stop.
    ///
    /// After the batch, the transform gets the timers that are due. They are in the outcome, too: their positions begin
    /// behind the records.
    pub fn run<I: Into<Input>>(&mut self, records: impl IntoIterator<Item = I>) -> Result<Outcome> {
        let inputs: Vec<Input> = records.into_iter().map(Into::into).collect();
        LOG.with_borrow_mut(Vec::clear);
        let mut run = Run::default();
        let (topic, partition) = (self.topic.clone(), self.partition);
        let offset = self.offsets.get(&(topic.clone(), partition)).copied().unwrap_or_default();
        self.call(&topic, offset, &inputs, &[], &mut run)?;
        self.offsets.insert((topic, partition), offset + i64::try_from(inputs.len()).unwrap_or(i64::MAX));
        if !self.host.state.holds_event_time {
            self.host.state.advance_event_time(inputs.iter().map(|input| input.timestamp));
        }
        self.fire_timers(&mut run)?;
        Ok(Outcome { log: LOG.take(), ..run.outcome })
    }

    /// From now on, only [`advance_event_time`](Self::advance_event_time) moves event time. In a stage, it can lag far
    /// behind the records.
    pub fn hold_event_time(&mut self) -> &mut Self {
        self.host.state.holds_event_time = true;
        self
    }

    /// Moves the event time of the present partition forward to `time`. The transform gets the timers that are due.
    pub fn advance_event_time(&mut self, time: i64) -> Result<Outcome> {
        self.host.state.advance_event_time(std::iter::once(time));
        LOG.with_borrow_mut(Vec::clear);
        let mut run = Run::default();
        self.fire_timers(&mut run)?;
        Ok(Outcome { log: LOG.take(), ..run.outcome })
    }

    /// Advances the clock of the node, which begins at 0. Values whose lifetime is over are deleted, and the transform
    /// gets the timers of all partitions that are due.
    pub fn advance_clock(&mut self, time: Duration) -> Result<Outcome> {
        let ms = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        self.host.state.wall_time = self.host.state.wall_time.saturating_add(ms);
        LOG.with_borrow_mut(Vec::clear);
        let mut run = Run::default();
        let current = self.partition;
        let partitions: Vec<u32> = self.host.state.partitions.keys().copied().collect();
        let fired =
            partitions.into_iter().try_for_each(|partition| self.partition(partition).fire_timers(&mut run));
        self.partition(current);
        fired?;
        Ok(Outcome { log: LOG.take(), ..run.outcome })
    }

    /// The same as [`advance_clock`](Self::advance_clock), under its name in a file of test cases.
    pub fn after(&mut self, time: Duration) -> Result<Outcome> {
        self.advance_clock(time)
    }

    /// The same as [`advance_event_time`](Self::advance_event_time), under its name in a file of test cases.
    pub fn event_time(&mut self, time: i64) -> Result<Outcome> {
        self.advance_event_time(time)
    }

    /// Passes due timers to the transform until there are none.
    fn fire_timers(&mut self, run: &mut Run) -> Result<()> {
        for _ in 0..TIMER_CALLS_MAX {
            let due = [Clock::Event, Clock::Wall].map(|clock| (clock, self.host.state.due(clock)));
            let Some((clock, timers)) = due.into_iter().find(|(_, timers)| !timers.is_empty()) else {
                return Ok(());
            };
            let input = |timer: &KeyedTimer| Input::null().key(&timer.key).timestamp(timer.at);
            self.call(clock.topic(), 0, &timers.iter().map(input).collect::<Vec<_>>(), &timers, run)?;
        }
        Err(Error::stop("the transform sets a timer again whenever it gets it, to a time that has passed"))
    }

    /// Calls the transform once, and adds what it returns to `run`. If it fails, its state is as before.
    fn call(
        &mut self,
        topic: &str,
        base_offset: i64,
        inputs: &[Input],
        timers: &[KeyedTimer],
        run: &mut Run,
    ) -> Result<()> {
        let batch = Batch {
            topic: topic.to_owned(),
            partition: self.partition,
            base_offset,
            base_timestamp: inputs.first().map_or(0, |input| input.timestamp),
            ..Batch::default()
        };
        let before = self.host.state.partition().clone();
        self.host.state.remove_timers(timers);
        let host = mem::take(&mut self.host);
        let (made, host) = memory::with(host, || match self.form {
            Form::Packed => {
                let (packed, rejected) =
                    self.instance.batch(&batch, input::section(inputs, batch.base_timestamp))?;
                Ok((decode::packed(&packed), rejected))
            }
            Form::Typed => self.instance.messages(&batch, input::messages(inputs, base_offset)),
        });
        self.host = host;
        // A failed call is rolled back.
        let (outputs, rejected) = made.inspect_err(|_| *self.host.state.partition() = before)?;
        run.outcome
            .outputs
            .extend(outputs.into_iter().map(|output| decode::emitted(output, inputs, run.inputs)));
        for Rejected { index, reason } in rejected {
            run.outcome.rejected.push(Rejection { input: run.inputs + index as usize, reason });
        }
        run.inputs += inputs.len();
        Ok(())
    }

    /// Returns how often the state was read and written.
    #[cfg(test)]
    pub(crate) fn state_calls(&mut self) -> (u32, u32) {
        mem::take(&mut self.host.state.calls)
    }
}

/// The results of several calls.
#[derive(Default)]
struct Run {
    /// The number of records and timers so far.
    inputs: usize,
    outcome: Outcome,
}

pub(crate) fn log(level: Level, message: &str) {
    if level == Level::Trace && memory::note_expected(message) {
        return;
    }
    LOG.with_borrow_mut(|lines| {
        if lines.len() < LOG_LINES_MAX {
            lines.push((level, message.to_owned()));
        }
    });
}
