//! The links between machines, and the segments that are on their way.
//!
//! As in TCP, the segments of a socket arrive in their order or not at all. A link that is cut holds them up.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use super::descriptors::Object;
use super::{Event, Kernel, MachineId};

/// The wait before a lost segment is sent again doubles within these bounds.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(4);
/// After this time without an acknowledgement, Linux gives a connection up.
const SILENCE_MAX: Duration = Duration::from_secs(924);

/// The way from one machine to another.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Link {
    /// The share of the connections that it holds up, as when a router has lost one of its paths. With 1, it is cut.
    pub cut_share: f64,
    /// Each segment takes a random time up to this.
    pub delay_max: Duration,
    /// For each connection.
    pub bytes_per_second: f64,
}

impl Default for Link {
    fn default() -> Self {
        Self { cut_share: 0.0, delay_max: Duration::from_micros(500), bytes_per_second: 1e9 }
    }
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) links: BTreeMap<(MachineId, MachineId), Link>,
    pub(super) listeners: BTreeMap<(MachineId, u16), Object>,
    /// By their sender, which may be closed.
    flights: BTreeMap<Object, Flight>,
    pub(super) ports_given: u16,
}

/// The segments of one socket that have not arrived.
struct Flight {
    route: Route,
    segments: VecDeque<(Duration, Segment)>,
    held_since: Option<Duration>,
}

#[derive(Clone, Copy)]
pub(super) struct Route {
    pub(super) from: MachineId,
    pub(super) to: MachineId,
}

#[derive(Hash)]
pub(super) enum Segment {
    Connect { from: SocketAddrV4, to: SocketAddrV4 },
    To(Object, Payload),
}

#[derive(Hash)]
pub(super) enum Payload {
    Accepted,
    Data(Vec<u8>),
    End,
    Reset,
}

/// Returns `10.0.0.N`.
pub(crate) fn address_of(machine: MachineId) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(machine + 1).expect("a simulation has few machines"))
}

impl Route {
    pub(super) fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }
}

impl Kernel {
    /// Returns the machine that has an address, as seen from another.
    pub(super) fn machine_at(&self, own: MachineId, address: Ipv4Addr) -> Option<MachineId> {
        let is_local = address.is_loopback() || address.is_unspecified();
        if is_local {
            Some(own)
        } else {
            (0..self.machines.len()).find(|other| address_of(*other) == address)
        }
    }

    fn link(&self, route: Route) -> Link {
        self.network.links.get(&(route.from, route.to)).copied().unwrap_or_default()
    }

    fn is_passable(&self, sender: Object, route: Route) -> bool {
        // The fractions of the multiples of this number are spread evenly.
        let place = (f64::from(sender) * std::f64::consts::GOLDEN_RATIO).fract();
        place >= self.link(route).cut_share && self.machines[route.to].has_power
    }

    pub(super) fn transmit(&mut self, sender: Object, route: Route, segment: Segment) {
        self.note((sender, &segment));
        let link = self.link(route);
        let bytes = if let Segment::To(_, Payload::Data(data)) = &segment { data.len() } else { 0 };
        let earliest = self.now + self.some_time(link.delay_max);
        let new = || Flight { route, segments: VecDeque::new(), held_since: None };
        let segments = &mut self.network.flights.entry(sender).or_insert_with(new).segments;
        let start = segments.back().map_or(earliest, |(before, _)| earliest.max(*before));
        let arrival = start + Duration::from_secs_f64(bytes as f64 / link.bytes_per_second);
        segments.push_back((arrival, segment));
        if segments.len() == 1 {
            self.schedule(arrival, Event::Deliver(sender));
        }
    }

    pub(super) fn deliver(&mut self, sender: Object) {
        let Some(mut flight) = self.network.flights.remove(&sender) else { return };
        let route = flight.route;
        if !self.is_passable(sender, route) {
            let held = self.now - *flight.held_since.get_or_insert(self.now);
            if held > SILENCE_MAX {
                return self.fail(sender, libc::ETIMEDOUT);
            }
            self.schedule(self.now + held.clamp(RETRY_MIN, RETRY_MAX), Event::Deliver(sender));
            self.network.flights.insert(sender, flight);
            return;
        }
        let (_, segment) = flight.segments.pop_front().expect("an empty flight is removed");
        if let Some((arrival, _)) = flight.segments.front() {
            self.schedule(*arrival, Event::Deliver(sender));
            self.network.flights.insert(sender, Flight { held_since: None, ..flight });
        }
        self.receive(sender, route, segment);
    }

    pub(super) fn forget_segments_of(&mut self, machine: MachineId) {
        self.network.flights.retain(|_, flight| flight.route.from != machine);
    }
}
