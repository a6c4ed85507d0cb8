"""Finds the links and examples of Markdown pages."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

TARGET = re.compile(r'(?:\]\(|^\[[^\]^]+\]: +|\b(?:src|href)=")([^\s)"]+)', re.M)
CODE = re.compile(r"(`+)(?:[^\n]|\n(?!\n))+?\1")
FENCED = re.compile(r"^ *```.*?^ *```$", re.M | re.S)


def prose(page: Path) -> str:
    return FENCED.sub("", page.read_text())


def without_code(text: str) -> str:
    """Masks the code blocks and spans, keeping the offsets of the other text."""
    for code in (FENCED, CODE):
        text = code.sub(lambda found: "x" * len(found[0]), text)
    return text


def links(text: str) -> Iterator[re.Match[str]]:
    """The first group of each match is a link's target."""
    return TARGET.finditer(without_code(text))


def targets(text: str) -> list[str]:
    return [link[1] for link in links(text)]


def first_example(readme: Path) -> tuple[str, str]:
    """A README's install lines, and the program that they must be enough for."""
    text = readme.read_text()
    install = re.search(r"^```sh\n([^`]*?^cargo add .*?)^```$", text, re.M | re.S)
    code = re.search(r"^```rust\S*\n(.*?)^```$", text, re.M | re.S)
    if not install or not code:
        sys.exit(f"{readme} needs an sh block of `cargo add` lines and a rust block")
    return install[1], code[1]


def programs(readme: Path) -> list[str]:
    """A README's examples that have a `main`."""
    return [code for code in re.findall(r"^```rust\S*\n(.*?)^```$", readme.read_text(), re.M | re.S) if "fn main(" in code]
