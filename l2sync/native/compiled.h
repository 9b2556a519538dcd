/* What the parts of l2sync.native._compiled share. The Python twins in twin.py document each function. */
#define _GNU_SOURCE
#define Py_LIMITED_API 0x030E0000
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include <endian.h>
#include <errno.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

/* The layout of a frame after its Ethernet header: see frames/header.py and frames/transfer.py. */
enum {
    VERSION_AT = 2,
    NONCE_AT = 21,
    SERIAL_AT = 27, /* the frames of a run agree in all bytes before this */
    LENGTH_AT = 33,
    HEADER_SIZE = 35,
    PREFIX_SIZE = 9, /* of a data frame's body: batch, generation, k, and last the symbol's number */
    TAG_SIZE = 16,
    MAX_BODY = 0xFFFF,
    CROSSED = 0x80,
    MAX_SYMBOLS = 256,
};

enum { DIGEST_SIZE = 32, CHUNK_RECORD_SIZE = 36, MAX_SMALL_FILE = 128 << 10 };
#define SECOND INT64_C(1000000000) /* in ns; so wide that no product with a 32-bit time_t overflows */
#define MAX_SECONDS (INT64_MAX / SECOND) /* earlier times fit 64 bits of ns */

void blake3(const void *input, size_t size, uint8_t digest[DIGEST_SIZE]);
/* A scanned file as a packed entry; None if its path is too long. `prefix`: its directory's path, with the slash. */
PyObject *pack_scanned(const char *prefix, const char *name, const struct stat *status, const uint8_t *chunk);

PyObject *seal_symbols(PyObject *module, PyObject *args);
PyObject *open_symbols(PyObject *module, PyObject *args);
PyObject *interpolate(PyObject *module, PyObject *args);
PyObject *send_frames(PyObject *module, PyObject *args);
PyObject *receive_frames(PyObject *module, PyObject *args);
PyObject *send_datagrams(PyObject *module, PyObject *args);
PyObject *receive_datagrams(PyObject *module, PyObject *args);
PyObject *write_files(PyObject *module, PyObject *args);
PyObject *rename_files(PyObject *module, PyObject *args);
PyObject *lstat_signatures(PyObject *module, PyObject *args);
PyObject *read_signatures(PyObject *module, PyObject *args);
PyObject *read_directory(PyObject *module, PyObject *args);
PyObject *scan_files(PyObject *module, PyObject *args);
PyObject *read_files(PyObject *module, PyObject *args);
PyObject *add_watches(PyObject *module, PyObject *args);
PyObject *remove_watches(PyObject *module, PyObject *args);
PyObject *are_missing(PyObject *module, PyObject *args);
PyObject *take_files(PyObject *module, PyObject *args);
PyObject *birth_times(PyObject *module, PyObject *args);
PyObject *set_rights(PyObject *module, PyObject *args);
PyObject *hash_each(PyObject *module, PyObject *sequence);
PyObject *inspect_entries(PyObject *module, PyObject *sequence);
PyObject *inspect_small(PyObject *module, PyObject *sequence);
PyObject *highest_counters(PyObject *module, PyObject *sequence);
PyObject *compare_entries(PyObject *module, PyObject *args);
PyObject *join_versions(PyObject *module, PyObject *args);
PyObject *by_directory(PyObject *module, PyObject *sequence);
PyObject *find_names(PyObject *module, PyObject *args);
PyObject *make_records(PyObject *module, PyObject *args);
PyObject *expand_records(PyObject *module, PyObject *args);
PyObject *bucket_digests(PyObject *module, PyObject *args);

static inline PyObject *value_error(const char *text) {
    PyErr_SetString(PyExc_ValueError, text);
    return NULL;
}

static inline PyObject *new_bytes(const void *data, size_t size) { return PyBytes_FromStringAndSize(data, size); }

/* Reads 2, 4 or 8 bytes. */
static inline uint64_t get_big_endian(const uint8_t *from, int size) {
    uint64_t value = 0;
    memcpy(&value, from, size);
    return be64toh(value) >> (64 - 8 * size);
}

/* Returns the end of what it has written. */
static inline uint8_t *put_big_endian(uint8_t *to, uint64_t value, int size) {
    value = htobe64(value << (64 - 8 * size));
    return mempcpy(to, &value, size);
}

/* Whether `count` items of `size` bytes, `stride` bytes apart, lie within `length` bytes. No product can overflow. */
static inline int fits(Py_ssize_t length, Py_ssize_t stride, Py_ssize_t size, Py_ssize_t count) {
    return count >= 1 && size >= 1 && stride >= size && size <= length && count - 1 <= (length - size) / stride;
}

/* Append an item to a list, and release the item. It may be NULL after an error. Returns -1 on errors. */
static inline int append(PyObject *list, PyObject *item) {
    int result = item ? PyList_Append(list, item) : -1;
    Py_XDECREF(item);
    return result;
}
