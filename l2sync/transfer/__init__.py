"""Carries a batch's content to all receivers at once: chunks, generations, repair symbols and pacing. Pure."""

from .chunk_table import ChunkTable, chunk_table, ranges_of
from .far_pacer import FarPacer
from .fec import BadGeneration
from .feedback import FeedbackSchedule
from .pacer import Pacer, PacerSettings
from .receiver import BatchReceiver, SymbolRun, single
from .sender import BatchSender

__all__ = [
    "BadGeneration",
    "BatchReceiver",
    "BatchSender",
    "ChunkTable",
    "FarPacer",
    "FeedbackSchedule",
    "Pacer",
    "PacerSettings",
    "SymbolRun",
    "chunk_table",
    "ranges_of",
    "single",
]
