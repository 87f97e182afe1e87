//! Replaces each value by the answer of a service.

use millstream_sdk::calls::{Calls, Request};
use millstream_sdk::prelude::*;

#[derive(serde::Deserialize)]
struct Config {
    url: String,
}

struct Ask(Config, Calls);

#[transform]
impl Transform for Ask {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        Ok(Self(config, Calls::default()))
    }

    fn begin_batch<'a>(&mut self, records: impl Iterator<Item = Record<'a>>) {
        self.1 = Calls::start(records, |record| Ok(Some(Request::get(self.0.url.clone() + record.text()?))));
    }

    fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
        let Some(response) = self.1.response(&record)? else { return Ok(()) };
        out.record(&record).value(response.success()?.body()).emit()
    }
}
