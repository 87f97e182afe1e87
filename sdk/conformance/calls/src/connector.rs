//! The calls for connectors, of contract 0.5.

use serde_json::{Value, json};

use self::bindings::millstream::connector::{identity, progress, role, shutdown, status};
use crate::Answer;
use crate::arguments::{text, u32_of};

pub mod bindings {
    wit_bindgen::generate!({
        path: "../../wit/0.5/connector",
        world: "connector",
        pub_export_macro: true,
        export_macro_name: "export_connector",
        default_bindings_module: "conformance_calls::connector_bindings",
    });
}

pub fn make(name: &str, call: &Value) -> Option<Answer> {
    Some(Ok(match name {
        "identity.get" => {
            let identity::Names { cluster, pipeline, name, group } = identity::get();
            json!({
                "cluster": cluster, "pipeline": pipeline, "name": name, "group": group,
                "has_cluster": !cluster.is_empty(), "has_group": group.is_some(),
            })
        }
        "role.is-sink" => json!(role::is_sink()),
        "progress.key" => return Some(progress_key(call)),
        "status.set" => {
            let figure = |(name, value): (&String, &Value)| status::Figure {
                name: name.clone(),
                value: value.as_f64().unwrap_or(f64::NAN),
                unit: status::Unit::Bytes,
            };
            let figures: Vec<_> = call["bytes"].as_object().into_iter().flatten().map(figure).collect();
            status::set(&text(&call["text"]), &figures);
            Value::Null
        }
        "shutdown.finish-on-stop" => {
            shutdown::finish_on_stop(u32_of(&call["milliseconds"]));
            Value::Null
        }
        _ => return None,
    }))
}

fn progress_key(call: &Value) -> Answer {
    match progress::key(&text(&call["topic"]), u32_of(&call["partition"])) {
        Ok(key) => Ok(json!({"key": key, "digits": key.bytes().filter(u8::is_ascii_hexdigit).count()})),
        Err(progress::Error::Stopping) => Err(("stopping", String::new())),
        Err(progress::Error::NotOwned(says)) => Err(("not-owned", says)),
        Err(progress::Error::Invalid(says)) => Err(("invalid", says)),
        Err(progress::Error::Unavailable(says)) => Err(("unavailable", says)),
    }
}
