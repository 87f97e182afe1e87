//! The records before and behind a user's function.

use millstream_sdk::json_trimmed;
use millstream_sdk::prelude::*;
use millstream_sql_program::wire::Message;
use millstream_sql_program::{Answer, Ask, ERROR_HEADER};
use millstream_sql_value::{Failure, Type, Value};

use crate::rows::message;

/// Has the message with the row for which a function is called.
pub(crate) const ROW_HEADER: &str = "sql.row";

/// Returns the JSON object of a call's arguments.
pub(crate) fn arguments(ask: &Ask, row: &[Value]) -> Result<Vec<u8>, Failure> {
    let mut json = vec![b'{'];
    for (index, (name, ty, expr)) in ask.arguments.iter().enumerate() {
        json.extend((index > 0).then_some(b','));
        Value::Text(name.as_str().into()).write_json(Type::Text, &mut json);
        json.push(b':');
        expr.eval(row)?.write_json(*ty, &mut json);
    }
    json.push(b'}');
    Ok(json)
}

/// Returns the message in the header, with the result and the error appended to its row. The error counts only if the result
/// is used, so CASE can guard a call.
pub(crate) fn answered(answer: &Answer, record: &Record<'_>, id: u32) -> Result<Vec<u8>> {
    let asked = message(record.header(ROW_HEADER).and_then(|header| header.value), id)?;
    let mut bytes = Vec::new();
    Message::begin(&mut bytes, id, asked.flags, asked.extra);
    if let Some((row, weight)) = asked.rows().next() {
        let appended = match result(answer.returns, record) {
            Ok(value) => [value, Value::Null],
            Err(failure) => {
                [Value::Null, Value::Text(format!("function {}: {failure}", answer.function).into())]
            }
        };
        let mut row = row.to_vec();
        appended.iter().for_each(|value| value.write(&mut row));
        Message::add_row(&mut bytes, &row, weight);
    }
    Ok(bytes)
}

fn result(ty: Type, record: &Record<'_>) -> Result<Value, Failure> {
    if let Some(header) = record.header(ERROR_HEADER) {
        return Err(Failure(String::from_utf8_lossy(header.value.unwrap_or_default()).into_owned()));
    }
    let Some(bytes) = record.value() else { return Ok(Value::Null) };
    let text = str::from_utf8(bytes).map_err(|_| Failure("its result is not UTF-8".to_owned()))?;
    match json_trimmed(text) {
        Some(json) => Value::from_json(json, ty, false),
        None => Value::from_json(&serde_json::Value::from(text).to_string(), ty, false),
    }
}
