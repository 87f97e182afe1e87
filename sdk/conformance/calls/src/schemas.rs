//! The calls for the schema registry, of contract 0.5.

use serde_json::{Value, json};

use self::bindings::millstream::schemas::schemas::{self, Error, Format, Schema};
use crate::Answer;
use crate::arguments::{hexadecimal, text, u32_of};

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/0.5/schemas", world: "schema-user" });
}

pub fn make(name: &str, call: &Value) -> Option<Answer> {
    let subject = text(&call["subject"]);
    // A registry chooses its ids, so a case can name the subject whose latest id it means.
    let id = || match call["id"].as_str() {
        Some(subject) => schemas::get_version(subject, None).map(|version| version.id),
        None => Ok(u32_of(&call["id"])),
    };
    let answer = match name.strip_prefix("schemas.")? {
        "by-id" => id().and_then(schemas::by_id).map(shown),
        "by-guid" => schemas::by_guid(&hexadecimal(&call["guid"])).map(shown),
        "get-version" => {
            let number = call.get("number").map(u32_of);
            schemas::get_version(&subject, number).map(|version| json!({"number": version.number}))
        }
        "contains" => id().and_then(|id| schemas::contains(&subject, id)).map(Value::from),
        "get-destinations" => {
            let destinations = schemas::get_destinations();
            Ok(json!({"topics": destinations.topics, "records": destinations.records}))
        }
        _ => return None,
    };
    Some(answer.map_err(|error| match error {
        Error::NotFound(says) => ("not-found", says),
        Error::NotGranted(says) => ("not-granted", says),
        Error::Unavailable(says) => ("unavailable", says),
    }))
}

fn shown(schema: Schema) -> Value {
    let format = match schema.format {
        Format::Avro => "avro",
        Format::Protobuf => "protobuf",
        Format::Json => "json",
    };
    let references = schema.references.iter().map(|to| json!({"name": to.name, "text": to.text}));
    json!({"format": format, "text": schema.text, "references": references.collect::<Vec<_>>()})
}
