"""Plugins in Debian's docker-registry, with and without a login and TLS. skopeo is the second client."""

import base64
import contextlib
import hashlib
import json
import os
import select
import shutil
import socket
import socketserver
import subprocess
import tempfile
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from checks import WAIT_MAX, equal, eventually, not_in_gate, run_tests, until_at_least
from node import Node
from servers import apt_install, free_port

PASSWORD = "the 'password': of tests"
LINES = [json.dumps({"n": n, "status": 200 + n * 37 % 400}) for n in range(200)]
# This address reaches a server on 127.0.0.1, but does not count as loopback.
REMOTE = "0.0.0.0"


class Registry:
    """A registry on loopback. The user of a login is `ada`. Use it with `with`."""

    def __init__(self, login: bool = False, tls: bool = False) -> None:
        self.port = free_port()
        self.host = f"127.0.0.1:{self.port}"
        self.directory = Path(tempfile.mkdtemp(prefix="registry-"))
        self.authority = str(self.directory / "certs/ca.crt")
        storage = {"filesystem": {"rootdirectory": str(self.directory / "data")}}
        config: dict[str, Any] = {"version": "0.1", "storage": storage, "http": {"addr": self.host}}
        if login:
            tool("htpasswd", "-Bci", str(self.directory / "users"), "ada", stdin=PASSWORD)
            config["auth"] = {"htpasswd": {"realm": "tests", "path": "users"}}
        if tls:
            self.make_certificate()
            config["http"]["tls"] = {"certificate": "server.pem", "key": "server.key"}
        (self.directory / "config.yml").write_text(json.dumps(config))

    def make_certificate(self) -> None:
        (self.directory / "certs").mkdir()
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        key = str(self.directory / "ca.key")
        tool(*new, "-subj", "/CN=authority", "-keyout", key, "-out", self.authority)
        new += ["-subj", "/CN=registry", "-CA", self.authority, "-CAkey", key]
        new += ["-addext", f"subjectAltName=IP:127.0.0.1,IP:{REMOTE}", "-addext", "basicConstraints=CA:FALSE"]
        tool(*new, "-keyout", str(self.directory / "server.key"), "-out", str(self.directory / "server.pem"))

    def __enter__(self) -> Registry:
        with (self.directory / "log").open("wb") as log:
            command = ["docker-registry", "serve", "config.yml"]
            self.process = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)

        def listens() -> bool:
            assert self.process.poll() is None, (self.directory / "log").read_text()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        eventually(listens, "the registry starts")
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def blob(self, sha256: str) -> Path:
        return self.directory / "data/docker/registry/v2/blobs/sha256" / sha256[:2] / sha256 / "data"


class Tunnel(socketserver.StreamRequestHandler):
    """A proxy that connects only to `port`, and counts its connections."""

    port = 0
    count = 0

    def handle(self) -> None:
        head = list(iter(self.rfile.readline, b"\r\n"))
        assert head[0].startswith(f"CONNECT {REMOTE}:{Tunnel.port} ".encode()), head
        Tunnel.count += 1
        with socket.create_connection(("127.0.0.1", Tunnel.port)) as server, contextlib.suppress(ConnectionError):
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            peers = {server: self.connection, self.connection: server}
            while data := (source := select.select(list(peers), [], [])[0][0]).recv(65536):
                peers[source].sendall(data)


@contextlib.contextmanager
def environment(**values: str) -> Iterator[None]:
    before = dict(os.environ)
    os.environ.update(values)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


def tool(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=WAIT_MAX)
    assert done.returncode == 0, f"{' '.join(command)}:\n{done.stdout}{done.stderr}"
    return done.stdout


def plugin(*arguments: str, stdin: str = "") -> dict[str, Any]:
    return dict(json.loads(tool(os.environ["MILLSTREAM"], "plugin", *arguments, "--json", stdin=stdin)))


def refused(expected: str, *arguments: str, stdin: str = "") -> None:
    command = [os.environ["MILLSTREAM"], *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=WAIT_MAX)
    assert done.returncode in (1, 2) and expected in done.stderr, f"{arguments}:\n{done.stdout}{done.stderr}"
    assert PASSWORD not in done.stdout + done.stderr


def sha256(path: str) -> str:
    return hashlib.sha256(Path(path).read_bytes()).hexdigest()


def make_files(registry: Registry) -> None:
    """Writes one.wasm and two.wasm, which are builtin:filter with different custom sections, and a key."""
    plugin("push", "builtin:filter", f"oci://{registry.host}/builtin")
    plugin("pull", f"oci://{registry.host}/builtin")
    for name in ("one", "two"):
        Path(f"{name}.wasm").write_bytes(Path("builtin.wasm").read_bytes() + b"\0\4\3" + name.encode())
    plugin("keygen", "release")
    plugin("sign", "one.wasm", "--key", "release")


def pipeline(reference: str, least: int = 400) -> dict[str, Any]:
    stage = {"from": "in", "plugin": "f", "config": {"field": "status", "gte": least}, "to": "out"}
    topics = {"in": {"partitions": 1}, "out": {"partitions": 1}}
    return {"pipeline": "p", "topics": topics, "plugins": {"f": reference}, "stages": {"keep": stage}}


def kept(least: int = 400) -> list[str]:
    return [line for line in LINES if json.loads(line)["status"] >= least]


def running(node: Node) -> str | None:
    """Returns the sha-256 of the active version of the plugin."""
    listed = json.loads(node.run("plugin", "list", "--json")).get("p", {}).get("f", {"versions": []})
    return next((of["sha256"] for of in listed["versions"] if of["number"] == listed["active"]), None)


def check_output(node: Node, expected: list[str]) -> None:
    node.run("produce", "-t", "in", stdin="\n".join(LINES))
    until_at_least(lambda: len(node.records("out")), len(expected), "the output is complete")
    equal(expected, [value for _, value in node.records("out")])


def call(node: Node, path: str, body: dict[str, Any] | None = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{node.admin}{path}", data, {"content-type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=WAIT_MAX) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{path} answers {error.code}: {error.read().decode()}") from None


def skopeo_reads_and_copies_what_push_writes(registry: Registry) -> None:
    pushed = plugin("push", "one.wasm", f"oci://{registry.host}/a/b:1")
    equal(pushed, plugin("push", "one.wasm", f"oci://{registry.host}/a/b:1"))
    source = f"docker://{registry.host}/a/b:1"
    raw = tool("skopeo", "inspect", "--tls-verify=false", "--raw", source)
    equal(f"sha256:{hashlib.sha256(raw.encode()).hexdigest()}", pushed["digest"])
    copy = ["skopeo", "--insecure-policy", "copy", "--src-tls-verify=false", "--dest-tls-verify=false"]
    tool(*copy, source, "dir:copied")
    equal(sha256("one.wasm"), sha256(f"copied/{sha256('one.wasm')}"))
    config = json.loads(Path("copied", json.loads(raw)["config"]["digest"].removeprefix("sha256:")).read_text())
    equal(("wasm", "wasip2"), (config["architecture"], config["os"]))
    assert all(any("millstream:" in name for name in names) for names in config["component"].values()), config

    tool(*copy, "dir:copied", f"docker://{registry.host}/mirror:2")
    pulled = plugin("pull", f"oci://{registry.host}/mirror:2", "--keys", "release.pub")
    equal((pushed["digest"], sha256("one.wasm")), (pulled["digest"], sha256("mirror.wasm")))
    equal(sha256("one.wasm.sig"), sha256("mirror.wasm.sig"))

    plugin("push", "two.wasm", f"oci://{registry.host}/mirror:2")
    refused("it has no signature", "plugin", "pull", f"oci://{registry.host}/mirror:2", "--keys", "release.pub")
    equal(sha256("one.wasm"), sha256("mirror.wasm"))
    plugin("pull", f"oci://{registry.host}/mirror:2")
    equal((sha256("two.wasm"), False), (sha256("mirror.wasm"), Path("mirror.wasm.sig").exists()))


def bad_input_is_refused(registry: Registry) -> None:
    base = f"oci://{registry.host}/bad"
    refused("has no such manifest", "plugin", "pull", f"{base}:none")
    refused("has no such manifest", "plugin", "pull", f"{base}@sha256:{'0' * 64}")
    refused("the reference has a login", "plugin", "pull", f"oci://ada:{PASSWORD}@{registry.host}/bad")
    refused("can't be reached", "plugin", "inspect", f"oci://127.0.0.1:{free_port()}/bad")
    refused("release.pub: ", "plugin", "push", "release.pub", base)

    Path("damaged.wasm").write_bytes(Path("one.wasm").read_bytes() + b"\0\2\1x")
    shutil.copy("one.wasm.sig", "damaged.wasm.sig")
    refused("the signature belongs to another file", "plugin", "push", "damaged.wasm", base)
    Path("damaged.wasm.sig").unlink()
    blob = registry.blob(plugin("push", "damaged.wasm", base)["sha256"])
    blob.write_bytes(blob.read_bytes()[:-1] + b"y")
    refused("the layer has the digest", "plugin", "pull", base)
    assert not Path("bad.wasm").exists()

    tool("tar", "-cf", "layer.tar", "release.pub")
    for kind in ("oci", "v2s2"):
        copy = ["skopeo", "--insecure-policy", "copy", "--dest-tls-verify=false", "--format", kind]
        tool(*copy, "tarball:layer.tar", f"docker://{registry.host}/bad:{kind}")
        refused("it is a container image", "plugin", "pull", f"{base}:{kind}")


def a_login_over_tls_comes_from_flags_the_environment_or_docker(_: Registry) -> None:
    with Registry(login=True, tls=True) as registry:
        reference = f"oci://{registry.host}/private:1"
        refused("MILLSTREAM_OCI_CA", "plugin", "push", "one.wasm", reference)
        push = ["push", "one.wasm", reference, "--ca", registry.authority]
        refused(f"docker login {registry.host}", "plugin", *push)
        push += ["--username", "ada", "--password-stdin"]
        refused("refuses the login", "plugin", *push, stdin=PASSWORD + "x")
        digest = plugin(*push, stdin=PASSWORD + "\r\n")["digest"]

        login = {"MILLSTREAM_OCI_USERNAME": "ada", "MILLSTREAM_OCI_PASSWORD": PASSWORD}
        with environment(MILLSTREAM_OCI_CA=registry.authority, MILLSTREAM_OCI_REGISTRY=registry.host, **login):
            equal(digest, plugin("pull", reference)["digest"])

        with environment(SSL_CERT_FILE=registry.authority, DOCKER_CONFIG=str(registry.directory)):
            config = registry.directory / "config.json"
            options = ["--authfile", str(config), "--cert-dir", str(registry.directory / "certs")]
            tool("skopeo", "login", *options, "-u", "ada", "--password-stdin", registry.host, stdin=PASSWORD)
            equal(digest, plugin("pull", reference)["digest"])

            auth = {"auth": base64.b64encode(f"ada:{PASSWORD}".encode()).decode()}
            config.write_text(json.dumps({"auths": {f"{REMOTE}:{registry.port}": auth}}))
            Tunnel.port = registry.port
            with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as proxy:
                threading.Thread(target=proxy.serve_forever, daemon=True).start()
                with environment(HTTPS_PROXY=f"http://127.0.0.1:{proxy.server_address[1]}"):
                    equal(digest, plugin("pull", f"oci://{REMOTE}:{registry.port}/private:1")["digest"])
                proxy.shutdown()
            assert Tunnel.count > 0


def plain_http_beyond_loopback_needs_a_flag(_: Registry) -> None:
    with Registry(login=True) as registry:
        host = f"{REMOTE}:{registry.port}"
        login = ["--username", "ada", "--password-stdin"]
        push = ["push", "one.wasm", f"oci://{host}/private:1", *login]
        refused(f"MILLSTREAM_OCI_PLAIN_HTTP={host}", "plugin", *push, stdin=PASSWORD)
        digest = plugin(*push, "--plain-http", stdin=PASSWORD)["digest"]
        equal(digest, plugin("pull", f"oci://{registry.host}/private:1", *login, stdin=PASSWORD)["digest"])


def apply_pins_a_signed_plugin(_: Registry) -> None:
    policy = {"plugin.signature.policy": "required", "plugin.signature.keys": str(Path("release.pub").resolve())}
    with Registry() as registry, Node(policy) as node:
        reference = f"oci://{registry.host}/filter:1"
        first = plugin("push", "one.wasm", reference)
        file = node.write(pipeline(reference))
        assert f"{reference} has the digest {first['digest']}" in node.run("plan", file)
        equal(first["digest"], json.loads(node.run("apply", file, "--json"))["pulled"][0]["digest"])
        node.run("plan", file, "--exit-code")
        check_output(node, kept())

        plugin("push", "two.wasm", reference)
        refused("it has no signature", "apply", file, "--admin", node.admin)
        second = plugin("sign", reference, "--key", "release")
        planned = node.attempt("plan", file, "--exit-code")
        assert planned.returncode == 4 and second["digest"] in planned.stdout, planned
        assert f"the tag has moved: sha256 {first['sha256'][:12]} -> {second['sha256'][:12]}" in planned.stdout

        registry.kill()
        refused("can't be reached", "apply", file, "--admin", node.admin)
        node.kill()
        node.start()
        equal(sha256("one.wasm"), running(node))
        check_output(node, kept() * 2)

        # The console's editor sends these requests.
        applied = call(node, "/v1/pipelines/p/file")
        edited = applied["text"].replace('"gte": 400', '"gte": 500')
        request = {"file": "p.yaml", "text": edited, "plugins": applied["plugins"]}
        call(node, "/v1/pipelines", request)
        check_output(node, kept() * 2 + kept(500))
        other = request | {"text": applied["text"].replace("filter:1", "filter:2")}
        assert "a node does not pull" in call(node, "/v1/pipelines/validate", other)[0]["remedy"]

        # The cache has what the plan has pulled.
        node.run("plugin", "deploy", "p/f", f"{reference}@{second['digest']}")
        equal(sha256("two.wasm"), running(node))


def a_directory_of_pipelines_keeps_its_pins(_: Registry) -> None:
    file = Path(tempfile.mkdtemp(dir=".")) / "p.yaml"
    with Registry() as registry:
        reference = f"oci://{registry.host}/filter"
        plugin("push", "one.wasm", f"{reference}:1")
        file.write_text(json.dumps(pipeline(f"{reference}:1")))
        with Node(flags=["--pipelines", str(file.parent)]) as node:
            equal(sha256("one.wasm"), eventually(lambda: running(node), "the file is applied"))
            for tag in (1, 2):
                plugin("push", "two.wasm", f"{reference}:{tag}")
            node.stop()
            file.write_text(json.dumps(pipeline(f"{reference}:1", 500)))
            node.start()
            eventually(lambda: '"gte": 500' in call(node, "/v1/pipelines/p/file")["text"], "the change is applied")
            equal(sha256("one.wasm"), running(node))
            file.write_text(json.dumps(pipeline(f"{reference}:2", 500)))
            eventually(lambda: running(node) == sha256("two.wasm"), "the new tag is pulled")


def commands_without_a_node_take_references(registry: Registry) -> None:
    reference = f"oci://{registry.host}/filter:1"
    pushed = plugin("push", "one.wasm", reference)
    found = plugin("inspect", reference, "--keys", "release.pub")
    equal((pushed["digest"], "release"), (found["digest"], found["signature"]["trusted_as"]))
    program = os.environ["MILLSTREAM"]
    inputs, outputs = ([{"value": line} for line in lines] for lines in (LINES, kept()))
    case = {"name": "keeps", "config": {"field": "status", "gte": 400}, "input": inputs, "output": outputs}
    Path("case.json").write_text(json.dumps(case))
    tool(program, "plugin", "test", reference, "case.json")
    Path("p.yaml").write_text(json.dumps(pipeline(reference)))
    Path("p.test.yaml").write_text(json.dumps([{"name": "keeps", "input": {"in": inputs}, "output": {"out": outputs}}]))
    tool(program, "test", "p.yaml")
    assert reference in tool(program, "pipeline", "schema", "p.yaml")


def run_keeps_its_tags_when_it_reloads(_: Registry) -> None:
    with Registry() as registry:
        reference = f"oci://{registry.host}/filter:1"
        plugin("push", "one.wasm", reference)
        ends = {"sources": {"lines": {"plugin": "builtin:stdin", "to": "in"}}}
        ends["sinks"] = {"print": {"plugin": "builtin:stdout", "from": "out"}}
        file, log, out = Path("run.yaml"), Path("run.log"), Path("run.out")
        file.write_text(json.dumps(pipeline(reference) | ends))
        command = [os.environ["MILLSTREAM"], "run", str(file)]
        with (
            log.open("w") as stderr,
            out.open("w") as stdout,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=stdout, stderr=stderr, text=True) as process,
        ):

            def check(expected: list[str]) -> None:
                print(*LINES, sep="\n", file=process.stdin, flush=True)
                until_at_least(lambda: out.read_text().count("\n"), len(expected), "the output is complete")
                equal(expected, out.read_text().splitlines())

            try:
                check(kept())
                registry.kill()
                file.write_text(json.dumps(pipeline(reference, 500) | ends))
                eventually(lambda: "applied run.yaml" in log.read_text(), "the change is applied")
                check(kept() + kept(500))
                file.write_text(json.dumps(pipeline(reference + "0") | ends))
                eventually(lambda: "its last version keeps running" in log.read_text(), "the change is refused")
                check(kept() + kept(500) * 2)
            finally:
                process.terminate()


def main() -> None:
    if not all(map(shutil.which, ["docker-registry", "skopeo", "htpasswd", "openssl"])):
        apt_install("docker-registry", "skopeo", "apache2-utils", "openssl")
    tests = [
        skopeo_reads_and_copies_what_push_writes,
        bad_input_is_refused,
        a_login_over_tls_comes_from_flags_the_environment_or_docker,
        plain_http_beyond_loopback_needs_a_flag,
        apply_pins_a_signed_plugin,
        not_in_gate(a_directory_of_pipelines_keeps_its_pins),
        not_in_gate(commands_without_a_node_take_references),
        not_in_gate(run_keeps_its_tags_when_it_reloads),
    ]
    # The tests use neither the logins nor the proxies of the user, and of the cache only the compiled plugins.
    for name in list(os.environ):
        if name.upper().endswith("_PROXY") or name.startswith(("MILLSTREAM_OCI_", "REGISTRY_")):
            del os.environ[name]
    compiled = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "millstream/compiled"
    compiled.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="oci-") as home, Registry() as registry:
        os.chdir(home)
        Path("millstream").mkdir()
        Path("millstream/compiled").symlink_to(compiled)
        homes = ["HOME", "DOCKER_CONFIG", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR"]
        os.environ.update(dict.fromkeys(homes, home), MILLSTREAM_OCI_TIMEOUT="5m")
        make_files(registry)
        run_tests(tests, registry)


if __name__ == "__main__":
    main()
