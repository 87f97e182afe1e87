//! A node starts on a data directory of release 0.3, and continues its pipelines, schemas and groups.
//! `tests/data-0.3/write.py` shows the records and the files that the archive has.

use std::io::Write as _;

use millstream_wire::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millstream_wire::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;

use super::*;
use crate::pipeline::workers::Worker;
use crate::registry_client::RegistryClient;
use crate::wire_client::WireClient;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data-0.3").join(name)
}

/// Returns a node on a copy of the data, and a copy of the files that its sources have read.
fn start() -> (Node, TempDir) {
    let archive = fixture("data.tar.xz");
    let files = unpack(&archive, "files");
    // Neither the age of the archive nor a slow test may remove offsets or members.
    let settings = settings()
        .with("offsets.retention.minutes", &i32::MAX.to_string())
        .with("group.consumer.max.session.timeout.ms", "1h")
        .with("group.consumer.session.timeout.ms", "1h")
        .with("plugin.files.dirs", &text(files.path()));
    (Node::start_from(&archive, settings), files)
}

fn append(files: &TempDir, name: &str, text: &str) {
    let file = fs::OpenOptions::new().create(true).append(true).open(files.path().join(name));
    file.and_then(|mut file| file.write_all(text.as_bytes())).expect("the directory is writable");
}

/// Returns the lines that `consume` prints for a topic.
fn consume(node: &Node, topic: &str, format: &str) -> Vec<String> {
    let all = ["--from", "beginning", "--until-end", "--format", format];
    let ended = millstream(&[["consume", "-b", &node.bootstrap(), "-t", topic], all].concat());
    assert!(ended.status.success(), "{}", ended.stderr);
    ended.stdout.lines().map(str::to_owned).collect()
}

/// Adds records to the windows, the join and `dedupe`, closes everything, and checks all results.
fn stages_continue(node: &Node) {
    let sale = |item: &str, amount: i64| json!({"item": item, "amount": amount});
    let records = [
        // The windows of this sale were written before the upgrade, so it is late.
        ("sales", "kyoto", -595, sale("salt", 1000)),
        ("sales", "kyoto", 10, sale("tea", 100)),
        ("sales", "morioka", 11, sale("rice", 200)),
        ("payments", "a", 10, json!(5)),
        ("payments", "b", 10, json!(2)),
        ("orders", "d", 10, json!("d")),
        ("scans", "second", 2, json!({"id": "overtaken"})),
        ("scans", "second", 10, json!({"id": "passed"})),
        ("scans", "second", 10, json!({"id": "held"})),
        ("scans", "second", 10, json!({"id": "new"})),
    ];
    commit(node, &records);
    pipeline(node, "resume", "shop");
    pipeline(node, "flush", "shop");

    let minutes = [
        r#"kyoto 1699999440000 1 7 1 "salt" "salt" 1"#,
        r#"kyoto 1700000040000 3 112.5 2 "rice" "tea" 2"#,
        r#"morioka 1700000040000 3 225 2 "tea" "rice" 2"#,
    ];
    expect(node, "minutes", &["start", "n", "sum", "kinds", "first", "top/0/value", "top/0/count"], &minutes);
    let sessions = ["kyoto 1699999440000 1", "kyoto 1700000041000 3", "morioka 1700000042000 3"];
    expect(node, "sessions", &["start", "n"], &sessions);
    expect(node, "items", &["n", "sum"], &["rice 3 207.5", "salt 1 7", "tea 3 130"]);
    let paid = [r#"a "a" 1"#, r#"a "a" 5"#, r#"b "b" 2"#, r#"c "c" null"#, r#"d "d" 4"#];
    expect(node, "paid", &["order", "payment"], &paid);
    let unique = [r#"first "held""#, r#"first "passed""#, r#"second "new""#, r#"second "overtaken""#];
    expect(node, "unique", &["id"], &unique);
}

/// Checks the values and headers that a source has sent after its first `known` records. Its topic has its name.
#[track_caller]
fn expect_sent(node: &Node, source: &str, state: &str, known: usize, expected: &[&str]) {
    let sent = || consume(node, source, "%s|%h\\n");
    let progress = || (sent().len(), stage_of(&status(node), source)["state"] == state);
    let is_complete =
        until_observed(progress, |(count, has_state)| *count >= known + expected.len() && *has_state);
    assert!(is_complete, "{source}: {:?}\n{:#}\n{}", sent().get(known..), status(node), node.stderr());
    assert_eq!(&sent()[known..], expected, "{source}\n{}", node.stderr());
}

/// Extends and rotates files, resumes the sources, and checks that they send only the new lines.
fn sources_continue(node: &Node, files: &TempDir) {
    for (name, line) in [("app.log", "app 500\n"), ("inbox/rotated.log", "rotated 500\n")] {
        append(files, name, line);
        let path = files.path().join(name);
        fs::rename(&path, path.with_extension("log.1")).expect("the directory is writable");
        append(files, name, "fresh 0\n");
    }
    append(files, "inbox/growing.log", "growing 500\n");
    append(files, "inbox/unended.txt", "\nunended 1\n");
    append(files, "table.csv", "3,salt\n");
    pipeline(node, "resume", "feeds");

    let inbox = [
        "growing 500|line=500,file=growing.log",
        "rotated 500|line=500,file=rotated.log.1",
        "fresh 0|line=0,file=rotated.log",
        "unended 1|line=1,file=unended.txt",
    ];
    expect_sent(node, "inbox", "finished", 2005, &inbox);
    expect_sent(node, "log", "running", 500, &["app 500|line=500", "fresh 0|line=0"]);
    expect_sent(node, "table", "finished", 2, &["3,salt|line=4,columns=amount,item"]);
    // Release 0.3 has sent the lines of this array, so its elements are not sent.
    expect_sent(node, "array", "finished", 4, &[]);
    expect_sent(node, "numbers", "finished", 0, &["1|", "2|"]);
}

#[test]
fn stored_plugins_continue_with_their_state_and_positions() {
    let (node, files) = start();
    stages_continue(&node);
    sources_continue(&node, &files);
    assert!(node.stop().status.success());
}

#[test]
fn the_plugins_of_this_release_continue_with_the_stored_state_and_positions() {
    let (node, files) = start();
    pipeline(&node, "pause", "shop");
    succeed(&apply(&node, &fixture("shop.yaml")));
    succeed(&apply(&node, &fixture("feeds.yaml")));
    stages_continue(&node);
    sources_continue(&node, &files);

    // The positions have got checksums, even for files without new lines. The stored plugins would miss these changes.
    pipeline(&node, "pause", "feeds");
    let stock = |number| if number == 250 { "empty 250".to_owned() } else { format!("stock {number}") };
    let list: String = (0..500).map(|number| stock(number) + "\n").collect();
    fs::write(files.path().join("inbox/stock.txt"), list).unwrap();
    fs::write(files.path().join("inbox/array.json"), "[\n{\"id\": 1},\n{\"id\": 3}\n]\n").unwrap();
    pipeline(&node, "resume", "feeds");
    let rows: Vec<_> =
        (0..500).map(|number| format!("{}|line={number},file=stock.txt", stock(number))).collect();
    let mut inbox = vec![r#"{"id":1}|line=0,file=array.json"#, r#"{"id":3}|line=1,file=array.json"#];
    inbox.extend(rows.iter().map(String::as_str));
    expect_sent(&node, "inbox", "finished", 2009, &inbox);
    expect_sent(&node, "array", "finished", 4, &[r#"{"id":1}|line=0"#, r#"{"id":3}|line=1"#]);
    assert!(node.stop().status.success());
}

#[test]
fn schemas_keep_their_ids_and_their_compatibility() {
    let (node, _files) = start();
    let registry = RegistryClient::at(node.admin());
    assert!(until(|| registry.call("GET /subjects").is_ok()), "{}", node.stderr());
    assert_eq!(registry.call("GET /subjects"), Ok(json!(["events-value", "parcels-value"])));
    assert_eq!(registry.call("GET /config/events-value"), Ok(json!({"compatibilityLevel": "FULL"})));
    assert_eq!(consume(&node, "parcels", "%s\\n"), [r#"{"id":1,"city":"Kyoto"}"#]);
    assert_eq!(consume(&node, "events", "%s\\n"), [r#"{"tags":{"a":1},"paid":{"n":2}}"#]);

    let register = |subject: &str, body: Value| {
        registry.send(&format!("POST /subjects/{subject}/versions"), &body).map(|answer| answer["id"].clone())
    };
    let event = "syntax = \"proto3\"; \
        message Event { map<string, int32> tags = 1; message Paid { int32 n = 1; } Paid paid = 2; }";
    assert_eq!(register("events-value", json!({"schemaType": "PROTOBUF", "schema": event})), Ok(json!(2)));
    let register_parcel = |field: Value| {
        let schema =
            json!({"type": "record", "name": "Parcel", "fields": [{"name": "id", "type": "long"}, field]});
        register("parcels-value", json!({"schema": schema.to_string()}))
    };
    assert_eq!(register_parcel(json!({"name": "city", "type": "string"})), Ok(json!(1)));
    assert_eq!(register_parcel(json!({"name": "grams", "type": "int"})), Err(409));
    assert_eq!(register_parcel(json!({"name": "grams", "type": "int", "default": 0})), Ok(json!(3)));
    assert_eq!(registry.call("GET /subjects/parcels-value/versions"), Ok(json!([1, 2])));
}

#[test]
fn a_group_of_the_consumer_protocol_keeps_its_members_and_offsets() {
    let (node, _files) = start();
    let mut client = WireClient::new(node.connect());
    let describe = ConsumerGroupDescribeRequest { group_ids: vec!["billing".into()], ..Default::default() };
    assert!(until(|| !client.call(&describe, 1).groups[0].error_code.is_retriable()));
    let group = client.call(&describe, 1).groups.remove(0);
    assert_eq!((group.group_epoch, &*group.assignor_name, group.members.len()), (2, "range", 2));

    // The member that was connected continues in its epoch.
    let present = group.members.iter().find(|member| &*member.client_id == "present").unwrap();
    let heartbeat = |member_epoch| ConsumerGroupHeartbeatRequest {
        group_id: "billing".into(),
        member_id: present.member_id.clone(),
        member_epoch,
        ..Default::default()
    };
    assert_eq!(client.call(&heartbeat(2), 1).member_epoch, 2);

    // The static member gets its partition back without a rebalance, and skips the record that it has committed.
    let away: BaseConsumer = consumer_settings(&node)
        .set("group.id", "billing")
        .set("group.protocol", "consumer")
        .set("group.remote.assignor", "range")
        .set("group.instance.id", "away")
        .set("auto.offset.reset", "error")
        .create()
        .unwrap();
    away.subscribe(&["sales"]).unwrap();
    let next = || polling::next(&away).map(|record| (record.partition(), record.offset())).unwrap();
    assert_eq!(next(), (0, 2));
    assert_eq!(away.assignment().unwrap().count(), 1);
    assert_eq!(client.call(&describe, 1).groups[0].group_epoch, 2);

    // The other member leaves.
    assert_eq!(client.call(&heartbeat(-1), 1).member_epoch, -1);
    assert_eq!([next(), next()], [(1, 2), (1, 3)]);
}

#[test]
fn a_worker_continues_with_the_topics_of_an_older_worker() {
    let (node, files) = start();
    append(&files, "visits.jsonl", &format!("{}\n", json!({"page": "home", "at": START_MS + 1000})));
    fs::copy(fixture("visits.yaml"), files.path().join("p.yaml")).unwrap();
    let worker = Worker::spawn_in(files, &node.bootstrap(), &[]);
    // Version 1 is that of the older worker. This worker is ready before it has applied its file.
    let versions = || succeed(&worker.admin(&["plugin", "versions", "visits/lines"]));
    assert!(until(|| versions()["active"] == 2), "{}", versions());
    worker.await_stage("lines", |source| source["state"] == "finished");
    succeed(&worker.admin(&["pipeline", "flush", "visits"]));
    expect(&node, "visits.pages", &["start", "n"], &["cart 1700000040000 1", "home 1700000040000 3"]);
}
