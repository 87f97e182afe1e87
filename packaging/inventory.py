"""Lists the parts of a release's binary, as an SBOM in CycloneDX's format and as a file of licenses.

`cargo tree` names the crates that are linked into the binary and into its built-in plugins. The C libraries come with
some of these crates, and the console names its libraries itself. A scanner of Cargo.lock would miss both, and would add
the crates of tests and of other systems. packaging/release runs this script in the root of the repository.
"""

import argparse
import json
import os
import platform
import re
import subprocess
import uuid
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from cyclonedx.model import Property
from cyclonedx.model.bom import Bom
from cyclonedx.model.component import Component, ComponentType
from cyclonedx.model.license import LicenseExpression
from cyclonedx.output.json import JsonV1Dot6
from packageurl import PackageURL

IS_MACOS = platform.system() == "Darwin"
LICENSE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)


@dataclass
class Part:
    name: str
    version: str | None
    license: str | None
    purl: PackageURL | None = None
    cpe: str | None = None
    texts: list[str] = field(default_factory=list)
    needs: set[str] = field(default_factory=set)
    """The keys of other parts."""
    places: set[str] = field(default_factory=set)
    """Some of: binary, plugins, console, image."""

    @property
    def key(self) -> str:
        return str(self.purl) if self.purl else f"{self.name}@{self.version}"


@dataclass(frozen=True)
class CLibrary:
    """A library whose sources are in a crate. Paths are relative to that crate."""

    name: str
    crate: str
    license: str
    license_file: str
    cpe: str
    header: str | None = None
    """A file whose macros have the version. Without one, the crate's version has it after the plus."""
    macros: str = ""


C_LIBRARIES = [
    CLibrary("openssl", "openssl-src", "Apache-2.0", "openssl/LICENSE.txt", "openssl:openssl"),
    CLibrary("librdkafka", "rdkafka-sys", "BSD-2-Clause", "librdkafka/LICENSES.txt", "confluent:librdkafka"),
    CLibrary("zstd", "zstd-sys", "BSD-3-Clause", "zstd/LICENSE", "facebook:zstandard"),
    CLibrary("zlib", "libz-sys", "Zlib", "src/zlib/LICENSE", "zlib:zlib", "src/zlib/zlib.h", "ZLIB_VERSION"),
    CLibrary(
        "lz4",
        "rdkafka-sys",
        "BSD-2-Clause",
        "librdkafka/LICENSE.lz4",
        "lz4_project:lz4",
        "librdkafka/src/lz4.h",
        "LZ4_VERSION_(?:MAJOR|MINOR|RELEASE)",
    ),
    CLibrary(
        "cjson",
        "rdkafka-sys",
        "MIT",
        "librdkafka/LICENSE.cjson",
        "davegamble:cjson",
        "librdkafka/src/cJSON.h",
        "CJSON_VERSION_(?:MAJOR|MINOR|PATCH)",
    ),
]


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip()


class Inventory:
    def __init__(self, binary: Path) -> None:
        self.libraries = run("otool", "-L", binary) if IS_MACOS else run("readelf", "--dynamic", binary)
        self.features = [] if "[libssl.so" in self.libraries else ["--features", "vendored-openssl"]
        metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version", "1", *self.features))
        self.crates: dict[tuple[str, str], Any] = {(c["name"], c["version"]): c for c in metadata["packages"]}
        self.standard_texts = Path(run("rustc", "--print", "sysroot").strip(), "share/doc/rust/licenses")
        self.parts: dict[str, Part] = {}

        target = run("rustc", "--print", "host-tuple").strip()
        [self.root] = self.add_crates("binary", "--target", target, "-p", "millstream", *self.features)
        plugins = [f"--package={name}" for name in builtin_plugins()]
        self.root.needs |= {part.key for part in self.add_crates("plugins", "--target", "wasm32-wasip2", *plugins)}
        for library in C_LIBRARIES:
            if library.name != "openssl" or self.features:
                self.add_c_library(library)
        self.add_toolchain()
        self.add_console()

    def add(self, part: Part, place: str, parent: Part | None) -> Part:
        part = self.parts.setdefault(part.key, part)
        part.places.add(place)
        if parent:
            parent.needs.add(part.key)
        return part

    def add_crates(self, place: str, *selection: str) -> list[Part]:
        """Adds the crates that are linked into some packages, and returns these packages."""
        tree = run("cargo", "tree", "--locked", "--edges", "normal,no-proc-macro", "--prefix", "depth", *selection)
        roots: list[Part] = []
        path: list[Part] = []
        for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
            del path[int(depth) :]
            path.append(self.add(self.crate_part(self.crates[name, version]), place, path[-1] if path else None))
            if depth == "0":
                roots.append(path[0])
        return roots

    def crate_part(self, crate: Any) -> Part:
        # Old crates write a slash for OR.
        part = Part(crate["name"], crate["version"], re.sub(" */ *", " OR ", crate["license"]))
        # Our own crates are in no registry.
        if crate["source"]:
            part.purl = PackageURL("cargo", name=part.name, version=part.version)
            files = sorted(Path(crate["manifest_path"]).parent.iterdir())
            part.texts = [read(path) for path in files if LICENSE_FILE.match(path.name) and path.is_file()]
            if not part.texts:
                authors = [f"Authors: {', '.join(crate['authors'])}"] if crate["authors"] else []
                part.texts = authors + self.texts_of(crate["license"])
        return part

    def texts_of(self, expression: str) -> list[str]:
        """Returns the standard texts of licenses, for a part that comes without its own."""
        names = [word for word in re.findall(r"[\w.-]+", expression) if word not in ("AND", "OR", "WITH")]
        return [read(self.standard_texts / f"{name}.txt") for name in names]

    def add_c_library(self, library: CLibrary) -> None:
        [crate] = [crate for (name, _), crate in self.crates.items() if name == library.crate]
        directory = Path(crate["manifest_path"]).parent
        if library.header:
            numbers = re.findall(rf'#define {library.macros} +"?([\d.]+)', read(directory / library.header))
        else:
            numbers = re.findall(r"\+\D*([\d.]+)", crate["version"])
        if not numbers:
            raise SystemExit(f"error: {library.crate} has no version of {library.name}: see C_LIBRARIES in {__file__}")
        version = ".".join(numbers)
        purl = PackageURL("generic", name=library.name, version=version)
        cpe = f"cpe:2.3:a:{library.cpe}:{version}:*:*:*:*:*:*:*"
        part = Part(library.name, version, library.license, purl, cpe, [read(directory / library.license_file)])
        self.add(part, "binary", self.parts.get(self.crate_part(crate).key, self.root))

    def add_toolchain(self) -> None:
        """Adds the libraries that the compilers link. Only Rust's own has a known version."""
        rust = Part("rust-std", run("rustc", "--version").split()[1], "MIT OR Apache-2.0")
        rust.texts = ["See RUST-LICENSES.html."]
        self.add(rust, "binary", self.root)
        self.add(rust, "plugins", self.root)
        linked = [("wasi-libc", "MIT AND BSD-2-Clause AND Apache-2.0 WITH LLVM-exception", "plugins")]
        # macOS has its own unwinder.
        if not IS_MACOS and "[libgcc_s.so" not in self.libraries:
            linked.append(("libunwind", "Apache-2.0 WITH LLVM-exception", "binary"))
        for name, expression, place in linked:
            purl = PackageURL("generic", name=name)
            self.add(Part(name, None, expression, purl, texts=self.texts_of(expression)), place, rust)

    def add_console(self) -> None:
        locked = json.loads(read(Path("node/console/package-lock.json")))["packages"]
        for section in re.split(r"^== ", read(Path("node/console/app/vendor/LICENSES.txt")), flags=re.MULTILINE)[1:]:
            title, _, text = section.partition("\n")
            name, version = title.split()
            scope, _, short_name = name.rpartition("/")
            purl = PackageURL("npm", scope or None, short_name, version)
            part = Part(name, version, locked[f"node_modules/{name}"]["license"], purl, texts=[text.strip()])
            self.add(part, "console", self.root)

    def add_deb(self, path: Path) -> None:
        """Adds a package of the image. Its license is in /usr/share/doc there."""
        shown = run("dpkg-deb", "--show", "--showformat", "${Package} ${Version} ${Architecture}", path)
        name, version, architecture = shown.split()
        system = platform.freedesktop_os_release()
        qualifiers = {"arch": architecture, "distro": f"{system['ID']}-{system.get('VERSION_ID', 'unstable')}"}
        self.add(
            Part(name, version, None, PackageURL("deb", system["ID"], name, version, qualifiers)), "image", self.root
        )

    def sbom(self) -> str:
        """Returns the same text each time for a commit."""
        components = {key: component(part, part is self.root) for key, part in self.parts.items()}
        commit = run("git", "rev-parse", "HEAD").strip()
        identity = " ".join([commit, platform.machine(), *sorted(components)])
        bom = Bom(serial_number=uuid.uuid5(uuid.NAMESPACE_OID, identity))
        bom.metadata.timestamp = datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), UTC)
        bom.metadata.properties.add(Property(name="millstream:commit", value=commit))
        bom.metadata.component = components[self.root.key]
        bom.components.update(found for key, found in components.items() if key != self.root.key)
        for key, part in self.parts.items():
            bom.register_dependency(components[key], [components[needed] for needed in part.needs])
        return JsonV1Dot6(bom).output_as_string(indent=1) + "\n"

    def licenses(self) -> str:
        """Returns each text once, below the names of the parts that it applies to."""
        users: dict[str, list[str]] = {}
        for _, part in sorted(self.parts.items()):
            for text in part.texts:
                users.setdefault(text, []).append(
                    " ".join(filter(None, [part.name, part.version, f"({part.license})"]))
                )
        sections = ["\n".join(["=" * 80, *names, "-" * 80, text]) for text, names in users.items()]
        return "\n\n".join(["Millstream includes the following libraries, under these licenses.", *sections]) + "\n"


def builtin_plugins() -> list[str]:
    [names] = re.findall(r"packages: &\[(.*?)\]", read(Path("plugins/builtin/build.rs")), re.DOTALL)
    return re.findall(r'"(.+?)"', names)


def component(part: Part, is_program: bool) -> Component:
    return Component(
        type=ComponentType.APPLICATION if is_program else ComponentType.LIBRARY,
        bom_ref=part.key,
        name=part.name,
        version=part.version,
        purl=part.purl,
        cpe=part.cpe,
        licenses=[LicenseExpression(part.license)] if part.license else [],
        properties=[Property(name="millstream:in", value=place) for place in part.places],
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--sbom", type=Path, required=True, help="the file for the SBOM")
    parser.add_argument("--licenses", type=Path, help="the file for the licenses")
    parser.add_argument("--debs", type=Path, nargs="*", default=[], help="the packages of the image")
    args = parser.parse_args()
    inventory = Inventory(args.binary)
    for path in args.debs:
        inventory.add_deb(path)
    args.sbom.write_text(inventory.sbom(), encoding="utf-8")
    if args.licenses:
        args.licenses.write_text(inventory.licenses(), encoding="utf-8")


if __name__ == "__main__":
    main()
