//! Tests of JSON Schema. Their JSON has single quotes.

use super::Schema;

const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<Schema, String> {
    let references: Vec<_> =
        references.iter().map(|(name, text)| (name.to_string(), text.replace('\'', "\""))).collect();
    Schema::parse(&text.replace('\'', "\""), &references).map_err(|error| error.to_string())
}

fn parse(text: &str) -> Schema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{text:.300}: {error}"))
}

/// Returns the error, which is empty for a valid record.
fn error(schema: &Schema, record: &str) -> String {
    schema
        .validate(record.replace('\'', "\"").as_bytes())
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default()
}

#[test]
fn the_normal_form_ignores_order_and_blanks() {
    let schema = parse("{ 'type': 'number', 'maximum': 1.0e2, 'title': '\\u0041' }");
    assert_eq!(schema.normal_form(), r#"{"maximum":100,"title":"A","type":"number"}"#);
    assert_eq!(schema.text(), r#"{"type":"number","maximum":1.0e2,"title":"A"}"#);
}

#[test]
fn validation_names_the_field() {
    let closed =
        format!("{{{DRAFT_2020},'anyOf':[{{'properties':{{'a':true}}}}],'unevaluatedProperties':false}}");
    let draft_4 = "{'$schema':'http://json-schema.org/draft-04/schema#','minimum':1,'exclusiveMinimum':true}";
    for (schema, valid, invalid, start) in [
        (
            "{'items':{'properties':{'a':{'type':'integer'}}}}",
            "[{'a':1.0}]",
            "[{},{'a':1.5}]",
            "field [1].a: expected integer",
        ),
        ("{'properties':{'a':{'required':['b']}}}", "{}", "{'a':{}}", "field a.b: the field is required"),
        (
            "{'patternProperties':{'^x':true},'additionalProperties':false}",
            "{'x1':1}",
            "{'y':1}",
            "field y: ",
        ),
        (
            "{'oneOf':[{'type':'null'},{'properties':{'a':{'enum':[1]}},'type':'object'}]}",
            "null",
            "{'a':2}",
            "field a: ",
        ),
        ("{'anyOf':[{'type':'null'},{'type':'string'}]}", "'a'", "1", "expected null or string"),
        ("{'multipleOf':0.01}", "19.99", "19.991", "expected a multiple of 0.01"),
        ("{'maximum':9007199254740992}", "9007199254740992", "9007199254740993", "expected at most"),
        ("{'uniqueItems':true}", "[1,'1']", "[{'a':1,'b':2},{'b':2.0,'a':1}]", "field [1]: "),
        ("{'pattern':'^\\\\d+$','maxLength':2}", "'12'", "'1x'", "the string does not match the pattern"),
        ("{'pattern':'^[\\\\w-.]+$'}", "'a-b.c'", "'a b'", "the string does not match"),
        ("{'format':'date'}", "'2024-02-29'", "'2023-02-29'", "the string does not match the format date"),
        ("{'if':{'required':['a']},'then':{'required':['b']}}", "{'b':1}", "{'a':1}", "field b: "),
        (
            "{'properties':{'next':{'$ref':'#'}},'type':'object'}",
            "{'next':{}}",
            "{'next':{'next':1}}",
            "field next.next: ",
        ),
        ("{'pattern':'^(?!^[-+.]*$)[+-]?[0-9.]*$'}", "'-1.5'", "'-.'", "the string does not match"),
        ("{'pattern':'^(?=.*(1|[)]))(?!a|b).{3}$'}", "'c)c'", "'ccc'", "the string does not match"),
        ("{'pattern':'^(?=.*1)(?!a|b).{3}$'}", "'cb1'", "'bb1'", "the string does not match"),
        ("{'pattern':'^(?=.*1).{3}$'}", "'cc1'", "'ccc1'", "the string does not match"),
        ("{'pattern':'^(?!a)b|c'}", "1", "'ac'", "the pattern ^(?!a)b|c can't be evaluated"),
        (&closed, "{'a':1}", "{'a':1,'b':2}", "field b: "),
        (draft_4, "1.1", "1", "expected more than 1"),
    ] {
        let parsed = parse(schema);
        assert_eq!(error(&parsed, valid), "", "{schema}");
        assert!(error(&parsed, invalid).starts_with(start), "{schema}: {}", error(&parsed, invalid));
    }
}

#[test]
fn references_are_found_by_name_or_id() {
    let references = [
        ("types/a.json", "{'definitions':{'List<A>':{'$ref':'b.json'}}}"),
        ("b.json", "{'$id':'https://example.com/b','type':'integer'}"),
    ];
    for text in [
        "{'$ref':'types/a.json#/definitions/List%3CA>'}",
        "{'$id':'https://example.com/x/y','allOf':[{'$ref':'b.json'}]}",
        "{'$id':'https://example.com/x/y','allOf':[{'$ref':'../b'}]}",
        "{'allOf':[{'$ref':'#n'}],'definitions':{'a':{'$id':'#n','type':'integer'}}}",
    ] {
        let schema = parse_with(text, &references).unwrap();
        assert_eq!(
            [error(&schema, "1").is_empty(), error(&schema, "'a'").is_empty()],
            [true, false],
            "{text}"
        );
    }
}

#[test]
fn bad_schemas_are_refused_with_a_reason() {
    let nested = |levels| {
        format!("{{{DRAFT_2020},{}'type':'null'{}", "'not':{".repeat(levels), "}".repeat(levels + 1))
    };
    parse(&nested(120));
    for (text, reason) in [
        ("{'$ref':'https://example.com/a.json'}", "no URL or file is loaded"),
        ("{'definitions':{'a':{'$ref':'file:///a.json'}}}", "no URL or file is loaded"),
        ("{'$ref':'#/definitions/a'}", "points to nothing"),
        ("{'anyOf':[{'not':{'$ref':'#'}}]}", "leads back"),
        ("{'properties':{'a':{'type':'text'}}}", "#/properties/a/type"),
        ("{'pattern':'(a'}", "not a regular expression"),
        ("{'pattern':'((a{999}){999}){999}'}", "too large"),
        ("[]", "does not follow"),
        ("{", "not valid JSON"),
        (&nested(10_000), "128 levels"),
    ] {
        let error = parse_with(text, &[]).err().expect(text);
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn a_new_schema_names_a_known_draft() {
    for (url, is_known) in [
        ("https://json-schema.org/draft-07/schema", true),
        ("https://example.com/own", true),
        ("http://json-schema.org/draft-03/schema#", false),
        ("http://json-schema.org/draft-2020-12/schema", false),
    ] {
        assert_eq!(parse(&format!("{{'$schema':'{url}'}}")).check_new().is_ok(), is_known, "{url}");
    }
}

/// Returns a schema with a chain of definitions. `body` has `NEXT` in place of a reference to the next one.
fn chain(length: usize, body: &str, last: &str) -> Schema {
    let link = |index| {
        format!("'{index}':{},", body.replace("NEXT", &format!("{{'$ref':'#/definitions/{}'}}", index + 1)))
    };
    let links: String = (0..length).map(link).collect();
    parse(&format!("{{'$ref':'#/definitions/0','definitions':{{{links}'{length}':{last}}}}}"))
}

#[test]
fn exponential_and_deep_schemas_end() {
    assert!(error(&chain(60, "{'allOf':[NEXT,NEXT]}", "{}"), "1").contains("too much work"));
    assert!(error(&chain(600, "{'anyOf':[NEXT]}", "{}"), "1").contains("within each other"));
    let [old, new] =
        ["{'type':'integer'}", "{'type':'number'}"].map(|last| chain(300, "{'items':NEXT}", last));
    assert_eq!(old.incompatibilities(&old), [""; 0]);
    assert!(new.incompatibilities(&old)[0].contains("too deep"));
    let [old, new] =
        ["{'maximum':1}", "{}"].map(|last| chain(30, "{'properties':{'a':NEXT,'b':NEXT}}", last));
    assert_eq!(new.incompatibilities(&old), [""; 0]);
}

#[test]
fn the_reader_must_accept_all_that_the_writer_does() {
    let closed = |properties: &str| format!("{{'properties':{{{properties}}},'additionalProperties':false}}");
    let tree =
        |leaf: &str| format!("{{'properties':{{'v':{{'type':'{leaf}'}},'sub':{{'items':{{'$ref':'#'}}}}}}}}");
    let event = |name: &str| {
        format!("{{'type':'object','properties':{{'t':{{'const':'{name}'}}}},'required':['t']}}")
    };
    let (one, two) = (closed("'a':{}"), closed("'a':{},'b':{'type':'string'}"));
    let events = format!("{{'oneOf':[{},{}]}}", event("b"), event("a"));
    let extended = |base: &str, own: &str| {
        format!(
            "{{{DRAFT_2020},'$ref':'#/$defs/base','$defs':{{'base':{{'properties':{{{base}}}}}}},\
             'properties':{{{own}}},'unevaluatedProperties':false}}"
        )
    };
    let (text, both) = ("'a':{'type':'string'}", "'a':{'type':'string'},'b':{'type':'null'}");
    for (writer, reader, reason) in [
        (&*one, &*two, ""),
        (&extended(text, ""), &extended(both, "'c':{'type':'null'}"), ""),
        (&extended(both, ""), &extended(text, ""), "field b: the writer allows null"),
        (&extended(text, ""), &extended("'a':{'type':'null'}", ""), "field a: the type"),
        (&two, &one, "field b: the writer allows it"),
        ("{}", "{'properties':{'a':{'type':'string'}}}", "field a: the reader declares it"),
        ("{'properties':{'a':{'type':'string'}}}", "{'title':'open'}", ""),
        ("{}", "{'additionalProperties':false}", "closed"),
        ("{'additionalProperties':{'type':'null'}}", "{'properties':{'a':{'type':'null'}}}", ""),
        ("{}", "{'required':['a']}", "field a: it is required"),
        (&one, "{'properties':{'a':{'default':1}},'required':['a']}", ""),
        (&tree("integer"), &tree("number"), ""),
        (&tree("number"), &tree("integer"), "field v: the type is integer for the reader, but number"),
        ("{'enum':['a','b']}", "{'type':'string','maxLength':1}", ""),
        ("{'enum':['a','b']}", "{'enum':['a']}", "allows \"b\""),
        ("{'exclusiveMaximum':5,'multipleOf':4}", "{'maximum':5,'multipleOf':2}", ""),
        ("{'maximum':5}", "{'exclusiveMaximum':5}", "less than 5"),
        ("{'pattern':'a'}", "{'pattern':'b'}", "the pattern b"),
        ("{'items':[{'type':'null'}],'additionalItems':false}", "{'items':{'type':'null'},'maxItems':1}", ""),
        ("{'type':['null','string']}", "{'oneOf':[{'type':'string'},{'type':'null'},{'type':'array'}]}", ""),
        ("{'type':'integer'}", "{'oneOf':[{'type':'integer'},{'type':'number'}]}", "may match both"),
        (&event("a"), &events, ""),
        (&events, &event("a"), "field t: "),
        ("{'not':{'pattern':'a'},'minLength':1}", "{'not':{'pattern':'a'}}", ""),
        ("{'not':{'pattern':'a'}}", "{'not':{'pattern':'b'}}", "can't tell"),
    ] {
        let reasons = parse(reader).incompatibilities(&parse(writer)).concat();
        assert!(
            reasons.contains(reason) && reasons.is_empty() == reason.is_empty(),
            "{writer} to {reader}: {reasons}"
        );
    }
}

struct Random(u64);

impl Random {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        choices[(self.0 >> 33) as usize % choices.len()]
    }

    /// Replaces each `_` of a choice with another choice, and at the end with a leaf.
    fn text(&mut self, depth: usize, inner: &[&str], leaves: &[&str]) -> String {
        let choice = if depth == 0 || self.pick(&["leaf", "", ""]) == "leaf" {
            self.pick(leaves)
        } else {
            self.pick(inner)
        };
        choice
            .chars()
            .map(|letter| if letter == '_' { self.text(depth - 1, inner, leaves) } else { letter.into() })
            .collect()
    }
}

#[test]
fn a_compatible_reader_accepts_random_records_of_the_writer() {
    let inner = "{'anyOf':[_,_]} {'oneOf':[_,_]} {'allOf':[_,_]} {'not':_} {'if':_,'then':_} {'items':_} {'contains':_} \
        {'items':[_],'additionalItems':_} {'properties':{'a':_},'additionalProperties':_} {'dependencies':{'a':_}} \
        {'properties':{'b':_},'required':['b'],'type':'object'} {'patternProperties':{'a':_},'additionalProperties':_}";
    let leaves = "true false {'type':'integer'} {'type':['number','null']} {'type':'string'} {'minimum':1} \
        {'exclusiveMaximum':1} {'enum':[1,'a']} {'maxItems':1} {'required':['a']} {'items':{'$ref':'#'}} {'pattern':'a'}";
    let words = |text: &'static str| text.split(' ').collect::<Vec<_>>();
    let mut random = Random(1);
    let (containers, scalars) =
        (words("[_] [_,_] {'a':_} {'b':_} {'a':_,'b':_} {'ab':_}"), words("null true 0 1 1.5 'a' 'b' [] {}"));
    let records: Vec<_> = (0..150).map(|_| random.text(2, &containers, &scalars)).collect();
    let texts: Vec<_> = (0..70).map(|_| random.text(2, &words(inner), &words(leaves))).collect();
    let schemas: Vec<_> = texts.iter().map(|text| parse(text)).collect();
    let accepted = |schema| records.iter().map(|record| error(schema, record).is_empty()).collect::<Vec<_>>();
    let accepted: Vec<_> = schemas.iter().map(accepted).collect();
    let mut compatible = 0;
    for (writer, reader) in
        (0..texts.len()).flat_map(|writer| (0..texts.len()).map(move |reader| (writer, reader)))
    {
        if schemas[reader].incompatibilities(&schemas[writer]).is_empty() {
            compatible += 1;
            let lost =
                (0..records.len()).find(|record| accepted[writer][*record] && !accepted[reader][*record]);
            assert_eq!(lost.map(|record| &records[record]), None, "{} to {}", texts[writer], texts[reader]);
        } else {
            assert_ne!(texts[writer], texts[reader]);
        }
    }
    assert!(compatible > 300, "{compatible}");
}
