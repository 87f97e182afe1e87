//! The last log lines of all plugins of a node, for the admin API. The rate of each plugin's log is limited before
//! its lines get here.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;

use super::log::{LogLevel, PluginLog};
use crate::clock::SharedClock;

/// The buffer holds at most `LINES_MAX` lines and `BYTES_MAX` bytes.
const LINES_MAX: usize = 10_000;
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// Estimated memory of a line besides its text.
const LINE_BYTES: usize = 64;
/// A response has at most `ANSWER_LINES_MAX` lines and `ANSWER_BYTES_MAX` bytes of text.
pub const ANSWER_LINES_MAX: usize = 1000;
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// The plugin that wrote a line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LineOrigin {
    pub pipeline: String,
    pub stage: String,
    pub plugin: String,
    /// The number of the version.
    pub version: u32,
}

/// One log line. Numbers start at 1.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LogLine {
    pub seq: u64,
    pub time_ms: i64,
    pub level: LogLevel,
    #[serde(flatten, serialize_with = "shared")]
    pub origin: Arc<LineOrigin>,
    pub text: String,
}

fn shared<S: serde::Serializer>(origin: &Arc<LineOrigin>, serializer: S) -> Result<S::Ok, S::Error> {
    origin.as_ref().serialize(serializer)
}

/// Selects lines by their origin. `None` matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LineFilter {
    pub pipeline: Option<String>,
    pub stage: Option<String>,
    pub plugin: Option<String>,
}

/// Log lines in the order in which they were written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LogLines {
    pub lines: Vec<LogLine>,
    /// Number to pass as `after` in the next request.
    pub after: u64,
    /// Number of requested lines, of any plugin, that the buffer has already dropped.
    pub lost: u64,
}

/// The log buffer of a node. Its mutex is held no longer than it takes to copy a response.
pub struct PluginLogs {
    state: Mutex<State>,
    clock: SharedClock,
    begun_ms: i64,
}

#[derive(Default)]
struct State {
    lines: VecDeque<LogLine>,
    bytes: usize,
    last: u64,
}

impl LineFilter {
    fn matches(&self, origin: &LineOrigin) -> bool {
        let is = |wanted: &Option<String>, name: &str| wanted.as_ref().is_none_or(|wanted| wanted == name);
        is(&self.pipeline, &origin.pipeline)
            && is(&self.stage, &origin.stage)
            && is(&self.plugin, &origin.plugin)
    }
}

impl PluginLogs {
    pub(crate) fn new(clock: SharedClock) -> Self {
        let begun_ms = clock.wall_ms();
        Self { state: Mutex::default(), clock, begun_ms }
    }

    /// Returns the start time of this buffer. Line numbers of buffers with different start times are unrelated.
    pub fn begun_ms(&self) -> i64 {
        self.begun_ms
    }

    /// Returns a log that stores its lines in this buffer and forwards them to `log`.
    pub(crate) fn keep(self: &Arc<Self>, origin: LineOrigin, log: Arc<dyn PluginLog>) -> Arc<dyn PluginLog> {
        Arc::new(BufferedLog { logs: Arc::clone(self), origin: Arc::new(origin), log })
    }

    /// Returns the lines after number `after`, up to the limits of a response.
    pub fn after(&self, after: u64, filter: &LineFilter) -> LogLines {
        let state = self.state.lock();
        let first = state.lines.front().map_or(state.last + 1, |line| line.seq);
        // A number beyond the last line comes from another buffer or from a mistake.
        let after = after.min(state.last);
        let lost = first.saturating_sub(after + 1);
        let mut answer = LogLines { lines: Vec::new(), after: after + lost, lost };
        let mut bytes = 0;
        let from = usize::try_from(answer.after + 1 - first).expect("as many lines are in memory");
        for line in state.lines.range(from..) {
            let is_wanted = filter.matches(&line.origin);
            if is_wanted {
                if answer.lines.len() == ANSWER_LINES_MAX || bytes + line.text.len() > ANSWER_BYTES_MAX {
                    break;
                }
                bytes += line.text.len();
                answer.lines.push(line.clone());
            }
            answer.after = line.seq;
        }
        answer
    }

    /// Returns the last lines, up to the limits of a response.
    pub fn newest(&self, lines: usize, filter: &LineFilter) -> LogLines {
        let state = self.state.lock();
        let mut bytes = 0;
        let newest = state.lines.iter().rev().filter(|line| filter.matches(&line.origin));
        let newest = newest.take(lines.min(ANSWER_LINES_MAX)).take_while(|line| {
            bytes += line.text.len();
            bytes <= ANSWER_BYTES_MAX
        });
        let mut lines: Vec<LogLine> = newest.cloned().collect();
        lines.reverse();
        LogLines { lines, after: state.last, lost: 0 }
    }

    fn push(&self, origin: &Arc<LineOrigin>, level: LogLevel, text: &str) {
        let time_ms = self.clock.wall_ms();
        let mut state = self.state.lock();
        state.last += 1;
        let seq = state.last;
        state.bytes += text.len() + LINE_BYTES;
        let (origin, text) = (Arc::clone(origin), text.to_owned());
        state.lines.push_back(LogLine { seq, time_ms, level, origin, text });
        while state.lines.len() > LINES_MAX || state.bytes > BYTES_MAX {
            let oldest = state.lines.pop_front().expect("a line takes less than all may");
            state.bytes -= oldest.text.len() + LINE_BYTES;
        }
    }
}

struct BufferedLog {
    logs: Arc<PluginLogs>,
    origin: Arc<LineOrigin>,
    log: Arc<dyn PluginLog>,
}

impl PluginLog for BufferedLog {
    fn line(&self, level: LogLevel, line: &str) {
        self.logs.push(&self.origin, level, line);
        self.log.line(level, line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ManualClock;
    use crate::plugin::log::tests::Lines;

    struct Fixture {
        logs: Arc<PluginLogs>,
        passed_on: Arc<Lines>,
    }

    impl Fixture {
        fn new() -> Self {
            let logs = Arc::new(PluginLogs::new(Arc::new(ManualClock::default())));
            Self { logs, passed_on: Arc::default() }
        }

        fn log(&self, stage: &str, line: &str) {
            let name = |name: &str| name.to_owned();
            let origin =
                LineOrigin { pipeline: name("p"), stage: name(stage), plugin: name("x"), version: 1 };
            let log = self.logs.keep(origin, Arc::clone(&self.passed_on) as Arc<dyn PluginLog>);
            log.line(LogLevel::Info, line);
        }

        fn after(&self, after: u64, stage: Option<&str>) -> (Vec<String>, u64, u64) {
            texts(self.logs.after(after, &of(stage)))
        }
    }

    fn of(stage: Option<&str>) -> LineFilter {
        LineFilter { stage: stage.map(str::to_owned), ..LineFilter::default() }
    }

    fn texts(lines: LogLines) -> (Vec<String>, u64, u64) {
        (lines.lines.into_iter().map(|line| line.text).collect(), lines.after, lines.lost)
    }

    fn owned(texts: &[&str]) -> Vec<String> {
        texts.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn lines_are_forwarded_and_filtered_by_origin() {
        let fixture = Fixture::new();
        [("a", "one"), ("b", "two"), ("a", "three")]
            .iter()
            .for_each(|(stage, line)| fixture.log(stage, line));
        assert_eq!(*fixture.passed_on.0.lock().unwrap(), ["Info one", "Info two", "Info three"]);
        assert_eq!(fixture.after(0, None), (owned(&["one", "two", "three"]), 3, 0));
        assert_eq!(fixture.after(0, Some("b")), (owned(&["two"]), 3, 0));
        assert_eq!(fixture.after(1, Some("a")), (owned(&["three"]), 3, 0));
        assert_eq!(fixture.after(3, None), (Vec::new(), 3, 0));
        assert_eq!(fixture.after(99, None), (Vec::new(), 3, 0), "nobody has seen that much");
        assert_eq!(texts(fixture.logs.newest(1, &of(Some("a")))), (owned(&["three"]), 3, 0));
        assert_eq!(texts(fixture.logs.newest(9, &of(None))).0.len(), 3);
        assert_eq!(fixture.logs.newest(1, &of(Some("none"))).lines, []);
    }

    #[test]
    fn dropped_lines_are_reported_as_lost() {
        let fixture = Fixture::new();
        (0..LINES_MAX + 5).for_each(|line| fixture.log("a", &line.to_string()));
        let (lines, after, lost) = fixture.after(2, None);
        assert_eq!((lines.len(), after, lost), (ANSWER_LINES_MAX, 5 + ANSWER_LINES_MAX as u64, 3));
        assert_eq!(lines[0], "5");
        // The next response begins where this one ended.
        assert_eq!(fixture.after(after, None).0[0], (5 + ANSWER_LINES_MAX).to_string());
        assert_eq!(fixture.after(0, Some("b")), (Vec::new(), LINES_MAX as u64 + 5, 5));
        // Long lines are limited by their bytes.
        (0..2000).for_each(|_| fixture.log("a", &"x".repeat(4096)));
        let state = fixture.logs.state.lock();
        assert!(state.bytes <= BYTES_MAX && state.lines.len() < 1100, "{} lines", state.lines.len());
        drop(state);
        let (lines, ..) = fixture.after(0, None);
        assert_eq!(lines.len(), ANSWER_BYTES_MAX / 4096);
        assert_eq!(fixture.logs.newest(5000, &of(None)).lines.len(), ANSWER_BYTES_MAX / 4096);
    }
}
