//! The JSON Schema of pipeline files, for editors. A test keeps `docs/pipeline.schema.json` identical to it.

use serde_json::{Value, json};

use super::spec::SchemaFormat;
use super::spec::{
    BUDGET_MS_MAX, COMPATIBILITY_LEVELS, GROUP_BYTES_MAX, INGEST_BUDGET_MS, RETRIES_MAX,
    RETRY_BACKOFF_MS_MAX, STANDBY_MAX, VIEW_BUDGET_MS,
};
use crate::limits::{CALL_NUMBERS, CallSettings, HTTP_REQUESTS_CEILING, PARALLELISM_MAX, PluginLimits};
use crate::queue::{CONCURRENCY_MAX, Order, PARKED_BYTES_MAX};
use crate::stage::{Delivery, PLUGINS_MAX, RetryPolicy, TOPICS_MAX};
use crate::time::IDLE;

const COMPONENT: &str = "Path of the component, relative to this file; oci://HOST/NAME:TAG or oci://HOST/NAME@sha256:DIGEST; or builtin:NAME";
/// The pattern of a time like `30s`, and that of a size like `50MiB`.
const TIME: &str = r"^\+?[0-9.]+ *(ms|s|m|h|d|w)$";
const SIZE: &str = r"^\+?[0-9.]+ *([kKmMgGtT][iI]?)?[bB]$";

/// Returns the schema of the files that `parse` reads.
pub fn json_schema() -> Value {
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "Millstream pipeline",
        "type": "object",
        "required": ["pipeline"],
        "anyOf": [{ "required": ["sources"] }, { "required": ["stages"] }, { "required": ["sinks"] }, { "required": ["ingests"] }, { "required": ["views"] }],
        "additionalProperties": false,
        "properties": {
            "pipeline": { "$ref": "#/$defs/name", "description": "The pipeline's name" },
            "edition": { "enum": [1, 2], "description": "The rules for keys and for changing rows. Write 2 in a new file" },
            "ties": { "enum": ["origin", "any"], "description": "With any, no stage stops at equal times whose order another pipeline has lost" },
            "variables": {
                "description": "Variables for ${NAME}, each with its default",
                "type": ["object", "null"],
                "additionalProperties": { "type": ["string", "number", "boolean", "null"] },
            },
            "optimize": optimize(),
            "checkpoints": checkpoints(),
            "topics": section("#/$defs/topic", "Topics to create, by name"),
            "plugins": section("#/$defs/plugin", "WebAssembly components, by name"),
            "functions": section("#/$defs/function", "Plugins that queries can call, by their names in SQL"),
            "stages": section("#/$defs/anyStage", "Stages, by name: each reads topics, transforms the records, and writes them to topics"),
            "sources": section("#/$defs/source", "Sources, by name: each runs a plugin that writes records to topics"),
            "sinks": section("#/$defs/sink", "Sinks, by name: each runs a plugin that reads records from topics"),
            "ingests": section("#/$defs/ingest", "Ingests, by name: each transforms the records that producers send to a topic, before they are stored"),
            "views": section("#/$defs/view", "Views, by the topic name that consumers read: each shows the transformed records of another topic"),
        },
        "$defs": {
            "name": { "type": "string", "pattern": "^[a-zA-Z0-9._-]{1,100}$" },
            "pluginName": { "type": "string", "pattern": "^(builtin:)?[a-zA-Z0-9._-]{1,100}$",
                "description": "Name of an entry of \"plugins\", or builtin:NAME for a plugin that ships with the binary" },
            "topicName": { "type": ["string", "integer"], "pattern": "^[a-zA-Z0-9._-]{1,249}$" },
            "topicNames": { "oneOf": [
                { "$ref": "#/$defs/topicName" },
                { "type": "array", "items": { "$ref": "#/$defs/topicName" }, "minItems": 1, "maxItems": TOPICS_MAX },
            ] },
            "topic": topic(),
            "recordSchema": record_schema(),
            "plugin": plugin(),
            "limits": limits(),
            "grants": grants(),
            "source": runner(&["plugin", "to"]),
            "sink": runner(&["plugin", "from"]),
            "anyStage": { "if": { "required": ["sql"] }, "then": { "$ref": "#/$defs/sqlStage" }, "else": { "$ref": "#/$defs/stage" } },
            "stage": stage(),
            "sqlStage": sql_stage(),
            "function": function(),
            "ingest": ingest(),
            "view": view(),
        },
    })
}

fn section(items: &str, description: &str) -> Value {
    json!({
        "description": description,
        "type": ["object", "null"],
        "propertyNames": { "pattern": "^[a-zA-Z0-9._-]+$" },
        "additionalProperties": { "$ref": items },
    })
}

fn optimize() -> Value {
    let switch =
        |description: &str| json!({ "type": "boolean", "default": true, "description": description });
    json!({
        "description": "Rewrites that save work and change no result; false turns all off",
        "type": ["object", "boolean", "null"],
        "additionalProperties": false,
        "properties": {
            "narrow": switch("A shuffle carries only the fields that are read"),
            "combine": switch("Records are added up before a shuffle"),
            "fuse": switch("A stage without state commits with the stage before it"),
            "commit_interval": { "type": "string", "default": "0ms",
                "description": "The time between two commits of a stage, up to 1s. A longer one saves disk writes, and adds delay" },
        },
    })
}

fn checkpoints() -> Value {
    json!({
        "description": "Copies of the state, from which a rebuild can start; false takes none unless a command asks for one",
        "type": ["object", "boolean", "null"],
        "additionalProperties": false,
        "properties": {
            "every": { "type": "string", "default": "1h", "description": "The time between two checkpoints" },
            "keep": { "type": "string", "default": "7d", "description": "The age at which a checkpoint is deleted" },
            "bytes_max": { "type": "integer", "minimum": 1, "default": 10_u64 << 30,
                "description": "The most bytes of all checkpoints together" },
        },
    })
}

fn topic() -> Value {
    json!({
        "type": ["object", "null"],
        "additionalProperties": false,
        "properties": {
            "partitions": { "type": "integer", "minimum": 1, "description": "Number of partitions; default: the broker's num.partitions" },
            "kind": { "enum": ["events", "table"], "description": "With table, a record replaces the row of its key; default: that of its writers, or table if it is compacted" },
            "columns": columns("Fields of the values, for queries"),
            "schema": { "$ref": "#/$defs/recordSchema", "description": "Schema of the values, which is registered as TOPIC-value" },
            "key_schema": { "$ref": "#/$defs/recordSchema", "description": "Schema of the keys, which is registered as TOPIC-key" },
            "config": {
                "description": "Kafka's topic configuration, such as retention.ms",
                "type": ["object", "null"],
                "additionalProperties": { "type": ["string", "number", "boolean"] },
            },
        },
    })
}

fn record_schema() -> Value {
    let file = "Path of a file that ends with .avsc, .proto or .json, relative to this file";
    let references = json!({
        "description": "Schemas that it refers to, by the names that it uses for them",
        "type": ["object", "null"],
        "additionalProperties": { "$ref": "#/$defs/recordSchema" },
    });
    let properties = json!({
        "file": { "type": ["string", "object"], "description": file },
        "text": { "description": "The schema itself. An Avro or JSON schema may be written as YAML" },
        "format": { "enum": SchemaFormat::ALL.map(SchemaFormat::name), "description": "Default: by the file's name" },
        "compatibility": { "enum": COMPATIBILITY_LEVELS, "description": "Level of the subject; default: it stays as it is" },
        "references": references,
        "subject": { "type": "string", "description": "Only for a reference: its subject; default: its name" },
        "version": { "type": "integer", "minimum": 1, "description": "Only for a reference without file and text; default: the latest" },
    });
    json!({ "oneOf": [
        { "type": "string", "description": file },
        { "type": "object", "additionalProperties": false, "properties": properties },
    ] })
}

fn plugin() -> Value {
    json!({ "oneOf": [
        { "type": "string", "description": COMPONENT },
        {
            "type": "object",
            "required": ["file"],
            "additionalProperties": false,
            "properties": {
                "file": { "type": "string", "description": COMPONENT },
                "config": { "description": "Default configuration for the parts of the pipeline that use the plugin" },
                "limits": { "$ref": "#/$defs/limits" },
                "calls": calls(),
                "grants": { "$ref": "#/$defs/grants" },
            },
        },
    ] })
}

fn grants() -> Value {
    json!({
        "type": ["object", "null"],
        "description": "Secrets, files, directories and hosts that the plugin may use",
        "additionalProperties": false,
        "properties": {
            "secrets": { "description": "Names of secrets, which are files in the node's plugin.secrets.dir",
                "oneOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
            "subjects": { "description": "Subjects that the plugin may read if the registry has access control: NAME or PREFIX*",
                "oneOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
            "files": { "description": "Paths of files below the node's plugin.files.dirs, by the names that the plugin uses for them",
                "type": ["object", "null"], "additionalProperties": { "type": "string" } },
            "read": { "description": "Paths of directories to list and read, below the node's plugin.files.dirs, by the names that the plugin uses for them",
                "type": ["object", "null"], "additionalProperties": { "type": "string" } },
            "write": { "description": "Paths of directories to write, below the node's plugin.write.dirs, by the names that the plugin uses for them",
                "type": ["object", "null"], "additionalProperties": { "type": "string" } },
            "s3": { "description": "Folders that a source or sink may use with the node's credentials, below the node's plugin.s3.urls: s3://BUCKET/PREFIX",
                "oneOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
            "tcp": { "description": "Hosts and ports that the plugin may connect to: HOST:PORT, *.DOMAIN:PORT, or tls://HOST:PORT to demand TLS, with options like ?sslmode=verify-ca&servername=NAME&sslrootcert=SECRET&sslcert=SECRET&sslkey=SECRET",
                "oneOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
            "http": { "description": "Hosts that the plugin may send requests to: https://HOST, http://HOST:PORT, https://*.DOMAIN",
                "oneOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
        },
    })
}

/// Returns the schema of a source or a sink.
fn runner(required: &[&str]) -> Value {
    let names = millstream_record::Compression::ALL.map(millstream_record::Compression::name);
    let mut runner = json!({
        "type": "object",
        "required": required,
        "additionalProperties": false,
        "properties": {
            "plugin": { "$ref": "#/$defs/pluginName" },
            "config": { "description": "The configuration of \"plugin\"" },
            "to": { "$ref": "#/$defs/topicNames", "description": "Topics to write to; the first is the default" },
            "compression": { "enum": names, "default": "none" },
            "was": was(),
        },
    });
    if required.contains(&"from") {
        let stage = stage();
        for key in ["from", "read", "group", "parallelism", "on_error"] {
            runner["properties"][key] = stage["properties"][key].clone();
        }
        runner["properties"]["queue"] = queue(&stage["properties"]["time"]);
        runner["properties"]["start"] = json!({ "type": "string", "description": "Where a new sink begins: beginning (the default), end, or a time" });
    } else {
        runner["properties"]["delivery"] = delivery();
    }
    runner
}

fn queue(time_field: &Value) -> Value {
    let delay = json!({ "type": "string", "pattern": TIME });
    let mut not_before = time_field.clone();
    not_before["description"] = json!("The field with the time before which a record is not tried");
    json!({
        "description": "Lets a record wait for its time or another attempt, while other keys continue",
        "type": ["object", "boolean", "null"],
        "additionalProperties": false,
        "properties": {
            "order": { "enum": Order::ALL.map(Order::name), "default": "key", "description": "The records that run one after the other" },
            "concurrency": { "type": "integer", "minimum": 1, "maximum": CONCURRENCY_MAX, "description": "The most records that a task works on at a time" },
            "retry": { "anyOf": [delay, { "type": "array", "items": delay, "minItems": 1 }], "description": "The delays between attempts; the last one is repeated" },
            "attempts": { "type": "integer", "minimum": 1, "description": "After so many failures, a record goes to on_error" },
            "not_before": not_before,
            "bytes_max": { "type": ["integer", "string"], "minimum": 1, "default": PARKED_BYTES_MAX, "description": "The size of a partition's waiting records at which it is no longer read" },
        },
    })
}

fn calls() -> Value {
    let mut properties = json!({
        "proxy": { "type": "string", "description": "The URL of an HTTP proxy, which must be granted" },
        "proxy_secret": { "type": "string", "description": "The granted secret that has USER:PASSWORD for the proxy" },
    });
    for ((name, min, max, description), default) in
        CALL_NUMBERS.into_iter().zip(CallSettings::default().numbers())
    {
        properties[name] = json!({ "type": "integer", "minimum": min, "maximum": max, "default": default, "description": description });
        if name.ends_with("_ms") {
            properties[name]["type"] = json!(["integer", "string"]);
            properties[name]["pattern"] = json!(TIME);
        }
    }
    json!({ "type": ["object", "null"], "additionalProperties": false, "properties": properties })
}

fn limits() -> Value {
    let PluginLimits {
        memory_bytes_max,
        call_timeout_ms,
        init_timeout_ms,
        output_bytes_max,
        outputs_per_record_max,
        cpu_percent_max,
        handles_max,
        table_elements_max,
        log_lines_per_second_max,
        http_requests_max,
        state_keys_max,
        state_bytes_max,
        calls: _,
    } = PluginLimits::default();
    json!({
        "type": ["object", "null"],
        "additionalProperties": false,
        "properties": {
            "memory_bytes_max": { "type": ["integer", "string"], "pattern": SIZE, "minimum": 65536, "default": memory_bytes_max },
            "call_timeout_ms": { "type": ["integer", "string"], "pattern": TIME, "minimum": 1, "default": call_timeout_ms },
            "init_timeout_ms": { "type": ["integer", "string"], "pattern": TIME, "minimum": 1, "default": init_timeout_ms },
            "output_bytes_max": { "type": ["integer", "string"], "pattern": SIZE, "minimum": 1024, "default": output_bytes_max },
            "outputs_per_record_max": { "type": "integer", "minimum": 1, "default": outputs_per_record_max },
            "cpu_percent_max": { "type": "integer", "minimum": 1, "maximum": cpu_percent_max, "default": cpu_percent_max,
                "description": "CPU time in percent of one core, for all instances of the plugin in one part of the pipeline on a node" },
            "handles_max": { "type": "integer", "minimum": 1, "default": handles_max },
            "table_elements_max": { "type": "integer", "minimum": 1, "maximum": table_elements_max, "default": table_elements_max },
            "log_lines_per_second_max": { "type": "integer", "minimum": 1, "default": log_lines_per_second_max },
            "http_requests_max": { "type": "integer", "minimum": 1, "maximum": HTTP_REQUESTS_CEILING, "default": http_requests_max,
                "description": "Maximum number of HTTP requests at the same time, for all instances together" },
            "state_keys_max": { "type": "integer", "minimum": 1, "default": state_keys_max,
                "description": "Maximum number of keys in the state of a partition, timers included" },
            "state_bytes_max": { "type": ["integer", "string"], "pattern": SIZE, "minimum": 1, "default": state_bytes_max },
        },
    })
}

/// Returns the schema of the keys that name the plugins of a stage, an ingest or a view.
fn plugins(description: &str) -> Value {
    let plugin_use = json!({
        "type": "object",
        "required": ["plugin"],
        "additionalProperties": false,
        "properties": { "plugin": { "$ref": "#/$defs/pluginName" }, "config": {} },
    });
    json!({
        "description": description,
        "oneOf": [
            { "$ref": "#/$defs/pluginName" },
            { "type": "array", "maxItems": PLUGINS_MAX,
              "items": { "oneOf": [{ "$ref": "#/$defs/pluginName" }, plugin_use] } },
        ],
    })
}

/// Returns the schema of an ingest or a view.
fn inline(topic: &str, description: &str, budget_ms: i64, on_error: [&str; 2]) -> Value {
    json!({
        "type": "object",
        "required": [topic],
        "oneOf": [{ "required": ["plugin"] }, { "required": ["plugins"] }],
        "additionalProperties": false,
        "properties": {
            topic: { "$ref": "#/$defs/topicName", "description": description },
            "plugin": { "$ref": "#/$defs/pluginName" },
            "config": { "description": "The configuration of \"plugin\"" },
            "plugins": plugins("Chain of plugins: each gets the outputs of the one before"),
            "budget_ms": { "type": ["integer", "string"], "pattern": TIME, "minimum": 1, "maximum": BUDGET_MS_MAX, "default": budget_ms,
                "description": "Time limit for a batch, including waits" },
            "parallelism": { "type": "integer", "minimum": 1, "maximum": PARALLELISM_MAX, "default": 1 },
            "on_error": { "enum": on_error, "default": on_error[0],
                "description": "Handling of a record that a plugin rejects" },
        },
    })
}

fn ingest() -> Value {
    let mut ingest =
        inline("topic", "Topic whose records the ingest transforms", INGEST_BUDGET_MS, ["refuse", "skip"]);
    ingest["properties"]["on_error"] = json!({
        "description": "Handling of a record that a plugin rejects",
        "default": "refuse",
        "oneOf": [{ "enum": ["refuse", "skip"] }, dead_letter()],
    });
    ingest["properties"]["on_failure"] = json!({ "enum": ["refuse", "pass"], "default": "refuse",
        "description": "Handling of a batch if its plugin crashes or exceeds the time limit" });
    ingest
}

fn view() -> Value {
    inline("from", "Topic whose records the view transforms", VIEW_BUDGET_MS, ["skip", "stop"])
}

fn dead_letter() -> Value {
    json!({ "type": "object", "required": ["dead_letter"], "additionalProperties": false,
        "properties": { "dead_letter": { "$ref": "#/$defs/topicName" } } })
}

fn was() -> Value {
    json!({ "type": ["string", "integer"], "pattern": "^([a-zA-Z0-9._-]{1,100}/)?[a-zA-Z0-9._-]{1,100}$",
        "description": "Its previous name, as NAME or PIPELINE/NAME: it keeps its offsets, state and position" })
}

fn delivery() -> Value {
    json!({ "enum": Delivery::ALL.map(Delivery::name), "default": Delivery::default().name(),
        "description": "With exactly-once, each commit is a transaction; with at-least-once, a crash can repeat records" })
}

fn table() -> Value {
    json!({
        "type": "object",
        "required": ["topic"],
        "additionalProperties": false,
        "properties": {
            "topic": { "$ref": "#/$defs/topicName" },
            "partitioned": { "type": "boolean", "default": false,
                "description": "The topic has the partitions of the stage's input, by the same keys" },
        },
    })
}

fn time() -> Value {
    let field = json!({ "type": ["string", "integer"] });
    let properties = json!({
        "field": field,
        "format": { "type": "string", "description": "A format of strftime, or seconds, milliseconds, microseconds or nanoseconds" },
        "zone": { "type": "string", "description": "Zone of times that name none, like Asia/Tokyo or +09:00" },
    });
    json!({
        "description": "Field of the JSON value that becomes the record's timestamp",
        "oneOf": [field, { "type": "object", "required": ["field"], "additionalProperties": false, "properties": properties }],
    })
}

fn stage() -> Value {
    let retry = RetryPolicy::default();
    let names = millstream_record::Compression::ALL.map(millstream_record::Compression::name);
    json!({
        "type": "object",
        "required": ["from", "to"],
        "additionalProperties": false,
        "not": { "required": ["plugin", "plugins"] },
        "properties": {
            "from": { "$ref": "#/$defs/topicNames", "description": "Topics to read" },
            "by": {
                "description": "Fields of the JSON value that become the record's key, or $key for its own key; or those of each topic in \"from\". Records with the same key are in one partition",
                "type": ["string", "integer", "array", "object"],
                "items": { "type": ["string", "integer"] },
                "minItems": 1,
            },
            "plugin": { "$ref": "#/$defs/pluginName" },
            "config": { "description": "The configuration of \"plugin\"" },
            "plugins": plugins("Chain of plugins: each gets the outputs of the one before. Without plugins, the stage copies its records"),
            "to": { "$ref": "#/$defs/topicNames", "description": "Topics to write to; the first is the default" },
            "tables": {
                "description": "Topics in which the plugin looks values up by key, by the names of the stores that it reads",
                "type": ["object", "null"],
                "propertyNames": { "pattern": "^[a-zA-Z0-9._-]{1,100}$" },
                "additionalProperties": { "oneOf": [{ "$ref": "#/$defs/topicName" }, table()] },
            },
            "time": time(),
            "idle": { "type": "string", "pattern": "^(never|[0-9]+ *(ms|s|m|h|d|w))$", "default": format!("{}s", IDLE.as_secs()),
                "description": "Time after which a producer's partition without new records no longer holds event time back" },
            "read": { "enum": ["events", "table"], "description": "Meaning of the input; default: the kind of its topic" },
            "standby": { "type": "integer", "minimum": 0, "maximum": STANDBY_MAX, "default": 0,
                "description": "Number of other brokers that keep a copy of each partition's state, to take over at once" },
            "was": was(),
            "group": { "type": ["string", "integer"], "minLength": 1, "maxLength": GROUP_BYTES_MAX, "description": "Consumer group; default: PIPELINE.NAME, with the name of this stage or sink" },
            "parallelism": { "type": "integer", "minimum": 1, "maximum": PARALLELISM_MAX, "default": 1 },
            "compression": { "enum": names, "default": "none" },
            "delivery": delivery(),
            "retries": { "type": "integer", "minimum": 0, "maximum": RETRIES_MAX, "default": retry.retries,
                "description": "Maximum number of retries that a plugin may ask for; after them, the records of the batch count as rejected" },
            "retry_backoff_ms": { "type": ["integer", "string"], "pattern": TIME, "minimum": 1, "maximum": RETRY_BACKOFF_MS_MAX,
                "default": retry.backoff.as_millis() as u64, "description": "Wait before the first retry; it doubles with each further retry" },
            "retry_backoff_max_ms": { "type": ["integer", "string"], "pattern": TIME, "minimum": 1, "maximum": RETRY_BACKOFF_MS_MAX,
                "default": retry.backoff_max.as_millis() as u64, "description": "Longest wait before a retry" },
            "on_error": {
                "description": "Handling of a record that a plugin rejects, or that crashes a plugin",
                "default": "stop",
                "oneOf": [{ "enum": ["stop", "skip"] }, dead_letter()],
            },
        },
    })
}

fn columns(what: &str) -> Value {
    json!({ "type": ["string", "object"], "additionalProperties": { "type": "string" },
        "description": format!("{what}: a list like \"id bigint, name text\", or a type for each name") })
}

fn function() -> Value {
    json!({
        "type": "object",
        "required": ["plugin", "takes", "returns"],
        "additionalProperties": false,
        "properties": {
            "plugin": { "$ref": "#/$defs/pluginName" },
            "config": { "description": "The configuration of \"plugin\"" },
            "takes": columns("Arguments, which the plugin gets as a JSON object"),
            "returns": { "type": "string", "description": "Type of the plugin's output" },
        },
    })
}

fn sql_stage() -> Value {
    let by_topic = |one: Value, description: &str| json!({ "description": description, "oneOf": [one, { "type": "object", "additionalProperties": one }] });
    let mut properties = json!({
        "sql": { "type": "string", "description": "A SELECT over topics" },
        "to": { "$ref": "#/$defs/topicNames", "maxItems": 1, "description": "Topic of the result" },
        "key": { "type": ["string", "array"], "items": { "type": "string" }, "description": "Columns of the result that become the records' keys" },
        "time": by_topic(json!({ "type": "string" }), "Column with the event time, of all inputs that have it or of each"),
        "grace": { "type": ["string", "integer"], "pattern": TIME, "maximum": 0, "default": "0s", "description": "Time by which a record may lag behind the event time" },
        "late": { "enum": ["drop", "reject"], "description": "Handling of a record that lags more" },
        "zone": { "type": "string", "default": "UTC", "description": "Time zone of the query" },
        "read": by_topic(json!({ "enum": ["events", "table"] }), "Meaning of all inputs, or of each; default: the kind of its topic"),
    });
    let stage = stage();
    let common = "idle standby was group parallelism compression delivery retries retry_backoff_ms retry_backoff_max_ms on_error";
    for key in common.split(' ') {
        properties[key] = stage["properties"][key].clone();
    }
    json!({ "type": "object", "required": ["sql", "to"], "additionalProperties": false, "properties": properties })
}
