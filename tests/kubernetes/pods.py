"""Runs the pods of the chart as processes, and uses them as the notes of the release say."""

import base64
import json
import re
import secrets
import shlex
import shutil
from pathlib import Path

from certificates import Certificates
from checks import equal, eventually, not_in_gate, run_tests
from containers import OUTSIDE, Container, Machine
from kubelet import Kubernetes
from programs import NAME, NAMESPACE, WITH_BUCKETS, Object, attempt, find, helm, refused, run

LOGIN = ("login", "--password-file", "/etc/millstream/secrets/admin-password")
SETTINGS = ("--client-config", "/client/client.conf", "-X", "ssl.ca.location=/client/ca.crt")


def follow_the_notes(cluster: Kubernetes, values: Object) -> tuple[Path, str, str]:
    """Runs the commands of the notes. Returns the directory with their files, and the addresses inside and outside."""
    notes = helm("install", values, "--dry-run=client").stdout.partition("\nNOTES:\n")[2]
    [(secret, data)] = cluster.secrets.items() or [("none", {"admin-password": ""})]
    kubectl = f"""kubectl() {{
        shift 2
        case "$*" in
            "exec {NAME}-0 -- "* | "exec -i {NAME}-0 -- "*)
                until [ "$1" = -- ]; do shift; done
                {shlex.join(cluster.pods[0].command())} "${{@:2}}" ;;
            "get secret {secret} -o jsonpath={{.data.admin-password}}") echo {data["admin-password"]} ;;
            "create secret generic "*) printf '%s\\n' "${{@:4}}" > created ;;
            "rollout status "* | "get pods "* | "port-forward "*) ;;
            *) return 1 ;;
        esac
    }}"""
    directory = cluster.machine.make_directory("volumes/client", 0o755)
    script = "\n".join([kubectl, *re.findall(r"^  (\S.*)", notes, re.MULTILINE)])
    run("bash", "-euo", "pipefail", "-c", script, cwd=directory)
    inside, outside = (re.findall(rf"{words}: +(\S+)", notes) for words in ("in Kubernetes", "from outside"))
    return directory, inside[0], re.sub(r"NODE_OF_POD_\d+", OUTSIDE, "".join(outside))


class Orders:
    """A topic to which several clients write, and the records that the cluster has acknowledged."""

    def __init__(self, *clients: tuple[Container, tuple[str, ...]]) -> None:
        self.clients = clients
        self.sent: list[str] = []
        client, flags = clients[0]
        client.run("topic", "create", "orders", "--partitions", "6", *flags)

    def send(self) -> None:
        for client, flags in self.clients:
            numbers = range(len(self.sent), len(self.sent) + 100)
            client.run("produce", "-t", "orders", "-k", "=", *flags, stdin="".join(f"{n}=order {n}\n" for n in numbers))
            self.sent += [f"order {number}" for number in numbers]

    def check(self) -> None:
        for client, flags in self.clients:
            # A new leader shows the last records when its followers have reported.
            def read_all(client: Container = client, flags: tuple[str, ...] = flags) -> list[str] | None:
                done = client.attempt("consume", "-t", "orders", "--from", "beginning", "--until-end", *flags)
                return done.stdout.splitlines() if done.stdout.count("\n") >= len(self.sent) else None

            equal(sorted(self.sent), sorted(eventually(read_all, "a client reads all records")))


def connect(cluster: Kubernetes, values: Object, settings: tuple[str, ...] = SETTINGS) -> Orders:
    cluster.wait_until_ready()
    directory, inside, outside = follow_the_notes(cluster, values)
    addresses = [(network, address) for network, address in [("inside", inside), ("outside", outside)] if address]
    return Orders(*((cluster.client(network, directory), ("-b", address, *settings)) for network, address in addresses))


def cluster_id(cluster: Kubernetes) -> str:
    """Returns the id on which all brokers agree, when they have no problems."""
    ids = set()
    for pod in cluster.pods.values():
        eventually(lambda pod=pod: pod.attempt(*LOGIN).returncode == 0, f"admin logs in at {pod.name}")
        eventually(lambda pod=pod: pod.attempt("cluster", "status", "--check").returncode == 0, "all is well")
        status = json.loads(pod.run("cluster", "status", "--json"))
        equal(len(cluster.pods), len(status["brokers"]))
        ids.add(status["cluster_id"])
    [only] = ids
    return str(only)


def pods_form_a_cluster_for_clients_inside_and_outside(machine: Machine) -> None:
    values = {"external": {"enabled": True}, "serviceMonitor": {"enabled": True}}
    with Kubernetes(machine, values) as cluster:
        for index in (2, 0):
            pod = cluster.start(index)
            assert pod.probe("livenessProbe") and not pod.probe("readinessProbe")
        cluster.start(1)
        orders = connect(cluster, values)
        orders.send()
        orders.check()
        cluster_id(cluster)
        outside, flags = orders.clients[1]
        refused(outside.attempt("topic", "list", *flags, "-X", "sasl.password=wrong"), "the login failed")

        # Prometheus scrapes each pod at its address, with the Secret that the notes make.
        [endpoint] = find(cluster.objects, "ServiceMonitor")["spec"]["endpoints"]
        directory = machine.directory / "volumes/client"
        name, *words = (directory / "created").read_text().splitlines()
        equal(name, endpoint["basicAuth"]["password"]["name"])
        literals = dict(word.split("=", 2)[1:] for word in words if word.startswith("--from-literal"))
        login = ":".join(literals[endpoint["basicAuth"][part]["key"]] for part in ("username", "password"))
        tls, pod = endpoint["tlsConfig"], cluster.pods[2]
        server = f"{tls['serverName']}:{pod.port(endpoint['port'])}"
        curl = [*cluster.clients[0].prefix, "curl", "--noproxy", "*", "--resolve", f"{server}:{pod.host.address}"]
        curl += ["--cacert", str(directory / tls["ca"]["secret"]["key"]), f"https://{server}{endpoint['path']}"]
        eventually(lambda: "millstream_build_info" in attempt(*curl, "--user", login).stdout, "Prometheus gets metrics")
        refused(attempt(*curl, "--fail"), "401")


def records_survive_restarts_an_empty_volume_and_scaling(machine: Machine) -> None:
    annotations = {"external-dns.alpha.kubernetes.io/hostname": "{host}"}
    external = {"enabled": True, "type": "LoadBalancer", "domain": "example.org", "annotations": annotations}
    values: Object = {"external": external}
    with Kubernetes(machine, values) as cluster:
        for index in (1, 2, 0):
            cluster.start(index)
        orders = connect(cluster, values)
        first_id = cluster_id(cluster)
        orders.send()

        cluster.upgrade(values | {"config": {"num.partitions": 4}})
        for index in (2, 1, 0):
            cluster.delete(index)
            # With min.insync.replicas=2, this needs the pod that was replaced last.
            orders.send()
            cluster.start(index)
            cluster.wait_until_ready()
        orders.check()

        cluster.delete(0)
        shutil.rmtree(cluster.claim(0))
        cluster.start(0)
        cluster.wait_until_ready()
        cluster.delete(1)
        orders.send()
        orders.check()
        cluster.start(1)

        cluster.upgrade(values | {"replicas": 4})
        cluster.start(3)
        cluster.wait_until_ready()
        cluster.pods[0].run(*LOGIN)
        cluster.pods[0].run("cluster", "move", "--balance")
        equal(first_id, cluster_id(cluster))
        orders.check()
        cluster.pods[0].run("cluster", "move", "--from", "3")
        cluster.delete(3)
        eventually(lambda: cluster.pods[0].attempt("cluster", "remove", "3").returncode == 0, "broker 3 is removed")

        for index in (0, 1, 2):
            cluster.pods[index].kill()
            cluster.pods.pop(index).host.remove()
        # Some storage drivers do this at each mount, whatever fsGroupChangePolicy says.
        run("chmod", "-R", "g+rwX", cluster.claim(1))
        for index in (2, 1, 0):
            cluster.start(index)
        cluster.wait_until_ready()
        orders.check()
        equal(first_id, cluster_id(cluster))


def an_existing_secret_is_replaced_in_three_rolling_restarts(machine: Machine) -> None:
    def values(*keys: str) -> Object:
        return {"security": {"existingSecret": "mine", "clusterSecretKeys": keys}}

    with Kubernetes(machine, values("old")) as cluster:
        texts = {key: secrets.token_hex(32) + "\n" for key in ("old", "new", "admin-password")}
        cluster.secrets["mine"] = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
        for index in (0, 1, 2):
            cluster.start(index)
        orders = connect(cluster, values("old"))
        for keys in [("old", "new"), ("new", "old"), ("new",)]:
            orders.send()
            cluster.upgrade(values(*keys))
            cluster.roll()
            if keys[0] == "old":
                follow_the_notes(cluster, values(*keys))
        orders.check()


def a_cluster_runs_without_security(machine: Machine) -> None:
    values = {"security": {"enabled": False}, "external": {"enabled": True, "hosts": [OUTSIDE] * 3}}
    with Kubernetes(machine, values) as cluster:
        for index in (0, 2, 1):
            cluster.start(index)
        orders = connect(cluster, values, settings=())
        orders.send()
        orders.check()
        orders.clients[0][0].run("cluster", "status", "--admin", f"{NAME}.{NAMESPACE}.svc:9644")


def pipelines_get_the_secrets_and_folders_of_the_values(machine: Machine) -> None:
    values = WITH_BUCKETS | {"security": {"enabled": False}, "aws": {"existingSecret": "keys"}}
    with Kubernetes(machine, values) as cluster:
        authority = Certificates(machine.make_directory("volumes/ca", 0o700)).directory / "root.crt"
        cluster.secrets["ca"] = {"ca.crt": base64.b64encode(authority.read_bytes()).decode()}
        cluster.secrets["keys"] = {"AWS_ACCESS_KEY_ID": "YQ==", "AWS_SECRET_ACCESS_KEY": "YQ=="}
        cluster.secrets["connectors"] = {"password": "YQ=="}
        for index in (0, 1, 2):
            cluster.start(index)
        cluster.wait_until_ready()
        grants = {"secrets": "password", "s3": "s3://lake/a/orders"}
        pipeline = {
            "pipeline": "lake",
            "topics": {"orders": {"partitions": 1}},
            "plugins": {"out": {"file": "builtin:s3", "config": {"bucket": "lake"}, "grants": grants}},
            "sinks": {"out": {"from": "orders", "plugin": "out"}},
        }
        (cluster.claim(0) / "lake.yaml").write_text(json.dumps(pipeline))
        cluster.pods[0].run("plan", "/var/lib/millstream/lake.yaml")
        # No store runs. The node gets this far only with its keys.
        refused(cluster.pods[0].attempt("backup", "list"), "https://127.0.0.1:9000 does not answer")


if __name__ == "__main__":
    long_tests = [
        records_survive_restarts_an_empty_volume_and_scaling,
        an_existing_secret_is_replaced_in_three_rolling_restarts,
        a_cluster_runs_without_security,
        pipelines_get_the_secrets_and_folders_of_the_values,
    ]
    with Machine() as the_machine:
        run_tests([pods_form_a_cluster_for_clients_inside_and_outside, *map(not_in_gate, long_tests)], the_machine)
