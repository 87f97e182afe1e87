"""Credentials of AWS, for backups, plugins and MSK. All endpoints are mocks on loopback, before a real store."""

import base64
import json
import os
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from aws_mocks import REGION, ROLE, Aws, Msk
from buckets import Bucket, Hold, busy
from certificates import Certificates
from checks import equal, eventually, not_in_gate, run_tests
from node import Node, Process
from object_store import Store
from servers import free_port
from sinks import Piped

KMS_KEY = "records"
SOURCES = {"instance": "instance", "container": "container", "web-identity": "AssumeRoleWithWebIdentity"}


@contextmanager
def mocked(store: Store, seconds: float = 3600, tls: ssl.SSLContext | None = None) -> Iterator[Aws]:
    with Aws(store, seconds, tls) as aws, patch.dict(os.environ, aws.variables()):
        yield aws


def static_keys(store: Store) -> dict[str, str]:
    return {"AWS_ACCESS_KEY_ID": store.ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": store.SECRET_KEY}


def fails(node: Node, words: str, *arguments: str) -> str:
    done = node.attempt(*arguments)
    output = done.stdout + done.stderr
    assert done.returncode != 0 and words in output, output
    return output


def has_no_secret(aws: Aws, text: str) -> None:
    assert not any(keys.secret in text or keys.token[:40] in text for keys in aws.keys.values()), text


def stored(store: Store, prefix: str) -> list[int]:
    files = store.download(prefix).rglob("*.jsonl")
    return sorted(json.loads(line)["n"] for file in files for line in file.read_text().splitlines())


def offline(url: str = "s3://lake/none") -> list[str]:
    return ["backup", "list", "--offline", "--from", url]


def test_only_the_configured_source_is_asked(store: Store) -> None:
    with mocked(store) as aws, Node({"backup.url": Bucket(store).url}) as node:
        fails(node, "there are no AWS credentials", "backup", "create")
        fails(node, "there are no AWS credentials", *offline())
        equal(0, aws.connections)
        for source in SOURCES:
            node.variables = {"MILLSTREAM_CONFIG_AWS_CREDENTIALS": source}
            node.run(*offline())
        equal(list(SOURCES.values()), [keys.source for keys in aws.keys.values()])
        equal(set(aws.keys), aws.used)
        node.variables["AWS_ROLE_ARN"] = f"{ROLE}-other"
        fails(node, "STS answers 403 AccessDenied: check the trust policy", *offline())


@not_in_gate
def test_each_role_is_renewed_before_it_expires(store: Store) -> None:
    for source in SOURCES:
        with mocked(store, 8) as aws, Node({"aws.credentials": source, "backup.url": Bucket(store).url}) as node:
            node.run("backup", "create")
            aws.token_file.write_text("rotated")
            eventually(lambda: node.run("backup", "list") and len(aws.used) > 2, "the keys are renewed twice")
            node.run("backup", "verify")
            equal([], aws.refusals)
            has_no_secret(aws, node.log())


@not_in_gate
def test_keys_outlast_an_outage_of_their_issuer(store: Store) -> None:
    with mocked(store, 14) as aws, Node({"aws.credentials": "instance", "backup.url": Bucket(store).url}) as node:
        node.run("backup", "create")
        aws.issues = False
        eventually(lambda: node.run("backup", "list") and "can't renew" in node.log(), "a renewal fails")
        eventually(lambda: "service answers 503" in node.attempt("backup", "list").stderr, "the keys expire")
        aws.issues = True
        aws.seconds = 3600
        node.run("backup", "verify")
        # The store may end a session early.
        aws.keys = {name: keys._replace(expires=0) for name, keys in aws.keys.items()}
        node.run("backup", "verify")


def test_a_sink_writes_with_the_role_only_where_the_operator_allows(store: Store) -> None:
    settings = {"aws.credentials": "container", "plugin.s3.urls": "s3://lake/open", "backup.url": Bucket(store).url}
    with mocked(store) as aws, Node(settings) as node, Piped(node, "s3", {"s3": "s3://lake"}) as piped:
        config = {"bucket": "lake", "prefix": "open/a", "folder": "at={value.at}", "roll_ms": 100}
        fails(node, "plugin.s3.urls", "apply", node.write(piped.pipeline(**config)))
        piped.grants = {"s3": "s3://lake/open/a"}
        elsewhere = node.write(piped.pipeline(**config | {"prefix": "open/ab"}))
        fails(node, "needs the grant `s3: s3://lake/open/ab/`", "validate", "--connect", elsewhere)
        equal(0, aws.connections)
        places = ["a b+c", "../..", "é%41", "\\..\\"]
        piped.produce((None, {"n": n, "at": places[n % 4]}) for n in range(100))
        node.apply(piped.pipeline(**config))
        piped.catch_up()
        equal(list(range(100)), stored(store, "open/a"))
        equal([], aws.refusals)
        fails(node, "choose separate folders", "backup", "create", "--to", "s3://lake/open/backups")


@not_in_gate
def test_any_plugin_uses_the_grant_and_none_gets_the_keys(store: Store) -> None:
    def source(plugin: str, config: dict[str, Any], grants: dict[str, Any]) -> dict[str, Any]:
        plugins = {"in": {"file": f"builtin:{plugin}", "config": config, "grants": grants}}
        parts = {"topics": {"read": {"partitions": 1}}, "sources": {"in": {"plugin": "in", "to": "read"}}}
        return {"pipeline": "read", "plugins": plugins} | parts

    store.client.put_object(Bucket="lake", Key="shared/a.json", Body=b'[{"n":1}]')
    with mocked(store) as aws:
        folder = str(aws.token_file.parent)
        settings = {"aws.credentials": "container", "plugin.s3.urls": "s3://lake/shared", "plugin.files.dirs": folder}
        with Node(settings) as node:
            node.apply(
                source("http-poll", {"url": "https://s3.invalid/lake/shared/a.json"}, {"s3": "s3://lake/shared"})
            )
            assert '{"n":1}' in eventually(lambda: node.records("read"), "the object is read")[0][1]
            node.apply(source("http-poll", {"url": f"{aws.url}/v1/credentials"}, {"http": aws.url}))
            eventually(lambda: "the node's own credentials" in node.log(), "the agent is out of reach")
            lines = source("file-lines", {"file": "token"}, {"files": {"token": "token"}})
            fails(node, "belongs to the node", "apply", node.write(lines))


@not_in_gate
def test_object_lock_and_kms(store: Store) -> None:
    store.client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    store.client.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    settings = {"aws.credentials": "instance", "s3.sse.kms.key.id": KMS_KEY, "plugin.s3.urls": "s3://locked/role"}
    with mocked(store) as aws, Node(settings | {"backup.url": "s3://locked/backups"}) as node:
        issued = json.loads(aws.issue("container")[2])
        node.secret("key", issued["SecretAccessKey"])
        node.secret("token", issued["Token"])
        # The node keeps plugins from the port that issues its keys.
        with Aws(store) as gate:
            gate.keys = aws.keys
            own = {"prefix": "own", "endpoint": gate.url, "region": REGION, "access_key": issued["AccessKeyId"]}
            own |= {"secret_key": {"secret": "key"}, "session_token": {"secret": "token"}}
            sinks: list[tuple[Any, Any]] = [
                ({"prefix": "role"}, {"s3": "s3://locked/role"}),
                (own, {"http": gate.url, "secrets": ["key", "token"]}),
            ]
            for config, grants in sinks:
                with Piped(node, "s3", grants) as piped:
                    piped.produce([(None, {"n": 1})])
                    node.apply(piped.pipeline(bucket="locked", kms_key_id=KMS_KEY, roll_ms=100, **config))
                    piped.catch_up()
        node.run("backup", "create")
        node.run("backup", "verify")
        keys = [found["Key"] for found in store.client.list_objects_v2(Bucket="locked")["Contents"]]
        equal({"backups", "role", "own"}, {key.partition("/")[0] for key in keys})
        for head in (store.client.head_object(Bucket="locked", Key=key) for key in keys):
            equal(("COMPLIANCE", "aws:kms"), (head["ObjectLockMode"], head["ServerSideEncryption"]))
        [manifest] = [key for key in keys if key.endswith(".manifest")]
        node.run("backup", "delete", manifest.rpartition("/")[2].removesuffix(".manifest"))


@not_in_gate
def test_tls_with_a_private_authority_keeps_its_connections(store: Store) -> None:
    Certificates(store.directory).make("store", "store", extensions="subjectAltName=IP:127.0.0.1")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(store.directory / "store.crt", store.directory / "store.key")
    settings = {
        "aws.credentials": "web-identity",
        "s3.ca.file": str(store.directory / "root.crt"),
        "s3.checksum": "md5",
    }
    with mocked(store, tls=tls) as aws, Node(settings | {"backup.url": Bucket(store).url}) as node:
        Piped(node, "s3", {}).produce((None, "x" * 10_000) for _ in range(500))
        node.run("backup", "create")
        connections = aws.connections
        for _ in range(5):
            node.run("backup", "verify")
        assert aws.connections < connections + 5, (connections, aws.connections)
        node.variables = static_keys(store)
        fails(node, "check s3.ca.file", *offline())


@not_in_gate
def test_errors_of_the_store_are_plain_and_come_in_time(store: Store) -> None:
    bucket = Bucket(store)
    with patch.dict(os.environ, static_keys(store)), Node(bucket.backups) as node:
        fails(node, "404 NoSuchBucket: create the bucket", *offline("s3://absent/a"))
        assert "hunter2" not in fails(node, "the name of a bucket", *offline("s3://id:hunter2@lake"))
        faults: list[tuple[Any, str]] = [
            (busy, "503 SlowDown"),
            (lambda *_: time.sleep(30), "timed out"),
            (lambda *_: (200, [], b"<html></html>"), "not a listing"),
            (lambda *_: (301, [("x-amz-bucket-region", "eu-north-1")], b""), "set s3.region to eu-north-1"),
        ]
        for fault, words in faults:
            started = time.monotonic()
            with bucket.failing(fault):
                fails(node, words, *offline())
            assert time.monotonic() - started < 30  # This deadline is the assertion.
        node.variables = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{free_port()}"}
        fails(node, "does not answer", *offline())
        hold = Hold("PUT", bucket.prefix)
        with bucket.failing(hold):
            command = Process(
                [node.program, "backup", "create", "--admin", node.admin], node.directory / "out", os.environ
            )
            hold.wait()
            started = time.monotonic()
            node.stop()
            command.kill()
            # This deadline is the assertion.
            assert time.monotonic() - started < 8, "the request has delayed the shutdown"
            hold.release()


@not_in_gate
def test_a_slow_answer_that_progresses_does_not_time_out(store: Store) -> None:
    with mocked(store) as aws, Node({"aws.credentials": "instance", "backup.url": Bucket(store).url}) as node:
        node.run("backup", "list")
        connections = aws.connections
        aws.pauses = [4] * 6
        node.run("backup", "list")
        equal(([], connections), (aws.pauses, aws.connections))


def test_wrong_settings_stop_the_start(store: Store) -> None:
    secret = {"aws.credentials": "file", "aws.credentials.file": str(store.directory / "keys")}
    for settings, words in [
        ({"backup.url": "s3://lake/a", "plugin.s3.urls": "s3://lake"}, "choose separate folders"),
        ({"s3.endpoint": "127.0.0.1:1"}, "s3.endpoint must be like"),
        ({"aws.credentials": "web-identity"}, "needs AWS_ROLE_ARN"),
        (secret | {"plugin.secrets.dir": str(store.directory)}, "out of the reach of plugins"),
    ]:
        try:
            with Node(settings):
                refusal = "the node has started"
        except AssertionError as error:
            refusal = str(error)
        assert words in refusal, refusal


@not_in_gate
def test_a_worker_and_commands_log_in_to_msk(store: Store) -> None:
    package = "software.amazon.msk.auth.iam"
    logins = {
        "short": "sasl.mechanism=AWS_MSK_IAM",
        "role": f"sasl.mechanism=AWS_MSK_IAM\nsasl.client.callback.handler.class={package}.IAMClientCallbackHandler\n"
        f'sasl.jaas.config={package}.IAMLoginModule required awsRoleArn="{ROLE}" awsDebugCreds=true;',
        "bearer": "sasl.mechanism=OAUTHBEARER\n"
        "sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n"
        f"sasl.login.callback.handler.class={package}.IAMOAuthBearerLoginCallbackHandler\n"
        f"sasl.client.callback.handler.class={package}.IAMOAuthBearerLoginCallbackHandler",
    }
    node = Node()

    def flags(login: str) -> list[str]:
        path = node.directory / f"{login}.properties"
        path.write_text(f"security.protocol=SASL_PLAINTEXT\n{logins[login]}\n")
        return ["--bootstrap", msk.address, "--client-config", str(path)]

    with mocked(store, 8) as aws, Msk(aws, node.bootstrap, session_ms=6000) as msk:
        node.settings["advertised.listeners"] = f"PLAINTEXT://{msk.address}"
        with node:
            fails(node, "MILLSTREAM_CONFIG_AWS_CREDENTIALS", "topic", "list", *flags("short"))
            node.variables = {"MILLSTREAM_CONFIG_AWS_CREDENTIALS": "web-identity"}
            node.run("topic", "create", "in", *flags("short"))
            config = {"bucket": "lake", "prefix": "msk", "roll_ms": 100}
            plugins = {"out": {"file": "builtin:s3", "config": config, "grants": {"s3": "s3://lake/msk"}}}
            file = node.write(
                {"pipeline": "msk", "plugins": plugins, "sinks": {"out": {"from": "in", "plugin": "out"}}}
            )
            command = [node.program, "run", file, "--admin", "127.0.0.1:0", *flags("role")]
            worker = Process(command, node.directory / "log-worker", os.environ | node.variables)
            try:
                for n in range(3):
                    # The keys and the sessions of the last round expire.
                    time.sleep(aws.seconds if n else 0)
                    node.run("produce", "-t", "in", *flags("bearer"), stdin=json.dumps({"n": n}))
                    eventually(lambda n=n: worker.require_running() or n in stored(store, "msk"), "the worker writes")
            finally:
                worker.kill()
            equal([0, 1, 2], stored(store, "msk"))
            equal([], aws.refusals)
            assert sum(aws.keys[name].source == "AssumeRole" for name in aws.used) > 2
            has_no_secret(aws, worker.output())


if __name__ == "__main__":
    for variable in [name for name in os.environ if name.startswith(("AWS_", "MILLSTREAM_CONFIG_"))]:
        del os.environ[variable]
    os.environ["MINIO_KMS_SECRET_KEY"] = f"{KMS_KEY}:{base64.b64encode(os.urandom(32)).decode()}"
    with Store() as the_store:
        # Outside of `mocked`, too, no default leads away from this machine.
        os.environ.update(AWS_ENDPOINT_URL=the_store.endpoint, AWS_EC2_METADATA_SERVICE_ENDPOINT=the_store.endpoint)
        run_tests([test for name, test in globals().items() if name.startswith("test_")], the_store)
