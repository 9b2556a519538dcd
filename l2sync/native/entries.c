/* Loops over packed entries. They keep the GIL: a batch takes less time than getting it back would.
 * The Python twins in entries_twin.py document each function. */
#include "compiled.h"

/* The layout of a packed entry: see modtree/codec.py. */
enum {
    KIND_AT = 1, MODE_AT = 2, UID_AT = 4, GID_AT = 8, SECONDS_AT = 12, NS_AT = 20, SIZE_AT = 24, RDEV_AT = 32,
    DOT_AT = 40, PATH_LENGTH_AT = 56, TARGET_LENGTH_AT = 58, AUTHOR_LENGTH_AT = 60, GROUP_LENGTH_AT = 61,
    DOTS_AT = 62, XATTRS_AT = 63, CHUNKS_AT = 65, HEAD_SIZE = 69,
    DOT_SIZE = 16, FORMAT = 1, TOMBSTONE_KIND = 0, FILE_KIND = 1,
};
/* The attribute of a tombstone that names the deleted content: see modtree/entry.py. */
static const char BEFORE_NAME[] = "\0\023\0\0\0\020user.l2sync.content";
enum { NAME_AT = sizeof BEFORE_NAME - 1, NAME_SIZE = 16, ATTRIBUTE_SIZE = NAME_AT + NAME_SIZE };
/* The layouts of a record and of its common part: see modtree/compact/records.py. */
enum {
    RECORD_TIME_AT = 2, RECORD_SIZE_AT = 14, MAX_REPLICAS = 12, NO_NUMBER = 0xFFFE,
    OWNERS_SIZE = 11, WRITER_AT = 11, WIDE_AT = 12, REPLICAS_AT = 13, COMMON_SIZE = 14,
};
enum { MAX_NAME = 255, MAX_PATH = 4095, MAX_DEPTH = 128, MAX_DOTS = 126, POINTER_STRIDE = 256 };

/* A small file, or a tombstone. Then `chunk` is the attribute, if any, and `size` the time of the deletion. */
struct small_entry {
    int is_deleted, is_plain;
    const uint8_t *packed, *path, *name, *author, *dots, *chunk;
    size_t length, path_length, name_length, author_length, dot_count, chunk_length;
    uint64_t size;
};

static int is_ascii(const uint8_t *text, size_t length) {
    uint8_t bits = 0;
    while (length--) bits |= *text++;
    return bits < 0x80;
}

/* Whether no file system can take this name for that of the private directory. */
static int is_public(const uint8_t *name, size_t length) {
    return !memchr(name, '2', length) || (*name != '.' && !memchr(name, '~', length) && is_ascii(name, length));
}

/* For so short a text, memmem takes longer to prepare its table than to search. */
static int has_copy_mark(const uint8_t *name, const uint8_t *end) {
    for (; end - name >= 10; name++)
        if (!memcmp(name, ".conflict-", 10)) return 1;
    return 0;
}

static int has_ordinary_path(struct small_entry *file) {
    const uint8_t *name = file->path, *end = name + file->path_length;
    if (file->path_length > MAX_PATH || memchr(name, 0, file->path_length)) return 0;
    for (int depth = 1; depth <= MAX_DEPTH; depth++) {
        const uint8_t *slash = memchr(name, '/', end - name);
        size_t length = (slash ? slash : end) - name;
        if (!length || length > MAX_NAME || (length <= 2 && name[0] == '.' && name[length - 1] == '.')) return 0;
        if (depth == 1 && !is_public(name, length)) return 0;
        if (!slash) {
            file->name = name, file->name_length = length;
            return !has_copy_mark(name, end);
        }
        name = slash + 1;
    }
    return 0;
}

static int has_valid_version(const struct small_entry *file) {
    uint64_t writer = get_big_endian(file->packed + DOT_AT, 8), write = get_big_endian(file->packed + DOT_AT + 8, 8);
    uint64_t before = 0, included = 0;
    for (size_t at = 0; at < file->dot_count; at++) {
        const uint8_t *dot = file->dots + at * DOT_SIZE;
        uint64_t replica = get_big_endian(dot, 8), counter = get_big_endian(dot + 8, 8);
        if ((at && replica <= before) || !counter || counter > INT64_MAX) return 0;
        if (replica == writer) included = counter;
        before = replica;
    }
    return write && write <= included;
}

static int has_small_content(const struct small_entry *file) {
    uint64_t xattrs = get_big_endian(file->packed + XATTRS_AT, 2), chunks = get_big_endian(file->packed + CHUNKS_AT, 4);
    if (file->is_deleted) return !chunks && (!xattrs || (xattrs == 1 && !memcmp(file->chunk, BEFORE_NAME, NAME_AT)));
    return file->packed[KIND_AT] == FILE_KIND && !xattrs && chunks == (file->size != 0) && file->size <= MAX_SMALL_FILE &&
           (!file->size || get_big_endian(file->chunk + DIGEST_SIZE, 4) == file->size);
}

/* Whether an object is a small entry in packed form. It never sets an error. */
static int parse_small(PyObject *object, struct small_entry *file) {
    if (!PyBytes_CheckExact(object) || Py_SIZE(object) < HEAD_SIZE) return 0;
    const uint8_t *head = file->packed = (const uint8_t *)PyBytes_AsString(object);
    file->length = Py_SIZE(object), file->size = get_big_endian(head + SIZE_AT, 8);
    file->path_length = get_big_endian(head + PATH_LENGTH_AT, 2), file->author_length = head[AUTHOR_LENGTH_AT];
    file->dot_count = head[DOTS_AT], file->is_deleted = head[KIND_AT] == TOMBSTONE_KIND;
    if (file->is_deleted) file->chunk_length = get_big_endian(head + XATTRS_AT, 2) ? ATTRIBUTE_SIZE : 0;
    else file->chunk_length = file->size ? CHUNK_RECORD_SIZE : 0;
    file->is_plain = get_big_endian(head + DOT_AT + 8, 8) % POINTER_STRIDE &&
                     (!file->is_deleted || (file->chunk_length && file->size <= UINT32_MAX));
    size_t tail = file->path_length + file->author_length + file->dot_count * DOT_SIZE + file->chunk_length;
    if (head[0] != FORMAT || file->length != HEAD_SIZE + tail) return 0;
    file->path = head + HEAD_SIZE, file->author = file->path + file->path_length;
    file->dots = file->author + file->author_length, file->chunk = file->dots + file->dot_count * DOT_SIZE;
    return get_big_endian(head + MODE_AT, 2) <= 0777 && get_big_endian(head + UID_AT, 4) != UINT32_MAX &&
           get_big_endian(head + GID_AT, 4) != UINT32_MAX && get_big_endian(head + SECONDS_AT, 8) < MAX_SECONDS &&
           get_big_endian(head + NS_AT, 4) < SECOND && !get_big_endian(head + RDEV_AT, 8) &&
           !get_big_endian(head + TARGET_LENGTH_AT, 2) && !head[GROUP_LENGTH_AT] && has_small_content(file) &&
           is_ascii(file->author, file->author_length) && file->dot_count <= MAX_DOTS && has_valid_version(file) &&
           has_ordinary_path(file);
}

static int parse_plain(PyObject *object, struct small_entry *file) { return parse_small(object, file) && file->is_plain; }

static int has_bytes(PyObject *object, const uint8_t *data, size_t length) {
    return object && (size_t)PyBytes_Size(object) == length && !memcmp(PyBytes_AsString(object), data, length);
}

PyObject *pack_scanned(const char *prefix, const char *name, const struct stat *status, const uint8_t *chunk) {
    size_t prefix_length = strlen(prefix), name_length = strlen(name);
    if (prefix_length + name_length > MAX_PATH) return Py_NewRef(Py_None);
    uint8_t packed[HEAD_SIZE + MAX_PATH + DOT_SIZE + CHUNK_RECORD_SIZE], *to;
    memset(packed, 0, HEAD_SIZE);
    packed[0] = FORMAT, packed[KIND_AT] = FILE_KIND, packed[DOT_AT + DOT_SIZE - 1] = packed[DOTS_AT] = 1;
    to = put_big_endian(packed + MODE_AT, status->st_mode & 07777, 2);
    to = put_big_endian(put_big_endian(to, status->st_uid, 4), status->st_gid, 4);
    to = put_big_endian(put_big_endian(to, status->st_mtim.tv_sec, 8), status->st_mtim.tv_nsec, 4);
    put_big_endian(to, status->st_size, 8), put_big_endian(packed + CHUNKS_AT, status->st_size != 0, 4);
    put_big_endian(packed + PATH_LENGTH_AT, prefix_length + name_length, 2);
    to = mempcpy(mempcpy(packed + HEAD_SIZE, prefix, prefix_length), name, name_length);
    to = mempcpy(mempcpy(to, packed + DOT_AT, DOT_SIZE), chunk, status->st_size ? CHUNK_RECORD_SIZE : 0);
    return new_bytes(packed, to - packed);
}

/* --- inspect_entries, inspect_small, highest_counters --- */

static PyObject *inspect(PyObject *sequence, int (*parse)(PyObject *, struct small_entry *)) {
    PyObject *held = PySequence_Tuple(sequence), *columns = held ? Py_BuildValue("([][][][])") : NULL, *author = NULL;
    PyObject *lists[4] = {0};
    for (int at = 0; columns && at < 4; at++) lists[at] = PyTuple_GetItem(columns, at);
    struct small_entry file, last = {0};
    for (Py_ssize_t at = 0; columns && at < PyTuple_Size(held); at++) {
        int is_plain = parse(PyTuple_GetItem(held, at), &file);
        if (is_plain && (!author || file.author_length != last.author_length ||
                         memcmp(file.author, last.author, file.author_length))) {
            Py_XDECREF(author);
            author = PyUnicode_FromStringAndSize((const char *)file.author, file.author_length), last = file;
        }
#define COLUMN(number, value) append(lists[number], is_plain ? (value) : Py_NewRef(Py_None))
        if (COLUMN(3, Py_XNewRef(author)) || COLUMN(0, new_bytes(file.path, file.path_length)) ||
            COLUMN(1, PyLong_FromUnsignedLongLong(file.is_deleted ? 0 : file.size)) ||
            COLUMN(2, file.is_deleted ? Py_NewRef(Py_None) : new_bytes(file.chunk, file.chunk_length)))
            Py_CLEAR(columns);
    }
    Py_XDECREF(author);
    Py_XDECREF(held);
    return columns;
}

PyObject *inspect_entries(PyObject *Py_UNUSED(module), PyObject *sequence) { return inspect(sequence, parse_plain); }

PyObject *inspect_small(PyObject *Py_UNUSED(module), PyObject *sequence) { return inspect(sequence, parse_small); }

static int raise_counter(PyObject *highest, uint64_t replica, uint64_t counter) {
    PyObject *key = PyLong_FromUnsignedLongLong(replica), *value = PyLong_FromUnsignedLongLong(counter);
    PyObject *known = key && value ? PyDict_GetItem(highest, key) : NULL;
    int is_higher = !known || PyLong_AsUnsignedLongLong(known) < counter;
    int failed = !key || !value || (is_higher && PyDict_SetItem(highest, key, value));
    Py_XDECREF(key);
    Py_XDECREF(value);
    return failed;
}

PyObject *highest_counters(PyObject *Py_UNUSED(module), PyObject *sequence) {
    PyObject *held = PySequence_Tuple(sequence), *highest = held ? PyDict_New() : NULL;
    for (Py_ssize_t at = 0; highest && at < PyTuple_Size(held); at++) {
        struct small_entry file;
        if (!parse_plain(PyTuple_GetItem(held, at), &file)) continue;
        for (const uint8_t *dot = file.dots; highest && dot < file.chunk; dot += DOT_SIZE)
            if (raise_counter(highest, get_big_endian(dot, 8), get_big_endian(dot + 8, 8))) Py_CLEAR(highest);
    }
    Py_XDECREF(held);
    return highest;
}

/* --- compare_entries, join_versions --- */

enum {
    IDENTICAL = 1, AFTER = 2, BEFORE = 4, INDEPENDENT = 8,
    SAME_DOT = 16, SAME_CONTENT = 32, SAME_TIME = 64, SAME_RIGHTS = 128,
};

/* Whether a file's version vector includes these dots. Big-endian numbers compare as their bytes do. */
static int includes(const struct small_entry *file, const uint8_t *dots, size_t count) {
    const uint8_t *own = file->dots;
    for (; count--; dots += DOT_SIZE) {
        while (own < file->chunk && memcmp(own, dots, 8) < 0) own += DOT_SIZE;
        if (own == file->chunk || memcmp(own, dots, 8) || memcmp(own + 8, dots + 8, 8) < 0) return 0;
    }
    return 1;
}

static int merges_simply(const struct small_entry *file) {
    return file->is_plain && (get_big_endian(file->packed + MODE_AT, 2) & 077 || file->dot_count == 1);
}

static uint8_t compare_files(const struct small_entry *a, const struct small_entry *b) {
    int covers = includes(a, b->dots, b->dot_count), is_covered = includes(b, a->dots, a->dot_count);
    if (!covers && !is_covered && !(merges_simply(a) && merges_simply(b))) return 0;
#define SAME(at, size) !memcmp(a->packed + (at), b->packed + (at), size)
    return IDENTICAL * (a->length == b->length && SAME(0, a->length)) | AFTER * (covers && !is_covered) |
           BEFORE * (is_covered && !covers) |
           INDEPENDENT * !(includes(a, b->packed + DOT_AT, 1) || includes(b, a->packed + DOT_AT, 1)) |
           SAME_DOT * SAME(DOT_AT, DOT_SIZE) | SAME_TIME * SAME(SECONDS_AT, 12) |
           SAME_CONTENT * (a->chunk_length == b->chunk_length && !memcmp(a->chunk, b->chunk, a->chunk_length)) |
           SAME_RIGHTS * SAME(KIND_AT, OWNERS_SIZE);
}

static PyObject *flags_of(const struct small_entry *a, const struct small_entry *b) {
    return PyLong_FromLong(a ? compare_files(a, b) : 0);
}

static PyObject *joined(const struct small_entry *a, const struct small_entry *b) {
    if (!a) return Py_NewRef(Py_None);
    uint8_t packed[HEAD_SIZE + MAX_PATH + 255 + 2 * MAX_DOTS * DOT_SIZE + ATTRIBUTE_SIZE];
    uint8_t *dots = mempcpy(packed, a->packed, a->dots - a->packed), *to = dots;
    for (const uint8_t *x = a->dots, *y = b->dots; x < a->chunk || y < b->chunk;) {
        int order = x == a->chunk ? 1 : y == b->chunk ? -1 : memcmp(x, y, 8);
        to = mempcpy(to, order < 0 || (!order && memcmp(x, y, DOT_SIZE) > 0) ? x : y, DOT_SIZE);
        if (order <= 0) x += DOT_SIZE;
        if (order >= 0) y += DOT_SIZE;
    }
    packed[DOTS_AT] = (to - dots) / DOT_SIZE;
    return new_bytes(packed, (uint8_t *)mempcpy(to, a->chunk, a->chunk_length) - packed);
}

/* The list of results for two sequences. `result` gets NULL unless both of a pair are small entries. */
static PyObject *for_each_pair(PyObject *args,
                               PyObject *(*result)(const struct small_entry *, const struct small_entry *)) {
    PyObject *first, *second, *results = NULL;
    if (!PyArg_ParseTuple(args, "OO", &first, &second) || !(first = PySequence_Tuple(first))) return NULL;
    if ((second = PySequence_Tuple(second)))
        results = PyTuple_Size(first) == PyTuple_Size(second) ? PyList_New(0) : value_error("one list is longer");
    for (Py_ssize_t at = 0; results && at < PyTuple_Size(first); at++) {
        struct small_entry a, b;
        int are_small = parse_small(PyTuple_GetItem(first, at), &a) && parse_small(PyTuple_GetItem(second, at), &b);
        if (append(results, result(are_small ? &a : NULL, &b))) Py_CLEAR(results);
    }
    Py_XDECREF(second);
    Py_DECREF(first);
    return results;
}

PyObject *compare_entries(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *list = for_each_pair(args, flags_of), *flags = list ? PyBytes_FromObject(list) : NULL;
    Py_XDECREF(list);
    return flags;
}

PyObject *join_versions(PyObject *Py_UNUSED(module), PyObject *args) { return for_each_pair(args, joined); }

/* --- by_directory --- */

/* The tuple for a directory at the end of `runs`, which is added if the last one is for another. It has the directory
 * and `count` lists. Returns a borrowed reference. */
static PyObject *run_of(PyObject *runs, const uint8_t *path, const uint8_t *name, int count) {
    size_t length = name > path ? name - path - 1 : 0;
    Py_ssize_t size = PyList_Size(runs);
    if (size && has_bytes(PyTuple_GetItem(PyList_GetItem(runs, size - 1), 0), path, length))
        return PyList_GetItem(runs, size - 1);
    PyObject *run = Py_BuildValue(count == 1 ? "(y#[])" : "(y#[][][])", path, (Py_ssize_t)length);
    return append(runs, run) ? NULL : run;
}

PyObject *by_directory(PyObject *Py_UNUSED(module), PyObject *sequence) {
    PyObject *held = PySequence_Tuple(sequence), *runs = held ? PyList_New(0) : NULL;
    for (Py_ssize_t at = 0; runs && at < PyTuple_Size(held); at++) {
        char *path;
        Py_ssize_t length;
        if (PyBytes_AsStringAndSize(PyTuple_GetItem(held, at), &path, &length)) {
            Py_CLEAR(runs);
            break;
        }
        const char *slash = memrchr(path, '/', length), *name = slash ? slash + 1 : path;
        PyObject *run = run_of(runs, (const uint8_t *)path, (const uint8_t *)name, 1);
        if (!run || append(PyTuple_GetItem(run, 1), new_bytes(name, path + length - name))) Py_CLEAR(runs);
    }
    Py_XDECREF(held);
    return runs;
}

/* --- find_names --- */

/* The position of a name among `count` others, each of which ends before the next `starts`. It tries `first` first. */
static Py_ssize_t position_of(const char *name, Py_ssize_t length, const char **starts, Py_ssize_t count,
                              Py_ssize_t first) {
    for (Py_ssize_t step = 0; step < count; step++) {
        Py_ssize_t at = first + step - (first + step < count ? 0 : count);
        if (starts[at + 1] - starts[at] - 1 == length && !memcmp(starts[at], name, length)) return at;
    }
    return -1;
}

PyObject *find_names(PyObject *Py_UNUSED(module), PyObject *args) {
    Py_buffer listing;
    PyObject *sequence;
    if (!PyArg_ParseTuple(args, "y*O", &listing, &sequence)) return NULL;
    PyObject *held = PySequence_Tuple(sequence), *found = held ? PyList_New(0) : NULL;
    const char *end = (const char *)listing.buf + listing.len, **starts = PyMem_Calloc(listing.len + 1, sizeof *starts);
    if (found && !starts) {
        Py_CLEAR(found);
        PyErr_NoMemory();
    }
    Py_ssize_t slashes = 0, next = 0, length;
    for (const char *at = listing.buf; found && at < end && (at = memchr(at, '/', end - at));) starts[slashes++] = ++at;
    for (Py_ssize_t at = 0; found && at < PyTuple_Size(held); at++) {
        char *name;
        int failed = PyBytes_AsStringAndSize(PyTuple_GetItem(held, at), &name, &length);
        Py_ssize_t position = failed ? -1 : position_of(name, length, starts, slashes - 1, next);
        if (position >= 0) next = position + 1; /* names mostly come in the order of their addition */
        if (failed || append(found, PyLong_FromSsize_t(position))) Py_CLEAR(found);
    }
    PyMem_Free(starts);
    Py_XDECREF(held);
    PyBuffer_Release(&listing);
    return found;
}

/* --- make_records, expand_records --- */

/* Write a file's record but for its number, and its common part. Returns 0 if it has no short record. */
static size_t split_entry(const struct small_entry *file, uint8_t *record, uint8_t *common) {
    size_t count = file->dot_count, writer = 0;
    if (count > MAX_REPLICAS) return 0;
    while (writer < count && memcmp(file->dots + writer * DOT_SIZE, file->packed + DOT_AT, DOT_SIZE)) writer++;
    if (writer == count) return 0;
    memcpy(common, file->packed + KIND_AT, OWNERS_SIZE);
    uint64_t bits = file->size;
    for (size_t at = 0; at < count; at++) bits |= get_big_endian(file->dots + at * DOT_SIZE + 8, 8);
    int width = bits > UINT32_MAX ? 8 : 4;
    common[WRITER_AT] = writer, common[WIDE_AT] = width == 8, common[REPLICAS_AT] = count;
    memcpy(common + COMMON_SIZE + 8 * count, file->author, file->author_length);
    memcpy(record + RECORD_TIME_AT, file->packed + SECONDS_AT, 12);
    uint8_t *to = put_big_endian(record + RECORD_SIZE_AT, file->size, width);
    for (size_t at = 0; at < count; at++) {
        const uint8_t *dot = file->dots + at * DOT_SIZE;
        memcpy(common + COMMON_SIZE + 8 * at, dot, 8), to = mempcpy(to, dot + DOT_SIZE - width, width);
    }
    if (file->chunk_length && file->is_deleted) to = mempcpy(to, file->chunk + NAME_AT, NAME_SIZE);
    else if (file->chunk_length) to = mempcpy(to, file->chunk, DIGEST_SIZE);
    return to - record;
}

/* Returns -1 on errors. */
static long number_of(PyObject *numbers, PyObject *key) {
    PyObject *found = key ? PyObject_GetItem(numbers, key) : NULL;
    long number = !found ? -1 : found == Py_None ? NO_NUMBER : PyLong_AsLong(found);
    if (found && found != Py_None && (number < 0 || number >= NO_NUMBER)) {
        if (!PyErr_Occurred()) value_error("a number beyond its bounds");
        number = -1;
    }
    Py_XDECREF(found);
    return number;
}

static int add_record(PyObject *runs, const struct small_entry *file, const uint8_t *record, size_t length) {
    uint8_t digest[DIGEST_SIZE];
    blake3(file->packed, file->length, digest);
    PyObject *run = run_of(runs, file->path, file->name, 3);
    return !run || append(PyTuple_GetItem(run, 1), new_bytes(file->name, file->name_length)) ||
           append(PyTuple_GetItem(run, 2), new_bytes(record, length)) ||
           append(PyTuple_GetItem(run, 3), new_bytes(digest, DIGEST_SIZE));
}

PyObject *make_records(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *sequence, *numbers, *key = NULL, *result = NULL;
    if (!PyArg_ParseTuple(args, "OO", &sequence, &numbers)) return NULL;
    PyObject *held = PySequence_Tuple(sequence), *runs = PyList_New(0), *others = PyList_New(0);
    unsigned long long size = 0;
    long number = NO_NUMBER;
    int failed = !held || !runs || !others;
    for (Py_ssize_t at = 0; !failed && at < PyTuple_Size(held); at++) {
        uint8_t record[RECORD_SIZE_AT + 8 + 8 * MAX_REPLICAS + DIGEST_SIZE], common[COMMON_SIZE + 8 * MAX_REPLICAS + 255];
        struct small_entry file;
        PyObject *packed = PyTuple_GetItem(held, at);
        size_t length = parse_small(packed, &file) ? split_entry(&file, record, common) : 0;
        if (length && !has_bytes(key, common, COMMON_SIZE + 8 * file.dot_count + file.author_length)) {
            Py_XDECREF(key);
            key = new_bytes(common, COMMON_SIZE + 8 * file.dot_count + file.author_length);
            if ((failed = (number = number_of(numbers, key)) < 0)) break;
        }
        if (!length || number == NO_NUMBER) {
            failed = PyList_Append(others, packed);
            continue;
        }
        put_big_endian(record, number, 2);
        failed = add_record(runs, &file, record, length), size += file.is_deleted ? 0 : file.size;
    }
    if (!failed) result = Py_BuildValue("OKO", runs, size, others);
    Py_XDECREF(key);
    Py_XDECREF(others);
    Py_XDECREF(runs);
    Py_XDECREF(held);
    return result;
}

static PyObject *expand_record(PyObject *path_object, PyObject *record_object, PyObject *commons) {
    char *path, *bytes;
    Py_ssize_t path_length, length, common_length;
    if (PyBytes_AsStringAndSize(path_object, &path, &path_length) ||
        PyBytes_AsStringAndSize(record_object, &bytes, &length))
        return NULL;
    const uint8_t *record = (const uint8_t *)bytes;
    if (path_length > MAX_PATH || length < RECORD_SIZE_AT || get_big_endian(record, 2) >= (uint64_t)PyList_Size(commons))
        return Py_NewRef(Py_None);
    if (PyBytes_AsStringAndSize(PyList_GetItem(commons, get_big_endian(record, 2)), &bytes, &common_length)) return NULL;
    const uint8_t *common = (const uint8_t *)bytes;
    if (common_length < COMMON_SIZE || common[0] > FILE_KIND) return Py_NewRef(Py_None);
    Py_ssize_t count = common[REPLICAS_AT], author_length = common_length - COMMON_SIZE - 8 * count;
    int width = common[WIDE_AT] ? 8 : 4, is_deleted = common[0] == TOMBSTONE_KIND;
    Py_ssize_t rest = length - RECORD_SIZE_AT - width * (1 + count);
    if (count > MAX_REPLICAS || common[WRITER_AT] >= count || author_length < 0 || author_length > 255 || rest < 0)
        return Py_NewRef(Py_None);
    uint64_t size = get_big_endian(record + RECORD_SIZE_AT, width);
    if (is_deleted ? rest && rest != NAME_SIZE : size > UINT32_MAX || rest != (size ? DIGEST_SIZE : 0))
        return Py_NewRef(Py_None);

    uint8_t packed[HEAD_SIZE + MAX_PATH + 255 + MAX_REPLICAS * DOT_SIZE + ATTRIBUTE_SIZE], *to = packed + HEAD_SIZE;
    memset(packed, 0, HEAD_SIZE);
    packed[0] = FORMAT, packed[AUTHOR_LENGTH_AT] = author_length, packed[DOTS_AT] = count;
    memcpy(packed + KIND_AT, common, OWNERS_SIZE), memcpy(packed + SECONDS_AT, record + RECORD_TIME_AT, 12);
    put_big_endian(packed + SIZE_AT, size, 8), put_big_endian(packed + PATH_LENGTH_AT, path_length, 2);
    put_big_endian(packed + XATTRS_AT, is_deleted && rest, 2), put_big_endian(packed + CHUNKS_AT, size && !is_deleted, 4);
    to = mempcpy(mempcpy(to, path, path_length), common + COMMON_SIZE + 8 * count, author_length);
    for (Py_ssize_t at = 0; at < count; at++) {
        to = mempcpy(to, common + COMMON_SIZE + 8 * at, 8);
        to = put_big_endian(to, get_big_endian(record + RECORD_SIZE_AT + width * (1 + at), width), 8);
        if (at == common[WRITER_AT]) memcpy(packed + DOT_AT, to - DOT_SIZE, DOT_SIZE);
    }
    if (is_deleted && rest) to = mempcpy(mempcpy(to, BEFORE_NAME, NAME_AT), record + length - NAME_SIZE, NAME_SIZE);
    else if (rest) to = put_big_endian(mempcpy(to, record + length - DIGEST_SIZE, DIGEST_SIZE), size, 4);
    return new_bytes(packed, to - packed);
}

PyObject *expand_records(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *paths, *records, *commons, *type = (PyObject *)&PyList_Type;
    if (!PyArg_ParseTuple(args, "O!O!O!", type, &paths, type, &records, type, &commons)) return NULL;
    if (PyList_Size(paths) != PyList_Size(records)) return value_error("not one record for each path");
    PyObject *found = PyList_New(0);
    for (Py_ssize_t at = 0; found && at < PyList_Size(paths) && at < PyList_Size(records); at++)
        if (append(found, expand_record(PyList_GetItem(paths, at), PyList_GetItem(records, at), commons)))
            Py_CLEAR(found);
    return found;
}

/* --- bucket_digests --- */

struct child {
    char *name;
    const char *digest;
    Py_ssize_t length;
    uint8_t bucket;
};

static int compare_children(const void *left, const void *right) {
    const struct child *a = left, *b = right;
    if (a->bucket != b->bucket) return a->bucket - b->bucket;
    int order = memcmp(a->name, b->name, a->length < b->length ? a->length : b->length);
    if (order || a->length != b->length) return order ? order : (int)(a->length - b->length);
    return memcmp(a->digest, b->digest, DIGEST_SIZE);
}

/* `input` has room for all children. */
static PyObject *digest_buckets(struct child *children, Py_ssize_t count, uint8_t *input) {
    uint8_t found[256 * (1 + DIGEST_SIZE)], *to = found, *end = input;
    qsort(children, count, sizeof *children, compare_children);
    for (struct child *child = children; child < children + count; child++) {
        end = mempcpy(put_big_endian(end, child->length, 2), child->name, child->length);
        end = mempcpy(end, child->digest, DIGEST_SIZE);
        if (child + 1 < children + count && child[1].bucket == child->bucket) continue;
        *to++ = child->bucket;
        blake3(input, end - input, to);
        to += DIGEST_SIZE, end = input;
    }
    return new_bytes(found, to - found);
}

PyObject *bucket_digests(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *sequence, *held, *found = NULL;
    const char *digests;
    Py_ssize_t digests_length, at = 0;
    if (!PyArg_ParseTuple(args, "Oy#", &sequence, &digests, &digests_length) || !(held = PySequence_Tuple(sequence)))
        return NULL;
    Py_ssize_t count = PyTuple_Size(held);
    struct child *children = PyMem_Calloc(count + 1, sizeof *children);
    uint8_t *input = PyMem_Malloc((count + 1) * (2 + MAX_NAME + DIGEST_SIZE)), hash[DIGEST_SIZE];
    if (!children || !input) PyErr_NoMemory();
    else if (digests_length != count * DIGEST_SIZE) value_error("not one digest for each name");
    for (; !PyErr_Occurred() && at < count; at++) {
        struct child *child = &children[at];
        if (PyBytes_AsStringAndSize(PyTuple_GetItem(held, at), &child->name, &child->length)) break;
        if (child->length > MAX_NAME) value_error("a name that is too long");
        blake3(child->name, child->length, hash);
        child->bucket = hash[0], child->digest = digests + at * DIGEST_SIZE;
    }
    if (!PyErr_Occurred()) found = digest_buckets(children, count, input);
    PyMem_Free(input);
    PyMem_Free(children);
    Py_DECREF(held);
    return found;
}
