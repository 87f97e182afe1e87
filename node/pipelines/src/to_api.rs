//! Converts the runtime's types to those of the admin listener. The patterns have no `..`, so a new field of the
//! runtime does not compile until it is handled here.

use millstream_api::name_of;
use millstream_api::{logs, plugins};
use millstream_runtime::grants::Grants;
use millstream_runtime::plugin::{LineOrigin, LogLine};

pub fn grants(Grants { secrets, files, read, write, http, tcp, s3, subjects }: Grants) -> plugins::Grants {
    let http = http.iter().map(ToString::to_string).collect();
    let tcp = tcp.iter().map(ToString::to_string).collect();
    let s3 = s3.iter().map(ToString::to_string).collect();
    plugins::Grants { secrets, files, read, write, http, tcp, s3, subjects }
}

pub(crate) fn log_line(LogLine { seq, time_ms, level, origin, text }: LogLine) -> logs::LogLine {
    let LineOrigin { pipeline, stage, plugin, version } = LineOrigin::clone(&origin);
    logs::LogLine {
        broker: None,
        seq,
        time_ms,
        level: name_of(level),
        pipeline,
        stage,
        plugin,
        version,
        text,
    }
}
