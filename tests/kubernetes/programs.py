"""Runs programs for the tests of this directory, and renders the chart."""

import json
import subprocess
from pathlib import Path
from typing import Any

import yaml

from checks import WAIT_MAX

PACKAGING = Path(__file__).resolve().parents[2] / "packaging"
CHART = PACKAGING / "helm/millstream"
RELEASE, NAMESPACE = "shop", "streams"
# The name that the chart gives its objects.
NAME = "shop-millstream"

Object = dict[str, Any]


def attempt(*command: str | Path, stdin: str = "", **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=WAIT_MAX, **options)


def run(*command: str | Path, stdin: str = "", **options: Any) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = attempt(*command, stdin=stdin, **options)
    assert done.returncode == 0, f"{' '.join(map(str, command))[-500:]}:\n{done.stdout}{done.stderr}"
    return done.stdout


def refused(done: subprocess.CompletedProcess[str], words: str) -> None:
    assert done.returncode != 0 and words in done.stderr, f"expected {words!r}, and got:\n{done.stdout}{done.stderr}"


def helm(verb: str, values: Object, *flags: str) -> subprocess.CompletedProcess[str]:
    return attempt("helm", verb, RELEASE, CHART, "-n", NAMESPACE, "-f", "-", *flags, stdin=json.dumps(values))


def render(values: Object) -> list[Object]:
    """Returns the objects that `helm template` makes."""
    done = helm("template", values)
    assert done.returncode == 0, done.stderr
    return [one for one in yaml.safe_load_all(done.stdout) if one]


def find(objects: list[Object], kind: str, name: str = NAME) -> Object:
    [found] = [one for one in objects if (one["kind"], one["metadata"]["name"]) == (kind, name)]
    return found


# Together, these values use each branch of the templates.
WITH_BUCKETS: Object = {
    "backup": {"url": "s3://b/prod", "interval": "6h", "retention": 2592000000},
    "tieredStorage": {"url": "s3://b/prod"},
    "s3": {"region": "eu-west-1", "endpoint": "https://127.0.0.1:9000", "kmsKeyId": "alias/k", "caSecret": "ca"},
    "aws": {"credentials": "web-identity", "roleArn": "arn:aws:iam::123456789012:role/r"},
    "plugins": {
        "existingSecret": "connectors",
        "privateNetworks": True,
        "caSecret": "ca",
        "readDirs": ["/tmp"],
        "writeDirs": ["/tmp"],
        "s3Urls": ["s3://lake/a", "s3://lake/b"],
    },
}
VARIANTS: list[Object] = [
    {},
    {
        "external": {"enabled": True},
        "serviceMonitor": {"enabled": True, "labels": {"release": "monitoring"}},
        "prometheusRule": {"enabled": True},
    },
    {
        "replicas": 5,
        "aws": {"existingSecret": "keys"},
        "image": {"repository": "registry.example.org/millstream", "digest": "sha256:" + "0" * 64},
        "imagePullSecrets": [{"name": "registry"}],
        "security": {"existingSecret": "mine", "clusterSecretKeys": ["new", "old"], "extraNames": ["*.example.org"]},
        "persistence": {"size": "1Ti", "storageClass": "fast"},
        "external": {
            "enabled": True,
            "type": "LoadBalancer",
            "domain": "example.org",
            "sourceRanges": ["203.0.113.0/24"],
            "loadBalancerClass": "example.org/balancer",
            "annotations": {"example.org/name": "{pod} at {host}"},
        },
        "podAntiAffinity": "preferred",
        "affinity": {"nodeAffinity": {}},
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "brokers", "operator": "Exists"}],
        "serviceAccount": {"annotations": {"example.org/role": "broker"}},
        "extraEnv": [{"name": "MILLSTREAM_LOG", "value": "debug"}],
        "extraVolumes": [{"name": "more", "secret": {"secretName": "more"}}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/etc/millstream/more"}],
        "podLabels": {"team": "data"},
        "podAnnotations": {"example.org/owner": "data"},
        "commonLabels": {"cost": "7"},
    },
    {
        "security": {"enabled": False},
        "external": {"enabled": True, "hosts": ["a.example.org", "b.example.org", "203.0.113.7"]},
        "networkPolicy": {"enabled": False},
        "podDisruptionBudget": {"enabled": False},
        "serviceAccount": {"create": False},
        "serviceMonitor": {"enabled": True},
        "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
    },
    WITH_BUCKETS,
]
