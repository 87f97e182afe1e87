//! Plugins that ship with the binary. A pipeline names one as `builtin:NAME`, without building or uploading it.
//!
//! The build script compiles their components from `plugins/transforms` and `plugins/connectors`. They use only the
//! public SDK. This crate depends on no other crate of the workspace, so that its build script starts early and runs
//! while they compile.

mod dictionary;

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
    /// The component, compressed with zstd.
    #[serde(skip)]
    compressed: &'static [u8],
    /// The hash of the component, in hex. To compute it at the start would load all components into memory.
    #[serde(skip)]
    pub sha256: &'static str,
}

impl Builtin {
    /// Returns the component. Each call decompresses it.
    pub fn component(&self) -> Vec<u8> {
        let dictionary = dictionary::of(self.name).and_then(find).map(Self::component).unwrap_or_default();
        let bytes = zstd::zstd_safe::get_frame_content_size(self.compressed).ok().flatten().unwrap_or(0);
        zstd::bulk::Decompressor::with_dictionary(&dictionary)
            .and_then(|mut decompressor| decompressor.decompress(self.compressed, bytes as usize))
            .expect("the build script has compressed it")
    }

    /// Returns the name as a pipeline writes it, with the prefix `builtin:`.
    pub fn reference(&self) -> String {
        format!("{PREFIX}{}", self.name)
    }
}

fn with_prefix<S: Serializer>(name: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{PREFIX}{name}"))
}

/// All built-in plugins, sorted by name. This is a static, because each use of a constant may copy the components.
pub static BUILTINS: [Builtin; 33] = [
    Builtin {
        name: "access-log-errors",
        role: "transform",
        description: "keeps the errors of parsed access logs, and counts them by status and path",
        compressed: include_bytes!(env!("GUEST_ACCESS_LOG_ERRORS")),
        sha256: env!("SHA256_ACCESS_LOG_ERRORS"),
    },
    Builtin {
        name: "access-log-parser",
        role: "transform",
        description: "parses lines of Apache's and nginx's access logs into JSON",
        compressed: include_bytes!(env!("GUEST_ACCESS_LOG_PARSER")),
        sha256: env!("SHA256_ACCESS_LOG_PARSER"),
    },
    Builtin {
        name: "aggregate",
        role: "transform",
        description: "counts records by key or fields, in windows of their time; also sums, distinct counts, top lists",
        compressed: include_bytes!(env!("GUEST_AGGREGATE")),
        sha256: env!("SHA256_AGGREGATE"),
    },
    Builtin {
        name: "csv-lines",
        role: "transform",
        description: "parses lines of separated values into JSON, or checks them; routes them to topics by a number",
        compressed: include_bytes!(env!("GUEST_CSV_LINES")),
        sha256: env!("SHA256_CSV_LINES"),
    },
    Builtin {
        name: "decode",
        role: "transform",
        description: "converts Avro, Protobuf and JSON Schema records to JSON",
        compressed: include_bytes!(env!("GUEST_DECODE")),
        sha256: env!("SHA256_DECODE"),
    },
    Builtin {
        name: "dedupe",
        role: "transform",
        description: "drops records whose key or fields were seen a short time before",
        compressed: include_bytes!(env!("GUEST_DEDUPE")),
        sha256: env!("SHA256_DEDUPE"),
    },
    Builtin {
        name: "encode",
        role: "transform",
        description: "converts JSON records to Avro, Protobuf or JSON Schema records",
        compressed: include_bytes!(env!("GUEST_ENCODE")),
        sha256: env!("SHA256_ENCODE"),
    },
    Builtin {
        name: "enrich",
        role: "transform",
        description: "adds the value of a table to each record",
        compressed: include_bytes!(env!("GUEST_ENRICH")),
        sha256: env!("SHA256_ENRICH"),
    },
    Builtin {
        name: "file-lines",
        role: "source",
        description: "produces the lines of a file, and follows the file as it grows and is rotated",
        compressed: include_bytes!(env!("GUEST_FILE_LINES")),
        sha256: env!("SHA256_FILE_LINES"),
    },
    Builtin {
        name: "file-sink",
        role: "sink",
        description: "writes records to files, as JSON lines or CSV, each record exactly once",
        compressed: include_bytes!(env!("GUEST_FILE_SINK")),
        sha256: env!("SHA256_FILE_SINK"),
    },
    Builtin {
        name: "files",
        role: "source",
        description: "produces the lines of all files that match a pattern, also of gzipped ones",
        compressed: include_bytes!(env!("GUEST_FILES")),
        sha256: env!("SHA256_FILES"),
    },
    Builtin {
        name: "filter",
        role: "transform",
        description: "keeps or drops records by a header or a field of their JSON value",
        compressed: include_bytes!(env!("GUEST_FILTER")),
        sha256: env!("SHA256_FILTER"),
    },
    Builtin {
        name: "generate",
        role: "source",
        description: "generates records from a template",
        compressed: include_bytes!(env!("GUEST_GENERATE")),
        sha256: env!("SHA256_GENERATE"),
    },
    Builtin {
        name: "http",
        role: "transform",
        description: "asks a service about each record, and adds its answer",
        compressed: include_bytes!(env!("GUEST_HTTP_CALL")),
        sha256: env!("SHA256_HTTP_CALL"),
    },
    Builtin {
        name: "http-poll",
        role: "source",
        description: "requests a URL again and again, and produces the answers",
        compressed: include_bytes!(env!("GUEST_HTTP_POLL")),
        sha256: env!("SHA256_HTTP_POLL"),
    },
    Builtin {
        name: "http-sink",
        role: "sink",
        description: "sends a request for each record, many at a time",
        compressed: include_bytes!(env!("GUEST_HTTP_SINK")),
        sha256: env!("SHA256_HTTP_SINK"),
    },
    Builtin {
        name: "join",
        role: "transform",
        description: "joins two tables, or the records of two topics by their keys and times",
        compressed: include_bytes!(env!("GUEST_JOIN")),
        sha256: env!("SHA256_JOIN"),
    },
    Builtin {
        name: "jq",
        role: "transform",
        description: "maps, filters, splits and routes records with a jq program",
        compressed: include_bytes!(env!("GUEST_JQ")),
        sha256: env!("SHA256_JQ"),
    },
    Builtin {
        name: "mask",
        role: "transform",
        description: "hides, removes and rounds fields of JSON values",
        compressed: include_bytes!(env!("GUEST_MASK")),
        sha256: env!("SHA256_MASK"),
    },
    Builtin {
        name: "mqtt",
        role: "source or sink",
        description: "subscribes and publishes to an MQTT broker",
        compressed: include_bytes!(env!("GUEST_MQTT")),
        sha256: env!("SHA256_MQTT"),
    },
    Builtin {
        name: "parse",
        role: "transform",
        description: "parses logfmt, syslog, and lines that match a regular expression into JSON",
        compressed: include_bytes!(env!("GUEST_PARSE")),
        sha256: env!("SHA256_PARSE"),
    },
    Builtin {
        name: "postgres",
        role: "sink",
        description: "inserts, upserts and deletes rows in PostgreSQL, each record exactly once",
        compressed: include_bytes!(env!("GUEST_POSTGRES")),
        sha256: env!("SHA256_POSTGRES"),
    },
    Builtin {
        name: "postgres-changes",
        role: "source",
        description: "produces the rows of PostgreSQL tables, and then each change",
        compressed: include_bytes!(env!("GUEST_POSTGRES_CHANGES")),
        sha256: env!("SHA256_POSTGRES_CHANGES"),
    },
    Builtin {
        name: "pseudonymize",
        role: "transform",
        description: "replaces fields of JSON values by pseudonyms that depend on a secret key",
        compressed: include_bytes!(env!("GUEST_PSEUDONYMIZE")),
        sha256: env!("SHA256_PSEUDONYMIZE"),
    },
    Builtin {
        name: "regroup",
        role: "transform",
        description: "brings the rows of a table to the partitions of their groups",
        compressed: include_bytes!(env!("GUEST_REGROUP")),
        sha256: env!("SHA256_REGROUP"),
    },
    Builtin {
        name: "rekey",
        role: "transform",
        description: "makes fields of JSON values the key of their records",
        compressed: include_bytes!(env!("GUEST_REKEY")),
        sha256: env!("SHA256_REKEY"),
    },
    Builtin {
        name: "s3",
        role: "sink",
        description: "writes records to an S3 bucket, as JSON lines or Parquet, each record exactly once",
        compressed: include_bytes!(env!("GUEST_S3")),
        sha256: env!("SHA256_S3"),
    },
    Builtin {
        name: "sample",
        role: "transform",
        description: "keeps a share of the records, or of their keys or fields",
        compressed: include_bytes!(env!("GUEST_SAMPLE")),
        sha256: env!("SHA256_SAMPLE"),
    },
    Builtin {
        name: "sql",
        role: "transform",
        description: "runs one piece of a SQL query",
        compressed: include_bytes!(env!("GUEST_SQL")),
        sha256: env!("SHA256_SQL"),
    },
    Builtin {
        name: "throttle",
        role: "transform",
        description: "lets at most so many records pass in a time, overall or for each key or fields",
        compressed: include_bytes!(env!("GUEST_THROTTLE")),
        sha256: env!("SHA256_THROTTLE"),
    },
    Builtin {
        name: "top",
        role: "transform",
        description: "keeps the first rows of each group, by an order",
        compressed: include_bytes!(env!("GUEST_TOP")),
        sha256: env!("SHA256_TOP"),
    },
    Builtin {
        name: "validate",
        role: "transform",
        description: "refuses records that don't match the schema of their topic",
        compressed: include_bytes!(env!("GUEST_VALIDATE")),
        sha256: env!("SHA256_VALIDATE"),
    },
    Builtin {
        name: "webhook",
        role: "sink",
        description: "posts records to a URL, as JSON",
        compressed: include_bytes!(env!("GUEST_WEBHOOK")),
        sha256: env!("SHA256_WEBHOOK"),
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
