"""Makes the copy of the published crates that `.ci/publish` packages, with links and install lines that work outside the repository."""

import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from pages import links
from workspace import ROOT

GUIDE = ROOT / "docs/guide"
IMAGE_SUFFIXES = {".svg", ".png"}
# A sentence on installing from a checkout. A full stop before a letter or a digit, as in 1.85, does not end a sentence.
IN_SENTENCE = r"(?:[^.\n]|\.(?=\w)|\n(?![\n`]{2}))"
CHECKOUT_SENTENCE = re.compile(
    rf"(?:(?<=\. )|(?<=\.\n)|(?<=\n\n))(?=[\w`])(?!```){IN_SENTENCE}*?(?:\bQUORATE\b|not on crates\.io){IN_SENTENCE}*\.(?!\w) ?"
)


@dataclass
class Source:
    """The commit that the packages' links lead to."""

    repository: str
    commit: str

    def url(self, file: Path) -> str:
        """These are the paths that crates.io assumes for GitHub, GitLab and Bitbucket, but with a commit in place of HEAD."""
        view = "raw" if file.suffix in IMAGE_SUFFIXES else "blob"
        return f"{self.repository}/{view}/{self.commit}/{file.relative_to(ROOT)}"


def repository_files() -> list[Path]:
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, text=True)
    return [ROOT / name for name in listed.splitlines() if (ROOT / name).exists()]


def is_converted_by_the_facade(label: str, target: str) -> bool:
    """Whether crates/quorate/build.rs makes a link of the guide work in rustdoc."""
    return "::" in label or bool(re.fullmatch(r"[\w-]+\.md|.*\.svg", target))


def with_absolute_links(text: str, page: Path, source: Source) -> str:
    # From the end, so that a replacement moves no link that is still to come.
    for link in reversed(list(links(text))):
        target = link[1]
        if re.match(r"https?:|#", target):
            continue
        label = text[: link.start()].rpartition("[")[2]
        if page.parent == GUIDE and is_converted_by_the_facade(label, target):
            continue
        name, separator, anchor = target.partition("#")
        url = source.url((page.parent / name).resolve()) + separator + anchor
        text = text[: link.start(1)] + url + text[link.end(1) :]
    return text


def with_registry_installs(text: str) -> str:
    text = re.sub(r'(cargo install) --path "\$QUORATE/crates/([\w-]+)"', r"\1 quorate-\2", text)
    text = re.sub(r'(cargo add .*?) --path "\$QUORATE/crates/[\w-]+"', r"\1", text)
    return CHECKOUT_SENTENCE.sub("", text)


def crate_manifest(text: str, source: Source) -> str:
    """Adds the repository, and takes out the tests. Many need a crate that is not published, or that is published later."""
    text = text.replace("[package]\n", f'[package]\nrepository = "{source.repository}"\n', 1)
    text = re.sub(r"^\[\[(?:test|bench)\]\]\n(?:.+\n)*", "", text, flags=re.M)
    # A dependency with only a path is a dev-dependency, which Cargo leaves out of a package too.
    text = re.sub(r"^quorate[\w-]* = \{ path = .*\n", "", text, flags=re.M)
    library = re.search(r"^\[lib\]\n((?:.+\n)*)", text, re.M)
    settings = ""
    if library:
        settings = re.sub(r"^(?:test|doctest|bench) = .*\n", "", library[1], flags=re.M)
        text = text.replace(library[0], "")
    return f"{text}\n[lib]\n{settings}test = false\ndoctest = false\nbench = false\n"


def root_manifest(text: str) -> str:
    text = re.sub(r"^default-members = \[.*?\]\n", "", text, flags=re.M | re.S)
    text = re.sub(r"^members = \[.*?\]\n", 'members = ["crates/*"]\n', text, flags=re.M | re.S)
    # The other profiles name packages that are not in the copy.
    return text.partition("[profile.dev.package]")[0]


def stage_file(file: Path, copy: Path, source: Source) -> None:
    """A symlink becomes a file, and a page's links are relative to where the page really is."""
    copy.parent.mkdir(parents=True, exist_ok=True)
    if file.suffix == ".md":
        copy.write_text(with_absolute_links(with_registry_installs(file.read_text()), file.resolve(), source))
    elif file.name == "Cargo.toml":
        copy.write_text(crate_manifest(file.read_text(), source))
    else:
        shutil.copyfile(file, copy)


def stage(destination: Path, source: Source) -> None:
    shutil.rmtree(destination, ignore_errors=True)
    files = repository_files()
    for file in files:
        path = file.relative_to(ROOT)
        if path.parts[0] != "crates":
            continue
        if file.is_dir():
            for linked in files:
                if linked.parent == file.resolve():
                    stage_file(linked, destination / path / linked.name, source)
        else:
            stage_file(file, destination / path, source)
    (destination / "Cargo.toml").write_text(root_manifest((ROOT / "Cargo.toml").read_text()))
    shutil.copyfile(ROOT / "Cargo.lock", destination / "Cargo.lock")
