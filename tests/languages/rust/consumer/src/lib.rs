//! Sends the partition, the offset and the value of each record.

use std::time::Duration;

use millstream_sdk::prelude::*;

#[sink]
fn places(sink: &mut Sink, _config: &serde::de::IgnoredAny) -> Result<()> {
    loop {
        for message in sink.poll(500, Duration::from_secs(1))? {
            let place = format!("{}:{}:", message.partition, message.offset);
            let value = [place.as_bytes(), message.value()].concat();
            sink.send(Outgoing::new(value).key(message.key().unwrap_or_default()))?;
        }
        sink.commit()?;
    }
}
