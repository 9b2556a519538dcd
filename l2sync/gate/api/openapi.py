"""The OpenAPI 3.1 document, made from the operations and their types."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

import msgspec

from l2sync import __version__

from .errors import ErrorInfo
from .event_stream import EventStream
from .operation import Operation

_REFERENCE = "#/components/schemas/{name}"
_ROLE = re.compile(r":\w+:`~?([^`]+)`|``([^`]+)``|`([^`]+)`")
_ABOUT = """\
The HTTP API of l2sync, as `l2sync gate` serves it. Whatever the command can do has an operation here.

An error is an object with a stable `code`, and a `text` for people. Paths are there twice: `path` for people, and
`path_base64` exactly. Either can be sent back.

Durations (`*_s`), sizes (`memory`) and times (`since`) may also be texts, such as `1h30m`, `1.5G` and `2026-12-25`.
Enum values may be in any case."""
_ERRORS = {
    "400": "The request is wrong.",
    "401": "The caller is unknown.",
    "403": "The caller lacks the role.",
    "404": "There is no such thing.",
    "409": "It is not possible now.",
    "413": "The body is too large.",
    "415": "The body isn't JSON.",
    "429": "Too many wrong tokens.",
    "503": "No agent answers, or not in time.",
}


def document(operations: Iterable[Operation], place: str) -> dict[str, Any]:
    """The whole document. ``place``: the path of the API on the server."""
    operations = list(operations)
    types = [each for one in operations for each in (one.takes, one.gives) if each is not EventStream]
    schemas, components = msgspec.json.schema_components([*types, ErrorInfo], ref_template=_REFERENCE)
    known = {repr(kind): schema for kind, schema in zip([*types, ErrorInfo], schemas, strict=True)}
    paths: dict[str, dict[str, Any]] = {}
    for one in operations:
        takes = components[known[repr(one.takes)]["$ref"].rpartition("/")[2]]
        gives = None if one.gives is EventStream else known[repr(one.gives)]
        paths.setdefault(one.path, {})[one.method.lower()] = _described(one, takes, gives)
    unused = {known[repr(one.takes)]["$ref"].rpartition("/")[2] for one in operations} - _named_in(paths, components)
    whole: dict[str, Any] = _plain(
        {
            "openapi": "3.1.0",
            "info": {"title": "l2sync", "version": __version__, "description": _ABOUT},
            "servers": [{"url": place}, {"url": ".", "description": "Relative to this document, as behind a proxy."}],
            "security": [{"token": []}, {}],
            "paths": paths,
            "components": {
                "schemas": {name: schema for name, schema in components.items() if name not in unused},
                "responses": {status: _error(text) for status, text in _ERRORS.items()},
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            },
        }
    )
    return whole


def _described(one: Operation, takes: dict[str, Any], gives: dict[str, Any] | None) -> dict[str, Any]:
    summary, _, more = one.text.partition("\n\n")
    fields, required = takes["properties"], takes.get("required", [])
    in_query = fields if one.method != "POST" else {}
    parameters = [
        {"name": name, "in": place, "required": name in required, "schema": _in_query(schema)}
        for name, schema in fields.items()
        if (place := "path" if name in one.in_path else "query" if name in in_query else None)
    ]
    content = {"text/event-stream": {"schema": {"type": "string"}}} if gives is None else _json(gives)
    errors = {status: {"$ref": f"#/components/responses/{status}"} for status in _ERRORS}
    told: dict[str, Any] = {
        "operationId": one.name,
        "summary": " ".join(summary.split()),
        "description": f"{more}\n\nNeeds the role {one.role.name.lower()}.".strip(),
        "parameters": parameters,
        "responses": {"200": {"description": "Done.", "content": content}, **errors},
    }
    if one.method == "POST" and (body := {name: fields[name] for name in fields if name not in one.in_path}):
        needed = [name for name in required if name in body]
        schema = {**takes, "properties": body, "required": needed}
        told["requestBody"] = {"required": bool(needed), "content": _json(schema)}
    return told


def _json(schema: object) -> dict[str, Any]:
    return {"application/json": {"schema": schema}}


def _error(text: str) -> dict[str, Any]:
    return {"description": text, "content": _json({"$ref": _REFERENCE.format(name=ErrorInfo.__name__)})}


def _in_query(schema: dict[str, Any]) -> dict[str, Any]:
    """The schema of a parameter in the query, where a value is left out instead of being null."""
    choices = [one for one in schema.get("anyOf", ()) if one != {"type": "null"}]
    return choices[0] if len(choices) == 1 else schema


def _named_in(*parts: object) -> set[str]:
    """The schemas to which these parts refer."""
    return set(re.findall(r'"#/components/schemas/(\w+)"', msgspec.json.encode(parts).decode()))


def _plain(value: Any) -> Any:
    """The same without the markup of docstrings."""
    if isinstance(value, dict):
        return {
            key: _text(each) if key == "description" and isinstance(each, str) else _plain(each)
            for key, each in value.items()
        }
    return list(map(_plain, value)) if isinstance(value, list | tuple) else value


def _text(text: str) -> str:
    return _ROLE.sub(lambda match: f"`{next(filter(None, match.groups()))}`", text)
