//! Takes each value as a position in a data file, and replaces it by the number that stands there.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};

use millstream_sdk::prelude::*;

#[transform]
fn look_up(record: Record, out: &mut Output) -> Result<()> {
    assert!(fs::write("data/numbers", "").is_err() && fs::read("plugin.toml").is_err());
    assert_eq!(fs::read_dir("data")?.count(), 1);
    let mut file = File::open("data/numbers")?;
    file.seek(SeekFrom::Start(record.json()?))?;
    let mut number = [0; 8];
    file.read_exact(&mut number)?;
    out.record(&record).value(u64::from_be_bytes(number).to_string()).emit()
}
