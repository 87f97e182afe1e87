//! CSV files, from `millstream produce` through `builtin:csv-lines`.

use super::*;

/// Symptom: latitude and longitude were swapped if the file had them in another order.
#[test]
fn columns_are_found_by_name_in_every_partition_and_file() {
    let node = Node::start();
    let (dir, pipeline) = pipeline_file(
        "pipeline: p\ntopics: {in: {partitions: 6}, out: {partitions: 1}}\nstages:\n  s: {from: in, to: out, \
         parallelism: 3, plugin: builtin:csv-lines, config: {columns: [lat, lon], numbers: [lat, lon]}}\n",
    );
    succeed(&apply(&node, &pipeline));
    let file = dir.path().join("places.CSV");
    for (head, row) in [
        ("lon,lat\n", "135.77,35.01\n"),
        ("Stations, March\n\nLat , LON ,\n", "35.01,135.77,\n"),
        ("note;lon;lat\r", "\"two\nlines\";135.77;35.01\r"),
    ] {
        fs::write(&file, head.to_owned() + &row.repeat(2000)).expect("the directory is writable");
        let sent =
            millstream(&["produce", "-t", "in", "--file", &text(&file), "--bootstrap", &node.bootstrap()]);
        assert!(sent.status.success(), "{}", sent.stderr);
    }
    assert!(until_at_least(|| stored(&node, "out"), 6000), "{:#}", status(&node));
    assert_eq!(read(&node, "out"), vec![r#"{"lat":35.01,"lon":135.77}"#; 6000]);
    assert!(node.stop().status.success());
}
