//! The calls for granted directories, of contract 0.4.

use serde_json::{Value, json};

use self::bindings::millstream::directories::directories::{self, Error, Kind, Metadata};
use crate::Answer;
use crate::arguments::{bytes, shown, text, u32_of};

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/0.4", world: "directory-user" });
}

pub fn make(name: &str, call: &Value) -> Option<Answer> {
    let done = |()| Value::Null;
    let (directory, path) = (text(&call["directory"]), text(&call["path"]));
    let open = || directories::open(&directory, &path);
    let answer = match name.strip_prefix("directories.")? {
        "granted" => {
            let grant = |grant: directories::Grant| json!({"name": grant.name, "writable": grant.writable});
            Ok(directories::granted().into_iter().map(grant).collect())
        }
        "owner" => Ok(json!(!directories::owner().is_empty())),
        "entries" => {
            let entry =
                |entry: directories::Entry| json!({"name": entry.name, "metadata": metadata(entry.metadata)});
            directories::entries(&directory, &path).map(|entries| entries.into_iter().map(entry).collect())
        }
        // Opens the file several times, and keeps all of them open.
        "open" => {
            let opened =
                (0..call["times"].as_u64().unwrap_or(1)).map(|_| open()).collect::<Result<Vec<_>, _>>();
            opened.map(|opened| json!(opened.len()))
        }
        "reader.stat" => open().and_then(|reader| reader.stat()).map(metadata),
        "reader.read" => {
            let (offset, max_bytes) = (u32_of(&call["offset"]).into(), u32_of(&call["max_bytes"]));
            open().and_then(|reader| reader.read(offset, max_bytes)).map(|read| shown(Some(&read)))
        }
        "create" => directories::create(&directory, &path).map(done),
        "append" => {
            directories::append(&directory, &path, &bytes(&call["bytes"]).unwrap_or_default()).map(done)
        }
        "truncate" => directories::truncate(&directory, &path, u32_of(&call["size"]).into()).map(done),
        "sync" => directories::sync(&directory, std::slice::from_ref(&path)).map(done),
        "rename" => directories::rename(&directory, &path, &text(&call["new_path"])).map(done),
        "remove" => directories::remove(&directory, &path).map(done),
        _ => return None,
    };
    Some(answer.map_err(|error| match error {
        Error::NotGranted(says) => ("not-granted", says),
        Error::Invalid(says) => ("invalid", says),
        Error::NotFound(says) => ("not-found", says),
        Error::Exists(says) => ("exists", says),
        Error::Full(says) => ("full", says),
        Error::Unavailable(says) => ("unavailable", says),
    }))
}

fn metadata(metadata: Metadata) -> Value {
    let kind = match metadata.kind {
        Kind::File => "file",
        Kind::Directory => "directory",
        Kind::Other => "other",
    };
    json!({"kind": kind, "size": metadata.size})
}
