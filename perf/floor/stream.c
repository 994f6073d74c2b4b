// Blocking connections that copy nothing in user space. Under TLS, OpenSSL only shakes hands and supplies the cipher: a
// record is decrypted straight into its destination, and encrypted straight from its source (RFC 8446, 5.2, 5.3 and 7.3).
// There is no padding, no key update and no verification of a peer's certificate, so this protects nothing.

#define _GNU_SOURCE
#include "floor.h"
#include <err.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/hmac.h>
#include <openssl/ssl.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/uio.h>
#include <unistd.h>

enum {
    HEADER_BYTES = 5,
    PLAINTEXT_BYTES_MAX = 16 << 10,
    TAG_BYTES = 16,
    NONCE_BYTES = 12,
    // With the byte of the content type.
    RECORD_BYTES_MAX = HEADER_BYTES + PLAINTEXT_BYTES_MAX + 1 + TAG_BYTES,
    WIRE_BYTES = 8 * RECORD_BYTES_MAX,
    // What a plaintext receive takes of the next frame, so that a small one needs a single call.
    LOOKAHEAD_BYTES = 256,
    FILE_READ_BYTES = 64 << 10,
};

typedef unsigned char Byte;

typedef struct {
    EVP_CIPHER_CTX *cipher;
    Byte iv[NONCE_BYTES];
    uint64_t sequence;
} Key;

struct Stream {
    int socket;
    bool has_failed;
    Key in, out;
    // What has been received beyond the last read: as plaintext, and as records.
    int plain_start, plain_end, wire_start, wire_end;
    Byte plain[PLAINTEXT_BYTES_MAX + 1], wire[WIRE_BYTES];
};

static SSL_CTX *tls;

// Of the frame that is being sent.
static int64_t frame_left;
static bool is_corked;
static Byte sealed[WIRE_BYTES];
static int sealed_size, record_left;

static int64_t smaller(int64_t one, int64_t other) {
    return one < other ? one : other;
}

// ---- Keys

static void expand_label(const Byte *secret, int secret_size, const char *label, Byte *result, int size) {
    int length = strlen(label);
    Byte info[32] = {0, size, length}, digest[48];
    memcpy(info + 3, label, length);
    // An empty context precedes the number of the only block.
    info[4 + length] = 1;
    if (!HMAC(EVP_sha384(), secret, secret_size, info, 5 + length, digest, nullptr)) errx(1, "cannot derive a key");
    memcpy(result, digest, size);
}

// A line of the key log begins with CLIENT or SERVER.
static void on_secret(const SSL *ssl, const char *line) {
    static const char suffix[] = "_TRAFFIC_SECRET_0 ";
    if (strncmp(line + 6, suffix, sizeof suffix - 1)) return;
    Stream *stream = SSL_get_app_data(ssl);
    bool is_ours = (*line == 'S') == SSL_is_server(ssl);
    Key *key = is_ours ? &stream->out : &stream->in;
    long size;
    Byte *secret = OPENSSL_hexstr2buf(strrchr(line, ' ') + 1, &size), bytes[32];
    expand_label(secret, size, "tls13 key", bytes, sizeof bytes);
    expand_label(secret, size, "tls13 iv", key->iv, NONCE_BYTES);
    OPENSSL_free(secret);
    key->cipher = EVP_CIPHER_CTX_new();
    if (!EVP_CipherInit(key->cipher, EVP_aes_256_gcm(), bytes, nullptr, is_ours)) errx(1, "cannot set a key");
}

static void transform(Key *key, void *to, const void *from, int size) {
    if (!EVP_CipherUpdate(key->cipher, to, &size, from, size)) errx(1, "the cipher has failed");
}

static void begin_record(Key *key, const Byte header[HEADER_BYTES]) {
    Byte nonce[NONCE_BYTES];
    memcpy(nonce, key->iv, NONCE_BYTES);
    for (int index = 0; index < 8; index++) nonce[NONCE_BYTES - 1 - index] ^= key->sequence >> 8 * index;
    key->sequence++;
    if (!EVP_CipherInit_ex(key->cipher, nullptr, nullptr, nullptr, nonce, -1)) errx(1, "cannot set a nonce");
    transform(key, nullptr, header, HEADER_BYTES);
}

void use_tls(const char *pem) {
    tls = SSL_CTX_new(TLS_method());
    if (!SSL_CTX_use_certificate_chain_file(tls, pem) || !SSL_CTX_use_PrivateKey_file(tls, pem, SSL_FILETYPE_PEM))
        errx(1, "cannot load %s", pem);
    SSL_CTX_set_min_proto_version(tls, TLS1_3_VERSION);
    SSL_CTX_set_num_tickets(tls, 0);
    SSL_CTX_set_ciphersuites(tls, "TLS_AES_256_GCM_SHA384");
    SSL_CTX_set_keylog_callback(tls, on_secret);
}

Stream *open_stream(int socket, bool is_server) {
    Stream *stream = calloc(1, sizeof *stream);
    if (!stream) err(1, "cannot allocate a stream");
    stream->socket = socket;
    if (!tls) return stream;
    SSL *ssl = SSL_new(tls);
    SSL_set_app_data(ssl, stream);
    SSL_set_fd(ssl, socket);
    stream->has_failed = (is_server ? SSL_accept(ssl) : SSL_connect(ssl)) != 1;
    SSL_free(ssl);
    return stream;
}

void free_stream(Stream *stream) {
    EVP_CIPHER_CTX_free(stream->in.cipher);
    EVP_CIPHER_CTX_free(stream->out.cipher);
    free(stream);
}

// ---- Receiving

static bool await_wire(Stream *stream, int size) {
    while (stream->wire_end - stream->wire_start < size) {
        if (stream->wire_start == stream->wire_end || stream->wire_start + size > WIRE_BYTES) {
            stream->wire_end -= stream->wire_start;
            memmove(stream->wire, stream->wire + stream->wire_start, stream->wire_end);
            stream->wire_start = 0;
        }
        // Ending at a boundary of full records leaves nothing to move.
        int room = WIRE_BYTES - stream->wire_end, excess = (WIRE_BYTES - stream->wire_start) % RECORD_BYTES_MAX;
        int count = recv(stream->socket, stream->wire + stream->wire_end, room > excess ? room - excess : room, 0);
        if (count <= 0) return false;
        stream->wire_end += count;
    }
    return true;
}

// Both put at most `size` bytes at `to`, and any others into `plain`. They return how many are at `to`, or -1 at the end.
static int receive_plaintext(Stream *stream, char *to, int size) {
    int count = readv(stream->socket, (struct iovec[]){{to, size}, {stream->plain, LOOKAHEAD_BYTES}}, 2);
    if (count > size) stream->plain_end = count - size;
    return count > 0 ? smaller(count, size) : -1;
}

static int receive_record(Stream *stream, char *to, int size) {
    if (!await_wire(stream, HEADER_BYTES)) return -1;
    const Byte *header = stream->wire + stream->wire_start;
    int inner = (header[3] << 8 | header[4]) - TAG_BYTES, unused;
    if (inner <= 0 || inner > PLAINTEXT_BYTES_MAX + 1 || !await_wire(stream, HEADER_BYTES + inner + TAG_BYTES)) return -1;
    Byte *record = stream->wire + stream->wire_start, *target = inner <= size ? (Byte *)to : stream->plain;
    stream->wire_start += HEADER_BYTES + inner + TAG_BYTES;
    begin_record(&stream->in, record);
    transform(&stream->in, target, record + HEADER_BYTES, inner);
    EVP_CIPHER_CTX_ctrl(stream->in.cipher, EVP_CTRL_AEAD_SET_TAG, TAG_BYTES, record + HEADER_BYTES + inner);
    if (!EVP_CipherFinal_ex(stream->in.cipher, target, &unused)) errx(1, "a TLS record is corrupt");
    if (target[inner - 1] != SSL3_RT_APPLICATION_DATA) return -1;
    if (target != stream->plain) return inner - 1;
    stream->plain_end = inner - 1;
    return 0;
}

bool read_stream(Stream *stream, char *to, int size) {
    for (char *end = to + size; to < end && !stream->has_failed;) {
        int count = smaller(end - to, stream->plain_end - stream->plain_start);
        if (count) {
            memcpy(to, stream->plain + stream->plain_start, count);
            stream->plain_start += count;
        } else {
            stream->plain_start = stream->plain_end = 0;
            count = (tls ? receive_record : receive_plaintext)(stream, to, end - to);
        }
        if (count < 0) stream->has_failed = true;
        else to += count;
    }
    return !stream->has_failed;
}

bool has_buffered_input(const Stream *stream) {
    return stream->plain_start < stream->plain_end || stream->wire_start < stream->wire_end;
}

// ---- Sending. A failure shows in the next read

static void cork(Stream *stream, int is_on) {
    if (is_corked != is_on) setsockopt(stream->socket, IPPROTO_TCP, TCP_CORK, &is_on, sizeof is_on);
    is_corked = is_on;
}

static void send_part(Stream *stream, const void *bytes, int size) {
    if (size) send(stream->socket, bytes, size, frame_left ? MSG_MORE : 0);
    if (!frame_left) cork(stream, false);
}

void begin_frame(Stream *stream, int64_t size, bool has_file_parts) {
    frame_left = size;
    // sendfile has no MSG_MORE.
    cork(stream, has_file_parts && !tls);
}

void write_stream(Stream *stream, const char *bytes, int size) {
    if (!tls) {
        frame_left -= size;
        send_part(stream, bytes, size);
        return;
    }
    while (size) {
        if (!record_left) {
            record_left = smaller(frame_left, PLAINTEXT_BYTES_MAX);
            int length = record_left + 1 + TAG_BYTES;
            memcpy(sealed + sealed_size, (Byte[]){SSL3_RT_APPLICATION_DATA, 3, 3, length >> 8, length}, HEADER_BYTES);
            begin_record(&stream->out, sealed + sealed_size);
            sealed_size += HEADER_BYTES;
        }
        int count = smaller(size, record_left), unused;
        transform(&stream->out, sealed + sealed_size, bytes, count);
        bytes += count;
        size -= count;
        sealed_size += count;
        frame_left -= count;
        record_left -= count;
        if (record_left) continue;
        transform(&stream->out, sealed + sealed_size++, (Byte[]){SSL3_RT_APPLICATION_DATA}, 1);
        EVP_CipherFinal_ex(stream->out.cipher, sealed + sealed_size, &unused);
        EVP_CIPHER_CTX_ctrl(stream->out.cipher, EVP_CTRL_AEAD_GET_TAG, TAG_BYTES, sealed + sealed_size);
        sealed_size += TAG_BYTES;
        if (frame_left && sealed_size + RECORD_BYTES_MAX <= WIRE_BYTES) continue;
        send_part(stream, sealed, sealed_size);
        sealed_size = 0;
    }
}

void write_file_part(Stream *stream, int file, int64_t position, int64_t size) {
    alignas(4096) static char buffer[FILE_READ_BYTES];
    off_t next = position, end = position + size;
    if (!tls) {
        while (next < end && sendfile(stream->socket, file, &next, end - next) > 0) {}
        frame_left -= size;
        send_part(stream, nullptr, 0);
        return;
    }
    for (int count; next < end; next += count) {
        count = pread(file, buffer, smaller(end - next, sizeof buffer), next);
        if (count <= 0) err(1, "cannot read a segment");
        write_stream(stream, buffer, count);
    }
}
