"""The hashes by which clients choose the partition of a key. The partition is the remainder by the number of them."""

import hashlib
import zlib
from collections.abc import Callable


def murmur2(key: bytes) -> int:
    """Returns Java's hash of a key, without its highest bit."""
    factor = 0x5BD1E995
    number = 0x9747B28C ^ len(key)
    whole = len(key) - len(key) % 4
    for start in range(0, whole, 4):
        word = int.from_bytes(key[start : start + 4], "little") * factor % 2**32
        number = (number * factor ^ (word ^ word >> 24) * factor) % 2**32
    if rest := key[whole:]:
        number = (number ^ int.from_bytes(rest, "little")) * factor % 2**32
    number = (number ^ number >> 13) * factor % 2**32
    return (number ^ number >> 15) % 2**31


def fnv1a(key: bytes) -> int:
    """Returns Sarama's hash of a key, which is signed, without its sign."""
    number = 0x811C9DC5
    for byte in key:
        number = (number ^ byte) * 0x01000193 % 2**32
    return min(number, 2**32 - number)


def sha256(key: bytes) -> int:
    """Returns the hash of a producer's own partitioner, which Millstream does not know."""
    return int.from_bytes(hashlib.sha256(key).digest()[:4], "big")


PARTITIONERS: list[Callable[[bytes], int]] = [murmur2, murmur2, murmur2, zlib.crc32, fnv1a, sha256]
