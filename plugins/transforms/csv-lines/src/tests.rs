//! Tests with whole lines.

use millstream_sdk::testing::{Harness, Input};

use crate::CsvLines;

const CONFIG: &str = r#"{"columns": ["id", "name", "size"], "numbers": ["size"], "key": "id",
                         "routes": [{"column": "size", "gte": 5, "to": "large"}]}"#;

#[test]
fn lines_become_json_and_are_routed_by_their_numbers() {
    let mut harness = Harness::<CsvLines>::new(CONFIG).unwrap();
    let lines = ["a,one,4.5", "b,two,5\r", "c,three,", "d,four", "e,five,many"];
    let outcome = harness.run(lines.map(Input::value)).unwrap();
    let texts: Vec<_> = outcome.outputs.iter().map(|output| output.text()).collect();
    assert_eq!(
        texts,
        [
            r#"{"id":"a","name":"one","size":4.5}"#,
            r#"{"id":"b","name":"two","size":5}"#,
            r#"{"id":"c","name":"three","size":null}"#
        ]
    );
    let topics: Vec<_> = outcome.outputs.iter().map(|output| output.topic.as_deref()).collect();
    assert_eq!(topics, [None, Some("large"), None]);
    let reasons: Vec<_> = outcome.rejected.iter().map(|rejected| &*rejected.reason).collect();
    assert_eq!(reasons, ["2 fields, not 3", "size is \"many\", which is not a number"]);
}

#[test]
fn a_line_can_stay_unchanged() {
    let config = CONFIG.replace("\"key\": \"id\"", "\"output\": \"line\"");
    let mut harness = Harness::<CsvLines>::new(&config).unwrap();
    let outcome = harness.run([Input::value("a,one,1"), Input::value("a,one")]).unwrap();
    assert_eq!(outcome.outputs[0].text(), "a,one,1");
    assert_eq!(outcome.rejected.len(), 1);
}

#[test]
fn an_invalid_configuration_is_refused() {
    for (config, reason) in [
        (r#"{"columns": []}"#, "`columns` is empty"),
        (r#"{"columns": ["a", "a"]}"#, "twice"),
        (r#"{"columns": ["a"], "numbers": ["b"]}"#, "`numbers` names"),
        (r#"{"columns": ["a"], "key": "b"}"#, "`key` names"),
        (r#"{"columns": ["a"], "separator": "\""}"#, "`separator` is"),
        (r#"{"columns": ["a"], "decimal": ";"}"#, "`decimal` is"),
        (r#"{"columns": ["a"], "routes": [{"column": "a", "gte": 1, "to": "t"}]}"#, "not in `numbers`"),
    ] {
        let refused =
            Harness::<CsvLines>::new(config).err().map(|error| format!("{error:?}")).unwrap_or_default();
        assert!(refused.contains(reason), "{config}: {refused}");
    }
}

/// Spreadsheets save such files in countries with a decimal comma.
#[test]
fn a_table_of_a_spreadsheet_is_parsed() {
    let config =
        r#"{"columns": ["id", "name", "price"], "numbers": ["price"], "separator": ";", "decimal": ","}"#;
    let lines = [
        "\u{feff}id;name;price\r",
        "1;\"Müller; Sons\";1.234,50\r",
        "2;\"two\r\nlines\";0,99\r",
        "3;x;1.5",
        "",
        ";;",
    ];
    let outcome = Harness::<CsvLines>::new(config).unwrap().run(lines.map(Input::value)).unwrap();
    let texts: Vec<_> = outcome.outputs.iter().map(|output| output.text()).collect();
    let expect = [
        r#"{"id":"1","name":"Müller; Sons","price":1234.5}"#,
        r#"{"id":"2","name":"two\r\nlines","price":0.99}"#,
    ];
    assert_eq!(texts, expect);
    assert_eq!(outcome.rejected[0].reason, "price is \"1.5\", which is not a number");
}

#[test]
fn records_can_name_their_columns() {
    let config = r#"{"numbers": ["n"], "key": "id"}"#;
    let mut harness = Harness::<CsvLines>::new(config).unwrap();
    let with = |line: &str, columns: &str| Input::value(line).header("columns", columns);
    let inputs = [with("1,2", "id,n"), with("2,1", "n,id"), with("1,2", "id,m"), Input::value("3,4")];
    let outcome = harness.run(inputs).unwrap();
    let texts: Vec<_> = outcome.outputs.iter().map(|output| output.text()).collect();
    assert_eq!(texts, [r#"{"id":"1","n":2}"#, r#"{"n":2,"id":"1"}"#, r#"{"n":3,"id":"4"}"#]);
    assert!(outcome.rejected[0].reason.contains("`numbers` names \"n\""), "{:?}", outcome.rejected);
    let outcome = Harness::<CsvLines>::new(config).unwrap().run(["1,2"]).unwrap();
    assert!(outcome.rejected[0].reason.contains("`header: true`"), "{:?}", outcome.rejected);
}

/// Symptom: a table with semicolons became objects with one field, whose name was the whole header line. Fix: an error
/// names the separator.
#[test]
fn a_wrong_separator_in_the_configuration_is_reported() {
    let rejected = |config: &str, input: Input| {
        let outcome = Harness::<CsvLines>::new(config).unwrap().run([input]).unwrap();
        outcome.rejected.first().map(|rejected| rejected.reason.clone()).unwrap_or_default()
    };
    let with = |line: &str, columns: &str| Input::value(line).header("columns", columns);
    assert_eq!(
        rejected(r#"{"separator": ","}"#, with("1;\"a;b\";1,5", "id;name;price")),
        "there is one column: set `separator` to \";\"; the header line is \"id;name;price\""
    );
    let columns = r#"{"columns": ["id", "name"], "separator": ","}"#;
    assert_eq!(rejected(columns, Input::value("1\ta")), "1 fields, not 2: set `separator` to \"\\t\"");
    assert_eq!(
        rejected(columns, Input::value("1")),
        "1 fields, not 2: if the line is a title or a note, remove it"
    );
    assert_eq!(rejected("{}", with("a remark", "notes; remarks")), "");
    assert_eq!(rejected(r#"{"separator": ";"}"#, with("Doe, Jane", "name, first name")), "");
}

const PLACES: &str = r#"{"columns": ["lat", "lon"], "numbers": ["lat", "lon"]}"#;
const KYOTO: &str = r#"{"lat":35.01,"lon":135.77}"#;

/// Returns the outputs, and the reasons of the rejections.
fn parsed(config: &str, inputs: impl IntoIterator<Item = Input>) -> Vec<String> {
    let outcome = Harness::<CsvLines>::new(config).unwrap().run(inputs).unwrap();
    let reasons = outcome.rejected.iter().map(|rejected| rejected.reason.clone());
    outcome.outputs.iter().map(|output| output.text()).chain(reasons).collect()
}

#[test]
fn the_first_row_of_a_single_column_may_be_empty() {
    let rows = parsed("{}", ["", "1", ""].map(|line| Input::value(line).header("columns", "a")));
    assert_eq!(rows, [r#"{"a":""}"#, r#"{"a":"1"}"#, r#"{"a":""}"#]);
    assert_eq!(
        parsed("{}", ["", "1;2"].map(|line| Input::value(line).header("columns", "a;b"))),
        [r#"{"a":"1","b":"2"}"#]
    );
}

#[test]
fn an_empty_line_does_not_choose_the_separator() {
    let rows =
        |lines: &[&str]| parsed("{}", lines.iter().map(|line| Input::value(*line).header("columns", "a; b")));
    assert_eq!(rows(&["", "1; 2", ""]), [r#"{"a":"1","b":"2"}"#]);
}

fn below(header: &str, line: &str) -> Input {
    Input::value(line).header("csv-header", header)
}

/// Symptom: latitude and longitude were swapped. Cause: fields were taken by their position, whatever the header line said.
#[test]
fn columns_are_found_by_their_names() {
    let files = [
        ("lon,lat", "135.77,35.01"),
        ("lat,lon", "35.01,135.77"),
        ("Lat , LON ,", "35.01,135.77,"),
        ("lat,lon,", "35.01,135.77"),
        ("name;lon;lat", "Kyoto;135.77;35.01"),
        ("Latitude,lon", "35.01,135.77"),
    ];
    for (header, line) in files {
        // An instance may get a row without the header line: in another partition, or after a restart.
        assert_eq!(parsed(PLACES, [below(header, line)]), [KYOTO], "{header}");
        assert_eq!(parsed(PLACES, [Input::value(line).header("columns", header)]), [KYOTO], "{header}");
    }
    let all = files.into_iter().flat_map(|(header, line)| [below(header, header), below(header, line)]);
    assert_eq!(parsed(PLACES, all.chain([Input::value("35.01,135.77")])), [KYOTO; 7]);
}

#[test]
fn other_names_are_taken_in_order_unless_they_contradict_it() {
    assert_eq!(parsed(PLACES, [Input::value("35.01,135.77").header("columns", "y,x")]), [KYOTO]);
    for header in ["x,lat", "longitude,latitude", "lat,x,y"] {
        let reason = &parsed(PLACES, [below(header, "135.77,35.01")])[0];
        assert!(reason.starts_with("the file has no column") && reason.contains(header), "{reason}");
    }
    assert!(parsed(PLACES, [below("lat,lon,lat", "1,2,3")])[0].contains("twice"));
    // This file has no header line.
    let rows = parsed(r#"{"columns": ["kind", "user"]}"#, [below("user,eve", "user,eve")]);
    assert_eq!(rows, [r#"{"kind":"user","user":"eve"}"#]);
}

#[test]
fn a_header_line_in_another_order_stops_the_stage_if_the_rows_do_not_have_it() {
    for header in ["lon,lat", " LON,Lat,"] {
        let lines = ["lat,lon", "35.01,135.77", header, "135.77,35.01"];
        let error = Harness::<CsvLines>::new(PLACES).unwrap().run(lines).unwrap_err();
        let millstream_sdk::Error::Stop(reason) = error else { panic!("{error:?}") };
        assert!(reason.starts_with(&format!("the header line {header:?} has another order")), "{reason}");
        assert!(
            reason.contains("other partitions may have passed with swapped columns: discard"),
            "{reason}"
        );
    }
    assert_eq!(parsed(PLACES, ["Lat , LON ,", "35.01,135.77,", "  "].map(Input::value)), [KYOTO]);
}

#[test]
fn a_row_that_resembles_the_columns_is_data() {
    let rows = parsed(r#"{"columns": ["user", "action"]}"#, [below("user1,login", "user1,login")]);
    assert_eq!(rows, [r#"{"user":"user1","action":"login"}"#]);
    let rows = parsed(r#"{"columns": ["a", "b", "c"]}"#, ["a,b,1", "b,a,2"].map(Input::value));
    assert_eq!(rows, [r#"{"a":"a","b":"b","c":"1"}"#, r#"{"a":"b","b":"a","c":"2"}"#]);
}

#[test]
fn titles_and_totals_are_not_data() {
    let title = below("Lat , LON ,", "Stations, March").header("csv-title", "");
    let rows = parsed(r#"{"columns": ["lat", "lon"]}"#, [title, below("Lat , LON ,", "35.01,135.77,")]);
    assert_eq!(rows, [r#"{"lat":"35.01","lon":"135.77"}"#]);
    let sales =
        |totals: &str| parsed(&format!(r#"{{"columns": ["shop", "n"]{totals}}}"#), [Input::value("Total,5")]);
    assert!(sales(r#", "totals": "reject""#)[0].starts_with("the line looks like a total row"));
    assert_eq!(sales(r#", "totals": "drop""#), [""; 0]);
    assert_eq!(sales(r#", "totals": "keep""#), [r#"{"shop":"Total","n":"5"}"#]);
}

#[test]
fn a_complete_row_with_the_label_of_a_total_passes_only_on_request() {
    let config = r#"{"columns": ["company", "city", "n", "m"], "numbers": ["n", "m"]}"#;
    assert!(parsed(config, [Input::value("Total,75,5,6")])[0].contains("looks like a total row"));
    let config = &config.replace('}', r#", "totals": "auto"}"#);
    for line in ["Total,75,5,6", "Total,75,,6", "Total,Paris,5,", "Elf,,,", "Total,,,"] {
        assert!(parsed(config, [Input::value(line)])[0].starts_with(r#"{"company":"#), "{line}");
    }
    for line in ["Total,,5,6", ",Sum,5,6", "Total,5", "Subtotal,75,5,6", "Total:,75,5,6"] {
        assert!(parsed(config, [Input::value(line)])[0].contains("looks like a total row"), "{line}");
    }
}

#[test]
fn names_of_a_header_line_are_trimmed_and_spelt_as_configured() {
    let rows = parsed(r#"{"numbers": ["lat"]}"#, [below("LAT, name, ", "35.01, Kyoto, ")]);
    assert_eq!(rows, [r#"{"lat":35.01,"name":"Kyoto"}"#]);
}

#[test]
fn a_line_that_does_not_fit_is_rejected_with_the_cause() {
    for (line, cause) in [
        ("lat,lon\r1,2\r", "carriage return"),
        ("1,2,", "ends with a separator"),
        ("1,5,2,5", "double quotes"),
        ("\"1,5\",2", "set `decimal`"),
        ("deg,deg", "a row of units"),
        ("1,\"2", "line break"),
        ("lat,lon,height", "more names than there are columns"),
    ] {
        let reason = &parsed(PLACES, [Input::value(line)])[0];
        assert!(reason.contains(cause), "{line}: {reason}");
    }
}

#[test]
fn only_an_unchanged_line_keeps_its_header_line() {
    let headers = |config: &str| {
        let input = below("lon,lat", "1,2").header("line", "1");
        Harness::<CsvLines>::new(config).unwrap().run([input]).unwrap().outputs[0].headers.len()
    };
    assert_eq!((headers(PLACES), headers(r#"{"output": "line"}"#)), (1, 2));
}

/// Symptom: latitude and longitude were swapped. Cause: a title as wide as a row was taken for the header line.
#[test]
fn the_columns_tell_a_title_from_the_header_line() {
    let config = r#"{"columns": ["lat", "lon"], "numbers": ["lat", "lon"]}"#;
    for file in [
        "Report,March\nlon,lat\n2,1\n",
        "Exported by,Ann,\nlon,lat,name\n2,1,a\n",
        "lon,lat\neast,north\n2,1\n",
        "lon,lat,2024\n2,1,3\n",
    ] {
        let (_, header) = millstream_csv::Head::of(file.as_bytes()).header.unwrap();
        let lines = file.lines().rev().map(|line| Input::value(line).header("csv-header", header.clone()));
        let outcome = Harness::<CsvLines>::new(config).unwrap().run(lines).unwrap();
        let texts: Vec<_> = outcome.outputs.iter().map(|output| output.text()).collect();
        assert_eq!(texts, [r#"{"lat":1,"lon":2}"#], "{file:?}");
        assert_eq!(outcome.rejected.len(), usize::from(file.contains("east")), "{file:?}");
    }
}

#[test]
fn an_unchanged_line_does_not_keep_a_row_that_was_taken_for_its_header_line() {
    let headers = |guess: &str| {
        let mut harness =
            Harness::<CsvLines>::new(r#"{"columns": ["name", "city"], "output": "line"}"#).unwrap();
        harness.run([below(guess, "Bo,Oslo")]).unwrap().outputs[0].headers.clone()
    };
    assert!(headers("Al,Rome").is_empty());
    assert_eq!(headers("name,city\nAl,Rome"), headers("name,city"));
}

#[test]
fn each_usual_separator_gives_the_same_rows() {
    let columns = r#"{"columns": ["id", "sum"]}"#;
    let expect = [r#"{"id":"a","sum":"2"}"#, r#"{"id":"b","sum":"1,5"}"#];
    for separator in [";", "\t", "|"] {
        let lines = ["id;sum", "a;2", "", "b;1,5"].map(|line| line.replace(';', separator));
        for config in ["{}", columns] {
            assert_eq!(parsed(config, lines.iter().map(|line| below(&lines[0], line))), expect);
        }
        for first in [0, 1] {
            assert_eq!(
                parsed(columns, lines[first..].iter().map(|line| Input::value(line.as_str()))),
                expect
            );
        }
    }
    assert_eq!(parsed("{}", [below("id;sum, EUR", "b;1,5")]), [r#"{"id":"b","sum, EUR":"1,5"}"#]);
    let rows = ["id,x|y|z", "b,x"].map(|line| below("id,x|y|z", line));
    assert_eq!(parsed("{}", rows), [r#"{"id":"b","x|y|z":"x"}"#]);
}

#[test]
fn a_row_with_some_names_of_the_columns_is_data() {
    let config = r#"{"columns": ["a", "b", "c"]}"#;
    let row = r#"{"a":"x","b":"b","c":"c"}"#;
    let inputs = [Input::value("x,b,c"), below("x,b,c", "x,b,c"), below("a,b,c", "x,b,c")];
    assert_eq!(parsed(config, inputs), [row; 3]);
    assert_eq!(parsed("{}", [below("a,b,c", "x,b,c"), below("a,b,c", "a,b,c")]), [row]);
    assert_eq!(parsed(config, [below("a,b,c", "b,a,x")]), [r#"{"a":"b","b":"a","c":"x"}"#]);
    assert_eq!(parsed(config, [below("x,y,c", "x,y,c")]), [r#"{"a":"x","b":"y","c":"c"}"#]);
}

#[test]
fn the_configuration_can_say_whether_there_is_a_header_line() {
    let config = |header| format!(r#"{{"columns": ["a", "b"], "header": {header}}}"#);
    assert_eq!(parsed(&config(false), [below("b,a", "b,a")]), [r#"{"a":"b","b":"a"}"#]);
    assert_eq!(parsed(&config(true), [below("x;y", "x;y"), below("x;y", "1;2")]), [r#"{"a":"1","b":"2"}"#]);
}

#[test]
fn a_stray_separator_does_not_shift_the_fields_of_the_next_row() {
    let mut harness = Harness::<CsvLines>::new(r#"{"columns": ["id", "tags"]}"#).unwrap();
    let outcome = harness.run(["1,a", "c;d", "3,e;f", "4,g"]).unwrap();
    let ids: Vec<_> = outcome.outputs.iter().map(|output| output.json()["id"].clone()).collect();
    assert_eq!(ids, ["1", "c", "4"]);
    assert!(outcome.rejected[0].reason.contains("set `separator`"));
}

#[test]
fn an_empty_line_is_a_row_of_a_table_with_one_column() {
    let expect = [r#"{"a":"1"}"#, r#"{"a":""}"#];
    assert_eq!(parsed(r#"{"columns": ["a"]}"#, ["1", ""].map(Input::value)), expect);
    assert_eq!(parsed("{}", ["1", ""].map(|line| Input::value(line).header("columns", "a"))), expect);
}

#[test]
fn a_guess_between_two_separators_is_not_silent() {
    let config = r#"{"columns": ["a", "b", "c"]}"#;
    let nut = r#"{"a":"nut","b":"2","c":"3"}"#;
    for first in ["bolt;1,5;2,5", "bolt, long;1,5;2"] {
        let rows = parsed(config, [first, "nut;2;3"].map(Input::value));
        assert_eq!(rows, [nut, "the separators ',' and ';' both fit this row: set `separator`"]);
    }
    let rows = parsed(config, ["nut;2;3", "bolt;1,5;2,5"].map(Input::value));
    assert_eq!(rows, [nut, r#"{"a":"bolt","b":"1,5","c":"2,5"}"#]);
    let rows = parsed(r#"{"columns": ["id", "tags"]}"#, ["1,a;b", "c;d", "3,e;f"].map(Input::value));
    assert_eq!(rows[..2], [r#"{"id":"1","tags":"a;b"}"#, r#"{"id":"3","tags":"e;f"}"#]);
    assert!(rows[2].contains("also fits an earlier row"), "{rows:?}");
}

#[test]
fn a_semicolon_in_a_text_does_not_win_over_commas_between_numbers() {
    let config = r#"{"columns": ["name", "price"], "numbers": ["price"], "decimal": ","}"#;
    let rows = parsed(config, [r#"nuts; bolts,"1,5""#, "nails,2"].map(Input::value));
    assert_eq!(rows, [r#"{"name":"nuts; bolts","price":1.5}"#, r#"{"name":"nails","price":2}"#]);
    assert_eq!(parsed(config, [Input::value("nuts,bolts;2")]), [r#"{"name":"nuts,bolts","price":2}"#]);
    assert_eq!(parsed(config, [Input::value("nuts;1,5")]), [r#"{"name":"nuts","price":1.5}"#]);
    assert!(parsed(config, [Input::value("nuts;about 1,5")])[0].contains("is not a number"));
}

#[test]
fn a_stated_header_line_that_the_sender_has_missed_is_not_data() {
    let years = r#"{"columns": ["name", "old", "new"], "numbers": ["old", "new"], "header": true}"#;
    for (config, named, other, line, row) in [
        (years, "name,2023,2024", "who,2023,2024", "bob,1,2", r#"{"name":"bob","old":1,"new":2}"#),
        (r#"{"columns": ["name"], "header": true}"#, "name", "who", "bob", r#"{"name":"bob"}"#),
    ] {
        assert_eq!(parsed(config, [named, line].map(Input::value)), [row]);
        let numbered = [Input::value(line).header("line", "1"), Input::value(other).header("line", "0")];
        assert_eq!(parsed(config, numbered), [row]);
        let below_title = |line| [Input::value(line).header("line", "2").header("csv-first", "")];
        assert!(parsed(config, below_title(named)).is_empty());
        assert!(parsed(config, below_title(other))[0].starts_with("can't tell"));
        let rows = parsed(config, [other, line, named].map(Input::value));
        assert_eq!(rows[0], row);
        assert!(rows[1].starts_with("can't tell") && rows[2] == rows[1], "{rows:?}");
    }
}

#[test]
fn a_row_that_may_be_a_header_line_in_another_order_names_the_remedy() {
    let config = r#"{"columns": ["a", "b", "c"]}"#;
    let error = Harness::<CsvLines>::new(config).unwrap().run(["b,a,x"]).unwrap_err();
    assert!(error.reason().contains("set `header` to false"), "{error:?}");
    assert!(parsed(config, [below("b,a,x", "b,a,x")])[0].contains("set `header` to false"));
    let rows = parsed(r#"{"columns": ["a", "b", "c"], "header": false}"#, [Input::value("b,a,x")]);
    assert_eq!(rows, [r#"{"a":"b","b":"a","c":"x"}"#]);
}
