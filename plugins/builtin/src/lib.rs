//! Plugins that ship with the binary. A pipeline names one as `builtin:NAME`, without building or uploading it.
//!
//! The build script compiles their components from `plugins/NAME`. This crate depends on no other crate of the
//! workspace, so that its build script starts early and runs while they compile.

use serde::{Serialize, Serializer};

/// The prefix of a built-in plugin's name in a pipeline.
const PREFIX: &str = "builtin:";

/// A plugin that ships with the binary.
#[derive(Debug, Serialize)]
pub struct Builtin {
    /// The name that a pipeline writes after `builtin:`.
    #[serde(serialize_with = "with_prefix")]
    pub name: &'static str,
    /// The plugin's role in a pipeline: transform, source or sink.
    pub role: &'static str,
    pub description: &'static str,
    /// The keys of its `config`.
    pub settings: &'static [Setting],
    #[serde(skip)]
    pub component: &'static [u8],
}

/// A key of a plugin's `config`.
#[derive(Debug, Serialize)]
pub struct Setting {
    pub name: &'static str,
    pub description: &'static str,
}

impl Builtin {
    /// Returns the name as a pipeline writes it, with the prefix `builtin:`.
    pub fn reference(&self) -> String {
        format!("{PREFIX}{}", self.name)
    }
}

fn with_prefix<S: Serializer>(name: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{PREFIX}{name}"))
}

const fn setting(name: &'static str, description: &'static str) -> Setting {
    Setting { name, description }
}

/// All built-in plugins, sorted by name. This is a static, because each use of a constant may copy the components.
pub static BUILTINS: [Builtin; 21] = [
    Builtin {
        name: "access-log-errors",
        role: "transform",
        description: "keeps the errors of parsed access logs, and counts them by status and path",
        settings: &[
            setting("min_status", "the lowest status that is an error; 400 by default"),
            setting("paths_max", "pairs of status and path that are counted one by one; 10000 by default"),
        ],
        component: include_bytes!(env!("GUEST_ACCESS_LOG_ERRORS")),
    },
    Builtin {
        name: "access-log-parser",
        role: "transform",
        description: "parses lines of Apache's and nginx's access logs into JSON",
        settings: &[setting("timestamp", "\"request\" gives each record the time of its request")],
        component: include_bytes!(env!("GUEST_ACCESS_LOG_PARSER")),
    },
    Builtin {
        name: "aggregate",
        role: "transform",
        description: "counts records by key or fields, in windows of their time; also sums, distinct counts, top lists",
        settings: &[
            setting(
                "by",
                "the fields that make a group, also {first: 10, of: FIELD}; by default, the record's key",
            ),
            setting(
                "window",
                "1m, 1d, 1w, 1mo, {hopping: 5m, every: 1m} or {session: 30s}; by default, since the beginning",
            ),
            setting("zone", "where days and hours begin, like Asia/Tokyo or +09:00; UTC by default"),
            setting("grace", "how long a window waits for late records; 0s by default"),
            setting("late", "\"drop\", the default, or \"reject\": records whose window is closed"),
            setting("emit", "\"close\" writes a window once, \"change\" a result for each record"),
            setting(
                "values",
                "names, each with count, or {sum: FIELD}, or min, max, average, count, distinct, first, last, or \
                 {percentile: 99, of: FIELD}, or {top: 10, of: FIELD}",
            ),
        ],
        component: include_bytes!(env!("GUEST_AGGREGATE")),
    },
    Builtin {
        name: "csv-lines",
        role: "transform",
        description: "parses lines of separated values into JSON, or checks them; routes them to topics by a number",
        settings: &[
            setting(
                "columns",
                "the names of the fields, which are found in the file's header line; by default all of its names",
            ),
            setting("numbers", "the columns that hold numbers"),
            setting("separator", "\",\" by default"),
            setting("decimal", "\",\" for numbers like 1.234,50"),
            setting("output", "\"json\", the default, or \"line\" to pass lines on as they are"),
            setting("key", "the column that becomes the record's key"),
            setting("totals", "\"reject\", the default, \"drop\" or \"keep\": rows like Total,12"),
            setting("routes", "a list of {column, gte, to}: the first that holds names the topic"),
        ],
        component: include_bytes!(env!("GUEST_CSV_LINES")),
    },
    Builtin {
        name: "dedupe",
        role: "transform",
        description: "drops records whose key or fields were seen a short time before",
        settings: &[
            setting("by", "the fields that equal records have in common, or $value; $key by default"),
            setting("within", "the time after a record in which equal ones are duplicates, like 1h"),
            setting("grace", "how long records wait for earlier ones; by default they pass at once"),
            setting("duplicates", "\"drop\", the default, \"reject\", or {to: TOPIC}"),
            setting(
                "missing",
                "\"reject\", the default, \"keep\" or \"group\": records that lack a field of `by`",
            ),
            setting("late", "\"keep\", the default, \"drop\" or \"reject\": records whose time is forgotten"),
        ],
        component: include_bytes!(env!("GUEST_DEDUPE")),
    },
    Builtin {
        name: "enrich",
        role: "transform",
        description: "adds the value of a table to each record",
        settings: &[
            setting("table", "the name of the table in the stage's `tables`"),
            setting("by", "the field that has the key in the table; the record's key by default"),
            setting("as", "the field that gets the value; by default it has the table's name"),
            setting(
                "missing",
                "\"keep\", the default, \"drop\" or \"reject\": records that the table has no value for",
            ),
        ],
        component: include_bytes!(env!("GUEST_ENRICH")),
    },
    Builtin {
        name: "file-lines",
        role: "source",
        description: "produces the lines of a file, and follows the file as it grows and is rotated",
        settings: &[
            setting("file", "the file's name among the plugin's grants"),
            setting("follow", "true waits for more at the end of the file"),
            setting("rotated", "the granted name of the file that has the older lines after a rotation"),
            setting("skip_lines", "lines at the beginning that are not data"),
            setting("header", "true takes the names of the columns from the next line below any titles"),
            setting(
                "quotes",
                "true keeps a line break inside double quotes, as in CSV; the default for a table that is not followed",
            ),
            setting("max_line_bytes", "the longest line, like 64KiB; 1000000 by default"),
            setting("long_lines", "\"cut\", the default, or \"reject\""),
        ],
        component: include_bytes!(env!("GUEST_FILE_LINES")),
    },
    Builtin {
        name: "file-sink",
        role: "sink",
        description: "writes records to files, as JSON lines or CSV, each record exactly once",
        settings: &[
            setting("dir", "the directory's name in the plugin's grants.write; by default the only one"),
            setting("name", "the path of the files, like {topic}/{date}/{value.country}; {topic} by default"),
            setting("format", "\"jsonl\", the default, \"csv\" or \"lines\""),
            setting("columns", "the fields that become the columns of CSV; by default all fields"),
            setting("other_fields", "\"reject\", the default, or \"drop\": fields that are not in `columns`"),
            setting("header", "false leaves out the header line of CSV"),
            setting("separator", "\",\" by default"),
            setting("roll_bytes", "the size at which a file is finished; 128MiB by default"),
            setting("roll_ms", "the age at which a file is finished; 1m by default"),
            setting("max_open_files", "the most unfinished files of a partition; 100 by default"),
        ],
        component: include_bytes!(env!("GUEST_FILE_SINK")),
    },
    Builtin {
        name: "files",
        role: "source",
        description: "produces the lines of all files that match a pattern, also of gzipped ones",
        settings: &[
            setting("dir", "the directory's name in the plugin's grants.read; by default the only one"),
            setting("pattern", "the paths of the files below it, like **/*.log*"),
            setting("exclude", "patterns of files and directories that are left out"),
            setting("follow", "true waits for more lines and more files"),
            setting(
                "last_line_wait_ms",
                "with `follow`, the wait for the last line's line break; 30s by default",
            ),
            setting("skip_lines", "lines at the beginning of each file that are not data"),
            setting("header", "true takes the names of the columns from the next line below any titles"),
            setting(
                "quotes",
                "true keeps a line break inside double quotes, as in CSV; the default for a table that is not followed",
            ),
            setting("max_line_bytes", "the longest line, like 64KiB; 1000000 by default"),
            setting("long_lines", "\"cut\", the default, or \"reject\""),
        ],
        component: include_bytes!(env!("GUEST_FILES")),
    },
    Builtin {
        name: "filter",
        role: "transform",
        description: "keeps or drops records by a header or a field of their JSON value",
        settings: &[
            setting("field", "the field that is compared: a dotted path, or a JSON pointer"),
            setting("header", "the header that is compared, in the place of a field"),
            setting("action", "\"keep\", the default, or \"drop\": what happens to records that match"),
            setting("equals", "matches this value"),
            setting("not_equals", "matches any other value, and a field that is missing"),
            setting("in", "matches each value of this list"),
            setting("starts_with", "matches text that begins with this"),
            setting("regex", "matches text in which this regular expression is found"),
            setting("matches", "the same as starts_with: it takes no pattern"),
            setting("exists", "true matches a field that is there, false one that is missing"),
            setting("gt", "matches greater numbers"),
            setting("gte", "matches this number and greater ones"),
            setting("lt", "matches smaller numbers"),
            setting("lte", "matches this number and smaller ones"),
        ],
        component: include_bytes!(env!("GUEST_FILTER")),
    },
    Builtin {
        name: "generate",
        role: "source",
        description: "generates records from a template",
        settings: &[
            setting(
                "value",
                "JSON with $sequence, $time, $uuid, {$integer: [1, 6]}, {$choice: [a, b]} and more",
            ),
            setting("key", "the field of the value that is the key, or a template"),
            setting("count", "the source ends after so many records; by default it never does"),
            setting("rate", "records in a second; by default no limit with a `count`, and otherwise 1"),
            setting("seed", "another seed gives other random values; 0 by default"),
            setting("start", "the time of the first record; by default records have the present time"),
            setting("step", "the time from one record to the next, with `start`; 1s by default"),
        ],
        component: include_bytes!(env!("GUEST_GENERATE")),
    },
    Builtin {
        name: "http-poll",
        role: "source",
        description: "requests a URL again and again, and produces the answers",
        settings: &[
            setting("url", "what to request; its host must be granted"),
            setting("interval_ms", "the time between two requests, like 30s; 60000 by default"),
            setting("token", "the name of a granted secret, sent as a bearer token"),
            setting("basic_auth", "{user, password: {secret: NAME}}: Basic authentication"),
            setting("headers", "{NAME: VALUE}; a value is a text, or {secret: NAME}"),
            setting("query", "{PARAMETER: {secret: NAME}}: keys in the URL's query"),
            setting("split", "\"json\", the default: a record for each element; \"lines\"; or \"none\""),
            setting("items", "a JSON pointer to the array of elements"),
            setting("key", "a JSON pointer to the record's key in an element"),
            setting(
                "cursor",
                "{parameter, pointer}: sends a value of the last element with the next request",
            ),
            setting("pages", "\"all\", the default: follows Link: rel=next; or \"first\""),
            setting("timeout_ms", "the longest request, like 5s; 30000 by default"),
            setting("max_bytes", "the largest answer, like 50MiB; 8 MiB by default"),
        ],
        component: include_bytes!(env!("GUEST_HTTP_POLL")),
    },
    Builtin {
        name: "join",
        role: "transform",
        description: "joins the records of two topics that have the same key and nearly the same time",
        settings: &[
            setting("topics", "the two topics, or {NAME: TOPIC, NAME: TOPIC} with names for the output"),
            setting("within", "the longest time between two records that belong together, like 10m"),
            setting("grace", "how far records may be out of order; 0s by default"),
            setting("unmatched", "the names whose records are also written without a partner"),
            setting(
                "late",
                "\"join\", the default, \"drop\" or \"reject\": records that may have missed a partner",
            ),
        ],
        component: include_bytes!(env!("GUEST_JOIN")),
    },
    Builtin {
        name: "jq",
        role: "transform",
        description: "maps, filters, splits and routes records with a jq program",
        settings: &[
            setting(
                "program",
                "the jq program; emit({key, value, headers, time, topic}) sets a record's parts",
            ),
            setting("args", "{NAME: VALUE}: the program gets each as $NAME"),
            setting("raw_input", "true gives the program each value as a string, like jq -R"),
            setting("raw_output", "true writes strings without quotes, like jq -r"),
            setting("tombstones", "\"keep\", \"drop\", \"reject\" or \"run\": records without a value"),
            setting("steps_max", "the most rounds of loops and calls for one record; 100000 by default"),
        ],
        component: include_bytes!(env!("GUEST_JQ")),
    },
    Builtin {
        name: "mask",
        role: "transform",
        description: "hides, removes and rounds fields of JSON values",
        settings: &[
            setting("hide", "fields whose value becomes ***"),
            setting("remove", "fields that are left out"),
            setting("round", "numbers, and the decimal places that each keeps, like {price: 0}"),
        ],
        component: include_bytes!(env!("GUEST_MASK")),
    },
    Builtin {
        name: "parse",
        role: "transform",
        description: "parses logfmt, syslog, and lines that match a regular expression into JSON",
        settings: &[
            setting("format", "\"logfmt\", \"syslog\", or \"regex\", which is the default with a `pattern`"),
            setting("pattern", "a regular expression whose named groups become fields, or a list of them"),
            setting("field", "the field that has the line; by default the value is the line"),
            setting("types", "fields that are not text, each with integer, number, boolean or json"),
            setting("key", "the field that becomes the record's key"),
            setting("year", "the year of syslog's times; by default it follows from the record's timestamp"),
        ],
        component: include_bytes!(env!("GUEST_PARSE")),
    },
    Builtin {
        name: "pseudonymize",
        role: "transform",
        description: "replaces fields of JSON values by pseudonyms that depend on a secret key",
        settings: &[
            setting("fields", "the fields to replace"),
            setting("key", "the name of the granted secret that is the key; \"pseudonyms\" by default"),
        ],
        component: include_bytes!(env!("GUEST_PSEUDONYMIZE")),
    },
    Builtin {
        name: "rekey",
        role: "transform",
        description: "makes fields of JSON values the key of their records",
        settings: &[
            setting("by", "the field, a list of fields, $key, or a map from topic to these"),
            setting(
                "groups",
                "in place of `by`: the `by` of builtin:aggregate, which takes a missing field as null",
            ),
            setting(
                "key_header",
                "the name of a header that keeps the record's key; for dedupe and throttle",
            ),
            setting(
                "source_header",
                "the name of a header that gets the record's topic, partition and offset",
            ),
        ],
        component: include_bytes!(env!("GUEST_REKEY")),
    },
    Builtin {
        name: "sample",
        role: "transform",
        description: "keeps a share of the records, or of their keys or fields",
        settings: &[
            setting("share", "the share that is kept, like 0.1 or 10%"),
            setting("by", "the fields, or $key, whose records are all kept or all dropped; or $offset"),
            setting("seed", "another seed gives another sample; 0 by default"),
            setting(
                "missing",
                "\"reject\", the default, \"keep\" or \"group\": records that lack a field of `by`",
            ),
        ],
        component: include_bytes!(env!("GUEST_SAMPLE")),
    },
    Builtin {
        name: "throttle",
        role: "transform",
        description: "lets at most so many records pass in a time, overall or for each key or fields",
        settings: &[
            setting("limit", "the most records that pass in a window"),
            setting("per", "the length of a window, like 1m"),
            setting(
                "by",
                "the fields, or $key, that have a limit of their own; by default all records share one",
            ),
            setting("grace", "how long records wait for earlier ones; by default they pass at once"),
            setting("excess", "\"drop\", the default, \"reject\", or {to: TOPIC}"),
            setting(
                "missing",
                "\"reject\", the default, \"keep\" or \"group\": records that lack a field of `by`",
            ),
            setting(
                "late",
                "\"drop\", the default, \"keep\" or \"reject\": records whose window is forgotten",
            ),
        ],
        component: include_bytes!(env!("GUEST_THROTTLE")),
    },
    Builtin {
        name: "webhook",
        role: "sink",
        description: "posts records to a URL, as JSON",
        settings: &[
            setting("url", "where to post; its host must be granted"),
            setting("token", "the name of a granted secret, sent as a bearer token"),
            setting("basic_auth", "{user, password: {secret: NAME}}: Basic authentication"),
            setting("headers", "{NAME: VALUE}; a value is a text, or {secret: NAME}"),
            setting("query", "{PARAMETER: {secret: NAME}}: keys in the URL's query"),
            setting("format", "\"json\", the default: an array; or \"ndjson\""),
            setting("max_records", "the most records of one request; 100 by default"),
            setting("timeout_ms", "the longest request, like 5s; 10000 by default"),
            setting("attempts", "the most requests for a batch while the server fails; no limit by default"),
            setting("on_refused", "\"stop\", the default: a bad record goes to on_error; or \"skip\""),
        ],
        component: include_bytes!(env!("GUEST_WEBHOOK")),
    },
];

/// Returns the names of all built-in plugins, without the prefix.
pub fn names() -> Vec<&'static str> {
    BUILTINS.iter().map(|builtin| builtin.name).collect()
}

/// Returns the plugin with this name, which has no prefix.
pub fn find(name: &str) -> Option<&'static Builtin> {
    BUILTINS.iter().find(|builtin| builtin.name == name)
}
