"""Generates docs/reference/frames.md from the frames' declarations, their docstrings and the example frames."""

from __future__ import annotations

from inspect import cleandoc
from typing import cast

from construct import BytesInteger, Const, Construct, FormatField, GreedyBytes, Renamed, Struct, Subconstruct

from l2sync import frames
from l2sync.frames import schema
from l2sync.frames.updtree import Backlog, Call, Positions, TreeSize
from tests.rig.frame_examples import CLUSTER, KEY, KEY_ID, SESSION, examples

from . import notice

PAYLOADS: dict[str, type[schema.Message]] = {
    "digests": frames.Digests,
    "ask": frames.Ask,
    "entries": frames.Entries,
    "compare": frames.Compare,
    "compared": frames.Compared,
    "waiting": frames.Waiting,
    "positions": Positions,
    "call": Call,
    "backlog": Backlog,
    "tree_size": TreeSize,
}

INTRODUCTION = """\
# Frame formats

The byte layout of each frame, with test vectors. [The protocol](../protocol.md) says when they are sent.

A frame is the payload of an Ethernet frame with EtherType 0x88B5. It has a cleartext header, a body that is sealed
(encrypted and authenticated), and a tag of {tag} bytes. All integers are big-endian.

| notation | meaning |
| --- | --- |
| u8, u16, u24, u32, u48, u64 | an unsigned integer of so many bits |
| i32, i64 | a signed integer, in two's complement |
| bytes 8 | exactly 8 bytes |
| bytes u16 | a u16 count of bytes, then the bytes; the same with u32 |
| text | a u8 count of bytes, then UTF-8 for people; the sender cuts longer texts |
| name | as text, but not empty, and printable |
| prefix | as bytes u16; each byte is an ASCII hexadecimal digit in lower case, 64 at the most |
| flag | a u8 that is 0 or 1 |
| list of … | a u16 count, then so many elements |
| maybe … | a flag, then the value if the flag is 1 |
| rest | everything up to the end of the body |

A frame is malformed if bytes are left over in its body, if a flag or an enumeration has an unknown value, or if a
range ends before it begins. Malformed frames are counted and dropped.

## Header

{header}

The header has {header_size} bytes. It contains `length` because network cards pad short frames. What follows the
tag is padding.

## Sealing

The body is sealed with AES-256-GCM.

- A session's secret has 32 bytes. It is HKDF-SHA256 (RFC 5869) of the cluster's key. The salt of the HKDF is the
  session (u64), and its info is `l2sync v2 session` followed by the cluster's name.
- A frame's key is the BLAKE3 hash of the salt in its header (6 bytes), keyed with the session's secret.
- The nonce has 12 bytes: salt and serial (u48), as in the header.
- The associated data is the whole header.
- The field `cluster` has the first four bytes of the BLAKE3 hash of `l2sync cluster` followed by the cluster's
  name. It serves to sort frames, and proves nothing.

No serial is used twice in a session. The sender draws a new salt for each frame, or for each run of data frames
that are sealed together, when their content is complete. Two copies of a virtual machine, resumed from the same
snapshot, may use the same serial. But they draw different salts, so they use different keys and nonces. How a
sender draws salts is not part of the protocol. This implementation hashes everything drawn before, random bytes
from the kernel, three clocks, and the content.

All examples below are sealed with key {key_id},
`{key}`,
in the cluster `{cluster}`, by the session `{session}`. The plaintext is the content of the sealed body.

## Ordered streams

Messages of the kinds {streamed} must arrive, once and in order. Their plaintext begins with a place in the sender's
stream. The rest is a fragment of the message, or the whole message. The fragments of a message have successive
places. A message has
{max_message} MiB at the most.

{prefix}
"""


def type_of(part: Construct) -> str:
    """How the document names the type of a field."""
    if isinstance(part, schema.Listed):
        return f"list of {type_of(part.element)}"
    if isinstance(part, schema.Perhaps):
        return f"maybe {type_of(part.thing)}"
    if isinstance(part, schema.Row):
        return "(" + ", ".join(f"{type_of(field)} {field.name}" for field in part.subcons) + ")"
    if isinstance(part, schema.Record):
        return part.of.__name__
    if isinstance(part, schema.Choice):
        names = (f"{number} {value.name.lower()}" for number, value in part.allowed.items())
        return "flag" if part.values is bool else "u8: " + ", ".join(names)
    for kind, name in ((schema.TextField, "text"), (schema.NameField, "name"), (schema.PrefixField, "prefix")):
        if isinstance(part, kind):
            return name
    if isinstance(part, schema.Blob):
        return f"bytes {type_of(part.count)}"
    if isinstance(part, Renamed | Subconstruct) and not isinstance(part, Const):
        return type_of(part.subcon)
    if part is GreedyBytes:
        return "rest"
    if isinstance(part, Const):
        return type_of(part.subcon) if isinstance(part.subcon, FormatField) else f"bytes {part.sizeof()}"
    if isinstance(part, FormatField | BytesInteger):
        if isinstance(part, FormatField) and part.fmtstr[-1].islower():
            return f"i{8 * part.sizeof()}"
        return f"u{8 * part.sizeof()}"
    return f"bytes {part.sizeof()}"


def table(layout: Struct) -> str:
    """The fields of a declaration."""
    rows = [f"| {field.name} | {type_of(field)} | {meaning(field)} |" for field in layout.subcons]
    return "\n".join(["| field | type | meaning |", "| --- | --- | --- |", *rows])


def meaning(field: Construct) -> str:
    """What a field means, and what the parts of its rows mean."""
    inner = field
    while isinstance(inner, Renamed):
        inner = inner.subcon
    rows = inner.element.subcons if isinstance(inner, schema.Listed) and type(inner.element) is schema.Row else []
    text = "; ".join([field.docs, *(f"{row.name}: {row.docs}" for row in rows)])
    return f"{text}, always {inner.value!r}" if isinstance(inner, Const) else text


def nested(layout: Struct) -> list[type[schema.Message]]:
    """The messages that stand within others, to be described too."""
    found: list[type[schema.Message]] = []
    for field in layout.subcons:
        inner = field
        while isinstance(inner, Renamed):
            inner = inner.subcon
        inner = getattr(inner, "element", getattr(inner, "thing", inner))
        if type(inner) is schema.Record:
            found += [cast("type[schema.Message]", inner.of), *nested(inner)]
    return found


def described(cls: type[schema.Message], heading: str) -> list[str]:
    """Purpose and fields of a message, then those of what stands within it."""
    parts = [heading, cleandoc(cls.__doc__ or "").split(" Hand-packed besides")[0].strip(), table(cls.FORMAT)]
    for inner in nested(cls.FORMAT):
        parts += [f"{inner.__name__}: {(text := inner.__doc__ or '')[:1].lower()}{text[1:]}", table(inner.FORMAT)]
    return parts


def hexadecimal(name: str, digits: str) -> str:
    """Bytes as a block of one unbroken line, so that they can be searched for and copied."""
    return f"{name}, {len(digits) // 2} bytes:\n\n```text\n{digits}\n```"


def section(kind: frames.Kind) -> list[str]:
    """The section of one frame kind: purpose, fields and examples."""
    cls = frames.FRAME_KINDS[kind].message
    parts = described(cls, f"## {kind.name.lower()} ({kind.value})")
    if kind in frames.STREAMED:
        parts.append("It follows its place in a stream.")
    for example in examples():
        if example.kind is not kind:
            continue
        if kind is frames.Kind.UPDTREE:
            parts += described(PAYLOADS[example.title.removeprefix("updtree, ")], f"### {example.title}")
        src, dst = (f"0x{place:04X}" if place == frames.NOID else str(place) for place in (example.src, example.dst))
        place = f", place {example.stream[0]}" if example.stream else ""
        parts.append(f"Example: from {src} to {dst}, serial {example.serial}{place}.")
        parts += [hexadecimal("Plaintext", example.sealed_body.hex()), hexadecimal("Frame", example.frame.hex())]
    return parts


def pages() -> dict[str, str]:
    """The page of frame formats."""
    introduction = INTRODUCTION.format(
        tag=frames.TAG_SIZE,
        header=table(frames.HEADER),
        header_size=frames.HEADER_SIZE,
        key_id=KEY_ID,
        key=KEY.hex(),
        cluster=CLUSTER,
        session=f"{SESSION:016x}",
        streamed=", ".join(sorted(kind.name.lower() for kind in frames.STREAMED)),
        max_message=frames.MAX_MESSAGE >> 20,
        prefix=table(frames.StreamPrefix.FORMAT),
    )
    parts = [notice("l2sync/frames"), introduction.rstrip()]
    for kind in frames.Kind:
        parts += section(kind)
    return {"docs/reference/frames.md": "\n\n".join(parts) + "\n"}
