"""Backups of a running cluster, and their restores. $BACKUPS and $SEED change the test with random kills."""

import json
import os
import random
import subprocess
import tempfile
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

import bank
from brokers import MIB, SEED, TIERED, Brokers, Topic, assert_prefix, assert_same, metric
from buckets import Bucket, Hold, busy, down, flaky, log_in, slow
from checks import PATIENCE, WAIT_MAX, equal, eventually, not_in_gate, run_tests
from node import Node
from object_store import Store

BACKUPS = int(os.environ.get("BACKUPS", "20"))
BACKGROUND = ThreadPoolExecutor()

Backup = dict[str, Any]
Finished = subprocess.CompletedProcess[str]


def start(node: Node, *arguments: str) -> Future[Finished]:
    return BACKGROUND.submit(node.attempt, "backup", *arguments, "--json")


def backup_of(done: Finished) -> Backup:
    assert done.returncode == 0, f"{done.args}:\n{done.stdout}{done.stderr}"
    result = json.loads(done.stdout.splitlines()[-1])
    equal("succeeded", result["state"])
    return dict(result["backup"])


def job(node: Node, *arguments: str) -> Backup:
    return backup_of(start(node, *arguments).result())


def job_after_kill(node: Node, *arguments: str) -> Backup:
    """The cluster refuses new jobs until it notices that the last one has died."""
    deadline = time.monotonic() + 60  # This deadline is the assertion.
    while (done := start(node, *arguments).result()).returncode and time.monotonic() < deadline:
        print(f"  retrying after: {done.stderr.strip()[-200:]}")
        time.sleep(3)
    return backup_of(done)


def expect_failure(node: Node, *arguments: str, naming: str) -> None:
    done = node.attempt("backup", *arguments)
    assert done.returncode == 1 and naming in done.stderr, f"expected an error with {naming!r}, and got {done}"


def listed(node: Node, *flags: str, state: str = "complete") -> list[str]:
    return [each["id"] for each in json.loads(node.run("backup", "list", "--json", *flags)) if each["state"] == state]


def check_restore(bucket: Bucket, topic: Topic, *arguments: str) -> None:
    with Brokers(1, bucket.backups) as new:
        job(new.node, "restore", *arguments)
        topic.check(new)


def test_a_restore_has_records_and_offsets_and_no_open_transaction(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups) as old:
        topic = Topic(old, "orders", partitions=2)
        topic.write(1)
        with closing(Consumer(old.client() | {"group.id": "billing"})) as consumer:
            consumer.commit(offsets=[TopicPartition("orders", 1, 17)], asynchronous=False)
        producer = Producer(old.client() | {"transactional.id": "open"})
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        producer.produce("orders", "committed after the backup", partition=0)
        equal(0, producer.flush(PATIENCE))
        backup = job(old.node, "create")
        producer.commit_transaction(PATIENCE)
        equal([backup["id"]], listed(old.node))
        job(old.node, "verify")
    with Brokers(1, bucket.backups) as new:
        job(new.node, "restore")
        topic.check(new)
        with closing(Consumer(new.client() | {"group.id": "billing"})) as consumer:
            equal(17, consumer.committed([TopicPartition("orders", 1)], PATIENCE)[0].offset)
        # A transaction that is still open would hide this record.
        producer = Producer(new.client())
        producer.produce("orders", "new", partition=0)
        equal(0, producer.flush(PATIENCE))
        equal([b"new"], [record.value for record in new.read("orders", 2)[0][len(topic.logs[0]) :]])


def back_up_with_a_kill(brokers: Brokers, chance: random.Random) -> Backup:
    """Kills a broker before or during the backup. Only the death of the job's own broker may fail it."""
    runner = chance.choice(brokers.nodes)
    victim = chance.choice(brokers.nodes)
    running = None
    if victim is runner or chance.random() < 0.7:
        running = start(runner, "create")
        time.sleep(chance.expovariate(2))
    with brokers.killed(victim):
        running = running or start(runner, "create")
        time.sleep(chance.uniform(0, 2))
    if victim is runner and running.result().returncode:
        return job_after_kill(runner, "create")
    return backup_of(running.result())


def wait_for_a_new_total(brokers: Brokers) -> None:
    before = len(brokers.read("totals", 1)[0])
    eventually(lambda: len(brokers.read("totals", 1)[0]) > before, "the pipeline closes a window", WAIT_MAX)


@not_in_gate
def test_each_backup_under_transfers_compaction_and_kills_is_consistent(store: Store) -> None:
    bucket = Bucket(store)
    chance = random.Random(SEED)
    backups = []
    with Brokers(3, bucket.backups | bank.COMPACTING | {"min.insync.replicas": "2"}) as old:
        old.node.apply(bank.PIPELINE)
        with bank.working_tellers(old) as tellers:
            eventually(lambda: bank.compacted_balances(old) > 10, "the balances are compacted")
            for _ in range(BACKUPS):
                wait_for_a_new_total(old)
                acknowledged = [teller.committed for teller in tellers]
                backups.append((back_up_with_a_kill(old, chance)["id"], acknowledged))
                print(f"  seed {SEED}: made {backups[-1][0]} after {acknowledged} transfers", flush=True)
        old.node.run("pipeline", "flush", "bank")
        history = bank.check_balances(old)
    compacted = []
    for number, (backup, acknowledged) in enumerate(backups):
        # The new cluster does not compact so soon, so the gaps in its logs come from the backup.
        with Brokers(3 if number % 4 == 1 else 1, bucket.backups) as new:
            print(f"  restoring {backup} into a cluster of {new.count}", flush=True)
            job(chance.choice(new.nodes), "restore", backup)
            new.wait_until_in_sync()
            transfers = bank.check_balances(new)
            assert_prefix(history, transfers)
            for log, count in zip(transfers, acknowledged, strict=True):
                assert len(log) >= count, f"the backup has {len(log)} of {count} acknowledged transfers"
            compacted.append(bank.compacted_balances(new))
            bank.continue_and_check_totals(new, transfers)
    assert len(set(compacted) - {0}) > BACKUPS // 4, f"compaction has rarely run between the backups: {compacted}"


@not_in_gate
def test_only_new_data_is_copied_and_from_one_replica(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(3, bucket.backups) as old:

        def create(mebibytes: int, *flags: str) -> str:
            before = bucket.size()
            backup = job(old.node, "create", *flags)
            for added in (bucket.size() - before, backup["new_bytes"]):
                assert abs(added / MIB - mebibytes) < 0.5, f"{added} bytes for {mebibytes} MiB"
            return str(backup["id"])

        topic = Topic(old, "orders", partitions=2)
        topic.write(3)
        first = create(6)
        with old.killed(topic.leader()):
            topic.write(1)
            second = create(2)
        unchanged = create(0)
        for backup in (first, second, create(8, "--full")):
            job(old.node, "delete", backup)
        equal([unchanged], listed(old.node))
        check_restore(bucket, topic)
        job(old.node, "delete", unchanged)
        bucket.wait_until_empty()


@not_in_gate
def test_the_schedule_deletes_only_its_own_old_backups(_store: Store) -> None:
    with tempfile.TemporaryDirectory() as directory, Brokers(1, {"backup.url": directory}) as old:
        topic = Topic(old, "orders")
        topic.write(1)
        equal(0, metric(old.node, "backup_last_success_timestamp_seconds"))
        manual = job(old.node, "create")["id"]
        topic.write(1)
        old.node.settings |= {"backup.interval.ms": "2000", "backup.retention.ms": "5000"}
        old.restart(old.node)
        first = eventually(lambda: listed(old.node)[1:], "the schedule makes a backup")[0]
        eventually(lambda: first not in listed(old.node), "the retention deletes it")
        equal(2, metric(old.node, "backup_interval_seconds"))
        assert abs(time.time() - metric(old.node, "backup_last_success_timestamp_seconds")) < 60
        old.node.stop()
        equal(manual, listed(old.node, "--offline", "--from", directory)[0])
        old.node.run("backup", "verify", manual, "--offline", "--from", directory)
        with Brokers() as new:
            job(new.node, "restore", "--from", directory)
            topic.check(new)


@not_in_gate
def test_a_larger_cluster_gets_schemas_users_acls_and_full_replicas(store: Store) -> None:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    settings = Bucket(store).backups | {"authorizer.class.name": authorizer, "super.users": "User:ANONYMOUS"}
    with Brokers(1, settings) as old:
        topic = Topic(old, "orders")
        topic.write(2)
        old.node.run("schema", "register", "names-value", "-", "--format", "avro", stdin='{"type": "string"}')
        old.node.run("user", "create", "alice", "--password-file", "-", stdin="the password of alice\n")
        old.node.run("acl", "add", "--allow-principal", "User:alice", "--topic", "orders")
        lists = {kind: old.node.run(kind, "list", "--json") for kind in ("schema", "user", "acl")}
        job(old.node, "create")
    with Brokers(3, settings) as new:
        job(new.node, "restore", "--replication-factor", "3")
        new.wait_until_in_sync()
        equal(lists, {kind: new.node.run(kind, "list", "--json") for kind in lists})
        topic.brokers = new
        with new.killed(topic.leader()):
            topic.write(1)
            topic.check()


@not_in_gate
def test_a_cluster_with_data_takes_only_one_topic_under_a_new_name(store: Store) -> None:
    with Brokers(1, Bucket(store).backups) as brokers:
        node = brokers.node
        topic = Topic(brokers, "orders", partitions=2)
        topic.write(1)
        other = Topic(brokers, "other")
        job(node, "create")
        saved = [list(log) for log in topic.logs]
        topic.write(1)
        other.delete()
        expect_failure(node, "restore", naming="topic")
        expect_failure(node, "restore", "--topic", "orders", naming="orders")
        expect_failure(node, "restore", "--topic", "absent", naming="absent")
        expect_failure(node, "verify", "no-such-backup", naming="no-such-backup")
        job(node, "restore", "--topic", "orders", "--as", "earlier")
        brokers.restart(node)
        equal({"orders", "earlier"}, brokers.topics())
        assert_same(saved, brokers.read("earlier", 2))
        topic.check()


@not_in_gate
def test_tiered_data_is_not_copied_and_stays_as_long_as_its_backup(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups | bucket.tiering) as old, Brokers(1, Bucket(store).tiering) as new:
        topic = Topic(old, "orders", TIERED)
        topic.write(10)
        topic.wait_until_tiered()
        backup = job(old.node, "create")
        assert backup["tiered_bytes"] >= 8 * MIB and bucket.size("backup-data") < 3 * MIB, backup
        topic.delete()
        old.restart(old.node)
        # The deletion of a later topic's objects shows that garbage was collected.
        pinned = set(bucket.objects("tiered"))
        later = Topic(old, "later", TIERED)
        later.write(3)
        later.wait_until_tiered()
        later.delete()
        eventually(lambda: set(bucket.objects("tiered")) <= pinned, "objects without a backup are deleted")
        job(old.node, "verify")
        check_restore(bucket, topic)
        job(new.node, "restore", "--from", bucket.url)
        job(old.node, "delete", backup["id"])
        bucket.wait_until_empty()
        new.restart(new.node)
        topic.check(new)


@not_in_gate
def test_a_restore_finds_tiered_data_that_was_moved(_store: Store) -> None:
    with tempfile.TemporaryDirectory() as root:
        backups = {"backup.url": f"{root}/backups"}
        with Brokers(1, backups | {"remote.log.storage.url": f"{root}/tier"}) as old:
            topic = Topic(old, "orders", TIERED)
            topic.write(5)
            topic.wait_until_tiered()
            assert f"a restore also needs {root}/tier/" in old.node.run("backup", "create")
        (cluster,) = os.listdir(f"{root}/tier")
        os.rename(f"{root}/tier", f"{root}/moved")
        with Brokers(1, backups | {"remote.log.storage.url": f"{root}/moved"}) as new:
            job(new.node, "restore")
            topic.check(new)
        os.rename(f"{root}/moved/{cluster}/tiered", f"{root}/backups/{cluster}/tiered")
        with Brokers(1, backups) as new:
            job(new.node, "verify")
            job(new.node, "restore")
            topic.check(new)


@not_in_gate
def test_jobs_outlast_a_slow_or_flaky_bucket(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups) as old:
        topic = Topic(old, "orders")
        for fault in (slow, flaky()):
            topic.write(1)
            with bucket.failing(fault):
                job(old.node, "create")
                check_restore(bucket, topic)


@not_in_gate
def test_a_bucket_that_stays_down_or_busy_fails_the_backup_and_no_producer(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups) as old:
        topic = Topic(old, "orders")
        complete = []
        for fault, word in ((down, bucket.url), (busy, "503")):
            with bucket.failing(fault):
                failure = BACKGROUND.submit(expect_failure, old.node, "create", naming=word)
                topic.write(1)
                failure.result()
                eventually(lambda: old.has_problem("backup"), "the status has the failure")
                equal(1, metric(old.node, "backup_failing"))
            complete.append(job(old.node, "create")["id"])
            eventually(lambda: not old.has_problem("backup"), "the problem is gone")
        equal(complete, listed(old.node))
        check_restore(bucket, topic)


@not_in_gate
def test_a_damaged_or_missing_object_is_named_and_nothing_is_restored(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups) as old, Brokers(1, bucket.backups) as new:
        topic = Topic(old, "orders")
        topic.write(2)
        backup = job(old.node, "create")["id"]
        key = bucket.largest("backup-data")
        for kind in ("flipped", "truncated", "missing"):
            with bucket.damaged(key, kind):
                expect_failure(old.node, "verify", naming=key.rpartition("/")[2])
                expect_failure(new.node, "restore", naming=key.rpartition("/")[2])
                equal(set(), new.topics())
        with bucket.damaged(bucket.largest("backups"), "flipped"):
            expect_failure(old.node, "verify", naming=f"{backup}.manifest")
            expect_failure(new.node, "restore", backup, naming=backup)
        job(new.node, "restore")
        topic.check(new)
        with bucket.damaged(key, "flipped"):
            check_restore(bucket, topic, job(old.node, "create", "--full")["id"])


@not_in_gate
def test_two_clusters_with_one_prefix_keep_their_backups(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups) as one, Brokers(1, bucket.backups) as other:
        topics = [Topic(one, "orders"), Topic(other, "orders", partitions=2)]
        for topic in topics:
            topic.write(1)
        running = [start(one.node, "create"), start(other.node, "create")]
        first, second = (backup_of(each.result())["id"] for each in running)
        assert first != second
        check_restore(bucket, topics[0], first)
        job(one.node, "delete", first)
        bucket.wait_until_empty(one.cluster_id())
        check_restore(bucket, topics[1], second)


@not_in_gate
def test_a_backup_outlasts_a_leader_that_hangs_in_an_upload(store: Store) -> None:
    bucket = Bucket(store)
    hold = Hold("PUT", "backup-data")
    with Brokers(3, bucket.backups) as old, bucket.failing(hold):
        topic = Topic(old, "orders")
        topic.write(2)
        leader = topic.leader()
        runner = next(node for node in old.nodes if node is not leader)
        running = start(runner, "create")
        hold.wait()
        with old.frozen(leader):
            backup = backup_of(running.result())
            hold.release()
        check_restore(bucket, topic)
        job(runner, "delete", backup["id"])
        bucket.wait_until_empty()


@not_in_gate
def test_a_killed_backup_is_incomplete_and_harms_no_other(store: Store) -> None:
    bucket = Bucket(store)
    hold = Hold("PUT", "backup-data")
    with Brokers(1, bucket.backups) as old:
        topic = Topic(old, "orders")
        topic.write(1)
        first = job(old.node, "create")["id"]
        later = Topic(old, "later")
        later.write(1)
        with bucket.failing(hold):
            running = start(old.node, "create")
            hold.wait()
            # A running job keeps other jobs out, but no producers.
            equal(1, old.node.attempt("backup", "delete", first).returncode)
            later.write(1)
            with old.killed(old.node):
                hold.release()
        equal(1, running.result().returncode)
        equal([first], listed(old.node))
        equal(1, len(listed(old.node, state="incomplete")))
        check_restore(bucket, topic)
        job_after_kill(old.node, "create")
        check_restore(bucket, later)
        for backup in listed(old.node, state="incomplete") + listed(old.node):
            job(old.node, "delete", backup)
        bucket.wait_until_empty()


@not_in_gate
def test_a_killed_restore_shows_nothing_and_is_continued(store: Store) -> None:
    bucket = Bucket(store)
    with Brokers(1, bucket.backups) as old:
        topic = Topic(old, "orders", partitions=2)
        topic.write(2)
        job(old.node, "create")
        earlier = set(bucket.objects())
        topic.write(1)
        job(old.node, "create")
    # The restore can load the start of its logs, but not their end.
    last = max(set(bucket.objects("backup-data")) - earlier)
    for count in (1, 3):
        hold = Hold("GET", last)
        with Brokers(count, bucket.backups) as new, bucket.failing(hold):
            running = start(new.node, "restore", "--replication-factor", str(count))
            hold.wait()
            time.sleep(1)
            with new.killed(new.node):
                hold.release()
            equal(1, running.result().returncode)
            equal(set(), new.topics())
            job_after_kill(new.node, "restore", "--replication-factor", str(count))
            new.wait_until_in_sync()
            topic.check(new)


if __name__ == "__main__":
    with Store() as the_store:
        log_in(the_store)
        run_tests([test for name, test in globals().items() if name.startswith("test_")], the_store)
