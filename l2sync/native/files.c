/* The system calls for many small files in one go. No name may lead out of its open directory.
 * The Python twins in files_twin.py, watch_twin.py, take_twin.py and rights_twin.py document each function. */
#include "compiled.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <signal.h>
#include <stdio.h>
#include <sys/inotify.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { BLOCK = 4096, PERMISSIONS = 0777, SIGNATURE_SIZE = 52, CTIME_AT = 28, CTIME_END = 40, LISTING_SIZE = 32 << 10 };
enum { READ = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, HOLD = O_PATH | O_NOFOLLOW | O_CLOEXEC };

/* One file of a call: its arguments and its result. Each function uses some of the fields. */
struct item {
    const char *name, *new_name, *signature, *version, *record, *prefix;
    Py_buffer data;
    long long mode, uid, gid, mtime_ns, birth_ns;
    int done, exchange, ours, watch;
    struct stat status;
    uint8_t *content, chunk[CHUNK_RECORD_SIZE], our_signature[SIGNATURE_SIZE];
};

/* The arguments of a call that hold for all its files. Each function uses some of the fields. */
struct call {
    int directory, target, leases, versions, records, inotify, *stopped;
    long long recent_ns, young_ns, max_blocks;
    const char *label, *source, *prefix;
};

struct operation {
    int (*parse)(PyObject *arguments, struct item *item); /* returns 0 on errors */
    int (*act)(const struct call *call, struct item *item); /* runs without the GIL; returns whether it is done */
    PyObject *(*result)(const struct item *item);
};

/* Parse all items, act on each without the GIL, and return the list of results. */
static PyObject *for_each(const struct operation *operation, const struct call *call, PyObject *sequence) {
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
        for (Py_ssize_t at = 0; at < count; at++) items[at].done = operation->act(call, &items[at]);
        Py_END_ALLOW_THREADS
        results = PyList_New(0);
        for (Py_ssize_t at = 0; results && at < count; at++)
            if (append(results, operation->result(&items[at]))) Py_CLEAR(results);
    }
    for (Py_ssize_t at = 0; at < count; at++) {
        if (items[at].data.obj) PyBuffer_Release(&items[at].data);
        free(items[at].content);
    }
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

static int has_valid_attributes(const struct item *file) {
    /* To chown(2), the highest number means "as it is". */
    if (file->mode < 0 || file->mode > PERMISSIONS || file->uid < 0 || file->uid >= UINT32_MAX || file->gid < 0 ||
        file->gid >= UINT32_MAX || file->mtime_ns < 0)
        return value_error("an attribute beyond its bounds") != NULL;
    return 1;
}

static int parse_file(PyObject *arguments, struct item *file) {
    return is_tuple(arguments) &&
           PyArg_ParseTuple(arguments, "O&LLLLy*", child_name, &file->name, &file->mode, &file->uid, &file->gid,
                            &file->mtime_ns, &file->data) &&
           has_valid_attributes(file);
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
    return time.tv_sec == file->mtime_ns / SECOND && /* a 32-bit time_t ends in 2038 */
           !futimens(fd, (struct timespec[]){time, time});
}

static int write_file(const struct call *call, struct item *file) {
    int flags = O_RDWR | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC;
    int fd = openat(call->directory, file->name, flags, (mode_t)file->mode | 0600);
    if (fd < 0) return 0;
    int done = write_sparse(fd, file->data.buf, file->data.len) && set_attributes(fd, file);
    if (!close(fd) && done) return 1;
    unlinkat(call->directory, file->name, 0);
    return 0;
}

static PyObject *inode_of(const struct item *file) {
    return file->done ? PyLong_FromUnsignedLongLong(file->status.st_ino) : Py_NewRef(Py_None);
}

PyObject *write_files(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *files;
    if (!PyArg_ParseTuple(args, "iO", &call.directory, &files)) return NULL;
    return for_each(&(struct operation){parse_file, write_file, inode_of}, &call, files);
}

/* --- rename_files --- */

static int parse_names(PyObject *arguments, struct item *file) {
    return is_tuple(arguments) &&
           PyArg_ParseTuple(arguments, "O&O&", child_name, &file->name, child_name, &file->new_name);
}

static int rename_file(const struct call *call, struct item *file) {
    return !renameat2(call->directory, file->name, call->target, file->new_name, RENAME_NOREPLACE);
}

static PyObject *is_done(const struct item *file) { return PyBool_FromLong(file->done); }

PyObject *rename_files(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iiO", &call.directory, &call.target, &names)) return NULL;
    return for_each(&(struct operation){parse_names, rename_file, is_done}, &call, names);
}

/* --- read_signatures, lstat_signatures --- */

static int parse_name(PyObject *name, struct item *file) { return child_name(name, &file->name); }

static int stat_child(const struct call *call, struct item *file) {
    return !fstatat(call->directory, file->name, &file->status, AT_SYMLINK_NOFOLLOW);
}

static int open_beneath(int directory, const char *name, int flags) {
    struct open_how how = {.flags = flags, .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS | RESOLVE_NO_XDEV};
    return syscall(SYS_openat2, directory, name, &how, sizeof how);
}

static int stat_beneath(const struct call *call, struct item *file) {
    int fd = open_beneath(call->directory, file->name, HOLD);
    if (fd < 0) return 0;
    int done = !fstat(fd, &file->status);
    close(fd);
    return done;
}

static void put_signature(uint8_t *to, const struct stat *status) {
    to = put_big_endian(to, S_ISDIR(status->st_mode) ? 0 : status->st_ino, 8);
    to = put_big_endian(to, S_ISDIR(status->st_mode) ? status->st_ino : (uint64_t)status->st_size, 8);
    to = put_big_endian(put_big_endian(to, status->st_mtim.tv_sec, 8), status->st_mtim.tv_nsec, 4);
    to = put_big_endian(put_big_endian(to, status->st_ctim.tv_sec, 8), status->st_ctim.tv_nsec, 4);
    to = put_big_endian(to, status->st_mode, 4);
    put_big_endian(put_big_endian(to, status->st_uid, 4), status->st_gid, 4);
}

static PyObject *signature_of(const struct item *file) {
    uint8_t packed[SIGNATURE_SIZE];
    put_signature(packed, &file->status);
    return new_bytes(packed, file->done ? SIGNATURE_SIZE : 0);
}

PyObject *read_signatures(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iO", &call.directory, &names)) return NULL;
    return for_each(&(struct operation){parse_name, stat_beneath, signature_of}, &call, names);
}

PyObject *lstat_signatures(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iO", &call.directory, &names)) return NULL;
    return for_each(&(struct operation){parse_name, stat_child, signature_of}, &call, names);
}

/* --- are_missing --- */

static int is_missing(const struct call *call, struct item *file) {
    int fd = open_beneath(call->directory, file->name, HOLD);
    if (fd >= 0) close(fd);
    return fd < 0 && errno == ENOENT;
}

PyObject *are_missing(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iO", &call.directory, &names)) return NULL;
    return for_each(&(struct operation){parse_name, is_missing, is_done}, &call, names);
}

/* --- read_directory --- */

/* Returns the bytes of the next entries, 0 at the end, or -1 with errno. Their types are made known. */
static ssize_t next_entries(int directory, char *listing) {
    ssize_t size = syscall(SYS_getdents64, directory, listing, LISTING_SIZE);
    for (ssize_t at = 0; at < size; at += ((struct dirent64 *)(listing + at))->d_reclen) {
        struct dirent64 *child = (struct dirent64 *)(listing + at);
        struct stat status;
        if (child->d_type != DT_UNKNOWN) continue;
        if (!fstatat(directory, child->d_name, &status, AT_SYMLINK_NOFOLLOW)) child->d_type = IFTODT(status.st_mode);
    }
    return size;
}

PyObject *read_directory(PyObject *Py_UNUSED(module), PyObject *args) {
    int directory;
    if (!PyArg_ParseTuple(args, "i", &directory)) return NULL;
    _Alignas(struct dirent64) char listing[LISTING_SIZE + sizeof(struct dirent64)];
    PyObject *children = PyList_New(0);
    for (ssize_t size = 1; children && size && !PyList_Size(children);) {
        Py_BEGIN_ALLOW_THREADS
        size = next_entries(directory, listing);
        Py_END_ALLOW_THREADS
        if (size < 0) {
            PyErr_SetFromErrno(PyExc_OSError);
            Py_CLEAR(children);
        }
        for (ssize_t at = 0; children && at < size; at += ((struct dirent64 *)(listing + at))->d_reclen) {
            const struct dirent64 *child = (struct dirent64 *)(listing + at);
            if (!strcmp(child->d_name, ".") || !strcmp(child->d_name, "..")) continue;
            if (append(children, Py_BuildValue("yO", child->d_name, child->d_type == DT_DIR ? Py_True : Py_False)))
                Py_CLEAR(children);
        }
    }
    return children;
}

/* --- scan_files --- */

static int is_since(struct timespec time, long long ns) {
    return time.tv_sec >= MAX_SECONDS || (time.tv_sec >= 0 ? time.tv_sec * SECOND + time.tv_nsec >= ns : ns < 0);
}

static int is_same_time(struct timespec a, struct timespec b) { return a.tv_sec == b.tv_sec && a.tv_nsec == b.tv_nsec; }

static int is_same_status(const struct stat *a, const struct stat *b) {
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino && a->st_size == b->st_size && a->st_mode == b->st_mode &&
           a->st_uid == b->st_uid && a->st_gid == b->st_gid && is_same_time(a->st_mtim, b->st_mtim) &&
           is_same_time(a->st_ctim, b->st_ctim);
}

static int is_unchanged(int fd, const struct stat *before) {
    struct stat now;
    return !fstat(fd, &now) && is_same_status(&now, before);
}

/* See store/fs/leases.py. */
static int gets_lease(int fd) {
    return !fcntl(fd, F_SETSIG, SIGURG) && !fcntl(fd, F_SETLEASE, F_RDLCK) && !fcntl(fd, F_SETLEASE, F_UNLCK);
}

static int lists_only(const char *label, const char *names, ssize_t size) {
    if (size <= 0) return !size || errno == ENOTSUP;
    return (size_t)size == strlen(label) + 1 && !memcmp(names, label, size);
}

static int lacks_xattrs(int fd, const char *label) {
    char names[64];
    return lists_only(label, names, flistxattr(fd, names, sizeof names));
}

static int read_and_hash(int fd, struct item *file, off_t size, uint8_t chunk[CHUNK_RECORD_SIZE]) {
    if (!(file->content = malloc(size + 1)) || (size && pread(fd, file->content, size, 0) != size)) return 0;
    blake3(file->content, size, chunk);
    put_big_endian(chunk + DIGEST_SIZE, size, 4);
    return 1;
}

static int scan_file(const struct call *call, struct item *file) {
    const struct stat *status = &file->status;
    file->prefix = call->prefix;
    if (!stat_child(call, file) || !S_ISREG(status->st_mode) || status->st_nlink != 1 || status->st_size < 0 ||
        status->st_size > MAX_SMALL_FILE || status->st_mtim.tv_sec < 0 || status->st_mtim.tv_sec >= MAX_SECONDS ||
        is_since(status->st_ctim, call->young_ns))
        return 0;
    int fd = open_beneath(call->directory, file->name, READ | O_NOATIME);
    if (fd < 0) return 0;
    int done = is_unchanged(fd, status) &&
               (!is_since(status->st_mtim, call->recent_ns) || (call->leases && gets_lease(fd))) &&
               lacks_xattrs(fd, call->label) && read_and_hash(fd, file, status->st_size, file->chunk) &&
               is_unchanged(fd, status);
    close(fd);
    return done;
}

static PyObject *scanned(const struct item *file) {
    PyObject *packed =
        file->done ? pack_scanned(file->prefix, file->name, &file->status, file->chunk) : Py_NewRef(Py_None);
    if (!packed || packed == Py_None) return packed;
    return Py_BuildValue("NNy#y#", signature_of(file), packed, file->chunk,
                         (Py_ssize_t)(file->status.st_size ? CHUNK_RECORD_SIZE : 0), file->content,
                         (Py_ssize_t)file->status.st_size);
}

PyObject *scan_files(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iOyLLpy", &call.directory, &names, &call.prefix, &call.young_ns, &call.recent_ns,
                          &call.leases, &call.label))
        return NULL;
    return for_each(&(struct operation){parse_name, scan_file, scanned}, &call, names);
}

/* --- read_files --- */

static int set_chunk(struct item *file, const uint8_t *chunk, Py_ssize_t size) {
    if (size != CHUNK_RECORD_SIZE || get_big_endian(chunk + DIGEST_SIZE, 4) > MAX_SMALL_FILE)
        return value_error("no record of a small chunk") != NULL;
    memcpy(file->chunk, chunk, size);
    return 1;
}

static int parse_wanted(PyObject *arguments, struct item *file) {
    const uint8_t *chunk;
    Py_ssize_t size;
    return is_tuple(arguments) && PyArg_ParseTuple(arguments, "O&y#", child_name, &file->name, &chunk, &size) &&
           set_chunk(file, chunk, size);
}

static int begins_with_chunk(int fd, struct item *file) {
    uint8_t found[CHUNK_RECORD_SIZE];
    return read_and_hash(fd, file, get_big_endian(file->chunk + DIGEST_SIZE, 4), found) &&
           !memcmp(found, file->chunk, sizeof found);
}

static int read_file(const struct call *call, struct item *file) {
    int fd = openat(call->directory, file->name, READ);
    if (fd < 0) return 0;
    int done = begins_with_chunk(fd, file);
    close(fd);
    return done;
}

static PyObject *content_of(const struct item *file) {
    return file->done ? new_bytes(file->content, get_big_endian(file->chunk + DIGEST_SIZE, 4)) : Py_NewRef(Py_None);
}

PyObject *read_files(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *wanted;
    if (!PyArg_ParseTuple(args, "iO", &call.directory, &wanted)) return NULL;
    return for_each(&(struct operation){parse_wanted, read_file, content_of}, &call, wanted);
}

/* --- add_watches, remove_watches --- */

#define ANY_CHANGE (IN_MODIFY | IN_CLOSE_WRITE | IN_ATTRIB | IN_ONESHOT | IN_MASK_CREATE)

static int add_watch(const struct call *call, struct item *file) {
    char path[PATH_MAX];
    if (snprintf(path, sizeof path, "/proc/self/fd/%d/%s", call->directory, file->name) >= (int)sizeof path) return 0;
    return (file->watch = inotify_add_watch(call->inotify, path, ANY_CHANGE | IN_DONT_FOLLOW)) >= 0;
}

static PyObject *watch_of(const struct item *file) { return PyLong_FromLong(file->done ? file->watch : -1); }

PyObject *add_watches(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iiO", &call.inotify, &call.directory, &names)) return NULL;
    return for_each(&(struct operation){parse_name, add_watch, watch_of}, &call, names);
}

static int parse_watch(PyObject *number, struct item *file) { return PyArg_Parse(number, "i", &file->watch); }

/* Fails if an event has ended the watch. */
static int remove_watch(const struct call *call, struct item *file) {
    return !inotify_rm_watch(call->inotify, file->watch);
}

PyObject *remove_watches(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *watches;
    if (!PyArg_ParseTuple(args, "iO", &call.inotify, &watches)) return NULL;
    return for_each(&(struct operation){parse_watch, remove_watch, is_done}, &call, watches);
}

/* --- take_files --- */

enum { UNTOUCHED, TAKEN, MOVED, SUSPECT };

static int parse_retired(PyObject *arguments, struct item *file) {
    PyObject *signed_as, *record;
    Py_ssize_t size, chunk_size;
    char *signature, *chunk;
    file->ours = -1;
    if (!is_tuple(arguments) ||
        !PyArg_ParseTuple(arguments, "O&OO&pO&Oy#", child_name, &file->name, &signed_as, child_name, &file->new_name,
                          &file->exchange, child_name, &file->version, &record, &chunk, &chunk_size) ||
        PyBytes_AsStringAndSize(signed_as, &signature, &size))
        return 0;
    if (chunk_size && !set_chunk(file, (const uint8_t *)chunk, chunk_size)) return 0;
    file->signature = signature;
    return size == SIGNATURE_SIZE || value_error("no signature") != NULL;
}

static int parse_kept(PyObject *arguments, struct item *file) {
    return parse_retired(arguments, file) && child_name(PyTuple_GetItem(arguments, 5), &file->record);
}

static int has_signature(const struct item *file, int with_ctime) {
    uint8_t found[SIGNATURE_SIZE];
    put_signature(found, &file->status);
    if (!with_ctime) memcpy(found + CTIME_AT, file->signature + CTIME_AT, CTIME_END - CTIME_AT);
    return S_ISREG(file->status.st_mode) && file->status.st_nlink == 1 && !memcmp(found, file->signature, sizeof found);
}

/* By O_PATH first: the name may have become a device, and opening one has effects. */
static int open_checked(const struct call *call, struct item *file) {
    int held = open_beneath(call->directory, file->name, HOLD), fd = -1;
    if (held < 0) return -1;
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", held);
    if ((file->watch = inotify_add_watch(call->inotify, path, ANY_CHANGE)) >= 0) {
        if (!fstat(held, &file->status) && has_signature(file, 1) && file->status.st_blocks <= call->max_blocks)
            fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
        if (fd < 0) remove_watch(call, file);
    }
    close(held);
    return fd;
}

static int move_out(const struct call *call, struct item *file) {
    if (!file->exchange) return rename_file(call, file);
    struct stat ours;
    if ((file->ours = open_beneath(call->target, file->new_name, HOLD)) < 0 || fstat(file->ours, &ours)) return 0;
    put_signature(file->our_signature, &ours);
    return ours.st_nlink == 1 && !renameat2(call->target, file->new_name, call->directory, file->name, RENAME_EXCHANGE);
}

static int keep_file(const struct call *call, const struct item *file) {
    if (call->records < 0)
        return !renameat2(call->target, file->new_name, call->versions, file->version, RENAME_NOREPLACE);
    if (mkdirat(call->versions, file->name, 0700) && errno != EEXIST) return 0;
    int place = open_beneath(call->versions, file->name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC), done = 0;
    if (place < 0) return 0;
    struct stat status;
    if (!fstat(place, &status) && status.st_uid == geteuid() && !(status.st_mode & 077) &&
        !linkat(call->records, call->source, call->records, file->record, 0)) {
        done = !renameat2(call->target, file->new_name, place, file->version, RENAME_NOREPLACE);
        if (!done) unlinkat(call->records, file->record, 0);
    }
    close(place);
    return done;
}

static int take_file(const struct call *call, struct item *file) {
    int fd = *call->stopped ? -1 : open_checked(call, file);
    if (fd < 0) return UNTOUCHED;
    dev_t device = file->status.st_dev;
    int compares = get_big_endian(file->chunk + DIGEST_SIZE, 4) > 0;
    int moved = gets_lease(fd) && (!compares || begins_with_chunk(fd, file)) && move_out(call, file);
    free(file->content);
    file->content = NULL;
    /* The lease is first: after it, nobody can write the file. */
    int same = moved && gets_lease(fd) && !fstatat(call->target, file->new_name, &file->status, AT_SYMLINK_NOFOLLOW) &&
               file->status.st_dev == device && has_signature(file, 0);
    same &= remove_watch(call, file);
    close(fd);
    int done = same && keep_file(call, file);
    if ((*call->stopped = moved && !done)) return same ? MOVED : SUSPECT;
    if (file->ours >= 0) close(file->ours);
    file->ours = -1;
    return done ? TAKEN : UNTOUCHED;
}

static PyObject *taken(const struct item *file) {
    return Py_BuildValue("iLN", file->done, file->done == TAKEN ? (long long)file->status.st_blocks : file->ours,
                         new_bytes(file->our_signature, file->ours < 0 ? 0 : SIGNATURE_SIZE));
}

PyObject *take_files(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {.stopped = &(int){0}};
    PyObject *areas, *source, *files;
    if (!PyArg_ParseTuple(args, "iiOOi", &call.directory, &call.target, &areas, &files, &call.inotify) ||
        !is_tuple(areas) ||
        !PyArg_ParseTuple(areas, "iiOL", &call.versions, &call.records, &source, &call.max_blocks) ||
        (call.records >= 0 && !child_name(source, &call.source)))
        return NULL;
    return for_each(&(struct operation){call.records < 0 ? parse_retired : parse_kept, take_file, taken}, &call, files);
}

/* --- birth_times --- */

static int read_birth(const struct call *call, struct item *file) {
    struct statx found;
    int flags = AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_STATX_DONT_SYNC;
    if (statx(call->directory, file->name, flags, STATX_INO | STATX_BTIME, &found) || !(found.stx_mask & STATX_BTIME) ||
        found.stx_btime.tv_sec < 0 || found.stx_btime.tv_sec >= MAX_SECONDS)
        return 0;
    file->status.st_ino = found.stx_ino, file->birth_ns = found.stx_btime.tv_sec * SECOND + found.stx_btime.tv_nsec;
    return 1;
}

static PyObject *birth_of(const struct item *file) {
    return Py_BuildValue("KL", (unsigned long long)file->status.st_ino, file->birth_ns);
}

PyObject *birth_times(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *names;
    if (!PyArg_ParseTuple(args, "iO", &call.directory, &names)) return NULL;
    return for_each(&(struct operation){parse_name, read_birth, birth_of}, &call, names);
}

/* --- set_rights --- */

static int parse_rights(PyObject *arguments, struct item *file) {
    Py_ssize_t size;
    PyObject *signed_as;
    char *signature;
    if (!is_tuple(arguments) ||
        !PyArg_ParseTuple(arguments, "O&OLLL", child_name, &file->name, &signed_as, &file->mode, &file->uid, &file->gid) ||
        PyBytes_AsStringAndSize(signed_as, &signature, &size))
        return 0;
    file->signature = signature;
    return has_valid_attributes(file) && (size == SIGNATURE_SIZE || value_error("no signature") != NULL);
}

static int is_bare(const char *path, const char *label) {
    char names[64];
    return lists_only(label, names, listxattr(path, names, sizeof names));
}

/* `path` leads to the inode, which has this status. */
static int give_rights(const char *path, const struct stat *status, mode_t wanted, uid_t uid, gid_t gid) {
    mode_t mode = status->st_mode & 07777;
    if (status->st_uid != uid || status->st_gid != gid) {
        if (mode & ~wanted && chmod(path, mode &= wanted)) return 0;
        if (chown(path, uid, gid)) return 0;
        if (status->st_uid != uid && status->st_uid != geteuid()) { /* until now, the old owner could change these */
            if (removexattr(path, "system.posix_acl_access") && errno != ENODATA && errno != ENOTSUP) return 0;
            return !chmod(path, wanted);
        }
    }
    return mode == wanted || !chmod(path, wanted);
}

static int change_held(const struct call *call, struct item *file, int held, const char *path) {
    if (fstat(held, &file->status) || !has_signature(file, 1) || !is_bare(path, call->label)) return 0;
    struct stat before = file->status, now;
    if (!give_rights(path, &before, file->mode, file->uid, file->gid)) {
        if (!fstat(held, &now)) give_rights(path, &now, before.st_mode & 07777, before.st_uid, before.st_gid);
        return 0;
    }
    /* From here on, attributes count too. Another number means that a write has ended the watch. */
    int watch = inotify_add_watch(call->inotify, path, (ANY_CHANGE & ~IN_MASK_CREATE) | IN_MASK_ADD);
    int is_quiet = watch == file->watch;
    if (watch >= 0) file->watch = watch;
    is_quiet = is_quiet && is_bare(path, call->label) && !fstat(held, &file->status);
    before.st_mode = S_IFREG | file->mode, before.st_uid = file->uid, before.st_gid = file->gid;
    before.st_ctim = file->status.st_ctim;
    if (!is_quiet || !is_same_status(&file->status, &before)) remove_watch(call, file), file->watch = -1;
    file->status = before;
    return 1;
}

static int change_rights(const struct call *call, struct item *file) {
    int held = open_beneath(call->directory, file->name, HOLD), done = 0;
    if (held < 0) return 0;
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", held);
    if ((file->watch = inotify_add_watch(call->inotify, path, ANY_CHANGE & ~IN_ATTRIB)) >= 0 &&
        !(done = change_held(call, file, held, path)))
        remove_watch(call, file);
    close(held);
    return done;
}

static PyObject *changed(const struct item *file) {
    return Py_BuildValue("Ni", signature_of(file), file->done ? file->watch : -1);
}

PyObject *set_rights(PyObject *Py_UNUSED(module), PyObject *args) {
    struct call call = {0};
    PyObject *files;
    if (!PyArg_ParseTuple(args, "iOiy", &call.directory, &files, &call.inotify, &call.label)) return NULL;
    return for_each(&(struct operation){parse_rights, change_rights, changed}, &call, files);
}
