"""A codec can refuse a message with too many values before it builds them."""

import pytest
from msgspec.msgpack import encode

from comitia.kernel import Codec, Message
from comitia.kernel.codec import DecodeError
from comitia.kernel.value_count import check_value_count


class Nested(Message):
    lists: tuple[tuple[bytes, ...], ...]


def test_values_of_every_width_are_counted_exactly():
    lengths = 0, 15, 16, 32, 256, 1 << 16
    numbers = [sign << bits for sign in (1, -1) for bits in (0, 7, 8, 16, 32)]
    values = [unit * length for unit in ("x", b"\x9f", [None]) for length in lengths]
    values = [True, False, 0.5, *numbers, *values, [0]]
    count = 1 + len(values) + sum(lengths) + 1
    check_value_count(encode(values), count)
    with pytest.raises(ValueError, match="more than"):
        check_value_count(encode(values), count - 1)


@pytest.mark.parametrize("data", [encode({}), b"\xc5\0\0", b"\xdc\0\0", b"\xdc\0\x40" * 2])
def test_maps_needlessly_long_forms_and_too_many_announced_items_are_refused(data):
    with pytest.raises(ValueError, match=r"no record has|more than 100"):
        check_value_count(data, 100)


def test_a_codec_takes_long_values_and_refuses_many():
    codec = Codec("nested", 1, [Nested], max_values=100)
    long = Nested(((b"\x9f" * 1000,),))
    assert codec.decode(codec.encode(long)) == long
    with pytest.raises(DecodeError, match="more than 100 values"):
        codec.decode(codec.encode(Nested(((b"",) * 10,) * 10)))
