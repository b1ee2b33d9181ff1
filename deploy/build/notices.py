#!/usr/bin/env python3
# Run by the scripts that build packages, images and releases. The docstring is the usage message.
"""Collects the licence notices of the third-party software in a package or an image.

    notices.py server FOLDER BINARY     what is linked into this build of the server
    notices.py system FOLDER FILE...    programs and libraries of this host that are shipped with it

All texts come from the sources and packages that the build uses, so they cannot fall behind.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]

README = """\
Corral contains software of others, or is shipped with it. This folder has their licences.

crates.txt   the Rust crates, and the code that they bundle, such as RocksDB and LZ4
rust/        Rust's standard library
system/      libraries and programs of the build host, such as glibc, libstdc++ and OpenSSL

Each file in system/ names a source package and its version. The distribution of the build host
publishes the source code under that name.
"""

# Licence files of the code that a crate bundles in its subdirectories.
BUNDLED = {
    "librocksdb-sys": ["rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb", "rocksdb/util/xxhash.h"],
    "lz4-sys": ["liblz4/lib/LICENSE"],
    "ring": ["third_party/fiat/LICENSE", "src/polyfill/once_cell/LICENSE-MIT"],
    "tikv-jemalloc-sys": ["jemalloc/COPYING"],
}


def output(*command: str, cwd: Path | None = None) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, cwd=cwd).stdout.strip()


def write_server(directory: Path, binary: str) -> None:
    (directory / "README").write_text(README)
    (directory / "crates.txt").write_text(crate_notices(linked_crates()), encoding="utf-8")

    (directory / "rust").mkdir(exist_ok=True)
    for file in [rust_documents() / "COPYRIGHT-library.html", *rust_documents().glob("licenses/*")]:
        shutil.copyfile(file, directory / "rust" / file.name)

    if "INTERP" not in output("readelf", "--program-headers", binary):
        write_system(directory, static_libraries())


def rust_documents() -> Path:
    return Path(output("rustc", "--print", "sysroot")) / "share/doc/rust"


def static_libraries() -> list[str]:
    """Returns the paths of the host's static libraries that static.sh links."""
    openssl = output("pkg-config", "--static", "--libs-only-l", "libssl").replace("-l", "").split()
    compiler = os.environ.get("CXX", "c++")
    return [output(compiler, f"-print-file-name=lib{name}.a") for name in ["c", "gcc", "stdc++", *openssl]]


def linked_crates() -> list[tuple[str, str]]:
    """Returns the name and version of each third-party crate in the server."""
    tree = ["cargo", "tree", "--locked", "--package=corral", "--edges=normal", "--prefix=none"]
    # `cargo tree` prints a path for this project's own crates.
    lines = [line for line in output(*tree, cwd=ROOT).splitlines() if "(/" not in line]
    return sorted({(name, version[1:]) for name, version, *_ in map(str.split, lines)})


def crate_notices(crates: list[tuple[str, str]]) -> str:
    """Returns each distinct licence text once, headed by the crates to which it applies."""
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", cwd=ROOT))
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}

    users = defaultdict(list)
    for crate in crates:
        package = packages[crate]
        source = package["repository"] or ", ".join(package["authors"])
        for text in licence_texts(package):
            users[text].append(f"{package['name']} {package['version']} ({package['license']}) {source}")
    return "".join("\n".join(["=" * 100, *names, "-" * 100, text, "", ""]) for text, names in users.items())


def licence_texts(package: dict[str, Any]) -> list[str]:
    directory = Path(package["manifest_path"]).parent
    files = [
        path
        for path in sorted(directory.iterdir())
        if re.search("licen[cs]e|^copy|^notice", path.name.lower())
    ]
    texts = [file.read_text(encoding="utf-8") for file in files if file.is_file()]
    if not texts:
        texts = standard_texts(package, re.split(" OR | AND |/", re.sub("[()]", "", package["license"])))

    for name in BUNDLED.get(package["name"], []):
        text = (directory / name).read_text(encoding="utf-8")
        if name.endswith(".h"):
            text = next(
                comment
                for comment in re.findall(r"/\*.*?\*/", text, re.DOTALL)
                if "Redistribution" in comment
            )
        texts.append(f"{name}:\n\n{text}")
    return list(dict.fromkeys(text.replace("\r\n", "\n").strip("\n") for text in texts))


def standard_texts(package: dict[str, Any], licences: list[str]) -> list[str]:
    """Returns Rust's copies of the standard texts, for a crate published without a licence file."""
    files = [rust_documents() / f"licenses/{licence}.txt" for licence in licences]
    texts = [file.read_text(encoding="utf-8") for file in files if file.exists()]
    if not texts or (" AND " in package["license"] and len(texts) < len(files)):
        sys.exit(f"found no text for the licence of the crate {package['name']}: {package['license']}")
    return texts


def write_system(directory: Path, files: list[str]) -> None:
    (directory / "system").mkdir(exist_ok=True)
    describe = debian_package if shutil.which("dpkg-query") and debian_owner("/bin/bash") else rpm_package

    for file in files:
        package = describe(file)
        if not package:
            sys.exit(f"found no licence for {file}: install it from a package of this host's distribution")

        name, source, licences = package
        text = b"\n".join([f"Source package: {source}\n".encode(), *map(Path.read_bytes, licences)])
        (directory / "system" / f"{name}.txt").write_bytes(text)

        # Debian's copyright files refer to the long licences by path.
        for common in set(re.findall(rb"/usr/share/common-licenses/[\w.-]*\w", text)):
            path = Path(common.decode())
            if path.exists():
                (directory / "system/common-licenses").mkdir(exist_ok=True)
                shutil.copyfile(path, directory / "system/common-licenses" / path.name)


def debian_package(file: str) -> tuple[str, str, list[Path]] | None:
    """Returns the name, source package and licence files of the package that owns the file."""
    owner = debian_owner(file)
    if not owner:
        return None
    name = owner.split(":")[0]
    source = output("dpkg-query", "--show", "--showformat=${source:Package} ${source:Version}", owner)
    return name, source, [Path("/usr/share/doc", name, "copyright")]


def debian_owner(file: str) -> str | None:
    # dpkg knows some files only by their paths from before /bin and /lib were merged into /usr.
    path = os.path.realpath(file)
    search = ["dpkg-query", "--search", path, path.removeprefix("/usr")]
    lines = subprocess.run(search, capture_output=True, text=True, check=False).stdout.splitlines()
    return next((re.split(", |: ", line)[0] for line in lines if not line.startswith("diversion")), None)


def rpm_package(file: str) -> tuple[str, str, list[Path]] | None:
    """Like `debian_package`. Often only one of the packages built from a source has the licences."""
    query = ["rpm", "--query", "--queryformat=%{NAME} %{SOURCERPM}\n"]
    owner = subprocess.run([*query, "--file", file], capture_output=True, text=True, check=False)
    if owner.returncode:
        return None

    name, source = owner.stdout.split()[:2]
    related = [
        line.split()[0] for line in output(*query, "--all").splitlines() if line.endswith(f" {source}")
    ]
    listed = output("rpm", "--query", "--licensefiles", *related).splitlines()
    licences = [Path(line) for line in listed if os.path.isfile(line)]
    return (name, source, licences) if licences else None


def main() -> None:
    if len(sys.argv) < 4 or sys.argv[1] not in ("server", "system"):
        sys.exit(__doc__)

    directory = Path(sys.argv[2])
    directory.mkdir(parents=True, exist_ok=True)
    if sys.argv[1] == "server":
        write_server(directory, sys.argv[3])
    else:
        write_system(directory, sys.argv[3:])


if __name__ == "__main__":
    main()
