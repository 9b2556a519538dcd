"""Process supervision: the boot clock, the deadline guard, and the descendants of a process."""
