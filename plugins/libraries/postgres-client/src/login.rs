//! The start of a session: TLS, the startup message, and the password.

use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};

use crate::wire::Wire;
use crate::{Failure, Reader, Result, Settings};

const PROTOCOL_3: u32 = 3 << 16;
/// The SQLSTATE of a login that pg_hba.conf does not allow.
const NOT_AUTHORIZED: &str = "28000";

/// The codes of the server's authentication messages.
const ACCEPTED: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Connects and logs in. The server's ReadyForQuery is still to be read.
pub(crate) fn log_in(settings: &Settings, more: &[(&str, &str)]) -> Result<Wire> {
    let Settings { user, database, .. } = settings;
    if user.contains('\0') || database.contains('\0') {
        return Err(Failure::stop("`user` and `database` can't have a zero byte"));
    }
    let mut wire = Wire::connect(settings)?;
    let uses_tls = settings.uses_tls() || wire.socket.requires_tls();
    let certificate_hash = if uses_tls { wire.start_tls()? } else { None };
    let mut startup = PROTOCOL_3.to_be_bytes().to_vec();
    let usual = [
        ("user", &**user),
        ("database", database),
        ("client_encoding", "UTF8"),
        ("application_name", "millstream"),
    ];
    for (name, value) in usual.iter().chain(more) {
        startup.extend([name.as_bytes(), b"\0", value.as_bytes(), b"\0"].concat());
    }
    wire.put_untagged(&[&startup, b"\0"])?;
    let (mut code, data) = request(&mut wire).map_err(|failure| with_remedy(failure, settings, uses_tls))?;
    match code {
        ACCEPTED => return Ok(wire),
        CLEARTEXT => wire.put(b'p', &[&password(settings)?, b"\0"])?,
        MD5 => {
            let salt = data.try_into().map_err(|_| Failure::malformed())?;
            wire.put(b'p', &[md5_hash(user.as_bytes(), &password(settings)?, salt).as_bytes(), b"\0"])?;
        }
        SASL => scram(&mut wire, &data, &password(settings)?, certificate_hash)?,
        _ => return Err(unsupported()),
    }
    (code, _) = request(&mut wire)?;
    if code == ACCEPTED { Ok(wire) } else { Err(Failure::malformed()) }
}

/// Adds the setting that may help if the server refuses a login before it asks for a password.
fn with_remedy(failure: Failure, settings: &Settings, uses_tls: bool) -> Failure {
    if failure.code != NOT_AUTHORIZED {
        return failure;
    }
    let remedy = match uses_tls {
        true => format!(
            "a client certificate, grant \"tls://{}?sslcert=SECRET&sslkey=SECRET\"",
            settings.address()
        ),
        false => "TLS, set `tls: true` in `connection`".to_owned(),
    };
    Failure { message: format!("{}; if pg_hba.conf asks for {remedy}", failure.message), ..failure }
}

fn scram(wire: &mut Wire, offered: &[u8], password: &[u8], certificate_hash: Option<Vec<u8>>) -> Result {
    let offers = |name: &str| offered.split(|byte| *byte == 0).any(|offer| offer == name.as_bytes());
    let (mechanism, binding) = match certificate_hash {
        Some(hash) if offers(SCRAM_SHA_256_PLUS) => {
            (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
        }
        _ if !offers(SCRAM_SHA_256) => return Err(unsupported()),
        Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
        None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
    };
    let mut scram = ScramSha256::new(password, binding);
    let length = (scram.message().len() as u32).to_be_bytes();
    wire.put(b'p', &[mechanism.as_bytes(), b"\0", &length, scram.message()])?;
    let failed =
        |error| Failure::stop(format!("the server does not prove that it knows the password: {error}"));
    let (SASL_CONTINUE, challenge) = request(wire)? else { return Err(Failure::malformed()) };
    scram.update(&challenge).map_err(failed)?;
    wire.put(b'p', &[scram.message()])?;
    let (SASL_FINAL, proof) = request(wire)? else { return Err(Failure::malformed()) };
    scram.finish(&proof).map_err(failed)
}

/// Sends the queued messages, and returns the code and the data of the next authentication message.
fn request(wire: &mut Wire) -> Result<(u32, Vec<u8>)> {
    wire.flush()?;
    match wire.receive()? {
        b'R' => {
            let mut reader = Reader(wire.body());
            Ok((reader.u32()?, reader.0.to_vec()))
        }
        b'E' => Err(Failure::of_server(wire.body())),
        _ => Err(Failure::malformed()),
    }
}

fn password(settings: &Settings) -> Result<Vec<u8>> {
    let Some(password) = &settings.password else {
        return Err(Failure::stop("the server asks for a password: add `password: {secret: NAME}`"));
    };
    Ok(password.reveal()?)
}

fn unsupported() -> Failure {
    let reason = "the server asks for a kind of login that is not supported: allow scram-sha-256, md5 or password in \
                  pg_hba.conf";
    Failure::stop(reason)
}
