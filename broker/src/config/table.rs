//! The macro that turns rows into a typed struct and a list of definitions.

/// Each row: `field: Type, "key" = default | null, range, effect, [synonyms], "documentation";`
///
/// A row with `_` as its field is a key of the node. It is loaded, checked and described like the others, but the struct
/// has no field for it: the node reads it with `BrokerConfig::value`.
macro_rules! config_table {
    (@default null) => { None };
    (@default $default:literal) => { Some($default) };
    (
        @definition $type:ty, $key:literal, $default:tt, $valid:expr, $effect:ident,
        [$($synonym:literal $unit:ident),*], $doc:expr
    ) => {
        $crate::config::definition::ConfigDef {
            name: $key,
            config_type: <$type as $crate::config::value::ConfigValue>::TYPE,
            default: config_table!(@default $default),
            valid: $valid,
            effect: $crate::config::definition::Effect::$effect,
            synonyms: &[$($crate::config::definition::Synonym {
                name: $synonym,
                unit: $crate::config::definition::Unit::$unit,
            }),*],
            doc: $doc,
            parses: |text| <$type as $crate::config::value::ConfigValue>::parse(text).map(drop),
        }
    };
    (
        $(#[$meta:meta])*
        pub struct $name:ident, $table:ident $(, { $($extra:ident: $extra_type:ty),* })?;
        $(
            $field:ident: $type:ty, $key:literal = $default:tt, $valid:expr, $effect:ident,
            [$($synonym:literal $unit:ident),*], $doc:expr;
            $(
                _: $node_type:ty, $node_key:literal = $node_default:tt, $node_valid:expr, $node_effect:ident, [],
                $node_doc:expr;
            )*
        )*
    ) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq)]
        pub struct $name {
            $(#[doc = concat!("`", $key, "`")] pub $field: $type,)*
            $($(pub(super) $extra: $extra_type,)*)?
        }

        /// The definitions of the keys.
        pub static $table: &[$crate::config::definition::ConfigDef] = &[$(
            config_table!(@definition $type, $key, $default, $valid, $effect, [$($synonym $unit),*], $doc),
            $(config_table!(
                @definition $node_type, $node_key, $node_default, $node_valid, $node_effect, [], $node_doc
            ),)*
        )*];

        impl $name {
            /// Reads each value from `text`, which returns `None` for keys that are not set. These get their defaults.
            /// The values must have been validated.
            pub(super) fn from_texts(text: &dyn Fn(&'static str) -> Option<String>) -> Self {
                Self {
                    $($field: {
                        let set = text($key);
                        let default: Option<&str> = config_table!(@default $default);
                        $crate::config::table::typed($key, set.as_deref().or(default))
                    },)*
                    $($($extra: Default::default(),)*)?
                }
            }
        }
    };
}

/// Returns the typed value of a text that has been validated, or of a default, which a test validates.
pub(super) fn typed<T: super::value::ConfigValue>(key: &str, text: Option<&str>) -> T {
    match text {
        Some(text) => T::parse(text).unwrap_or_else(|e| panic!("{key} was not validated: {e}")),
        None => T::null().unwrap_or_else(|| panic!("{key} has neither a value nor a default")),
    }
}
