//! Keeps the answer of a user's function while its row exists. Another version of the function could answer otherwise, and the
//! retraction would then not cancel the row.

use millstream_sdk::Result;

use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::rows::decoded;

pub(super) struct Answers(pub(super) Bags);

impl Operator for Answers {
    fn row(
        &mut self,
        task: &Task<'_>,
        (bytes, weight): (&[u8], i64),
        _: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let mut row = decoded(bytes)?;
        // The last two columns are the result and the error.
        row.truncate(row.len().saturating_sub(2));
        let mut member = Vec::new();
        row.iter().for_each(|value| value.write(&mut member));
        let new = Entry { member: &member, payload: &bytes[member.len()..], count: weight, mark: 0 };
        let known = self.0.get(task.key(), &member)?.unwrap_or(new);
        row.extend(decoded(known.payload)?);
        self.0.add(task.key(), new)?;
        ctx.emit(&mut row, weight).map(|()| true)
    }

    fn end_call(&mut self, _: &mut Context<'_, '_>) -> Result<i64> {
        self.0.flush()
    }
}
