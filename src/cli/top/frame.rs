//! Formats rows as lines of text.

use millstream_api::state::{StateSize, restoring};

use super::rows::{Row, Rows};
use crate::cli::pipeline::{event_time, silent};
use crate::terminal::output::{Table, human_bytes, or_dash};

/// The contents of the screen.
#[derive(Debug, PartialEq)]
pub(super) struct Frame {
    /// The first line: the node, or the reason why it does not answer.
    pub(super) head: (String, Style),
    /// A row for each stage and each plugin; none if no pipeline is applied.
    table: Option<Table>,
    /// The styles of the table's rows.
    styles: Vec<Style>,
    below: Vec<(String, Style)>,
}

/// Columns that are left out if the terminal is too narrow, the least important one first.
const DISPENSABLE: [&str; 8] = ["P50", "BYTES/S", "MEMORY", "P99", "STORED", "BROKERS", "REJECTED", "ERRORS"];

/// The highlighting of a line.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Style {
    Plain,
    Head,
    Waiting,
    Bad,
}

impl Frame {
    pub(super) fn new(rows: &Rows) -> Self {
        let head = (rows.node.clone(), Style::Plain);
        if rows.rows.is_empty() && rows.not_running.is_empty() && rows.silent_brokers.is_empty() {
            let remedy = "no pipeline is applied: `millstream apply FILE` does it";
            let below = vec![(remedy.to_owned(), Style::Plain)];
            return Self { head, table: None, styles: Vec::new(), below };
        }
        let mut table = Table::new([
            "STAGE/PLUGIN",
            "STATE",
            "BROKERS",
            "IN/S",
            "OUT/S",
            "BYTES/S",
            "REJECTED",
            "LATE",
            "ERRORS",
            "LAG",
            "CPU",
            "MEMORY",
            "STORED",
            "P50",
            "P99",
        ]);
        rows.rows.iter().for_each(|row| table.row(cells(row).each_ref().map(|cell| cell as _)));
        table.hide("BROKERS", rows.rows.iter().all(|row| row.brokers.is_none()));
        table.hide("STORED", rows.rows.iter().all(|row| row.stored.is_none()));
        table.hide("LATE", rows.rows.iter().all(|row| row.late.is_none()));
        let times = rows.rows.iter().filter_map(|row| {
            let time = event_time(row.event_time_ms, row.held_back_by.as_deref())?;
            Some((format!("{}/{}: {time}", row.pipeline, row.stage), Style::Plain))
        });
        let not_running = rows
            .not_running
            .iter()
            .map(|pipeline| format!("{pipeline}: not running: `millstream status` says why"));
        Self {
            head,
            table: Some(table),
            styles: rows.rows.iter().map(style).collect(),
            below: rows
                .silent_brokers
                .iter()
                .map(silent)
                .chain(not_running)
                .map(|line| (line, Style::Bad))
                .chain(times)
                .collect(),
        }
    }

    /// Formats the frame for a terminal with `columns` columns. Rates, lag and CPU time are always shown.
    pub(super) fn lines(&self, columns: usize) -> Vec<(String, Style)> {
        let mut lines = vec![self.head.clone()];
        if let Some(table) = &self.table {
            let mut table = table.clone();
            for name in DISPENSABLE {
                table.hide(name, table.width() > columns);
            }
            let styles = std::iter::once(Style::Head).chain(self.styles.iter().copied());
            lines.extend(table.with_names_cut(columns).lines().into_iter().zip(styles));
        }
        lines.extend(self.below.iter().cloned());
        lines
    }
}

fn style(row: &Row) -> Style {
    match row.state.as_deref() {
        Some("failed") => Style::Bad,
        Some("waiting" | "starting" | "stopped") => Style::Waiting,
        _ => Style::Plain,
    }
}

fn cells(row: &Row) -> [String; 15] {
    let (name, state) = match (&row.plugin, &row.state) {
        // A plugin has the state of its stage.
        (Some(plugin), _) => (format!("  {plugin}"), String::new()),
        (None, state) => {
            let place = if row.position == "stream" { String::new() } else { format!(" ({})", row.position) };
            (format!("{}/{}{place}", row.pipeline, row.stage), or_dash(state.clone()))
        }
    };
    let of_stage = |text: Option<String>| if row.plugin.is_some() { String::new() } else { or_dash(text) };
    let of_plugin =
        |us: Option<u64>| if row.plugin.is_some() { or_dash(us.map(duration)) } else { String::new() };
    [
        name,
        state,
        row.brokers.clone().unwrap_or_default(),
        or_dash(row.records_in_per_s.map(rate)),
        or_dash(row.records_out_per_s.map(rate)),
        of_stage(row.bytes_in_per_s.map(|bytes| human_bytes(bytes.round() as u64))),
        of_stage(row.rejected.map(|count| count.to_string())),
        row.late.map(|late| late.to_string()).unwrap_or_default(),
        row.errors.to_string(),
        of_stage(row.lag.map(|lag| lag.to_string())),
        or_dash(row.cpu_share.map(|share| {
            let throttled = if row.is_throttled { " throttled" } else { "" };
            format!("{:.1}%{throttled}", share * 100.0)
        })),
        human_bytes(row.memory_bytes),
        row.stored.map(stored).unwrap_or_default(),
        of_plugin(row.call_us_p50),
        of_plugin(row.call_us_p99),
    ]
}

fn stored(size: StateSize) -> String {
    let restoring = size.restoring.map(|share| format!(" {}", restoring(share)));
    human_bytes(size.bytes) + &restoring.unwrap_or_default()
}

fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 10.0 {
        return format!("{per_second:.1}");
    }
    format!("{per_second:.0}")
}

fn duration(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} us"),
        1_000..1_000_000 => format!("{:.1} ms", us as f64 / 1e3),
        _ => format!("{:.1} s", us as f64 / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> Rows {
        let stage = Row {
            pipeline: "access-log".into(),
            stage: "parse".into(),
            position: "stream".into(),
            state: Some("running".into()),
            records_in_per_s: Some(1234.5),
            records_out_per_s: Some(0.25),
            bytes_in_per_s: Some(15_000.0),
            rejected: Some(3),
            lag: Some(10),
            cpu_share: Some(0.1234),
            memory_bytes: 1_100_000,
            ..Row::default()
        };
        let plugin = Row {
            plugin: Some("parser@v1".into()),
            errors: 2,
            cpu_share: Some(0.2),
            is_throttled: true,
            memory_bytes: 1_100_000,
            call_us_p50: Some(950),
            call_us_p99: Some(12_345),
            ..Row::default()
        };
        let ingest = Row {
            pipeline: "guard".into(),
            stage: "check".into(),
            position: "ingest".into(),
            state: Some("failed".into()),
            rejected: Some(0),
            ..Row::default()
        };
        Rows {
            node: "node 1".into(),
            seconds: Some(1.0),
            rows: vec![stage, plugin, ingest],
            not_running: vec!["late".into()],
            silent_brokers: Vec::new(),
        }
    }

    const WIDE: usize = usize::MAX;

    fn text(frame: &Frame, columns: usize) -> Vec<String> {
        frame.lines(columns).into_iter().map(|(line, _)| line).collect()
    }

    #[test]
    fn a_frame_is_a_table_of_stages_and_their_plugins() {
        let frame = Frame::new(&rows());
        let expected = [
            "node 1",
            "STAGE/PLUGIN          STATE    IN/S  OUT/S  BYTES/S  REJECTED  ERRORS  LAG  CPU              MEMORY  P50     P99",
            "access-log/parse      running  1234  0.2    15.0 kB  3         0       10   12.3%            1.1 MB",
            "  parser@v1                    -     -                         2            20.0% throttled  1.1 MB  950 us  12.3 ms",
            "guard/check (ingest)  failed   -     -      -        0         0       -    -                0 B",
            "late: not running: `millstream status` says why",
        ];
        assert_eq!(text(&frame, WIDE), expected);
        let mut several = rows();
        several.rows[0].brokers = Some("1,2(waiting)".into());
        let first = &text(&Frame::new(&several), WIDE)[2];
        assert!(first.starts_with("access-log/parse      running  1,2(waiting)  1234"), "{first}");
        let mut stateful = rows();
        stateful.rows[0].stored = Some(StateSize { keys: 3, bytes: 20_000, restoring: Some(0.35) });
        let first = &text(&Frame::new(&stateful), WIDE)[2];
        assert!(first.ends_with("1.1 MB  20.0 kB restoring 35 %"), "{first}");
        let styles: Vec<Style> = frame.lines(WIDE).into_iter().map(|(_, style)| style).collect();
        assert_eq!(styles, [Style::Plain, Style::Head, Style::Plain, Style::Plain, Style::Bad, Style::Bad]);
    }

    /// Symptom: on a terminal with 80 columns, lag and CPU time were cut off.
    #[test]
    fn a_narrow_terminal_shows_rates_lag_and_processor_time() {
        let frame = Frame::new(&rows());
        let expected = [
            "node 1",
            "STAGE/PLUGIN          STATE    IN/S  OUT/S  ERRORS  LAG  CPU",
            "access-log/parse      running  1234  0.2    0       10   12.3%",
            "  parser@v1                    -     -      2            20.0% throttled",
            "guard/check (ingest)  failed   -     -      0       -    -",
            "late: not running: `millstream status` says why",
        ];
        assert_eq!(text(&frame, 80), expected);
        let mut long = rows();
        long.rows[0].pipeline = "the-access-log-of-all-servers-of-all-customers".into();
        let lines = text(&Frame::new(&long), 80);
        assert!(lines[1].ends_with("LAG  CPU"), "{lines:#?}");
        assert!(lines[1..5].iter().all(|line| line.chars().count() <= 80), "{lines:#?}");
    }

    #[test]
    fn a_silent_broker_is_named_even_if_it_has_all_stages() {
        let rows = Rows { rows: Vec::new(), not_running: Vec::new(), silent_brokers: vec![2], ..rows() };
        let lines = text(&Frame::new(&rows), WIDE);
        assert!(lines.iter().any(|line| line.starts_with("broker 2 is silent")), "{lines:?}");
    }

    #[test]
    fn a_node_without_pipelines_says_what_to_do() {
        let mut frame = Frame::new(&Rows { rows: Vec::new(), not_running: Vec::new(), ..rows() });
        assert!(text(&frame, WIDE)[1].contains("millstream apply"), "{frame:?}");
        frame.head = ("gone".to_owned(), Style::Bad);
        let lines = frame.lines(WIDE);
        assert_eq!((lines[0].clone(), lines.len()), (("gone".to_owned(), Style::Bad), 2));
    }
}
