//! The configuration of `millstream up`: flags, the environment, a file, and the settings that secure the data
//! directory.

use std::ffi::OsString;
use std::fs::File;

use millstream_broker::config::{BrokerConfig, LoadError, Loaded, Sources};
use millstream_broker::security::unfit_cipher_suites;

use super::local_cluster::first_broker_dir;
use super::secure::{ADMIN, Security, SecuritySettings, with_protocol};
use super::tolerated::Tolerated;
use super::{SeedArgs, UpArgs};
use crate::input::password::read_password_file;
use crate::input::text::read_settings;
use crate::terminal::failure::{Failure, chain};
use crate::terminal::output::{Output, remark};

/// A value of `--join` that is at least this long and has no colon is a token, not an address.
const TOKEN_BYTES_MIN: usize = 90;

/// Reads the configuration, and the security of the node if it has any. The first start with `--secure` creates it.
pub(super) async fn read(
    args: &UpArgs,
    output: &Output,
) -> Result<(BrokerConfig, Option<Security>, Tolerated), Failure> {
    let path = args.config.as_deref();
    let text = path.map(|path| File::open(path).and_then(read_settings).map_err(Failure::reading(path)));
    let text = text.transpose()?;
    let file = path.zip(text.as_deref());
    let environment = text_variables(std::env::vars_os());
    let of_user = || Sources { security: None, file, environment: environment.clone(), flags: flags(args) };
    let wrong = |error: LoadError| Failure::Usage(chain(&error));
    let data_dir = BrokerConfig::data_dir_of(&of_user()).map_err(wrong)?;
    let has_secret = BrokerConfig::is_set_in(&of_user(), "cluster.secret.file").map_err(wrong)?;
    let settings = SecuritySettings::find(&data_dir, args.secure || has_secret)?;
    let token = args.join.iter().find(|member| is_token(member));
    if token.is_some() && settings.is_none() {
        // Otherwise the token would be taken for a malformed address, and the error would show it.
        let why = "--join has a token of `millstream cluster invite`, which works only with --secure";
        return Err(Failure::usage(why));
    }
    let mut loaded = BrokerConfig::load(&secured(of_user(), settings.as_ref())).map_err(wrong)?;
    let own_dir = if args.brokers.is_some() { first_broker_dir(&data_dir) } else { data_dir };
    // A node that can't start gets no certificate.
    Tolerated::check(&own_dir, loaded.unhonoured.clone())?;
    let password = loaded.config.admin_password_file.as_deref().map(read_password_file).transpose()?;
    if password.is_some() && settings.is_none() {
        let why = "admin.password.file needs a secured node: add --secret-file FILE, or --secure";
        return Err(Failure::usage(why));
    }
    let mut security = None;
    if let Some(mut settings) = settings {
        // The certificate needs host names from the configuration. Afterwards the configuration is read again, because
        // the settings of the new certificate are part of it.
        security = Some(settings.complete(&loaded.config, args, output.json()).await?);
        loaded = BrokerConfig::load(&secured(of_user(), Some(&settings))).map_err(wrong)?;
    }
    let Loaded { mut config, warnings, mut unhonoured } = loaded;
    if let Some(password) = password {
        config.set_first_user(ADMIN, password);
    }
    unhonoured.extend(unfit_cipher_suites(&config));
    let tolerated = Tolerated::check(&own_dir, unhonoured)?;
    // The brokers of a local cluster read the same file. The command that starts them has already printed the warnings.
    if !args.while_stdin_is_open {
        warnings.iter().for_each(|warning| remark(format_args!("warning: {warning}")));
    }
    Ok((config, security, tolerated))
}

/// Returns true if a value of `--join` is a token of `millstream cluster invite`.
pub(super) fn is_token(member: &str) -> bool {
    member.len() >= TOKEN_BYTES_MIN && !member.contains(':')
}

/// Parses `--node-id`: a number, or a name like that of a StatefulSet's pod.
pub(super) fn node_id(text: &str) -> Result<u32, &'static str> {
    let number =
        text.rsplit_once('-').filter(|(name, _)| !name.is_empty()).map_or(text, |(_, number)| number);
    number.parse().map_err(|_| "it is neither a number, nor a name that ends with one, like millstream-2")
}

/// Returns the sources with the settings of a secured node, if there are any.
fn secured<'a>(mut sources: Sources<'a>, security: Option<&'a SecuritySettings>) -> Sources<'a> {
    let Some(security) = security else { return sources };
    let listeners = sources.flags.iter_mut().filter(|(key, _)| *key == "listeners");
    listeners.for_each(|(_, value)| *value = with_protocol(value));
    Sources { security: Some(security.source()), ..sources }
}

fn flags(args: &UpArgs) -> Vec<(&'static str, String)> {
    let SeedArgs { seeds, secret_file, admin_password_file, recover, forget_cluster } = &args.seeds;
    let members: Vec<String> = args.join.iter().filter(|member| !is_token(member)).cloned().collect();
    // An empty value is an error of the configuration, so it must not be lost.
    let list = |values: &[String]| (!values.is_empty()).then(|| values.join(","));
    let flags = [
        ("data.dir", args.data_dir.as_ref().map(|dir| dir.display().to_string())),
        ("listeners", args.listen.clone()),
        ("registry.listener", args.registry.clone()),
        ("admin.listener", args.admin.clone()),
        ("inter.broker.listener", args.inter_broker.clone()),
        ("node.id", args.node_id.map(|id| id.to_string())),
        ("insecure.listeners", args.insecure.then(|| "true".to_owned())),
        ("cluster.join", list(&members)),
        ("cluster.seeds", list(seeds)),
        ("cluster.secret.file", list(secret_file)),
        ("admin.password.file", admin_password_file.clone()),
        ("cluster.forget.id", forget_cluster.clone()),
        ("cluster.recover.enable", recover.then(|| "true".to_owned())),
    ];
    flags.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Returns the environment variables that are UTF-8. It warns of the others, which can't be settings.
fn text_variables(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<(String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        let variable = name.to_str().zip(value.to_str());
        if variable.is_none() {
            let name = name.display();
            remark(format_args!("warning: the environment variable {name} is not UTF-8, and is ignored"));
        }
        variable.map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    variables.filter_map(text).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use super::*;

    /// Symptom: `up` panicked where any variable was not UTF-8, such as a file name in another encoding.
    #[test]
    fn environment_variables_that_are_not_utf8_are_ignored() {
        let variable = |name: &[u8], value: &[u8]| {
            (OsString::from_vec(name.to_vec()), OsString::from_vec(value.to_vec()))
        };
        let variables =
            [variable(b"A", b"1"), variable(b"B", b"caf\xe9"), variable(b"\xff", b""), variable(b"C", b"")];
        let found = text_variables(variables.into_iter());
        assert_eq!(found, [("A", "1"), ("C", "")].map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn a_node_id_may_be_the_name_of_a_pod() {
        assert_eq!(["7", "kafka-0", "my-2-kafka-12"].map(node_id), [Ok(7), Ok(0), Ok(12)]);
        for wrong in ["", "-1", "kafka", "kafka-", "$(POD_NAME)"] {
            assert!(node_id(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn addresses_are_not_taken_for_tokens() {
        assert!(is_token(&"x".repeat(TOKEN_BYTES_MIN)));
        for member in ["", "host", "host1:9192", &format!("{}.example:9192", "x".repeat(TOKEN_BYTES_MIN))] {
            assert!(!is_token(member), "{member}");
        }
    }
}
