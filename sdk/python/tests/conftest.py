"""Gives each test stores of its own."""

import pytest
from millstream import _state


@pytest.fixture(autouse=True)
def forget_stores():
    _state._formats.clear()
