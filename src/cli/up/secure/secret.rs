//! The shared secret of a cluster (`cluster.secret.file`). Every broker derives the same authority from it, and signs
//! its own certificate. So TLS between two brokers proves that both know the secret, and neither sends it.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use millstream_broker::config::BrokerConfig;
use millstream_broker::metadata::is_member_dir;
use millstream_broker::security::Authority;
use zeroize::Zeroizing;

use super::{AUTHORITIES, AUTHORITY, private_files};
use crate::input::text::Utf8Reader;
use crate::terminal::failure::{Failure, chain};

/// Everyone who connects gets a certificate, and can try secrets against it without a limit.
const SECRET_BYTES_MIN: usize = 32;
const SECRET_BYTES_MAX: usize = 4096;

/// Returns the authority of the secret in each file.
pub(in crate::cli) fn authorities_of(files: &[PathBuf]) -> Result<Vec<Authority>, Failure> {
    files.iter().map(|path| authority_of(path)).collect()
}

fn authority_of(path: &Path) -> Result<Authority, Failure> {
    // The memory must not grow, because that would leave a copy.
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * SECRET_BYTES_MAX));
    let read = |file| Utf8Reader::new(file).take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    File::open(path).and_then(read).map_err(Failure::reading(path))?;
    let secret = bytes.trim_ascii();
    if secret.len() < SECRET_BYTES_MIN || bytes.len() > SECRET_BYTES_MAX {
        return Err(Failure::Usage(format!(
            "the secret in {} must have {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} characters: make one with \
             `openssl rand -hex 32`",
            path.display()
        )));
    }
    Authority::from_secret(secret).map_err(|error| Failure::Node(chain(&error)))
}

/// Returns the authorities of the configured secrets, after checking that they fit the files in `dir`. Writes nothing.
pub(super) fn read(config: &BrokerConfig, dir: &Path, is_own: bool) -> Result<Vec<Authority>, Failure> {
    let Some(files) = &config.cluster_secret_file else { return Ok(Vec::new()) };
    let is_unchanged = is_own
        && config.ssl_authority_location == Some(dir.join(AUTHORITY))
        && config.ssl_truststore_location == Some(dir.join(AUTHORITIES));
    if !is_unchanged {
        let why = "cluster.secret.file would have no effect, because this broker has its certificate from a token, \
                   or from ssl.keystore.location, ssl.truststore.location or ssl.authority.location: remove the \
                   secret, or set these keys for single listeners (listener.name.NAME.ssl.keystore.location)";
        return Err(Failure::usage(why));
    }
    let mut authorities = authorities_of(files)?;
    let path = dir.join(AUTHORITIES);
    let Some(stored) = private_files::read(&path)? else { return Ok(authorities) };
    let mut is_known = false;
    for authority in &mut authorities {
        is_known |= authority.keep_certificate_of(&stored);
    }
    // A broker without data may have started with a wrong secret before.
    if !is_known && is_member_dir(&config.data_dir) {
        return Err(Failure::Usage(format!(
            "{} is not the secret with which {} was secured: start with the old secret, or change it as \
             docs/guides/security.md says. If it is lost, stop all brokers, and delete {} on each",
            files[0].display(),
            config.data_dir.display(),
            path.display()
        )));
    }
    Ok(authorities)
}

/// Writes the files by which the first authority signs, and all are trusted.
pub(super) fn install(authorities: &[Authority], dir: &Path) -> Result<(), Failure> {
    let Some(signer) = authorities.first() else { return Ok(()) };
    let trusted: String = authorities.iter().map(Authority::certificate_pem).collect();
    private_files::write(&dir.join(AUTHORITIES), &trusted)?;
    private_files::write(&dir.join(AUTHORITY), &signer.to_pem())
}
