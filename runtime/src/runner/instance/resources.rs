//! `wasi:http/types` for sources and sinks. It limits the memory that an instance's requests, responses, headers and
//! bodies take in the host. WASI itself limits headers, paths and schemes, but not methods and authorities.

use http::uri::Authority;
use wasmtime::component::{Linker, Resource};
use wasmtime::{Result, StoreContextMut, bail};
use wasmtime_wasi_http::p2::bindings::http::types::{
    HeaderError, Host as _, HostFields, HostOutgoingRequest as _, Method,
};
use wasmtime_wasi_http::p2::body::{HostFutureTrailers, HostIncomingBody, HostOutgoingBody};
use wasmtime_wasi_http::p2::types::{HostFutureIncomingResponse, HostIncomingResponse, HostOutgoingRequest};
use wasmtime_wasi_http::{FieldMap, WasiHttpView as _};

use crate::plugin::StoreData;

/// The interface whose functions are replaced. The version must be the one that `wasmtime-wasi-http` links.
const TYPES: &str = "wasi:http/types@0.2.12";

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
    linker.allow_shadowing(false);
    Ok(())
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
    let is_valid = |text: &String| text.len() <= AUTHORITY_BYTES_MAX && text.parse::<Authority>().is_ok();
    if !authority.as_ref().is_none_or(is_valid) {
        return Ok((Err(()),));
    }
    // The library would refuse a login or an invalid port here. Plugins expect that error when they send the request.
    context.data_mut().table().get_mut(&request)?.authority = authority;
    Ok((Ok(()),))
}

impl StoreData {
    /// Returns an error if the instance holds too many resources. It is enough to check this when headers are created:
    /// a request needs headers, and a response needs a request.
    fn ensure_room(&mut self) -> Result<()> {
        let held = self.table().iter().map(|(_, entry)| entry.entry()).filter(|resource| {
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
