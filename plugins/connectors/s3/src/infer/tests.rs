//! Widens columns as writers do that share only the stored text.

use super::*;

/// Returns the columns after a new writer has written these rows.
fn written(earlier: &str, rows: &[&str]) -> String {
    let mut seen = SeenRows::default();
    assert!(rows.iter().all(|row| seen.add(row)));
    let widened = seen.widen(&serde_json::from_str(earlier).unwrap());
    assert_eq!(seen.widen(&widened), widened, "{earlier} {rows:?}");
    for row in rows {
        assert_eq!(
            seen.table(&widened, None).shred(row, &mut |_, _, _| {}),
            Ok(false),
            "{earlier} {row:.200}"
        );
    }
    serde_json::to_string(&widened).unwrap()
}

const UNKNOWN: &str = r#"{"v":"null"}"#;

fn row(value: &str) -> String {
    format!(r#"{{"v":{value}}}"#).replace('\'', "\"")
}

#[test]
fn a_column_widens_with_each_object() {
    for (values, expected) in [
        ("null 'a'", "'string'"),
        ("20 19.5 21 10.50 'NaN'", "'double'"),
        ("20 20.0", "'int64'"),
        ("20 19.50", "'decimal(38,10)'"),
        ("1 18446744073709551615", "'decimal(38,0)'"),
        ("'Infinity'", "'string'"),
        ("7 '007'", "'any-text'"),
        ("'2026-01-02' 'never'", "'any-text'"),
        ("'a' {'b':1}", "'any-text'"),
        ("{'b':1} 'a'", "'json'"),
        ("[] [null] [1] [0.5]", "['double']"),
        ("null {} {'a':1} {'b':true}", "{'a':'int64','b':'boolean'}"),
    ] {
        let columns =
            values.split(' ').fold(UNKNOWN.to_owned(), |earlier, value| written(&earlier, &[&row(value)]));
        assert_eq!(columns, row(expected), "{values}");
    }
}

#[test]
fn any_values_fit_after_any_others() {
    let values = "null true 0 -0.0 19.5 10.50 1e3 1e-30 1e300 1e999999 9007199254740993 0.12345678901234567890123 \
        123456789012345678901234567890 'a' '5' 'NaN' '2026-01-02' '2026-01-02T03:04:05' '2026-01-02T03:04:05Z' \
        [] [1,'a'] [[]] [{'a':1},{}] {} {'a':null} {'a':1,'a':[]} {'*':1}";
    let rows: Vec<String> = values.split(' ').map(row).collect();
    for first in &rows {
        let earlier = written(UNKNOWN, &[first]);
        for (at, second) in rows.iter().enumerate() {
            for third in &rows[at..] {
                written(&earlier, &[second, third]);
            }
        }
    }
}

#[test]
fn rows_beyond_the_limits_are_kept_as_json() {
    let object =
        |count: usize| format!("{{{}}}", Vec::from_iter((0..count).map(|n| format!("\"f{n}\":1"))).join(","));
    assert_eq!(written(UNKNOWN, &[&row(&object(FIELDS_MAX + 1))]), row("'json'"));
    let many_nulls = format!("[{}{}]", "{},".repeat(CELLS_MAX / FIELDS_MAX), object(FIELDS_MAX));
    assert_eq!(written(UNKNOWN, &[&row(&many_nulls)]), row("'json'"));
    let columns = written(UNKNOWN, &[&object(LEAVES_MAX), &row("1")]);
    assert_eq!(serde_json::from_str::<Columns>(&columns).unwrap().list().len(), LEAVES_MAX);
}

#[test]
fn closed_objects_get_wider_types_but_no_fields() {
    let earlier: Columns = serde_json::from_str(&row("[{'a':'int64'}]")).unwrap();
    let mut seen = SeenRows::closed(&earlier);
    let wider = row("[{'a':0.5,'b':1}]");
    seen.add(&wider);
    assert_eq!(serde_json::to_string(&seen.widen(&earlier)).unwrap(), row("[{'a':'double'}]"));
    let check = |other_fields| Table::new(earlier.clone(), other_fields).check_fields(&wider);
    assert_eq!(check(OtherFields::Drop), Ok(true));
    assert!(check(OtherFields::Reject).unwrap_err().reason().contains("\"v.0.b\" has no column"));
}

/// Release 0.3 has stored `json` for a null. Its files have JSON there, which readers can't merge with plain strings.
#[test]
fn the_columns_of_an_earlier_release_widen_but_json_stays() {
    let widened = written(r#"{"heat":"int64","note":"json"}"#, &[r#"{"heat":19.5,"note":"a","new":true}"#]);
    assert_eq!(widened, r#"{"heat":"double","note":"json","new":"boolean"}"#);
}
