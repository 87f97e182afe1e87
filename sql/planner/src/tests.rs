//! Checks plans and refusals. builtin:sql runs the plans.

use crate::{
    Catalog, Input, InputKind, Link, Options, Purpose, Query, Signature, SqlError, Type, inputs,
    parse_columns, plan,
};

fn planned(text: &str) -> Result<Query, SqlError> {
    let input = |(name, _): (String, _)| {
        let columns =
            parse_columns("id int primary key, k int, total numeric(10,2), createdAt timestamptz").unwrap();
        let kind = if name.starts_with('e') { InputKind::Events } else { InputKind::Table };
        let time = name.ends_with("versions").then(|| "createdAt".to_owned());
        (name, Input { columns, kind, time, lags: None })
    };
    let risk = Signature { takes: parse_columns("x numeric").unwrap().columns, returns: Type::Int4 };
    let catalog = Catalog {
        needs_whole_envelope: false,
        inputs: inputs(text)?.into_iter().map(input).collect(),
        functions: [("risk".to_owned(), risk)].into(),
    };
    plan(text, &catalog, &Options::default()).map(|(query, _)| query)
}

const PLANS: [(&str, &str); 11] = [
    ("SELECT count(*) FROM session(e, createdAt, '1 s', k) GROUP BY k, window_start", "e sessions events ()"),
    ("SELECT id, createdat FROM e WHERE k>-1;", "events ()"),
    ("SELECT risk(total) FROM shop.a", "shop-a table ()"),
    ("SELECT b.k, sum(a.total) FROM a, b WHERE b.id = a.k GROUP BY 1", "a a-rows b b-rows join table (k)"),
    ("SELECT a.id, risk(b.total) FROM a LEFT JOIN b ON b.id = a.k", "a a-rows b b-rows join risk table (id)"),
    ("SELECT id FROM e WHERE k IN (SELECT k FROM e2)", "e e2 events ()"),
    ("SELECT id FROM e UNION ALL SELECT NULL FROM e", "e e-2 events ()"),
    ("SELECT window_end, count(*) FROM tumble(e, createdAt, '1 min') GROUP BY 1", "e events (window_end)"),
    (
        "SELECT window_end, count(*) FROM tumble(a, createdAt, '1 min') GROUP BY 1",
        "a a-rows table (window_end)",
    ),
    (
        "WITH e AS (SELECT *, row_number() OVER (PARTITION BY k) n FROM e) SELECT * FROM e WHERE n = 1",
        "e table (k)",
    ),
    (
        "SELECT k FROM e GROUP BY k HAVING count(*) > (SELECT avg(k) FROM e)",
        "e e-2 group group-2 join table (k)",
    ),
];

#[test]
fn a_query_is_cut_where_its_key_changes() {
    for (text, expect) in PLANS {
        let query = planned(text).unwrap();
        let names: Vec<&str> = query.pieces.iter().map(|piece| piece.name.as_str()).collect();
        let kind = if query.is_table { "table" } else { "events" };
        assert_eq!(format!("{}{kind} ({})", names.join(" "), query.columns.key.join(" ")), expect, "{text}");
    }
}

#[test]
fn events_share_a_record_only_if_no_result_has_their_timestamps() {
    for (text, expect) in [
        ("SELECT e.id FROM e JOIN e2 USING (k)", 0),
        ("SELECT k, count(*) FROM e JOIN e2 USING (k) GROUP BY k", 2),
        ("SELECT id FROM session(e, createdAt, '1 s', k)", 1),
        ("SELECT e.id, v.total FROM e JOIN versions FOR SYSTEM_TIME AS OF e.createdAt AS v ON v.id = e.k", 1),
    ] {
        let links = planned(text).unwrap().pieces.into_iter().flat_map(|piece| piece.links);
        let is_bundled = |link: &Link| matches!(link, Link::Program { config, .. } if config["sink"]["shuffle"]["is_bundled"] == true);
        assert_eq!(links.filter(is_bundled).count(), expect, "{text}");
    }
}

#[test]
fn versions_with_a_column_of_time_need_a_choice() {
    for (columns, time, is_unclear) in [
        ("k int, at timestamptz", None, true),
        ("k int, at timestamptz", Some("at"), false),
        ("k int, at timestamptz", Some("_timestamp"), false),
        ("k int", None, false),
    ] {
        let input = Input {
            columns: parse_columns(columns).unwrap(),
            time: time.map(str::to_owned),
            ..Input::default()
        };
        let catalog = Catalog { inputs: [("e".to_owned(), input)].into(), ..Catalog::default() };
        let text = "SELECT k FROM (SELECT k, _timestamp AS t FROM e) l JOIN e FOR SYSTEM_TIME AS OF l.t AS v USING (k)";
        let text = if time == Some("at") { text.replace("_timestamp", "at") } else { text.to_owned() };
        assert_eq!(plan(&text, &catalog, &Options::default()).is_err(), is_unclear, "{columns} {time:?}");
        let once = Options { purpose: Purpose::Once { now_ms: 0 }, ..Options::default() };
        let (_, warnings) = plan(&text, &catalog, &once).unwrap();
        assert_eq!(warnings.len(), usize::from(is_unclear), "{columns} {time:?}: {warnings:?}");
    }
}

#[test]
fn a_refusal_has_its_place() {
    for (text, expect) in [
        ("SELECT id,\n  totl FROM a", "2:3: column \"totl\" does not exist; did you mean \"total\"?"),
        ("SELECT id FROM a JOIN b ON a.k = b.k", "1:8: column \"id\" is ambiguous"),
        ("SELECT a.id FROM a JOIN b ON a.k < b.k", "1:25: this join has no key"),
        ("SELECT k, total FROM a GROUP BY k", "1:11: column \"total\" must be in GROUP BY"),
        ("SELECT k FROM a WHERE sum(k) > 1", "1:23: aggregate functions are not allowed in WHERE"),
        ("SELECT row_number() OVER () FROM a", "1:8: row_number() needs a limit"),
        ("SELECT (SELECT k FROM b) FROM a", "1:9: this subquery can have several rows"),
        ("SELECT (SELECT max(k) FROM b WHERE b.k = a.k) FROM a", "1:42: column \"a.k\" of an outer query"),
        ("SELECT k FROM session(a, createdAt, '1 s')", "1:15: sessions need rows that never change"),
        (
            "SELECT 1 FROM e, e_versions FOR SYSTEM_TIME AS OF e.createdAt v WHERE v.k = e.k",
            "1:18: a join as of a time needs the key",
        ),
        ("SELECT k FROM a x EMIT CHANGES", "1:19: syntax error at EMIT; delete EMIT"),
        ("SELECT k FROM a WHERE", "1:22: syntax error"),
        ("SELECT k FROM a; SELECT 1", "1:18: syntax error at SELECT"),
    ] {
        let error = planned(text).unwrap_err().to_string();
        assert!(error.starts_with(expect), "{text}: {error}");
    }
}

#[test]
fn a_huge_or_deep_query_is_refused() {
    let doubling =
        (0..60).map(|n| format!("t{} AS (SELECT k FROM t{n} UNION ALL SELECT k FROM t{n})", n + 1));
    for text in [
        format!("SELECT k{} FROM a", " + k".repeat(9000)),
        format!("SELECT k{} FROM a", ", k".repeat(100_000)),
        format!("SELECT {}k FROM a", "NOT ".repeat(9000)),
        format!("SELECT {}k{} FROM a", "(".repeat(5000), ")".repeat(5000)),
        format!("SELECT {}k FROM a", "CAST(".repeat(60)),
        format!("SELECT k FROM a{}", " UNION SELECT k FROM a".repeat(3000)),
        format!("{}SELECT k FROM a{}", "SELECT k FROM a WHERE k IN (".repeat(40), ")".repeat(40)),
        format!("WITH {} SELECT k FROM t60", Vec::from_iter(doubling).join(", ")),
    ] {
        let error = planned(&text).unwrap_err().to_string();
        assert!(error.len() < 300 && !error.contains("has failed"), "{error}");
    }
}

#[test]
fn no_mixture_of_queries_breaks_the_planner() {
    let words: Vec<&str> = PLANS.iter().flat_map(|(text, _)| text.split_inclusive([' ', '(', ','])).collect();
    for seed in 0..1000_usize {
        let mut text: Vec<&str> = PLANS[seed % PLANS.len()].0.split_inclusive([' ', '(', ',']).collect();
        let at = seed / 10 % text.len();
        text.splice(at..=at, words.iter().copied().skip(seed * 7919 % words.len()).take(seed % 3));
        let error = planned(&text.concat()).err();
        assert!(
            error.iter().all(|error| error.place.line == 1 && !error.message.contains("has failed")),
            "{text:?}: {error:?}"
        );
    }
}

#[test]
fn only_an_edit_before_the_last_groups_needs_new_states() {
    let id = |text| planned(text).unwrap().state_id;
    let first = id("SELECT k, sum(total) FROM a WHERE id > 1 GROUP BY k");
    assert_eq!(
        id("select x.k, round(sum(x.total)) r\nfrom a x where x.id>1 group by 1 having sum(total) > 5"),
        first
    );
    assert_ne!(id("SELECT k, sum(total) FROM a WHERE id > 2 GROUP BY k"), first);
    assert_ne!(id("SELECT k AS other, sum(total) FROM a WHERE id > 1 GROUP BY k"), first);
    assert_ne!(id("SELECT k, sum(total) FROM b WHERE id > 1 GROUP BY k"), first);
}

#[test]
fn a_declaration_can_be_read_again() {
    let columns =
        parse_columns(r#"aB int not null, "x ""y" numeric(10,2), order text, primary key (aB, order),"#)
            .unwrap();
    assert_eq!(columns.key, ["aB", "order"]);
    assert_eq!(columns.not_null, ["aB", "order"]);
    let nullable = "a text null, b text, primary key (a, b)";
    assert_eq!(parse_columns(nullable).unwrap().to_string(), nullable);
    assert_eq!(parse_columns(&columns.to_string()), Ok(columns));
}

#[test]
fn a_guarded_column_costs_no_state_of_release_0_4() {
    const STATE_OF_0_4: u32 = 2_617_868_485;
    let text = "SELECT sum(v) FILTER (WHERE k > 0) FROM (SELECT k, 12 / k AS v FROM e) s";
    let input = Input { columns: parse_columns("k int").unwrap(), ..Input::default() };
    let catalog = Catalog { inputs: [("e".to_owned(), input)].into(), ..Catalog::default() };
    for (applied, continues) in [(STATE_OF_0_4, true), (1, false)] {
        let options = Options { applied_states: vec![applied], ..Options::default() };
        let (query, warnings) = plan(text, &catalog, &options).unwrap();
        assert_eq!((query.state_id == STATE_OF_0_4, warnings.len()), (continues, usize::from(continues)));
    }
}

/// Plans an edit of a query of the events `e` and the table `t`.
fn edited(text: &str, applied: Option<&Query>, may_extend_states: bool) -> Query {
    let columns = parse_columns("k int primary key, x bigint, y bigint").unwrap();
    let input = |kind| Input { columns: columns.clone(), kind, ..Input::default() };
    let inputs = [("e".to_owned(), input(InputKind::Events)), ("t".to_owned(), input(InputKind::Table))];
    let options = Options { applied: applied.cloned(), may_extend_states, ..Options::default() };
    plan(text, &Catalog { inputs: inputs.into(), ..Catalog::default() }, &options).unwrap().0
}

#[test]
fn added_aggregates_keep_the_states_only_on_request() {
    let query = |columns| format!("SELECT k, {columns} FROM e GROUP BY k");
    let (old, new) = (query("sum(y) s"), query("avg(y) a, max(x) + sum(y) m, sum(y) s"));
    let first = edited(&old, None, false);
    assert_eq!(edited(&old, Some(&first), true), first);
    assert_eq!(edited(&new, Some(&first), false), edited(&new, None, false));
    let second = edited(&new, Some(&first), true);
    assert_eq!(second.earlier_state_ids(), [first.state_id]);
    assert_eq!(second.columns_added_since(first.state_id).unwrap(), ["a", "m"]);
    assert_eq!(second.columns_added_since(second.state_id), None);
    for asks in [false, true] {
        assert_eq!(edited(&new, Some(&second), asks), second);
        assert_eq!(edited(&query("sum(y), max(x), avg(y)"), Some(&second), asks).state_id, second.state_id);
        assert_eq!(edited(&old, Some(&second), asks), first);
    }
    assert_ne!(second.state_id, first.state_id);
    let more = query("min(x) lo, sum(y), max(x), avg(y)");
    assert_eq!(edited(&more, Some(&second), false), edited(&more, None, false));
    let third = edited(&more, Some(&second), true);
    assert_eq!(third.earlier_state_ids(), [first.state_id, second.state_id]);
    assert_eq!(third.columns_added_since(second.state_id).unwrap(), ["lo"]);
}

#[test]
fn other_conditions_and_arguments_keep_the_totals_only_on_request() {
    let columns = parse_columns("k int, x bigint, y bigint").unwrap();
    let input = Input { columns, kind: InputKind::Events, ..Input::default() };
    let catalog = Catalog { inputs: [("e".to_owned(), input)].into(), ..Catalog::default() };
    let planned = |text: &str, applied: Option<&Query>, may_amend_states| {
        let options = Options { applied: applied.cloned(), may_amend_states, ..Options::default() };
        plan(text, &catalog, &options).unwrap().0
    };
    let first = planned("SELECT k, sum(x) s, max(y) m FROM e WHERE x > 9 GROUP BY k", None, false);
    for (text, keeps) in [
        ("SELECT k, sum(x) s, max(y) m FROM e WHERE y > 0 GROUP BY k", true),
        ("SELECT k, max(y) m, sum(x) s FROM e GROUP BY k", true),
        ("SELECT k, sum(x * 2) s, max(y) m FROM e WHERE x > 9 GROUP BY k", true),
        ("SELECT k, min(x) s, max(y) m FROM e WHERE x > 9 GROUP BY k", false),
        ("SELECT k, sum(x * 2) other, max(y) m FROM e WHERE x > 9 GROUP BY k", false),
        ("SELECT k + 1 k, sum(x) s, max(y) m FROM e WHERE x > 9 GROUP BY 1", false),
    ] {
        assert_eq!(planned(text, Some(&first), false), planned(text, None, false), "{text}");
        let second = planned(text, Some(&first), true);
        assert_eq!(second.earlier_state_ids() == [first.state_id], keeps, "{text}");
        assert_ne!(second.state_id, first.state_id, "{text}");
        assert_eq!(planned(text, Some(&second), false), second, "{text}");
    }
}

#[test]
fn only_running_totals_of_the_same_events_can_gain_aggregates() {
    let extends = |old: &str, new: &str| {
        let (applied, fresh) = (edited(old, None, false), edited(new, None, false));
        let query = edited(new, Some(&applied), true);
        assert_eq!(query == fresh, query.earlier_state_ids().is_empty(), "{new}");
        query != fresh
    };
    for (rest, expect) in [
        ("FROM e", true),
        ("FROM e WHERE y > 0 GROUP BY k HAVING sum(y) > 1", true),
        ("FROM (SELECT * FROM e UNION ALL SELECT k, y, x FROM e) u GROUP BY k", true),
        ("FROM t GROUP BY k", false),
        ("FROM e JOIN t USING (k, x, y) GROUP BY k", false),
        ("FROM tumble(e, _timestamp, interval '1 minute') GROUP BY k, window_start", false),
        ("FROM e GROUP BY k ORDER BY sum(y) LIMIT 3", false),
    ] {
        let key = if rest.contains("GROUP") { "k," } else { "" };
        let [old, new] = ["", "max(x),"].map(|added| format!("SELECT {key} {added} sum(y) {rest}"));
        assert_eq!(extends(&old, &new), expect, "{new}");
    }
    for new in [
        "SELECT k, sum(x), count(*) FROM e WHERE y > 0 GROUP BY k",
        "SELECT k, sum(DISTINCT y), count(*) FROM e WHERE y > 0 GROUP BY k",
        "SELECT k, avg(y) FROM e WHERE y > 0 GROUP BY k",
        "SELECT k, sum(y), count(*) FROM e WHERE x > 0 GROUP BY k",
        "SELECT k, sum(y), count(*) FROM e GROUP BY k",
        "SELECT k + 1 AS k, sum(y), count(*) FROM e WHERE y > 0 GROUP BY 1",
        "SELECT k AS other, sum(y), count(*) FROM e WHERE y > 0 GROUP BY k",
    ] {
        assert!(!extends("SELECT k, sum(y) FROM e WHERE y > 0 GROUP BY k", new), "{new}");
    }
}

#[test]
fn the_copies_of_guarded_columns_are_bounded() {
    let doubling = (0..60).map(|n| format!("e{} AS (SELECT id, k * k AS k FROM e{n})", n + 1));
    let text = format!("WITH {} SELECT coalesce(id, k) FROM e60", Vec::from_iter(doubling).join(", "));
    assert!(serde_json::to_string(&planned(&text).unwrap()).unwrap().len() < 1 << 20);
}
