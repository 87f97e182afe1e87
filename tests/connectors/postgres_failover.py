"""builtin:postgres-changes after failovers and restores: it continues exactly, or it stops."""

from collections.abc import Iterator
from contextlib import contextmanager

from captured import Captured
from checks import equal, eventually, not_in_gate, run_tests
from node import Node
from servers import Postgres

ITEMS = "CREATE TABLE items (id int PRIMARY KEY)"


def insert(shop: Captured, first: int, count: int) -> None:
    shop.sql("".join(f"INSERT INTO items VALUES ({first + n});" for n in range(count)))


def move(shop: Captured, server: Postgres) -> None:
    """Lets a paused source go on with another server."""
    shop.server = server
    shop.apply("items")
    shop.command("resume")


def await_replay(primary: Postgres, standby: Postgres) -> None:
    end = primary.sql("SELECT pg_current_wal_lsn()")
    eventually(lambda: standby.sql(f"SELECT pg_last_wal_replay_lsn() >= '{end}'") == "t", "the standby catches up")


@contextmanager
def replicated(node: Node) -> Iterator[tuple[Captured, Postgres]]:
    """The standby has the slot: it synchronizes it if its version can, and otherwise has a copy of its file."""
    with Postgres(autovacuum="off") as primary, Captured(node, primary, ITEMS) as shop:
        primary.sql("SELECT pg_create_physical_replication_slot('standby', true)")
        shop.start("items")
        insert(shop, 0, 5)
        shop.catch_up()
        shop.pause()
        if primary.version >= 17:
            equal("t", shop.slot("failover"))
        with primary.copy(is_standby=True, has_slots=primary.version < 17) as standby:
            shop.command("resume")

            def has_slot() -> str:
                shop.sql("SELECT txid_current(); CHECKPOINT")
                shop.catch_up()
                return standby.sql("SELECT 1 FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary")

            eventually(has_slot, "the standby has the slot")
            yield shop, standby


@not_in_gate
def test_a_clean_failover_continues(node: Node) -> None:
    with replicated(node) as (shop, standby):
        primary = shop.server
        done = node.attempt("validate", "--connect", node.write(shop.pipeline("items")))
        assert "a failover stops the source" in done.stdout + done.stderr, done
        insert(shop, 100, 20)
        shop.catch_up()
        shop.pause()
        insert(shop, 200, 20)
        await_replay(primary, standby)
        primary.kill()
        move(shop, standby)
        shop.shows("promote it")
        standby.promote()
        insert(shop, 300, 200)
        shop.compare("items")
        shop.pause()
        primary.start()
        move(shop, primary)
        shop.stops("does not descend")


def test_a_position_beyond_the_fork_stops_the_source(node: Node) -> None:
    with replicated(node) as (shop, standby):
        standby.promote()
        insert(shop, 100, 7)
        shop.catch_up()
        shop.pause()
        before = shop.records("items")
        shop.server = standby
        insert(shop, 300, 200)
        move(shop, standby)
        shop.stops("forked from timeline 1")
        equal(before, shop.records("items"))
        shop.reset()
        found = [value["after"] for value in shop.values("items")[len(before) :]]
        equal(standby.rows("TABLE items ORDER BY id", shop.name), found)


@not_in_gate
def test_a_restored_disk_stops_the_source(node: Node) -> None:
    """The copy has the slot and the same timeline. It lacks changes before the position, or has others there."""
    for lost, new in [(7, 200), (7, 0), (0, 7)]:
        with Postgres() as server, Captured(node, server, ITEMS) as shop:
            shop.start("items")
            shop.pause()
            with server.copy() as restored:
                shop.command("resume")
                insert(shop, 100, lost)
                end = shop.sql("CREATE TABLE other AS SELECT generate_series(1, 9999); SELECT pg_current_wal_lsn()")
                eventually(lambda shop=shop, end=end: shop.slot(f"confirmed_flush_lsn >= '{end}'") == "t", "it is read")
                shop.pause()
                shop.server = restored
                insert(shop, 300, new)
                shop.sql("CREATE TABLE other AS SELECT generate_series(1, 99999)")
                move(shop, restored)
                shop.stops("has other changes than the source has read")
                equal(lost, len(shop.records("items")))


@not_in_gate
def test_a_restore_to_a_point_in_time_stops_the_source(node: Node) -> None:
    with Postgres() as server, Captured(node, server, ITEMS) as shop:
        server.sql("SELECT pg_create_physical_replication_slot('standby', true)")
        shop.start("items")
        shop.pause()
        restored = server.copy(is_standby=True)
        restored.settings |= {"recovery_target_name": "point", "recovery_target_action": "promote"}
        shop.command("resume")
        shop.sql("SELECT pg_create_restore_point('point')")
        insert(shop, 100, 7)
        shop.catch_up()
        shop.pause()
        with restored:
            eventually(lambda: restored.sql("SELECT pg_is_in_recovery()") == "f", "the recovery ends")
            shop.server = restored
            insert(shop, 300, 200)
            move(shop, restored)
            shop.stops("forked from timeline 1")


def main() -> None:
    tests = [
        test_a_position_beyond_the_fork_stops_the_source,
        test_a_clean_failover_continues,
        test_a_restored_disk_stops_the_source,
        test_a_restore_to_a_point_in_time_stops_the_source,
    ]
    with Node() as node:
        node.secret("postgres", Postgres.PASSWORD)
        run_tests(tests, node)


if __name__ == "__main__":
    main()
