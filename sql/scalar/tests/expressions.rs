//! Compares expressions with the recorded answers of PostgreSQL, and checks refusals and limits.

use std::error::Error;

use millstream_sql_scalar::{Place, Scope, Session, SqlError, Typed, bind, column_name};
use millstream_sql_value::{Expr, Function, Type, Value};
use sqlparser::ast;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;

/// Has the columns `n`, `s` and `at`. With a row, each cast of a literal becomes a column instead, so it is not folded.
struct Columns<'a> {
    session: &'a Session,
    row: Option<Vec<Value>>,
}

impl Scope for Columns<'_> {
    fn special(&mut self, expr: &ast::Expr) -> Result<Option<Typed>, SqlError> {
        let (index, ty) = match (expr, &mut self.row) {
            (ast::Expr::Identifier(name), _) if name.value == "n" => (0, Type::Int4),
            (ast::Expr::Identifier(name), _) if name.value == "s" => (1, Type::Text),
            (ast::Expr::Identifier(name), _) if name.value == "at" => (2, Type::Timestamptz),
            (ast::Expr::Cast { expr: inner, .. }, Some(row)) if matches!(**inner, ast::Expr::Value(_)) => {
                let typed = bind(expr, self.session, &mut Columns { session: self.session, row: None });
                let Ok(Typed { expr: Expr::Literal(value), ty }) = typed else { return Ok(None) };
                row.push(value);
                (row.len() - 1, ty)
            }
            _ => return Ok(None),
        };
        Ok(Some(Typed { expr: Expr::Column(index), ty }))
    }
}

fn parse(text: &str) -> Result<ast::Expr, Box<dyn Error>> {
    Ok(Parser::new(&PostgreSqlDialect {}).try_with_sql(&format!("({text})"))?.parse_expr()?)
}

/// Returns the column's name, its type, and the value's text as JSON.
fn answer(zone: &str, text: &str, row: Option<Vec<Value>>) -> Result<String, Box<dyn Error>> {
    let session = &Session::new(Some(zone), None)?;
    let mut columns = Columns { session, row };
    let syntax = parse(text)?;
    let Typed { expr, ty } = bind(&syntax, session, &mut columns)?;
    assert_eq!(serde_json::from_str::<Expr>(&serde_json::to_string(&expr)?)?, expr);
    let row = [expr.eval(&columns.row.unwrap_or_default())?];
    let shown = session
        .call("concat", vec![Typed { expr: Expr::Column(0), ty }], Place::default())?
        .expr
        .eval(&row)?;
    let json = serde_json::to_string(&(!row[0].is_null()).then(|| shown.text()))?;
    Ok(format!("{} {} {json}", column_name(&syntax), session.common_type(&[ty.base()], Place::default())?))
}

fn bound(text: &str) -> Result<Expr, Box<dyn Error>> {
    let session = &Session::new(Some("Europe/Berlin"), None)?;
    Ok(bind(&parse(text)?, session, &mut Columns { session, row: None })?.expr)
}

#[test]
fn answers_are_those_of_postgresql() {
    for line in include_str!("answers.tsv").lines().filter(|line| !line.starts_with('#')) {
        let [zone, text, expected] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        for row in [None, Some(Vec::new())] {
            let found = answer(zone, text, row);
            assert_eq!(found.as_deref().unwrap_or("error"), expected, "{text}: {found:?}");
        }
    }
}

#[test]
fn mistakes_have_a_place() {
    for (text, expected) in [
        ("n = 'x'", "1:6: invalid input syntax for type integer"),
        ("n > 0 AND\n at < 'soon'", "2:7: invalid input syntax for type timestamp"),
        ("n + 1 / 0", "1:6: division by zero"),
        ("n = s", "1:2: operator does not exist: integer = text"),
        ("lowr(s)", "did you mean \"lower\"?"),
        ("s ~ '(a'", "1:6: invalid regular expression"),
        ("date_trunc('fortnight', at)", "1:13: unit not supported"),
        ("at AT TIME ZONE 'Mars/Base'", "1:18: time zone not recognized"),
        ("at > now()", "1:7: `now` reads the clock"),
        ("at > 'today'", "reads the clock"),
        ("random()", "must give the same answer"),
        ("-n ^ 2", "add parentheses"),
        ("~n + 1", "add parentheses"),
        ("s ~ 'a' || 'b'", "add parentheses"),
        ("lower(DISTINCT s)", "is not supported"),
        ("lower(s COLLATE \"C\")", "is not supported"),
        ("repeat('ab', 2000000000)", "longer than 8 MiB"),
    ] {
        let error = bound(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn depth_and_size_are_limited() {
    assert!(
        matches!(bound(&["n = 1"; 2000].join(" OR ")), Ok(Expr::Call(Function::Or, all)) if all.len() == 2000)
    );
    assert!(answer("UTC", &["1::int"; 190].join(" + "), Some(Vec::new())).unwrap().ends_with("\"190\""));
    assert!(bound(&["n"; 300].join(" + ")).unwrap_err().to_string().contains("levels deep"));
    let doubling = format!("(n > 0){}", " BETWEEN false AND true".repeat(60));
    assert!(bound(&doubling).unwrap_err().to_string().contains("too large"));
}

#[test]
fn the_planner_sees_columns_and_shifts() {
    assert_eq!(bound("n::bigint").unwrap(), Expr::Column(0));
    assert_eq!(
        bound("at - interval '2' second").unwrap().as_shifted_time(),
        Some((&Expr::Column(2), -2_000_000))
    );
    assert_eq!(bound("at + interval '1 day'").unwrap().as_shifted_time(), None);
}

#[test]
fn the_clock_is_read_in_the_zone_of_the_session() {
    let session = Session::new(Some("America/New_York"), Some(0)).unwrap();
    let today = session.call("current_date", Vec::new(), Place::default()).unwrap();
    assert_eq!(today.expr, Expr::Literal(Value::Date(-1)));
    assert!(Session::new(Some("Mars/Base"), None).is_err());
}
