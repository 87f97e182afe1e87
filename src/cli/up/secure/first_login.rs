//! The first login: a new password of the user admin, which is shown once, and files with which clients connect.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use millstream_node::Node;
use serde::Serialize;
use zeroize::Zeroizing;

use super::{Security, private_files};
use crate::terminal::failure::{Failure, chain};
use crate::terminal::output::Output;

/// The user who may do everything in a new cluster.
pub(in crate::cli::up) const ADMIN: &str = "admin";
const JAVA_SETTINGS: &str = "client.properties";
const KCAT_SETTINGS: &str = "kcat.conf";
/// Stands for the password in the second line of these files.
const PLACEHOLDER: &str = "PASSWORD";

/// Letters and digits that are not mistaken for each other.
const CHARACTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// With 32 characters, this is as hard to guess as a key of 130 bits.
const PASSWORD_LENGTH: usize = 26;

/// The new password of the user admin, with the files and addresses that clients need.
pub(crate) struct FirstLogin<'a> {
    security: &'a Security,
    password: Zeroizing<String>,
    /// The file that has the password, if the user has named one.
    password_file: Option<&'a Path>,
    /// Addresses for Kafka clients.
    bootstrap: String,
    /// URLs of the admin listeners.
    admin: String,
}

/// The part of the ready document about the first login.
#[derive(Serialize)]
pub(crate) struct LoginDocument<'a> {
    user: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    password_file: Option<&'a Path>,
    authorities: &'a Path,
    client_properties: PathBuf,
    kcat_conf: PathBuf,
    admin: &'a str,
}

impl<'a> FirstLogin<'a> {
    /// Sets a new password of the user admin, and creates the user if there is none.
    pub(crate) async fn create(
        security: &'a Security,
        node: &Node,
        password_file: Option<&'a Path>,
    ) -> Result<Self, Failure> {
        let password = new_password()?;
        set_password(node, &password).await?;
        let mut address = security.address.clone();
        if address.port == 0 {
            address.port = node.kafka_address().port();
        }
        Self::new(security, password, password_file, address.to_string(), node.admin_url())
    }

    /// Writes the files for a password that was set.
    pub(crate) fn new(
        security: &'a Security,
        password: Zeroizing<String>,
        password_file: Option<&'a Path>,
        bootstrap: String,
        admin: String,
    ) -> Result<Self, Failure> {
        let authorities = security.authorities.display().to_string();
        private_files::write(&security.dir.join(JAVA_SETTINGS), &java_settings(&bootstrap, &authorities))?;
        private_files::write(&security.dir.join(KCAT_SETTINGS), &kcat_settings(&bootstrap, &authorities))?;
        if let Some(path) = password_file {
            write_password(path, &password).map_err(Failure::writing(path))?;
        }
        Ok(Self { security, password, password_file, bootstrap, admin })
    }

    pub(crate) fn document(&self) -> LoginDocument<'_> {
        LoginDocument {
            user: ADMIN,
            password: self.password_file.is_none().then_some(self.password.as_str()),
            password_file: self.password_file,
            authorities: &self.security.authorities,
            client_properties: self.security.dir.join(JAVA_SETTINGS),
            kcat_conf: self.security.dir.join(KCAT_SETTINGS),
            admin: &self.admin,
        }
    }

    /// Shows the password, and how clients connect.
    pub(crate) fn show(&self, output: &mut Output) -> Result<(), Failure> {
        output.line(format_args!(
            "\nClients need TLS and a password now. The administrator is the user {ADMIN}."
        ))?;
        match self.password_file {
            Some(path) => output.line(format_args!("The password is in {}.", path.display()))?,
            None => output
                .line(format_args!("The password, which is not shown again: {}", self.password.as_str()))?,
        }
        output.line(self.guide())
    }

    /// Called when the user has got the password.
    pub(crate) fn was_shown(&self) -> Result<(), Failure> {
        self.security.password_is_known()
    }

    fn guide(&self) -> String {
        let Self { bootstrap, admin, security, .. } = self;
        let authorities = security.authorities.display();
        let java = security.dir.join(JAVA_SETTINGS);
        let (java, kcat) = (java.display(), security.dir.join(KCAT_SETTINGS));
        let kcat = kcat.display();
        format!(
            "
These files are for clients. Write the password in place of {PLACEHOLDER} in line 2 of each:
  {java}
  {kcat}

kcat            kcat -F {kcat} -L
Kafka's tools   kafka-topics.sh --bootstrap-server {bootstrap} --command-config {java} --list
millstream      millstream topic list --client-config {java}
                millstream login --admin {admin} --ca {authorities}
Python          from confluent_kafka import Producer
                producer = Producer({{
                    \"bootstrap.servers\": \"{bootstrap}\", \"ssl.ca.location\": \"{authorities}\",
                    \"security.protocol\": \"SASL_SSL\", \"sasl.mechanism\": \"SCRAM-SHA-512\",
                    \"sasl.username\": \"{ADMIN}\", \"sasl.password\": \"{PLACEHOLDER}\"}})
                producer.produce(\"orders\", b\"hello\")
                producer.flush()

docs/guides/security.md says how to create users and to give them permissions."
        )
    }
}

pub(super) async fn set_password(node: &Node, password: &str) -> Result<(), Failure> {
    let set = node.parts.broker.set_password(ADMIN, password).await;
    set.map_err(|error| {
        Failure::Node(format!("can't set the password of the user {ADMIN}: {}", chain(&error)))
    })
}

fn new_password() -> Result<Zeroizing<String>, Failure> {
    let mut random = Zeroizing::new([0_u8; PASSWORD_LENGTH]);
    let filled = getrandom::fill(random.as_mut_slice());
    filled.map_err(|error| Failure::Node(format!("the system has no random numbers: {error}")))?;
    // The text must not grow, because that would leave a copy in memory.
    let mut password = Zeroizing::new(String::with_capacity(PASSWORD_LENGTH));
    for byte in random.iter() {
        password.push(char::from(CHARACTERS[usize::from(*byte) % CHARACTERS.len()]));
    }
    Ok(password)
}

fn write_password(path: &Path, password: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{password}")?;
    file.sync_all()
}

/// Returns the settings for Kafka's tools, and for other clients in Java.
fn java_settings(bootstrap: &str, authorities: &str) -> String {
    // Java reads a backslash as the beginning of an escape.
    let authorities = authorities.replace('\\', "\\\\");
    format!(
        "# Write the password of the user {ADMIN} in place of {PLACEHOLDER} in the next line.\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{ADMIN}\" \
         password=\"{PLACEHOLDER}\";\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         security.protocol=SASL_SSL\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={authorities}\n\
         bootstrap.servers={bootstrap}\n"
    )
}

/// Returns the settings for kcat, and for other clients that use librdkafka.
fn kcat_settings(bootstrap: &str, authorities: &str) -> String {
    format!(
        "# Write the password of the user {ADMIN} in place of {PLACEHOLDER} in the next line.\n\
         sasl.password={PLACEHOLDER}\n\
         sasl.username={ADMIN}\n\
         sasl.mechanisms=SCRAM-SHA-512\n\
         security.protocol=SASL_SSL\n\
         ssl.ca.location={authorities}\n\
         bootstrap.servers={bootstrap}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_long_and_random() {
        let (one, other) = (new_password().unwrap(), new_password().unwrap());
        assert_eq!(one.len(), PASSWORD_LENGTH);
        assert!(one.bytes().all(|byte| CHARACTERS.contains(&byte)), "{}", *one);
        assert_ne!(one, other);
    }

    #[test]
    fn the_second_line_of_each_file_has_the_place_of_the_password() {
        for text in [java_settings("a:9092", "/d/ca.pem"), kcat_settings("a:9092", "/d/ca.pem")] {
            let settings: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
            let with_place: Vec<_> = settings.iter().filter(|line| line.contains(PLACEHOLDER)).collect();
            assert_eq!(with_place, [&text.lines().nth(1).unwrap()]);
            assert!(settings.contains(&"security.protocol=SASL_SSL"), "{text}");
        }
    }

    #[test]
    fn a_file_for_the_password_is_new_and_private() {
        use std::os::unix::fs::PermissionsExt as _;

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        write_password(&path, "secret").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "secret\n");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(write_password(&path, "other").is_err());
    }
}
