//! Tests of Protobuf schemas and records.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Counting, Schema, builtin};

const ORDER: &str = r#"
    syntax = "proto3";
    package shop;
    import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
    import "google/protobuf/struct.proto"; import "google/protobuf/wrappers.proto";
    import "google/protobuf/any.proto"; import "google/type/date.proto"; import "google/type/timeofday.proto";
    import "confluent/type/decimal.proto"; import "confluent/meta.proto";
    option java_package = "shop.\"v1\"";
    message Order {
      int64 id = 1; // A comment.
      oneof payer { string person = 2; Item gift = 20; }
      map<int32, Item> by_shelf = 3;
      message Item { sint32 count = 1; repeated double sizes = 2; }
      repeated Item items = 4;
      optional uint64 serial_number = 5 [json_name = "no", deprecated = true];
      State state = 6;
      confluent.type.Decimal price = 7 [(confluent.field_meta) = { params: [{key: "b", value: "2"}, {key: "a"}] }];
      google.protobuf.Timestamp at = 8; google.protobuf.Duration took = 9; google.protobuf.Value extra = 10;
      google.protobuf.BoolValue paid = 11; google.protobuf.Any more = 12; google.type.Date day = 13;
      google.type.TimeOfDay hour = 14; bytes key = 15;
      reserved 30 to 40, 29, 1000 to max; reserved "old";
    }
    enum State { option allow_alias = true; NEW = 0; DONE = 1; ENDED = 1; reserved -5 to -1; }
    service Shop { rpc Buy(stream Order) returns (Order) { option deprecated = true; } }"#;

const FULL_ORDER: &str = concat!(
    r#"{"id":-9007199254740993,"person":null,"by_shelf":{"-1":{"count":-2,"sizes":[]},"7":{"count":0,"sizes":[-0.0,"NaN"]}},"#,
    r#""items":[{"count":3,"sizes":[1.5]}],"serial_number":18446744073709551615,"state":77,"#,
    r#""price":-12345678901234567890.120,"at":"1969-12-31T23:59:59.000000001Z","took":"-0.250s","#,
    r#""extra":{"a":[null,true,"é",1.5,{}]},"paid":false,"more":{"@type":"x/shop.Order.Item","count":1,"sizes":[]},"#,
    r#""day":"2024-02-29","hour":"23:59:01","key":"AP8=","gift":{"count":0,"sizes":[]},"@unknown":"yAEB"}"#
);

const PROTO2: &str = r#"
    message Old {
      required int32 id = 1 [default = -7]; optional bytes raw = 2 [default = "\377a"];
      repeated group Part = 3 { optional float size = 4 [default = inf]; }
      repeated int32 list = 5; extensions 100 to max;
    }
    extend Old { optional string note = 100; }"#;

fn parse(text: &str) -> Schema {
    Schema::parse(text, &[]).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn refusal(text: &str) -> String {
    Schema::parse(text, &[])
        .and_then(|schema| schema.check_new())
        .expect_err("the schema is valid")
        .to_string()
}

fn decode(schema: &Schema, payload: &[u8]) -> Result<String, String> {
    let mut json = Vec::new();
    schema.decode(&[], Counting::Unknown, payload, &mut json).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(json).unwrap())
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let mut payload = Vec::new();
    schema
        .encode(&[], Counting::Unknown, json.as_bytes(), &mut payload)
        .map_err(|error| error.to_string())?;
    Ok(payload)
}

/// Returns the bytes with a few of them changed, as the seed says.
fn mutated(bytes: &[u8], seed: u64) -> Vec<u8> {
    let (mut bytes, mut state) = (bytes.to_vec(), seed);
    for _ in 0..=seed % 3 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let at = (state >> 33) as usize % bytes.len();
        bytes[at] ^= 1 << ((state >> 20) % 8);
    }
    bytes
}

#[test]
fn text_and_descriptor_have_one_normal_form() {
    for text in [ORDER, PROTO2] {
        let schema = parse(text);
        let normal_form = schema.normal_form();
        assert_eq!(parse(&normal_form).normal_form(), normal_form);
        assert_eq!(parse(&schema.serialized()).text(), normal_form);
        assert_eq!(parse(&format!("\u{feff}{}", text.replace('\n', "\r\n"))).normal_form(), normal_form);
    }
    let normal_form = parse(ORDER).normal_form();
    for line in [
        "  map<int32, .shop.Order.Item> by_shelf = 3;",
        r#"  optional uint64 serial_number = 5 [json_name = "no", deprecated = true];"#,
        "  reserved 29 to 40;",
        "  rpc Buy(stream .shop.Order) returns (.shop.Order) {",
    ] {
        assert!(normal_form.lines().any(|printed| printed == line), "{line} is not in {normal_form}");
    }
    assert!(normal_form.contains(r#"{ params: { key: "a", value: "" }, params: { key: "b", value: "2" } }"#));
}

#[test]
fn a_map_that_java_wrote_as_a_message_is_a_map() {
    let java = "syntax = 'proto3'; message M { int32 b = 2; repeated .M.AEntry a = 1;
        message AEntry { option map_entry = true; string key = 1; int32 value = 2; } }";
    let plain = "syntax = 'proto3'; message M { map<string, int32> a = 1; int32 b = 2; }";
    assert_eq!(parse(java).normal_form(), parse(plain).normal_form());
}

#[test]
fn a_descriptor_has_short_defaults() {
    let schema = parse("message M { optional double d = 1 [default = 1e100]; }");
    let descriptor = STANDARD.decode(schema.serialized()).unwrap();
    assert!(String::from_utf8_lossy(&descriptor).contains("1e100"));
    assert_eq!(parse(&schema.serialized()).normal_form(), schema.normal_form());
}

#[test]
fn null_sets_a_oneof_only_if_it_is_a_value_of_the_field() {
    let schema = parse(
        "syntax = 'proto3'; import 'google/protobuf/struct.proto';
        message M { oneof o { int32 n = 1; google.protobuf.Value v = 2; } }",
    );
    for (payload, json) in
        [(&[][..], r#"{"n":null}"#), (&[8, 0], r#"{"n":0}"#), (&[18, 2, 8, 0], r#"{"n":null,"v":null}"#)]
    {
        assert_eq!(decode(&schema, payload).unwrap(), json);
        assert_eq!(encode(&schema, json).unwrap(), payload);
    }
}

#[test]
fn a_package_does_not_hide_built_in_names() {
    let schema = parse(
        "syntax = 'proto3'; package io.confluent.shop; import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';
        message M { confluent.type.Decimal d = 1 [(confluent.field_meta).doc = 'price']; }",
    );
    assert_eq!(parse(&schema.serialized()).normal_form(), schema.normal_form());
}

#[test]
fn messages_keep_their_positions() {
    let text = "syntax = 'proto3'; package p; message A {}
        message B { message C {} map<string, C> late = 9; message D {} map<string, D> early = 1; message E {} }";
    for schema in [parse(text), parse(&parse(text).normal_form())] {
        for (name, with, without) in [("B.C", 0, 0), ("B.D", 2, 1), ("B.E", 4, 2)] {
            assert_eq!(schema.message_path(Some(name), Counting::WithMapEntries).unwrap(), [1, with]);
            assert_eq!(schema.message_path(Some(name), Counting::WithoutMapEntries).unwrap(), [1, without]);
        }
        let names = [0, 1, 2, 3, 4].map(|index| schema.message_name(&[1, index], None).unwrap_or_default());
        assert_eq!(names, ["p.B.C", "p.B.D", "", "", "p.B.E"]);
        assert_eq!(schema.message_name(&[2], None), None);
    }
}

const EVENT: &str = "syntax = 'proto3'; message Event { map<string, string> labels = 1;
    message Paid { int64 paid = 1; string card = 2; } message Refund { int64 refunded = 1; bool full = 2; int32 days = 3; } }";

#[test]
fn indexes_that_name_two_messages_are_decided_by_the_payload_or_refused() {
    let schema = parse(EVENT);
    let read = |counting, payload: &[u8]| {
        let mut json = Vec::new();
        schema.decode(&[0, 1], counting, payload, &mut json).map(|()| String::from_utf8(json).unwrap())
    };
    assert_eq!(read(Counting::Unknown, b"\x12\x01x").unwrap(), r#"{"paid":0,"card":"x"}"#);
    assert_eq!(read(Counting::Unknown, b"\x10\x01").unwrap(), r#"{"refunded":0,"full":true,"days":0}"#);
    assert_eq!(schema.message_name(&[0, 1], Some(b"\x18\x02")).unwrap(), "Event.Refund");

    let either = b"\x08\x05";
    assert!(read(Counting::Unknown, either).unwrap_err().reason().contains("mean Event.Paid to clients"));
    assert_eq!(read(Counting::WithMapEntries, either).unwrap(), r#"{"paid":5,"card":""}"#);
    assert_eq!(read(Counting::WithoutMapEntries, either).unwrap(), r#"{"refunded":5,"full":false,"days":0}"#);
    assert!(schema.validate(&[0, 1], either).is_ok());
    assert!(schema.validate(&[0, 1], b"\x0a\x00").is_err());

    assert!(schema.message_path(Some("Event.Paid"), Counting::Unknown).is_err());
    assert_eq!(schema.message_path(Some("Event.Refund"), Counting::Unknown).unwrap(), [0, 2]);
}

#[test]
fn the_text_of_a_descriptor_declares_the_entries_that_shift_messages() {
    let proto2 = "message Event { map<int32, Paid> labels = 1; message Paid {} message Refund {} }";
    for original in [parse(EVENT), parse(proto2)] {
        let text = parse(&original.serialized()).text();
        let messages: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("  message ")).collect();
        assert_eq!(messages, ["LabelsEntry {", "Paid {", "Refund {"]);
        assert_eq!(parse(&text).normal_form(), original.normal_form());
    }
}

#[test]
fn imports_are_built_in_or_references() {
    let names = builtin::GOOGLE_TYPES.iter().map(|(name, _)| format!("google/type/{name}"));
    let names = names.chain(["confluent/types/decimal".into(), "confluent/type/variant".into()]);
    parse(&names.map(|name| format!("import '{name}.proto';")).collect::<String>());

    let text = "import 'a.proto'; message M { optional A a = 1; }";
    let with = |other: &str| Schema::parse(text, &[("a.proto".into(), other.into())]);
    let (text_a, binary_a) =
        ("message A { optional int32 n = 1; }", parse("message A { optional bytes n = 1; }").serialized());
    assert_eq!(decode(&with(text_a).unwrap(), &[10, 2, 8, 5]).unwrap(), r#"{"a":{"n":5}}"#);
    assert_eq!(with(text_a).unwrap().incompatibilities(&with(&binary_a).unwrap()).len(), 1);
    assert!(with("import 'a.proto';").err().unwrap().to_string().contains("leads back"));
    assert!(refusal(text).contains("add a reference"));
}

#[test]
fn bad_schemas_are_refused_with_a_reason() {
    let option = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; }
        extend google.protobuf.FileOptions { optional R r = 5000; }";
    for (text, reason) in [
        ("message A {".repeat(50_000), "levels deep"),
        (format!("{option} option (r) = {{ {} }};", "r < ".repeat(50_000)), "levels deep"),
        (format!("{option} option (r){} = {{}};", ".r".repeat(50_000)), "levels deep"),
        (
            format!("{option} extend google.protobuf.FileOptions {{ optional int32 n = 5000; }}"),
            "another option",
        ),
        ("message A {\n optional B b = 1; }".into(), "line 2"),
        ("message A { option map_entry = true; }".into(), "key = 1"),
        ("package google.protobuf; message FileOptions {}".into(), "built in"),
        ("enum E {}".into(), "no constant"),
        ("import 'https://example.com/a.proto';".into(), "no URL"),
        (format!("enum E {{ {} }}", "A=0;".repeat(50_000)), "more than 50000"),
        ("edition = \"2023\";".into(), "editions"),
        ("nonsense".into(), "neither"),
        (" ".into(), "empty"),
    ] {
        assert!(refusal(&text).contains(reason), "{text:.200}: {}", refusal(&text));
    }
}

#[test]
fn damaged_descriptors_are_refused_or_print_as_valid_text() {
    let small =
        "syntax = 'proto3'; message M { map<int32, E> m = 1; oneof o { M a = 2; } optional bool b = 3; }
        enum E { Z = 0; } service S { rpc R(M) returns (M); }";
    let mut valid = 0;
    for text in [small, PROTO2] {
        let bytes = STANDARD.decode(parse(text).serialized()).unwrap();
        for seed in 0..600 {
            if let Ok(schema) = Schema::parse(&STANDARD.encode(mutated(&bytes, seed)), &[]) {
                assert_eq!(schema.incompatibilities(&parse(&schema.normal_form())), [""; 0], "seed {seed}");
                valid += 1;
            }
        }
    }
    assert!(valid > 20, "{valid}");
}

#[test]
fn json_survives_encoding_and_decoding() {
    let order = parse(ORDER);
    assert_eq!(decode(&order, &encode(&order, FULL_ORDER).unwrap()).unwrap(), FULL_ORDER);
    let empty = concat!(
        r#"{"id":0,"person":null,"by_shelf":{},"items":[],"serial_number":null,"state":"NEW","price":null,"at":null,"took":null,"#,
        r#""paid":null,"more":null,"day":null,"hour":null,"key":"","gift":null}"#
    );
    assert_eq!(decode(&order, &[]).unwrap(), empty);
    assert_eq!(encode(&order, empty).unwrap(), [0; 0]);

    let (old, json) =
        (parse(PROTO2), r#"{"id":0,"raw":null,"part":[{"size":1.0}],"list":[1,2],"[note]":"a"}"#);
    let payload = [8, 0, 27, 37, 0, 0, 128, 63, 28, 40, 1, 40, 2, 162, 6, 1, b'a'];
    assert_eq!(encode(&old, json).unwrap(), payload);
    assert_eq!(decode(&old, &payload).unwrap(), json);
}

#[test]
fn other_spellings_give_the_same_bytes() {
    let order = parse(ORDER);
    for (usual, other) in [
        (r#"{"id":12,"serial_number":0}"#, r#"{"no":"0","id":1.2e1}"#),
        (r#"{"state":"DONE","by_shelf":{"1":{}}}"#, r#"{"state":1,"byShelf":{"1":{}},"person":null}"#),
        (r#"{"at":"1970-01-01T01:00:01.5+01:00"}"#, r#"{"at":1500}"#),
        (r#"{"took":"90.5s","paid":true}"#, r#"{"took":"90.500s","paid":{"value":true}}"#),
        (r#"{"price":"1.50"}"#, r#"{"price":{"value":"AJY=","precision":3,"scale":2}}"#),
        (r#"{"day":"2024-01-31"}"#, r#"{"day":{"year":2024,"month":1,"day":31}}"#),
    ] {
        assert_eq!(encode(&order, usual).unwrap(), encode(&order, other).unwrap(), "{other}");
    }
}

#[test]
fn repeated_occurrences_merge() {
    let schema = parse(
        "syntax = 'proto3'; message M { int32 n = 1; M m = 2; repeated int32 l = 3; oneof o { M a = 4; bool b = 5; }
        map<bool, int32> p = 6; }",
    );
    let parts: [&[u8]; 5] = [
        &[24, 1, 8, 1, 26, 2, 2, 3, 8, 9],
        &[18, 2, 8, 4, 18, 2, 24, 5],
        &[34, 2, 8, 6, 40, 1, 34, 2, 24, 7],
        &[50, 2, 16, 1],
        &[50, 4, 16, 2, 8, 0],
    ];
    let json = concat!(
        r#"{"n":9,"m":{"n":4,"m":null,"l":[5],"a":null,"b":null,"p":{}},"l":[1,2,3],"#,
        r#""a":{"n":0,"m":null,"l":[7],"a":null,"b":null,"p":{}},"b":null,"p":{"false":2}}"#
    );
    assert_eq!(decode(&schema, &parts.concat()).unwrap(), json);
}

#[test]
fn errors_name_the_field() {
    let order = parse(ORDER);
    for (json, start) in [
        (r#"{"items":[{},{"count":2147483648}]}"#, "field items[1].count: "),
        (r#"{"items":[null]}"#, "field items[0]: "),
        (r#"{"id":1.5}"#, "field id: "),
        (r#"{"typo":1}"#, "field typo: "),
        (r#"{"person":"a","gift":{}}"#, "field gift: person is in the same oneof"),
        (r#"{"no":1,"serial_number":2}"#, "field serial_number: "),
        (r#"{"state":"LOST"}"#, "field state: "),
        (r#"{"day":"2024-01-31T10:00:00"}"#, "field day: "),
        (r#"{"by_shelf":{"x":{}}}"#, "field by_shelf.x: "),
    ] {
        assert!(encode(&order, json).unwrap_err().starts_with(start), "{json}: {:?}", encode(&order, json));
    }
    for (payload, start) in [
        (&[122, 255, 255, 255, 255, 15][..], "field key: the value has 4294967295 bytes"),
        (&[10, 0], "field id: expected the wire type"),
        (&[18, 1, 255], "field person: "),
        (&[34, 6, 8, 128, 128, 128, 128, 16], "field items[0].count: "),
    ] {
        assert!(decode(&order, payload).unwrap_err().starts_with(start), "{:?}", decode(&order, payload));
    }
    assert_eq!(decode(&parse(PROTO2), &[]).unwrap_err(), "field id: the field is required, but missing");
}

#[test]
fn depth_and_size_are_bounded() {
    let fields: String = (2..900).map(|number| format!("int32 field_{number} = {number};")).collect();
    let schema = parse(&format!("syntax = 'proto3'; message M {{ repeated M m = 1; {fields} }}"));
    assert!(decode(&schema, &[10, 0].repeat(2000)).unwrap_err().contains("too large"));
    let nested = (0..1000).fold(Vec::new(), |inner, _| {
        let mut outer = vec![10];
        super::wire::write_bytes(&inner, &mut outer);
        outer
    });
    assert!(decode(&schema, &nested).unwrap_err().contains("levels deep"));
    assert!(decode(&schema, &[11].repeat(100_000)).is_err());
    assert!(decode(&parse(PROTO2), &[27].repeat(100_000)).unwrap_err().contains("levels deep"));
}

#[test]
fn a_damaged_record_is_refused_or_survives_another_round() {
    let order = parse(ORDER);
    let payload = encode(&order, FULL_ORDER).unwrap();
    let decoded: Vec<_> =
        (0..4000).filter_map(|seed| decode(&order, &mutated(&payload, seed)).ok()).collect();
    assert!(decoded.len() > 500, "{}", decoded.len());
    for json in decoded {
        let again = encode(&order, &json).unwrap_or_else(|error| panic!("{json}: {error}"));
        assert_eq!(decode(&order, &again).unwrap(), json);
    }
}

#[test]
fn compatibility_goes_by_number() {
    for (writer, reader, reason) in [
        ("int32 a = 1; string b = 2;", "bool c = 1; bytes b = 2; N d = 3; message N {}", ""),
        (
            "E a = 1; sint32 b = 2; fixed32 c = 3; enum E { Z = 0; }",
            "uint64 a = 1; sint64 b = 2; sfixed32 c = 3;",
            "",
        ),
        ("map<string, int32> a = 1; int32 b = 2;", "optional int32 b = 2;", ""),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", ""),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof p { int32 a = 1; int32 b = 2; int32 c = 3; }", ""),
        (
            "int32 a = 1;",
            "sint32 a = 1;",
            "M.a (number 1) is sint32 for the reader, but int32 for the writer",
        ),
        ("fixed32 a = 1;", "fixed64 a = 1;", "fixed64"),
        ("repeated int32 a = 1;", "int32 a = 1;", "repeated int32"),
        ("map<string, int32> a = 1;", "map<string, string> a = 1;", "map<string, string>"),
        ("M a = 1;", "N a = 1; message N {}", "is M.N for the reader"),
        ("message N {}", "", "message M.N is missing"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; }", "M.b (number 2) is missing"),
        ("int32 a = 1; int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }", "has a, b"),
        ("oneof o { int32 a = 1; } int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }", "has b"),
    ] {
        let schema = |body| parse(&format!("syntax = 'proto3'; message M {{ {body} }}"));
        let reasons = schema(reader).incompatibilities(&schema(writer)).concat();
        assert!(
            reasons.contains(reason) && reasons.is_empty() == reason.is_empty(),
            "{writer} to {reader}: {reasons}"
        );
    }
    let (empty, required) = (parse("message M {}"), parse("message M { required int32 a = 1; }"));
    assert!(empty.incompatibilities(&required)[0].contains("required"));
    assert!(required.incompatibilities(&empty)[0].contains("required"));
    assert!(parse("package p; message M {}").incompatibilities(&empty)[0].contains("package"));
}

#[test]
fn a_schema_with_unknown_options_converts_records_and_keeps_its_tags() {
    for import in ["", "import 'acme/options.proto';"] {
        let text = format!(
            "syntax = 'proto3'; {import} option (acme.owner) = 'shop'; option future = true;
            message M {{ option (acme.table) = {{ name: 'm' }}; map<int32, E> m = 2;
              repeated int32 n = 1 [(acme.rules).min = 1, (confluent.field_meta).tags = 'PII']; }}
            enum E {{ Z = 0 [(acme.label) = 'z']; }}"
        );
        let schema = parse(&text);
        assert!(refusal(&text).contains("acme"));
        assert_eq!(encode(&schema, r#"{"n":[1,2]}"#).unwrap(), [10, 2, 1, 2]);
        assert_eq!(decode(&schema, &[8, 1]).unwrap(), r#"{"n":[1],"m":{}}"#);
        assert!(parse(&schema.serialized()).text().contains("PII"));
        assert_ne!(schema.normal_form(), parse(&text.replace("shop", "bank")).normal_form());

        let user = Schema::parse("import 'm'; message U { optional M m = 1; }", &[("m".into(), text)]);
        assert_eq!(user.unwrap().check_new(), Ok(()));
    }
}
