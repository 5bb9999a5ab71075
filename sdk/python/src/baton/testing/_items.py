"""Collections in memory."""

import json
from typing import Any

from .._errors import InvalidRequestError
from .._protocol import Message

_ITEMS_MAX = 1000
_PAGE_BYTES_MAX = 512 << 10


class Items:
    """The collections of a session. It applies edits and serves reads as a node does."""

    def __init__(self, base: "Items | None" = None) -> None:
        """Begins as a copy of `base`."""
        self._collections: dict[str, dict[Any, Message]] = (
            {name: dict(items) for name, items in base._collections.items()} if base else {}
        )
        #: The number of the last item of each list.
        self.lists: dict[str, int] = dict(base.lists) if base else {}

    def apply(self, edits: list[Message]) -> None:
        for edit in edits:
            op, name = edit["op"], edit.get("list") or edit["map"]
            items, item = (
                self._collections.setdefault(name, {}),
                {k: v for k, v in edit.items() if k in ("number", "key", "value", "bytes")},
            )
            if op == "append":
                item["number"] = self.lists[name] = self.lists.get(name, 0) + 1
            elif op == "set" and "list" in edit and edit["number"] not in items:
                raise InvalidRequestError("bad_key", f"the list {name!r} has no item {edit['number']}")
            if op in ("append", "set"):
                items[item.get("key") or item["number"]] = item
            elif op == "delete":
                items.pop(edit["key"], None)
            elif op == "trim":
                for number in [n for n in items if n <= edit["number"]][:_ITEMS_MAX]:
                    del items[number]
            else:
                items.clear()
                self.lists.pop(name, None)

    def all(self, name: str) -> dict[Any, Message]:
        """Returns the items of a collection by number or key, in order."""
        return dict(sorted(self._collections.get(name, {}).items()))

    def read(self, select: Message) -> Message:
        name = output_list(**select["output"]) if "output" in select else select.get("list") or select["map"]
        items = self._collections.get(name, {})
        if "number" in select or "key" in select:
            item = items.get(select.get("key") or select["number"])
            return {"items": [item] if item else []}
        if "limit" not in select:
            return {"count": len(items), "last": self.lists.get(name, 0)}
        if "map" in select:
            places = [
                key for key in items if key.startswith(select.get("prefix", "")) and key > select.get("after", "")
            ]
        else:
            places = [n for n in items if select.get("after", 0) < n < select.get("before", n + 1)]
        page: list[Message] = []
        size = 0
        for place in sorted(places, reverse=select.get("reverse", False))[: select["limit"]]:
            item = items[place]
            size += len(item["bytes"]) * 3 // 4 if "bytes" in item else len(json.dumps(item["value"]))
            if page and size > _PAGE_BYTES_MAX:
                break
            page.append(item)
        return {"items": page, "more": len(page) < len(places)}


def output_list(name: str, key: str) -> str:
    """Returns the name of the list of a task's outputs."""
    return f"{name}/{key}"
