//! Random schemas with random payloads, and both with damage. A failure prints its schema.

use super::{decoded, encoded, schema};
use crate::{Format, Schema, varint};

const SEEDS: u64 = 400;

struct Random(u64);

/// A type's text, and a function that appends one of its values in the shortest encoding.
struct Sample {
    text: String,
    /// A union has each kind once.
    kind: String,
    write: Box<Write>,
}

type Write = dyn Fn(&mut Random, &mut Vec<u8>);

impl Random {
    /// SplitMix64.
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// Returns a number of any length up to so many bits.
    fn number(&mut self, bits: usize) -> i64 {
        self.next() as i64 >> (64 - bits + self.below(bits))
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.next() as u8).collect()
    }

    fn damage(&mut self, bytes: &[u8], with: &[u8]) -> Vec<u8> {
        let start = self.below(bytes.len() + 1);
        let end = bytes.len().min(start + self.below(3));
        [&bytes[..start], &[self.pick(with)][..self.below(2)], &bytes[end..]].concat()
    }
}

fn sample(kind: &str, text: String, write: impl Fn(&mut Random, &mut Vec<u8>) + 'static) -> Sample {
    Sample { text, kind: kind.to_owned(), write: Box::new(write) }
}

fn write_sized(bytes: &[u8], out: &mut Vec<u8>) {
    varint::write(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// The texts look like other types and like the wrappers of unions.
fn write_text(random: &mut Random, out: &mut Vec<u8>) {
    let texts = ["", "NaN", "A", "1", "AA==", "1970-01-01", "string", "double", "int", "map", "é\"\\\n\0😀"];
    write_sized(random.pick(&texts).as_bytes(), out);
}

fn scalar(random: &mut Random) -> Sample {
    let logical = |kind: &str, name: &str| {
        format!("{{'type': '{kind}', 'logicalType': '{name}', 'precision': 99, 'scale': 7}}")
    };
    let plain = |kind: &str, write: fn(&mut Random, &mut Vec<u8>)| sample(kind, format!("'{kind}'"), write);
    let name = format!("N{}", random.next());
    match random.below(11) {
        0 => plain("null", |_, _| {}),
        1 => plain("boolean", |random, out| out.push(random.below(2) as u8)),
        2 => plain("string", write_text),
        3 => plain("bytes", |random, out| write_sized(&random.bytes(4)[random.below(5)..], out)),
        4 => plain("float", |random, out| {
            let any = f32::from_bits(random.next() as u32 & !(1 << 23));
            out.extend(random.pick(&[any, any, 1.0, -0.0, f32::NAN, f32::INFINITY, f32::MAX]).to_le_bytes());
        }),
        5 => plain("double", |random, out| {
            let (any, whole) = (f64::from_bits(random.next() & !(1 << 52)), random.number(64) as f64);
            out.extend(random.pick(&[any, whole, f64::NAN, f64::NEG_INFINITY]).to_le_bytes());
        }),
        6 => {
            let text = logical("int", random.pick(&["", "date", "time-millis"]));
            sample("int", text, |random, out| varint::write(random.number(32), out))
        }
        7 => {
            let names = ["", "time-micros", "timestamp-millis", "local-timestamp-micros", "timestamp-nanos"];
            sample("long", logical("long", random.pick(&names)), |random, out| {
                varint::write(random.number(64), out)
            })
        }
        8 => sample("bytes", logical("bytes", "decimal"), |random, out| {
            let first = random.pick(&[1, 0x7f, 0x80, 0xfe]);
            write_sized(&[&[first], &random.bytes(30)[random.below(31)..]].concat(), out);
        }),
        9 => {
            let text = format!("{{'type': 'enum', 'name': '{name}', 'symbols': ['A', 'NaN']}}");
            sample(&name, text, |random, out| out.push(2 * random.below(2) as u8))
        }
        _ => {
            let (logical, size) = random.pick(&[("", 0), ("", 1), ("uuid", 16), ("duration", 12)]);
            let text =
                format!("{{'type': 'fixed', 'name': '{name}', 'size': {size}, 'logicalType': '{logical}'}}");
            sample(&name, text, move |random, out| out.extend(random.bytes(size)))
        }
    }
}

fn any(random: &mut Random, depth: usize) -> Sample {
    match random.below(if depth == 0 { 1 } else { 6 }) {
        0 => scalar(random),
        1 => {
            let (kind, key) = random.pick(&[("array", "items"), ("map", "values")]);
            let item = any(random, depth - 1);
            sample(kind, format!("{{'type': '{kind}', '{key}': {}}}", item.text), move |random, out| {
                let count = random.below(3);
                out.extend((count > 0).then_some(2 * count as u8));
                for _ in 0..count {
                    if kind == "map" {
                        write_text(random, out);
                    }
                    (item.write)(random, out);
                }
                out.push(0);
            })
        }
        2 | 3 => {
            let name = format!("N{}", random.next());
            let types = Vec::from_iter((0..random.below(4)).map(|_| any(random, depth - 1)));
            let field = |(name, ty): (_, &Sample)| format!("{{'name': '{name}', 'type': {}}}", ty.text);
            let fields = Vec::from_iter(["string", "a_b", "aB"].iter().zip(&types).map(field)).join(",");
            let namespace = random.pick(&["", "'namespace': '',", "'namespace': 'a.b',"]);
            let text = format!("{{'type': 'record', {namespace} 'name': '{name}', 'fields': [{fields}]}}");
            sample(&name, text, move |random, out| types.iter().for_each(|ty| (ty.write)(random, out)))
        }
        _ => {
            let mut branches = vec![scalar(random)];
            for _ in 0..random.below(5) {
                let depth = random.below(depth);
                let branch = any(random, depth);
                if branch.kind != "union" && branches.iter().all(|other| other.kind != branch.kind) {
                    branches.push(branch);
                }
            }
            let text = format!("[{}]", Vec::from_iter(branches.iter().map(|branch| &*branch.text)).join(","));
            sample("union", text, move |random, out| {
                let place = random.below(branches.len());
                out.push(2 * place as u8);
                (branches[place].write)(random, out);
            })
        }
    }
}

#[test]
fn json_loses_nothing_and_damage_causes_no_panic() {
    for mut random in (0..SEEDS).map(Random) {
        let Sample { text, write, .. } = any(&mut random, 4);
        let schema = schema(&text);
        for _ in 0..20 {
            let mut payload = Vec::new();
            write(&mut random, &mut payload);
            let json = decoded(&schema, &payload).unwrap_or_else(|error| panic!("{text}: {error}"));
            serde_json::from_str::<serde_json::Value>(&json).unwrap();
            assert_eq!(encoded(&schema, &json).as_ref(), Ok(&payload), "{text}: {json}");

            let damaged = random.damage(&payload, &[0, 1, 2, 3, 0x7f, 0xff]);
            if schema.validate(&[], &damaged).is_ok() {
                let json = decoded(&schema, &damaged).unwrap();
                assert_eq!(decoded(&schema, &encoded(&schema, &json).unwrap()), Ok(json), "{text}");
            }
            let damaged = random.damage(json.as_bytes(), b"09-.eT:\"");
            if let Ok(payload) = encoded(&schema, &String::from_utf8_lossy(&damaged)) {
                assert_eq!(schema.validate(&[], &payload), Ok(()), "{text}");
            }
        }
    }
}

#[test]
fn a_printed_schema_is_the_same_schema() {
    for mut random in (0..SEEDS).map(Random) {
        let text = any(&mut random, 4).text.replace('\'', "\"");
        let damaged = [(); 5].map(|()| String::from_utf8(random.damage(text.as_bytes(), b"a.\"1")).unwrap());
        let valid = damaged.iter().filter_map(|text| Schema::parse(Format::Avro, text, &[]).ok());
        for first in valid.chain([schema(&text)]) {
            for printed in [first.text(), first.normal_form()] {
                let second = schema(&printed);
                assert_eq!(second.normal_form(), first.normal_form(), "{text}");
                assert_eq!(second.incompatibilities(&first), [""; 0], "{text}");
            }
        }
    }
}
