//! Checks the binary, key and JSON forms of values, and sums, with seeded random values.

use millstream_sql_value::{
    Expr, Function, Interval, Sum, Type, Value, builtins, read_bytes, read_int, write_bytes, write_int,
};

const NUMERIC: Type = Type::Numeric(None);
#[rustfmt::skip]
const TYPES: [Type; 15] = [
    Type::Bool, Type::Int8, NUMERIC, Type::Float4, Type::Float8, Type::Text, Type::Char(0), Type::Date, Type::Time,
    Type::Timestamp, Type::Timestamptz, Type::Interval, Type::Jsonb, Type::Uuid, Type::Bytea,
];

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % limit
    }

    fn int(&mut self) -> i64 {
        let shift = self.below(70).min(63);
        self.0 as i64 >> shift
    }

    fn text(&mut self) -> String {
        (0..self.below(4))
            .map(|_| ['\0', '\x01', ' ', '"', '\\', 'a', 'é', char::MAX][self.below(8)])
            .collect()
    }

    fn value(&mut self, ty: Type) -> Value {
        let text = match ty {
            _ if self.below(20) == 0 => return Value::Null,
            Type::Bool => return Value::Bool(self.int() < 0),
            Type::Int2 | Type::Int4 | Type::Int8 => return Value::Int(self.int()),
            Type::Date => return Value::Date(self.int() as i32 % 2_000_000),
            Type::Time => return Value::Time(self.int().rem_euclid(86_400_000_000)),
            Type::Timestamp | Type::Timestamptz => return Value::Timestamp(self.int() / 50),
            Type::Interval => {
                return Value::Interval(Interval {
                    months: self.int() as i32,
                    days: self.int() as i32,
                    micros: self.int(),
                });
            }
            Type::Bytea => return Value::Bytea(self.text().as_bytes().into()),
            Type::Uuid => format!("{:032x}", i128::from(self.int())),
            Type::Jsonb => format!("[{}, {{{}: []}}]", self.int(), serde_json::json!(self.text())),
            Type::Unknown => "Europe/Berlin".to_owned(),
            _ if ty.is_string() => self.text(),
            _ if self.below(8) == 0 => ["NaN", "inf", "-inf", "-0", "1", "1.00"][self.below(6)].to_owned(),
            _ => format!("{}{}e-{}", self.int(), "0".repeat(self.below(9)), self.below(12)),
        };
        Value::parse(&text, ty).expect("the text is valid")
    }
}

fn bytes(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}

fn json(value: &Value, ty: Type) -> String {
    String::from_utf8(bytes(|out| value.write_json(ty, out))).expect("JSON is UTF-8")
}

#[test]
fn values_are_read_as_they_were_written() {
    let mut random = Random(1);
    for ty in TYPES.repeat(1000) {
        let value = random.value(ty);
        assert_eq!(Value::from_json(&json(&value, ty), ty, false).as_ref(), Ok(&value));
        let mut written = bytes(|out| value.write(out));
        let mut rest = &written[..];
        assert_eq!((Value::read(&mut rest), rest.len()), (Some(value), 0));
        assert_eq!(Value::read(&mut &written[..written.len() - 1]), None);

        let at = random.below(written.len());
        written[at] = random.int() as u8;
        if let Some(damaged) = Value::read(&mut &written[..]) {
            serde_json::from_str::<serde::de::IgnoredAny>(&json(&damaged, Type::Unknown)).unwrap();
        }
    }
}

#[test]
fn keys_sort_as_values_do() {
    let mut random = Random(2);
    for ty in TYPES.repeat(3000) {
        let [a, b] = [(); 2].map(|()| random.value(ty));
        let [a_key, b_key] = [&a, &b].map(|value| bytes(|out| value.write_key(out)));
        assert_eq!(a_key.cmp(&b_key), a.compare(&b), "{a:?} {b:?}");
        assert_eq!(a_key.starts_with(&b_key), a_key == b_key);
        assert_eq!(matches!(a_key[0], 0 | 255), a.is_null());
    }
}

/// Returns the overload of `+` for a type, on the first two columns.
fn plus(ty: Type) -> Expr {
    let plus = builtins().find(|builtin| builtin.name == "+" && builtin.takes == [ty; 2]).expect("it exists");
    Expr::Call(Function::Builtin(plus), vec![Expr::Column(0), Expr::Column(1)])
}

#[test]
fn a_sum_forgets_retracted_values() {
    let mut random = Random(3);
    for ty in [Type::Int8, NUMERIC, Type::Float4, Type::Float8, Type::Interval].repeat(500) {
        let [mut all, mut retracted, mut kept] = [(); 3].map(|()| Sum::default());
        let mut expected = Ok(Value::Null);
        for _ in 0..6 {
            let value = random.value(ty);
            let extra = random.below(1000) as i64;
            let stays = random.below(2) as i64;
            all.add(&value, extra + stays);
            retracted.add(&value, -extra);
            if stays == 1 && !value.is_null() {
                kept.add(&value, 1);
                expected = expected
                    .and_then(|sum| if sum.is_null() { Ok(value) } else { plus(ty).eval(&[sum, value]) });
            }
        }
        all.merge(&Sum::read(&mut &bytes(|out| retracted.write(out))[..]).unwrap());
        assert_eq!(bytes(|out| all.write(out)), bytes(|out| kept.write(out)));
        assert_eq!(all.value(ty), kept.value(ty));
        if expected.is_ok() && !matches!(ty, Type::Float4 | Type::Float8) {
            assert_eq!(all.value(ty), expected);
        }
    }
}

#[test]
fn floats_are_summed_exactly() {
    let mut sum = Sum::default();
    [1e300, 0.1, 0.2, -1e300].into_iter().for_each(|number| sum.add(&Value::Float(number), 1));
    assert_eq!(sum.value(Type::Float8), Ok(Value::Float(0.3)));
}

#[test]
fn each_function_has_its_own_signature_and_returns_its_type() {
    let mut random = Random(4);
    for builtin in builtins() {
        assert_eq!(builtins().filter(|other| *other == builtin).count(), 1, "{builtin:?}");
        for _ in 0..20 {
            let operands = builtin.takes.iter().map(|ty| Expr::Literal(random.value(*ty))).collect();
            let value = Expr::Call(Function::Builtin(builtin), operands).eval(&[]).unwrap_or_default();
            assert_eq!(
                Value::from_json(&json(&value, builtin.returns), builtin.returns, false),
                Ok(value),
                "{builtin:?}"
            );
        }
    }
}

#[test]
fn fields_of_records_have_several_forms() {
    let instant = Some(r#""2023-11-14T22:13:20.5Z""#);
    for (given, ty, expected) in [
        ("5.0", Type::Int4, Some("5")),
        ("5.5", Type::Int4, None),
        ("40000", Type::Int2, None),
        (r#""12""#, Type::Int8, Some("12")),
        ("1.005", Type::Numeric(Some((3, 2))), Some("1.01")),
        ("9.995", Type::Numeric(Some((3, 2))), None),
        ("1e999999999", NUMERIC, None),
        ("[1, 2]", Type::Text, Some(r#""[1, 2]""#)),
        (r#""abc""#, Type::Varchar(2), None),
        (r#""a""#, Type::Char(2), Some(r#""a ""#)),
        ("1700000000.5", Type::Timestamptz, instant),
        ("1700000000500", Type::Timestamptz, instant),
        ("1700000000500000", Type::Timestamptz, instant),
        ("1700000000500000000", Type::Timestamptz, instant),
        (r#""2023-11-14T23:13:20.500000000+01:00""#, Type::Timestamptz, instant),
        // Debezium's unit depends on the column.
        ("1000", Type::Timestamp, None),
        ("1", Type::Date, Some(r#""1970-01-02""#)),
        (r#""+010000-01-01""#, Type::Date, Some(r#""10000-01-01""#)),
        (r#""P14M3DT4.500S""#, Type::Interval, Some(r#""P1Y2M3DT4.5S""#)),
        (r#""-1.500s""#, Type::Interval, Some(r#""PT-1.5S""#)),
        (r#""{\"b\": 1e1, \"a\": 2}""#, Type::Jsonb, Some(r#"{"a":2,"b":10}"#)),
    ] {
        assert_eq!(
            Value::from_json(given, ty, true).ok().map(|value| json(&value, ty)).as_deref(),
            expected,
            "{given}"
        );
    }
    assert_eq!(Value::from_json("1000", Type::Timestamp, false), Ok(Value::Timestamp(1_000_000)));
}

#[test]
fn stored_expressions_keep_their_form_and_are_checked() {
    let stored =
        r#"[{"column":0},{"literal":"0304"},{"builtin":["+",["int4","int4"]]},{"call":[{"cast":"text"},1]}]"#;
    let expr: Expr = serde_json::from_str(stored).unwrap();
    assert_eq!(expr.eval(&[Value::Int(1)]), Ok(Value::Text("3".into())));
    assert_eq!(serde_json::to_string(&expr).unwrap(), stored);
    let deep = format!(r#"[{{"column":0}}{}]"#, r#",{"call":["not",1]}"#.repeat(Expr::DEPTH_MAX));
    for wrong in ["[]", r#"[{"call":["not",1]}]"#, r#"[{"column":0},{"call":["equal",1]}]"#, &deep] {
        assert!(serde_json::from_str::<Expr>(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn bytes_and_integers_of_each_length_are_read_back() {
    let text = Vec::from_iter(0..70);
    for length in 0..text.len() {
        let edge = i64::MAX >> length.min(63);
        let numbers = [edge, edge.wrapping_add(1), -edge, -edge - 1];
        let written = bytes(|out| {
            write_bytes(out, &text[..length]);
            numbers.iter().for_each(|number| write_int(out, *number));
        });
        let rest = &mut &written[..];
        assert_eq!(read_bytes(rest), Some(&text[..length]));
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| read_int(rest))), numbers);
    }
}

#[test]
fn plain_json_is_read_like_all_json() {
    let texts = r#"0 7 -7 32768 2147483648 999999999999999999 9999999999999999999 1.0 1e2 null "7" "2026-02-30T00:00:00"
        "2026-01-02T03:04:05.678Z" "2026-01-02T03:04:05+02:00" "2026-01-02T24:00:00""#;
    let mut plain = 0;
    for json in texts.split_whitespace() {
        for ty in TYPES.into_iter().chain([Type::Int2, Type::Int4]) {
            if let Some(value) = Value::from_plain_json(json.as_bytes(), ty) {
                assert_eq!(Value::from_json(json, ty, false), Ok(value), "{json} as {ty}");
                plain += 1;
            }
        }
    }
    assert_eq!(plain, 14);
}

#[test]
fn to_char_does_not_depend_on_the_time_before() {
    let to_char = builtins().find(|builtin| builtin.name == "to_char" && builtin.takes[0] == Type::Timestamp);
    let text = |at: i64, template: &str| {
        let operands = [Value::Timestamp(at), Value::Text(template.into())].map(Expr::Literal);
        Expr::Call(Function::Builtin(to_char.expect("it is built in")), operands.into()).eval(&[])
    };
    let mut random = Random(5);
    for template in ["YYYY-MM-DD", "Dy IW", "HH12 AM", "HH24:MI", "MI:SS", "SSSS", "DD MS"] {
        let mut at = -100_000_000_000;
        for _ in 0..300 {
            at += 1 << random.below(37);
            // Microseconds make the text new for each time.
            let whole = text(at, &format!("{template} US")).expect("the patterns are supported");
            let expected = whole.text().rsplit_once(' ').map(|(start, _)| Value::Text(start.into()));
            assert_eq!(text(at, template).ok(), expected, "{at} as {template}");
        }
    }
}
