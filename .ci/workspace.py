"""Reads a workspace's manifests, and creates projects outside it that depend on its crates as a user's would."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TypedDict

ROOT = Path(__file__).resolve().parent.parent
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")


class Dependency(TypedDict):
    name: str
    rename: str | None
    req: str
    kind: str | None
    source: str | None
    target: str | None
    features: list[str]
    uses_default_features: bool


class Target(TypedDict):
    name: str
    kind: list[str]
    src_path: str
    test: bool


class Package(TypedDict):
    name: str
    version: str
    manifest_path: str
    publish: list[str] | None
    features: dict[str, list[str]]
    dependencies: list[Dependency]
    targets: list[Target]


def run(*command: str | Path, cwd: Path = ROOT, env: Mapping[str, str] | None = None) -> None:
    """Runs a command with the shared target directory, and exits if it fails."""
    environment = {**os.environ, "CARGO_TARGET_DIR": str(TARGET), **(env or {})}
    if subprocess.run(command, cwd=cwd, env=environment, check=False).returncode:
        sys.exit(f"failed in {cwd}: {shlex.join(map(str, command))}")


def members(tree: Path = ROOT) -> list[Package]:
    output = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=tree)
    packages: list[Package] = json.loads(output)["packages"]
    return packages


def is_published(package: Package) -> bool:
    return package["publish"] != []


def published(tree: Path = ROOT) -> list[Package]:
    return [package for package in members(tree) if is_published(package)]


def folder(package: Package) -> Path:
    return Path(package["manifest_path"]).parent


def path_dependencies(packages: list[Package], tree: Path = ROOT, without: Collection[str] = ()) -> str:
    """Manifest lines for the copies of `packages` in `tree`, with all their features except `without`."""
    lines = ""
    for package in packages:
        features = [name for name in package["features"] if name not in without]
        path = tree / "crates" / folder(package).name
        lines += f"{package['name']} = {{ path = '{path}', features = {features} }}\n"
    return lines


def project(name: str, dependencies: str = "", main: str = "fn main() {}\n") -> Path:
    """Creates a package in a workspace of its own. It starts from our lock file and profile, to reuse artifacts."""
    path = TARGET / "ci/outside" / name
    shutil.rmtree(path, ignore_errors=True)
    (path / "src").mkdir(parents=True)
    (path / "src/main.rs").write_text(main)
    profile = "".join(re.findall(r"^\[profile\.dev\b.*\n(?:.+\n)*", (ROOT / "Cargo.toml").read_text(), re.M))
    (path / "Cargo.toml").write_text(
        f'[package]\nname = "{name}"\nedition = "2024"\n'
        f'[workspace]\nmembers = []\n{profile}[dependencies]\n{dependencies}'
    )
    shutil.copy(ROOT / "Cargo.lock", path)
    return path
