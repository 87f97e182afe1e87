//! Runs the example that has plugins of all roles in all places, and compares its output with a plain computation.

use super::runners::read_pairs;
use super::*;

/// Returns the directory of the public catalogue, or else that of the example's sample.
fn catalogue_dir() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let public = public_data("earthquakes.csv").and_then(|file| file.parent().map(Path::to_path_buf));
    public.unwrap_or_else(|| root.join("examples/earthquakes"))
}

/// The fields of an earthquake that the example writes. The plain computation takes them from a line by their position.
#[derive(Debug, Clone, PartialEq, PartialOrd)]
struct Quake {
    id: String,
    time: String,
    latitude: f64,
    depth: f64,
    magnitude: f64,
    kind: String,
}

impl Quake {
    fn of_line(line: &str) -> Self {
        let fields: Vec<&str> = line.split(',').collect();
        let number = |at: usize| fields[at].parse().expect("a number");
        let text = |at: usize| fields[at].to_owned();
        let (latitude, depth, magnitude) = (number(1), number(3), number(4));
        Self { id: text(11), time: text(0), latitude, depth, magnitude, kind: text(5) }
    }

    fn of_record((key, value): &(String, String)) -> Self {
        let value: Value = serde_json::from_str(value).expect("JSON");
        let number = |name: &str| value[name].as_f64().expect("a number");
        let text = |name: &str| value[name].as_str().expect("a text").to_owned();
        assert_eq!(*key, text("EventID"));
        Self {
            id: key.clone(),
            time: text("DateTime"),
            latitude: number("Latitude"),
            depth: number("Depth"),
            magnitude: number("Magnitude"),
            kind: text("MagType"),
        }
    }
}

fn sorted(mut quakes: Vec<Quake>) -> Vec<Quake> {
    quakes.sort_by(|a, b| a.partial_cmp(b).expect("no number is none"));
    quakes
}

#[test]
fn the_earthquakes_example_agrees_with_a_plain_computation() {
    let dir = catalogue_dir();
    let catalogue = fs::read_to_string(dir.join("earthquakes.csv")).expect("it can be read");
    let lines: Vec<&str> = catalogue.lines().skip(1).collect();
    let written = TempDir::new().expect("a temporary directory");
    let settings = Settings::default().with("plugin.files.dirs", &text(&dir));
    let node = Node::start_with(settings.with("plugin.write.dirs", &text(written.path())));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/earthquakes/pipeline.yaml");
    succeed(&apply(&node, &file));
    let topics = ["quakes.small", "quakes.light", "quakes.strong"];
    let all = || topics.iter().map(|topic| stored(&node, topic)).sum::<usize>();
    assert!(until_equal(all, lines.len()), "{:#}\n{}", status(&node), node.stderr());

    let quakes: Vec<Quake> = lines.iter().map(|line| Quake::of_line(line)).collect();
    let of = |range: std::ops::Range<f64>| {
        sorted(quakes.iter().filter(|quake| range.contains(&quake.magnitude)).cloned().collect())
    };
    let expected = [of(f64::MIN..3.0), of(3.0..5.0), of(5.0..f64::MAX)];
    for (topic, expected) in topics.iter().zip(&expected) {
        let found = sorted(read_pairs(&node, topic).iter().map(Quake::of_record).collect());
        assert!(!expected.is_empty() && found == *expected, "{topic}: {} of {}", found.len(), expected.len());
    }
    assert_eq!(stored(&node, "quakes.rejected"), 0);

    // The view has the strong earthquakes in the same order, but not all of their fields.
    let strong = read_pairs(&node, "quakes.strong");
    let public = read_pairs(&node, "quakes.strong.public");
    assert_eq!(public.len(), strong.len());
    for ((key, shown), record) in public.iter().zip(&strong) {
        assert_eq!(key, "", "the key is the removed EventID");
        let (shown, quake) = (serde_json::from_str::<Value>(shown).expect("JSON"), Quake::of_record(record));
        let seen = (&shown["DateTime"], shown["Magnitude"].as_f64(), shown["Latitude"].as_i64());
        let rounded = quake.latitude.round() as i64;
        assert_eq!(seen, (&json!(quake.time), Some(quake.magnitude), Some(rounded)), "{shown}");
        assert_eq!(
            (&shown["Source"], shown.get("EventID"), shown.get("NbStations")),
            (&json!("***"), None, None)
        );
    }

    let has_saved = || stage_of(&status(&node), "save")["records_in"].as_u64() == Some(strong.len() as u64);
    assert!(until(has_saved), "{:#}", status(&node));
    let shown = admin(&node, &["status"]).stdout;
    for (part, place) in [("catalogue", "source"), ("check-reports", "ingest"), ("save", "sink")] {
        let is_of = |line: &&str| line.split_whitespace().nth(1) == Some(part);
        let row = shown.lines().find(is_of).unwrap_or_default();
        assert_eq!(row.split_whitespace().nth(2), Some(place), "{shown}");
    }

    earthquakes_are_counted_by_day(&node, &lines);
    reports_are_checked(&node, strong.len());
    assert!(node.stop().status.success());

    // The sink has finished its files. It may not have read the report.
    let rows = super::jobs::rows(&written.path().join("out"));
    let saved = rows.iter().filter_map(|row| row.split(',').next()).filter(|id| *id != "r1");
    assert!(saved.eq(expected[2].iter().map(|quake| quake.id.as_str())), "{rows:?}");
}

/// For each network and day, like `["pr","2016/01/01"]`, the number of earthquakes and the strongest one's magnitude.
type Days = BTreeMap<String, (u64, f64)>;

fn earthquakes_are_counted_by_day(node: &Node, lines: &[&str]) {
    let mut expected = Days::new();
    for line in lines {
        let fields: Vec<&str> = line.split(',').collect();
        let magnitude: f64 = fields[4].parse().expect("a number");
        let day = json!([fields[10], &fields[0][..10]]).to_string();
        let (count, strongest) = expected.entry(day).or_insert((0, f64::MIN));
        *count += 1;
        *strongest = strongest.max(magnitude);
    }
    let has_read = || stage_of(&status(node), "per-day")["records_in"].as_u64() >= Some(lines.len() as u64);
    assert!(until(has_read), "{:#}\n{}", status(node), node.stderr());
    // The last record of each day has its result.
    let found = || -> Days {
        let days = read_pairs(node, "quakes.per-day").into_iter().map(|(day, value)| {
            let value: Value = serde_json::from_str(&value).expect("JSON");
            let count = value["earthquakes"].as_u64().expect("a number");
            (day, (count, value["strongest"].as_f64().expect("a number")))
        });
        days.collect()
    };
    assert!(until_observed(found, |days| *days == expected), "{:?}, not {expected:?}", found());
}

/// A client reports an earthquake. Invalid reports are refused, and valid ones are routed like the others.
fn reports_are_checked(node: &Node, strong: usize) {
    let dir = TempDir::new().expect("a temporary directory");
    let report = |line: &str| {
        let file = dir.path().join("report");
        fs::write(&file, line).expect("it can be written");
        millstream(&["produce", "--bootstrap", &node.bootstrap(), "-t", "quakes.reports", "-f", &text(&file)])
    };
    // librdkafka reports the error code without the reason. Other clients get the reason; here the node's status has
    // it.
    for (line, reason) in [
        ("the house shook\n", "1 fields, not 12"),
        (
            "2026/11/26 00:00:00,north,-67.1,19.9,6.5,Mw,,,,,me,r1\n",
            "Latitude is \"north\", which is not a number",
        ),
    ] {
        assert!(!report(line).status.success(), "{line}");
        let status = status(node);
        let last = stage_of(&status, "check-reports")["last_rejection"].as_str().unwrap_or_default();
        assert!(last.contains(reason), "{status:#}");
    }
    assert_eq!(stored(node, "quakes.reports"), 0);
    assert!(report("2026/11/26 00:00:00,18.1,-67.1,19.9,6.5,Mw,,,,,me,r1\n").status.success());
    assert!(until_equal(|| stored(node, "quakes.strong"), strong + 1), "{:#}", status(node));
}
