//! The code that the attributes expand to. A plugin has exports only if there is a host to call them.

/// The code that `#[transform]` expands to.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_batch {
    ($transform:ident) => {
        const _: () = $crate::__is_transform::<$transform>();
        #[cfg(target_family = "wasm")]
        const _: () = {
            type Component = $crate::guest::BatchGuest<$transform>;
            $crate::guest::batch_bindings::export_batch_guest!(
                Component with_types_in $crate::guest::batch_bindings
            );
        };
    };
}

/// The code that `#[transform(typed)]` expands to.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_typed {
    ($transform:ident) => {
        const _: () = $crate::__is_transform::<$transform>();
        #[cfg(target_family = "wasm")]
        const _: () = {
            type Component = $crate::guest::TypedGuest<$transform>;
            $crate::guest::typed_bindings::export_typed_guest!(
                Component with_types_in $crate::guest::typed_bindings
            );
        };
    };
}

/// The code that `#[describe]` expands to.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_description {
    ($describe:ident) => {
        const _: fn() = || {
            let _: fn(_) -> $crate::Result<$crate::description::Description> = $describe;
        };
        #[cfg(target_family = "wasm")]
        const _: () = {
            struct Component;
            impl $crate::guest::description::Guest for Component {
                fn describe(config: String) -> ::core::result::Result<String, String> {
                    $crate::guest::description::json(&config, $describe)
                }
            }
            $crate::guest::description::export_described_world!(
                Component with_types_in $crate::guest::description::bindings
            );
        };
    };
}

/// The code that `#[compare]` expands to.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_comparison {
    ($compare:ident) => {
        const _: fn() = || {
            use $crate::description::{Earlier, Effect};
            let _: fn(_, Earlier<_>) -> $crate::Result<Vec<Effect>> = $compare;
        };
        #[cfg(target_family = "wasm")]
        const _: () = {
            struct Component;
            impl $crate::guest::comparison::Guest for Component {
                fn compare(config: String, earlier: String) -> ::core::result::Result<String, String> {
                    $crate::guest::comparison::json(&config, &earlier, $compare)
                }
            }
            $crate::guest::comparison::export_compared_world!(
                Component with_types_in $crate::guest::comparison::bindings
            );
        };
    };
}
