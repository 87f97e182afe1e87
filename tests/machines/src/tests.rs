//! Checks the model with small programs: a fault that it hides would let each simulation pass.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hint::black_box;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const TIMING: Timing = Timing {
    switch_chance: 0.5,
    stall_chance: 0.05,
    preemption_chance: 0.1,
    stall_max: Duration::from_millis(1),
    rare_stall_chance: 0.0,
    rare_call_stall_chance: 0.0,
    rare_stall_max: SECOND,
};
const SECOND: Duration = Duration::from_secs(1);

/// To report a stack overflow, std lists all threads in one map behind one lock. These tests share a process, so that map would
/// allocate depending on the threads that earlier simulations have left, and real threads would wait for simulated ones. std keeps
/// no such map if the signals of an overflow are taken before `main`. A real fault still ends the process.
#[used]
#[unsafe(link_section = ".init_array")]
static TAKE_SIGNALS: extern "C" fn() = {
    extern "C" fn take() {
        for signal in [libc::SIGSEGV, libc::SIGBUS] {
            // SAFETY: this installs no code.
            unsafe { libc::signal(signal, libc::SIG_IGN) };
        }
    }
    take
};

fn outcomes<T: Ord + Send>(seeds: u64, test: impl Fn() -> T + Sync) -> BTreeSet<T> {
    (0..seeds).map(|seed| simulate(seed, TIMING, &test)).collect()
}

fn content_of(machine: Machine, path: &str) -> Option<Vec<u8>> {
    machine.files().into_iter().find(|(own, _)| own == path).map(|(_, content)| content.to_vec())
}

fn start_echo(server: Machine) {
    server.spawn(move || {
        for mut stream in TcpListener::bind((server.address(), 7)).unwrap().incoming().flatten() {
            let mut byte = [0];
            while stream.read_exact(&mut byte).and_then(|()| stream.write_all(&byte)).is_ok() {}
        }
    });
    sleep(SECOND);
}

fn echo(stream: &mut TcpStream) -> Result<(), ErrorKind> {
    stream.set_read_timeout(Some(10 * SECOND)).unwrap();
    stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0])).map_err(|error| error.kind())
}

#[test]
fn a_seed_chooses_the_order_of_threads() {
    let order = || {
        let order = Arc::new(Mutex::new(Vec::new()));
        thread::scope(|scope| {
            (0..3).for_each(|own| {
                drop(scope.spawn({
                    let order = Arc::clone(&order);
                    move || order.lock().unwrap().push(own)
                }))
            })
        });
        order.lock().unwrap().clone()
    };
    assert_eq!(outcomes(200, order).len(), 6);
    assert!((0..20).all(|seed| simulate(seed, TIMING, order) == simulate(seed, TIMING, order)));
}

#[test]
fn an_allocation_lets_an_update_get_lost() {
    let total = || {
        let total = AtomicU32::new(0);
        let add =
            || (0..100).for_each(|_| total.store(*black_box(Box::new(total.load(Relaxed))) + 1, Relaxed));
        thread::scope(|scope| drop([scope.spawn(add), scope.spawn(add)]));
        total.into_inner()
    };
    assert!(outcomes(50, total).first() < Some(&200));
}

#[test]
fn only_the_threads_with_the_chosen_name_wake_late() {
    let time_to_wake = |name: &str| {
        simulate(1, TIMING, || {
            Machine::current().unwrap().set_late_threads(Some(("late", 1000 * SECOND)));
            let sleeper = thread::Builder::new().name(name.to_owned()).spawn(thread::park).unwrap();
            sleep(SECOND);
            let before = now();
            sleeper.thread().unpark();
            sleeper.join().unwrap();
            now() - before
        })
    };
    assert!(time_to_wake("late-1") > SECOND && time_to_wake("other") < SECOND);
}

#[test]
fn a_thread_stalls_only_at_its_first_visits_of_a_place() {
    let stalls = |timing, visit: fn()| {
        let stalls = |_: &u32| {
            let before = now();
            visit();
            now() > before + TIMING.stall_max * 2
        };
        simulate(1, timing, || (0..1000).filter(stalls).count())
    };
    let of_allocations =
        stalls(Timing { rare_stall_chance: 1.0, ..TIMING }, || drop(black_box(Box::new(0_u64))));
    let of_calls = stalls(Timing { rare_call_stall_chance: 1.0, ..TIMING }, || drop(File::open("/missing")));
    assert!(
        [of_allocations, of_calls].iter().all(|of| (1..100).contains(of)),
        "{of_allocations}, {of_calls}"
    );
}

#[test]
fn a_machine_is_at_rest_only_when_it_has_done_its_work() {
    let steps_at_rest = outcomes(20, || {
        let (machine, steps) = (Machine::new(1), Arc::new(AtomicU32::new(0)));
        let done = Arc::clone(&steps);
        machine.spawn(move || {
            for _ in 0..2 {
                File::create("/file").and_then(|file| file.sync_all()).unwrap();
                done.fetch_add(1, Relaxed);
                sleep(60 * SECOND);
            }
        });
        machine.starve_threads(0.5, SECOND);
        while !machine.is_at_rest() {
            sleep(Duration::from_micros(100));
        }
        steps.load(Relaxed)
    });
    assert_eq!(steps_at_rest, [1].into());
}

#[test]
fn a_starved_thread_answers_late() {
    let waits = outcomes(20, || {
        let server = Machine::new(1);
        start_echo(server);
        let (mut stream, start) = (TcpStream::connect((server.address(), 7)).unwrap(), now());
        server.starve_threads(1.0, 5 * SECOND);
        assert_eq!(echo(&mut stream), Ok(()));
        (now() - start).as_secs()
    });
    assert!(waits.len() > 2 && waits.last() <= Some(&5), "{waits:?}");
}

#[test]
fn tokio_sends_more_than_a_window_and_sleeps_for_a_week() {
    let (length, days) = simulate(1, TIMING, || {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(async {
            let (start, listener) = (now(), tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
            let mut sender = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let send = async move { sender.write_all(&vec![7; 10 << 20]).await.unwrap() };
            let receive =
                async { listener.accept().await.unwrap().0.read_to_end(&mut Vec::new()).await.unwrap() };
            let ((), length) = tokio::join!(send, receive);
            tokio::time::sleep(7 * 86_400 * SECOND).await;
            (length, (now() - start).as_secs() / 86_400)
        })
    });
    assert_eq!((length, days), (10 << 20, 7));
}

#[test]
fn a_kill_closes_connections_and_a_power_cut_does_not() {
    let errors = |fault: fn(Machine)| {
        outcomes(5, || {
            let server = Machine::new(1);
            start_echo(server);
            let mut stream = TcpStream::connect((server.address(), 7)).unwrap();
            assert_eq!(echo(&mut stream), Ok(()));
            fault(server);
            sleep(SECOND);
            echo(&mut stream)
        })
    };
    assert!(
        errors(Machine::kill)
            .is_subset(&[Err(ErrorKind::UnexpectedEof), Err(ErrorKind::ConnectionReset)].into())
    );
    assert_eq!(errors(Machine::cut_power), [Err(ErrorKind::WouldBlock)].into());
    assert_eq!(errors(|server| server.set_paused(true)), [Err(ErrorKind::WouldBlock)].into());
}

#[test]
fn a_link_that_is_cut_in_one_direction_delivers_when_it_is_mended() {
    simulate(1, TIMING, || {
        let (client, server) = (Machine::current().unwrap(), Machine::new(1));
        start_echo(server);
        let mut stream = TcpStream::connect((server.address(), 7)).unwrap();
        server.set_link(client, Link { cut_share: 1.0, ..Link::default() });
        assert_eq!(echo(&mut stream), Err(ErrorKind::WouldBlock));
        server.set_link(client, Link::default());
        stream.read_exact(&mut [0]).unwrap();
    });
}

#[test]
fn a_power_cut_keeps_what_is_synced_and_tears_the_rest() {
    let after_cut = |syncs_dir: bool| {
        outcomes(100, || {
            let machine = Machine::new(1);
            let write = move || {
                let file = File::create("/file").unwrap();
                file.write_all_at(&[1; 1024], 0).and_then(|()| file.sync_all()).unwrap();
                if syncs_dir {
                    File::open("/").unwrap().sync_all().unwrap();
                }
                file.write_all_at(&[2; 1024], 0).unwrap();
            };
            machine.spawn(write).join().unwrap();
            machine.cut_power();
            content_of(machine, "/file").map(|bytes| [bytes[0], bytes[512]])
        })
    };
    assert_eq!(after_cut(true), [[1, 1], [1, 2], [2, 1], [2, 2]].map(Some).into());
    assert!(after_cut(false).contains(&None));
}

#[test]
fn no_later_sync_makes_up_for_one_that_has_failed() {
    simulate(1, TIMING, || {
        let machine = Machine::new(1);
        machine.add_file("/file", Content::new(b"old"));
        let write = move || {
            let mut file = File::options().write(true).open("/file").unwrap();
            machine.change_disk(|disk| disk.sync_failure_chance = 1.0);
            assert!(file.write_all(b"new").and_then(|()| file.sync_all()).is_err());
            machine.change_disk(|disk| disk.sync_failure_chance = 0.0);
            file.sync_all().and_then(|()| fs::read("/file")).unwrap()
        };
        assert_eq!(machine.spawn(write).join().unwrap(), b"new");
        machine.cut_power();
        assert_eq!(content_of(machine, "/file").unwrap(), b"old");
    });
}

#[test]
fn directories_and_a_full_disk_behave_like_real_ones() {
    simulate(1, TIMING, || {
        fs::create_dir_all("/a/b").and_then(|()| fs::write("/a/b/one", "1")).unwrap();
        fs::rename("/a/b/one", "/a/two").unwrap();
        let names = BTreeSet::from_iter(fs::read_dir("/a").unwrap().map(|entry| entry.unwrap().file_name()));
        assert_eq!(names, ["b".into(), "two".into()].into());
        assert_eq!(fs::remove_dir("/a").unwrap_err().kind(), ErrorKind::DirectoryNotEmpty);
        Machine::current().unwrap().change_disk(|disk| disk.capacity_bytes = 4096);
        assert_eq!(fs::write("/three", "3").unwrap_err().kind(), ErrorKind::StorageFull);
        fs::remove_dir_all("/a").and_then(|()| fs::write("/three", "3")).unwrap();
    });
}

#[test]
fn the_real_machine_is_out_of_reach() {
    simulate(1, TIMING, || {
        assert_eq!(fs::read(env!("CARGO_MANIFEST_PATH")).unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(TcpStream::connect("192.0.2.1:7").unwrap_err().kind(), ErrorKind::NetworkUnreachable);
        assert!(std::process::Command::new("true").status().is_err());
    });
}
