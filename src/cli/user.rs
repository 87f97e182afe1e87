//! `millstream user`: the users of a cluster, who log in with passwords, and their tokens.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use millstream_api::users::{CreateUserRequest, ListedToken, ListedUser, PasswordRequest};
use millstream_api::{route, timestamp};
use serde_json::json;

use crate::admin::client::{AdminClient, AdminConnection};
use crate::input::password::PasswordArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table};

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user with a password
    Create(PasswordOfArgs),
    /// Change the password of a user, and revoke the user's tokens
    Passwd(PasswordOfArgs),
    /// Delete a user, and revoke the user's tokens. The access control entries stay
    Delete(UserArgs),
    /// List the users
    List(AdminConnection),
    /// List the tokens that `millstream login` has made: all of them if you may change users, otherwise your own
    Tokens(AdminConnection),
    /// Revoke tokens
    Revoke(RevokeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct PasswordOfArgs {
    #[command(flatten)]
    of: UserArgs,

    #[command(flatten)]
    password: PasswordArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The user's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    user: String,
}

#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The ids of the tokens, as `millstream user tokens` lists them
    #[arg(required = true, value_parser = NonEmptyStringValueParser::new())]
    ids: Vec<String>,
}

pub(crate) fn run(command: UserCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        UserCommand::Create(args) => create(&args, output),
        UserCommand::Passwd(args) => set_password(&args, output),
        UserCommand::Delete(args) => {
            AdminClient::new(&args.connection).call(&route::DeleteUser::request(&args.user))?;
            output.result(&json!({ "deleted": args.user }), format_args!("deleted {}", args.user))
        }
        UserCommand::List(args) => list(&args, output),
        UserCommand::Tokens(args) => tokens(&args, output),
        UserCommand::Revoke(args) => {
            let client = AdminClient::new(&args.connection);
            for id in &args.ids {
                client.call(&route::RevokeToken::request(id))?;
            }
            output.result(&json!({ "revoked": args.ids }), format_args!("revoked {}", args.ids.join(", ")))
        }
    }
}

fn create(args: &PasswordOfArgs, output: &mut Output) -> Result<(), Failure> {
    let PasswordOfArgs { of, password } = args;
    let password = password.read_new(&of.user)?;
    let request = CreateUserRequest { user: of.user.clone(), password: password.to_string() };
    let user = AdminClient::new(&of.connection).send(&route::CreateUser::request(), &request)?;
    output.result(&user, format_args!("created {}", user.user))
}

fn set_password(args: &PasswordOfArgs, output: &mut Output) -> Result<(), Failure> {
    let PasswordOfArgs { of, password } = args;
    let password = password.read_new(&of.user)?;
    let request = PasswordRequest { password: password.to_string() };
    let user = AdminClient::new(&of.connection).send(&route::SetPassword::request(&of.user), &request)?;
    output.result(&user, format_args!("changed the password of {}, who must log in again", user.user))
}

fn list(connection: &AdminConnection, output: &mut Output) -> Result<(), Failure> {
    let users = AdminClient::new(connection).call(&route::ListUsers::request())?;
    let mut table = Table::new(["USER", "MECHANISMS"]);
    for ListedUser { user, mechanisms } in &users {
        table.row([&user, &mechanisms.join(", ")]);
    }
    output.result(&users, table)
}

fn tokens(connection: &AdminConnection, output: &mut Output) -> Result<(), Failure> {
    let tokens = AdminClient::new(connection).call(&route::ListTokens::request())?;
    let mut table = Table::new(["ID", "USER", "CREATED", "EXPIRES"]);
    for ListedToken { id, user, created_ms, expires_ms } in &tokens {
        table.row([&id, &user, &timestamp::format(*created_ms), &timestamp::format(*expires_ms)]);
    }
    output.result(&tokens, table)
}
