//! The requests to one repository. They have no login until the registry asks for one.

use millstream_http::rustls::ClientConfig;
use serde_json::Value;
use ureq::http::header::WWW_AUTHENTICATE;
use ureq::http::{HeaderValue, Method, StatusCode};

use crate::challenge::Challenge;
use crate::docker_config;
use crate::error::RegistryError;
use crate::login::{Login, Secret};
use crate::reference::Reference;
use crate::transport::{Request, Response, Transport};
use crate::url::Url;
use crate::variables::Variables;

const TOKEN_BYTES_MAX: u64 = 256 * 1024;
/// Most characters of a registry's message that an error quotes.
const QUOTE_CHARS_MAX: usize = 200;

pub(crate) struct Session<'a> {
    pub(crate) reference: &'a Reference,
    transport: Transport<'a>,
    /// The URL of `/v2/`.
    api: Url,
    /// None until the registry asks for a login. The error says why one can't be read: public plugins need none.
    login: Option<Result<Option<Login>, String>>,
    authorization: Option<HeaderValue>,
    /// Passwords and tokens. A registry may repeat them in its messages.
    secrets: Vec<String>,
}

impl<'a> Session<'a> {
    pub(crate) fn open(
        reference: &'a Reference,
        variables: &'a Variables,
        tls: &'a dyn Fn() -> ClientConfig,
    ) -> Result<Self, RegistryError> {
        let (transport, api) = Transport::connect(reference, variables, tls)?;
        Ok(Self { reference, transport, api, login: None, authorization: None, secrets: Vec::new() })
    }

    /// Returns the URL of a path in the repository.
    pub(crate) fn url(&self, path: &str) -> Result<Url, RegistryError> {
        self.api.join(&format!("/v2/{}/{path}", self.reference.repository))
    }

    /// Sends a request, and logs in if the registry asks for it. Fails unless the status is that of a success.
    pub(crate) fn send(&mut self, mut request: Request<'_>) -> Result<Response, RegistryError> {
        let is_for_registry = request.url.has_origin_of(&self.api);
        request.authorization = self.authorization.clone().filter(|_| is_for_registry);
        let mut response = self.transport.send(&request)?;
        // Another host could name itself as the token service.
        if response.status == StatusCode::UNAUTHORIZED
            && is_for_registry
            && response.url.has_origin_of(&self.api)
            && let Some(authorization) = self.log_in(&response, &request.method)?
        {
            request.authorization = Some(authorization);
            response = self.transport.send(&request)?;
            self.authorization = request.authorization;
        }
        let is_from_registry = response.url.has_origin_of(&self.api);
        match (response.status.as_u16(), request.expected) {
            (200..=299, _) => Ok(response),
            (401 | 403, _) if is_from_registry => Err(self.denied(&response)),
            (404, Some((what, _))) => Err(RegistryError::NotFound { what, note: self.note(&response) }),
            _ => Err(self.unexpected(&response)),
        }
    }

    /// Returns the header that answers a challenge; none if there is nothing to answer with.
    fn log_in(&mut self, refusal: &Response, method: &Method) -> Result<Option<HeaderValue>, RegistryError> {
        let secret = self.secret();
        self.secrets.extend(secret.iter().flat_map(Secret::texts));
        let headers = refusal.headers.get_all(WWW_AUTHENTICATE).into_iter();
        let headers: Vec<&str> = headers.filter_map(|value| value.to_str().ok()).collect();
        match (Challenge::parse(&headers.join(",")), secret) {
            (_, Some(Secret::Token(token))) => Ok(header("Bearer", &token)),
            (Some(Challenge::Basic), Some(secret)) => {
                Ok(secret.basic().and_then(|login| header("Basic", &login)))
            }
            (Some(Challenge::Bearer { realm, service, scope }), secret) => {
                let actions = if method == Method::GET { "pull" } else { "pull,push" };
                let scope =
                    scope.unwrap_or_else(|| format!("repository:{}:{actions}", self.reference.repository));
                let token =
                    self.fetch_token(self.api.join(&realm)?, service.as_deref(), &scope, secret.as_ref())?;
                let authorization = header("Bearer", &token);
                self.secrets.push(token);
                Ok(authorization)
            }
            _ => Ok(None),
        }
    }

    fn secret(&mut self) -> Option<Secret> {
        let variables = self.transport.variables;
        let find = || match Login::of_variables(variables, self.reference.registry()) {
            Ok(Some(login)) => Ok(Some(login)),
            none => docker_config::find(variables, self.reference)?.map_or(none, |login| Ok(Some(login))),
        };
        let login = self.login.get_or_insert_with(find).as_ref().ok()?.as_ref()?;
        Some(login.secret.clone())
    }

    fn fetch_token(
        &self,
        realm: Url,
        service: Option<&str>,
        scope: &str,
        secret: Option<&Secret>,
    ) -> Result<String, RegistryError> {
        let mut fields: Vec<(&str, &str)> = service.map(|service| ("service", service)).into_iter().collect();
        let encode = |fields: &[(&str, &str)]| serde_urlencoded::to_string(fields).expect("they are texts");
        let expected = Some(("token", TOKEN_BYTES_MAX));
        let response = if let Some(Secret::RefreshToken(token)) = secret {
            fields.extend([("scope", scope), ("client_id", "millstream")]);
            fields.extend([("grant_type", "refresh_token"), ("refresh_token", token)]);
            let form = encode(&fields);
            let body = Some(("application/x-www-form-urlencoded", form.as_bytes()));
            self.transport.send(&Request { body, expected, ..Request::new(Method::POST, realm) })?
        } else {
            fields.extend(scope.split(' ').map(|scope| ("scope", scope)));
            let url = realm.with_query(&encode(&fields))?;
            let authorization = secret.and_then(Secret::basic).and_then(|login| header("Basic", &login));
            self.transport.send(&Request { expected, authorization, ..Request::new(Method::GET, url) })?
        };
        match response.status.as_u16() {
            200..=299 => {}
            400 | 401 | 403 => return Err(self.denied(&response)),
            _ => return Err(self.unexpected(&response)),
        }
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let mut tokens = ["token", "access_token"].into_iter().filter_map(|field| answer[field].as_str());
        let token = tokens.find(|token| !token.is_empty()).map(str::to_owned);
        token.ok_or(RegistryError::Malformed("its token service sends no token"))
    }

    fn denied(&self, response: &Response) -> RegistryError {
        let registry = self.reference.registry().to_owned();
        let note = self.note(response);
        match &self.login {
            Some(Ok(Some(login))) => {
                RegistryError::LoginRefused { registry, origin: login.origin.clone(), note }
            }
            Some(Err(reason)) => RegistryError::LoginNeeded { registry, note: format!(" ({reason})") },
            _ => RegistryError::LoginNeeded { registry, note },
        }
    }

    fn unexpected(&self, response: &Response) -> RegistryError {
        let status = response.status.to_string();
        RegistryError::Status { host: response.url.address(), status, note: self.note(response) }
    }

    /// Returns the registry's own message in parentheses, or nothing.
    fn note(&self, response: &Response) -> String {
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let Some(message) = answer["errors"][0]["message"].as_str() else { return String::new() };
        if self.secrets.iter().any(|secret| !secret.is_empty() && message.contains(secret)) {
            return String::new();
        }
        let shown: String = message.chars().take(QUOTE_CHARS_MAX).collect();
        format!(" ({})", shown.replace(char::is_control, " "))
    }
}

/// Returns none for a value that can't be sent.
fn header(scheme: &str, value: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_str(&format!("{scheme} {value}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}
