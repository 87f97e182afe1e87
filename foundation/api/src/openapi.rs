//! Derives an OpenAPI 3.1 document from the routes and their types.

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use crate::error::ErrorBody;
use crate::plugins::SIGNATURE_HEADER;
use crate::request::{Component, Empty, Lines, Method, Text};

const JSON: &str = "application/json";
const WASM: &str = "application/wasm";

/// The responses to failed requests: the status, the name of the component, and its description.
const ERRORS: [(&str, &str, &str); 5] = [
    ("401", "Unauthorized", "The request has no valid login."),
    ("403", "Forbidden", "The client lacks a permission, or is a web page of another site."),
    (
        "4XX",
        "Refused",
        "The request is invalid, names something that does not exist, or conflicts with the present state.",
    ),
    ("503", "Unavailable", "The same request may work later."),
    ("5XX", "Failed", "The node has failed."),
];

/// Returns a media type and its schema, or none if there is no content.
type DescribeContent = fn(&mut SchemaGenerator) -> Option<(&'static str, Value)>;

/// A route, without its Rust types.
#[derive(Debug, Clone, Copy)]
pub struct Description {
    pub id: &'static str,
    pub method: Method,
    pub path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) statuses: &'static [u16],
    pub(crate) query: DescribeContent,
    pub(crate) body: DescribeContent,
    pub(crate) response: DescribeContent,
}

/// The type of a query, a body or a response.
pub(crate) trait Content {
    fn content(schemas: &mut SchemaGenerator) -> Option<(&'static str, Value)>;
}

impl<T: JsonSchema> Content for T {
    fn content(schemas: &mut SchemaGenerator) -> Option<(&'static str, Value)> {
        Some((JSON, schemas.subschema_for::<T>().to_value()))
    }
}

impl Content for Empty {
    fn content(_: &mut SchemaGenerator) -> Option<(&'static str, Value)> {
        None
    }
}

impl Content for Component {
    fn content(_: &mut SchemaGenerator) -> Option<(&'static str, Value)> {
        Some((WASM, json!({})))
    }
}

impl Content for Text {
    fn content(_: &mut SchemaGenerator) -> Option<(&'static str, Value)> {
        Some(("text/plain", json!({"type": "string"})))
    }
}

impl<T: JsonSchema> Content for Lines<T> {
    fn content(schemas: &mut SchemaGenerator) -> Option<(&'static str, Value)> {
        Some(("application/x-ndjson", schemas.subschema_for::<T>().to_value()))
    }
}

/// Returns the document. Each route comes with a text about the permission that it needs; none if it needs no login.
pub fn document(routes: Vec<(Description, Option<String>)>) -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|of| of.definitions_path = "/components/schemas".into());
    // A type can have different required fields in a request and in a response. Only the second form gets the name.
    let mut requests = settings.clone().with(|of| of.inline_subschemas = true).into_generator();
    let mut responses = settings.for_serialize().into_generator();
    let mut paths = json!({});
    for (route, needs) in routes {
        let mut operation = route.operation(&mut requests, &mut responses);
        match needs {
            Some(needs) => operation["description"] = needs.into(),
            None => operation["security"] = json!([]),
        }
        paths[route.path][format!("{:?}", route.method).to_lowercase()] = operation;
    }
    let error = responses.subschema_for::<ErrorBody>();
    let mut errors = json!({});
    for (_, name, description) in ERRORS {
        errors[name] = json!({"description": description, "content": {JSON: {"schema": error}}});
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Millstream admin listener",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Any broker answers for the whole cluster. Logins and permissions apply only if the listener has security.",
        },
        "security": [{}, {"password": []}, {"token": []}, {"certificate": []}],
        "paths": paths,
        "components": {
            "schemas": responses.take_definitions(true),
            "responses": errors,
            "securitySchemes": {
                "password": {"type": "http", "scheme": "basic"},
                "token": {"type": "http", "scheme": "bearer", "description": "A token from `POST /v1/login`."},
                "certificate": {"type": "mutualTLS"},
            },
        },
    })
}

impl Description {
    fn operation(&self, requests: &mut SchemaGenerator, responses: &mut SchemaGenerator) -> Value {
        let mut operation = json!({"operationId": self.id, "summary": self.summary});
        let mut parameters = self.parameters(requests);
        if let Some((media_type, schema)) = (self.body)(requests) {
            operation["requestBody"] = json!({"required": true, "content": {media_type: {"schema": schema}}});
            if media_type == WASM {
                parameters.push(json!({
                    "name": SIGNATURE_HEADER, "in": "header", "schema": {"type": "string"},
                    "description": "The component's signature file, in base64.",
                }));
            }
        }
        if !parameters.is_empty() {
            operation["parameters"] = parameters.into();
        }
        let mut success = json!({"description": "Success."});
        if let Some((media_type, schema)) = (self.response)(responses) {
            success["content"] = json!({media_type: {"schema": schema}});
        }
        for status in self.statuses {
            operation["responses"][status.to_string()] = success.clone();
        }
        for (status, name, _) in ERRORS {
            operation["responses"][status] = json!({"$ref": format!("#/components/responses/{name}")});
        }
        operation
    }

    /// Returns the parameters of the path and of the query.
    fn parameters(&self, requests: &mut SchemaGenerator) -> Vec<Value> {
        let names = self.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let of_path =
            |name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}});
        let mut parameters: Vec<Value> = names.map(of_path).collect();
        let Some((_, query)) = (self.query)(requests) else { return parameters };
        for (name, schema) in query["properties"].as_object().into_iter().flatten() {
            let is_required = query["required"].as_array().is_some_and(|all| all.iter().any(|of| of == name));
            let mut parameter =
                json!({"name": name, "in": "query", "required": is_required, "schema": schema});
            if let Some(description) = schema.get("description") {
                parameter["description"] = description.clone();
            }
            parameters.push(parameter);
        }
        parameters
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route;

    fn of_all_routes() -> Value {
        document(route::all().into_iter().map(|route| (route, None)).collect())
    }

    fn references(value: &Value) -> Vec<&str> {
        match value {
            Value::Object(fields) => {
                let own = fields.get("$ref").and_then(Value::as_str);
                own.into_iter().chain(fields.values().flat_map(references)).collect()
            }
            Value::Array(values) => values.iter().flat_map(references).collect(),
            _ => Vec::new(),
        }
    }

    #[test]
    fn each_reference_resolves() {
        let document = of_all_routes();
        let references = references(&document);
        assert!(references.contains(&"#/components/schemas/Stage"));
        for reference in references {
            let target = reference.strip_prefix('#').and_then(|pointer| document.pointer(pointer));
            assert!(target.is_some(), "{reference}");
        }
    }

    #[test]
    fn parameters_and_bodies_are_described() {
        let paths = &of_all_routes()["paths"];
        let parameters = paths["/v1/tap"]["get"]["parameters"].as_array().unwrap();
        let required = parameters.iter().filter(|parameter| parameter["required"] == true);
        assert_eq!(required.map(|parameter| &parameter["name"]).collect::<Vec<_>>(), ["pipeline", "stage"]);
        let reset = &paths["/v1/pipelines/{pipeline}/reset"]["post"];
        assert_eq!(reset["parameters"][0]["in"], "path");
        assert_eq!(reset["requestBody"]["content"][JSON]["schema"]["properties"]["to"]["type"], "string");
        assert_eq!(paths["/v1/login"]["delete"]["responses"]["204"].get("content"), None);
    }
}
