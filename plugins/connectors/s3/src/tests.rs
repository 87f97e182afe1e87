//! Runs the sink against a bucket in memory. `tests/connectors/s3.py` tests signatures and Parquet files with real programs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use millstream_sdk::run::http::{Request, Response};
use millstream_sdk::testing::{RunDone, RunTest};
use serde_json::{Value, json};

use super::*;
use crate::cell::{Cell, convert};
use crate::columns::{Columns, Type};
use crate::config::OtherFields;
use crate::shred::Table;

type Bucket = Rc<RefCell<BTreeMap<String, Vec<u8>>>>;

fn parse(more: Value) -> serde_json::Result<Config> {
    let mut config =
        json!({"bucket": "b", "endpoint": "http://s", "access_key": "id", "secret_key": {"secret": "key"}});
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(config)
}

fn answer(bucket: &Bucket, request: &Request) -> Response {
    let mut objects = bucket.borrow_mut();
    if let Some((_, start)) = request.url().split_once("prefix=") {
        let keys = objects.keys().filter(|key| key.starts_with(&start.replace("%2F", "/")));
        let keys: String = keys.map(|key| format!("<Key>{key}</Key>")).collect();
        return Response::new(200, format!("<ListBucketResult>{keys}</ListBucketResult>"));
    }
    let key = request.url().strip_prefix("http://s/b/").unwrap().replace("%3D", "=").replace("%25", "%");
    match (request.method(), objects.get(&key)) {
        ("PUT", Some(_)) if request.header_value("if-none-match").is_some() => return Response::new(412, ""),
        ("PUT", _) => objects.insert(key, request.sent_body().to_vec()),
        ("DELETE", _) => objects.remove(&key),
        (_, Some(body)) => return Response::new(200, body.clone()).with_header("etag", "1"),
        (_, None) => return Response::new(404, ""),
    };
    Response::new(200, "")
}

fn run(
    config: Value,
    values: &[(i64, String)],
    server: impl FnMut(&Request) -> Result<Response> + 'static,
) -> RunDone {
    let config = parse(config).unwrap();
    let test = RunTest::new().secret("key", "s3cret").sleeps(1000).http(server);
    let test =
        values.iter().fold(test, |test, (offset, value)| test.message("t", 0, *offset, value.as_str()));
    test.sink(|sink| s3(sink, &config))
}

fn run_on(bucket: &Bucket, config: Value, values: &[(i64, String)]) -> RunDone {
    let bucket = Rc::clone(bucket);
    run(config, values, move |request| Ok(answer(&bucket, request)))
}

fn records(offsets: std::ops::Range<i64>) -> Vec<(i64, String)> {
    offsets.map(|offset| (offset, format!(r#"{{"n":{offset},"f":{}}}"#, offset % 3))).collect()
}

/// Returns the field `n` of all lines, sorted.
fn numbers(bucket: &Bucket) -> Vec<i64> {
    let objects = bucket.borrow();
    let bodies = objects.iter().filter(|(key, _)| key.ends_with(".jsonl")).map(|(_, body)| body);
    let lines = bodies.flat_map(|body| str::from_utf8(body).unwrap().lines());
    let mut numbers: Vec<i64> =
        lines.map(|line| serde_json::from_str::<Value>(line).unwrap()["n"].as_i64().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

/// Runs the sink until it dies at a request, before or after the store has done it. Returns the committed offset.
fn crash(bucket: &Bucket, config: Value, values: &[(i64, String)], at: usize, is_done: bool) -> i64 {
    let (bucket, mut count) = (Rc::clone(bucket), 0);
    let done = run(config, values, move |request| {
        count += 1;
        let response = (count < at || (count == at && is_done)).then(|| answer(&bucket, request));
        response.filter(|_| count < at).ok_or(Error::stop("killed"))
    });
    done.committed("t", 0).unwrap_or(0)
}

#[test]
fn each_record_is_written_once_wherever_the_sink_dies() {
    let first = json!({"folder": "f={value.f}", "roll_bytes": 100});
    for second in [first.clone(), json!({"folder": "other/{value.f}"})] {
        for (at, is_done) in (1..27).flat_map(|at| [(at, false), (at, true)]) {
            let bucket = Bucket::default();
            // The first run ends its last range at the stop, where the next one would not.
            let committed = crash(&bucket, first.clone(), &records(0..10), at, is_done);
            let done = run_on(&bucket, second.clone(), &records(committed..30));
            assert_eq!((&done.result, done.committed("t", 0)), (&Ok(()), Some(30)));
            assert_eq!(numbers(&bucket), (0..30).collect::<Vec<_>>(), "{at} {is_done}");
            assert_eq!(bucket.borrow().keys().filter(|key| key.contains("claims")).count(), 1);
        }
    }
}

#[test]
fn a_claim_is_finished_after_compaction_has_removed_its_first_and_last_records() {
    let (bucket, config) = (Bucket::default(), json!({"folder": "{value.f}"}));
    assert_eq!(crash(&bucket, config.clone(), &records(0..9), 10, true), 0);
    assert_eq!(numbers(&bucket), [0, 3, 6]);
    run_on(&bucket, config, &[records(2..7), records(9..11)].concat());
    assert_eq!(numbers(&bucket), [0, 2, 3, 4, 5, 6, 9, 10]);
}

#[test]
fn lost_answers_and_an_overloaded_store_cause_no_duplicate() {
    let (bucket, mut count) = (Bucket::default(), 0);
    let served = Rc::clone(&bucket);
    let done = run(json!({"folder": "{value.f}", "roll_bytes": 100}), &records(0..40), move |request| {
        count += 1;
        match count % 7 {
            0 => Ok(Response::new(503, "<Code>SlowDown</Code>")),
            3 => Err(Error::retry(format!("lost {}", answer(&served, request).status()))),
            _ => Ok(answer(&served, request)),
        }
    });
    assert_eq!((done.result, numbers(&bucket)), (Ok(()), (0..40).collect()));
    assert!(done.counters["retries"] > 5);
}

#[test]
fn a_claim_is_found_behind_an_empty_page() {
    let bucket = Bucket::default();
    let config = json!({"folder": "{value.f}"});
    assert_eq!(crash(&bucket, config.clone(), &records(0..9), 10, true), 0);
    let served = Rc::clone(&bucket);
    let done = run(config, &records(0..20), move |request| {
        let empty = "<ListBucketResult><IsTruncated>true</IsTruncated>\
                     <NextContinuationToken>a/&amp;=</NextContinuationToken></ListBucketResult>";
        let is_first_page = request.url().contains('?') && !request.url().contains("token=a%2F%26%3D&");
        Ok(if is_first_page { Response::new(200, empty) } else { answer(&served, request) })
    });
    assert_eq!((done.result, numbers(&bucket)), (Ok(()), (0..20).collect()));
}

#[test]
fn a_listing_that_can_not_be_continued_stops_the_sink() {
    for token in ["", "<NextContinuationToken>same</NextContinuationToken>"] {
        let bucket = Bucket::default();
        let page = format!("<ListBucketResult><IsTruncated>true</IsTruncated>{token}</ListBucketResult>");
        let done = run(json!({}), &[], move |request| {
            Ok(if request.url().contains('?') {
                Response::new(200, page.clone())
            } else {
                answer(&bucket, request)
            })
        });
        assert!(done.result.unwrap_err().reason().contains("ListObjectsV2"));
    }
}

#[test]
fn a_redirect_or_an_error_with_status_200_loses_no_record() {
    for (at, status) in (1..14).flat_map(|at| [(at, 200), (at, 307)]) {
        let bucket = Bucket::default();
        let served = Rc::clone(&bucket);
        let mut count = 0;
        let done = run(json!({"folder": "{value.f}"}), &records(0..9), move |request| {
            count += 1;
            let body = if request.method() == "HEAD" { "" } else { "<?xml?> <Error><Code>X</Code></Error>" };
            let fault = Response::new(status, body).with_header("location", request.url());
            Ok(if (at..at + 2).contains(&count) { fault } else { answer(&served, request) })
        });
        assert_eq!((done.result, numbers(&bucket)), (Ok(()), (0..9).collect()), "{status} at {at}");
    }
}

#[test]
fn a_store_that_overwrites_is_refused_unless_that_is_accepted() {
    let careless = |config| {
        let bucket = Bucket::default();
        run(config, &records(0..3), move |request| match answer(&bucket, request) {
            refused if refused.status() == 412 => Ok(Response::new(200, "")),
            response => Ok(response),
        })
    };
    let refused = careless(json!({}));
    assert!(refused.result.unwrap_err().reason().contains("ignores If-None-Match"));
    assert_eq!(careless(json!({"conditional_writes": false})).committed("t", 0), Some(3));
}

#[test]
fn an_error_names_the_remedy_and_nothing_of_the_answer_but_its_code() {
    let body = "<Error><Code>SignatureDoesNotMatch</Code><Message>s3cret</Message></Error>";
    let done = run(json!({}), &[], move |_| Ok(Response::new(403, body)));
    let said = "the store answers 403 SignatureDoesNotMatch to PUT in the bucket b: check `secret_key`";
    assert_eq!(done.result, Err(Error::stop(said)));
}

#[test]
fn values_stay_data_in_folders_and_bad_records_are_rejected() {
    let bucket = Bucket::default();
    let values = [r#""../a/'""#, r#""NULL""#, "null", r#""""#, r#""_x""#, "-5", r#""\ud800""#, "{"];
    let values: Vec<_> = (0..).zip(values.map(|value| format!("{{\"f\":\n{value}}}"))).collect();
    let done = run_on(&bucket, json!({"folder": "f={value.f}"}), &values);
    let folders: Vec<String> = bucket
        .borrow()
        .keys()
        .filter(|key| !key.starts_with("_millstream"))
        .map(|key| key.rsplit_once('/').unwrap().0.into())
        .collect();
    assert_eq!(
        folders,
        ["f=%2E.%2Fa%2F%27", "f=%4EULL", "f=%5Fx", "f=-5", "f=", "f=__HIVE_DEFAULT_PARTITION__"]
    );
    assert!(done.rejected("t", 0, 6).unwrap().contains("surrogate"));
    assert!(done.rejected("t", 0, 7).unwrap().contains("not JSON"));
}

#[test]
fn a_range_of_rejected_records_needs_no_claim() {
    let bucket = Bucket::default();
    let done = run(json!({}), &[(0, "text".to_owned())], move |request| {
        assert!(request.method() == "GET" || !request.url().contains("claims"));
        Ok(answer(&bucket, request))
    });
    assert!(done.rejected("t", 0, 0).unwrap().contains("not JSON"));
    assert_eq!(done.committed("t", 0), Some(1));
}

#[test]
fn many_dead_letters_end_a_range_before_the_node_must_write_them() {
    let bucket = Bucket::default();
    let value = |offset| if offset % 2 == 0 { format!(r#"{{"n":{offset}}}"#) } else { "x".repeat(1 << 20) };
    run_on(&bucket, json!({}), &(0..20).map(|offset| (offset, value(offset))).collect::<Vec<_>>());
    assert_eq!(numbers(&bucket), (0..20).step_by(2).collect::<Vec<_>>());
    assert!(bucket.borrow().keys().any(|key| key.contains("-0000000000-0000000015-")));
}

#[test]
fn an_expired_token_is_retried_until_it_is_replaced() {
    let (bucket, mut refusals) = (Bucket::default(), 3);
    let served = Rc::clone(&bucket);
    let done = run(json!({"session_token": {"secret": "key"}}), &records(0..3), move |request| {
        if refusals == 0 || !request.url().ends_with(".jsonl") {
            return Ok(answer(&served, request));
        }
        refusals -= 1;
        Ok(Response::new(400, if request.method() == "HEAD" { "" } else { "<Code>ExpiredToken</Code>" }))
    });
    assert_eq!((done.result, numbers(&bucket)), (Ok(()), vec![0, 1, 2]));
}

#[test]
fn the_address_follows_the_style() {
    let url = |more| {
        parse(more).unwrap().address().map(|at| format!("{}://{}{}", at.scheme, at.host, at.path)).unwrap()
    };
    assert_eq!(url(json!({"endpoint": "https://S:443/"})), "https://s/b");
    assert_eq!(url(json!({"endpoint": "http://s:9000", "style": "virtual-host"})), "http://b.s:9000");
    assert_eq!(url(json!({"endpoint": null, "region": "eu-west-1"})), "https://b.s3.eu-west-1.amazonaws.com");
    for wrong in [
        json!({"secret_key": "hunter2"}),
        json!({"endpoint": "http://u:hunter2@s"}),
        json!({"prefix": "a/.."}),
    ] {
        assert!(!parse(wrong).err().unwrap().to_string().contains("hunter2"));
    }
}

#[test]
fn a_value_fits_its_column_exactly_or_not_at_all() {
    for (column, json, expected) in [
        ("int64", "9223372036854775807", Some(Cell::Int64(i64::MAX))),
        ("int64", "9223372036854775808", None),
        ("int64", "1.5", None),
        ("int32", "\"1e3\"", Some(Cell::Int32(1000))),
        ("int64", "1e999999999", None),
        ("uint64", "18446744073709551615", Some(Cell::Int64(-1))),
        ("decimal(5,2)", "-0.5", Some(Cell::Int128(-50))),
        ("decimal(5,2)", "1000", None),
        ("decimal(5,2)", "0.001", None),
        ("double", "0.10000000000000001", Some(Cell::Double(0.1))),
        ("double", "9007199254740993", None),
        ("double", "1e999", None),
        ("string", "5", None),
        ("date", "\"1969-12-31\"", Some(Cell::Int32(-1))),
        ("date", "\"1970-01-01T05:00\"", None),
        ("time", "\"00:00:01.5\"", Some(Cell::Int64(1_500_000))),
        ("timestamp", "\"1970-01-01T01:00:00.000001+01:00\"", Some(Cell::Int64(1))),
        ("timestamp", "\"9999-12-31T23:59:59Z\"", Some(Cell::Int64(253_402_300_799_000_000))),
        ("timestamp", "\"1970-01-01T00:00:00.000000001Z\"", None),
        ("timestamp", "\"1970-01-01T00:00:00\"", None),
        ("timestamp", "1712138400", None),
        ("timestamp", "1712138400000", Some(Cell::Int64(1_712_138_400_000_000))),
        ("timestamp", "1712138400000000", None),
        ("local-timestamp", "2", Some(Cell::Int64(2000))),
    ] {
        let Type::Scalar(scalar) = serde_json::from_value(column.into()).unwrap() else { panic!("{column}") };
        assert_eq!(convert(json, scalar), expected, "{json} as {column}");
    }
}

#[test]
fn columns_are_inferred_from_all_values() {
    let values = [
        r#"{"id":1,"x":1,"price":10.50,"big":18446744073709551615,"at":"2026-01-02T03:04:05Z","o":{"l":[]},"m":1,"n":null}"#,
        r#"{"x":0.25,"day":"2026-01-02","o":{"l":[true]},"m":"a","s":"20260102"}"#,
    ];
    let mut rows = infer::SeenRows::default();
    assert!(values.iter().all(|json| rows.add(json)));
    assert_eq!(
        serde_json::to_string(&rows.into_columns(None)).unwrap(),
        r#"{"id":"int64","x":"double","price":"decimal(38,18)","big":"decimal(38,0)","at":"timestamp","o":{"l":["boolean"]},"m":"any-text","n":"null","day":"date","s":"string"}"#
    );
}

#[test]
fn nested_values_get_their_levels_and_new_fields_are_kept_or_named() {
    let columns: Columns = serde_json::from_str(r#"{"l": [{"a": ["int32"]}]}"#).unwrap();
    let row = r#"{"l":[{"a":[1,null]},null,{"a":[],"z":2}],"y":[1]}"#;
    let (mut levels, mut last) = (Vec::new(), None);
    let kept = Table::new(columns.clone(), OtherFields::Keep).shred(row, &mut |leaf, at, cell| {
        levels.push((leaf, at.definition, at.repetition));
        last = cell.map(|cell| cell == Cell::Bytes(br#"{"l":[null,null,{"z":2}],"y":[1]}"#.into()));
    });
    assert_eq!((kept, last), (Ok(false), Some(true)));
    assert_eq!(levels, [(0, 6, 0), (0, 5, 2), (0, 2, 1), (0, 4, 1), (1, 1, 0)]);
    let refused = Table::new(columns, OtherFields::Reject).shred(r#"{"l":[{},{"z":2}]}"#, &mut |_, _, _| {});
    assert!(refused.unwrap_err().reason().starts_with("the field \"l.1.z\" has no column"));
}

#[test]
fn a_map_takes_any_key_once() {
    let table = Table::new(serde_json::from_str(r#"{"m": {"*": "int32"}}"#).unwrap(), OtherFields::Reject);
    let levels = |row| {
        let mut levels = Vec::new();
        table.shred(row, &mut |leaf, at, _| levels.push((leaf, at.definition, at.repetition))).map(|_| levels)
    };
    assert_eq!(levels(r#"{"m":{"a":1,"b":null}}"#), Ok(vec![(0, 2, 0), (1, 3, 0), (0, 2, 1), (1, 2, 1)]));
    assert_eq!(levels(r#"{"m":{}}"#), Ok(vec![(0, 1, 0), (1, 1, 0)]));
    assert_eq!(levels("{}"), Ok(vec![(0, 0, 0), (1, 0, 0)]));
    assert_eq!(
        levels(r#"{"m":{"a":1,"a":2}}"#).unwrap_err().reason(),
        "the field \"m.a\" is in its map twice"
    );
}
