"""Imports the plugin in its engine. That finds mistakes early, and makes bytecode for the engine's Python version."""

import json
import platform
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import wasmtime
from wasmtime import _ffi, component

from . import tools
from .bootstrap import ROOT
from .world import INTERFACES

# Wasmtime's baseline compiler, for which its Python package has no name.
WINCH = 2
STACK_BYTES = 1 << 20


@dataclass
class Report:
    """The result of `millstream._report`."""

    bytecode: dict[str, bytes]
    schema: dict[str, Any] | None = None
    error: str | None = None
    missing: list[str] | None = None


def run(engine_dir: Path, project: Path, mounts: dict[str, Path]) -> Report:
    """Calls `init`, with these directories below the SDK's root."""
    config = wasmtime.Config()
    config.max_wasm_stack = STACK_BYTES
    if platform.machine() == "x86_64":
        _ffi.wasmtime_config_strategy_set(config.ptr(), WINCH)
    engine = wasmtime.Engine(config)
    code = load(engine, engine_dir)

    with tempfile.TemporaryDirectory() as name:
        wasi = wasmtime.WasiConfig()
        wasi.inherit_stderr()
        wasi.preopen_dir(str(project), "/", fs_mutable=False)
        wasi.preopen_dir(str(engine_dir), ROOT, fs_mutable=False)
        for path, directory in mounts.items():
            wasi.preopen_dir(str(directory), f"{ROOT}/{path}", fs_mutable=False)
        wasi.preopen_dir(name, f"{ROOT}/report")
        store = wasmtime.Store(engine)
        store.set_wasi(wasi)
        instance = link(engine, code).instantiate(store, code)
        interface = code.get_export_index(INTERFACES["run"]) or code.get_export_index(INTERFACES["transform-batch"])
        index = code.get_export_index("init", interface)
        init = instance.get_func(store, index) if index else None
        assert init, "each world exports init"
        try:
            init(store, "null")
        except wasmtime.WasmtimeError as error:
            raise tools.BuildError(f"importing plugin.py crashes: {str(error).strip().splitlines()[-1]}") from None
        files = {file.name: file.read_bytes() for file in sorted(Path(name).iterdir())}
    findings = json.loads(files.pop("report.json"))
    return Report(files, **findings)


def load(engine: wasmtime.Engine, engine_dir: Path) -> component.Component:
    def fill(directory: Path) -> None:
        code = component.Component.from_file(engine, engine_dir / "engine.wasm")
        (directory / "engine.cwasm").write_bytes(code.serialize())

    file = tools.cached(engine_dir / "compiled", platform.machine(), fill) / "engine.cwasm"
    try:
        return component.Component.deserialize_file(engine, str(file))
    except wasmtime.WasmtimeError:
        # The cache was copied from a machine with another CPU.
        return component.Component.from_file(engine, engine_dir / "engine.wasm")


def link(engine: wasmtime.Engine, code: component.Component) -> component.Linker:
    """Defines WASI and the contract. `millstream._report` keeps the plugin from calling the contract."""

    def refuse(*_: object) -> None:
        raise tools.BuildError("plugin.py calls the host while it is imported: move that call into a function")

    linker = component.Linker(engine)
    linker.add_wasip2()
    with linker.root() as root:
        for number, (name, interface) in enumerate(code.type.imports(engine).items()):
            if name.startswith("millstream:") and isinstance(interface.ty, component.ComponentInstanceType):
                with root.add_instance(name) as instance:
                    for item, export in interface.ty.exports(engine).items():
                        if isinstance(export.ty, component.FuncType):
                            instance.add_func(item, refuse)
                        elif isinstance(export.ty, component.ResourceType):
                            instance.add_resource(item, component.ResourceType.host(number), refuse)
    return linker
