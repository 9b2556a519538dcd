"""Seals and opens frames with AES-256-GCM. Each salt of each session has its own key, derived from the cluster's key.

A virtual machine may be started twice from one snapshot of its memory. Both copies then have the same keys and continue
with the same serial. So a serial alone must not be the nonce. Each call that seals draws a random salt when the content
is complete. The salt is part of the nonce, and the key depends on it. A copy that is made before the draw draws another
salt. One that is made after it seals the same frames.

The header is the associated data of the cipher, so it cannot be forged, or combined with another body.
"""

import struct
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from l2sync.native import FrameRun, open_symbols, seal_symbols
from l2sync.native.frame_run import BULK, LazyRun

from .errors import LocalError, RemoteError
from .header import (
    ALONG_CHAIN,
    HEADER_SIZE,
    MAX_BODY,
    NOID,
    NONCE,
    OVERHEAD,
    RUN,
    SALT_SIZE,
    Header,
    Kind,
    as_sealed,
    pack_header,
    parse_header,
)
from .transfer import DATA_OVERHEAD, SymbolSpan, pack_data, split_data

KEY_SIZE = 32
_CACHED_SESSIONS = 1024
_UNSALTED = bytes(SALT_SIZE)
_TOLD = 32
"""The first bytes of each body in a run, which go into its salt: batch, generation, symbol, begin of the content."""
_SAMPLE = 4608
"""So many bytes of a span at least, evenly spread, go into its salt."""
_KEY_IDS = {str(number): number for number in range(256)}


def cluster_tag(name: str) -> bytes:
    """Four bytes that mark a cluster's frames, for filters. They prove nothing."""
    return blake3(b"l2sync cluster" + name.encode()).digest()[:4]


def group_address(tag: bytes) -> bytes:
    """The multicast MAC address of a cluster, by its tag. It is locally administered (IEEE 802, 8.2)."""
    return b"\x03\x4c" + tag


class _Session:
    """The secret of a session for one key, and the cipher for its latest salt."""

    __slots__ = ("cipher", "salt", "secret")

    def __init__(self, secret: bytes) -> None:
        self.secret = secret
        self.salt = b""
        self.cipher: AESGCM | None = None

    def at(self, salt: bytes) -> AESGCM:
        """The cipher for a salt. The caller stores it after it has opened a frame."""
        if self.cipher is not None and salt == self.salt:
            return self.cipher
        return AESGCM(self.key(salt))

    def key(self, salt: bytes) -> bytes:
        """The AES key for a salt."""
        return blake3(salt, key=self.secret).digest()


class Keyring:
    """The keys of one cluster, and the secrets of known sessions."""

    def __init__(
        self,
        cluster_name: str,
        keys: Mapping[int, bytes],
        active: int,
        entropy: Callable[[], bytes] | None = None,
        bridged: bool = True,
    ) -> None:
        """``keys``: by id. Own frames are sealed with the key ``active``; all keys open frames.

        ``entropy`` returns random bytes that no copy of this process gets. Without it, the keyring can't seal. Raises
        LocalError for an id outside 0..255, a key without 32 bytes, or a missing active key.

        ``bridged``: whether bridges may bring frames. Otherwise marked ones are refused, because anybody can mark them.
        """
        _check_keys(keys, active)
        self._bridged = bridged
        self.tag = cluster_tag(cluster_name)
        self.active = active
        self._keys = dict(keys)
        self._info = b"l2sync v2 session" + cluster_name.encode()
        self._sessions: OrderedDict[tuple[int, int], _Session] = OrderedDict()
        self._entropy = entropy
        self._pool = b""

    def draw(self, told: bytes, size: int) -> bytes:
        """Random bytes that neither this process nor a copy of it has drawn before. Raises LocalError without entropy.

        They depend on all earlier draws, so copies that differ once differ for ever. They also depend on ``told``, the
        content to be sealed, so copies that send different frames differ even with the same entropy.
        """
        if self._entropy is None:
            raise LocalError("a keyring without a source of entropy only opens frames")
        drawn = blake3(self._pool + self._entropy() + told).digest(length=32 + size)
        self._pool = drawn[:32]
        return drawn[32:]

    def renew(self, keys: Mapping[int, bytes], active: int) -> None:
        """Replace the keys. Sessions and their serials continue. Raises LocalError as `__init__` does."""
        _check_keys(keys, active)
        for place in list(self._sessions):
            if keys.get(place[0]) != self._keys[place[0]]:
                del self._sessions[place]
        self.active, self._keys = active, dict(keys)

    def known(self) -> tuple[tuple[int, bytes], ...]:
        """The ids of the keys, each with four bytes that distinguish keys with the same id. The active key is first."""
        ordered = sorted(self._keys, key=lambda key_id: (key_id != self.active, key_id))
        return tuple((key_id, key_check(self._keys[key_id])) for key_id in ordered)

    def seal(self, kind: int, src: int, dst: int, session: int, serial: int, body: bytes) -> bytes:
        """Make a sealed frame. The caller must never use a serial twice in a session.

        Raises LocalError if a value doesn't fit its field, or the body is longer than 65,535 bytes.
        """
        if len(body) > MAX_BODY:
            raise LocalError(f"a body of {len(body)} bytes fits no frame")
        unsalted = pack_header(kind, self.tag, self.active, src, dst, session, _UNSALTED, serial, len(body))
        salt = self.draw(unsalted + body, SALT_SIZE)
        header = unsalted[: NONCE.start] + salt + unsalted[NONCE.start + SALT_SIZE :]
        return header + self._own(session).at(salt).encrypt(header[NONCE], body, header)

    def seal_run(
        self, kind: int, src: int, dst: int, session: int, first_serial: int, bodies: Sequence[bytes]
    ) -> list[bytes]:
        """Seal frames with successive serials and different bodies. This is faster than `seal` for each.

        Raises LocalError as `seal` does.
        """
        unsalted = pack_header(kind, self.tag, self.active, src, dst, session, _UNSALTED, first_serial, 0)
        salt = self.draw(unsalted + b"".join([body[:_TOLD] for body in bodies]), SALT_SIZE)
        shared = unsalted[: NONCE.start]
        encrypt, pack = self._own(session).at(salt).encrypt, RUN.pack
        sealed: list[bytes] = []
        try:
            for serial, body in enumerate(bodies, first_serial):
                nonce = salt + serial.to_bytes(6, "big")
                header = pack(shared, nonce, len(body))
                sealed.append(header + encrypt(nonce, body, header))
        except (struct.error, OverflowError) as error:
            raise LocalError(f"no frame can hold this: {error}") from error
        return sealed

    def seal_span(self, src: int, session: int, span: SymbolSpan, near_only: bool = False) -> FrameRun:
        """Seal the data frames of a span, for all nodes. ``near_only``: mark them so that no bridge takes them.

        Raises LocalError as `seal` does.
        """
        run = self._seal_lazily(src, session, span, near_only)
        try:
            return FrameRun(run.buffer, run.stride, run.size, len(run))
        except ValueError as error:
            raise LocalError(f"no frame can hold this: {error}") from error

    def _seal_lazily(self, src: int, session: int, span: SymbolSpan, near_only: bool, dst: int = NOID) -> LazyRun:
        length, prefix = DATA_OVERHEAD + span.size, pack_data(span.batch, span.generation, span.k, span.first, b"")
        unsalted = pack_header(Kind.DATA, self.tag, self.active, src, dst, session, _UNSALTED, span.serial, length)
        salt = self.draw(unsalted + prefix + span.symbols[:: max(1, len(span.symbols) // _SAMPLE)], SALT_SIZE)
        start = unsalted[: NONCE.start] + salt + unsalted[NONCE.start + SALT_SIZE :] + prefix
        seal = partial(seal_symbols, self._own(session).key(salt), start, span.symbols, span.frames, near_only)
        return LazyRun(seal, OVERHEAD + length, span.frames)

    def opens_spans(self, header: Header) -> bool:
        """Whether `open_spans` takes data frames with this header. If not, they need `open`."""
        valid = header.cluster == self.tag and (self._bridged or not header.crossed) and header.length >= DATA_OVERHEAD
        return valid and (header.key_id, header.session) in self._sessions

    def open_spans(self, header: Header, run: FrameRun) -> list[SymbolSpan]:
        """Open a run of data frames. Returns the spans of the authentic ones; the caller has to detect replays.

        ``header``: the result of `parse_header` for the first frame. Raises LocalError unless `opens_spans` takes it.
        """
        if not self.opens_spans(header):
            raise LocalError("these frames have to be opened one by one")
        theirs = self._sessions[header.key_id, header.session]
        key = theirs.key(bytes(run.buffer[NONCE.start : NONCE.start + SALT_SIZE]))
        spans = []
        for serial, frames, prefix, symbols in open_symbols(key, run.buffer, run.stride, len(run)):
            batch, high, low, k, first = split_data(prefix)
            spans.append(SymbolSpan(batch, high << 8 | low, k, first, frames, serial, symbols))
        return spans

    def _own(self, session: int) -> _Session:
        place = (self.active, session)
        own = self._sessions.get(place)
        if own is None:
            own = self._derive(place)
            self._keep(place, own)
        return own

    def open(self, header: Header, frame: bytes) -> bytes:
        """Open a frame. Returns its body. Then body and header certainly come from a host with the key.

        ``header``: the result of `parse_header` for this frame. Raises RemoteError: "version", "wrong_cluster",
        "unknown_key", "forged". The caller has to detect replays.
        """
        if header.crossed and not self._bridged:
            raise RemoteError("version", "there is no bridge")
        if header.cluster != self.tag:
            raise RemoteError("wrong_cluster", header.cluster.hex())
        place = (header.key_id, header.session)
        theirs = known = self._sessions.get(place)
        if theirs is None:
            if header.key_id not in self._keys:
                raise RemoteError("unknown_key", str(header.key_id))
            theirs = self._derive(place)
        nonce, end = bytes(frame[NONCE]), OVERHEAD + header.length
        cipher = theirs.at(nonce[:SALT_SIZE])
        try:
            head = as_sealed(frame[:HEADER_SIZE]) if header.handed_on or header.crossed else frame[:HEADER_SIZE]
            body = cipher.decrypt(nonce, frame[HEADER_SIZE:end], head)
        except InvalidTag:
            raise RemoteError("forged") from None
        # Only authenticated sessions are stored, so that a flood of invented ones cannot push them out.
        theirs.salt, theirs.cipher = nonce[:SALT_SIZE], cipher
        if known:
            self._sessions.move_to_end(place)
        else:
            self._keep(place, theirs)
        return body

    def open_run(
        self, frames: Sequence[tuple[bytes, *tuple[object, ...]]], at: int
    ) -> tuple[list[int], list[bytes], int, int]:
        """Open successive frames, from index ``at`` on, whose headers differ only in nonce and length. This is faster.

        Returns the serials, the bodies, the index after the run, and the number of forged frames in it. If the session
        is unknown, or the frame is invalid, the run is empty, and the caller has to use `open`.
        """
        serials: list[int] = []
        bodies: list[bytes] = []
        try:
            header = parse_header(frames[at][0])
        except RemoteError:
            return serials, bodies, at, 0
        theirs = self._sessions.get((header.key_id, header.session))
        if theirs is None or header.cluster != self.tag or (header.crossed and not self._bridged):
            return serials, bodies, at, 0
        split, number, salted = RUN.unpack_from, int.from_bytes, b""
        shared = split(frames[at][0])[0]
        forged = 0
        end = at
        for end in range(at, len(frames)):
            frame = frames[end][0]
            size = len(frame)
            if size < OVERHEAD:
                break
            head, nonce, length = split(frame)
            if head != shared or size < OVERHEAD + length:
                break
            if nonce[:SALT_SIZE] != salted:
                salted = nonce[:SALT_SIZE]
                cipher = theirs.at(salted)
            try:
                sealed = as_sealed(frame[:HEADER_SIZE]) if header.crossed else frame[:HEADER_SIZE]
                bodies.append(cipher.decrypt(nonce, frame[HEADER_SIZE : OVERHEAD + length], sealed))
            except InvalidTag:
                forged += 1
            else:
                if theirs.cipher is not cipher:
                    theirs.salt, theirs.cipher = salted, cipher
                serials.append(number(nonce[SALT_SIZE:]))
        else:
            end += 1
        return serials, bodies, end, forged

    def _derive(self, place: tuple[int, int]) -> _Session:
        key_id, session = place
        salt = session.to_bytes(8, "big")
        secret = HKDF(algorithm=SHA256(), length=KEY_SIZE, salt=salt, info=self._info).derive(self._keys[key_id])
        return _Session(secret)

    def _keep(self, place: tuple[int, int], session: _Session) -> None:
        self._sessions[place] = session
        if len(self._sessions) > _CACHED_SESSIONS:
            self._sessions.popitem(last=False)


def seal_for_sending(keyring: Keyring, src: int, session: int, span: SymbolSpan, near_only: bool) -> FrameRun:
    """As `Keyring.seal_span`, but a long span is encrypted by the thread that sends it. Its salt is drawn now."""
    if len(span.symbols) < BULK:
        return keyring.seal_span(src, session, span, near_only)
    return keyring._seal_lazily(src, session, span, near_only)  # noqa: SLF001


def seal_for_chain(keyring: Keyring, src: int, session: int, span: SymbolSpan) -> FrameRun:
    """As `seal_for_sending`, for frames that each receiver passes on."""
    return keyring._seal_lazily(src, session, span, False, ALONG_CHAIN)  # noqa: SLF001


def beacon_cipher(keyring: Keyring, key_id: int, salt: bytes) -> AESGCM:
    """The cipher for the one beacon with this salt. Raises RemoteError: "unknown_key"."""
    if (key := keyring._keys.get(key_id)) is None:  # noqa: SLF001
        raise RemoteError("unknown_key", str(key_id))
    return AESGCM(blake3(key + salt, derive_key_context="l2sync beacon 1").digest())


def key_check(key: bytes) -> bytes:
    """Four bytes by which nodes compare keys. They reveal nothing about the key."""
    return blake3(key, derive_key_context="l2sync v1 key check").digest(length=4)


def _check_keys(keys: Mapping[int, bytes], active: int) -> None:
    for key_id, key in keys.items():
        if not 0 <= key_id <= 0xFF:
            raise LocalError(f"key id {key_id} is not within 0..255")
        if len(key) != KEY_SIZE:
            raise LocalError(f"key {key_id} has {len(key)} bytes instead of {KEY_SIZE}")
    if active not in keys:
        raise LocalError(f"the active key {active} is missing")


def load_keys(text: str) -> dict[int, bytes]:
    """Parse a key file. Each line has a key: its id (0..255) and 64 hexadecimal digits. `#` begins a comment.

    The first key is the active one. Raises LocalError, which names the line, but never shows a key.
    """
    keys: dict[int, bytes] = {}
    for number, line in enumerate(text.splitlines(), 1):
        words = line.partition("#")[0].split()
        if not words:
            continue
        if len(words) != 2 or words[0] not in _KEY_IDS:
            raise LocalError(f"line {number}: a key id (0 to 255) and 64 hexadecimal digits are expected")
        try:
            key = bytes.fromhex(words[1])
        except ValueError:
            raise LocalError(f"line {number}: the key is not hexadecimal") from None
        if len(key) != KEY_SIZE:
            raise LocalError(f"line {number}: the key has {len(key)} bytes instead of {KEY_SIZE}")
        key_id = _KEY_IDS[words[0]]
        if key_id in keys:
            raise LocalError(f"line {number}: key id {key_id} is given twice")
        keys[key_id] = key
    if not keys:
        raise LocalError("it contains no key")
    return keys


def format_key(key_id: int, key: bytes) -> str:
    """Format a line of a key file, without its newline. Raises LocalError if `load_keys` would refuse it."""
    line = f"{key_id} {key.hex()}"
    load_keys(line)
    return line
