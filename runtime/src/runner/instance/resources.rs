//! `wasi:http/types` for sources and sinks. It limits the memory that an instance's requests, responses, headers and
//! bodies take in the host. WASI itself limits headers, paths and schemes, but not methods and authorities.

use wasmtime::component::{Linker, Resource};
use wasmtime::{Result, StoreContextMut, bail};
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler;
use wasmtime_wasi_http::p2::bindings::http::types::{
    ErrorCode, HeaderError, Host as _, HostFields, HostOutgoingRequest as _, Method,
};
use wasmtime_wasi_http::p2::body::{HostFutureTrailers, HostIncomingBody, HostOutgoingBody};
use wasmtime_wasi_http::p2::types::{HostFutureIncomingResponse, HostIncomingResponse, HostOutgoingRequest};
use wasmtime_wasi_http::{FieldMap, RequestOptions, WasiHttpView as _};

use crate::plugin::StoreData;

/// The interface whose functions are replaced. The version must be the one that `wasmtime-wasi-http` links.
const TYPES: &str = "wasi:http/types@0.2.12";
const HANDLER: &str = "wasi:http/outgoing-handler@0.2.12";

/// Requests, responses, headers and bodies that an instance may hold. The largest is a request of 164 KiB: headers and
/// path of 64 KiB each, an authority, and two chunks of a body. All of them together stay below 48 MiB.
const RESOURCES_MAX: usize = 256;
/// The longest methods of WebDAV are half as long.
const METHOD_BYTES_MAX: usize = 32;
/// A host name has at most 253 bytes.
const AUTHORITY_BYTES_MAX: usize = 512;

type Context<'a> = StoreContextMut<'a, StoreData>;

/// Replaces the functions that have no limit.
pub(super) fn link(linker: &mut Linker<StoreData>) -> Result<()> {
    linker.allow_shadowing(true);
    let mut types = linker.instance(TYPES)?;
    types.func_wrap("[constructor]fields", |mut context: Context<'_>, (): ()| {
        context.data_mut().ensure_room()?;
        Ok((HostFields::new(&mut context.data_mut().http())?,))
    })?;
    types.func_wrap("[static]fields.from-list", from_list)?;
    types.func_wrap(
        "[method]fields.clone",
        |mut context: Context<'_>, (fields,): (Resource<FieldMap>,)| {
            context.data_mut().ensure_room()?;
            Ok((HostFields::clone(&mut context.data_mut().http(), fields)?,))
        },
    )?;
    types.func_wrap("[method]outgoing-request.set-method", set_method)?;
    types.func_wrap("[method]outgoing-request.set-authority", set_authority)?;
    linker.instance(HANDLER)?.func_wrap("handle", handle)?;
    linker.allow_shadowing(false);
    Ok(())
}

type Handled = std::result::Result<Resource<HostFutureIncomingResponse>, ErrorCode>;

/// Sends a request, and frees its options. `wasmtime-wasi-http` takes them from the plugin, but leaves them in the table,
/// which would be full after a thousand requests.
fn handle(
    mut context: Context<'_>,
    (request, options): (Resource<HostOutgoingRequest>, Option<Resource<RequestOptions>>),
) -> Result<(Handled,)> {
    let mut http = context.data_mut().http();
    let borrowed = options.as_ref().map(|options| Resource::new_borrow(options.rep()));
    let handled = match outgoing_handler::Host::handle(&mut http, request, borrowed) {
        Ok(response) => Ok(response),
        Err(error) => Err(http.convert_error_code(error)?),
    };
    if let Some(options) = options {
        http.table.delete(options)?;
    }
    Ok((handled,))
}

type FromList = std::result::Result<Resource<FieldMap>, HeaderError>;

fn from_list(mut context: Context<'_>, (entries,): (Vec<(String, Vec<u8>)>,)) -> Result<(FromList,)> {
    context.data_mut().ensure_room()?;
    let mut http = context.data_mut().http();
    Ok((match http.from_list(entries) {
        Ok(fields) => Ok(fields),
        Err(error) => Err(http.convert_header_error(error)?),
    },))
}

type Set = std::result::Result<(), ()>;

fn set_method(
    mut context: Context<'_>,
    (request, method): (Resource<HostOutgoingRequest>, Method),
) -> Result<(Set,)> {
    if matches!(&method, Method::Other(name) if name.len() > METHOD_BYTES_MAX) {
        return Ok((Err(()),));
    }
    Ok((context.data_mut().http().set_method(request, method)?,))
}

fn set_authority(
    mut context: Context<'_>,
    (request, authority): (Resource<HostOutgoingRequest>, Option<String>),
) -> Result<(Set,)> {
    if authority.as_ref().is_some_and(|authority| authority.len() > AUTHORITY_BYTES_MAX) {
        return Ok((Err(()),));
    }
    Ok((context.data_mut().http().set_authority(request, authority)?,))
}

impl StoreData {
    /// Returns an error if the instance holds too many resources. It is enough to check this when headers are created:
    /// a request needs headers, and a response needs a request.
    fn ensure_room(&mut self) -> Result<()> {
        let held = self.table().iter_mut().filter(|resource| {
            resource.is::<FieldMap>()
                || resource.is::<HostOutgoingRequest>()
                || resource.is::<HostOutgoingBody>()
                || resource.is::<HostFutureIncomingResponse>()
                || resource.is::<HostIncomingResponse>()
                || resource.is::<HostIncomingBody>()
                || resource.is::<HostFutureTrailers>()
        });
        if held.count() >= RESOURCES_MAX {
            bail!(
                "the plugin holds {RESOURCES_MAX} requests, responses, headers and bodies of HTTP: drop \
                 those that it no longer needs"
            );
        }
        Ok(())
    }
}
