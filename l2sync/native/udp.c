/* Sends and receives runs of frames as UDP datagrams, with segmentation offload. udp_twin.py documents each function. */
#include "compiled.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/udp.h>
#include <sys/socket.h>

enum { PORT_AT = 16, SCOPE_AT = 18, ENDPOINT_SIZE = 22, MAX_SEGMENTS = 64, MAX_DATAGRAM = 1 << 16, MAX_READS = 1024 };
static const uint8_t MAPPED[12] = {[10] = 0xFF, [11] = 0xFF};

union address {
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

union control {
    char space[CMSG_SPACE(sizeof(int))];
    struct cmsghdr header;
};

/* Linux takes an IPv4 address on a dual-stack socket, too. Returns the length. */
static socklen_t to_address(const uint8_t *endpoint, union address *address) {
    uint16_t port = htons(get_big_endian(endpoint + PORT_AT, 2));
    if (!memcmp(endpoint, MAPPED, sizeof MAPPED)) {
        address->v4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = port};
        memcpy(&address->v4.sin_addr, endpoint + sizeof MAPPED, 4);
        return sizeof address->v4;
    }
    address->v6 = (struct sockaddr_in6){.sin6_family = AF_INET6, .sin6_port = port};
    address->v6.sin6_scope_id = get_big_endian(endpoint + SCOPE_AT, 4);
    memcpy(&address->v6.sin6_addr, endpoint, PORT_AT);
    return sizeof address->v6;
}

static void to_endpoint(const union address *address, uint8_t *endpoint) {
    int is_v4 = address->v4.sin_family == AF_INET;
    if (is_v4) {
        memcpy(endpoint, MAPPED, sizeof MAPPED);
        memcpy(endpoint + sizeof MAPPED, &address->v4.sin_addr, 4);
    } else {
        memcpy(endpoint, &address->v6.sin6_addr, PORT_AT);
    }
    put_big_endian(endpoint + PORT_AT, ntohs(is_v4 ? address->v4.sin_port : address->v6.sin6_port), 2);
    put_big_endian(endpoint + SCOPE_AT, is_v4 ? 0 : address->v6.sin6_scope_id, 4);
}

static Py_ssize_t send_all(int fd, const uint8_t *endpoint, uint8_t *frames, Py_ssize_t size, Py_ssize_t count,
                           Py_ssize_t segments, int *error) {
    union address address;
    union control control = {{0}};
    control.header.cmsg_len = CMSG_LEN(sizeof(uint16_t));
    control.header.cmsg_level = SOL_UDP;
    control.header.cmsg_type = UDP_SEGMENT;
    memcpy(control.space + CMSG_LEN(0), &(uint16_t){size}, sizeof(uint16_t));
    struct iovec part;
    struct msghdr message = {.msg_name = &address, .msg_iov = &part, .msg_iovlen = 1, .msg_control = &control};
    message.msg_namelen = to_address(endpoint, &address);
    Py_ssize_t sent = 0;
    while (sent < count) {
        Py_ssize_t some = count - sent < segments ? count - sent : segments;
        part = (struct iovec){frames + sent * size, some * size};
        message.msg_controllen = some > 1 ? sizeof control.space : 0;
        if (sendmsg(fd, &message, MSG_DONTWAIT) < 0) {
            *error = errno;
            break;
        }
        sent += some;
    }
    return sent;
}

PyObject *send_datagrams(PyObject *Py_UNUSED(module), PyObject *args) {
    int fd, error = 0;
    const uint8_t *endpoint;
    Py_buffer frames;
    Py_ssize_t length, size, segments, sent = -1;
    if (!PyArg_ParseTuple(args, "iy#y*nn", &fd, &endpoint, &length, &frames, &size, &segments)) return NULL;
    if (length == ENDPOINT_SIZE && size > 0 && size < MAX_DATAGRAM && segments > 0 && segments <= MAX_SEGMENTS) {
        Py_BEGIN_ALLOW_THREADS
        sent = send_all(fd, endpoint, frames.buf, size, frames.len / size, segments, &error);
        Py_END_ALLOW_THREADS
    }
    PyBuffer_Release(&frames);
    return sent < 0 ? value_error("an endpoint or size beyond its bounds") : Py_BuildValue("ni", sent, error);
}

/* What one recvmsg(2) has returned: datagrams of `segment` bytes, of which the last may be shorter. */
struct read {
    uint8_t source[ENDPOINT_SIZE];
    int length, segment;
};

static Py_ssize_t receive_all(int fd, struct iovec room, Py_ssize_t limit, struct read *reads) {
    Py_ssize_t count = 0;
    while (limit > 0 && room.iov_len >= MAX_DATAGRAM) {
        union address address = {.v6 = {0}};
        union control control;
        struct msghdr message = {.msg_name = &address, .msg_namelen = sizeof address, .msg_iov = &room,
                                 .msg_iovlen = 1, .msg_control = &control, .msg_controllen = sizeof control};
        struct read *one = &reads[count];
        if ((one->length = one->segment = recvmsg(fd, &message, MSG_DONTWAIT)) < 0) break;
        if (message.msg_controllen && control.header.cmsg_level == SOL_UDP && control.header.cmsg_type == UDP_GRO)
            memcpy(&one->segment, control.space + CMSG_LEN(0), sizeof one->segment);
        if (!one->length || one->segment <= 0) {
            limit--;
            continue;
        }
        to_endpoint(&address, one->source);
        limit -= (one->length + one->segment - 1) / one->segment;
        room = (struct iovec){(uint8_t *)room.iov_base + one->length, room.iov_len - one->length};
        count++;
    }
    return count;
}

struct run {
    const uint8_t *source, *first;
    Py_ssize_t count, size;
};

static int continues(const struct run *run, const uint8_t *source, const uint8_t *frame, Py_ssize_t size) {
    return run->count && size == run->size && size >= HEADER_SIZE && !memcmp(source, run->source, ENDPOINT_SIZE) &&
           !memcmp(frame, run->first, SERIAL_AT) &&
           !memcmp(frame + LENGTH_AT, run->first + LENGTH_AT, HEADER_SIZE - LENGTH_AT);
}

static void end_run(PyObject **list, const struct run *run) {
    if (*list && run->count &&
        append(*list, Py_BuildValue("y#nn", run->source, (Py_ssize_t)ENDPOINT_SIZE, run->count, run->size)))
        Py_CLEAR(*list);
}

static PyObject *list_runs(const uint8_t *frame, const struct read *reads, Py_ssize_t count) {
    PyObject *list = PyList_New(0);
    struct run run = {0};
    for (const struct read *one = reads; one < reads + count; one++) {
        for (int left = one->length, size; left; left -= size, frame += size, run.count++) {
            size = left < one->segment ? left : one->segment;
            if (continues(&run, one->source, frame, size)) continue;
            end_run(&list, &run);
            run = (struct run){one->source, frame, 0, size};
        }
    }
    end_run(&list, &run);
    return list;
}

PyObject *receive_datagrams(PyObject *Py_UNUSED(module), PyObject *args) {
    int fd;
    struct read reads[MAX_READS];
    Py_buffer buffer;
    Py_ssize_t limit, count;
    if (!PyArg_ParseTuple(args, "iw*n", &fd, &buffer, &limit)) return NULL;
    Py_BEGIN_ALLOW_THREADS
    count = receive_all(fd, (struct iovec){buffer.buf, buffer.len}, limit < MAX_READS ? limit : MAX_READS, reads);
    Py_END_ALLOW_THREADS
    PyObject *result = list_runs(buffer.buf, reads, count);
    PyBuffer_Release(&buffer);
    return result;
}
