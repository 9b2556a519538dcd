"""The reason by which the store tells the node that a path waits for a file to be closed (decision 125)."""

IN_USE = "open for writing; it waits until the file is closed"
