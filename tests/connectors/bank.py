"""Transfers between accounts in transactions, a pipeline that adds them up by window, and the checks of both."""

import contextlib
import json
import random
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from brokers import SEED, Brokers, Logs, Record
from checks import PATIENCE, WAIT_MAX, equal, eventually
from joins import PAST, builtin, kept

TELLERS = 2
ACCOUNTS = 6
PARTITIONS = 3
WINDOW_MS = 1000
TOTALS = builtin("aggregate", by="payee", window=f"{WINDOW_MS}ms", values={"n": "count", "sum": {"sum": "amount"}})
PIPELINE = {
    "pipeline": "bank",
    "topics": {
        "transfers": kept(TELLERS),
        "balances": {"partitions": PARTITIONS, "config": {"cleanup.policy": "compact"}},
        "totals": kept(1),
    },
    "stages": {"totals": TOTALS | {"from": "transfers", "to": "totals", "idle": "never"}},
}
# These also apply to changelogs and to the offsets of groups.
COMPACTING = {"log.roll.ms": "3000", "log.cleaner.backoff.ms": "500", "log.cleaner.min.cleanable.ratio": "0.01"}


def balances_after(transfers: Sequence[Record]) -> Counter[str]:
    balances: Counter[str] = Counter()
    for transfer in (json.loads(record.value) for record in transfers):
        balances.update({transfer["payer"]: -transfer["amount"], transfer["payee"]: transfer["amount"]})
    return balances


def retry(call: Callable[[], object]) -> None:
    def succeeds() -> bool:
        try:
            call()
        except KafkaException as error:
            if error.args[0].retriable():
                return False
            raise
        return True

    eventually(succeeds, "a step of a transaction succeeds", WAIT_MAX)


class Teller:
    """Has its own accounts and its own partition of `transfers`. The offset of its group counts its commits."""

    def __init__(self, brokers: Brokers, number: int, earlier: Sequence[Record] = ()) -> None:
        self.number = number
        self.committed = len(earlier)
        self.balances = balances_after(earlier)
        self.chance = random.Random(f"{SEED} {number} {len(earlier)}")
        with contextlib.closing(Consumer(brokers.client() | {"group.id": f"teller-{number}"})) as consumer:
            self.group = consumer.consumer_group_metadata()
            (position,) = consumer.committed([TopicPartition("transfers", number)], PATIENCE)
            equal(self.committed, max(position.offset, 0))
        settings = {"transactional.id": f"teller-{number}", "transaction.timeout.ms": 300_000}
        self.producer = Producer(brokers.client() | settings)
        retry(lambda: self.producer.init_transactions(PATIENCE))

    def transfer(self, aborts: bool = False) -> None:
        payer, payee = (f"{self.number}-{account}" for account in self.chance.sample(range(ACCOUNTS), 2))
        amount = self.chance.randint(1, 1000)
        changes = {payer: -amount, payee: amount}
        value = json.dumps({"id": self.committed, "payer": payer, "payee": payee, "amount": amount})
        position = [TopicPartition("transfers", self.number, self.committed + 1)]
        self.producer.begin_transaction()
        try:
            self.producer.produce("transfers", value, payer, self.number, timestamp=PAST + self.committed * 200)
            for account, change in changes.items():
                self.producer.produce("balances", str(self.balances[account] + change), account)
                # Most backups then meet a transaction that is half written.
                self.producer.flush(PATIENCE)
                time.sleep(0.05)
            retry(lambda: self.producer.send_offsets_to_transaction(position, self.group, PATIENCE))
            if not aborts:
                retry(lambda: self.producer.commit_transaction(PATIENCE))
                self.balances.update(changes)
                self.committed += 1
                return
        except KafkaException as error:
            if error.args[0].fatal():
                raise
        retry(lambda: self.producer.abort_transaction(PATIENCE))


@contextlib.contextmanager
def working_tellers(brokers: Brokers) -> Iterator[list[Teller]]:
    closed = threading.Event()

    def work(teller: Teller) -> None:
        while not closed.is_set():
            teller.transfer(aborts=teller.chance.random() < 0.15)

    tellers = [Teller(brokers, number) for number in range(TELLERS)]
    with ThreadPoolExecutor(TELLERS) as pool:
        threads = [pool.submit(work, teller) for teller in tellers]
        try:
            yield tellers
        finally:
            closed.set()
            for thread in threads:
                thread.result()


def compacted_balances(brokers: Brokers) -> int:
    """Returns how many balances compaction has removed, or fewer while tellers work."""
    written = 2 * sum(map(len, brokers.read("transfers", TELLERS)))
    return written - sum(map(len, brokers.read("balances", PARTITIONS)))


def check_balances(brokers: Brokers) -> Logs:
    """Returns the transfers."""
    transfers = brokers.read("transfers", TELLERS)
    for log in transfers:
        equal(list(range(len(log))), [json.loads(record.value)["id"] for record in log])
    stored = {record.key: int(record.value) for log in brokers.read("balances", PARTITIONS) for record in log}
    equal(0, sum(stored.values()))
    expected = balances_after([record for log in transfers for record in log])
    equal({account.encode(): balance for account, balance in expected.items()}, stored)
    return transfers


def continue_and_check_totals(brokers: Brokers, earlier: Logs) -> None:
    """The tellers add to the windows that are open. Then each window must have one total."""
    tellers = [Teller(brokers, number, log) for number, log in enumerate(earlier)]
    for teller in tellers * 2:
        teller.transfer()
    counts = [teller.committed for teller in tellers]
    eventually(lambda: list(map(len, brokers.read("transfers", TELLERS))) == counts, "new transfers can be read")
    brokers.node.run("pipeline", "flush", "bank")
    windows = defaultdict(list)
    for record in (record for log in check_balances(brokers) for record in log):
        transfer = json.loads(record.value)
        windows[record.time // WINDOW_MS * WINDOW_MS, transfer["payee"]].append(transfer["amount"])
    expected = Counter((*window, len(amounts), sum(amounts)) for window, amounts in windows.items())
    rows = (json.loads(record.value) for record in brokers.read("totals", 1)[0])
    found = Counter((row["start"], row["payee"], row["n"], row["sum"]) for row in rows)
    assert expected == found, f"missing totals: {expected - found}; wrong or duplicated: {found - expected}"
