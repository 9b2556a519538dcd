/* The extension module l2sync.native._compiled. */
#include "compiled.h"

static PyMethodDef methods[] = {
    {"seal_symbols", seal_symbols, METH_VARARGS, NULL},
    {"open_symbols", open_symbols, METH_VARARGS, NULL},
    {"interpolate", interpolate, METH_VARARGS, NULL},
    {"send_frames", send_frames, METH_VARARGS, NULL},
    {"receive_frames", receive_frames, METH_VARARGS, NULL},
    {"write_files", write_files, METH_VARARGS, NULL},
    {"rename_files", rename_files, METH_VARARGS, NULL},
    {"lstat_signatures", lstat_signatures, METH_VARARGS, NULL},
    {"read_signatures", read_signatures, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
};

/* setup.py defines SOURCE_CHECKSUM. */
static int add_constants(PyObject *self) { return PyModule_AddStringMacro(self, SOURCE_CHECKSUM); }

static PyModuleDef_Slot slots[] = {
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
