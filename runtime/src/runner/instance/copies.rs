//! The export of `sdk/wit/0.6/copies`: the tables that a source captures, their columns, and the refusal of a sink to
//! copy them.

use super::RunnerInstance;
use super::connector::{CHECK_END, within_check_time};
use crate::outputs::cut;
use crate::plugin::{timed, within};

mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.6/copies",
        world: "copier",
        exports: { default: async },
    });
}

use bindings::Copier;
pub use bindings::exports::millstream::copies::tables::{
    Column as CapturedColumn, Feed, Table as CapturedTable,
};

const TABLES_MAX: usize = 1000;
const COLUMNS_MAX: usize = 1600;
const NAME_BYTES_MAX: usize = 256;

impl RunnerInstance {
    /// Returns the tables of a source, or `None` if the call fails.
    pub(crate) async fn captured_tables(&mut self) -> Option<Vec<CapturedTable>> {
        let exports = Copier::new(&mut self.store, &self.instance).ok()?;
        let call = exports.millstream_copies_tables().call_captured(&mut self.store);
        let tables = timed(self.limits.call_timeout(), &mut self.place, call).await.ok()?;
        let is_short = |CapturedTable { schema, name, topic }: &CapturedTable| {
            [schema, name, topic].iter().all(|text| text.len() <= NAME_BYTES_MAX)
        };
        Some(tables.into_iter().filter(is_short).take(TABLES_MAX).collect())
    }

    /// Returns the columns of a source's table, or the reason why it can't tell.
    pub(crate) async fn columns(&mut self, table: &CapturedTable) -> Result<Vec<CapturedColumn>, String> {
        let exports = Copier::new(&mut self.store, &self.instance).map_err(|error| error.to_string())?;
        let stops = self.begin_check();
        let call = exports.millstream_copies_tables().call_columns(&mut self.store, table);
        let called = within_check_time(stops, within(CHECK_END, &mut self.place, call)).await;
        let answer = self.end_check(called)?;
        let columns = answer.map_err(|text| cut(&self.store.data().host().mask(&text)))?;
        let is_long = |column: &CapturedColumn| column.name.len().max(column.sql_type.len()) > NAME_BYTES_MAX;
        if columns.len() > COLUMNS_MAX || columns.iter().any(is_long) {
            return Err(format!(
                "it names more than {COLUMNS_MAX} columns, or one of more than {NAME_BYTES_MAX} bytes"
            ));
        }
        Ok(columns)
    }

    /// Returns the reason why a sink refuses its feeds. The error is the reason why it can't tell.
    pub(crate) async fn refusal(&mut self, feeds: &[Feed]) -> Result<Option<String>, String> {
        let exports = Copier::new(&mut self.store, &self.instance).map_err(|error| error.to_string())?;
        let stops = self.begin_check();
        let call = exports.millstream_copies_tables().call_refusal(&mut self.store, feeds);
        let called = within_check_time(stops, within(CHECK_END, &mut self.place, call)).await;
        let answer = self.end_check(called)?;
        let shown = |text: String| cut(&self.store.data().host().mask(&text));
        answer.map(|refusal| refusal.map(shown)).map_err(shown)
    }
}
