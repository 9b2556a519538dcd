/* The extension module l2sync.native._compiled. */
#include "compiled.h"

static PyMethodDef methods[] = {
    {"seal_symbols", seal_symbols, METH_VARARGS, NULL},
    {"open_symbols", open_symbols, METH_VARARGS, NULL},
    {"interpolate", interpolate, METH_VARARGS, NULL},
    {"send_frames", send_frames, METH_VARARGS, NULL},
    {"receive_frames", receive_frames, METH_VARARGS, NULL},
    {"send_datagrams", send_datagrams, METH_VARARGS, NULL},
    {"receive_datagrams", receive_datagrams, METH_VARARGS, NULL},
    {"write_files", write_files, METH_VARARGS, NULL},
    {"rename_files", rename_files, METH_VARARGS, NULL},
    {"lstat_signatures", lstat_signatures, METH_VARARGS, NULL},
    {"read_signatures", read_signatures, METH_VARARGS, NULL},
    {"read_directory", read_directory, METH_VARARGS, NULL},
    {"scan_files", scan_files, METH_VARARGS, NULL},
    {"read_files", read_files, METH_VARARGS, NULL},
    {"are_missing", are_missing, METH_VARARGS, NULL},
    {"add_watches", add_watches, METH_VARARGS, NULL},
    {"remove_watches", remove_watches, METH_VARARGS, NULL},
    {"take_files", take_files, METH_VARARGS, NULL},
    {"birth_times", birth_times, METH_VARARGS, NULL},
    {"set_rights", set_rights, METH_VARARGS, NULL},
    {"hash_each", hash_each, METH_O, NULL},
    {"inspect_entries", inspect_entries, METH_O, NULL},
    {"inspect_small", inspect_small, METH_O, NULL},
    {"highest_counters", highest_counters, METH_O, NULL},
    {"compare_entries", compare_entries, METH_VARARGS, NULL},
    {"join_versions", join_versions, METH_VARARGS, NULL},
    {"by_directory", by_directory, METH_O, NULL},
    {"find_names", find_names, METH_VARARGS, NULL},
    {"make_records", make_records, METH_VARARGS, NULL},
    {"expand_records", expand_records, METH_VARARGS, NULL},
    {"bucket_digests", bucket_digests, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
};

/* setup.py defines SOURCE_CHECKSUM. */
static int add_constants(PyObject *self) { return PyModule_AddStringMacro(self, SOURCE_CHECKSUM); }

/* Whatever Py_LIMITED_API says, the headers of a later Python may choose functions that this one has in another form:
 * from 3.13, PyArg_ParseTuple takes "#" formats, which that of 3.12 refuses. pip checks a wheel's tag, but a module
 * that was built in a checkout has none. */
static int check_python(PyObject *Py_UNUSED(self)) {
    if (Py_Version >> 16 >= PY_VERSION_HEX >> 16) return 0;
    PyErr_Format(PyExc_ImportError, "the C module was built by Python %d.%d, which is later than this one: build it again",
                 PY_MAJOR_VERSION, PY_MINOR_VERSION);
    return -1;
}

static PyModuleDef_Slot slots[] = {
    {Py_mod_exec, check_python},
    {Py_mod_exec, add_constants},
    {0, NULL},
};

static struct PyModuleDef module = {
    PyModuleDef_HEAD_INIT,
    .m_name = "l2sync.native._compiled",
    .m_doc = "The inner loops of the data path. l2sync.native.twin documents them.",
    .m_methods = methods,
    .m_slots = slots,
};

PyMODINIT_FUNC PyInit__compiled(void) { return PyModuleDef_Init(&module); }
