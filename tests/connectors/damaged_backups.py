"""Backups with damaged or archived objects, and in stores that redirect, or send errors with status 200."""

import json
import re
from collections.abc import Callable

from backups import check_restore, expect_failure, job, listed
from brokers import RECORDS_PER_MIB, TIERED, Brokers, Topic, assert_same, metric
from buckets import Bucket, busy, log_in, unusual
from checks import equal, eventually, not_in_gate, run_tests, until_equal
from joins import builtin
from node import Node
from object_store import Answer, Fault, Store


def failing_reads(name: str, answer: Answer) -> Fault:
    def fault(method: str, path: str, ask: Callable[[], Answer]) -> Answer:
        return answer if method == "GET" and path.endswith(name) else ask()

    return fault


def archived(name: str) -> Fault:
    return failing_reads(name, (403, [], b"<Error><Code>InvalidObjectState</Code></Error>"))


def test_an_archived_manifest_costs_only_its_backup(store: Store, count: int = 1) -> None:
    bucket = Bucket(store)
    with Brokers(count, bucket.backups) as old:
        topic = Topic(old, "orders", partitions=count)
        topic.write(1)
        first = job(old.node, "create")["id"]
        Topic(old, "more").write(1)
        second = job(old.node, "create")["id"]
        needed = bucket.objects("backup-data")
        with bucket.failing(archived(f"{second}.manifest")):
            equal(([first], [second]), (listed(old.node), listed(old.node, state="unreadable")))
            expect_failure(old.node, "verify", second, naming="InvalidObjectState")
            check_restore(bucket, topic, first)
            third = job(old.nodes[-1], "create")["id"]
            assert len(bucket.objects("backup-data")) > len(needed)
            job(old.node, "delete", first)
            job(old.node, "verify", third)
            job(old.node, "delete", third, "--offline", "--from", bucket.url)
            equal(needed, bucket.objects("backup-data"))
        job(old.node, "verify", second)
        with bucket.failing(archived(f"{second}.manifest")):
            job(old.node, "delete", second)
        bucket.wait_until_empty()


@not_in_gate
def test_an_archived_manifest_costs_only_its_backup_on_three_brokers(store: Store) -> None:
    test_an_archived_manifest_costs_only_its_backup(store, 3)


@not_in_gate
def test_an_archived_backup_in_the_form_of_0_4_keeps_its_objects(store: Store) -> None:
    bucket = Bucket(store)
    with Node(bucket.backups | {"cluster.level.max": "4"}) as node:
        node.run("topic", "create", "orders")
        node.run("produce", "-t", "orders", stdin="1\n")
        old = job(node, "create")["id"]
        needed = bucket.objects("backup-data")
        equal({"0" * 16}, {key.split("-")[-2] for key in needed})
        node.stop()
        del node.settings["cluster.level.max"]
        node.start()
        with bucket.failing(archived(f"{old}.manifest")):
            job(node, "delete", job(node, "create")["id"])
        equal(needed, bucket.objects("backup-data"))
        job(node, "verify", old)


@not_in_gate
def test_the_deletion_of_an_archived_copy_leaves_the_pin_of_its_original(store: Store) -> None:
    bucket, copy, tier = (Bucket(store) for _ in range(3))
    with Brokers(1, bucket.backups | tier.tiering) as old:
        topic = Topic(old, "cold", TIERED)
        topic.write(4)
        topic.wait_until_tiered()
        backup = job(old.node, "create")["id"]
        (pin,) = tier.objects("pins")
        for key in bucket.objects():
            copied = key.replace(bucket.prefix, copy.prefix, 1)
            store.client.copy_object(Bucket="lake", Key=copied, CopySource=f"lake/{key}")
        with bucket.failing(archived(f"{backup}.manifest")):
            output = old.node.run("backup", "delete", backup, "--from", copy.url)
            equal([pin], list(tier.objects("pins")))
            assert pin in output, output
            job(old.node, "delete", backup)
        equal({}, tier.objects("pins"))


@not_in_gate
def test_an_outage_while_a_header_is_read_marks_no_damage(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups) as old:
        Topic(old, "orders").write(1)
        first, second = (job(old.node, "create")["id"] for _ in range(2))
        with bucket.failing(failing_reads(f"{second}.manifest", busy())):
            # At its end, the job reads the headers of all backups.
            job(old.node, "verify", first)
            assert "can't read the header of a backup" in old.node.log()
            equal([], json.loads(old.node.run("backup", "status", "--json"))["damaged"])
            expect_failure(old.node, "delete", second, naming="try again")
        equal([first, second], listed(old.node))
        equal(0, job(old.node, "create")["new_bytes"])


@not_in_gate
def test_jobs_outlast_redirects_and_errors_with_status_200(store: Store, count: int = 1) -> None:
    bucket = Bucket(store)
    with Brokers(count, bucket.backups) as old, bucket.failing(unusual(store)):
        topic = Topic(old, "orders", partitions=count)
        topic.write(1)
        backup = job(old.node, "create")["id"]
        check_restore(bucket, topic)
        job(old.node, "delete", backup)
        bucket.wait_until_empty()


@not_in_gate
def test_jobs_outlast_redirects_on_three_brokers(store: Store) -> None:
    test_jobs_outlast_redirects_and_errors_with_status_200(store, 3)


@not_in_gate
def test_three_brokers_report_damage_restore_the_rest_and_copy_it_again(store: Store) -> None:
    bucket = Bucket(store)
    settings = bucket.backups | bucket.tiering
    with Brokers(3, settings) as old, Brokers(3, settings) as new:
        topics = [Topic(old, "orders"), Topic(old, "cold", TIERED)]
        for topic in topics:
            topic.write(7)
        topics[1].wait_until_tiered()
        job(old.node, "create")
        with bucket.damaged(bucket.largest("backup-data"), "flipped"):
            with bucket.damaged(bucket.largest("tiered"), "flipped"):
                expect_failure(old.nodes[1], "verify", naming="of orders-0")
                eventually(lambda: old.has_problem("newest backup"), "the status has the damage")
                eventually(lambda: all(metric(node, "backup_damaged") for node in old.nodes), "the metrics have it")
                assert "is damaged: `millstream backup verify" in old.node.attempt("backup", "list").stderr
                expect_failure(new.node, "restore", naming="--partial")
                output = new.node.run("backup", "restore", "--partial")
            new.wait_until_in_sync()
            for topic in topics:
                ((first, last),) = re.findall(rf"not restored: offsets (\d+) to (\d+) of {topic.name}-0", output)
                assert int(last) - int(first) < 2 * RECORDS_PER_MIB, output
                rest = [topic.logs[0][: int(first)] + topic.logs[0][int(last) + 1 :]]
                assert_same(rest, new.read(topic.name, 1))
                topic.brokers = new
                with new.killed(topic.leader()):
                    assert_same(rest, new.read(topic.name, 1))
            check_restore(bucket, topics[0], job(old.node, "create")["id"])
            eventually(lambda: not old.has_problem("damage"), "the problems are gone")


@not_in_gate
def test_a_partial_restore_pauses_a_pipeline_and_names_its_lost_plugin(store: Store) -> None:
    bucket = Bucket(store)
    stage = builtin("filter", field="n", gt=-1) | {"from": "orders", "to": "out"}
    pipeline = {"pipeline": "shop", "topics": {"out": {"partitions": 1}}, "stages": {"keep": stage}}
    with Brokers(1, bucket.backups) as old:
        Topic(old, "orders").write(1)
        old.node.apply(pipeline)
        until_equal(lambda: len(old.read("out", 1)[0]), RECORDS_PER_MIB, "the stage has read all")
        job(old.node, "create")
    for key in bucket.objects("backup-data"):
        store.client.delete_object(Bucket="lake", Key=key)
    with Brokers(1, bucket.backups) as new:
        output = new.node.run("backup", "restore", "--partial")
        assert "not restored: the plugin" in output and "shop/keep is paused" in output, output
        new.node.apply(pipeline)
        eventually(lambda: "lacks records" in json.dumps(new.node.status()), "the status has the reason")
        new.node.run("pipeline", "resume", "shop")
        new.node.run("produce", "-t", "orders", stdin='{"n": 1}\n')
        equal([b'{"n": 1}'], [it.value for it in eventually(lambda: new.read("out", 1)[0], "the stage runs")])
        job(new.node, "create")


if __name__ == "__main__":
    with Store() as the_store:
        log_in(the_store)
        run_tests([test for name, test in globals().items() if name.startswith("test_")], the_store)
