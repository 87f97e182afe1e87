//! A connection to the broker: login, packets in and out, and pings.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use millstream_sdk::prelude::*;
use millstream_sdk::run::tcp::Connection;

use crate::config::{Config, Settings};
use crate::packet::{self, CONNECT, Limits, PACKET_BYTES_MAX, PINGREQ, Packet, Unreadable, sized};

const KEEP_ALIVE_SECONDS: u16 = 60;
const READ_BYTES: u32 = 256 << 10;
/// The properties of a lasting session: it never expires, and the broker may send 4,096 unacknowledged messages.
const LASTING: [u8; 9] = [8, 0x11, 0xff, 0xff, 0xff, 0xff, 0x21, 0x10, 0];

/// How long the broker keeps a session.
#[derive(Clone, Copy)]
pub(crate) enum Lifetime<'a> {
    Connection,
    /// The broker queues messages for this client id while it is away.
    Lasting(&'a str),
    /// The broker discards the lasting session of this client id.
    Ending(&'a str),
}

pub(crate) struct Session<'a> {
    settings: &'a Settings,
    connection: Connection,
    input: Vec<u8>,
    /// Packets that the next `flush` sends.
    pub(crate) output: Vec<u8>,
    pub(crate) limits: Limits,
    /// True if the broker had kept the session.
    pub(crate) was_kept: bool,
    /// Packets that came together with the CONNACK.
    early: Vec<Packet>,
    pinged: Instant,
    awaits_answer: bool,
}

impl<'a> Session<'a> {
    pub(crate) fn open(config: &'a Config, lifetime: Lifetime<'_>) -> Result<Self> {
        let settings = &config.connection;
        let output = connect_packet(settings, lifetime)?;
        let mut connection = Connection::open(&settings.host, settings.port(), settings.timeout())?;
        if settings.uses_tls() || connection.requires_tls() {
            connection.start_tls(settings.timeout())?;
        }
        let mut session = Self {
            settings,
            connection,
            input: Vec::new(),
            output,
            limits: Limits::default(),
            was_kept: false,
            early: Vec::new(),
            pinged: now(),
            awaits_answer: true,
        };
        let mut packets = session.await_packets()?.into_iter();
        match packets.next() {
            Some(Packet::ConnAck { has_session, code: 0, limits }) => {
                (session.was_kept, session.limits, session.early) = (has_session, limits, packets.collect());
                Ok(session)
            }
            // A password may be corrected in its secret, so a refusal is tried again, too.
            Some(Packet::ConnAck { code, .. }) => {
                Err(session.retry(format_args!("refuses the connection: {}", packet::reason(code))))
            }
            _ => Err(session.retry("does not answer with CONNACK")),
        }
    }

    /// Returns an empty list of properties, which 3.1.1 does not have.
    pub(crate) fn no_properties(&self) -> &'static [u8] {
        if self.settings.legacy { &[] } else { &[0] }
    }

    pub(crate) fn retry(&self, what: impl std::fmt::Display) -> Error {
        Error::retry(format_args!("the MQTT broker at {} {what}", self.settings.address()))
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        if !self.output.is_empty() {
            self.connection.write(&std::mem::take(&mut self.output), self.settings.timeout())?;
        }
        Ok(())
    }

    /// Sends the output, and returns the packets that come within `wait`. Pings the broker when that is due.
    pub(crate) fn exchange(&mut self, wait: Duration) -> Result<Vec<Packet>> {
        let keep_alive = self.limits.keep_alive_seconds.filter(|seconds| *seconds > 0);
        let interval = Duration::from_secs(keep_alive.unwrap_or(KEEP_ALIVE_SECONDS).into()) / 3;
        if !self.awaits_answer && self.pinged.elapsed() >= interval.min(self.settings.timeout()) {
            packet::write(&mut self.output, PINGREQ, &[]);
            (self.pinged, self.awaits_answer) = (now(), true);
        }
        self.flush()?;
        if !self.early.is_empty() {
            return Ok(std::mem::take(&mut self.early));
        }
        let bytes = self.connection.read(READ_BYTES, wait)?;
        self.awaits_answer &= bytes.is_empty();
        if self.awaits_answer && self.pinged.elapsed() > self.settings.timeout() {
            return Err(self.silent());
        }
        self.input.extend(bytes);
        self.parse()
    }

    /// Sends the output, and returns at least one packet besides answers to pings.
    pub(crate) fn await_packets(&mut self) -> Result<Vec<Packet>> {
        let start = now();
        while start.elapsed() < self.settings.timeout() {
            let packets = self.exchange(Duration::from_millis(500))?;
            if !packets.is_empty() {
                return Ok(packets);
            }
        }
        Err(self.silent())
    }

    fn silent(&self) -> Error {
        self.retry(format_args!("has not answered for {:?}", self.settings.timeout()))
    }

    fn parse(&mut self) -> Result<Vec<Packet>> {
        let (mut packets, mut start) = (Vec::new(), 0);
        while let Some((packet, size)) =
            packet::read(&self.input[start..], self.settings.legacy).map_err(|why| self.unreadable(&why))?
        {
            start += size;
            match packet {
                Packet::Disconnect { code } => {
                    return Err(self.retry(format_args!("has disconnected: {}", packet::reason(code))));
                }
                Packet::Other => {}
                packet => packets.push(packet),
            }
        }
        self.input.drain(..start);
        Ok(packets)
    }

    fn unreadable(&self, why: &Unreadable) -> Error {
        match why {
            Unreadable::Malformed => self.retry("sends bytes that are not MQTT: check the port and `tls`"),
            Unreadable::TooLarge(bytes) => Error::stop(format_args!(
                "the MQTT broker sends a message of {bytes} bytes, and the limit is {PACKET_BYTES_MAX}: remove it at \
                 the broker, or choose another `client_id` to give up the queued messages"
            )),
        }
    }
}

fn connect_packet(settings: &Settings, lifetime: Lifetime<'_>) -> Result<Vec<u8>> {
    let (mut flags, id, properties): (u8, _, &[u8]) = match lifetime {
        Lifetime::Connection => (0x02, format!("mill{:016x}", RandomState::new().hash_one(0)), &[0]),
        Lifetime::Lasting(id) => (0, id.to_owned(), &LASTING),
        Lifetime::Ending(id) => (0x02, id.to_owned(), &[0]),
    };
    let mut payload = sized(id.as_bytes());
    if let Some(user) = &settings.user {
        flags |= 0x80;
        payload.extend(sized(user.as_bytes()));
    }
    if let Some(password) = &settings.password {
        let password = password.reveal()?;
        if password.len() > usize::from(u16::MAX) {
            return Err(Error::stop("the password has more than 65,535 bytes"));
        }
        flags |= 0x40;
        payload.extend(sized(&password));
    }
    let (version, properties) = if settings.legacy { (4, &[][..]) } else { (5, properties) };
    let keep_alive = KEEP_ALIVE_SECONDS.to_be_bytes();
    let mut output = Vec::new();
    packet::write(
        &mut output,
        CONNECT,
        &[&sized(b"MQTT"), &[version, flags], &keep_alive, properties, &payload],
    );
    Ok(output)
}

#[expect(clippy::disallowed_methods, reason = "a plugin's only clock is that of WASI")]
fn now() -> Instant {
    Instant::now()
}
