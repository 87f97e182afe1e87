//! Parsing and printing.

use super::{decoded, record, schema};
use crate::{Format, Schema, SchemaError};

fn parse(text: &str, references: &[&str]) -> Result<Schema, SchemaError> {
    let references = references.iter().map(|text| ("ref".to_owned(), text.replace('\'', "\"")));
    Schema::parse(Format::Avro, &text.replace('\'', "\""), &Vec::from_iter(references))
}

#[test]
fn the_text_keeps_all_attributes_in_their_order() {
    let text = "{'type':'record','name':'Value','namespace':'my-shop.orders','fields':[\
        {'name':'at','type':{'type':'long','connect.version':1,'connect.name':'io.debezium.time.MicroTimestamp'},\
        'doc':'é','default':0,'order':'ascending'},\
        {'name':'total','type':['null',{'type':'bytes','scale':2,'precision':10,\
        'connect.parameters':{'scale':'2','connect.decimal.precision':'10'},'logicalType':'decimal'}],'default':null},\
        {'name':'rate','type':'double','default':1.50}],'connect.name':'my-shop.orders.Value'}";
    let parsed = schema(&text.replace(',', ",\r\n ").replace("'double'", "{'type': 'double'}"));
    assert_eq!(parsed.text().replace('"', "'"), text);
    assert_eq!(parsed.check_new(), Ok(()));
    assert!(parsed.normal_form().contains(r#"{"connect.decimal.precision":"10","scale":"2"}"#));
}

#[test]
fn spellings_of_one_schema_have_one_normal_form() {
    let normal = "{'name':'a.R','type':'record','fields':[\
        {'name':'e','type':{'name':'a.E','type':'enum','symbols':['B','A'],'aliases':['a.X','a.Y']},'default':'A'},\
        {'name':'f','type':{'name':'F','type':'fixed','size':1,'namespace':''}},\
        {'name':'all','type':['a.E','F','string']}],'doc':'d'}";
    let other = "{'doc': 'd', 'namespace': 'a', 'type': 'record', 'name': 'R', 'aliases': [], 'fields': [
        {'default': 'A', 'name': 'e', 'order': 'ascending',
         'type': {'type': 'enum', 'name': 'E', 'namespace': 'a', 'aliases': ['Y', 'a.X'], 'symbols': ['B', 'A']}},
        {'name': 'f', 'type': {'type': 'fixed', 'name': '.F', 'size': 1}},
        {'name': 'all', 'type': [{'type': 'E'}, 'F', {'type': 'string'}]}]}";
    for text in [normal, other] {
        assert_eq!(schema(text).normal_form().replace('"', "'"), normal);
    }
}

#[test]
fn references_come_in_any_order_and_may_share_a_type() {
    let id = "{'type': 'enum', 'name': 'shop.Id', 'symbols': ['A']}";
    let line =
        "{'type': 'record', 'name': 'Line', 'namespace': 'shop', 'fields': [{'name': 'id', 'type': 'Id'}]}";
    for references in [&[id, line][..], &[line, id], &[line, id, line, id]] {
        let parsed = parse("['null', 'shop.Line']", references).unwrap();
        assert_eq!(decoded(&parsed, &[2, 0]).unwrap(), r#"{"id":"A"}"#);
        assert_eq!((parsed.text(), parsed.check_new()), (r#"["null","shop.Line"]"#.to_owned(), Ok(())));
    }
    let error = parse(&line.replace("'Id'", "'int'"), &[id, line]).err().unwrap();
    assert_eq!(error.to_string(), "shop.Line has another definition in a referenced schema");
    assert!(
        parse("'int'", &[line])
            .err()
            .unwrap()
            .to_string()
            .starts_with("reference ref: field id of shop.Line")
    );
}

#[test]
fn mistakes_are_named() {
    let fixed = "{'type': 'fixed', 'name': 'F', 'size': 1}";
    let long_names = format!(
        "{{'type':'fixed','size':1,'name':'{}.F','aliases':[{}'a']}}",
        "n".repeat(99_999),
        "'a',".repeat(999)
    );
    for (text, expected) in [
        ("{'type': 'record',}", "not valid JSON: expected a name in double quotes at line 1, column 19"),
        (&record(&["a: 'integer'"]), "field a of R: unknown type \"integer\""),
        (&record(&["a: 'http://example.com/a.avsc'"]), "unknown type"),
        (&record(&["a: 'array', 'items': 'int'"]), "needs an object of its own"),
        (&record(&["a: [null, 'int']"]), "write \"null\" in quotes"),
        (&record(&["a: 'int'", "a: 'int'"]), "record R has the field a twice"),
        (&format!("[{fixed}, {{'type': 'array', 'items': {fixed}}}]"), "F is defined twice"),
        ("['int', {'type': 'int'}]", "the union has int twice"),
        ("[['int']]", "can't have a union"),
        ("{'type': 'record', 'name': 'R'}", "has no `fields`"),
        ("{'type': 'enum', 'name': 'E', 'symbols': ['A', 'A']}", "the symbol A twice"),
        ("{'type': 'fixed', 'name': 'F', 'size': -1}", "has no `size`"),
        ("{'type': 'map'}", "has no `values`"),
        (&"{'type': 'array', 'items':".repeat(9999), "128 levels"),
        (&" ".repeat(2 << 20), "the limit is 1048576"),
        (&long_names, "use a shorter namespace"),
    ] {
        let error = parse(text, &[]).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_schema_with_a_flaw_works_but_is_refused_as_a_new_one() {
    for (text, expected) in [
        (record(&["a: 'string', 'default': null"]), "field a of R: the default does not fit the type"),
        (record(&["a: ['null', 'int'], 'default': 'null'"]), "the default does not fit"),
        (record(&["a: 'R', 'default': {}"]), "128 levels"),
        (record(&["a-b: 'int'"]), "\"a-b\" is not a valid name"),
        (
            record(&["a: 'F'", "b: {'type': 'fixed', 'name': 'F', 'size': 1}"]),
            "F is used before its definition",
        ),
        ("{'type': 'enum', 'name': 'E', 'symbols': ['A'], 'default': 'B'}".to_owned(), "none of its symbols"),
    ] {
        let error = schema(&text).check_new().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn defaults_and_empty_records_that_double_at_each_level_are_bounded() {
    let doubling = |default: &str| {
        (0..40).fold(record(&[]).replace("'R'", "'R0'"), |inner, level| {
            let fields = [format!("a: {inner}{default}"), format!("b: 'R{level}'{default}")];
            record(&[&fields[0], &fields[1]]).replacen("'R'", &format!("'R{}'", level + 1), 1)
        })
    };
    assert!(decoded(&schema(&doubling("")), b"").unwrap_err().contains("too large as JSON"));
    let error = parse(&doubling(", 'default': {}"), &[]).err().unwrap();
    assert!(error.to_string().contains("the defaults are too large"), "{error}");
}
