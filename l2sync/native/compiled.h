/* What the parts of l2sync.native._compiled share. The Python twins in twin.py document each function. */
#define _GNU_SOURCE
#define Py_LIMITED_API 0x030B0000
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include <stdint.h>
#include <string.h>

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

PyObject *seal_symbols(PyObject *module, PyObject *args);
PyObject *open_symbols(PyObject *module, PyObject *args);
PyObject *interpolate(PyObject *module, PyObject *args);
PyObject *send_frames(PyObject *module, PyObject *args);
PyObject *receive_frames(PyObject *module, PyObject *args);
PyObject *write_files(PyObject *module, PyObject *args);
PyObject *rename_files(PyObject *module, PyObject *args);
PyObject *lstat_signatures(PyObject *module, PyObject *args);
PyObject *read_signatures(PyObject *module, PyObject *args);

static inline PyObject *value_error(const char *text) {
    PyErr_SetString(PyExc_ValueError, text);
    return NULL;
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
