"""Builds at their edges: moved keys, dead letters of an earlier history, and results that a build can't reproduce."""

from checks import equal, not_in_gate, run_tests
from node import Node
from rebuilds import Payments, totals


@not_in_gate
def test_a_key_that_has_moved_to_another_partition_gets_no_tombstone(node: Node) -> None:
    amounts = {f"w{n}": n for n in range(1, 21)}
    books = Payments(node, dict, "moved")
    books.pay(**amounts)
    books.expect(**amounts)
    node.run("topic", "alter", "moved.out", "--partitions", "7", "--force")
    books.apply('select(.who != "w1")', "--rebuild")
    del amounts["w1"]
    equal(amounts, totals(node, "moved.out"))
    equal(["w1"], [key for key, row in node.records("moved.out") if not row])


@not_in_gate
def test_the_letters_of_a_checkpoint_can_be_replayed_after_a_return_to_it(node: Node) -> None:
    books = Payments(node, dict, "return", 'if .amount > 999 then error("a bug") else . end')
    books.pay(a=1000)
    books.pay(a=7)
    books.expect(a=7)
    books.command("pause")
    checkpoint = books.command("reset", "--to", "beginning")["checkpoint"]
    books.command("resume")
    books.command("flush")
    books.command("rebuild", "--checkpoint", str(checkpoint))
    books.apply(".")
    node.run("dlq", "replay", "return.dead")
    books.command("flush")
    equal({"a": 1007}, totals(node, "return.out"))


def main() -> None:
    with Node() as node:
        run_tests([test for name, test in globals().items() if name.startswith("test_")], node)


if __name__ == "__main__":
    main()
