"""Installs and upgrades the chart on a real kube-apiserver. Without controllers and kubelets, no pod runs there."""

import contextlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from checks import WAIT_MAX, equal, eventually, run_tests
from programs import NAME, NAMESPACE, RELEASE, VARIANTS, Object, attempt, find, helm, refused, render, run

KUBECTL = ("kubectl", "-n", NAMESPACE)


@contextlib.contextmanager
def api_server(directory: Path) -> Iterator[None]:
    """Runs etcd and the server. They have this script's network to themselves, so their ports are free."""
    run("ip", "link", "set", "lo", "up")
    key, tokens, config = directory / "key.pem", directory / "tokens.csv", directory / "kubeconfig"
    run("openssl", "genrsa", "-out", key, "2048")
    tokens.write_text("token-of-tests,tester,1,system:masters\n")
    flags = {
        "etcd-servers": "http://127.0.0.1:2379",
        "cert-dir": directory,
        "bind-address": "127.0.0.1",
        "advertise-address": "192.0.2.1",
        "service-cluster-ip-range": "10.96.0.0/16",
        "token-auth-file": tokens,
        "service-account-issuer": "https://example.org",
        "service-account-key-file": key,
        "service-account-signing-key-file": key,
        # Both admission plugins rely on controllers.
        "disable-admission-plugins": "ServiceAccount,StorageObjectInUseProtection",
    }
    os.environ["KUBECONFIG"] = str(config)
    config.touch(mode=0o600)
    authority = f"--certificate-authority={directory}/apiserver.crt"
    run("kubectl", "config", "set-cluster", "test", "--server=https://127.0.0.1:6443", authority)
    run("kubectl", "config", "set-credentials", "test", "--token=token-of-tests")
    run("kubectl", "config", "set-context", "test", "--cluster=test", "--user=test")
    run("kubectl", "config", "use-context", "test")
    etcd = ["etcd", f"--data-dir={directory}/etcd"]
    server = ["kube-apiserver", *(f"--{name}={value}" for name, value in flags.items())]
    with (directory / "log").open("w") as log:
        processes = [subprocess.Popen(command, stdout=log, stderr=log) for command in (etcd, server)]

    def is_ready() -> bool:
        assert all(process.poll() is None for process in processes), (directory / "log").read_text()[-3000:]
        return attempt("kubectl", "get", "--raw", "/readyz").returncode == 0

    try:
        eventually(is_ready, "the API server starts", WAIT_MAX)
        run("kubectl", "create", "namespace", NAMESPACE)
        run("kubectl", "label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def send(*flags: str, objects: list[Object]) -> subprocess.CompletedProcess[str]:
    return attempt(
        *KUBECTL, *flags, "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    )


def get(kind: str) -> Object:
    return dict(json.loads(run(*KUBECTL, "get", kind, NAME, "-o", "json")))


def install(values: Object) -> None:
    done = helm("upgrade", values, "--install")
    assert done.returncode == 0, done.stderr


def kubernetes_accepts_all_objects_and_the_pod_is_restricted() -> None:
    for values in VARIANTS:
        # The Prometheus Operator has the schemas of its objects.
        objects = [one for one in render(values) if not one["apiVersion"].startswith("monitoring.")]
        spec = find(objects, "StatefulSet")["spec"]
        # The server checks a pod more thoroughly than a template.
        pod = json.loads(json.dumps(spec["template"])) | {"apiVersion": "v1", "kind": "Pod"}
        pod["metadata"]["name"] = f"{NAME}-0"
        pod["spec"]["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
        flags = ("create", "--dry-run=server", "--validate=strict", "--warnings-as-errors")
        done = send(*flags, objects=[*objects, pod, *spec["volumeClaimTemplates"]])
        assert done.returncode == 0, done.stderr
    del pod["spec"]["containers"][0]["securityContext"]
    refused(send(*flags, objects=[pod]), "violates PodSecurity")


def the_secret_lasts_as_long_as_the_volumes() -> None:
    install({})
    secret = get("secret")["data"]
    [claim] = get("statefulset")["spec"]["volumeClaimTemplates"]
    claim["metadata"]["name"] += f"-{NAME}-0"
    equal(0, send("create", objects=[claim]).returncode)

    install({"replicas": 5, "external": {"enabled": True}, "config": {"num.partitions": 6}, "commonLabels": {"a": "b"}})
    equal((5, secret), (get("statefulset")["spec"]["replicas"], get("secret")["data"]))
    refused(helm("upgrade", {"security": {"enabled": False}}), "was installed with security.enabled=true")
    refused(send("apply", objects=[find(render({}), "Secret")]), "immutable")

    run("helm", "uninstall", RELEASE, "-n", NAMESPACE)
    install({})
    equal(secret, get("secret")["data"])

    run(*KUBECTL, "delete", "secret", NAME)
    refused(helm("upgrade", {}), "Restore the Secret")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, api_server(Path(temporary)):
        run_tests([kubernetes_accepts_all_objects_and_the_pod_is_restricted, the_secret_lasts_as_long_as_the_volumes])
