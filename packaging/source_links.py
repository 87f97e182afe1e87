"""A preprocessor of mdBook. The site has only docs/, so a link to another file of the sources becomes its path."""

import json
import posixpath
import re
import sys
from typing import Any


def rewrite(chapter: dict[str, Any]) -> None:
    def replace(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(chapter["path"]), link[2]))
        if path.startswith("docs/"):
            return link[0]
        return f"`{path}`" if link[1].strip("`") == path else f"{link[1]} (`{path}`)"

    chapter["content"] = re.sub(r"\[([^\[\]]+)\]\((\.\./[^)#]*)[^)]*\)", replace, chapter["content"])
    rewrite_all(chapter["sub_items"])


def rewrite_all(items: list[Any]) -> None:
    for item in items:
        if "Chapter" in item:
            rewrite(item["Chapter"])


# With arguments, mdBook only asks whether a renderer is supported.
if len(sys.argv) == 1:
    _context, book = json.load(sys.stdin.buffer)
    # mdBook 0.4 uses the second name.
    rewrite_all(book.get("items") or book["sections"])
    json.dump(book, sys.stdout)
