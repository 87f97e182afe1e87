//! Guesses from samples whether equal keys meet, where [the exact check](super::key_places) does not apply: in parts with the
//! legacy rules, and for plugins that don't describe their groups.

mod key_check;
mod key_sample;
mod key_survey;

pub(crate) use key_check::{KeyCheck, KeysFrom};
pub(super) use key_sample::KEYS_MAX;
