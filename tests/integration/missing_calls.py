"""Adds calls that earlier releases use to a Python that was built for an old C library. Appended to their code."""


def _add_missing_calls():
    import ctypes
    import fcntl
    import os

    libc = ctypes.CDLL(None, use_errno=True)

    def checked(result):
        if result < 0:
            raise OSError(code := ctypes.get_errno(), os.strerror(code))
        return result

    def copy_file_range(source, target, count, *offsets):
        pointers = [ctypes.byref(ctypes.c_int64(offset)) for offset in offsets] or [None, None]
        return checked(libc.copy_file_range(source, pointers[0], target, pointers[1], ctypes.c_size_t(count), 0))

    os.copy_file_range = copy_file_range
    os.memfd_create = lambda name, flags=1: checked(libc.memfd_create(name.encode(), flags))
    os.MFD_CLOEXEC, os.MFD_ALLOW_SEALING = 1, 2
    fcntl.F_ADD_SEALS, fcntl.F_SEAL_SEAL, fcntl.F_SEAL_SHRINK, fcntl.F_SEAL_GROW, fcntl.F_SEAL_WRITE = 1033, 1, 2, 4, 8


_add_missing_calls()
