"""Two teams share the slots of the SQL route. A query keeps its slot while it waits for its user's quota."""

import base64
import json
import socket
import struct
from http.client import HTTPConnection
from select import select

from brokers import RECORDS_PER_MIB, Brokers, Topic
from checks import PATIENCE, WAIT_MAX, equal, eventually, not_in_gate, run_tests
from node import Node

TEAMS = {"alice": "shop.", "bob": "shop.", "carol": "bank."}
SECURED = {
    "listener.security.protocol.map": "ADMIN:SASL_PLAINTEXT",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin;User:ANONYMOUS",
}


def secure(brokers: Brokers) -> None:
    for user in ("admin", *TEAMS):
        brokers.node.secret(user, f"password-of-{user}")
        brokers.node.run("user", "create", user, "--password-file", str(brokers.node.directory / "secrets" / user))
    for node in brokers.nodes:
        node.stop()
        node.settings |= SECURED
        node.start()
    node = brokers.node
    node.variables["XDG_CONFIG_HOME"] = str(node.directory)
    node.run("login", "--user", "admin", "--password-file", str(node.directory / "secrets/admin"))
    for user, prefix in TEAMS.items():
        # A prefix that all teams have does not make them one.
        names = ["--pipeline", prefix, "--pipeline", "all.", "--topic", prefix]
        node.run("acl", "add", "--allow-principal", f"User:{user}", "--resource-pattern-type", "prefixed", *names)


def limit_reads(node: Node, user: str, bytes_per_second: int) -> None:
    """Sends version 0 of AlterClientQuotas, which librdkafka does not have."""

    def text(value: str) -> bytes:
        return struct.pack(">h", len(value)) + value.encode()

    # The header, one entry with one entity, and one change.
    request = struct.pack(">hhihii", 49, 0, 0, -1, 1, 1) + text("user") + text(user)
    request += struct.pack(">i", 1) + text("consumer_byte_rate") + struct.pack(">d2x", bytes_per_second)
    host, port = node.bootstrap.split(":")
    with socket.create_connection((host, int(port)), PATIENCE) as connection, connection.makefile("rb") as answers:
        connection.sendall(struct.pack(">i", len(request)) + request)
        equal((0,), struct.unpack(">16xh", answers.read(18)))


class Count(HTTPConnection):
    """Sends a query for the number of records."""

    def __init__(self, node: Node, user: str) -> None:
        super().__init__(node.admin, timeout=WAIT_MAX)
        login = base64.b64encode(f"{user}:password-of-{user}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        self.request("POST", "/v1/sql", json.dumps({"sql": f'SELECT count(*) FROM "{TEAMS[user]}in"'}), headers)

    def fileno(self) -> int:
        return self.sock.fileno()

    def result(self) -> tuple[int, object]:
        answer = self.getresponse()
        body = json.load(answer)
        self.close()
        return answer.status, body.get("error") or int(body["rows"][0][0])


def two_users_of_a_team_leave_a_slot_for_another_team(count: int = 1) -> None:
    with Brokers(count) as brokers:
        Topic(brokers, "bank.in").write(1)
        Topic(brokers, "shop.in").write(8)
        node = brokers.nodes[-1]
        for user in ("alice", "bob"):
            limit_reads(node, user, 50_000)
        secure(brokers)
        # The first query compiles the plugin, which can take longer than a query may.
        eventually(lambda: Count(node, "carol").result()[0] == 200, "the node answers queries", WAIT_MAX)
        queries = [Count(node, user) for user in ("alice", "alice", "bob")]
        refused = select(queries, [], [], WAIT_MAX)[0][0]
        queries.remove(refused)
        equal((429, "the node is busy with other queries: try again"), refused.result())
        equal((200, RECORDS_PER_MIB), Count(node, "carol").result())
        assert not select(queries, [], [], 0)[0], "a query of the first team had to end first"


@not_in_gate
def a_team_leaves_a_slot_on_three_brokers() -> None:
    two_users_of_a_team_leave_a_slot_for_another_team(3)


if __name__ == "__main__":
    run_tests([two_users_of_a_team_leave_a_slot_for_another_team, a_team_leaves_a_slot_on_three_brokers])
