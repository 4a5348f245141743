"""The bucket types, and which of them behave alike."""

from typing import Literal

BucketType = Literal["default", "counters", "sets", "maps", "strict", "locks", "ordered", "ordered-strict", "tables"]

# A request for the default type names no type.
PLAIN_TYPES = {None, "ordered"}
STRICT_TYPES = {"strict", "locks", "ordered-strict", "tables"}
