/* BLAKE3's default hash, from its specification (decision 144). The tests compare it with the reference library. */
#include "compiled.h"

enum { BLOCK = 64, CHUNK = 1024, LANES = 8, CHUNK_START = 1, CHUNK_END = 2, PARENT = 4, ROOT = 8 };

/* One word of each of eight chunks. GCC maps it to AVX2, SSE2 or NEON. */
typedef uint32_t lanes __attribute__((vector_size(4 * LANES)));

static const uint32_t IV[8] = {0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A,
                               0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19};
static const uint8_t SCHEDULE[7][16] = {
    {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}, {2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8},
    {3, 4, 10, 12, 13, 2, 7, 14, 6, 5, 9, 0, 11, 15, 8, 1}, {10, 7, 12, 9, 14, 3, 13, 15, 4, 0, 11, 2, 5, 8, 1, 6},
    {12, 13, 9, 11, 15, 10, 14, 8, 7, 2, 5, 3, 0, 1, 6, 4}, {9, 14, 11, 5, 8, 12, 15, 1, 13, 3, 0, 10, 2, 6, 4, 7},
    {11, 15, 5, 0, 1, 9, 8, 6, 14, 10, 2, 12, 3, 4, 7, 13},
};

/* These work on words and on lanes alike. */
#define ROTATE(x, bits) ((x) >> (bits) | (x) << (32 - (bits)))
#define MIX(v, a, b, c, d, x, y)                                                                                       \
    (v[a] += v[b] + (x), v[d] = ROTATE(v[d] ^ v[a], 16), v[c] += v[d], v[b] = ROTATE(v[b] ^ v[c], 12),                 \
     v[a] += v[b] + (y), v[d] = ROTATE(v[d] ^ v[a], 8), v[c] += v[d], v[b] = ROTATE(v[b] ^ v[c], 7))
#define ROUNDS(v, m)                                                                                                   \
    _Pragma("GCC unroll 7") for (int round = 0; round < 7; round++) {                                                  \
        const uint8_t *s = SCHEDULE[round];                                                                            \
        MIX(v, 0, 4, 8, 12, m[s[0]], m[s[1]]), MIX(v, 1, 5, 9, 13, m[s[2]], m[s[3]]);                                  \
        MIX(v, 2, 6, 10, 14, m[s[4]], m[s[5]]), MIX(v, 3, 7, 11, 15, m[s[6]], m[s[7]]);                                \
        MIX(v, 0, 5, 10, 15, m[s[8]], m[s[9]]), MIX(v, 1, 6, 11, 12, m[s[10]], m[s[11]]);                              \
        MIX(v, 2, 7, 8, 13, m[s[12]], m[s[13]]), MIX(v, 3, 4, 9, 14, m[s[14]], m[s[15]]);                              \
    }

static inline uint32_t load_word(const uint8_t *from) {
    uint32_t word;
    memcpy(&word, from, sizeof word);
    return le32toh(word);
}

static void compress(uint32_t chain[8], const uint32_t m[16], uint64_t counter, uint32_t length, uint32_t flags) {
    uint32_t v[16] = {[8] = IV[0], IV[1], IV[2], IV[3], (uint32_t)counter, (uint32_t)(counter >> 32), length, flags};
    memcpy(v, chain, 32);
    ROUNDS(v, m)
    for (int at = 0; at < 8; at++) chain[at] = v[at] ^ v[at + 8];
}

/* The chaining value of one chunk of up to CHUNK bytes. */
static void hash_chunk(const uint8_t *data, size_t size, uint64_t counter, uint32_t root, uint32_t chain[8]) {
    memcpy(chain, IV, sizeof IV);
    for (uint32_t flags = CHUNK_START;; flags = 0, data += BLOCK, size -= BLOCK) {
        uint8_t block[BLOCK] = {0};
        uint32_t m[16], length = size < BLOCK ? size : BLOCK;
        if (length) memcpy(block, data, length);
        for (int at = 0; at < 16; at++) m[at] = load_word(block + 4 * at);
        compress(chain, m, counter, length, size > BLOCK ? flags : flags | CHUNK_END | root);
        if (size <= BLOCK) return;
    }
}

/* The chaining values of 2 to LANES whole chunks that follow each other. */
#if defined(__x86_64__) && defined(__GLIBC__)
__attribute__((target_clones("avx2", "default")))
#endif
static void hash_whole_chunks(const uint8_t *data, size_t count, uint64_t counter, uint32_t chains[][8]) {
    const uint8_t *from[LANES];
    lanes chain[8], low = {0}, high = {0};
    for (size_t lane = 0; lane < LANES; lane++) {
        from[lane] = data + (lane < count ? lane : 0) * CHUNK; /* spare lanes repeat the first chunk */
        low[lane] = (uint32_t)(counter + lane), high[lane] = (uint32_t)((counter + lane) >> 32);
    }
    for (int at = 0; at < 8; at++) chain[at] = (lanes){0} + IV[at];
    for (int offset = 0; offset < CHUNK; offset += BLOCK) {
        lanes m[16], v[16];
        for (int at = 0; at < 16; at++) {
#define WORD(lane) load_word(from[lane] + offset + 4 * at)
            m[at] = (lanes){WORD(0), WORD(1), WORD(2), WORD(3), WORD(4), WORD(5), WORD(6), WORD(7)};
        }
        for (int at = 0; at < 8; at++) v[at] = chain[at];
        for (int at = 0; at < 4; at++) v[8 + at] = (lanes){0} + IV[at];
        v[12] = low, v[13] = high, v[14] = (lanes){0} + BLOCK;
        v[15] = (lanes){0} + (uint32_t)((offset ? 0 : CHUNK_START) | (offset + BLOCK < CHUNK ? 0 : CHUNK_END));
        ROUNDS(v, m)
        for (int at = 0; at < 8; at++) chain[at] = v[at] ^ v[at + 8];
    }
    for (size_t lane = 0; lane < count; lane++)
        for (int at = 0; at < 8; at++) chains[lane][at] = chain[at][lane];
}

/* Replace the chaining value `left` by that of the parent of both. */
static void join(uint32_t left[8], const uint32_t right[8], uint32_t root) {
    uint32_t m[16];
    memcpy(m, left, 32), memcpy(m + 8, right, 32), memcpy(left, IV, 32);
    compress(left, m, 0, BLOCK, PARENT | root);
}

void blake3(const void *input, size_t size, uint8_t digest[DIGEST_SIZE]) {
    const uint8_t *data = input;
    uint32_t stack[64][8]; /* the roots of the complete subtrees so far */
    size_t depth = 0;
    if (size <= CHUNK) hash_chunk(data, size, 0, ROOT, stack[depth++]);
    for (size_t done = 0; size > CHUNK && done * CHUNK < size;) {
        uint32_t chains[LANES][8];
        size_t left = size - done * CHUNK, count = left / CHUNK < LANES ? left / CHUNK : LANES;
        if (count > 1)
            hash_whole_chunks(data + done * CHUNK, count, done, chains);
        else
            hash_chunk(data + done * CHUNK, left < CHUNK ? left : CHUNK, done, 0, chains[0]), count = 1;
        for (size_t at = 0; at < count; at++, done++) {
            /* Subtrees are joined only when a chunk follows them, since the last join has to be the root. */
            for (; depth > (size_t)__builtin_popcountll(done); depth--) join(stack[depth - 2], stack[depth - 1], 0);
            memcpy(stack[depth++], chains[at], 32);
        }
    }
    for (; depth > 1; depth--) join(stack[depth - 2], stack[depth - 1], depth == 2 ? ROOT : 0);
    for (int at = 0; at < DIGEST_SIZE; at++) digest[at] = (uint8_t)(stack[0][at / 4] >> at % 4 * 8);
}

PyObject *hash_each(PyObject *Py_UNUSED(module), PyObject *sequence) {
    PyObject *held = PySequence_Tuple(sequence), *digests = held ? PyList_New(0) : NULL;
    for (Py_ssize_t at = 0; digests && at < PyTuple_Size(held); at++) {
        Py_buffer data;
        uint8_t digest[DIGEST_SIZE];
        if (PyObject_GetBuffer(PyTuple_GetItem(held, at), &data, PyBUF_SIMPLE)) {
            Py_CLEAR(digests);
            break;
        }
        blake3(data.buf, data.len, digest);
        PyBuffer_Release(&data);
        if (append(digests, new_bytes(digest, DIGEST_SIZE))) Py_CLEAR(digests);
    }
    Py_XDECREF(held);
    return digests;
}
