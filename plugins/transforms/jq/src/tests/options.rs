//! Tests of `numbers: exact` and `strptime_offset: apply`.

use super::*;

/// Returns the outputs, or the reason of the rejection.
fn exact(program: &str, record: &str) -> String {
    let outcome = run_with(json!({"program": program, "numbers": "exact"}), [record]);
    outcome.rejected.first().map_or_else(|| values(&outcome).join(" "), |rejected| rejected.reason.clone())
}

fn decimal(units: i128, places: u32) -> String {
    let one = 10_i128.pow(places);
    let sign = if units < 0 { "-" } else { "" };
    let text = format!("{sign}{}.{:02$}", units.abs() / one, units.abs() % one, places as usize);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[test]
fn exact_results_are_those_of_scaled_integers() {
    let program = ". as [$a, $b] | $a + $b, $a - $b, $a * $b, $a % $b, $a * $b / $b, ($a / $b * 1e9 | trunc), \
        ($a | floor, ceil, round, fabs, (tostring | tonumber)), sort[0], $a < $b, $a + 0.001 > $a";
    let mut harness =
        Harness::<Jq>::new(&json!({"program": program, "numbers": "exact"}).to_string()).unwrap();
    let mut state = 42_u64;
    let mut random = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        i128::from(state as i64 >> (state % 64))
    };
    for places in (0..7).cycle().take(1500) {
        let a = random();
        let b = Some(random()).filter(|b| *b != 0).unwrap_or(1);
        let one = 10_i128.pow(places);
        let text = |units| decimal(units, places);
        let expected = [
            text(a + b),
            text(a - b),
            decimal(a * b, 2 * places),
            text(a % b),
            text(a),
            (a * 1_000_000_000 / b).to_string(),
            a.div_euclid(one).to_string(),
            (-(-a).div_euclid(one)).to_string(),
            ((a + a.signum() * one / 2) / one).to_string(),
            text(a.abs()),
            text(a),
            text(a.min(b)),
            (a < b).to_string(),
            true.to_string(),
        ];
        let record = format!("[{},{}]", text(a), text(b));
        assert_eq!(values(&harness.run([record.as_str()]).unwrap()), expected, "{record}");
    }
}

#[test]
fn exact_numbers_keep_their_digits() {
    let record = r#"{"id":9007199254740993}"#;
    for (program, expected) in [
        ("0.1 + 0.2, 1.50, 1.50 + 1, 1e3 * 1, 5.5 % 2, -0", "0.3 1.50 2.5 1000 1.5 0"),
        (".id + 1, 18446744073709551615 - 1", "9007199254740994 18446744073709551614"),
        (
            "[-9007199254740993] | ., (.[0] | abs, length)",
            "[-9007199254740993] 9007199254740993 9007199254740993",
        ),
        ("select(.id % 2 == 1)", record),
        ("select(.id - 1 == .id)", ""),
        (
            "1 < 1.00000000000000000001, 1e-400 > 0, 1e400 < infinite, -1e400 > -infinite",
            "true true true true",
        ),
        ("1e400 | isinfinite, isnormal", "false true"),
        ("[.id, .id - 1, .id + 0] | unique, add", "[9007199254740992,9007199254740993] 27021597764222978"),
        (
            r#""+09007199254740993", ".10000000000000000001" | tonumber"#,
            "9007199254740993 0.10000000000000000001",
        ),
        ("-20 / 3, 1 / 300", "-6.6666666666666666666666666666666667 0.003333333333333333333333333333333333"),
        ("1 / pow(2; 900) * pow(2; 900), 1e-400 / 1e-400, 0 / 7", "1 1 0"),
        (
            "pow(2; 63), pow(1.1; 2), pow(10; -2), pow(4; 0.5), pow(-1; 1e99)",
            "9223372036854775808 1.21 0.01 2 1",
        ),
        ("[range(0; 0.4; 0.1)], [range(2; 0; -1)], [range(0; 1; 0)]", "[0,0.1,0.2,0.3] [2,1] []"),
        ("limit(2; range(.id; infinite))", "9007199254740993 9007199254740994"),
        ("fmin(.id; infinite), fmax(nan; .id), fmin(1; nan)", "9007199254740993 9007199254740993 1"),
        ("copysign(.id; -1), fmod(.id; 10)", "-9007199254740993 3"),
        ("(2.5, 3.5 | rint), (-2.5, 0.05, 1.005 * 100 | round)", "2 4 -3 0 101"),
        ("0e99999999999999999999 + 1, (1e999 + 1 | tostring | length)", "1 1000"),
    ] {
        assert_eq!(exact(program, record), expected, "{program}");
    }
}

#[test]
fn a_result_that_cannot_be_exact_is_an_error() {
    let check = |program, record: &str, reason| {
        let answer = exact(program, record);
        assert!(answer.contains(reason), "{program}: {answer}");
    };
    for record in ["1e1000", "1e-999999999", "-1e99999999999999999999", &"7".repeat(100_000)] {
        for program in
            [". + 1", ". * .", "1 / .", ". % 7", "floor", "-(.)", "pow(2; .)", "range(.; infinite)"]
        {
            check(program, record, "more than 1000 digits");
        }
    }
    for program in ["1e999 + 0.1", "pow(2; 1e99)", "until(false; . * .)", "1 / pow(2; 1001)"] {
        check(program, "1.1", "more than 1000 digits");
    }
    for program in ["1 / .", "1 % .", "pow(.; -1)"] {
        check(program, "0.0", "the divisor is zero");
    }
    check(". % infinite", "1", "nan or infinite");
    check("tonumber", r#""+1e99999999999999999999""#, "cannot be parsed");
}

#[test]
fn an_argument_that_may_have_been_rounded_is_refused() {
    let start =
        |a| Harness::<Jq>::new(&format!(r#"{{"program": "$a", "numbers": "exact", "args": {{"a": {a}}}}}"#));
    assert!(start("[1.2345678901234567891]").is_err());
    let short = "[19.99,18446744073709551615]";
    assert_eq!(values(&start(short).unwrap().run(["1"]).unwrap()), [short]);
}

#[test]
fn strptime_applies_offsets_on_request() {
    let program = r#"[strptime("%FT%T%z"), (fromdate | gmtime)] | .[0] == .[1]"#;
    let times = ["Z", "+00:00", "+02:00", "-0730", "-00:30", "+14"];
    let times = times.map(|offset| format!("\"2026-01-01T01:00:00{offset}\""));
    let apply = |program| json!({"program": program, "strptime_offset": "apply"});
    assert_eq!(values(&run_with(apply(program), times.iter().map(String::as_str))), ["true"; 6]);
    let outcome = run_with(apply(r#"strptime("%s %z") | mktime"#), [r#""1700000000 +0200""#]);
    assert_eq!(values(&outcome), ["1700000000"]);
}
