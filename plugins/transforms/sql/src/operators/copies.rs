//! Gives a key to each row of a result that has no unique columns.

use millstream_sdk::Result;
use millstream_sql_value::Value;
use record_identity::{hex, sha256};

use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::rows::decoded;

pub(super) struct Copies(pub(super) Bags);

impl Operator for Copies {
    fn row(
        &mut self,
        task: &Task<'_>,
        (bytes, weight): (&[u8], i64),
        cursor: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let hash = &sha256([bytes])[..16];
        let mut row = decoded(bytes)?;
        row.push(Value::Text(hex(hash).into()));
        let step = weight.signum();
        while cursor.count != weight && ctx.has_room() {
            let before = self.0.add(task.key(), Entry { member: hash, count: step, ..Entry::default() })?;
            row.push(Value::Int(before.max(before + step)));
            ctx.emit(&mut row, step)?;
            row.pop();
            cursor.count += step;
        }
        Ok(cursor.count == weight)
    }

    fn end_call(&mut self, _: &mut Context<'_, '_>) -> Result<i64> {
        self.0.flush()
    }
}
