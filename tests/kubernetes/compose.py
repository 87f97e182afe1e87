"""Runs the service of the compose file as a process, from what `docker compose config` makes of the file."""

import json
import os
import shutil
from pathlib import Path

from checks import WAIT_MAX, equal, eventually, run_tests, until_equal
from containers import ENTRYPOINT, Container, Host, Machine
from programs import PACKAGING, run


def start(machine: Machine) -> Container:
    """Does what `docker compose up --wait` does, with other ports than the default ones."""
    environment = os.environ | {"KAFKA_PORT": "29092", "ADMIN_PORT": "29644"}
    config = run(
        "docker-compose", "-f", PACKAGING / "compose/compose.yaml", "config", "--format", "json", env=environment
    )
    [(name, service)] = json.loads(config)["services"].items()
    mounts = [(machine.make_directory(f"tmpfs{path}", 0o1777), path, False) for path in service["tmpfs"]]
    for volume in service["volumes"]:
        # A new volume gets the mode of the image's directory.
        source = machine.make_directory(Path(volume["source"]).name, 0o1777)
        if volume["type"] == "bind":
            shutil.copytree(volume["source"], source, dirs_exist_ok=True)
        mounts.append((source, volume["target"], volume.get("read_only", False)))
    host = Host("inside")
    machine.set_names([(name, host.address)])
    machine.forward(
        {(one["host_ip"], int(one["published"])): (host.address, one["target"]) for one in service["ports"]}
    )
    node = Container(machine, "0123456789ab", host, service["environment"], mounts)
    node.start([ENTRYPOINT, *service["command"]])
    kind, program, *check = service["healthcheck"]["test"]
    equal(("CMD", "millstream"), (kind, program))

    def is_healthy() -> bool:
        node.assert_running()
        return node.attempt(*check).returncode == 0

    eventually(is_healthy, "the node is healthy")
    return node


def the_example_runs_for_the_host_and_for_containers(machine: Machine) -> None:
    node = start(machine)
    clients = [
        (Container(machine, "host", None, knows_names=False), "localhost:29092", "localhost:29644"),
        (Container(machine, "other", Host("inside")), "millstream:19092", "millstream:9644"),
    ]
    eventually(
        lambda: node.attempt("topic", "describe", "large-orders").returncode == 0, "the file is applied", WAIT_MAX
    )
    first = node.run("consume", "--topic", "large-orders", "--from", "beginning", "--max", "3").splitlines()
    for client, _, admin in clients:
        assert "orders" in client.run("pipeline", "list", "--admin", admin)
    node.run("pipeline", "pause", "orders/shop")
    orders = node.records("orders")
    large = sorted(order for order in orders if json.loads(order)["amount"] > 50)
    assert set(first) <= set(large)
    until_equal(lambda: sorted(node.records("large-orders")), large, "the stage has kept the large orders")

    node.stop()
    node = start(machine)
    for client, kafka, _ in clients:
        equal(large, sorted(client.records("large-orders", "-b", kafka)))
    node.stop()


if __name__ == "__main__":
    with Machine() as the_machine:
        run_tests([the_example_runs_for_the_host_and_for_containers], the_machine)
