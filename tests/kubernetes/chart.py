"""Checks the chart with `helm lint`, and the objects that `helm template` makes."""

import json
import os
import re
import shutil

from checks import equal, run_tests
from programs import CHART, NAME, NAMESPACE, PACKAGING, VARIANTS, WITH_BUCKETS, Object, find, helm, refused, render, run


def properties(values: Object) -> dict[str, str]:
    lines = find(render(values), "ConfigMap")["data"]["server.properties"].splitlines()
    return dict(line.split("=", 1) for line in lines)


def lint_passes() -> None:
    for values in VARIANTS:
        run("helm", "lint", "--strict", CHART, "-f", "-", stdin=json.dumps(values))


def the_chart_and_the_compose_file_name_this_release() -> None:
    version = run(os.environ["MILLSTREAM"], "--version").split()[1]
    [container] = find(render({}), "StatefulSet")["spec"]["template"]["spec"]["containers"]
    equal(f"millstream:{version}", container["image"])
    assert f":-millstream:{version}}}" in (PACKAGING / "compose/compose.yaml").read_text()


def scaling_changes_neither_the_seeds_nor_the_pods() -> None:
    three, seven = (render({"replicas": count, "external": {"enabled": True}}) for count in (3, 7))
    equal(*(find(objects, "StatefulSet")["spec"]["template"] for objects in (three, seven)))
    equal(*(find(objects, "ConfigMap")["data"]["server.properties"] for objects in (three, seven)))
    equal(31096, find(seven, "Service", f"{NAME}-6-outside")["spec"]["ports"][0]["nodePort"])


def another_configuration_replaces_the_pods() -> None:
    changes: list[Object] = [
        {"external": {"enabled": True}},
        {"external": {"enabled": True, "firstNodePort": 32000}},
        {"external": {"enabled": True}, "config": {"num.partitions": 6}},
    ]
    equal(3, len({json.dumps(find(render(values), "StatefulSet")["spec"]["template"]) for values in changes}))


def settings_keep_their_values() -> None:
    config = {
        "log.retention.ms": 604800000,
        "auto.create.topics.enable": False,
        "log.cleaner.min.cleanable.ratio": 0.25,
        "sasl.enabled.mechanisms": ["PLAIN", "SCRAM-SHA-512"],
        "ssl.principal.mapping.rules": "RULE:^CN=(\\w+)$/$1/,\nDEFAULT",
        "config.providers": "env",
        "min.insync.replicas": None,
    }
    found = properties({"config": config, "external": {"enabled": True}})
    rules = r"RULE:^CN=(\\w+)$/$1/,\nDEFAULT"
    expected = ["604800000", "false", "0.25", "PLAIN,SCRAM-SHA-512", rules, "outside,env", None]
    equal(expected, [found.get(key) for key in config])


def buckets_and_plugins_get_their_settings_and_files() -> None:
    assert not [key for key in properties({}) if key.startswith(("aws.", "s3.", "backup.", "remote.", "plugin."))]
    found = properties(WITH_BUCKETS)
    equal(15, len(found) - len(properties({})))
    equal(("2592000000", "s3://lake/a,s3://lake/b"), (found["backup.retention.ms"], found["plugin.s3.urls"]))
    pod = find(render(WITH_BUCKETS), "StatefulSet")["spec"]["template"]["spec"]
    [container] = pod["containers"]
    found |= {one["name"]: one.get("value") for one in container["env"]}
    volumes = {volume["name"] for volume in pod["volumes"]}
    mounted = tuple(mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] in volumes)
    for key in ("s3.ca.file", "plugin.http.ca.file", "plugin.secrets.dir", "AWS_WEB_IDENTITY_TOKEN_FILE"):
        assert found[key].startswith(mounted), key


def an_empty_list_of_peers_lets_nobody_in() -> None:
    rules = find(render({"networkPolicy": {"clients": [], "admin": []}}), "NetworkPolicy")["spec"]["ingress"]
    selector = find(render({}), "StatefulSet")["spec"]["selector"]
    equal([{"from": [{"podSelector": selector}]}], rules)


def an_existing_secret_makes_rendering_repeatable() -> None:
    values = {"security": {"existingSecret": "mine"}}
    equal(render(values), render(values))


def wrong_values_are_refused() -> None:
    monitored = {"serviceMonitor": {"enabled": True}}
    cases: list[tuple[Object, str]] = [
        ({"replicas": 2}, "replicas"),
        ({"backup": {"url": "bucket/prefix"}}, "url"),
        ({"backup": {"interval": "1h"}}, "needs backup.url"),
        ({"aws": {"credentials": "instance", "existingSecret": "keys"}}, "set either"),
        ({"aws": {"roleArn": "r"}}, "needs aws.credentials=web-identity"),
        ({"replica": 5}, "replica"),
        ({"persistence": {"size": "50"}}, "size"),
        ({"config": {"log": {"retention": {"ms": 1}}}}, "config"),
        ({"config": {"cluster.seeds": "a:1"}}, "the chart sets cluster.seeds itself"),
        ({"external": {"enabled": True, "type": "LoadBalancer"}}, "set external.domain or external.hosts"),
        ({"external": {"enabled": True, "hosts": ["a", "b"]}}, "name one for each of the 3 replicas"),
        ({"prometheusRule": {"enabled": True}}, "set serviceMonitor.enabled=true"),
        (monitored | {"prometheusRule": {"enabled": True, "disabledAlerts": ["Typo"]}}, "no such alert"),
    ]
    for values, words in cases:
        refused(helm("template", values), words)


def the_alerts_are_those_of_the_prometheus_directory() -> None:
    # A chart can only read its own files, and helm warns of links.
    original, copy = PACKAGING / "prometheus/alerts.yaml", CHART / "files/alerts.yaml"
    if os.environ.get("MILLSTREAM_UPDATE"):
        shutil.copy(original, copy)
    assert original.read_text() == copy.read_text(), f"copy {original} to {copy}"
    rule = {"enabled": True, "disabledAlerts": ["MillstreamBrokerDown"]}
    spec = find(render({"serviceMonitor": {"enabled": True}, "prometheusRule": rule}), "PrometheusRule")["spec"]
    count = original.read_text().count("- alert:") - 1
    assert f"{count} rules found" in run("promtool", "check", "rules", "/dev/stdin", stdin=json.dumps(spec))
    expressions = " ".join(one["expr"] for group in spec["groups"] for one in group["rules"])
    equal({f'job="{NAME}-brokers",namespace="{NAMESPACE}"'}, set(re.findall(r'\{(\w+="[^"]*",?[^,}]*)', expressions)))


if __name__ == "__main__":
    run_tests(
        [
            lint_passes,
            the_chart_and_the_compose_file_name_this_release,
            scaling_changes_neither_the_seeds_nor_the_pods,
            another_configuration_replaces_the_pods,
            settings_keep_their_values,
            buckets_and_plugins_get_their_settings_and_files,
            an_empty_list_of_peers_lets_nobody_in,
            an_existing_secret_makes_rendering_repeatable,
            wrong_values_are_refused,
            the_alerts_are_those_of_the_prometheus_directory,
        ]
    )
