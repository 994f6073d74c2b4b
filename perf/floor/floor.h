// What main.c uses of the floor's other files.

#pragma once
#include <stddef.h>
#include <stdint.h>

// ---- crc.c

uint32_t crc32c(const char *bytes, size_t size);

// ---- stream.c: a blocking connection, with or without TLS

typedef struct Stream Stream;

// Makes all later streams use TLS 1.3 with the key and certificate of that file.
void use_tls(const char *pem);
// Shakes hands. If that fails, so does the first read.
Stream *open_stream(int socket, bool is_server);
void free_stream(Stream *stream);
// Returns false if the peer has closed the connection.
bool read_stream(Stream *stream, char *to, int size);
bool has_buffered_input(const Stream *stream);
// The writes that follow, up to `size` bytes, leave in as few packets and TLS records as possible.
void begin_frame(Stream *stream, int64_t size, bool has_file_parts);
void write_stream(Stream *stream, const char *bytes, int size);
void write_file_part(Stream *stream, int file, int64_t position, int64_t size);

// ---- bulk_file.c: a file that takes large appends as cheaply as the page cache allows

typedef struct {
    // The ends of the allocated space, of the padding, and of what is being written back.
    int64_t allocated, padded, written_back;
} BulkFile;

void start_writeback(void);
void append_bulk(int file, BulkFile *state, int64_t position, char *bytes, int size);
