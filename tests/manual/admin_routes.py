"""Renders docs/reference/admin-routes.md from the OpenAPI document of the admin listener."""

import json
import re
from collections.abc import Iterator
from typing import Any

Json = dict[str, Any]
# The schema `true` allows any value.
Schema = Json | bool

INTRODUCTION = """# Admin API routes

This page is generated from the OpenAPI document at `GET /v1/openapi.json`.
[The admin API](admin-api.md) explains logins, errors and limits, and the
[further permissions](admin-api.md#permissions) that some routes need.

Bodies and responses are JSON, unless a route names another format. A `?` marks an optional parameter or field."""

# A route belongs to the first section whose pattern matches the start of its path.
SECTIONS = {
    "Topics and records": r"/v1/(topic|sql)",
    "Consumer groups": r"/v1/group",
    "Dead letters": r"/v1/dead-letters",
    "Plugins and versions": r"/v1/(plugins|versions|limits|pipelines/.*/plugins/)",
    "Pipelines": r"/v1/(pipeline|plans|trials|connection-checks|demo|state)",
    "The cluster": r"/v1/cluster",
    "Logins, users and ACLs": r"/v1/(session|login|tokens|users|acls)",
    "Monitoring and other routes": r"/",
}
METHODS = ("get", "post", "put", "patch", "delete")


def page(openapi: dict[str, Any]) -> str:
    """Returns the page as Markdown: the routes by subject, then the types of their responses."""
    blocks = [INTRODUCTION]
    first_uses: dict[str, str] = {}
    for section in SECTIONS:
        blocks.append(f"## {section}")
        for title, operation in routes_of(section, openapi["paths"]):
            blocks += route_blocks(title, operation, first_uses)
    blocks.append("## Types")
    for name, schema in sorted(openapi["components"]["schemas"].items()):
        kind = type_text(schema)
        blocks += [f"### {name}", description(schema), "" if kind == "object" else f"Type: {kind}."]
        blocks.append("\n".join(members(schema)))
    return "\n\n".join(filter(None, blocks)) + "\n"


def routes_of(section: str, paths: Json) -> Iterator[tuple[str, Json]]:
    for path, operations in sorted(paths.items()):
        if section == next(name for name, pattern in SECTIONS.items() if re.match(pattern, path)):
            for method in sorted(operations, key=METHODS.index):
                yield f"{method.upper()} {path}", operations[method]


def route_blocks(title: str, operation: Json, first_uses: dict[str, str]) -> Iterator[str]:
    yield f"### `{title}`"
    permission = "Needs no login." if operation.get("security") == [] else description(operation)
    yield f"{prose(operation['summary'])}. {permission}".strip()
    for place, label in (("query", "Query parameters:"), ("header", "Headers:")):
        lines = []
        for parameter in operation.get("parameters", []):
            if parameter["in"] == place:
                schema = {"description": parameter.get("description", ""), **parameter["schema"]}
                lines += field(parameter["name"], schema, parameter.get("required", False))
        if lines:
            yield from (label, list_once(lines, title, first_uses))
    if "requestBody" in operation:
        text, lines = content(operation["requestBody"])
        yield from (f"Body: {text}", list_once(lines, title, first_uses))
    statuses = sorted(status for status in operation["responses"] if status.startswith("2"))
    text, lines = content(operation["responses"][statuses[0]])
    yield from (f"Response ({' or '.join(statuses)}): {text}", "\n".join(lines))


def list_once(lines: list[str], title: str, first_uses: dict[str, str]) -> str:
    """Returns the list, or a link if it is long and an earlier route has it. Types of requests have no names."""
    text = "\n".join(lines)
    first = first_uses.setdefault(text, title)
    if first == title or len(lines) <= 3:
        return text
    return f"See [`{first}`](#{anchor(first)})."


def content(message: Json) -> tuple[str, list[str]]:
    """Returns the type and the fields of a body or a response."""
    if "content" not in message:
        return "empty.", []
    [(media_type, media)] = message["content"].items()
    schema = media["schema"]
    kinds = {"application/json": type_text(schema), "application/x-ndjson": f"JSON lines of {type_text(schema)}"}
    kind = kinds.get(media_type, f"`{media_type}`")
    return f"{kind}. {description(schema)}".strip(), members(schema)


def type_text(schema: Schema) -> str:
    return " or ".join(dict.fromkeys(type_names(schema)))


def type_names(schema: Schema) -> list[str]:
    """Returns the alternative types or values of a schema."""
    if isinstance(schema, bool):
        return ["any JSON"]
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return [f"[{name}](#{anchor(name)})"]
    if "const" in schema or "enum" in schema:
        return [literal(value) for value in schema.get("enum", [schema.get("const")])]
    if "type" not in schema:
        parts = variants(schema) + schema.get("allOf", [])
        return [name for part in parts for name in type_names(part)] or ["any JSON"]
    kinds = schema["type"] if isinstance(schema["type"], list) else [schema["type"]]
    inner = element(schema)
    if not inner:
        return kinds
    text = f"({type_text(inner)})" if len(set(type_names(inner))) > 1 else type_text(inner)
    containers = {"array": f"array of {text}", "object": f"map of {text}"}
    return [containers.get(kind, kind) for kind in kinds]


def element(schema: Json) -> Schema:
    """Returns the schema of an array's items or a map's values, and False for other types."""
    if "properties" in schema:
        return False
    with_integer_keys = next(iter(schema.get("patternProperties", {}).values()), False)
    return schema.get("items") or schema.get("additionalProperties") or with_integer_keys


def variants(schema: Json) -> list[Schema]:
    return schema.get("oneOf", []) + schema.get("anyOf", [])


def members(schema: Schema) -> list[str]:
    """Returns the lines of a nested list with the fields and the variants of a schema."""
    if isinstance(schema, bool):
        return []
    lines = []
    for name, member in schema.get("properties", {}).items():
        lines += field(name, member, name in schema.get("required", []))
    for part in [element(schema), *schema.get("allOf", [])]:
        lines += members(part)
    choices = [variant for variant in variants(schema) if type_text(variant) != "null"]
    if len(choices) == 1:
        return lines + members(choices[0])
    if any(members(choice) for choice in choices):
        return [*lines, "- One of:", *indented([line for choice in choices for line in variant_lines(choice)])]
    return lines + [line for choice in choices if description(choice) for line in variant_lines(choice)]


def variant_lines(schema: Schema) -> list[str]:
    if isinstance(schema, dict) and len(schema.get("properties", {})) == 1:
        first, *rest = members(schema)
        return [described(first, schema), *rest]
    return [described(f"- {type_text(schema)}", schema), *indented(members(schema))]


def field(name: str, schema: Schema, is_required: bool) -> list[str]:
    kind = type_text(schema) if is_required else type_text(schema).removesuffix(" or null")
    if not is_required and isinstance(schema, dict) and schema.get("default"):
        kind += f"; default {literal(schema['default'])}"
    mark = "" if is_required else "?"
    return [described(f"- `{name}`{mark} ({kind})", schema), *indented(members(schema))]


def described(line: str, schema: Schema) -> str:
    return f"{line}: {description(schema)}" if description(schema) else line


def description(schema: Schema) -> str:
    return "" if isinstance(schema, bool) else prose(schema.get("description", ""))


def prose(comment: str) -> str:
    """Turns a Rust doc comment into one line of Markdown about JSON."""
    text = re.sub(r"\[(`[^`]+`)\](?!\()", r"\1", " ".join(comment.split()))
    parts = text.split("`")
    parts[::2] = [re.sub(r"\bNone\b(?! of)", "Null", part).replace("<", "&lt;") for part in parts[::2]]
    return "`".join(parts)


def literal(value: object) -> str:
    return "null" if value is None else f"`{json.dumps(value)}`"


def indented(lines: list[str]) -> list[str]:
    return [f"  {line}" for line in lines]


def anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
