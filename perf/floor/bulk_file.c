// A folio is no larger than the size and the alignment of the write that creates it, and the page cache charges for each.
// So an append is padded with zeros up to a multiple of 256 KiB. Another thread starts the writeback of each MiB, and
// releases all but the newest 64 MiB, as a full page cache would.

#define _GNU_SOURCE
#include "floor.h"
#include <err.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/uio.h>
#include <unistd.h>

enum { FOLIO_BYTES = 256 << 10, ALLOCATION_BYTES = 32 << 20, STEP_BYTES = 1 << 20, CACHED_STEPS = 64, ZEROS_BYTES = 16 << 10 };

// Its file may have been closed, and the descriptor reused. Writing back or releasing another file does no harm.
typedef struct {
    int file;
    int64_t position;
} Step;

static int step_pipe[2];

static void *write_back(void *unused) {
    Step cached[CACHED_STEPS], step;
    for (int64_t count = 0; read(step_pipe[0], &step, sizeof step) == sizeof step; count++) {
        sync_file_range(step.file, step.position, STEP_BYTES, SYNC_FILE_RANGE_WRITE);
        Step *oldest = &cached[count % CACHED_STEPS];
        if (count >= CACHED_STEPS) posix_fadvise(oldest->file, oldest->position, STEP_BYTES, POSIX_FADV_DONTNEED);
        *oldest = step;
    }
    return unused;
}

void start_writeback(void) {
    pthread_t thread;
    if (pipe(step_pipe) || pthread_create(&thread, nullptr, write_back, nullptr)) errx(1, "cannot start a thread");
}

void append_bulk(int file, BulkFile *state, int64_t position, char *bytes, int size) {
    static char zeros[ZEROS_BYTES];
    int64_t end = position + size;
    for (; state->allocated < end + FOLIO_BYTES; state->allocated += ALLOCATION_BYTES)
        if (fallocate(file, FALLOC_FL_KEEP_SIZE, state->allocated, ALLOCATION_BYTES)) err(1, "cannot allocate a segment");
    struct iovec vectors[1 + FOLIO_BYTES / ZEROS_BYTES] = {{bytes, size}};
    int count = 1, padding = end > state->padded ? -end & (FOLIO_BYTES - 1) : 0;
    for (int left = padding; left > 0; left -= ZEROS_BYTES)
        vectors[count++] = (struct iovec){zeros, left < ZEROS_BYTES ? left : ZEROS_BYTES};
    if (padding) state->padded = end + padding;
    if (pwritev(file, vectors, count, position) != size + padding) err(1, "cannot write a segment");
    for (; state->written_back + STEP_BYTES <= end; state->written_back += STEP_BYTES) {
        Step step = {file, state->written_back};
        if (write(step_pipe[1], &step, sizeof step) != sizeof step) err(1, "cannot queue a writeback");
    }
}
