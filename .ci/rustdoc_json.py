"""Prepares rustdoc's JSON for cargo-semver-checks, which follows neither hidden nor cross-crate re-exports."""

from collections.abc import Callable
from typing import TypeAlias, TypedDict, cast

Json: TypeAlias = "dict[str, Json] | list[Json] | str | int | float | None"

# The keys whose integers, or lists of integers, are item IDs.
ID_KEYS = {"id", "items", "impls", "implementations", "variants", "fields", "tuple"}


class Item(TypedDict):
    crate_id: int
    attrs: list[Json]
    links: dict[str, int]
    inner: dict[str, dict[str, Json]]


class Summary(TypedDict):
    """Where an item is defined. The defining crate and its dependents give the same path."""

    crate_id: int
    path: list[str]
    kind: str


class Crate(TypedDict):
    index: dict[str, Item]
    paths: dict[str, Summary]
    external_crates: dict[str, dict[str, Json]]


def reveal_re_exports(crate: Crate) -> None:
    """Makes hidden `pub use` paths count as API. An item that is hidden where it is defined counts only if it is deprecated."""
    for item in crate["index"].values():
        if "use" in item["inner"]:
            item["attrs"] = [attribute for attribute in item["attrs"] if "doc(hidden)" not in str(attribute)]


def renumbered(value: Json, new_id: Callable[[int], int], key: str = "") -> Json:
    if isinstance(value, dict):
        return {name: renumbered(inner, new_id, name) for name, inner in value.items()}
    if isinstance(value, list):
        return [renumbered(inner, new_id, key) for inner in value]
    return new_id(value) if isinstance(value, int) and key in ID_KEYS else value


def merge(facade: Crate, part: Crate) -> None:
    """Adds the items of `part` to `facade`, as if it defined them."""
    known = {(summary["kind"], *summary["path"]): int(id) for id, summary in facade["paths"].items()}
    offset = 1 + max(map(int, [*facade["index"], *facade["paths"]]))
    crate_ids = {str(crate["name"]): int(id) for id, crate in facade["external_crates"].items()}

    def new_id(id: int) -> int:
        summary = part["paths"].get(str(id))
        return known.get((summary["kind"], *summary["path"]), id + offset) if summary else id + offset

    def new_crate_id(id: int) -> int:
        if id == 0:
            return 0
        crate = part["external_crates"][str(id)]
        merged_id = crate_ids.setdefault(str(crate["name"]), 1 + max(crate_ids.values()))
        facade["external_crates"][str(merged_id)] = crate
        return merged_id

    for id, summary in part["paths"].items():
        if summary["crate_id"] == 0 or str(new_id(int(id))) not in facade["paths"]:
            facade["paths"][str(new_id(int(id)))] = {**summary, "crate_id": new_crate_id(summary["crate_id"])}
    for id, original in part["index"].items():
        if original["crate_id"] == 0 or str(new_id(int(id))) not in facade["index"]:
            item = cast(Item, renumbered(cast(Json, original), new_id))
            item["crate_id"], item["links"] = new_crate_id(item["crate_id"]), {}
            if "module" in item["inner"]:
                item["inner"]["module"]["is_crate"] = False
            facade["index"][str(new_id(int(id)))] = item
