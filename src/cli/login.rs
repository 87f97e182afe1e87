//! `millstream login` and `logout`: get a token for a user and a password, and revoke it.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use millstream_api::users::LoginRequest;
use millstream_api::{route, timestamp};
use serde_json::json;

use crate::admin::client::{AdminClient, AdminConnection};
use crate::admin::credentials::{Credential, StoredCredentials, authority_of_environment, read_authority};
use crate::input::password::PasswordArgs;
use crate::input::units;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

/// `millstream login`.
#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The user
    #[arg(long, value_name = "USER", default_value = "admin")]
    user: String,

    #[command(flatten)]
    password: PasswordArgs,

    /// How long the login lasts, like 30m, 12h or 7d [default: 7d, which is the longest]
    #[arg(long, value_name = "TIME", value_parser = units::lifetime_ms)]
    valid_for: Option<i64>,

    /// A PEM file with the authority of the node's certificate, which is stored with the login [default: the file that
    /// MILLSTREAM_ADMIN_CA names, or public authorities]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,

    /// Print the token, and store nothing. Scripts set it as MILLSTREAM_TOKEN
    #[arg(long)]
    print: bool,
}

pub(super) fn login(args: &LoginArgs, output: &mut Output) -> Result<(), Failure> {
    let authority = match &args.ca {
        Some(path) => Some(read_authority(path)?),
        None => authority_of_environment()?,
    };
    let client = AdminClient::with_authority(&args.connection, authority.as_deref());
    client.greet()?;
    let password = args.password.read(&args.user)?;
    let request = LoginRequest { lifetime_ms: args.valid_for };
    let login = client.log_in(&args.user, &password, &request)?;
    if args.print {
        return output.result(&login, &login.token);
    }
    StoredCredentials::change(|stored| {
        // All brokers of a cluster accept the token, so it is stored for each address.
        for url in client.urls() {
            let before = stored.remove(&url).and_then(|known| known.authority.clone());
            let authority = authority.clone().or(before);
            let credential = Credential { user: args.user.clone(), token: login.token.clone(), authority };
            stored.insert(url, credential);
        }
    })?;
    let until = timestamp::format(login.listed.expires_ms);
    let line = format!("logged in at {} as {} until {until}", client.address(), args.user);
    output.result(&login.listed, line)
}

pub(super) fn logout(connection: &AdminConnection, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(connection);
    let mut known = StoredCredentials::read()?.0;
    known.retain(|known, _| client.urls().any(|url| url == *known));
    if known.is_empty() {
        // No login is stored for these addresses. The request revokes the token in MILLSTREAM_TOKEN, which scripts use.
        client.call(&route::LogOut::request())?;
    } else {
        StoredCredentials::change(|stored| stored.retain(|url, _| !known.contains_key(url)))?;
        // The addresses of a cluster may have the same token or different ones.
        let tokens: BTreeSet<&str> = known.values().map(|known| known.token.as_str()).collect();
        tokens.into_iter().try_for_each(|token| client.revoke(token)).map_err(|failure| {
            let why = "the login is deleted here, but its token stays valid until it expires";
            Failure::Incomplete(format!("{why}: {failure}"))
        })?;
    }
    let address = client.address();
    output.result(&json!({ "logged_out": address }), format_args!("logged out at {address}"))
}
