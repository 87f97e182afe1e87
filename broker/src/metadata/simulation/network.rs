//! Simulated connections among brokers. Bytes are delayed, are held back while a link is cut, and are lost when a
//! connection breaks or one of its processes dies.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::log::testing::SeededRandom;
use crate::metadata::Metadata;
use crate::metadata::tests::Answers;
use crate::peer::{BoxedStream, Connect, serve};

/// The bytes that a connection buffers for its reader.
const BUFFER_BYTES: usize = 64 * 1024;
/// In an address, stands for the port at which the machine's broker listens.
pub(super) const ANY_PORT: u16 = 0;
/// The longest delay of a message on a healthy link.
pub(super) const LATENCY_MS_MAX: u64 = 4;

/// A process of a broker.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) machine: usize,
    /// Cancelled when the process dies. After that it neither sends nor receives anything.
    pub(super) ended: CancellationToken,
}

struct Listener {
    process: Process,
    metadata: Metadata,
}

/// One direction of the link between two machines.
struct Link {
    random: SeededRandom,
    cut_until: Instant,
    slow_until: Instant,
    /// Until then new connections are refused, as by a firewall.
    refused_until: Instant,
    /// The additional time that a new connection takes.
    handshake: Duration,
}

struct OpenConnection {
    machines: [usize; 2],
    broken: CancellationToken,
}

struct State {
    listeners: BTreeMap<String, Listener>,
    links: BTreeMap<(usize, usize), Link>,
    open: Vec<OpenConnection>,
}

#[derive(Clone)]
pub(super) struct Network {
    state: Arc<Mutex<State>>,
    tasks: TaskTracker,
}

impl Network {
    pub(super) fn new(machines: usize, seed: u64) -> Self {
        let (mut random, now) = (SeededRandom::new(seed), Instant::now());
        let pairs = (0..machines).flat_map(|from| (0..machines).map(move |to| (from, to)));
        // Each link has its own random numbers, so an additional event on one link changes nothing on the others.
        let mut link = || Link {
            random: SeededRandom::new(random.next_u64()),
            cut_until: now,
            slow_until: now,
            refused_until: now,
            handshake: Duration::ZERO,
        };
        let links = pairs.map(|pair| (pair, link())).collect();
        let state = State { listeners: BTreeMap::new(), links, open: Vec::new() };
        Self { state: Arc::new(Mutex::new(state)), tasks: TaskTracker::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds this lock")
    }

    pub(super) fn listen(&self, address: &str, process: Process, metadata: Metadata) {
        self.state().listeners.insert(address.to_owned(), Listener { process, metadata });
    }

    pub(super) fn cut(&self, from: usize, to: usize, time: Duration) {
        let until = Instant::now() + time;
        self.link(from, to, |link| link.cut_until = link.cut_until.max(until));
    }

    pub(super) fn slow_down(&self, from: usize, to: usize, time: Duration) {
        self.link(from, to, |link| link.slow_until = Instant::now() + time);
    }

    pub(super) fn refuse(&self, from: usize, to: usize, time: Duration) {
        self.link(from, to, |link| link.refused_until = Instant::now() + time);
    }

    pub(super) fn slow_down_handshakes(&self, time: Duration) {
        self.state().links.values_mut().for_each(|link| link.handshake = time);
    }

    fn link<R>(&self, from: usize, to: usize, look: impl FnOnce(&mut Link) -> R) -> R {
        look(self.state().links.get_mut(&(from, to)).expect("there is a link between any two machines"))
    }

    /// Breaks the connections between two machines. Bytes on their way are lost, and neither side knows which have
    /// arrived.
    pub(super) fn break_connections(&self, one: usize, other: usize) {
        let mut state = self.state();
        state.open.retain(|open| !open.broken.is_cancelled());
        let between = |open: &&OpenConnection| [[one, other], [other, one]].contains(&open.machines);
        state.open.iter().filter(between).for_each(|open| open.broken.cancel());
    }

    /// Ends all faults of the network.
    pub(super) fn mend(&self) {
        let now = Instant::now();
        for link in self.state().links.values_mut() {
            (link.cut_until, link.slow_until, link.refused_until) = (now, now, now);
            link.handshake = Duration::ZERO;
        }
    }

    /// Waits as long as a message takes that is sent now.
    async fn delay(&self, from: usize, to: usize) {
        let now = Instant::now();
        let latency = self.link(from, to, |link| {
            let is_slow = link.slow_until > now;
            link.random.below(LATENCY_MS_MAX * if is_slow { 100 } else { 1 })
        });
        sleep(Duration::from_millis(latency)).await;
        loop {
            // The link may have been cut again or mended in the meantime.
            let until = self.link(from, to, |link| link.cut_until);
            if until <= Instant::now() {
                return;
            }
            sleep_until(until.min(Instant::now() + Duration::from_millis(100))).await;
        }
    }

    async fn connect(&self, from: &Process, address: &str) -> io::Result<BoxedStream> {
        if from.ended.is_cancelled() {
            return pending().await;
        }
        let to = machine_of(address);
        sleep(self.link(from.machine, to, |link| link.handshake)).await;
        self.delay(from.machine, to).await;
        let listener = {
            let mut state = self.state();
            state.listeners.retain(|_, listener| !listener.process.ended.is_cancelled());
            let listener = match address.ends_with(&format!(":{ANY_PORT}")) {
                true => state.listeners.values().find(|listener| listener.process.machine == to),
                false => state.listeners.get(address),
            };
            listener.map(|listener| (listener.process.clone(), listener.metadata.clone()))
        };
        let listener =
            listener.filter(|_| self.link(from.machine, to, |link| link.refused_until <= Instant::now()));
        self.delay(to, from.machine).await;
        let Some((process, metadata)) = listener else { return Err(io::ErrorKind::ConnectionRefused.into()) };
        let (near, near_end) = tokio::io::duplex(BUFFER_BYTES);
        let (far_end, far) = tokio::io::duplex(BUFFER_BYTES);
        let broken = CancellationToken::new();
        self.state().open.push(OpenConnection { machines: [from.machine, to], broken: broken.clone() });
        let (network, ends) = (self.clone(), [from.clone(), process.clone()]);
        self.tasks.spawn(async move { network.carry(near_end, far_end, ends, broken).await });
        let ended = process.ended.clone();
        let answers = Answers { metadata, frozen: CancellationToken::new() };
        self.tasks.spawn(async move {
            let _ = ended.run_until_cancelled(serve(Box::new(far), Arc::new(answers))).await;
        });
        Ok(Box::new(near))
    }

    /// Transfers bytes until the connection is closed or breaks.
    async fn carry(
        &self,
        near: DuplexStream,
        far: DuplexStream,
        ends: [Process; 2],
        broken: CancellationToken,
    ) {
        let (near_reads, near_writes) = tokio::io::split(near);
        let (far_reads, far_writes) = tokio::io::split(far);
        let [one, other] = &ends;
        let both = async {
            tokio::join!(
                self.pump(near_reads, far_writes, one, other),
                self.pump(far_reads, near_writes, other, one)
            )
        };
        tokio::select! {
            biased;
            () = broken.cancelled() => {}
            () = self.end_of(one, other) => {}
            () = self.end_of(other, one) => {}
            _ = both => {}
        }
    }

    /// Waits until `other` learns that the process `one` has died.
    async fn end_of(&self, one: &Process, other: &Process) {
        one.ended.cancelled().await;
        self.delay(one.machine, other.machine).await;
    }

    async fn pump(
        &self,
        mut reads: ReadHalf<DuplexStream>,
        mut writes: WriteHalf<DuplexStream>,
        from: &Process,
        to: &Process,
    ) {
        let mut bytes = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = reads.read(&mut bytes).await {
            if from.ended.is_cancelled() {
                return pending().await;
            }
            self.delay(from.machine, to.machine).await;
            if writes.write_all(&bytes[..count]).await.is_err() {
                return;
            }
        }
        self.delay(from.machine, to.machine).await;
        let _ = writes.shutdown().await;
    }
}

/// Returns N of the address `machine-N:PORT`.
fn machine_of(address: &str) -> usize {
    let machine = address.strip_prefix("machine-").and_then(|rest| rest.split_once(':'));
    machine.and_then(|(number, _)| number.parse().ok()).expect("the simulation assigns the addresses")
}

/// The connector of one process.
pub(super) struct Connector {
    pub(super) network: Network,
    pub(super) process: Process,
}

impl Connect for Connector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(self.network.connect(&self.process, address))
    }
}
