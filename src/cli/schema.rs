//! `millstream schema`: the subjects of a schema registry, and their versions.

mod file;
mod import;
mod show;

use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Value, json};
use ureq::http::Method;

use self::file::SchemaFile;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::admin::registry::{REGISTRY_LOGIN, RegistryClient, Version, found, path_of};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, remark, safe};

/// How long a registry may take to answer.
const TIMEOUT: Duration = Duration::from_secs(60);

const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];

#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// List the subjects, or the versions of one
    List(show::ListArgs),
    /// Print a schema: a version of a subject, or the one with an id
    Get(show::GetArgs),
    /// Register a file as the next version of a subject, unless the subject has it already
    Register(RegisterArgs),
    /// Check that a file could be registered, and change nothing. Fails with the reasons if it is not compatible
    Check(CheckArgs),
    /// Delete a subject, or one of its versions
    Delete(DeleteArgs),
    /// Copy all subjects of another registry, with their ids. Can be repeated
    Import(import::ImportArgs),
}

/// The registry that a command works on.
#[derive(Debug, Args)]
struct RegistryAddress {
    #[command(flatten)]
    connection: AdminConnection,

    /// Use the schema registry at this URL in place of the node's. Its login is USER:PASSWORD or a token in
    /// MILLSTREAM_REGISTRY_LOGIN
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
}

impl RegistryAddress {
    fn client(&self) -> Result<RegistryClient, Failure> {
        match &self.registry {
            Some(url) => RegistryClient::at(url, None, REGISTRY_LOGIN, TIMEOUT),
            None => Ok(RegistryClient::Node(AdminClient::with_timeout(&self.connection, TIMEOUT))),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    address: RegistryAddress,

    /// The subject: TOPIC-value for the values of a topic, TOPIC-key for its keys
    subject: String,

    #[command(flatten)]
    file: SchemaFile,

    /// Accept a new SUBJECT although SUBJECT-value exists
    #[arg(long)]
    new_subject: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    #[command(flatten)]
    schema: CheckArgs,

    /// Check the schema at this compatibility level, which the subject keeps unless the schema is refused
    #[arg(long, value_name = "LEVEL", value_parser = LEVELS, ignore_case = true)]
    compatibility: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    address: RegistryAddress,

    subject: String,

    /// Delete only this version: a number, or latest
    #[arg(id = "number", value_name = "VERSION", value_parser = file::version)]
    version: Option<file::VersionChoice>,

    /// Also forget the schemas: records that were written with them can't be decoded any more
    #[arg(long)]
    permanent: bool,
}

pub(crate) fn run(command: SchemaCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        SchemaCommand::List(args) => show::list(&args, output),
        SchemaCommand::Get(args) => show::get(&args, output),
        SchemaCommand::Register(args) => register(&args, output),
        SchemaCommand::Check(args) => check(&args, output),
        SchemaCommand::Delete(args) => delete(&args, output),
        SchemaCommand::Import(args) => import::run(&args, output),
    }
}

fn register(args: &RegisterArgs, output: &mut Output) -> Result<(), Failure> {
    let CheckArgs { address, subject, file, .. } = &args.schema;
    let client = address.client()?;
    refuse_topic_name(&client, &args.schema)?;
    let definition = file.read(&client, subject)?;
    let known = client.look_up(subject, &definition, "")?;
    let is_new = known.is_none();
    let register = || match known {
        Some(known) => Ok(known),
        None => {
            let path = path_of("/subjects", subject);
            client.send::<Value>(Method::POST, &format!("{path}/versions"), &definition)?;
            // Older registries answer only with the id.
            client.send(Method::POST, &path, &definition)
        }
    };
    let registered = match &args.compatibility {
        Some(level) => at_level(&client, subject, &level.to_ascii_uppercase(), register)?,
        None => register()?,
    };
    let (version, id) = (registered.version, registered.id);
    let is_of_topic = subject.ends_with("-value") || subject.ends_with("-key");
    if is_new && version == 1 && !is_of_topic && !args.schema.new_subject && !output.json() {
        remark(format_args!(
            "no topic uses this subject: the schema of a topic {subject} would belong in {subject}-value"
        ));
    }
    match (output.json(), is_new) {
        (true, _) => output.document(
            &json!({"subject": subject, "version": version, "id": id, "format": definition.format, "is_new": is_new}),
        ),
        (false, true) => output.line(format_args!("registered version {version} of {subject}, with id {id}")),
        (false, false) => output.line(format_args!("{subject} has this schema already: version {version}, id {id}")),
    }
}

/// Sets a subject's level and runs `register`. Restores the subject's settings if that fails.
fn at_level(
    client: &RegistryClient,
    subject: &str,
    level: &str,
    register: impl FnOnce() -> Result<Version, Failure>,
) -> Result<Version, Failure> {
    let path = path_of("/config", subject);
    let before: Option<Value> = client.find(&path)?;
    let put = |config: &Value| client.send::<Value>(Method::PUT, &path, config).map(drop);
    put(&json!({"compatibility": level}))?;
    let restore = || match before.as_ref().map(|config| (config, config["compatibilityLevel"].as_str())) {
        Some((_, Some(old))) => put(&json!({"compatibility": old})),
        other => {
            client.send::<Value>(Method::DELETE, &path, &())?;
            other.map_or(Ok(()), |(settings, _)| put(settings))
        }
    };
    register().inspect_err(|_| {
        if let Err(failure) = restore() {
            remark(format_args!("{subject} still has the level {level}: {failure}"));
        }
    })
}

/// Refuses the name of a topic in place of its subject. A new subject is compatible with everything.
fn refuse_topic_name(client: &RegistryClient, args: &CheckArgs) -> Result<(), Failure> {
    let CheckArgs { subject, new_subject, .. } = args;
    let meant = format!("{subject}-value");
    // The user may not be allowed to see that subject.
    let exists = client.versions(&meant, false).is_ok_and(|versions| !versions.is_empty());
    if *new_subject || !exists || client.versions(subject, false).is_ok_and(|versions| !versions.is_empty()) {
        return Ok(());
    }
    Err(Failure::Incomplete(format!(
        "there is no subject {subject}: did you mean {meant}? If not, add --new-subject"
    )))
}

#[derive(Deserialize)]
struct Compatibility {
    is_compatible: bool,
    messages: Option<Vec<String>>,
}

fn check(args: &CheckArgs, output: &mut Output) -> Result<(), Failure> {
    let CheckArgs { address, subject, file, .. } = args;
    let client = address.client()?;
    refuse_topic_name(&client, args)?;
    let definition = file.read(&client, subject)?;
    // A version that exists can be registered again, even if it does not fit the later ones.
    let known = client.look_up(subject, &definition, "")?.map(|known| known.version);
    let is_first = known.is_none() && client.versions(subject, false)?.is_empty();
    let Compatibility { is_compatible, messages } = match known {
        Some(_) => Compatibility { is_compatible: true, messages: None },
        None => {
            let versions = if is_first { "versions/latest" } else { "versions" };
            let path = format!("{}/{versions}?verbose=true", path_of("/compatibility/subjects", subject));
            client.send(Method::POST, &path, &definition)?
        }
    };
    let messages = messages.unwrap_or_default();
    if output.json() {
        let outcome = json!({"subject": subject, "is_compatible": is_compatible, "messages": messages, "version": known});
        output.document(&outcome)?;
    } else if let Some(version) = known {
        output.line(format_args!("compatible: it is version {version} of {subject}"))?;
    } else if is_compatible && is_first {
        output.line(format_args!("compatible: it would be the first version of {subject}"))?;
    } else if is_compatible {
        output.line(format_args!("compatible with {subject}"))?;
    } else {
        messages.iter().try_for_each(|message| output.line(safe(message)))?;
    }
    match is_compatible {
        true => Ok(()),
        false => Err(Failure::Incomplete(format!("{} is not compatible with {subject}", file.name()))),
    }
}

fn delete(args: &DeleteArgs, output: &mut Output) -> Result<(), Failure> {
    let DeleteArgs { address, subject, version, permanent } = args;
    let client = address.client()?;
    let mut path = path_of("/subjects", subject);
    if let Some(version) = version {
        // After the soft delete, `latest` would be another version.
        path = format!("{path}/versions/{}", version.number(&client, subject)?);
    }
    let deleted = client.send::<Value>(Method::DELETE, &path, &());
    let deleted = match permanent {
        true => {
            found(deleted).and_then(|_| client.send(Method::DELETE, &format!("{path}?permanent=true"), &()))
        }
        false => deleted,
    };
    let versions = match deleted? {
        Value::Array(versions) => versions,
        version => vec![version],
    };
    let document = json!({"subject": subject, "versions": versions, "permanent": permanent});
    let numbers = Vec::from_iter(versions.iter().map(Value::to_string)).join(", ");
    let noun = if versions.len() == 1 { "version" } else { "versions" };
    let effect = if *permanent { " permanently" } else { "; existing records can still be decoded" };
    output.result(&document, format_args!("deleted {noun} {numbers} of {subject}{effect}"))
}
