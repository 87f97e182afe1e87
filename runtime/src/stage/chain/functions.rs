//! Lets an ordinary transform serve as a function of a query. It gets only the arguments, and exactly one record goes on
//! for each row, whatever it does.

use millstream_record::{Header, RecordBody};
use millstream_sql::ERROR_HEADER;

use super::next_input;
use crate::batch::{InputBatch, put_body};
use crate::outputs::{OutputRecord, Transformed};

/// Returns the values of the records that have one.
pub(super) fn arguments(rows: &InputBatch) -> InputBatch {
    let mut out = Transformed::default();
    for (index, row) in (0..).zip(&rows.records) {
        if let Some(value) = rows.fields(row).fields().1 {
            let body = Some(put_body(&mut out.payload, None, Some(value), std::iter::empty()));
            out.outputs.push(OutputRecord { index, body, ..OutputRecord::default() });
        }
    }
    next_input(rows, &out)
}

/// Returns the rows with the plugin's answers in the place of their arguments.
pub(super) fn results(rows: &InputBatch, arguments: &InputBatch, answers: &Transformed) -> Transformed {
    let mut found: Vec<Option<Result<_, &str>>> = vec![None; arguments.len()];
    for output in &answers.outputs {
        let at = output.index as usize;
        let body = output
            .body
            .map_or_else(|| arguments.body(&arguments.records[at]), |body| body.of(&answers.payload));
        found[at] = Some(match found[at] {
            None => Ok(RecordBody::trusted(body).fields().1),
            Some(_) => Err("the plugin has written several records for one call"),
        });
    }
    for rejected in &answers.rejected {
        found[rejected.index as usize] = Some(Err(&rejected.reason));
    }
    let mut found = found.into_iter();
    let mut out = Transformed::default();
    for (index, row) in (0..).zip(&rows.records) {
        let (key, value, headers) = rows.fields(row).fields();
        let body = value.map(|_| {
            let result = found.next().flatten().unwrap_or(Ok(None));
            let error = result
                .err()
                .map(|reason| Header { key: ERROR_HEADER.as_bytes(), value: Some(reason.as_bytes()) });
            put_body(&mut out.payload, key, result.unwrap_or(None), headers.chain(error))
        });
        out.outputs.push(OutputRecord { index, body, ..OutputRecord::default() });
    }
    out
}
