//! A password or a token for a registry.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::reference::registry_name;
use crate::variables::{PASSWORD, REGISTRY, TOKEN, USERNAME, Variables};

/// It has no `Debug`, so that no log can show it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Secret {
    Password {
        user: String,
        password: String,
    },
    /// The token service exchanges it for a token. Docker calls it an identity token.
    RefreshToken(String),
    /// The registry accepts it as it is.
    Token(String),
}

#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) secret: Secret,
    /// The place where the login was found, for messages.
    pub(crate) origin: String,
}

impl Login {
    /// Returns the login of the variables if it is meant for this registry. A pipeline may name any registry, so a
    /// login that names none goes to none. The error says why a login can't be used.
    pub(crate) fn of_variables(variables: &Variables, registry: &str) -> Result<Option<Self>, String> {
        if variables.get(REGISTRY).is_some_and(|named| registry_name(named) != registry) {
            return Ok(None);
        }
        let secret = match (variables.get(USERNAME), variables.get(PASSWORD), variables.get(TOKEN)) {
            (None, None, None) => return Ok(None),
            _ if variables.get(REGISTRY).is_none() => {
                return Err(format!("the login in the environment is not sent without {REGISTRY}"));
            }
            (Some(user), Some(password), _) => {
                let password = password.trim_end_matches(['\r', '\n']).to_owned();
                Secret::Password { user: user.trim().to_owned(), password }
            }
            (_, _, Some(token)) => Secret::Token(token.trim().to_owned()),
            _ => return Err(format!("only one of {USERNAME} and {PASSWORD} is set")),
        };
        Ok(Some(Self { secret, origin: "the flags or the environment".to_owned() }))
    }
}

impl Secret {
    /// Returns the value of a password in HTTP's scheme Basic.
    pub(crate) fn basic(&self) -> Option<String> {
        let Self::Password { user, password } = self else { return None };
        Some(BASE64_STANDARD.encode(format!("{user}:{password}")))
    }

    /// Returns the texts that no message may show.
    pub(crate) fn texts(&self) -> Vec<String> {
        let (Self::Password { password: text, .. } | Self::RefreshToken(text) | Self::Token(text)) = self;
        self.basic().into_iter().chain([text.clone()]).collect()
    }
}
