/* Seals and opens runs of data frames with AES-256-GCM, over libcrypto. */
#include "compiled.h"

#include <openssl/evp.h>

enum { KEY_SIZE = 32, KIND_AT = 3, HANDED_ON = 0x40, FRAME_OVERHEAD = HEADER_SIZE + PREFIX_SIZE + TAG_SIZE };
#define SERIAL_LIMIT ((uint64_t)1 << 48)

/* Frames with successive serials that carry successive symbols of one generation. */
struct span {
    uint64_t serial;
    Py_ssize_t count;
    uint8_t prefix[PREFIX_SIZE];
};

static uint64_t get_serial(const uint8_t *frame) {
    uint64_t serial = 0;
    for (int at = SERIAL_AT; at < LENGTH_AT; at++) serial = serial << 8 | frame[at];
    return serial;
}

static void put_serial(uint8_t *frame, uint64_t serial) {
    for (int at = LENGTH_AT - 1; at >= SERIAL_AT; at--, serial >>= 8) frame[at] = (uint8_t)serial;
}

static int get_length(const uint8_t *frame) { return frame[LENGTH_AT] << 8 | frame[LENGTH_AT + 1]; }

/* A context with the key set, or NULL with an exception. */
static EVP_CIPHER_CTX *new_cipher(const char *key, int sealing) {
    EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
    if (cipher && EVP_CipherInit_ex(cipher, EVP_aes_256_gcm(), NULL, (const uint8_t *)key, NULL, sealing) == 1)
        return cipher;
    EVP_CIPHER_CTX_free(cipher);
    PyErr_SetString(PyExc_RuntimeError, "libcrypto can't set up AES-256-GCM");
    return NULL;
}

/* Encrypt a frame's body in place, and put the tag after it. */
static int seal_frame(EVP_CIPHER_CTX *cipher, uint8_t *frame, int length) {
    uint8_t *body = frame + HEADER_SIZE;
    int done;
    return EVP_EncryptInit_ex(cipher, NULL, NULL, NULL, frame + NONCE_AT) == 1 &&
           EVP_EncryptUpdate(cipher, NULL, &done, frame, HEADER_SIZE) == 1 &&
           EVP_EncryptUpdate(cipher, body, &done, body, length) == 1 &&
           EVP_EncryptFinal_ex(cipher, body + length, &done) == 1 &&
           EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_GET_TAG, TAG_SIZE, body + length) == 1;
}

/* Decrypt a frame's body to `body`. It is garbage unless the result is true. */
static int open_frame(EVP_CIPHER_CTX *cipher, const uint8_t *frame, int length, uint8_t *body) {
    uint8_t header[HEADER_SIZE], tag[TAG_SIZE];
    int done;
    memcpy(header, frame, HEADER_SIZE);
    header[VERSION_AT] &= (uint8_t)~CROSSED;
    header[KIND_AT] &= (uint8_t)~HANDED_ON;
    memcpy(tag, frame + HEADER_SIZE + length, TAG_SIZE);
    return EVP_DecryptInit_ex(cipher, NULL, NULL, NULL, header + NONCE_AT) == 1 &&
           EVP_DecryptUpdate(cipher, NULL, &done, header, HEADER_SIZE) == 1 &&
           EVP_DecryptUpdate(cipher, body, &done, frame + HEADER_SIZE, length) == 1 &&
           EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_SET_TAG, TAG_SIZE, tag) == 1 &&
           EVP_DecryptFinal_ex(cipher, tag, &done) == 1;
}

PyObject *seal_symbols(PyObject *Py_UNUSED(module), PyObject *args) {
    const char *key;
    const uint8_t *start, *symbols;
    Py_ssize_t key_size, start_size, total, count;
    int crossed, sealed = 1;
    if (!PyArg_ParseTuple(args, "y#y#y#np", &key, &key_size, &start, &start_size, &symbols, &total, &count, &crossed))
        return NULL;
    if (key_size != KEY_SIZE || start_size != HEADER_SIZE + PREFIX_SIZE) return value_error("a wrong key or start");
    int length = get_length(start), size = length - PREFIX_SIZE, number = start[start_size - 1];
    uint64_t serial = get_serial(start);
    if (count < 1 || count > MAX_SYMBOLS - number || size < 0 || total != count * size || serial + count > SERIAL_LIMIT)
        return value_error("symbols that don't fit their frames");

    PyObject *frames = PyBytes_FromStringAndSize(NULL, count * (FRAME_OVERHEAD + size));
    EVP_CIPHER_CTX *cipher = frames ? new_cipher(key, 1) : NULL;
    if (!cipher) {
        Py_XDECREF(frames);
        return NULL;
    }
    uint8_t *frame = (uint8_t *)PyBytes_AsString(frames);
    Py_BEGIN_ALLOW_THREADS
    for (Py_ssize_t index = 0; sealed && index < count; index++, frame += FRAME_OVERHEAD + size) {
        memcpy(frame, start, HEADER_SIZE + PREFIX_SIZE);
        put_serial(frame, serial + index);
        frame[HEADER_SIZE + PREFIX_SIZE - 1] = (uint8_t)(number + index);
        memcpy(frame + HEADER_SIZE + PREFIX_SIZE, symbols + index * size, size);
        sealed = seal_frame(cipher, frame, length);
        if (crossed) frame[VERSION_AT] |= CROSSED;
    }
    EVP_CIPHER_CTX_free(cipher);
    Py_END_ALLOW_THREADS
    if (sealed) return frames;
    Py_DECREF(frames);
    PyErr_SetString(PyExc_RuntimeError, "libcrypto can't seal a frame");
    return NULL;
}

static int continues(const struct span *span, uint64_t serial, const uint8_t *prefix) {
    return serial == span->serial + span->count && !memcmp(prefix, span->prefix, PREFIX_SIZE - 1) &&
           prefix[PREFIX_SIZE - 1] == span->prefix[PREFIX_SIZE - 1] + span->count;
}

/* Open the frames, and put the symbols of the authentic ones side by side. Returns the number of spans. */
static Py_ssize_t open_frames(EVP_CIPHER_CTX *cipher, const uint8_t *first, int length, Py_ssize_t stride,
                              Py_ssize_t count, uint8_t *symbols, struct span *spans) {
    uint8_t body[MAX_BODY];
    Py_ssize_t found = 0;
    for (Py_ssize_t index = 0; index < count; index++) {
        const uint8_t *frame = first + index * stride;
        if (memcmp(frame, first, SERIAL_AT) || get_length(frame) != length || !open_frame(cipher, frame, length, body))
            continue;
        uint64_t serial = get_serial(frame);
        if (!found || !continues(&spans[found - 1], serial, body)) {
            spans[found] = (struct span){.serial = serial};
            memcpy(spans[found++].prefix, body, PREFIX_SIZE);
        }
        spans[found - 1].count++;
        memcpy(symbols, body + PREFIX_SIZE, length - PREFIX_SIZE);
        symbols += length - PREFIX_SIZE;
    }
    return found;
}

/* Each span gets bytes of its own, so that a few symbols never keep a whole run in memory. */
static PyObject *list_spans(const struct span *spans, Py_ssize_t found, PyObject *symbols, Py_ssize_t size) {
    PyObject *list = PyList_New(0);
    const char *next = PyBytes_AsString(symbols);
    for (const struct span *span = spans; list && span < spans + found; span++) {
        Py_ssize_t total = span->count * size;
        PyObject *own = total == PyBytes_Size(symbols) ? Py_NewRef(symbols) : PyBytes_FromStringAndSize(next, total);
        next += total;
        if (append(list, Py_BuildValue("Kny#N", (unsigned long long)span->serial, span->count, span->prefix,
                                       (Py_ssize_t)PREFIX_SIZE, own)))
            Py_CLEAR(list);
    }
    return list;
}

static PyObject *open_run(const char *key, const uint8_t *first, int length, Py_ssize_t stride, Py_ssize_t count) {
    PyObject *list = NULL, *symbols = PyBytes_FromStringAndSize(NULL, count * (length - PREFIX_SIZE));
    struct span *spans = symbols ? PyMem_Calloc(count, sizeof *spans) : NULL;
    if (symbols && !spans) PyErr_NoMemory();
    EVP_CIPHER_CTX *cipher = spans ? new_cipher(key, 0) : NULL;
    if (cipher) {
        uint8_t *place = (uint8_t *)PyBytes_AsString(symbols);
        Py_ssize_t found;
        Py_BEGIN_ALLOW_THREADS
        found = open_frames(cipher, first, length, stride, count, place, spans);
        EVP_CIPHER_CTX_free(cipher);
        Py_END_ALLOW_THREADS
        list = list_spans(spans, found, symbols, length - PREFIX_SIZE);
    }
    PyMem_Free(spans);
    Py_XDECREF(symbols);
    return list;
}

PyObject *open_symbols(PyObject *Py_UNUSED(module), PyObject *args) {
    const char *key;
    Py_buffer frames;
    Py_ssize_t key_size, stride, count;
    if (!PyArg_ParseTuple(args, "y#y*nn", &key, &key_size, &frames, &stride, &count)) return NULL;
    /* Read once: every bound below follows from this value. */
    int length = frames.len >= HEADER_SIZE ? get_length(frames.buf) : 0;
    PyObject *spans;
    if (key_size != KEY_SIZE || length < PREFIX_SIZE || !fits(frames.len, stride, HEADER_SIZE + length + TAG_SIZE, count))
        spans = value_error("a wrong key, or frames that are cut off");
    else
        spans = open_run(key, frames.buf, length, stride, count);
    PyBuffer_Release(&frames);
    return spans;
}
