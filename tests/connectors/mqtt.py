"""builtin:mqtt with mosquitto and its own clients."""

import json
import os
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from certificates import Certificates
from checks import PATIENCE, equal, eventually, not_in_gate, run_tests, until_equal
from node import Node
from servers import apt_install, free_port

PASSWORD = "the 'password' of tests"


class Mosquitto:
    """A broker for the user `ada`, who may use all topics below `open/`. Use it with `with`."""

    def __init__(self, *more_settings: str) -> None:
        self.more_settings = more_settings

    def __enter__(self) -> Mosquitto:
        os.environ["PATH"] += ":/usr/sbin"
        if not (shutil.which("mosquitto") and shutil.which("mosquitto_pub")):
            apt_install("mosquitto", "mosquitto-clients")
        self.port = free_port()
        self.directory = Path(tempfile.mkdtemp(prefix="mosquitto-"))
        subprocess.run(["mosquitto_passwd", "-c", "-b", self.directory / "users", "ada", PASSWORD], check=True)
        (self.directory / "acl").write_text("user ada\ntopic open/#\n")
        settings = [f"listener {self.port} 127.0.0.1", "user root", "password_file users", "acl_file acl"]
        settings += self.more_settings
        (self.directory / "conf").write_text("\n".join([*settings, "max_queued_messages 0", "log_dest none", ""]))
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    def start(self) -> None:
        self.process = subprocess.Popen(["mosquitto", "-c", "conf"], cwd=self.directory)

        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        eventually(listens, "mosquitto starts")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def client(self, program: str, *arguments: str, stdin: str = "") -> list[str]:
        login = ["-h", "127.0.0.1", "-p", str(self.port), "-u", "ada", "-P", PASSWORD, "-q", "1"]
        command = [program, *login, *arguments]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE, check=True)
        return done.stdout.splitlines()

    def plugin(self, config: dict[str, Any], secret: str = "mqtt", legacy: bool = False) -> dict[str, Any]:
        login = {"user": "ada", "password": {"secret": secret}, "legacy": legacy}
        return {
            "file": "builtin:mqtt",
            "config": {"connection": {"host": "127.0.0.1", "port": self.port} | login} | config,
            "grants": {"tcp": [f"127.0.0.1:{self.port}"], "secrets": [secret]},
        }


def source(name: str, plugin: dict[str, Any]) -> dict[str, Any]:
    sources = {"in": {"plugin": "mqtt", "to": name}}
    return {"pipeline": name, "topics": {name: {"partitions": 3}}, "plugins": {"mqtt": plugin}, "sources": sources}


def await_status(node: Node, text: str) -> None:
    eventually(lambda: text in json.dumps(node.status()), f"the status says {text}")


def no_message_is_lost_when_the_node_is_killed(node: Node, broker: Mosquitto) -> None:
    node.apply(source("new", broker.plugin({"subscribe": ["open/in/a", "open/in/+"]})))
    node.apply(source("old", broker.plugin({"subscribe": ["open/in/#"]}, legacy=True)))
    until_equal(lambda: json.dumps(node.status()).count('"subscribed"'), 2, "both subscribe")
    sent = [(f"open/in/{part}", json.dumps({"n": number})) for part in "ab" for number in range(500)]
    for topic in ["open/in/a", "open/in/b"]:
        lines = "".join(f"{value}\n" for key, value in sent if key == topic)
        broker.client("mosquitto_pub", "-t", topic, "-l", stdin=lines)
        node.kill()
    node.start()
    eventually(lambda: all(set(node.records(name)) == set(sent) for name in ["new", "old"]), "all messages arrive")
    equal(sent, sorted(dict.fromkeys(node.records("new")), key=lambda record: record[0]))


def records_are_published_and_refused_ones_are_dead_letters(node: Node, broker: Mosquitto) -> None:
    session = ["-c", "-i", "reader", "-t", "open/out/#"]
    broker.client("mosquitto_sub", *session, "-E")
    sinks = {"out": {"plugin": "mqtt", "from": "outgoing", "on_error": {"dead_letter": "refused"}}}
    topics = {"outgoing": {"partitions": 3}, "refused": {"partitions": 1}}
    plugins = {"mqtt": broker.plugin({"publish": "{key}"})}
    node.apply({"pipeline": "out", "topics": topics, "plugins": plugins, "sinks": sinks})
    good = [f"open/out/{number % 7} {number}" for number in range(300)]

    def produce(lines: list[str], *flags: str) -> None:
        command = ["kcat", "-P", "-b", node.bootstrap, "-t", "outgoing", "-K", " ", *flags]
        subprocess.run(command, input="".join(f"{line}\n" for line in lines).encode(), check=True)

    # Mosquitto may disconnect when it refuses a message. The sink must not repeat the poll, and be refused again.
    produce([good[0], "closed 2", "open/# 1", good[1]], "-p", "0")
    until_equal(lambda: sorted(node.records("refused")), [("closed", "2"), ("open/#", "1")], "two dead letters")
    produce(good[2:])
    equal(sorted(good), sorted(broker.client("mosquitto_sub", *session, "-v", "-C", "300")))


def properties_become_headers_and_properties_again(node: Node, broker: Mosquitto) -> None:
    session = ["-V", "5", "-c", "-i", "properties", "-t", "open/echo"]
    broker.client("mosquitto_sub", *session, "-E")
    users = [("unit", "°C"), ("unit", "x" * 200), ("empty", ""), ("mqtt.content_type", "own")]
    standard = {"content-type": "text/plain", "response-topic": "open/reply", "correlation-data": "c7"}
    standard |= {"payload-format-indicator": "1", "message-expiry-interval": "90000"}
    properties = [*(("user-property", *pair) for pair in users), *standard.items()]
    options = [word for words in properties for word in ("-D", "publish", *words)]
    broker.client("mosquitto_pub", "-V", "5", "-t", "open/asked", "-r", "-m", "21", *options)
    pipeline = source("asked", broker.plugin({"subscribe": ["open/asked"]}))
    pipeline["plugins"]["echo"] = broker.plugin({"publish": "open/echo"})
    node.apply(pipeline | {"sinks": {"out": {"plugin": "echo", "from": "asked"}}})
    *echoed, expiry = broker.client("mosquitto_sub", *session, "-C", "1", "-F", "%P|%C|%R|%D|%F|%p|%E")[0].split("|")
    equal([" ".join(map(":".join, users)), "text/plain", "open/reply", "c7", "1", "21"], echoed)
    stored = subprocess.check_output(["kcat", "-Cq", "-b", node.bootstrap, "-t", "asked", "-c", "1", "-f", "%h"])
    headers = [tuple(header.split("=")) for header in stored.decode().split(",")]
    equal([*users[:3], ("mqtt.user.mqtt.content_type", "own")], headers[:4])
    named = {name.removeprefix("mqtt."): value for name, value in headers[4:]}
    assert 0 < int(expiry) <= int(named.pop("message_expiry")) <= 90000
    expected = {"content_type": "text/plain", "response_topic": "open/reply", "correlation_data": "c7"}
    equal(expected | {"payload_format": "1", "retained": "true"}, named)


def a_wrong_password_is_named_and_not_shown(node: Node, broker: Mosquitto) -> None:
    node.secret("wrong", "not the password")
    file = node.write(source("wrong", broker.plugin({"subscribe": ["open/x"]}, secret="wrong")))
    done = node.attempt("validate", "--connect", file)
    said = done.stdout + done.stderr
    assert done.returncode == 1 and "refuses the connection" in said and "not the password" not in said, said


def a_lost_session_shows_in_the_status(node: Node, broker: Mosquitto) -> None:
    node.apply(source("lost", broker.plugin({"subscribe": ["open/lost"], "client_id": "lost"})))
    broker.client("mosquitto_pub", "-t", "open/lost", "-r", "-m", "1")
    eventually(lambda: node.records("lost"), "the retained message arrives")
    broker.kill()
    broker.start()
    await_status(node, "messages may be missing")


@not_in_gate
def a_clean_up_ends_the_session(node: Node, broker: Mosquitto) -> None:
    node.apply(source("ended", broker.plugin({"subscribe": ["open/ended"], "client_id": "ended"})))
    broker.client("mosquitto_pub", "-t", "open/ended", "-r", "-m", "1")
    eventually(lambda: node.records("ended"), "the retained message arrives")
    node.run("pipeline", "delete", "ended", "--clean-up")
    broker.client("mosquitto_pub", "-t", "open/ended", "-m", "queued")
    equal(["1"], broker.client("mosquitto_sub", "-c", "-i", "ended", "-t", "open/ended", "-C", "1"))


def the_grant_names_a_client_certificate(node: Node, _: Mosquitto) -> None:
    files = Certificates(node.directory / "secrets")
    files.make("broker", "elsewhere")
    files.make("ada", "ada")
    port = free_port()
    paths = {"cafile": "root.crt", "certfile": "broker.crt", "keyfile": "broker.key"}
    settings = [f"{key} {files.directory / name}" for key, name in paths.items()]
    with Mosquitto(f"listener {port} 127.0.0.1", "require_certificate true", *settings) as broker:
        plugin = broker.plugin({"subscribe": ["open/tls"]})
        plugin["config"]["connection"]["port"] = port
        plugin["grants"]["tcp"] = f"tls://127.0.0.1:{port}?sslmode=verify-ca&sslrootcert=root.crt"
        equal(1, node.attempt("validate", "--connect", node.write(source("tls", plugin))).returncode)
        plugin["grants"]["tcp"] += "&sslcert=ada.crt&sslkey=ada.key"
        broker.client("mosquitto_pub", "-t", "open/tls", "-r", "-m", "1")
        node.apply(source("tls", plugin))
        equal(("open/tls", "1"), eventually(lambda: node.records("tls"), "the retained message arrives")[0])


if __name__ == "__main__":
    with Node() as the_node, Mosquitto() as the_broker:
        the_node.secret("mqtt", PASSWORD)
        tests = [
            no_message_is_lost_when_the_node_is_killed,
            records_are_published_and_refused_ones_are_dead_letters,
            properties_become_headers_and_properties_again,
            a_wrong_password_is_named_and_not_shown,
            a_lost_session_shows_in_the_status,
            a_clean_up_ends_the_session,
            the_grant_names_a_client_certificate,
        ]
        run_tests(tests, the_node, the_broker)
