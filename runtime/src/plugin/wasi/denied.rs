//! WASI's sockets, without any function. The standard libraries of most languages import them even if a plugin does not use
//! them, so imports must succeed. But no socket can be created, and so one function implements all of their methods.

use wasmtime::component::types::ComponentFunc;
use wasmtime::component::{Linker, Resource, ResourceType, Val};
use wasmtime::{Result, StoreContextMut, bail};
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode as SocketError;

use crate::plugin::store::StoreData;

/// Type of every resource that no guest can have.
struct Absent;

/// A network, which a guest may hold. It only allows requests for sockets and addresses, which are refused.
struct Network;

const NETWORK: &str = "wasi:sockets/network@0.2.12";

/// Methods of resources that no guest can have.
const METHODS: [(&str, &str, &[&str]); 5] = [
    ("wasi:sockets/ip-name-lookup@0.2.12", "resolve-address-stream", &["resolve-next-address", "subscribe"]),
    (
        "wasi:sockets/tcp@0.2.12",
        "tcp-socket",
        &[
            "start-bind",
            "finish-bind",
            "start-connect",
            "finish-connect",
            "start-listen",
            "finish-listen",
            "accept",
            "local-address",
            "remote-address",
            "is-listening",
            "address-family",
            "set-listen-backlog-size",
            "keep-alive-enabled",
            "set-keep-alive-enabled",
            "keep-alive-idle-time",
            "set-keep-alive-idle-time",
            "keep-alive-interval",
            "set-keep-alive-interval",
            "keep-alive-count",
            "set-keep-alive-count",
            "hop-limit",
            "set-hop-limit",
            "receive-buffer-size",
            "set-receive-buffer-size",
            "send-buffer-size",
            "set-send-buffer-size",
            "subscribe",
            "shutdown",
        ],
    ),
    (
        "wasi:sockets/udp@0.2.12",
        "udp-socket",
        &[
            "start-bind",
            "finish-bind",
            "stream",
            "local-address",
            "remote-address",
            "address-family",
            "unicast-hop-limit",
            "set-unicast-hop-limit",
            "receive-buffer-size",
            "set-receive-buffer-size",
            "send-buffer-size",
            "set-send-buffer-size",
            "subscribe",
        ],
    ),
    ("wasi:sockets/udp@0.2.12", "incoming-datagram-stream", &["receive", "subscribe"]),
    ("wasi:sockets/udp@0.2.12", "outgoing-datagram-stream", &["check-send", "send", "subscribe"]),
];

/// Functions that would create a socket.
const REFUSED: [(&str, &str); 2] = [
    ("wasi:sockets/tcp-create-socket@0.2.12", "create-tcp-socket"),
    ("wasi:sockets/udp-create-socket@0.2.12", "create-udp-socket"),
];

/// Links all of these interfaces. The version is the one that `wasmtime-wasi` links. It satisfies imports of every
/// 0.2 version.
pub(super) fn link(linker: &mut Linker<StoreData>) -> Result<()> {
    for (interface, resource, methods) in METHODS {
        let mut instance = linker.instance(interface)?;
        instance.resource(resource, ResourceType::host::<Absent>(), |_, _| Ok(()))?;
        for method in methods {
            instance.func_new(&format!("[method]{resource}.{method}"), impossible)?;
        }
    }
    for (interface, function) in REFUSED {
        linker.instance(interface)?.func_new(function, refuse)?;
    }
    // This function borrows a resource. Only a typed function returns the borrow to the guest.
    let mut lookups = linker.instance("wasi:sockets/ip-name-lookup@0.2.12")?;
    lookups.func_wrap("resolve-addresses", |_, _: (Resource<Network>, String)| {
        Ok((Err::<Resource<Absent>, _>(SocketError::PermanentResolverFailure),))
    })?;
    linker.instance(NETWORK)?.resource("network", ResourceType::host::<Network>(), |_, _| Ok(()))?;
    let mut networks = linker.instance("wasi:sockets/instance-network@0.2.12")?;
    networks.func_wrap("instance-network", |_, (): ()| Ok((Resource::<Network>::new_own(0),)))
}

/// Is never called, because wasmtime checks a method's handle first.
fn impossible(_: StoreContextMut<'_, StoreData>, _: ComponentFunc, _: &[Val], _: &mut [Val]) -> Result<()> {
    bail!("plugins have no sockets")
}

fn refuse(_: StoreContextMut<'_, StoreData>, _: ComponentFunc, _: &[Val], results: &mut [Val]) -> Result<()> {
    answer(results, Val::Result(Err(Some(Box::new(Val::Enum("access-denied".to_owned()))))))
}

fn answer(results: &mut [Val], value: Val) -> Result<()> {
    // If there is no result, the component imported another function under this name.
    let [result] = results else { bail!("the function returns one value") };
    *result = value;
    Ok(())
}
