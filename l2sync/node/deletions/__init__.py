"""Mass deletions: the guard that holds them, and their approval or restore."""
