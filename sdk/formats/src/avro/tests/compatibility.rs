//! The rules by which a reader's schema resolves a writer's.

use super::{record, schema};

fn reasons(reader: &str, writer: &str) -> String {
    schema(reader).incompatibilities(&schema(writer)).join("; ")
}

#[test]
fn primitives_are_promoted_in_one_direction() {
    let all = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
    let mut promotions = Vec::new();
    for (writer, reader) in all.iter().flat_map(|writer| all.map(|reader| (*writer, reader))) {
        if reasons(&format!("'{reader}'"), &format!("'{writer}'")).is_empty() != (reader == writer) {
            promotions.push(format!("{writer}>{reader}"));
        }
    }
    let expected =
        "int>long int>float int>double long>float long>double float>double bytes>string string>bytes";
    assert_eq!(promotions.join(" "), expected);
}

#[test]
fn changes_that_a_reader_resolves() {
    let part = "{'type': 'enum', 'name': 'E', 'symbols': ['A', 'B']}";
    let decimal =
        |precision| format!("{{'type': 'bytes', 'logicalType': 'decimal', 'precision': {precision}}}");
    let list = record(&["next: ['null', 'R']"]);
    for (reader, writer) in [
        (record(&["b: 'int', 'default': 1"]), record(&["a: 'int'"])),
        (record(&["b: 'long', 'aliases': ['a']"]), record(&["a: 'int'"])),
        (record(&["a: ['null', 'string', 'long']"]), record(&["a: ['int', 'null']"])),
        (record(&["a: 'double'"]), record(&["a: ['int', 'float']"])),
        (record(&[&format!("a: {part}"), "b: 'E'"]), record(&[&format!("b: {part}"), "a: 'E'"])),
        (list.replace("'name': 'R'", "'name': 'R', 'namespace': 'moved'"), list.clone()),
        (list.replace("'R'", "'S'").replacen('{', "{'aliases': ['R'], ", 1), list.clone()),
        (part.replace("'A', 'B']", "'C'], 'default': 'C'"), part.to_owned()),
        (decimal(12), decimal(10)),
    ] {
        assert_eq!(reasons(&reader, &writer), "", "{reader}");
    }
}

#[test]
fn each_reason_names_its_field() {
    let lines = |field: &str| {
        let line = record(&[field]).replace("'R'", "'Line'");
        record(&[&format!("lines: ['null', {{'type': 'array', 'items': {line}}}]")])
    };
    let symbols = |symbols| format!("a: {{'type': 'enum', 'name': 'E', 'symbols': [{symbols}]}}");
    let fixed = |name, size| format!("a: {{'type': 'fixed', 'name': '{name}', 'size': {size}}}");
    let decimal =
        |scale| format!("a: {{'type': 'bytes', 'logicalType': 'decimal', 'precision': 9, 'scale': {scale}}}");
    for (reader, writer, expected) in [
        (
            "a: 'int'",
            "b: 'int', 'aliases': ['a']",
            "the writer lacks it, and the reader has no default for it",
        ),
        ("a: 'int', 'default': 1", "a: 'long'", "the reader's int can't read the writer's long"),
        ("a: 'int'", "a: ['null', 'int']", "the reader's int can't read the writer's null"),
        (
            "a: ['null', 'int']",
            "a: 'string'",
            "the reader's union of null, int can't read the writer's string",
        ),
        (
            &symbols("'A'"),
            &symbols("'A', 'B'"),
            "the reader's enum E lacks the writer's B, and has no default",
        ),
        (&fixed("F", 1), &fixed("F", 2), "the reader's fixed F has 1 bytes, and the writer's 2"),
        (
            &fixed("F", 1),
            &fixed("G", 1),
            "the reader's fixed F can't read the writer's fixed G, and has no alias for it",
        ),
        (&decimal(3), &decimal(2), "the reader's decimal(9, 3) can't read the writer's decimal(9, 2)"),
    ] {
        assert_eq!(reasons(&lines(reader), &lines(writer)), format!("field lines[].a: {expected}"));
    }
}

#[test]
fn a_long_chain_of_records_needs_no_deep_stack() {
    let chain = |last: &str| {
        let link = |index: usize| {
            let inner = if index == 5000 { last.to_owned() } else { format!("R{}", index + 1) };
            record(&[&format!("next: '{inner}'")]).replacen("'R'", &format!("'R{index}'"), 1)
        };
        let links = Vec::from_iter((0..=5000).rev().map(link)).join(",");
        let unread = if last == "int" { "a" } else { "b" };
        record(&[&format!("{unread}: ['null', {links}], 'default': null"), "first: 'R0'"])
    };
    let found = reasons(&chain("int"), &chain("long"));
    assert!(
        found.ends_with(".next: the reader's int can't read the writer's long") && found.len() < 300,
        "{found}"
    );
}
