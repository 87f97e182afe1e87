//! Redpanda's schema registry, with the responses of a broker that has none. A module that creates a client but never
//! uses it imports all of these functions, unless its linker removed them. So importing them is no reason to refuse a
//! module.

use wasmtime::{FuncType, Linker, Result, Val, ValType};

use super::guest::State;
use crate::engine::SCHEMA_REGISTRY;

/// The registry is not enabled.
const NOT_ENABLED: i32 = -1;
/// The functions, and the numbers of their parameters.
const FUNCTIONS: [(&str, usize); 5] = [
    ("get_schema_definition_len", 2),
    ("get_schema_definition", 3),
    ("get_subject_schema_len", 4),
    ("get_subject_schema", 5),
    ("create_subject_schema", 5),
];

pub(super) fn add_to_linker(linker: &mut Linker<State>) -> Result<()> {
    linker.func_wrap(SCHEMA_REGISTRY, "check_abi_version_0", || {})?;
    for (name, parameters) in FUNCTIONS {
        let function = FuncType::new(linker.engine(), vec![ValType::I32; parameters], [ValType::I32]);
        linker.func_new(SCHEMA_REGISTRY, name, function, move |mut caller, _, results| {
            let state = caller.data_mut();
            state.warn(&format!("{name} of Redpanda's schema registry was called: this node has none"));
            state.registry_call = Some(name);
            results[0] = Val::I32(NOT_ENABLED);
            Ok(())
        })?;
    }
    Ok(())
}
