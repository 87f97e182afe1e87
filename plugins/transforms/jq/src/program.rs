//! Compiles a jq program, and runs it on a value.
//!
//! jaq parses, compiles and runs it. Between parsing and compiling, the program is checked, and rewritten where jaq's
//! meaning differs from jq's.

mod array_use;
mod checks;
mod constants;
mod mistake;
mod record_use;
mod rewrite;
mod selection;
mod syntax;
mod tree;

use jaq_core::load::parse::Def;
use jaq_core::load::{Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Filter, Vars};

pub(crate) use array_use::ArrayUse;
use mistake::Mistake;
pub(crate) use selection::Selection;

use crate::functions::{self, Data};
use crate::limits;
use crate::value::Value;

/// Most bytes of an error's message. It may quote a whole value.
const MESSAGE_BYTES_MAX: usize = 1000;

pub(crate) struct Program {
    filter: Filter<Data>,
    /// The places of the variables that the program uses, among those that it was offered.
    pub(crate) variables: Vec<usize>,
    /// The values of further variables, which follow those.
    pub(crate) constants: Vec<Value>,
    /// A faster form of a program that only selects.
    pub(crate) selection: Option<Selection>,
    /// The program may give an output another key or topic.
    pub(crate) moves_records: bool,
    pub(crate) calls_emit: bool,
    /// The program may read `op` or `before` of the record itself, and not only within its fields.
    pub(crate) reads_change: bool,
    pub(crate) array_use: ArrayUse,
}

impl Program {
    /// Compiles a program that may use these variables. An error begins with its line and column.
    pub(crate) fn compile(code: &str, offered: &[&str]) -> Result<Self, String> {
        let arena = Arena::default();
        Self::build(code, offered, &arena).map_err(|mistake| mistake.describe(code))
    }

    fn build<'s>(code: &'s str, offered: &[&'s str], arena: &'s Arena) -> Result<Self, Mistake<'s>> {
        let syntax::Parsed { mut term, variables: used, defined } = syntax::parse(code)?;
        let variables: Vec<_> = (0..offered.len()).filter(|at| used.contains(&offered[*at])).collect();
        let mut names: Vec<_> = variables.iter().map(|at| offered[*at]).collect();
        let moves_records = checks::check(&mut term, &defined)?;
        let array_use = array_use::of(&mut term, &defined);
        let calls_emit = record_use::calls_emit(&mut term);
        let reads_change = record_use::names_change(code) && record_use::reads_change(&mut term, true);
        let mut constants = Vec::new();
        constants::extract(&mut term, &defined, arena, &mut constants);
        names.extend(constants.iter().map(|(name, _)| name));
        let constants = constants.into_iter().map(|(_, value)| value).collect();
        let selection = Selection::new(&term, &names);
        rewrite::rewrite(&mut term, &defined);

        // jaq loads a program only as text, but takes the definitions before it as trees.
        let mut definitions = functions::prelude();
        definitions.push(Def { name: "_program", args: Vec::new(), body: term });
        let modules = Loader::new(definitions).load(arena, File { code: "_program", path: () });
        let modules = modules.map_err(|_| Mistake::new(code, "the program can't be loaded"))?;
        let compiler = Compiler::<&str, Data>::default().with_funs(functions::natives());
        let filter = compiler.with_global_vars(names).compile(modules).map_err(|errors| {
            let undefined = errors.into_iter().flat_map(|(_, errors)| errors);
            let mistakes = undefined.map(|(name, kind)| mistake::undefined(code, name, &kind, offered));
            let first = mistakes.min_by_key(|mistake| mistake.offset(code));
            first.unwrap_or_else(|| Mistake::new(code, "the program can't be compiled"))
        })?;
        Ok(Self {
            filter,
            variables,
            constants,
            selection,
            moves_records,
            calls_emit,
            reads_change,
            array_use,
        })
    }

    /// Calls `each` with the outputs. After an error, the caller must discard them. Call [`limits::begin`] before.
    pub(crate) fn run(
        &self,
        input: Value,
        variables: &[Value],
        mut each: impl FnMut(Value) -> Result<(), String>,
    ) -> Result<(), String> {
        let context = Ctx::<Data>::new(&self.filter.lut, Vars::new(variables.iter().cloned()));
        let mut result = Ok(());
        for output in self.filter.id.run::<Data>((context, input)) {
            result = match output.map_err(|exception| exception.get_err()) {
                Ok(value) => each(value),
                Err(Ok(error)) => Err(error.into_val().to_text().to_string()),
                Err(Err(_halt)) => break,
            };
            if result.is_err() {
                break;
            }
        }
        limits::failure().map_or(result, Err).map_err(|mut message| {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message
        })
    }
}
