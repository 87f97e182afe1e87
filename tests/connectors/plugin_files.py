"""The built-in plugins as a user's files, under names that tell the host nothing."""

import json
import shutil
from collections.abc import Callable
from typing import Any

from captured import Row
from node import Node


class PluginFiles:
    """Takes the components from a node, and keeps them in its directory. `builtin:stdin` and `builtin:stdout` are parts
    of the host, so they have no file. `only` names the plugins, if not all are needed."""

    def __init__(self, node: Node, *only: str) -> None:
        listed = json.loads(node.run("plugin", "list", "--builtin", "--json"))
        self.roles = {plugin["name"]: plugin["role"] for plugin in listed if not only or plugin["name"] in only}
        self.aliases = {name: f"own{number}" for number, name in enumerate(self.roles)}
        self.paths = {name: str(node.directory / f"{alias}.wasm") for name, alias in self.aliases.items()}
        self.hashes: dict[str, str] = {}
        # A node stores each plugin that a pipeline declares.
        plugins = {alias: name for name, alias in self.aliases.items()}
        stages = {"copy": {"from": "shelf.in", "to": "shelf.out"}}
        topics: Row = {"shelf.in": {}, "shelf.out": {}}
        node.apply({"pipeline": "shelf", "topics": topics, "plugins": plugins, "stages": stages})
        for alias, plugin in json.loads(node.request("GET", "versions"))["shelf"].items():
            path = self.paths[plugins[alias]]
            self.hashes[path] = plugin["versions"][0]["sha256"]
            shutil.copy(node.directory / f"data/plugins/{self.hashes[path]}.wasm", path)

    def rewrite(self, pipeline: Row, is_chosen: Callable[[], bool] = lambda: True) -> Row:
        """Returns the pipeline with files in the place of built-in plugins. `is_chosen` decides for each place."""
        declared = {}

        def replace(value: Any, names: dict[str, str]) -> Any:
            if isinstance(value, dict):
                return {key: replace(part, names) for key, part in value.items()}
            if isinstance(value, list):
                return [replace(part, names) for part in value]
            if value not in names or not is_chosen():
                return value
            if names is self.aliases:
                declared[names[value]] = self.paths[value]
            return names[value]

        parts = {key: replace(part, self.paths if key == "plugins" else self.aliases) for key, part in pipeline.items()}
        return parts | {"plugins": parts.get("plugins", {}) | declared}
