"""Units of time, in nanoseconds. Other units are named by a suffix, as in ``DAY_S``."""

MS = 1_000_000
SECOND = 1000 * MS
DAY_S = 86_400
DAY = DAY_S * SECOND
