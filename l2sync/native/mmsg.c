/* Sends and receives many frames in one system call: sendmmsg(2) and recvmmsg(2). */
#include "compiled.h"

#include <errno.h>
#include <sys/socket.h>

enum { VECTOR = 64, SOURCE_AT = 6, ETHERNET_HEADER = 14, MAX_FRAMES = 1024 };

/* Returns how many frames were sent. Where these are not all, `*error` says why. */
static Py_ssize_t send_all(int fd, struct iovec header, uint8_t *frames, Py_ssize_t stride, Py_ssize_t size,
                           Py_ssize_t count, int *error) {
    struct mmsghdr messages[VECTOR];
    struct iovec parts[VECTOR][2];
    Py_ssize_t sent = 0;
    while (sent < count) {
        int some = count - sent < VECTOR ? (int)(count - sent) : VECTOR;
        for (int at = 0; at < some; at++) {
            parts[at][0] = header;
            parts[at][1] = (struct iovec){frames + (sent + at) * stride, size};
            messages[at] = (struct mmsghdr){.msg_hdr = {.msg_iov = parts[at], .msg_iovlen = 2}};
        }
        /* After a short count, the next call reports the error. */
        int done = sendmmsg(fd, messages, some, MSG_DONTWAIT);
        if (done < 0) {
            *error = errno;
            break;
        }
        sent += done;
    }
    return sent;
}

PyObject *send_frames(PyObject *Py_UNUSED(module), PyObject *args) {
    int fd, error = 0;
    char *header;
    Py_buffer frames;
    Py_ssize_t header_size, stride, size, count, sent = -1;
    if (!PyArg_ParseTuple(args, "iy#y*nnn", &fd, &header, &header_size, &frames, &stride, &size, &count)) return NULL;
    if (fits(frames.len, stride, size, count)) {
        Py_BEGIN_ALLOW_THREADS
        sent = send_all(fd, (struct iovec){header, header_size}, frames.buf, stride, size, count, &error);
        Py_END_ALLOW_THREADS
    }
    PyBuffer_Release(&frames);
    return sent < 0 ? value_error("frames beyond their buffer") : Py_BuildValue("ni", sent, error);
}

/* Returns how many frames were received. `*error` is the error that ended it, if any did. */
static Py_ssize_t receive_all(int fd, uint8_t *slots, Py_ssize_t stride, Py_ssize_t limit, unsigned *lengths,
                              int *error) {
    struct mmsghdr messages[VECTOR];
    struct iovec parts[VECTOR];
    Py_ssize_t count = 0;
    while (count < limit) {
        int some = limit - count < VECTOR ? (int)(limit - count) : VECTOR;
        for (int at = 0; at < some; at++) {
            parts[at] = (struct iovec){slots + (count + at) * stride, stride};
            messages[at] = (struct mmsghdr){.msg_hdr = {.msg_iov = &parts[at], .msg_iovlen = 1}};
        }
        int done = recvmmsg(fd, messages, some, MSG_DONTWAIT, NULL);
        if (done < 0 && errno != EAGAIN) *error = errno;
        for (int at = 0; at < done; at++) lengths[count++] = messages[at].msg_len;
        if (done < some) break;
    }
    return count;
}

static int same_run(const uint8_t *first, const uint8_t *frame, unsigned length) {
    return length >= ETHERNET_HEADER + HEADER_SIZE &&
           !memcmp(first + SOURCE_AT, frame + SOURCE_AT, ETHERNET_HEADER - SOURCE_AT + SERIAL_AT) &&
           !memcmp(first + ETHERNET_HEADER + LENGTH_AT, frame + ETHERNET_HEADER + LENGTH_AT, HEADER_SIZE - LENGTH_AT);
}

static PyObject *list_runs(const uint8_t *slots, Py_ssize_t stride, const unsigned *lengths, Py_ssize_t count) {
    PyObject *list = PyList_New(0);
    for (Py_ssize_t first = 0, end; list && first < count; first = end) {
        for (end = first + 1; end < count && lengths[end] == lengths[first]; end++)
            if (!same_run(slots + first * stride, slots + end * stride, lengths[first])) break;
        if (append(list, Py_BuildValue("nI", end - first, lengths[first]))) Py_CLEAR(list);
    }
    return list;
}

PyObject *receive_frames(PyObject *Py_UNUSED(module), PyObject *args) {
    int fd, error = 0;
    unsigned lengths[MAX_FRAMES];
    Py_buffer slots;
    Py_ssize_t stride, limit, count;
    PyObject *result;
    if (!PyArg_ParseTuple(args, "iw*nn", &fd, &slots, &stride, &limit)) return NULL;
    if (limit > MAX_FRAMES || !fits(slots.len, stride, stride, limit)) {
        result = value_error("more frames than the buffer holds");
    } else {
        Py_BEGIN_ALLOW_THREADS
        count = receive_all(fd, slots.buf, stride, limit, lengths, &error);
        Py_END_ALLOW_THREADS
        result = Py_BuildValue("Ni", list_runs(slots.buf, stride, lengths, count), error);
    }
    PyBuffer_Release(&slots);
    return result;
}
