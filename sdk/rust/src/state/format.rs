//! Formats of values, for plugins whose types change.

use super::Value;
use super::host;
use crate::Result;

type Convert<T> = Box<dyn Fn(&[u8]) -> Result<T, String>>;

/// The number of the format in which a version of a plugin writes values, and how it reads older ones.
///
/// Stores have format 0 until a plugin states another one. So when `T` changes in a way that serde can't read, keep the
/// old type, and convert it:
///
/// ```
/// use millstream_sdk::prelude::*;
/// use millstream_sdk::state::Format;
///
/// #[derive(Clone, serde::Serialize, serde::Deserialize)]
/// struct Total { sum: u64, count: u64 }
///
/// struct Totals { totals: State<Total> }
///
/// #[transform]
/// impl Transform for Totals {
///     type Config = NoConfig;
///
///     fn new(_: NoConfig) -> Result<Self> {
///         // The version before this one had a `State<u64>`.
///         let format = Format::new(1).older(0, |sum: u64| Ok(Total { sum, count: 1 }));
///         Ok(Self { totals: State::open_format("totals", format)? })
///     }
/// #   fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
/// #       self.totals.modify(record.key(), |total| total.as_mut().map(|total| total.count += 1)).map(drop)
/// #   }
/// }
/// # use millstream_sdk::testing::{Harness, Input};
/// # mod before {
/// #     use millstream_sdk::prelude::*;
/// #     #[transform]
/// #     pub fn add(record: Record, out: &mut Output, totals: &mut State<u64>) -> Result<()> {
/// #         totals.put(record.key(), 7)
/// #     }
/// # }
/// # let mut harness = Harness::<before::add>::new("null").unwrap();
/// # harness.run([Input::null().key("a")]).unwrap();
/// # let mut harness = harness.upgrade::<Totals>("null").unwrap();
/// # harness.run([Input::null().key("a")]).unwrap();
/// # assert_eq!(harness.state("totals")["a"], r#"{"sum":7,"count":2}"#);
/// ```
///
/// A plugin that does not name the format of existing values is refused when it is deployed.
pub struct Format<T> {
    number: u32,
    older: Vec<(u32, Convert<T>)>,
}

impl<T: Value> Format<T> {
    /// Returns the format with this number. Count up from the one before.
    #[must_use]
    pub fn new(number: u32) -> Self {
        Self { number, older: Vec::new() }
    }

    /// Adds an older format, whose values are converted when they are read. `Old` is their type then, or
    /// [`Bytes`](super::Bytes).
    #[must_use]
    pub fn older<Old: Value>(mut self, number: u32, convert: impl Fn(Old) -> Result<T> + 'static) -> Self {
        let convert =
            move |bytes: &[u8]| convert(Old::decode(bytes)?).map_err(|error| error.reason().to_owned());
        self.older.push((number, Box::new(convert)));
        self
    }

    /// States the formats to the host.
    pub(super) fn open(&self, store: &str) -> Result<()> {
        let older: Vec<u32> = self.older.iter().map(|(number, _)| *number).collect();
        host::open(store, self.number, &older)
    }

    /// Notes ignored fields only in the present format: a conversion may drop any.
    pub(super) fn decode<'a>(
        &self,
        value: &'a host::Value,
        ignored: &mut Vec<&'a [u8]>,
    ) -> Result<T, String> {
        if value.format == self.number {
            return T::decode_watched(&value.bytes, ignored);
        }
        match self.older.iter().find(|(number, _)| *number == value.format) {
            Some((_, convert)) => convert(&value.bytes),
            None => Err(format!("it has format {}, which this version does not read", value.format)),
        }
    }
}
