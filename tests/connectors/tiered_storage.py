"""Topics that are longer than their local limit. $SEED changes the records and the kills."""

import json
import random
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from brokers import (
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST_TIERED,
    MIB,
    RECORDS_PER_MIB,
    SEED,
    TIERED,
    Brokers,
    Reader,
    Topic,
    assert_prefix,
    assert_same,
    list_offset,
    metric,
)
from buckets import Bucket, Hold, busy, down, flaky, log_in, slow
from changing_rows import builtin
from checks import PATIENCE, WAIT_MAX, equal, eventually, not_in_gate, run_tests, until_equal, until_observed
from object_store import Store


def cold_topic(brokers: Brokers, mebibytes: int, partitions: int = 1, replicas: int = 0) -> Topic:
    topic = Topic(brokers, "events", TIERED, partitions, replicas)
    topic.write(mebibytes)
    topic.wait_until_tiered()
    return topic


def move(topic: Topic, partition: int, *replicas: int) -> None:
    """The first of the replicas becomes the leader."""
    brokers = topic.brokers
    brokers.node.run("cluster", "move", f"{topic.name}:{partition}", "--to", ",".join(map(str, replicas)))

    def leads() -> bool:
        brokers.node.attempt("cluster", "elect")
        return topic.leader(partition) is brokers.nodes[replicas[0] - 1]

    eventually(leads, f"broker {replicas[0]} leads")


def test_cold_records_are_read_by_offset_and_by_time(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.tiering) as brokers:
        topic = cold_topic(brokers, 5)
        brokers.restart(brokers.node)
        (log,) = topic.logs
        local = topic.offset(EARLIEST_LOCAL)
        equal(0, topic.offset(EARLIEST))
        assert 0 < local <= topic.offset(LATEST_TIERED) + 1
        for record in [log[0], *log[local - 1 : local + 1], log[-1], *topic.chance.sample(log, 5)]:
            equal(record.offset, topic.offset(record.time))
            equal(record.offset, topic.offset(record.time - 9))
        equal(-1, topic.offset(log[-1].time + 1))
        with closing(Reader(brokers, topic.name, [101])) as reader:
            assert_same([log[101:]], reader.finish())
        topic.check()
        assert metric(brokers.node, "tiered_downloaded_bytes_total") >= 3 * MIB
        topic.delete()
        bucket.wait_until_empty()


def test_ten_times_the_local_limit_outlasts_kills_and_a_reassignment(store: Store) -> None:
    bucket = Bucket(store)
    chance = random.Random(SEED)
    with Brokers(3, bucket.tiering) as brokers, ThreadPoolExecutor(1) as pool:
        topic = Topic(brokers, "events", TIERED, partitions=2, replicas=2)
        move(topic, 0, 1, 2)
        move(topic, 1, 2, 3)
        # Slow uploads let the kills meet some of them.
        with bucket.failing(slow):
            for _ in range(5):
                victim = topic.leader(chance.randrange(2))
                writing = pool.submit(topic.write, 2)
                time.sleep(chance.uniform(0, 3))
                with brokers.killed(victim):
                    time.sleep(chance.uniform(0, 2))
                writing.result()
        topic.wait_until_tiered()
        move(topic, 0, 3, 1)
        move(topic, 1, 1, 2)
        topic.check()
        with brokers.killed(topic.leader()):
            topic.write(1)
            topic.wait_until_tiered()
            topic.check()
            topic.delete()
        bucket.wait_until_empty()


@not_in_gate
def test_a_new_replica_copies_only_the_local_part(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(3, bucket.tiering) as brokers:
        topic = cold_topic(brokers, 12, replicas=1)
        leader = topic.leader()
        new = next(node for node in brokers.nodes if node is not leader)
        move(topic, 0, brokers.nodes.index(new) + 1)
        copied = metric(new, "log_commit_bytes_total") + metric(new, "tiered_downloaded_bytes_total")
        assert copied < 3 * MIB, f"the new replica has copied {copied} bytes"
        topic.write(3)
        topic.wait_until_tiered()
        topic.check()
        eventually(lambda: bucket.size() < 16 * MIB, "the bucket has each record once")


@not_in_gate
def test_read_committed_skips_cold_aborted_transactions(store: Store) -> None:
    with Brokers(3, Bucket(store).tiering) as brokers:
        topic = Topic(brokers, "events", TIERED, replicas=1)
        settings = brokers.client() | {"transaction.timeout.ms": 600_000, "batch.size": 65536}
        long, short = (Producer(settings | {"transactional.id": name}) for name in ("long", "short"))
        long.init_transactions(PATIENCE)
        short.init_transactions(PATIENCE)
        sent = []

        def send(producer: Producer, count: int, commits: bool) -> None:
            for _ in range(count):
                sent.append((b"committed" if commits else b"aborted", topic.value(len(sent))))
                producer.produce(topic.name, sent[-1][1], sent[-1][0])
            equal(0, producer.flush(PATIENCE))

        # The last long transaction begins in the bucket, and has its marker on the disk.
        for long_commits in (False, True, False):
            long.begin_transaction()
            for short_commits in topic.chance.sample([True, False] * 3, 6):
                send(long, 10, long_commits)
                short.begin_transaction()
                send(short, 50, short_commits)
                (short.commit_transaction if short_commits else short.abort_transaction)(PATIENCE)
            (long.commit_transaction if long_commits else long.abort_transaction)(PATIENCE)
            topic.wait_until_tiered()
        # The second leader has never had the cold records.
        first = brokers.nodes.index(topic.leader()) + 1
        for leader in (first, first % 3 + 1):
            move(topic, 0, leader)
            (log,) = brokers.read(topic.name, 1, "read_uncommitted")
            assert sent == [(record.key, record.value) for record in log]
            for start in (0, topic.offset(EARLIEST_LOCAL), *topic.chance.sample(range(len(log)), 3)):
                expected = [record for record in log if record.key == b"committed" and record.offset >= start]
                with closing(Reader(brokers, topic.name, [start])) as reader:
                    assert_same([expected], reader.finish())


@not_in_gate
def test_a_view_and_a_stage_read_cold_records_from_a_directory(_store: Store) -> None:
    with tempfile.TemporaryDirectory() as directory, Brokers(1, {"remote.log.storage.url": directory}) as brokers:
        topic = cold_topic(brokers, 4)
        mask = builtin("mask", remove=["pad"]) | {"from": topic.name}
        readers = {"views": {"viewed": mask}, "stages": {"copy": mask | {"to": "copied"}}}
        brokers.node.apply({"pipeline": "cold", "topics": {"copied": {"partitions": 1}}} | readers)
        brokers.node.run("pipeline", "flush", "cold")
        expected = [{"n": record.offset} for record in topic.logs[0]]
        for name in ("viewed", "copied"):
            equal(expected, [json.loads(record.value) for record in brokers.read(name, 1)[0]])


@not_in_gate
def test_delete_records_and_retention_free_the_bucket(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.tiering) as brokers:
        # Only whole objects are deleted, so the topic needs several.
        topic = cold_topic(brokers, 3)
        for _ in range(4):
            topic.write(3)
            topic.wait_until_tiered()
        (log,) = topic.logs
        start = 4 * RECORDS_PER_MIB + 3
        before = set(bucket.objects("tiered"))
        admin = AdminClient(brokers.client())
        (deletion,) = admin.delete_records([TopicPartition(topic.name, 0, start)]).values()
        equal(start, deletion.result().low_watermark)
        brokers.restart(brokers.node)
        equal(start, topic.offset(EARLIEST))
        equal(start, topic.offset(log[0].time))
        eventually(lambda: before - set(bucket.objects("tiered")), "DeleteRecords deletes an object")
        assert_same([log[start:]], brokers.read(topic.name, 1))

        topic.configure("retention.bytes", 4 * MIB)
        eventually(lambda: bucket.size() < 9 * MIB, "retention.bytes deletes objects")
        (rest,) = brokers.read(topic.name, 1)
        assert 3.9 <= len(rest) / RECORDS_PER_MIB <= 9, f"{len(rest)} records are left"
        assert_same([log[-len(rest) :]], [rest])

        topic.configure("retention.ms", 3_600_000)
        bucket.wait_until_empty()
        eventually(lambda: topic.offset(EARLIEST) == len(log), "all records have expired")


@not_in_gate
def test_an_existing_topic_is_tiered_by_age(store: Store) -> None:
    with Brokers(1, Bucket(store).tiering) as brokers:
        topic = Topic(brokers, "events")
        topic.write(4)
        topic.first_time = int(time.time() - 60) * 1000
        topic.write(1)
        topic.configure("remote.storage.enable", "true")
        topic.configure("local.retention.ms", 3_600_000)
        topic.wait_until_tiered()
        topic.check()
        assert topic.offset(EARLIEST_LOCAL) <= 4 * RECORDS_PER_MIB, "new records were deleted from the disk"


@not_in_gate
def test_local_data_stays_while_the_bucket_is_down_or_busy(store: Store) -> None:
    for fault in (down, busy):
        bucket = Bucket(store)
        with Brokers(1, bucket.tiering) as brokers:
            with bucket.failing(fault):
                topic = Topic(brokers, "events", TIERED)
                topic.write(4)
                brokers.restart(brokers.node)
                eventually(lambda: brokers.has_problem("tiered"), "the status has the failure", WAIT_MAX)
                assert metric(brokers.node, "tiered_errors_total") > 0
                assert metric(brokers.node, "tiered_pending_bytes") >= 2 * MIB
                equal(0, topic.offset(EARLIEST_LOCAL))
                topic.check()
            topic.wait_until_tiered()
            eventually(lambda: not brokers.has_problem("tiered"), "the problem is gone")
            topic.check()


@not_in_gate
def test_a_slow_or_flaky_bucket_loses_nothing_and_keeps_no_orphan(store: Store) -> None:
    for fault in (slow, flaky()):
        bucket = Bucket(store)
        with Brokers(1, bucket.tiering) as brokers, bucket.failing(fault):
            topic = cold_topic(brokers, 4)
            topic.check()
            topic.delete()
            bucket.wait_until_empty()


@not_in_gate
def test_no_consumer_skips_an_unreachable_damaged_or_missing_object(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.tiering) as brokers:
        node = brokers.node
        topic = cold_topic(brokers, 6)
        key = bucket.largest("tiered")
        # No part of that object may be on the disk, too.
        topic.write(3)
        topic.wait_until_tiered()
        faults = {kind: bucket.damaged(key, kind) for kind in ("flipped", "truncated", "missing")}
        for kind, fault in (faults | {"down": bucket.failing(down), "busy": bucket.failing(busy)}).items():
            with fault:
                # This empties the caches.
                brokers.restart(node)
                reader = brokers.enter_context(closing(Reader(brokers, topic.name, [0])))
                eventually(lambda: metric(node, "tiered_errors_total"), f"{kind}: the read fails", WAIT_MAX)
                assert not reader.reaches_end(3), f"{kind}: the consumer has reached the end"
                assert_prefix(topic.logs, reader.logs)
                if kind in faults:
                    unread = topic.logs[0][len(reader.logs[0]) + 1]
                    assert list_offset(node, topic.name, 0, unread.time) in (None, unread.offset), kind
            assert_same(topic.logs, reader.finish())
            reader.close()


@not_in_gate
def test_a_stage_that_cannot_read_the_bucket_has_its_lag(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.tiering) as brokers:
        node = brokers.node
        topic = cold_topic(brokers, 6)
        with bucket.failing(down):
            brokers.restart(node)
            stages = {"copy": {"from": topic.name, "to": "copied"}}
            node.apply({"pipeline": "copy", "topics": {"copied": {}}, "stages": stages})
            until_equal(lambda: node.status()["stages"][0]["lag"], len(topic.logs[0]), "the lag has all records")
        until_observed(
            lambda: node.status()["stages"][0]["lag"], lambda lag: lag == 0, "the stage catches up", WAIT_MAX
        )
        equal(len(topic.logs[0]), node.status()["stages"][0]["records_in"])


@not_in_gate
def test_two_clusters_with_one_prefix_keep_their_records(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.tiering) as one, Brokers(1, bucket.tiering) as other:
        deleted = cold_topic(one, 3)
        kept = cold_topic(other, 3, partitions=2)
        deleted.check()
        deleted.delete()
        bucket.wait_until_empty(one.cluster_id())
        other.restart(other.node)
        kept.check()


@not_in_gate
def test_a_leader_that_hangs_in_an_upload_and_wakes_up_harms_nothing(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(3, bucket.tiering) as brokers:
        for name in ("kept", "deleted"):
            hold = Hold("PUT", "tiered")
            with bucket.failing(hold):
                topic = Topic(brokers, name, TIERED)
                move(topic, 0, 1, 2, 3)
                topic.write(3)
                hold.wait()
                equal(0, topic.offset(EARLIEST_LOCAL))
                with brokers.frozen(brokers.nodes[0]):
                    # This waits for the next leader.
                    topic.leader()
                    topic.write(3)
                    topic.wait_until_tiered()
                    if name == "deleted":
                        topic.delete()
                        bucket.wait_until_empty()
                    hold.release()
            if name == "kept":
                move(topic, 0, 1, 2, 3)
                topic.write(3)
                topic.wait_until_tiered()
                topic.check()
                topic.delete()
            bucket.wait_until_empty()


if __name__ == "__main__":
    with Store() as the_store:
        log_in(the_store)
        run_tests([test for name, test in globals().items() if name.startswith("test_")], the_store)
