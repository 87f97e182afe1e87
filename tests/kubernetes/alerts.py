"""Checks the alerts with promtool, and compares their metrics and labels with those of a node."""

import re
import tempfile
import urllib.request
from collections import defaultdict
from pathlib import Path

import yaml

from checks import PATIENCE, equal, eventually, run_tests
from node import Node
from programs import PACKAGING, run

ALERTS = PACKAGING / "prometheus/alerts.yaml"
TESTS = PACKAGING / "prometheus/alerts.test.yaml"
RULES = [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]
TARGET_LABELS = {"job", "instance", "namespace"}
SELECTOR = re.compile(r"(\w+)\{([^}]*)\}")
LABEL = re.compile(r'(\w+)(!?=)"([^"]*)"')

Metrics = dict[str, list[tuple[dict[str, str], float]]]


def promtool_passes() -> None:
    run("promtool", "check", "rules", ALERTS)
    run("promtool", "test", "rules", TESTS)


def each_alert_is_tested_firing_and_not_firing() -> None:
    outcomes = defaultdict(set)
    for test in yaml.safe_load(TESTS.read_text())["tests"]:
        for case in test["promql_expr_test"]:
            outcomes[re.findall(r'alertname="(\w+)"', case["expr"])[0]].add(bool(case["exp_samples"]))
    equal({rule["alert"]: {True, False} for rule in RULES}, dict(outcomes))


def scrape(node: Node) -> Metrics:
    metrics: Metrics = defaultdict(list, up=[({}, 1.0)])
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{node.admin}/metrics", timeout=PATIENCE) as answer:
        for name, labels, value in re.findall(r"^(\w+)(\{.*\})? (\S+)$", answer.read().decode(), re.MULTILINE):
            metrics[name].append(({key: text for key, _, text in LABEL.findall(labels)}, float(value)))
    return metrics


def metrics_in_trouble(node: Node) -> Metrics:
    """Causes a refused record, a stopped stage and source, and a group's lag, whose series exist only then."""
    stage = {"from": "in", "to": "out", "plugin": "builtin:filter", "config": {"field": "a", "gt": 0}}
    topics = {"in": {"partitions": 1, "config": {"max.message.bytes": 500}}, "out": {"partitions": 1}}
    # The source stops at a file in UTF-16.
    lines = {"file": "builtin:file-lines", "config": {"file": "text"}, "grants": {"files": {"text": "utf-16.txt"}}}
    source = {"plugins": {"lines": lines}, "sources": {"lines": {"plugin": "lines", "to": "out"}}}
    node.apply({"pipeline": "p", "topics": topics, "stages": {"s": stage | {"on_error": "stop"}}} | source)
    assert node.attempt("produce", "-t", "in", stdin="x" * 1000).returncode != 0
    node.run("produce", "-t", "in", stdin="not JSON\nnor this\n")
    node.run("consume", "-t", "in", "-g", "g", "--from", "beginning", "-n", "1")

    def shows_all() -> Metrics | None:
        metrics = scrape(node)
        # MillstreamStageStalled needs a stopped stage to show its lag.
        is_stalled = any(value > 0 for _, value in metrics["millstream_stage_lag"])
        needed = ["millstream_stage_errors_total", "millstream_group_lag_records"]
        return metrics if is_stalled and all(metrics[name] for name in needed) else None

    return eventually(shows_all, "the metrics show the stopped stage and the group")


def a_node_has_the_metrics_and_their_labels() -> None:
    with tempfile.TemporaryDirectory() as directory:
        key, certificate = f"{directory}/key.pem", f"{directory}/certificate.pem"
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext"
        run(*request.split(), "subjectAltName=DNS:millstream-broker", "-keyout", key, "-out", certificate)
        with open(key, "a") as keystore:
            keystore.write(Path(certificate).read_text())
        tls = {"ssl.keystore.location": key, "ssl.truststore.location": certificate}
        files = Path(directory, "files")
        files.mkdir()
        (files / "utf-16.txt").write_text("a line\n", "utf-16")
        with Node(
            tls | {"plugin.files.dirs": str(files), "listener.security.protocol.map": "INTER_BROKER:SSL"}
        ) as node:
            metrics = metrics_in_trouble(node)
    for rule in RULES:
        selectors = SELECTOR.findall(rule["expr"])
        equal(len(re.findall(r"\b(?:millstream_|process_|up\b)", rule["expr"])), len(selectors))
        known = set(TARGET_LABELS)
        for name, matchers in selectors:
            wanted = [matcher for matcher in LABEL.findall(matchers) if matcher[0] != "job"]
            found = [
                labels
                for labels, _ in metrics[name]
                if all(key in labels and (labels[key] == text) == (sign == "=") for key, sign, text in wanted)
            ]
            assert found, f"{rule['alert']}: the node has no {name}{{{matchers}}}, only {metrics[name][:5]}"
            known |= found[0].keys()
        for grouping in re.findall(r"by \(([^)]*)\)", rule["expr"]):
            assert set(grouping.split(", ")) <= known, f"{rule['alert']} groups by labels other than {known}"
            known = set(grouping.split(", "))
        texts = rule["annotations"]["summary"] + " " + rule["annotations"]["description"]
        assert set(re.findall(r"\$labels\.(\w+)", texts)) <= known, f"{rule['alert']} shows labels other than {known}"


if __name__ == "__main__":
    run_tests([promtool_passes, each_alert_is_tested_firing_and_not_firing, a_node_has_the_metrics_and_their_labels])
