"""`millstream sql` and its route, over topics and files. Plain Python computes the right results."""

import csv
import io
import json
import os
import random
import signal
import subprocess
from collections import Counter
from decimal import Decimal
from typing import Any

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from checks import IS_GATE, PATIENCE, equal, run_tests, until_equal
from node import Node, RequestError


def rows(node: Node, query: str, *options: str, stdin: str = "") -> list[list[Any]]:
    lines = node.run("sql", "--json", query, *options, stdin=stdin).splitlines()
    return [list(json.loads(line).values()) for line in lines]


def refusal(node: Node, *arguments: str) -> str:
    done = node.attempt("sql", *arguments)
    assert done.returncode in (1, 2) and not done.stdout, done
    return done.stderr


def ask(node: Node, query: str, **options: object) -> dict[str, Any]:
    """Returns the route's answer, or its error."""
    try:
        return dict(json.loads(node.request("POST", "sql", {"sql": query} | options)))
    except RequestError as error:
        return dict(json.loads(error.body))


def file(node: Node, name: str, text: str, encoding: str = "utf-8") -> str:
    (node.directory / name).write_bytes(text.encode(encoding))
    return str(node.directory / name)


def topic(node: Node, name: str, values: list[Any]) -> None:
    node.run("topic", "create", name, "--partitions", "1")
    node.run("produce", "-t", name, stdin="".join(json.dumps(value) + "\n" for value in values))


def test_a_join_reads_committed_records_and_leaves_nothing(node: Node) -> None:
    node.run("topic", "create", "shop.orders", "--partitions", "3")
    node.run("topic", "create", "customers", "--partitions", "2", "--config", "cleanup.policy=compact")
    chance = random.Random(1)
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "shop"})
    producer.init_transactions()
    lands: dict[int, str] = {}
    orders = []
    for ending in ["commit", "abort", "commit", "none"]:
        producer.begin_transaction()
        for _ in range(200):
            customer = chance.randrange(40)
            land = chance.choice(["DE", "FR", "US", ""])
            total = Decimal(chance.randrange(10**20)).scaleb(-2)
            producer.produce("customers", json.dumps({"id": customer, "land": land}) if land else None, str(customer))
            producer.produce("shop.orders", f'{{"customer":{customer},"total":{total}}}', str(total))
            if ending == "commit":
                lands[customer] = land
                orders.append((customer, total))
        producer.flush()
        if ending != "none":
            getattr(producer, f"{ending}_transaction")()
    before = node.run("topic", "list"), node.run("group", "list")
    query = "SELECT land, sum(total) FROM shop.orders JOIN customers ON id = customer GROUP BY 1 ORDER BY 1 DESC"
    expected = [[land, str(sum(total for of, total in orders if lands[of] == land))] for land in ["US", "FR", "DE"]]
    equal(expected, list(csv.reader(io.StringIO(node.run("sql", "--format", "csv", stdin=query))))[1:])
    equal(expected, ask(node, query)["rows"])
    equal(before, (node.run("topic", "list"), node.run("group", "list")))
    equal([], os.listdir(node.variables["TMPDIR"]))
    producer.abort_transaction()
    places = node.run("consume", "-t", "shop.orders", "--from", "beginning", "--until-end", "-f", r"%p %o\n")
    found = ask(node, "SELECT _partition, _offset FROM shop.orders")["rows"]
    equal(sorted(places.splitlines()), sorted(" ".join(row) for row in found))
    declared = "topics:\n  customers:\n    kind: table\n    columns: id bigint, land text\n"
    equal(declared, node.run("sql", "--describe", "customers"))


def test_files_are_read_as_people_save_them(node: Node) -> None:
    query = "SELECT name, zip, price * 2 FROM t ORDER BY price DESC"
    german = "Report\r\n\r\nName;Zip;Price\r\nBo;99;9,25\r\n;;\r\nZoë;007;1.234,50\r\n"
    bare = ["--header=0", "--encoding=cp1252", "--columns", "name text, zip text, price numeric"]
    for path, *options in [
        [file(node, "joined.csv", "\ufeffname,zip,price\nBo,99,9.25\nprice,name,zip\n1234.50,Zoë,007")],
        [file(node, "german.txt", german, "utf-16")],
        [file(node, "bare.tsv", "Bo\t99\t9.25\nZoë\t007\t1234.50\n", "cp1252"), *bare],
        ["-"],
    ]:
        piped = '[{"name": "Bo", "zip": "99", "price": 9.25}, {"name": "Zoë", "zip": "007", "price": 1234.50}]'
        printed = node.run("sql", query, "--format=csv", "-i", f"t={path}", *options, stdin=piped)
        equal(["Zoë,007,2469.00", "Bo,99,18.50"], printed.splitlines()[1:])
    lists = file(node, "lists.csv", "item|sizes|kg\na|38,40|1.250\nb|S,M|2.500\n")
    equal([[3.75]], rows(node, f"SELECT sum(kg) FROM '{lists}'"))
    guessed = file(node, "guessed.csv", "item|size|kg\na|38,40|1.250\n")
    assert "1.250 is read as 1250" in node.attempt("sql", f"SELECT sum(kg) FROM '{guessed}'").stderr
    unclear = file(node, "unclear.csv", "name;price\nBo;1.234\n")
    assert "--decimal" in refusal(node, f"SELECT sum(price) FROM '{unclear}'")
    assert "rows" not in ask(node, f"SELECT * FROM '{unclear}'"), "a node reads no files"


def test_dates_and_numbers_sort_as_such_or_get_a_note(node: Node) -> None:
    days = file(
        node, "days.csv", "day,slashed,unclear\n9 Jan 2016,2016/9/1,9/1/2016\n10 Jan 2016,2016/10/01,1/2/2017\n"
    )
    equal([["2016-01-10", "2016-10-01"]], rows(node, f"SELECT max(day), max(slashed) FROM '{days}'"))
    converted = f"SELECT max(to_date(day, 'DD Mon YYYY')), max(slashed) FROM '{days}'"
    equal([["2016-01-10", "2016-10-01"]], rows(node, converted))
    for text in ["day || ''", "'' || d.day", "concat('', day)", "day::text", "CAST(day AS varchar)"]:
        equal([["9 Jan 2016", "2016-09-01"]], rows(node, f"SELECT {text} AS a, slashed FROM '{days}' d LIMIT 1"))
    equal([["2016-01-10!"]], rows(node, f"SELECT concat(max(day), '!') FROM '{days}'"))
    equal([["2016-01-10!"]], rows(node, f"SELECT day || '!' FROM '{days}' WHERE extract(day FROM day) = 10"))
    assert "column unclear is text, because line 2" in node.attempt("sql", "--describe", days).stderr
    values = [{"n": n, "m": m, "code": "7"} for n, m in [(9, 9), (100, 100), ("20", "n/a")]]
    done = node.attempt("sql", "--describe", file(node, "mixed.jsonl", "\n".join(map(json.dumps, values))))
    assert "n bigint, m text, code text" in done.stdout and "column m is text, because line 3" in done.stderr, done
    topic(node, "mixed", values)
    answer = ask(node, "SELECT max(n) FROM mixed")
    equal([["100"]], answer["rows"])
    assert "column m is text" in str(answer["warnings"]), answer


def test_text_stays_text(node: Node) -> None:
    query = "SELECT '=1+1' AS a, -1.50 AS b, '' AS c, NULL::text AS d, 'x,' || chr(27) AS e"
    equal('a,b,c,d,e\n\'=1+1,-1.50,"",,"x,\x1b"\n', node.run("sql", query, "--format=csv"))
    equal("=1+1  -1.50     NULL  x,\\u001b", node.run("sql", query).splitlines()[2])


def test_errors_name_their_place(node: Node) -> None:
    topic(node, "parts", [{"n": 2}, {"n": 0}, {"n": 5}])
    assert "q.sql:2:3: " in refusal(node, "-f", file(node, "q.sql", "SELECT n,\r\n  m FROM parts"))
    assert "parts, partition 0, offset 1: " in refusal(node, "SELECT sum(10 / n) FROM parts")
    assert "division by zero" in ask(node, "SELECT n, 10 / sum(n) FROM parts GROUP BY n")["error"]
    path = file(node, "torn.csv", 'note,n\n"a\nb",2\nc\nd,0\ne,5\n')
    done = node.attempt("sql", "--json", "--skip-errors", f"SELECT sum(10 / n)::int AS s FROM '{path}'")
    equal({"s": 7}, json.loads(done.stdout))
    assert "skipped 2 " in done.stderr and "torn.csv, line 4: " in done.stderr, done.stderr


def test_only_the_last_version_of_a_row_counts(node: Node) -> None:
    node.run("topic", "create", "stock", "--partitions", "6", "--config", "cleanup.policy=compact")
    producer = Producer({"bootstrap.servers": node.bootstrap})

    def total_after(key: str, n: int, **place: int) -> dict[str, Any]:
        producer.produce("stock", json.dumps({"n": n}), key, **place)
        producer.flush()
        return ask(node, "SELECT sum(10 / n) FROM stock")

    for key in "123456":
        producer.produce("stock", '{"n": 10}', key)
    assert "stock, partition 0, offset " in total_after("a", 0, partition=0)["error"]
    equal([["8"]], total_after("a", 5, partition=0)["rows"])
    assert "a later record in partition 0" in total_after("a", 1, partition=5, timestamp=1)["error"]


def test_windows_close_and_empty_topics_count(node: Node) -> None:
    topic(node, "clicks", [{"at": f"2020-01-01T00:0{minute}:30Z"} for minute in [9, 0, 9, 1, 0, 9]])
    query = "SELECT count(*) FROM tumble(clicks, at, interval '1 minute') GROUP BY window_start ORDER BY window_start"
    equal([["2"], ["1"], ["3"]], ask(node, query)["rows"])
    equal([["1"]], ask(node, query + " LIMIT 1 OFFSET 1")["rows"])
    answer = ask(node, query, limit=2)
    equal(([["2"], ["1"]], True), (answer["rows"], answer["is_cut"]))
    topic(node, "nothing", [])
    equal([["0"]], ask(node, "SELECT count(*) FROM nothing")["rows"])


def test_a_schema_gives_the_columns(node: Node) -> None:
    schema = {"type": "record", "name": "R", "fields": [{"name": "n", "type": "int"}]}
    node.run("schema", "register", "typed-value", file(node, "r.avsc", json.dumps(schema)))
    topic(node, "typed", [{"n": 3}, {"n": 4}])
    equal([[7]], rows(node, "SELECT sum(n) FROM typed"))
    equal("n integer", json.loads(node.request("GET", "topics/typed/columns"))["declaration"])


def test_older_records_have_the_defaults_and_names_of_the_latest_schema(node: Node) -> None:
    def register(*fields: dict[str, Any]) -> None:
        schema = {"type": "record", "name": "R", "fields": fields}
        node.run("schema", "register", "evolved-value", file(node, "r.avsc", json.dumps(schema)))

    register({"name": "n", "type": "int"})
    topic(node, "evolved", [{"n": 3}])
    register({"name": "total", "type": "int", "aliases": ["n"]}, {"name": "unit", "type": "string", "default": "EUR"})
    node.run("produce", "-t", "evolved", stdin='{"total": 4, "unit": "EUR"}\n{"total": 5, "unit": "USD"}\n')
    query = "SELECT sum(total) FROM evolved WHERE unit = 'EUR'"
    equal([[7]], rows(node, query))
    equal([["7"]], ask(node, query)["rows"])


def test_a_query_has_the_types_of_the_pipelines_that_read_its_topic(node: Node) -> None:
    def reader(name: str, columns: str) -> None:
        stage = {"sql": "SELECT amount FROM paid", "to": name}
        node.apply({"pipeline": name, "topics": {"paid": {"columns": columns}, name: {}}, "stages": {"s": stage}})

    topic(node, "paid", [{"note": "a", "amount": 7}])
    query = "SELECT (amount / 2)::float8, note FROM paid"
    equal([[3, "a"]], rows(node, query))
    reader("exact", "amount numeric")
    equal([[3.5, "a"]], rows(node, query))
    assert "columns: amount numeric, note text" in node.run("sql", "--describe", "paid")
    reader("whole", "amount int, note text not null")
    assert "but pipeline whole reads it as integer" in str(ask(node, query)["warnings"])
    node.run("produce", "-t", "paid", stdin='{"amount": 1}')
    assert "not null" in refusal(node, "SELECT count(note) FROM paid")
    for name in ["exact", "whole"]:
        node.request("DELETE", f"pipelines/{name}")


def test_a_query_has_the_rights_of_its_user(node: Node) -> None:
    topic(node, "salaries", [{"bonus": 1}])
    node.run("acl", "add", "--allow-principal", "User:ANONYMOUS", "--operation", "Describe", "--topic", "salaries")
    for arguments in [["SELECT * FROM salaries"], ["--describe", "salaries"]]:
        assert "needs READ on topic salaries" in refusal(node, *arguments)


def test_follow_prints_changes_until_it_is_interrupted(node: Node) -> None:
    topic(node, "votes", [{"name": name} for name in "aab"])
    query = "SELECT name, count(*) AS n FROM votes GROUP BY name ORDER BY n DESC LIMIT 1"
    printed = node.directory / "followed"

    def present() -> list[tuple[str, int]]:
        found: Counter[tuple[str, int]] = Counter()
        for row in map(json.loads, printed.read_text().split("\n")[:-1]):
            found[row["name"], row["n"]] += 1 if row["_change"] == "insert" else -1
        return list(found.elements())

    command = [node.program, "sql", "--json", "--follow", "-b", node.bootstrap, query]
    with printed.open("w") as out, subprocess.Popen(command, stdout=out, env=os.environ | node.variables) as process:
        try:
            until_equal(present, [("a", 2)], "the first result")
            node.run("produce", "-t", "votes", stdin='{"name":"b"}\n' * 2)
            until_equal(present, [("b", 3)], "the changed result")
        finally:
            process.send_signal(signal.SIGINT)
    equal((0, []), (process.returncode, os.listdir(node.variables["TMPDIR"])))


def test_a_query_stops_at_records_that_were_deleted_before_it_read_them(node: Node) -> None:
    topic(node, "brief", [{"n": 1}])
    command = [node.program, "sql", "--json", "--follow", "-b", node.bootstrap, "SELECT n FROM brief"]
    environment = os.environ | node.variables
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment) as process:
        try:
            assert process.stdout
            equal(1, json.loads(process.stdout.readline())["n"])
            process.send_signal(signal.SIGSTOP)
            node.run("produce", "-t", "brief", stdin='{"n":2}\n')
            for deleted in admin.delete_records([TopicPartition("brief", 0, 2)]).values():
                deleted.result()
            process.send_signal(signal.SIGCONT)
            _, errors = process.communicate(timeout=PATIENCE)
        finally:
            process.kill()
    equal(1, process.returncode)
    assert b"offset 1 was deleted during the query" in errors, errors


def test_a_limit_ends_early_and_a_long_join_ends(node: Node) -> None:
    count = 3000 if IS_GATE else 100_000
    topic(node, "many", [{"k": 1, "n": n, "pad": "x" * 900} for n in range(count)])
    answer = ask(node, "SELECT n FROM many LIMIT 2 OFFSET 1", inputs={"many": {"columns": "n int"}})
    equal(([["1"], ["2"]], True), (answer["rows"], answer["records_read"] < count))
    query = "SELECT count(*), max(a.n + b.n) FROM many a JOIN many b ON a.k = b.k WHERE b.n >= "
    equal([[3 * count, 2 * count - 2]], rows(node, query + str(count - 3)))
    if not IS_GATE:
        assert "too large for a node" in ask(node, "SELECT DISTINCT n, pad FROM many")["error"]


def main() -> None:
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    with Node({"authorizer.class.name": authorizer, "allow.everyone.if.no.acl.found": "true"}) as node:
        (node.directory / "tmp").mkdir()
        node.variables["TMPDIR"] = str(node.directory / "tmp")
        run_tests(tests, node)


if __name__ == "__main__":
    main()
