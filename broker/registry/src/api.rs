//! Confluent's HTTP API, without the HTTP: a request and a state give records and an answer. Pure.

mod reads;
pub(crate) mod rights;
mod target;

use bytes::Bytes;
use millstream_client::Operation;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use self::rights::{Guard, Rights};
use self::target::{Query, version_number};
use crate::change::{Change, delete, find_version, register, settings};
use crate::error::RegistryError;
use crate::json::{Compatibility, ErrorBody, Guid, Mode, NewSchema, Tags};
use crate::record::to_json;
use crate::state::State;

pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

#[derive(Debug, Clone)]
pub struct Request {
    pub method: String,
    /// The path below the registry's root and the query, with their percent escapes.
    pub target: String,
    pub body: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub body: Vec<u8>,
}

impl Answer {
    pub(crate) fn json(value: impl Serialize) -> Self {
        Self { status: 200, body: to_json(&value) }
    }
}

impl From<RegistryError> for Answer {
    fn from(error: RegistryError) -> Self {
        let body = ErrorBody { error_code: error.code(), message: error.to_string() };
        Self { status: error.status(), body: to_json(&body) }
    }
}

impl Request {
    /// Returns true if the request may change the registry.
    pub fn is_change(&self) -> bool {
        match self.method.as_str() {
            "POST" => {
                target::parse(&self.target).is_ok_and(|(path, _)| path.len() == 3 && path[0] == "subjects")
            }
            method => matches!(method, "PUT" | "DELETE"),
        }
    }
}

/// A request whose path and query are decoded.
pub(crate) struct Route {
    method: String,
    path: Vec<String>,
    query: Query,
    body: Bytes,
}

type Decided = Result<Change<Answer>, RegistryError>;

impl Route {
    pub(crate) fn of(request: Request) -> Result<Self, RegistryError> {
        let Request { method, target, body } = request;
        let (path, query) = target::parse(&target)?;
        // Serializers ask for /associations first, and rely on a 404 even while the log is unavailable.
        let roots = ["schemas", "subjects", "compatibility", "config", "mode", "contexts"];
        match path.first().is_none_or(|root| roots.contains(&root.as_str())) {
            true => Ok(Self { method, path, query, body }),
            false => Err(RegistryError::NoRoute),
        }
    }

    /// Returns true if the request asks for a schema of this state by its id or its GUID.
    pub(crate) fn names_known_id(&self, state: &State) -> bool {
        match (self.method.as_str(), &self.segments()[..]) {
            ("GET", ["schemas", "ids", id]) => id.parse().is_ok_and(|id| state.schema(id).is_some()),
            ("GET", ["schemas", "guids", guid]) => {
                Guid::parse(guid).is_some_and(|guid| state.schema_by_guid(guid).is_some())
            }
            _ => false,
        }
    }

    pub(crate) fn asks_for_revision(&self) -> bool {
        self.method == "GET" && self.segments() == ["schemas", "revision"]
    }

    pub(crate) fn parses(&self) -> bool {
        self.method == "POST" || self.query.get("format").is_some()
    }

    fn segments(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).collect()
    }

    pub(crate) fn decide(&self, state: &State, rights: &dyn Rights) -> Decided {
        let (guard, path) = (Guard { state, rights }, self.segments());
        let is_permanent = self.query.flag("permanent");
        match (self.method.as_str(), &path[..]) {
            ("GET" | "HEAD", _) => reads::answer(guard, &path, &self.query).map(Change::none),
            ("POST", []) => Ok(Change::none(Answer::json(json!({})))),
            ("POST", ["subjects", subject, "versions"]) => {
                let new = self.new_schema(guard, Operation::Write, subject)?;
                if self.json::<Tags>()?.has_changes() {
                    let (feature, remedy) = ("a change of tags".to_owned(), "write the tags into the schema");
                    return Err(RegistryError::Unsupported { feature, remedy });
                }
                let change = register::register(state, subject, &new, self.query.flag("normalize"))?;
                let answer = Answer::json(reads::body(state, &change.answer, &self.query)?);
                Ok(change.map(|_| answer))
            }
            ("POST", ["subjects", subject]) => {
                let new = self.new_schema(guard, Operation::Read, subject)?;
                let (normalize, deleted) = (self.query.flag("normalize"), self.query.flag("deleted"));
                let found = register::look_up(state, subject, &new, normalize, deleted)?;
                Ok(Change::none(Answer::json(reads::body(state, found, &self.query)?)))
            }
            ("POST", ["compatibility", "subjects", subject, "versions", version @ ..])
                if version.len() < 2 =>
            {
                self.check(guard, subject, version.first().copied())
            }
            ("DELETE", ["subjects", subject]) => {
                guard.require(Operation::Delete, Some(subject))?;
                Ok(delete::subject(state, subject, is_permanent)?.map(Answer::json))
            }
            ("DELETE", ["subjects", subject, "versions", version]) => {
                guard.require(Operation::Delete, Some(subject))?;
                Ok(delete::version(state, subject, version_number(version)?, is_permanent)?.map(Answer::json))
            }
            ("PUT" | "DELETE", [kind @ ("config" | "mode"), subject @ ..]) if subject.len() < 2 => {
                self.change_settings(guard, kind, subject.first().copied())
            }
            _ => match reads::answer(guard, &path, &self.query) {
                Err(RegistryError::NoRoute) => Err(RegistryError::NoRoute),
                _ => Err(RegistryError::Method),
            },
        }
    }

    fn check(&self, guard: Guard<'_>, subject: &str, version: Option<&str>) -> Decided {
        let (state, new) = (guard.state, self.new_schema(guard, Operation::Read, subject)?);
        let versions = match version.map(version_number).transpose()? {
            None => state.versions(subject, false).rev().collect(),
            Some(None) => Vec::from_iter(state.latest(subject)),
            Some(Some(number)) => {
                let found = find_version(state, subject, Some(number), false);
                vec![found.map_err(|_| RegistryError::NoVersion(number))?]
            }
        };
        let candidate = register::candidate(state, subject, &new, self.query.flag("normalize"))?;
        candidate.check_new(state)?;
        let messages = candidate.conflicts(state, state.level(subject), versions.into_iter());
        let is_compatible = messages.is_empty();
        let messages = self.query.flag("verbose").then_some(messages);
        Ok(Change::none(Answer::json(Compatibility { is_compatible, messages })))
    }

    fn change_settings(&self, guard: Guard<'_>, kind: &str, subject: Option<&str>) -> Decided {
        guard.require(Operation::AlterConfigs, subject)?;
        let (state, of_mode) = (guard.state, |mode: Mode| Answer::json(json!({ "mode": mode })));
        Ok(match (self.method.as_str(), kind) {
            ("PUT", "config") => settings::set_config(state, subject, self.json()?)?.map(Answer::json),
            (_, "config") => settings::delete_config(state, subject)?.map(Answer::json),
            ("PUT", _) => {
                let mode = settings::mode_in(&self.json()?)?;
                if mode == Mode::Import {
                    // An import chooses ids, which all subjects share.
                    guard.require(Operation::AlterConfigs, None)?;
                }
                settings::set_mode(state, subject, mode, self.query.flag("force"))?.map(of_mode)
            }
            _ => settings::delete_mode(state, subject)?.map(of_mode),
        })
    }

    /// Returns the schema in the body, if the client may do this on the subject, and may read the references.
    fn new_schema(
        &self,
        guard: Guard<'_>,
        operation: Operation,
        subject: &str,
    ) -> Result<NewSchema, RegistryError> {
        guard.require(operation, Some(subject))?;
        let new: NewSchema = self.json()?;
        for to in &new.schema.references {
            guard.require_version(&to.subject, Some(to.version))?;
        }
        Ok(new)
    }

    fn json<T: DeserializeOwned>(&self) -> Result<T, RegistryError> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.body);
        serde_json::from_slice(body).map_err(|error| match error.is_data() && self.method == "POST" {
            true => RegistryError::InvalidSchema(format!(
                "{error}; send {{\"schema\": TEXT}}, with the schema as a string"
            )),
            false => RegistryError::BadRequest(format!("the body is not a JSON object: {error}")),
        })
    }
}
