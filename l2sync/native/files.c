/* The system calls for many small files in one go. No name may lead out of its open directory.
 * The Python twins in files_twin.py document each function. */
#include "compiled.h"

#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { BLOCK = 4096, SECOND = 1000000000, PERMISSIONS = 0777, SIGNATURE_SIZE = 52 };

/* One file of a call: its arguments and its result. Each function uses some of the fields. */
struct item {
    const char *name, *new_name;
    Py_buffer data;
    long long mode, uid, gid, mtime_ns;
    int done;
    struct stat status;
};

struct operation {
    int (*parse)(PyObject *arguments, struct item *item); /* returns 0 on errors */
    int (*act)(const int *directories, struct item *item); /* runs without the GIL; returns whether it is done */
    PyObject *(*result)(const struct item *item);
};

/* Parse all items, act on each without the GIL, and return the list of results. */
static PyObject *for_each(const struct operation *operation, const int *directories, PyObject *sequence) {
    /* The names point into its items, so they must outlive whatever another thread does to the sequence. */
    PyObject *held = PySequence_Tuple(sequence), *results = NULL;
    if (!held) return NULL;
    Py_ssize_t count = PyTuple_Size(held), parsed = 0;
    struct item *items = PyMem_Calloc(count + 1, sizeof *items);
    if (!items) {
        Py_DECREF(held);
        return PyErr_NoMemory();
    }
    while (parsed < count && operation->parse(PyTuple_GetItem(held, parsed), &items[parsed])) parsed++;
    if (parsed == count) {
        Py_BEGIN_ALLOW_THREADS
        for (Py_ssize_t at = 0; at < count; at++) items[at].done = operation->act(directories, &items[at]);
        Py_END_ALLOW_THREADS
        results = PyList_New(0);
        for (Py_ssize_t at = 0; results && at < count; at++)
            if (append(results, operation->result(&items[at]))) Py_CLEAR(results);
    }
    for (Py_ssize_t at = 0; at < count; at++)
        if (items[at].data.obj) PyBuffer_Release(&items[at].data);
    PyMem_Free(items);
    Py_DECREF(held);
    return results;
}

/* A converter for "O&": the name of a directory's child. */
static int child_name(PyObject *object, void *result) {
    char *name;
    if (PyBytes_AsStringAndSize(object, &name, NULL)) return 0; /* ValueError for a NUL */
    if (strchr(name, '/') || !strcmp(name, "") || !strcmp(name, ".") || !strcmp(name, ".."))
        return value_error("no name of a directory's child") != NULL;
    *(const char **)result = name;
    return 1;
}

static int is_tuple(PyObject *object) {
    if (!PyTuple_Check(object)) PyErr_SetString(PyExc_TypeError, "each item must be a tuple");
    return PyTuple_Check(object);
}

/* --- write_files --- */

static int parse_file(PyObject *arguments, struct item *file) {
    if (!is_tuple(arguments) || !PyArg_ParseTuple(arguments, "O&LLLLy*", child_name, &file->name, &file->mode,
                                                  &file->uid, &file->gid, &file->mtime_ns, &file->data))
        return 0;
    /* To chown(2), the highest number means "as it is". */
    if (file->mode < 0 || file->mode > PERMISSIONS || file->uid < 0 || file->uid >= UINT32_MAX || file->gid < 0 ||
        file->gid >= UINT32_MAX || file->mtime_ns < 0)
        return value_error("an attribute beyond its bounds") != NULL;
    return 1;
}

static int write_range(int fd, const char *data, Py_ssize_t start, Py_ssize_t end) {
    while (start < end) {
        ssize_t done = pwrite(fd, data + start, end - start, start);
        if (done <= 0) return 0;
        start += done;
    }
    return 1;
}

static int write_sparse(int fd, const char *data, Py_ssize_t size) {
    static const char zeros[BLOCK];
    Py_ssize_t start = 0;
    for (Py_ssize_t at = 0; size >= BLOCK && at < size; at += BLOCK) {
        if (memcmp(data + at, zeros, size - at < BLOCK ? size - at : BLOCK)) continue;
        if ((!start && ftruncate(fd, size)) || !write_range(fd, data, start, at)) return 0;
        start = at + BLOCK;
    }
    return write_range(fd, data, start, size);
}

static int set_attributes(int fd, struct item *file) {
    if (fstat(fd, &file->status)) return 0;
    mode_t mode = file->status.st_mode & 07777, wanted = file->mode;
    if (mode & ~wanted && fchmod(fd, mode &= wanted)) return 0;
    if ((file->status.st_uid != file->uid || file->status.st_gid != file->gid) && fchown(fd, file->uid, file->gid))
        return 0;
    if (mode != wanted && fchmod(fd, wanted)) return 0;
    struct timespec time = {file->mtime_ns / SECOND, file->mtime_ns % SECOND};
    return !futimens(fd, (struct timespec[]){time, time});
}

static int write_file(const int *directory, struct item *file) {
    int flags = O_RDWR | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC;
    int fd = openat(*directory, file->name, flags, (mode_t)file->mode | 0600);
    if (fd < 0) return 0;
    int done = write_sparse(fd, file->data.buf, file->data.len) && set_attributes(fd, file);
    if (!close(fd) && done) return 1;
    unlinkat(*directory, file->name, 0);
    return 0;
}

static PyObject *inode_of(const struct item *file) {
    return file->done ? PyLong_FromUnsignedLongLong(file->status.st_ino) : Py_NewRef(Py_None);
}

PyObject *write_files(PyObject *Py_UNUSED(module), PyObject *args) {
    int directory;
    PyObject *files;
    if (!PyArg_ParseTuple(args, "iO", &directory, &files)) return NULL;
    return for_each(&(struct operation){parse_file, write_file, inode_of}, &directory, files);
}

/* --- rename_files --- */

static int parse_names(PyObject *arguments, struct item *file) {
    return is_tuple(arguments) &&
           PyArg_ParseTuple(arguments, "O&O&", child_name, &file->name, child_name, &file->new_name);
}

static int rename_file(const int *directories, struct item *file) {
    return !renameat2(directories[0], file->name, directories[1], file->new_name, RENAME_NOREPLACE);
}

static PyObject *is_done(const struct item *file) { return PyBool_FromLong(file->done); }

PyObject *rename_files(PyObject *Py_UNUSED(module), PyObject *args) {
    int directories[2];
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iiO", &directories[0], &directories[1], &names)) return NULL;
    return for_each(&(struct operation){parse_names, rename_file, is_done}, directories, names);
}

/* --- read_signatures, lstat_signatures --- */

static int parse_name(PyObject *name, struct item *file) { return child_name(name, &file->name); }

static int stat_child(const int *directory, struct item *file) {
    return !fstatat(*directory, file->name, &file->status, AT_SYMLINK_NOFOLLOW);
}

static int stat_beneath(const int *directory, struct item *file) {
    struct open_how how = {.flags = O_PATH | O_NOFOLLOW | O_CLOEXEC,
                           .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS | RESOLVE_NO_XDEV};
    int fd = syscall(SYS_openat2, *directory, file->name, &how, sizeof how);
    if (fd < 0) return 0;
    int done = !fstat(fd, &file->status);
    close(fd);
    return done;
}

static char *put_big_endian(char *to, uint64_t value, int size) {
    while (size--) *to++ = (char)(value >> 8 * size);
    return to;
}

static PyObject *signature_of(const struct item *file) {
    const struct stat *status = &file->status;
    char packed[SIGNATURE_SIZE], *to = packed;
    to = put_big_endian(to, S_ISDIR(status->st_mode) ? 0 : status->st_ino, 8);
    to = put_big_endian(to, S_ISDIR(status->st_mode) ? 0 : status->st_size, 8);
    to = put_big_endian(put_big_endian(to, status->st_mtim.tv_sec, 8), status->st_mtim.tv_nsec, 4);
    to = put_big_endian(put_big_endian(to, status->st_ctim.tv_sec, 8), status->st_ctim.tv_nsec, 4);
    to = put_big_endian(to, status->st_mode, 4);
    put_big_endian(put_big_endian(to, status->st_uid, 4), status->st_gid, 4);
    return PyBytes_FromStringAndSize(packed, file->done ? SIGNATURE_SIZE : 0);
}

PyObject *read_signatures(PyObject *Py_UNUSED(module), PyObject *args) {
    int directory;
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iO", &directory, &names)) return NULL;
    return for_each(&(struct operation){parse_name, stat_beneath, signature_of}, &directory, names);
}

PyObject *lstat_signatures(PyObject *Py_UNUSED(module), PyObject *args) {
    int directory;
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iO", &directory, &names)) return NULL;
    return for_each(&(struct operation){parse_name, stat_child, signature_of}, &directory, names);
}
