//! Counts and sums the amounts of each key in windows of 10 s.

use std::time::Duration;

use millstream_sdk::prelude::*;
use millstream_sdk::window::Windows;

#[derive(serde::Deserialize)]
struct Sale {
    amount: i64,
}

struct Totals(Windows<(u64, i64)>);

#[transform]
impl Transform for Totals {
    type Config = serde::de::IgnoredAny;

    fn new(_: Self::Config) -> Result<Self> {
        Ok(Self(Windows::tumbling(Duration::from_secs(10)).open("totals")?))
    }

    fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
        for window in self.0.closed(&record)? {
            let (count, sum) = window.value;
            let value = format!(r#"{{"start":{},"count":{count},"sum":{sum}}}"#, window.start);
            out.record(&record).value(value).emit()?;
        }
        if record.timer().is_none() {
            let Sale { amount } = record.json()?;
            self.0.update(record.key(), record.timestamp(), |total| {
                let (count, sum) = total.unwrap_or_default();
                (count + 1, sum + amount)
            })?;
        }
        Ok(())
    }
}
