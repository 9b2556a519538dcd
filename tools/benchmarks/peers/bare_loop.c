/* The least that copying one large file in sealed Ethernet frames can cost: no interpreter, no protocol, no hash.
 *
 *   bare_loop send    INTERFACE MTU FILE PROGRESS RECEIVERS
 *   bare_loop receive INTERFACE MTU FILE PROGRESS INDEX
 *
 * PROGRESS is a file of zeros that all processes map, with one `struct progress` for each receiver. It stands in for
 * acknowledgements, so flow control costs nothing. Lost frames are not repaired: the receiver times out.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if_packet.h>
#include <net/ethernet.h>
#include <net/if.h>
#include <openssl/evp.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    ETHERTYPE = 0x88b5,
    HEADER_SIZE = 38, /* as in l2sync's frames */
    TAG_SIZE = 16,
    MAX_MTU = 9000,
    MAX_BATCH = 44,
    BATCH_BYTES = 65000,
    WINDOW_BYTES = 2 << 20,
    WRITE_BYTES = 256 << 10,
    SOCKET_BYTES = 8 << 20,
    TIMEOUT_S = 20,
};

/* Authenticated, but not encrypted. The first 12 bytes are the nonce. */
struct __attribute__((packed)) header {
    uint64_t offset;
    uint32_t length;
    uint64_t file_size;
    uint8_t padding[HEADER_SIZE - 20];
};

struct __attribute__((packed)) frame {
    struct ether_header ethernet;
    struct header header;
    uint8_t body[MAX_MTU]; /* the tag follows the content */
};

struct progress {
    _Atomic uint64_t listening, written;
};

static const uint8_t KEY[32]; /* only the cost of sealing matters here */
static EVP_CIPHER_CTX *cipher;
static struct frame frames[MAX_BATCH];
static struct iovec vectors[MAX_BATCH];
static struct mmsghdr messages[MAX_BATCH];
static uint8_t content[WRITE_BYTES + MAX_MTU];

/* Encrypts or decrypts a frame's content, whichever `cipher` was set up for. */
static void transform(const struct header *header, uint8_t *target, const uint8_t *source) {
    int length;
    EVP_CipherInit_ex(cipher, NULL, NULL, NULL, (const uint8_t *)header, -1);
    EVP_CipherUpdate(cipher, NULL, &length, (const uint8_t *)header, HEADER_SIZE);
    EVP_CipherUpdate(cipher, target, &length, source, header->length);
}

static void seal_frame(struct frame *frame, const uint8_t *source) {
    int length;
    transform(&frame->header, frame->body, source);
    EVP_CipherFinal_ex(cipher, NULL, &length);
    EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_GET_TAG, TAG_SIZE, frame->body + frame->header.length);
}

static void open_frame(struct frame *frame, uint8_t *target) {
    int length;
    if (frame->header.length > MAX_MTU - TAG_SIZE) errx(1, "a frame is too long");
    transform(&frame->header, target, frame->body);
    EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_SET_TAG, TAG_SIZE, frame->body + frame->header.length);
    if (EVP_CipherFinal_ex(cipher, NULL, &length) != 1) errx(1, "a frame has a wrong tag");
}

static void send_batch(int link, int count) {
    for (int sent = 0; sent < count;) {
        int accepted = sendmmsg(link, messages + sent, count - sent, 0);
        if (accepted >= 0) sent += accepted;
        else if (errno == ENOBUFS) usleep(500); /* the shaper's queue is full */
        else err(1, "sendmmsg");
    }
}

static void send_file(int link, struct sockaddr_ll *address, int mtu, int file, struct progress *peers, int receivers) {
    const ssize_t body_size = mtu - HEADER_SIZE - TAG_SIZE;
    const int batch = BATCH_BYTES / mtu < MAX_BATCH ? BATCH_BYTES / mtu : MAX_BATCH;
    const uint64_t size = lseek(file, 0, SEEK_END);
    for (int i = 0; i < batch; i++) {
        frames[i].ethernet = (struct ether_header){{255, 255, 255, 255, 255, 255}, {2, 0, 0, 0, 0, 1}, htons(ETHERTYPE)};
        messages[i].msg_hdr.msg_name = address;
        messages[i].msg_hdr.msg_namelen = sizeof *address;
    }
    for (uint64_t offset = 0; offset < size;) {
        for (int i = 0; i < receivers; i++)
            while (offset - peers[i].written > WINDOW_BYTES) usleep(500);
        ssize_t available = pread(file, content, batch * body_size, offset);
        if (available <= 0) err(1, "pread");
        int count = 0;
        for (ssize_t start = 0; start < available; start += body_size, count++) {
            uint32_t length = available - start < body_size ? available - start : body_size;
            frames[count].header = (struct header){.offset = offset + start, .length = length, .file_size = size};
            seal_frame(&frames[count], content + start);
            vectors[count].iov_len = ETHER_HDR_LEN + HEADER_SIZE + length + TAG_SIZE;
        }
        send_batch(link, count);
        offset += available;
    }
}

/* Writes the start of `content` to the file; returns the number of bytes that the file has got so far. */
static uint64_t write_content(int file, size_t length, uint64_t offset, struct progress *progress) {
    if (pwrite(file, content, length, offset) != (ssize_t)length) err(1, "pwrite");
    return progress->written += length;
}

static void receive_file(int link, struct sockaddr_ll *address, int file, struct progress *progress) {
    const int buffer = SOCKET_BYTES;
    const struct timeval timeout = {.tv_sec = TIMEOUT_S};
    if (setsockopt(link, SOL_SOCKET, SO_RCVBUFFORCE, &buffer, sizeof buffer) ||
        setsockopt(link, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout))
        err(1, "setsockopt");
    if (bind(link, (struct sockaddr *)address, sizeof *address)) err(1, "bind");
    progress->listening = 1;
    uint64_t written = 0, offset = 0, pending = 0; /* `content` has `pending` bytes, which belong at `offset` */
    for (;;) {
        int count = recvmmsg(link, messages, MAX_BATCH, MSG_WAITFORONE, NULL);
        if (count < 0) err(1, "recvmmsg");
        for (int i = 0; i < count; i++) {
            const struct header *header = &frames[i].header;
            /* A shaper reorders frames, since either CPU may drain its queue. */
            if (pending && (header->offset != offset + pending || pending > WRITE_BYTES)) {
                written = write_content(file, pending, offset, progress);
                pending = 0;
            }
            if (!pending) offset = header->offset;
            open_frame(&frames[i], content + pending);
            pending += header->length;
            if (written + pending == header->file_size) {
                write_content(file, pending, offset, progress);
                return;
            }
        }
        if (count < MAX_BATCH) usleep(1000); /* a wake-up for every few frames would cost more than the frames */
    }
}

static struct progress *map_progress(const char *path, int count) {
    struct stat status;
    int file = open(path, O_RDWR);
    if (file < 0 || fstat(file, &status)) err(1, "%s", path);
    if (count < 1 || (size_t)status.st_size < count * sizeof(struct progress)) errx(1, "%s: too short", path);
    void *mapped = mmap(NULL, status.st_size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) err(1, "mmap");
    return mapped;
}

int main(int argc, char **argv) {
    if (argc != 7) errx(2, "usage: bare_loop send|receive INTERFACE MTU FILE PROGRESS RECEIVERS|INDEX");
    const int sending = !strcmp(argv[1], "send"), mtu = atoi(argv[3]), number = atoi(argv[6]);
    if (mtu <= HEADER_SIZE + TAG_SIZE || mtu > MAX_MTU) errx(2, "MTU %d is out of range", mtu);
    struct sockaddr_ll address = {
        .sll_family = AF_PACKET, .sll_protocol = htons(ETHERTYPE), .sll_ifindex = if_nametoindex(argv[2])};
    if (!address.sll_ifindex) err(1, "%s", argv[2]);
    const int link = socket(AF_PACKET, SOCK_RAW, 0);
    if (link < 0) err(1, "socket");
    const int file = open(argv[4], sending ? O_RDONLY : O_WRONLY | O_CREAT | O_TRUNC, 0600);
    if (file < 0) err(1, "%s", argv[4]);
    cipher = EVP_CIPHER_CTX_new();
    if (!cipher || !EVP_CipherInit_ex(cipher, EVP_aes_256_gcm(), NULL, KEY, NULL, sending)) errx(1, "no AES-256-GCM");
    for (int i = 0; i < MAX_BATCH; i++) {
        vectors[i] = (struct iovec){&frames[i], sizeof frames[i]};
        messages[i].msg_hdr = (struct msghdr){.msg_iov = &vectors[i], .msg_iovlen = 1};
    }
    if (sending) send_file(link, &address, mtu, file, map_progress(argv[5], number), number);
    else receive_file(link, &address, file, map_progress(argv[5], number + 1) + number);
    return 0;
}
