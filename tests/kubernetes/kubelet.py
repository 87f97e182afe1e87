"""Plays Kubernetes for the objects of the chart: pods, their volumes and probes, names, Services and the policy.

Everything about a broker is read from the rendered objects.
"""

import base64
import re
import shutil
from pathlib import Path

from checks import WAIT_MAX, eventually
from containers import ENTRYPOINT, INSIDE, OUTSIDE, Container, Host, Machine
from programs import NAME, NAMESPACE, Object, attempt, find, render, run


def selects(selector: dict[str, str], labels: dict[str, str]) -> bool:
    return selector.items() <= labels.items()


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


class Pod(Container):
    spec: Object
    labels: dict[str, str]
    host: Host
    is_ready = False

    def port(self, name: str) -> int:
        return int(next(port["containerPort"] for port in self.spec["ports"] if port["name"] == name))

    def probe(self, kind: str) -> bool:
        """Asks as a kubelet does: from the node, at the pod's address, and without a check of the certificate."""
        self.assert_running()
        get = self.spec[kind]["httpGet"]
        url = f"{get['scheme'].lower()}://{self.host.address}:{self.port(get['port'])}{get['path']}"
        flags = ["--silent", "--fail", "--insecure", "--noproxy", "*", "--user-agent", "kube-probe/1.34"]
        return attempt("curl", *flags, "--max-time", "60", url).returncode == 0


class Kubernetes:
    """One release of the chart. Use it with `with`."""

    def __init__(self, machine: Machine, values: Object) -> None:
        self.machine = machine
        self.pods: dict[int, Pod] = {}
        self.clients: list[Host] = []
        self.secrets: dict[str, Object] = {}
        self.upgrade(values)

    def __enter__(self) -> Kubernetes:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        for pod in self.pods.values():
            pod.kill()
            if failure:
                print(f"--- the log of {pod.name}\n{pod.log()}")
        shutil.rmtree(self.machine.directory / "volumes", ignore_errors=True)

    def upgrade(self, values: Object) -> None:
        """Replaces the objects, and no pod. A Secret that exists stays, as it does with helm."""
        self.objects = render(values)
        for secret in self.all("Secret"):
            self.secrets.setdefault(secret["metadata"]["name"], secret["data"])
        self.set = find(self.objects, "StatefulSet")["spec"]

    def all(self, kind: str) -> list[Object]:
        return [one for one in self.objects if one["kind"] == kind]

    def claim(self, index: int) -> Path:
        return self.machine.directory / "volumes" / f"data-{NAME}-{index}"

    def volume(self, index: int, name: str, group: int) -> Path:
        if any(claim["metadata"]["name"] == name for claim in self.set["volumeClaimTemplates"]):
            self.machine.make_directory(f"volumes/{name}-{NAME}-{index}/lost+found", 0o700)
            return self.machine.make_directory(f"volumes/{name}-{NAME}-{index}", 0o2770, group)
        [volume] = [one for one in self.set["template"]["spec"]["volumes"] if one["name"] == name]
        place = f"volumes/pod-{index}/{name}"
        shutil.rmtree(self.machine.directory / place, ignore_errors=True)
        directory = self.machine.make_directory(place, 0o3777, group)
        if "emptyDir" in volume:
            return directory
        if "configMap" in volume:
            texts = find(self.objects, "ConfigMap", volume["configMap"]["name"])["data"]
            files, mode = {key: text.encode() for key, text in texts.items()}, 0o644
        else:
            data, mode = self.secrets[volume["secret"]["secretName"]], volume["secret"]["defaultMode"]
            items = volume["secret"].get("items") or [{"key": key, "path": key} for key in data]
            files = {item["path"]: base64.b64decode(data[item["key"]]) for item in items}
        # The files belong to root, and lie behind links.
        hidden = self.machine.make_directory(f"{place}/..data", 0o2755, group)
        for key, content in files.items():
            (hidden / key).write_bytes(content)
            (hidden / key).chmod(mode)
            (directory / key).symlink_to(f"..data/{key}")
        return directory

    def start(self, index: int) -> Pod:
        """Starts a pod at a new address, and waits for its startup probe."""
        assert index < self.set["replicas"]
        name, template = f"{NAME}-{index}", self.set["template"]
        [spec] = template["spec"]["containers"]
        context = template["spec"]["securityContext"]
        fields = {"metadata.name": name, "status.hostIP": OUTSIDE}
        variables: dict[str, str] = {}
        for one in spec["env"]:
            value = expand(one["value"], variables) if "value" in one else None
            if secret := one.get("valueFrom", {}).get("secretKeyRef"):
                value = base64.b64decode(self.secrets[secret["name"]][secret["key"]]).decode()
            variables[one["name"]] = value or fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        mounts = [
            (self.volume(index, one["name"], context["fsGroup"]), one["mountPath"], one.get("readOnly", False))
            for one in spec["volumeMounts"]
        ]
        groups = (context["runAsGroup"], context["fsGroup"])
        pod = Pod(self.machine, name, Host("inside"), variables, mounts, context["runAsUser"], groups)
        pod.spec, pod.labels = spec, template["metadata"]["labels"] | {"statefulset.kubernetes.io/pod-name": name}
        pod.start([ENTRYPOINT, *(expand(word, variables) for word in spec["args"])])
        self.pods[index] = pod
        # The pod's name resolves only now, as DNS is late in Kubernetes too.
        eventually(lambda: pod.probe("startupProbe"), f"{name} passes its startup probe")
        self.publish()
        return pod

    def delete(self, index: int) -> None:
        self.pods[index].stop()
        self.pods.pop(index).host.remove()
        self.publish()

    def wait_until_ready(self) -> None:
        for pod in self.pods.values():
            eventually(lambda pod=pod: pod.probe("readinessProbe"), f"{pod.name} is ready", WAIT_MAX)
            assert pod.probe("livenessProbe")
            pod.is_ready = True
        self.publish()

    def roll(self) -> None:
        """Replaces the pods as a StatefulSet does: from the last to the first, each when all are ready."""
        for index in sorted(self.pods, reverse=True):
            self.delete(index)
            self.start(index)
            self.wait_until_ready()

    def client(self, network: str, directory: Path) -> Container:
        """Returns a client with this directory at /client. Inside, it is a pod of the release's namespace."""
        host = Host(network)
        if network == "inside":
            self.clients.append(host)
        self.publish()
        return Container(self.machine, "client", host, mounts=[(directory, "/client", True)], user=0)

    def publish(self) -> None:
        """Brings the names, the ports of the node and the packet filters up to date."""
        names, ports = [], {}
        for number, service in enumerate(self.all("Service")):
            spec, name = service["spec"], f"{service['metadata']['name']}.{NAMESPACE}.svc"
            for pod in self.pods.values():
                if not selects(spec["selector"], pod.labels) or not (
                    pod.is_ready or spec.get("publishNotReadyAddresses")
                ):
                    continue
                names.append((name, pod.host.address))
                if service["metadata"]["name"] == self.set["serviceName"]:
                    names.append((f"{pod.name}.{name}.cluster.local", pod.host.address))
                port = spec["ports"][0]
                target = (pod.host.address, pod.port(port["targetPort"]))
                if spec.get("type") == "NodePort":
                    ports[OUTSIDE, port["nodePort"]] = target
                if spec.get("type") == "LoadBalancer":
                    address = f"{OUTSIDE[:-1]}{number + 2}"
                    run("ip", "address", "replace", f"{address}/32", "dev", "outside")
                    names.append(
                        (service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"], address)
                    )
                    ports[address, port["port"]] = target
        for pod in self.pods.values():
            self.enforce(find(self.objects, "NetworkPolicy")["spec"], pod)
        self.machine.set_names(names)
        self.machine.forward(ports)

    def enforce(self, policy: Object, pod: Pod) -> None:
        assert selects(policy["podSelector"]["matchLabels"], pod.labels)
        peers = [(other.host, other.labels) for other in self.pods.values()] + [(host, {}) for host in self.clients]
        rules = ["iif lo", "ct state established,related", f"ip saddr {INSIDE}"]
        for rule in policy["ingress"]:
            ports = [f"tcp dport {port['port']}" for port in rule.get("ports", [])] or [""]
            sources = [
                f"ip saddr {host.address}"
                for peer in rule.get("from", [])
                for host, labels in peers
                if selects(peer["podSelector"].get("matchLabels", {}), labels)
            ]
            rules += [f"{source} {port}" for source in (sources if "from" in rule else [""]) for port in ports]
        chain = "type filter hook input priority 0; policy drop; " + "".join(f"{rule} accept; " for rule in rules)
        run(*pod.host.prefix, "nft", "-f", "-", stdin=f"flush ruleset\ntable ip admit {{\nchain in {{ {chain} }}\n}}\n")
