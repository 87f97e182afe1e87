//! The errors of a connection, sorted by what a plugin can do about them.

use millstream_sdk::Error;

/// The most characters that are kept of each part of a server's error. A part may quote a whole row.
const PART_CHARS_MAX: usize = 500;

/// The result of a call to the server.
pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// The remedy for a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The same may succeed later, on a new connection.
    Retry,
    /// Somebody must change the configuration or the database.
    Stop,
    /// The database refuses a value or a row. Other rows may succeed.
    BadRow,
    /// The host has told the plugin to stop.
    Stopping,
}

/// An error of the server or of the connection. `?` converts it to the SDK's error. It does not implement `Display`,
/// because the SDK would then take it for a rejection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The remedy.
    pub kind: Kind,
    /// The SQLSTATE. It is empty if the error is not the server's.
    pub code: String,
    /// The reason, with the server's detail and hint, and the SQLSTATE.
    pub message: String,
    /// The place of the error, as the server names it, such as a line of COPY.
    pub context: String,
}

impl Failure {
    pub fn stop(message: impl Into<String>) -> Self {
        Self::new(Kind::Stop, message)
    }

    /// Returns a failure that is not an error message of the server.
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, code: String::new(), message: message.into(), context: String::new() }
    }

    /// Returns the failure for a message that breaks the protocol.
    pub fn malformed() -> Self {
        Self::stop("the server does not follow the protocol of PostgreSQL: check `host` and `port`")
    }

    /// Puts the step that has failed before the reason.
    #[must_use]
    pub fn during(self, step: &str) -> Self {
        Self { message: format!("{step}: {}", self.message), ..self }
    }

    /// True if the error has occurred inside a function. The server names the place of an error only as text.
    pub fn is_in_function(&self) -> bool {
        self.context.contains("function")
    }

    /// True if a RAISE statement of PL/pgSQL has caused the error.
    pub fn is_raised(&self) -> bool {
        self.context.contains("RAISE")
    }

    /// True if COPY has refused this column of its first line.
    pub fn is_in_column(&self, name: &str) -> bool {
        self.context.contains(&format!(", line 1, column {name}: "))
    }

    /// Reads the body of an ErrorResponse.
    pub(crate) fn of_server(body: &[u8]) -> Self {
        let part = |tag: u8| -> String {
            let found = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag]));
            let text = String::from_utf8_lossy(found.unwrap_or_default());
            match text.char_indices().nth(PART_CHARS_MAX) {
                Some((end, _)) => format!("{}…", &text[..end]),
                None => text.into_owned(),
            }
        };
        let code = part(b'C');
        let parts = [part(b'M'), part(b'D'), part(b'H')];
        let parts: Vec<_> =
            parts.iter().filter(|part| !part.is_empty()).map(|part| part.trim_end_matches('.')).collect();
        let message = format!("{} (SQLSTATE {code})", parts.join(". "));
        Self { kind: kind_of(&code), code, message, context: part(b'W') }
    }
}

fn kind_of(code: &str) -> Kind {
    match (code.get(..2).unwrap_or_default(), code) {
        // Data, constraints, a view's check option, limits such as the size of an index entry, and errors of triggers.
        ("22" | "23" | "44" | "54" | "P0", _) => Kind::BadRow,
        // Connections, deadlocks, resources, shutdowns and cancellations, and the server's disk.
        ("08" | "40" | "53" | "57" | "58", _) => Kind::Retry,
        // A standby before its promotion, timeouts of transactions, an object in use, and a lock timeout.
        (_, "25006" | "25P03" | "25P04" | "55006" | "55P03") => Kind::Retry,
        _ => Kind::Stop,
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let kind = match error {
            Error::Retry(_) => Kind::Retry,
            Error::Stopping => Kind::Stopping,
            _ => Kind::Stop,
        };
        Self::new(kind, error.reason())
    }
}

impl From<Failure> for Error {
    fn from(Failure { kind, message, .. }: Failure) -> Self {
        match kind {
            Kind::Retry => Self::Retry(message),
            Kind::Stop => Self::Stop(message),
            Kind::BadRow => Self::Reject(message),
            Kind::Stopping => Self::Stopping,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_context_tells_the_place_of_an_error() {
        let raised = Failure::of_server(b"CP0001\0WPL/pgSQL function audit() line 3 at RAISE\0\0");
        assert!(raised.is_in_function() && raised.is_raised());
        let copied = Failure::of_server(b"C22P02\0WCOPY t, line 1, column id2: \"x\"\0\0");
        assert!(copied.is_in_column("id2") && !copied.is_in_column("id"));
        assert!(!copied.is_in_function() && !copied.is_raised());
    }

    #[test]
    fn an_error_of_the_server_has_its_parts_and_a_kind() {
        let failure =
            Failure::of_server(b"SERROR\0C23505\0Mduplicate key\0DKey (id)=(1) exists.\0WCOPY t, line 2\0\0");
        assert_eq!(failure.message, "duplicate key. Key (id)=(1) exists (SQLSTATE 23505)");
        assert_eq!((failure.kind, failure.context.as_str()), (Kind::BadRow, "COPY t, line 2"));
        for (code, kind) in
            [("57P01", Kind::Retry), ("40P01", Kind::Retry), ("28P01", Kind::Stop), ("é", Kind::Stop)]
        {
            assert_eq!(kind_of(code), kind, "{code}");
        }
        let long = Failure::of_server(format!("C22P02\0M{}\0\0", "é".repeat(9000)).as_bytes());
        assert!(long.message.chars().count() < 600);
    }
}
