//! Tells the host about a field that no record has had.

use std::cell::Cell;

use crate::log;

/// The beginnings of the log lines that the host takes as reports.
pub(crate) const MISSING: &str = "millstream:missing ";
pub(crate) const FOUND: &str = "millstream:found ";

/// Something that a transform expects in its records, such as a field that its configuration names. While no record
/// of the stage has had it, `millstream status` shows a warning, so a misspelt name does not go unnoticed.
///
/// ```
/// use millstream_sdk::Expected;
/// use millstream_sdk::prelude::*;
/// # use millstream_sdk::testing::Harness;
///
/// struct Paid { amount: Expected }
///
/// #[transform]
/// impl Transform for Paid {
///     type Config = NoConfig;
///
///     fn new(_: NoConfig) -> Result<Self> {
///         Ok(Self { amount: Expected::field("amount") })
///     }
///
///     fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
///         let is_paid = record.json_object()?.get("amount").is_some();
///         self.amount.note(is_paid);
///         if is_paid {
///             out.keep(&record);
///         }
///         Ok(())
///     }
/// }
///
/// let mut harness = Harness::<Paid>::new("null").unwrap();
/// harness.run([r#"{"total": 5}"#]).unwrap();
/// assert_eq!(harness.missing(), [r#"the field "amount""#]);
/// harness.run([r#"{"amount": 5}"#, "{}"]).unwrap();
/// assert!(harness.missing().is_empty());
/// ```
#[derive(Clone, Debug)]
pub struct Expected {
    name: String,
    /// The last report: true after a record has had it.
    reported: Cell<Option<bool>>,
}

impl Expected {
    /// Expects a field of the value: `no record has had the field "amount"`.
    #[must_use]
    pub fn field(path: &str) -> Self {
        Self::named(format!("the field {path:?}"))
    }

    /// Expects anything else. The name continues `no record has had`, like `a number in the field "amount"`.
    #[must_use]
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: name.into(), reported: Cell::new(None) }
    }

    /// Notes whether a record has it. Call this for each record: an instance calls the host at most twice.
    #[inline]
    pub fn note(&self, is_found: bool) {
        if self.reported.get() < Some(is_found) {
            self.report(is_found);
        }
    }

    #[cold]
    fn report(&self, is_found: bool) {
        self.reported.set(Some(is_found));
        log::trace(format!("{}{}", if is_found { FOUND } else { MISSING }, self.name));
    }
}
