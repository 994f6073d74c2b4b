// The floor: the least work with which one thread can serve Kafka's producers and consumers. It is a yardstick for CPU
// time and latency, which perf/workloads compiles and starts.
//
//   cc -O2 -msse4.2 -mpclmul -pthread *.c -o floor -lssl -lcrypto
//   ./floor [-n NODE] [-w WRITES] [-b [-t PEM]] DIRECTORY PORT[:PEER_PORT]...
//
// Each batch is checked against its CRC and copied into a ring in memory, from which fetches are served. Before a produce
// request is acknowledged, one write copies the new part of the ring into the journal, so that it survives the process.
// A partition's batches reach its own file together, once they fill 64 KiB or half of the ring is newer. A partition keeps
// two such segments of 64 MiB, whatever the topic's properties, and another thread deletes older ones.
//
// With several ports it is node NODE of so many, counted from 1, and each node stores every batch in that way. Nodes start
// in their order, and connect to the earlier ones, at PEER_PORT if a relay stands in between. They lead the partitions in
// turn. A round writes the journal once, and sends each peer at most one message, without waiting for an answer: the new
// batches, and how many of the peer's are stored here. A batch is acknowledged and readable once all nodes have stored it.
//
// A topic with flush.messages=1 has another journal, which is written with O_DIRECT and O_DSYNC on an io_uring, with up to
// WRITES writes in flight (1). While half of it is written, another thread syncs each partition's file once, evenly spread.
// For a buffered topic with replicas, that thread only starts their writeback.
//
// With -b it is the floor for bulk data, where the cost is per byte. A large batch needs neither ring nor journal: it is
// written from where it was received (bulk_file.c), and sent from its file by sendfile. A partition has one segment, node 1
// leads all, and the thread blocks within a frame (stream.c). -t adds TLS on every connection, with the key and certificate
// of that file. The leader then keeps its latest frames, and encrypts for followers and consumers from those.
//
// It is not a broker. It has one topic at a time, one version of each of eight APIs, and no groups, elections or
// recovery. It trusts the structure of requests, and therefore listens only on loopback.

#define _GNU_SOURCE
#include "floor.h"
#include <endian.h>
#include <err.h>
#include <fcntl.h>
#include <linux/io_uring.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum {
    PAGE_BYTES = 4096,
    HUGE_PAGE_BYTES = 2 << 20,
    RING_BYTES = 64 << 20,
    DURABLE_JOURNAL_BYTES = 2 * RING_BYTES,
    WRITES_MAX = 32,
    SEGMENT_BYTES = 64 << 20,
    SEGMENT_WRITE_BYTES = 64 << 10,
    REQUEST_BYTES_MAX = 8 << 20,
    // A response takes no further batch beyond this size. The rest of its buffer is for the last batch and the headers.
    FETCH_BYTES_MAX = 4 << 20,
    RESPONSE_BYTES_MAX = 16 << 20,
    // The latest frames of bulk data, and what a fetch takes of one partition beyond its first batch.
    FRAMES_BYTES = 8 << 20,
    PARTITION_FETCH_BYTES_MAX = 1 << 20,
    // Per partition.
    BATCHES_KEPT = 4096,
    PARTITIONS_MAX = 10000,
    CONNECTIONS_MAX = 256,
    EVENTS_MAX = 64,
    STRING_BYTES_MAX = 256,
    // How late an empty fetch may be answered.
    TICK_MS = 100,
    NODES_MAX = 3,
    CONTROLLER_ID = 1,
    SESSION_ID = 1,
};

enum { PRODUCE = 0, FETCH = 1, LIST_OFFSETS = 2, METADATA = 3, API_VERSIONS = 18 };
enum { CREATE_TOPICS = 19, DELETE_TOPICS = 20, INIT_PRODUCER_ID = 22 };
enum { NO_ERROR = 0, UNKNOWN_TOPIC_OR_PARTITION = 3, UNSUPPORTED_VERSION = 35 };
enum { EARLIEST = -2 };
// Between nodes, a frame has one of these in place of an API key. A node's batches and its changes of the topic are its
// entries, which a confirmation counts.
enum { PEER_HELLO = -1, PEER_BATCH = -2, PEER_CREATE = -3, PEER_DELETE = -4, PEER_CONFIRM = -5 };

// Positions in the header of a record batch. The CRC covers everything from the attributes on.
enum { CRC_AT = 17, ATTRIBUTES_AT = 21, LAST_OFFSET_DELTA_AT = 23 };

typedef struct {
    int64_t base_offset;
    int64_t file_position;
    // Ring positions only grow; the bytes are at the position modulo RING_BYTES, or FRAMES_BYTES for bulk data.
    int64_t ring_position;
    int size;
    int segment;
} Batch;

typedef struct {
    // The number of the active segment. Its file and its predecessor's are at their numbers modulo 2, or 0.
    int segment;
    int files[2];
    int64_t end_offset;
    int64_t high_watermark;
    // Of the active segment.
    int64_t size;
    int64_t batch_count;
    int64_t committed_count;
    int64_t written_count;
    int64_t unwritten_bytes;
    BulkFile bulk_file;
    Batch batches[BATCHES_KEPT];
} Partition;

// Batches of bulk data that belong at a position of the response.
typedef struct {
    const char *position;
    Partition *partition;
    int64_t first, end;
} Part;

typedef struct {
    char *bytes;
    size_t size, capacity;
} Buffer;

// A response that waits until so many of this node's entries are committed.
typedef struct {
    int64_t entries;
    size_t size;
} Held;

// A connection has one fetch session.
typedef struct {
    // 0 in a free slot.
    int socket;
    int input_size;
    bool has_fetch;
    bool is_full_fetch;
    int fetch_correlation_id;
    int64_t fetch_deadline_ms;
    // By partition; -1 for those outside the session.
    int64_t *fetch_offsets;
    char *input;
    // Only for bulk data.
    Stream *stream;
    char topic[STRING_BYTES_MAX];
    // The responses that wait, and a Held for each.
    Buffer responses, held;
    // nullptr for a client.
    struct Node *peer;
} Connection;

typedef struct Node {
    int port, peer_port;
    // nullptr for this node, and for a peer that has yet to connect or has ended.
    Connection *link;
    Buffer unsent;
    bool is_blocked;
    // Its entries that are in the ring, that are in the journal, and that it knows to be in the journal.
    int64_t appended, stored, reported;
    // This node's entries that it has stored.
    int64_t confirmed;
} Node;

// Of the durable journal.
typedef struct {
    int size;
    bool has_ended;
    // By node: the entries that are stored once this and all earlier writes have ended.
    int64_t entries[NODES_MAX];
} Write;

static Node nodes[NODES_MAX], *self = nodes;
static int node_count, leader_count;
// This node's entries that all nodes have stored. For each later one, `uncommitted` has its Partition *, or nullptr.
static int64_t committed;
static Buffer uncommitted;

static int poller;
static bool is_durable;
// Empty if there is no topic.
static char topic_name[STRING_BYTES_MAX];
static int partition_count;
static Partition *partitions;
static Connection connections[CONNECTIONS_MAX];
static int slots_used;

static char *ring;
static int64_t ring_end;
static int journal;
static int64_t journal_end;

static bool is_bulk, keeps_frames;
// The ring positions of the current frame, and of the next.
static int64_t frame_position, frames_end;

static int durable_journal, writes_max = 1;
static Write writes[WRITES_MAX];
static int64_t writes_begun, writes_ended, bytes_in_flight;
static struct {
    int file;
    char *queues;
    struct io_uring_sqe *entries;
    struct io_uring_params params;
} uring;

// Carries files to the thread that syncs them.
static int sync_pipe[2];
static _Atomic int syncs_pending;
// The next checkpoint's ring position and partition.
static int64_t checkpoint_position;
static int checkpoint_index;

// The cursors in the current request and in its response.
static char *in, *out;
static char response[RESPONSE_BYTES_MAX];
static Part parts[PARTITIONS_MAX];
static int part_count;

static void add(Buffer *buffer, const void *bytes, size_t size) {
    if (buffer->size + size > buffer->capacity) {
        buffer->capacity = 2 * (buffer->size + size);
        buffer->bytes = realloc(buffer->bytes, buffer->capacity);
        if (!buffer->bytes) err(1, "cannot grow a buffer");
    }
    memcpy(buffer->bytes + buffer->size, bytes, size);
    buffer->size += size;
}

static void consume(Buffer *buffer, size_t size) {
    buffer->size -= size;
    if (size) memmove(buffer->bytes, buffer->bytes + size, buffer->size);
}

// An event's source is a connection, the io_uring, or nullptr for the listener.
static void watch(int operation, int file, uint32_t events, void *source) {
    struct epoll_event event = {.events = events, .data.ptr = source};
    if (epoll_ctl(poller, operation, file, &event)) err(1, "cannot poll a file");
}

// ---- The wire format

static int64_t get(int bytes) {
    int64_t value = (int8_t)*in++;
    while (--bytes) value = value * 256 + (uint8_t)*in++;
    return value;
}

static void put(int bytes, int64_t value) {
    while (bytes--) *out++ = value >> 8 * bytes;
}

static void get_string(char text[STRING_BYTES_MAX]) {
    int size = get(2);
    if (size < 0) size = 0;
    if (size >= STRING_BYTES_MAX) errx(1, "a request has a string of %d bytes", size);
    memcpy(text, in, size);
    text[size] = 0;
    in += size;
}

static void put_string(const char *text) {
    put(2, strlen(text));
    out = mempcpy(out, text, strlen(text));
}

static int get_partition(void) {
    int index = get(4);
    if (index < 0 || index >= partition_count) errx(1, "a request names the unknown partition %d", index);
    return index;
}

// Copies a request's only topic into the response, and returns the number of its partitions.
static int echo_topic(void) {
    char topic[STRING_BYTES_MAX];
    if (get(4) != 1) errx(1, "a request does not have exactly one topic");
    get_string(topic);
    int count = get(4);
    put(4, 1);
    put_string(topic);
    put(4, count);
    return count;
}

static uint32_t load_u32(const char *at) {
    uint32_t value;
    memcpy(&value, at, sizeof value);
    return be32toh(value);
}

static void begin_response(int correlation_id) {
    out = response + 4;
    put(4, correlation_id);
}

static void send_all(Connection *connection, const char *at, size_t size) {
    if (is_bulk) {
        begin_frame(connection->stream, size, false);
        write_stream(connection->stream, at, size);
        return;
    }
    while (size) {
        ssize_t sent = send(connection->socket, at, size, MSG_NOSIGNAL);
        // The next receive fails too, and closes the connection.
        if (sent < 0) return;
        at += sent;
        size -= sent;
    }
}

// It leaves after the connection's earlier responses, once so many of this node's entries are committed.
static void send_response(Connection *connection, int64_t entries) {
    size_t size = out - response;
    out = response;
    put(4, size - 4);
    if (entries <= committed && !connection->held.size) {
        send_all(connection, response, size);
        return;
    }
    add(&connection->responses, response, size);
    add(&connection->held, &(Held){entries, size}, sizeof(Held));
}

static void release_responses(Connection *connection) {
    const Held *held = (Held *)connection->held.bytes;
    size_t count = 0, size = 0;
    while (count < connection->held.size / sizeof *held && held[count].entries <= committed) size += held[count++].size;
    send_all(connection, connection->responses.bytes, size);
    consume(&connection->responses, size);
    consume(&connection->held, count * sizeof *held);
}

// ---- The log

static Batch *batch_at(Partition *partition, int64_t number) {
    return &partition->batches[number % BATCHES_KEPT];
}

static char *bytes_of(const Batch *batch) {
    return ring + batch->ring_position % RING_BYTES;
}

static void write_segment(Partition *partition) {
    while (partition->written_count < partition->batch_count) {
        struct iovec vectors[UIO_MAXIOV];
        int count = 0;
        int64_t position = batch_at(partition, partition->written_count)->file_position, size = 0;
        while (partition->written_count < partition->batch_count && count < UIO_MAXIOV) {
            Batch *batch = batch_at(partition, partition->written_count++);
            vectors[count++] = (struct iovec){bytes_of(batch), batch->size};
            size += batch->size;
        }
        int file = partition->files[partition->segment % 2];
        if (pwritev(file, vectors, count, position) != size) err(1, "cannot write a segment");
    }
    partition->unwritten_bytes = 0;
}

// The file has no name, so closing it deletes it.
static int create_segment(void) {
    int file = open(".", O_TMPFILE | O_RDWR, 0600);
    if (file < 0) err(1, "cannot create a segment");
    return file;
}

static void *delete_segment(void *file) {
    close((intptr_t)file);
    return nullptr;
}

typedef struct {
    int file;
    int is_durable;
} Sync;

static void *sync_segments(void *unused) {
    for (Sync job; read(sync_pipe[0], &job, sizeof job) == sizeof job; syncs_pending--) {
        if (job.is_durable ? fdatasync(job.file) : sync_file_range(job.file, 0, 0, SYNC_FILE_RANGE_WRITE))
            err(1, "cannot sync a segment");
        close(job.file);
    }
    return unused;
}

static void checkpoint(Partition *partition) {
    write_segment(partition);
    // Any further behind, the durable journal would overwrite batches that no synced segment has.
    while (is_durable && syncs_pending >= partition_count) usleep(1000);
    syncs_pending++;
    Sync job = {dup(partition->files[partition->segment % 2]), is_durable};
    if (write(sync_pipe[1], &job, sizeof job) != sizeof job) err(1, "cannot queue a sync");
}

static void begin_due_checkpoints(void) {
    while (ring_end >= checkpoint_position) {
        checkpoint(&partitions[checkpoint_index++ % partition_count]);
        checkpoint_position += DURABLE_JOURNAL_BYTES / 2 / partition_count;
    }
}

static void roll(Partition *partition) {
    if (is_durable) checkpoint(partition);
    else write_segment(partition);
    int *file = &partition->files[++partition->segment % 2];
    pthread_t thread;
    if (*file && (pthread_create(&thread, nullptr, delete_segment, (void *)(intptr_t)*file) || pthread_detach(thread)))
        errx(1, "cannot start a thread");
    *file = create_segment();
    partition->size = 0;
}

// Called after each quarter of the ring, so that no batch is overwritten before it is in its segment.
static void write_old_batches(void) {
    for (Partition *partition = partitions; partition < partitions + partition_count; partition++) {
        if (partition->written_count == partition->batch_count) continue;
        Batch *oldest = batch_at(partition, partition->written_count);
        if (ring_end - oldest->ring_position > RING_BYTES / 2) write_segment(partition);
    }
}

// Writes whole pages: the rest of a partial page would have to be read first if it has left the page cache.
static void write_journal(void) {
    int64_t end = (ring_end + PAGE_BYTES - 1) & -PAGE_BYTES;
    for (int64_t next = journal_end & -PAGE_BYTES; next < end;) {
        int64_t at = next % RING_BYTES;
        int64_t size = end - next < RING_BYTES - at ? end - next : RING_BYTES - at;
        if (pwrite(journal, ring + at, size, at) != size) err(1, "cannot write the journal");
        next += size;
    }
    journal_end = ring_end;
}

#define QUEUE(field) ((_Atomic unsigned *)(uring.queues + uring.params.field))

// Each write begins a new page, so a torn one cannot damage what was acknowledged.
static void begin_durable_writes(void) {
    while (journal_end < ring_end && writes_begun - writes_ended < writes_max) {
        int padding = -ring_end & (PAGE_BYTES - 1);
        memset(ring + ring_end % RING_BYTES, 0, padding);
        ring_end += padding;
        int64_t at = journal_end % RING_BYTES;
        int size = ring_end - journal_end < RING_BYTES - at ? ring_end - journal_end : RING_BYTES - at;
        Write *write = &writes[writes_begun++ % WRITES_MAX];
        *write = (Write){.size = size};
        unsigned slot = *QUEUE(sq_off.tail) % uring.params.sq_entries;
        uring.entries[slot] = (struct io_uring_sqe){
            .opcode = IORING_OP_WRITE, .fd = durable_journal, .off = journal_end % DURABLE_JOURNAL_BYTES,
            .addr = (uintptr_t)(ring + at), .len = size, .user_data = write - writes,
        };
        QUEUE(sq_off.array)[slot] = slot;
        ++*QUEUE(sq_off.tail);
        if (syscall(SYS_io_uring_enter, uring.file, 1, 0, 0, nullptr, 0) != 1) err(1, "cannot submit a write");
        journal_end += size;
        bytes_in_flight += size;
        // Where the ring wraps, the next write completes the entries.
        if (journal_end < ring_end) continue;
        for (int index = 0; index < node_count; index++) write->entries[index] = nodes[index].appended;
    }
}

static void end_durable_writes(void) {
    const struct io_uring_cqe *completions = (void *)(uring.queues + uring.params.cq_off.cqes);
    for (; *QUEUE(cq_off.head) != *QUEUE(cq_off.tail); ++*QUEUE(cq_off.head)) {
        const struct io_uring_cqe *done = &completions[*QUEUE(cq_off.head) % uring.params.cq_entries];
        if (done->res != writes[done->user_data].size) errx(1, "a write of the journal has returned %d", done->res);
        writes[done->user_data].has_ended = true;
    }
    while (writes_ended < writes_begun && writes[writes_ended % WRITES_MAX].has_ended) {
        const Write *write = &writes[writes_ended++ % WRITES_MAX];
        bytes_in_flight -= write->size;
        for (int index = 0; index < node_count; index++)
            if (write->entries[index] > nodes[index].stored) nodes[index].stored = write->entries[index];
    }
}

// Advances `stored` as far as it can without waiting for the disk.
static void store(void) {
    if (bytes_in_flight) end_durable_writes();
    if (!is_durable && journal_end < ring_end) write_journal();
    if (journal_end < ring_end || bytes_in_flight) return;
    for (Node *node = nodes; node < nodes + node_count; node++) node->stored = node->appended;
}

static Batch *add_batch(Partition *partition, const char *bytes, int size, int64_t ring_position) {
    Batch *batch = batch_at(partition, partition->batch_count++);
    *batch = (Batch){partition->end_offset, partition->size, ring_position, size, partition->segment};
    partition->end_offset += load_u32(bytes + LAST_OFFSET_DELTA_AT) + 1;
    partition->size += size;
    return batch;
}

// Returns the batch's base offset.
static int64_t append(Partition *partition, char *bytes, int size) {
    if (crc32c(bytes + ATTRIBUTES_AT, size - ATTRIBUTES_AT) != load_u32(bytes + CRC_AT)) errx(1, "a batch is corrupt");
    uint64_t base_offset = htobe64(partition->end_offset);
    memcpy(bytes, &base_offset, sizeof base_offset);
    if (is_bulk) {
        append_bulk(partition->files[0], &partition->bulk_file, partition->size, bytes, size);
        int64_t ring_position = frame_position - frame_position % FRAMES_BYTES + (bytes - ring);
        return add_batch(partition, bytes, size, ring_position)->base_offset;
    }

    if (partition->size + size > SEGMENT_BYTES) roll(partition);
    bool is_ring_full = ring_end - journal_end + bytes_in_flight > RING_BYTES - 2 * REQUEST_BYTES_MAX;
    if (is_ring_full) errx(1, "the journal lags too far");
    // A batch does not wrap around.
    if (ring_end % RING_BYTES + size > RING_BYTES) ring_end += RING_BYTES - ring_end % RING_BYTES;
    Batch *batch = add_batch(partition, bytes, size, ring_end);
    memcpy(bytes_of(batch), bytes, size);
    ring_end += size;
    partition->unwritten_bytes += size;

    if (partition->unwritten_bytes >= SEGMENT_WRITE_BYTES) write_segment(partition);
    static int64_t quarter;
    if (ring_end / (RING_BYTES / 4) != quarter) write_old_batches();
    quarter = ring_end / (RING_BYTES / 4);
    if (is_durable || node_count > 1) begin_due_checkpoints();
    return batch->base_offset;
}

static int64_t size_of(const Part *part) {
    if (part->first == part->end) return 0;
    const Batch *last = batch_at(part->partition, part->end - 1);
    return last->file_position + last->size - batch_at(part->partition, part->first)->file_position;
}

static void write_part(Stream *stream, const Part *part) {
    Partition *partition = part->partition;
    const Batch *first = batch_at(partition, part->first);
    if (!keeps_frames || frames_end - first->ring_position > FRAMES_BYTES) {
        write_file_part(stream, partition->files[0], first->file_position, size_of(part));
        return;
    }
    for (int64_t number = part->first; number < part->end; number++) {
        const Batch *batch = batch_at(partition, number);
        write_stream(stream, ring + batch->ring_position % FRAMES_BYTES, batch->size);
    }
}

static void put_part(Partition *partition, int64_t first) {
    Part part = {out + 4, partition, first, first};
    while (part.end < partition->committed_count && size_of(&part) < PARTITION_FETCH_BYTES_MAX) part.end++;
    put(4, size_of(&part));
    if (part.first < part.end) parts[part_count++] = part;
}

// A consumer's connection has no responses that wait.
static void send_with_parts(Connection *connection) {
    const char *next = response, *end = out;
    int64_t size = end - response;
    for (int index = 0; index < part_count; index++) size += size_of(&parts[index]);
    out = response;
    put(4, size - 4);
    begin_frame(connection->stream, size, true);
    for (int index = 0; index < part_count; index++) {
        write_stream(connection->stream, next, parts[index].position - next);
        write_part(connection->stream, &parts[index]);
        next = parts[index].position;
    }
    write_stream(connection->stream, next, end - next);
    part_count = 0;
}

static void put_records(Partition *partition, int64_t offset) {
    int64_t next = partition->committed_count;
    while (next > 0 && batch_at(partition, next - 1)->base_offset >= offset) {
        next--;
        bool is_deleted = batch_at(partition, next)->segment < partition->segment - 1;
        if (is_deleted || partition->batch_count - next >= BATCHES_KEPT) errx(1, "a consumer lags too far");
    }
    if (is_bulk) {
        put_part(partition, next);
        return;
    }
    char *start = out += 4;
    for (; next < partition->committed_count && out - response < FETCH_BYTES_MAX; next++) {
        Batch *batch = batch_at(partition, next);
        if (ring_end - batch->ring_position <= RING_BYTES) memcpy(out, bytes_of(batch), batch->size);
        else if (pread(partition->files[batch->segment % 2], out, batch->size, batch->file_position) != batch->size)
            err(1, "cannot read a segment");
        out += batch->size;
    }
    uint32_t size = htobe32(out - start);
    memcpy(start - 4, &size, sizeof size);
}

// Written once, so that no later write allocates blocks or pages.
static int create_journal(const char *name, int flags, int size, int write_size) {
    int file = open(name, O_WRONLY | O_CREAT | flags, 0600);
    if (file < 0 || posix_fallocate(file, 0, size)) err(1, "cannot create %s", name);
    for (int at = 0; at < size; at += write_size)
        if (pwrite(file, ring, write_size, at) != write_size) err(1, "cannot fill %s", name);
    return file;
}

static void *map_uring(size_t size, off_t offset) {
    void *memory = mmap(nullptr, size, PROT_READ | PROT_WRITE, MAP_SHARED, uring.file, offset);
    if (memory == MAP_FAILED) err(1, "cannot map the io_uring");
    return memory;
}

static void open_durable_journal(void) {
    durable_journal = create_journal("durable-journal", O_DIRECT | O_DSYNC, DURABLE_JOURNAL_BYTES, RING_BYTES);
    uring.file = syscall(SYS_io_uring_setup, WRITES_MAX, &uring.params);
    if (uring.file < 0) err(1, "cannot create an io_uring");
    uring.queues = map_uring(uring.params.sq_off.array + uring.params.sq_entries * sizeof(unsigned), IORING_OFF_SQ_RING);
    uring.entries = map_uring(uring.params.sq_entries * sizeof *uring.entries, IORING_OFF_SQES);
    watch(EPOLL_CTL_ADD, uring.file, EPOLLIN, &uring);
}

static void create_partitions(int count) {
    if (count < 1 || count > PARTITIONS_MAX) errx(1, "a topic must have 1 to %d partitions", PARTITIONS_MAX);
    free(partitions);
    partition_count = count;
    partitions = calloc(partition_count, sizeof *partitions);
    if (!partitions) err(1, "cannot allocate the partitions");
    for (int index = 0; index < partition_count; index++) {
        partitions[index].files[0] = create_segment();
        // Staggered, so that the segments' writes are not all due at once.
        partitions[index].unwritten_bytes = (int64_t)index * SEGMENT_WRITE_BYTES / partition_count;
    }
}

// Reads a CreateTopics request. Of assignments, only their number counts.
static void create_topic(void) {
    if (get(4) != 1 || *topic_name || uncommitted.size) errx(1, "there can be only one topic");
    get_string(topic_name);
    int count = get(4);
    in += 2; // replication factor
    int assignments = get(4);
    create_partitions(assignments ? assignments : count);
    while (assignments--) in += 4 + 4 + 4 * load_u32(in + 4); // partition, brokers
    is_durable = false;
    for (int configs = get(4); configs > 0; configs--) {
        char name[STRING_BYTES_MAX], value[STRING_BYTES_MAX];
        get_string(name);
        get_string(value);
        is_durable |= strcmp(name, "flush.messages") == 0 && strcmp(value, "1") == 0;
    }
    if (is_durable && is_bulk) errx(1, "bulk data is not flushed");
    if (is_durable && !durable_journal) open_durable_journal();
    checkpoint_position = journal_end = ring_end = (ring_end + PAGE_BYTES - 1) & -PAGE_BYTES;
}

static void delete_topic(void) {
    *topic_name = 0;
    for (Partition *partition = partitions; partition < partitions + partition_count; partition++) {
        close(partition->files[0]);
        if (partition->files[1]) close(partition->files[1]);
    }
}

static void open_log(void) {
    if (is_bulk) {
        ring = aligned_alloc(HUGE_PAGE_BYTES, FRAMES_BYTES);
        if (!ring) err(1, "cannot allocate the ring");
        madvise(ring, FRAMES_BYTES, MADV_HUGEPAGE);
        start_writeback();
        return;
    }
    ring = mmap(nullptr, RING_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
    if (ring == MAP_FAILED) err(1, "cannot allocate the ring");
    // A write walks all blocks of its folio. The writes of replicas are many and small, so they get small folios.
    journal = create_journal("journal", 0, RING_BYTES, node_count > 1 ? 4 * PAGE_BYTES : RING_BYTES);
    pthread_t thread;
    if (pipe(sync_pipe) || pthread_create(&thread, nullptr, sync_segments, nullptr)) errx(1, "cannot start a thread");
}

// ---- Replication

// Bulk data leaves at once. Its batch is the latest of partition `number`.
static void queue_frame(Node *peer, int kind, int64_t number, const char *bytes, int size) {
    struct [[gnu::packed]] {
        uint32_t size;
        uint16_t kind;
        uint64_t number;
    } header = {htobe32(sizeof header - 4 + size), htobe16(kind), htobe64(number)};
    if (!is_bulk) {
        add(&peer->unsent, &header, sizeof header);
        if (size) add(&peer->unsent, bytes, size);
    } else if (peer->link) {
        Stream *stream = peer->link->stream;
        begin_frame(stream, sizeof header + size, false);
        write_stream(stream, (char *)&header, sizeof header);
        int64_t end = kind == PEER_BATCH ? partitions[number].batch_count : 0;
        if (end) write_part(stream, &(Part){nullptr, &partitions[number], end - 1, end});
        else write_stream(stream, bytes, size);
    }
}

// Counts an entry of this node, and queues it for all peers. Only a batch has a partition.
static void replicate(int kind, Partition *partition, const char *bytes, int size) {
    self->appended++;
    add(&uncommitted, &partition, sizeof partition);
    for (Node *peer = nodes; peer < nodes + node_count; peer++)
        if (peer != self) queue_frame(peer, kind, partition ? partition - partitions : 0, bytes, size);
}

static void link_peer(Node *peer, Connection *connection) {
    peer->link = connection;
    connection->peer = peer;
}

static void handle_peer_frame(Connection *connection, int kind, const char *end) {
    int64_t number = get(8);
    switch (kind) {
    case PEER_HELLO: link_peer(&nodes[number], connection); return;
    case PEER_CONFIRM: connection->peer->confirmed = number; return;
    case PEER_CREATE: create_topic(); break;
    case PEER_DELETE: delete_topic(); break;
    case PEER_BATCH: {
        char *batch = in;
        int64_t base_offset = get(8);
        if (append(&partitions[number], batch, end - batch) != base_offset) errx(1, "a replica has diverged");
        break;
    }
    default: errx(1, "API %d is not served", kind);
    }
    connection->peer->appended++;
}

// It never blocks, because two nodes that wait for each other would never read.
static void send_to_peer(Node *peer) {
    if (peer->reported < peer->stored) queue_frame(peer, PEER_CONFIRM, peer->stored, nullptr, 0);
    peer->reported = peer->stored;
    if (!peer->unsent.size) return;
    ssize_t sent = send(peer->link->socket, peer->unsent.bytes, peer->unsent.size, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (sent > 0) consume(&peer->unsent, sent);
    if (peer->is_blocked == (peer->unsent.size > 0)) return;
    peer->is_blocked = !peer->is_blocked;
    watch(EPOLL_CTL_MOD, peer->link->socket, peer->is_blocked ? EPOLLIN | EPOLLOUT : EPOLLIN, peer->link);
}

static void commit(void) {
    int64_t everywhere = self->stored;
    for (Node *peer = nodes; peer < nodes + node_count; peer++)
        if (peer != self && peer->confirmed < everywhere) everywhere = peer->confirmed;
    for (int index = 0; index < everywhere - committed; index++) {
        Partition *partition = ((Partition **)uncommitted.bytes)[index];
        if (!partition) continue;
        int64_t next = ++partition->committed_count;
        if (partition->batch_count - next >= BATCHES_KEPT) errx(1, "a replica lags too far");
        bool is_last = next == partition->batch_count;
        partition->high_watermark = is_last ? partition->end_offset : batch_at(partition, next)->base_offset;
    }
    consume(&uncommitted, (everywhere - committed) * sizeof(Partition *));
    committed = everywhere;
}

// Takes all entries as far toward their commit as it can without waiting.
static void advance(void) {
    store();
    for (Node *peer = nodes; peer < nodes + node_count; peer++)
        if (peer->link) send_to_peer(peer);
    if (is_durable) begin_durable_writes();
    commit();
}

// ---- The APIs

static int64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void api_versions(int version) {
    static const struct { int key, version; } apis[] = {
        {PRODUCE, 7}, {FETCH, 7}, {LIST_OFFSETS, 2}, {METADATA, 4}, {API_VERSIONS, 0},
        {CREATE_TOPICS, 2}, {DELETE_TOPICS, 1}, {INIT_PRODUCER_ID, 1},
    };
    int count = sizeof apis / sizeof *apis;
    put(2, version == 0 ? NO_ERROR : UNSUPPORTED_VERSION);
    put(4, count);
    for (int index = 0; index < count; index++) {
        put(2, apis[index].key);
        put(2, apis[index].version);
        put(2, apis[index].version);
    }
}

static void metadata(void) {
    char topic[STRING_BYTES_MAX] = "";
    int count = get(4);
    if (count > 0) get_string(topic);
    else if (count < 0) strcpy(topic, topic_name);
    put(4, 0); // throttle time
    put(4, node_count);
    for (int index = 0; index < node_count; index++) {
        put(4, 1 + index);
        put_string("127.0.0.1");
        put(4, nodes[index].port);
        put(2, -1); // rack
    }
    put_string("floor"); // cluster id
    put(4, CONTROLLER_ID);
    put(4, *topic != 0); // topics
    if (!*topic) return;
    bool exists = strcmp(topic, topic_name) == 0;
    put(2, exists ? NO_ERROR : UNKNOWN_TOPIC_OR_PARTITION);
    put_string(topic);
    put(1, false); // is internal
    put(4, exists ? partition_count : 0);
    for (int index = 0; exists && index < partition_count; index++) {
        put(2, NO_ERROR);
        put(4, index);
        put(4, 1 + index % leader_count); // leader
        // The replicas, and those in sync.
        for (int list = 0; list < 2; list++) {
            put(4, node_count);
            for (int replica = 0; replica < node_count; replica++) put(4, 1 + (index % leader_count + replica) % node_count);
        }
    }
}

static void create_topics(void) {
    const char *request = in;
    create_topic();
    replicate(PEER_CREATE, nullptr, request, in - request);
    put(4, 0); // throttle time
    put(4, 1); // topics
    put_string(topic_name);
    put(2, NO_ERROR);
    put(2, -1); // error message
}

static void delete_topics(void) {
    char topic[STRING_BYTES_MAX];
    if (get(4) != 1) errx(1, "a request does not have exactly one topic");
    get_string(topic);
    bool exists = *topic && strcmp(topic, topic_name) == 0;
    put(4, 0); // throttle time
    put(4, 1); // topics
    put_string(topic);
    put(2, exists ? NO_ERROR : UNKNOWN_TOPIC_OR_PARTITION);
    if (!exists) return;
    delete_topic();
    replicate(PEER_DELETE, nullptr, nullptr, 0);
}

static void init_producer_id(void) {
    static int64_t next_id;
    put(4, 0); // throttle time
    put(2, NO_ERROR);
    put(8, next_id++ * node_count + (self - nodes));
    put(2, 0); // epoch
}

// Answers with offset 0 or with the high watermark.
static void list_offsets(void) {
    in += 4 + 1; // replica id, isolation level
    put(4, 0);   // throttle time
    for (int count = echo_topic(); count > 0; count--) {
        int index = get_partition();
        bool is_earliest = get(8) == EARLIEST;
        put(4, index);
        put(2, NO_ERROR);
        put(8, -1); // timestamp
        put(8, is_earliest ? 0 : partitions[index].high_watermark);
    }
}

static void produce(void) {
    char transactional_id[STRING_BYTES_MAX];
    get_string(transactional_id);
    in += 2 + 4; // acks, timeout
    for (int count = echo_topic(); count > 0; count--) {
        int index = get_partition();
        int size = get(4);
        put(4, index);
        put(2, NO_ERROR);
        put(8, append(&partitions[index], in, size));
        put(8, -1); // log append time
        put(8, 0);  // log start offset
        replicate(PEER_BATCH, &partitions[index], in, size);
        in += size;
    }
    put(4, 0); // throttle time
    // Such a request has nothing to wait for, not even the end of the round.
    if (node_count == 1 && !is_durable) advance();
}

static void begin_fetch(Connection *connection, int correlation_id) {
    connection->has_fetch = true;
    connection->fetch_correlation_id = correlation_id;
    in += 4; // replica id
    connection->fetch_deadline_ms = now_ms() + get(4);
    in += 4 + 4 + 1 + 4; // min bytes, max bytes, isolation level, session id
    int session_epoch = get(4);
    connection->is_full_fetch = session_epoch <= 0;
    if (connection->is_full_fetch) memset(connection->fetch_offsets, -1, partition_count * sizeof(int64_t));
    bool has_topic = get(4) > 0;
    if (!has_topic) return;
    get_string(connection->topic);
    for (int count = get(4); count > 0; count--) {
        int index = get_partition();
        connection->fetch_offsets[index] = get(8);
        in += 8 + 4; // log start offset, max bytes
    }
}

static bool is_in_response(const Connection *connection, int index) {
    int64_t offset = connection->fetch_offsets[index];
    return offset >= 0 && (connection->is_full_fetch || offset < partitions[index].high_watermark);
}

static void try_complete_fetch(Connection *connection) {
    int count = 0;
    for (int index = self - nodes; index < partition_count; index += leader_count)
        count += is_in_response(connection, index);
    if (count == 0 && now_ms() < connection->fetch_deadline_ms) return;
    connection->has_fetch = false;
    begin_response(connection->fetch_correlation_id);
    put(4, 0); // throttle time
    put(2, NO_ERROR);
    put(4, SESSION_ID);
    put(4, count > 0); // topics
    if (count > 0) {
        put_string(connection->topic);
        put(4, count);
    }
    for (int index = self - nodes; index < partition_count; index += leader_count) {
        if (!is_in_response(connection, index)) continue;
        put(4, index);
        put(2, NO_ERROR);
        put(8, partitions[index].high_watermark);
        put(8, partitions[index].high_watermark); // last stable offset
        put(8, 0);                                // log start offset
        put(4, -1);                               // aborted transactions
        put_records(&partitions[index], connection->fetch_offsets[index]);
    }
    if (part_count) send_with_parts(connection);
    else send_response(connection, 0);
}

static void handle_request(Connection *connection, int key) {
    int64_t entries_before = self->appended;
    int version = get(2);
    int correlation_id = get(4);
    char client_id[STRING_BYTES_MAX];
    get_string(client_id);
    begin_response(correlation_id);
    switch (key) {
    case FETCH: begin_fetch(connection, correlation_id); return;
    case PRODUCE: produce(); break;
    case LIST_OFFSETS: list_offsets(); break;
    case METADATA: metadata(); break;
    case API_VERSIONS: api_versions(version); break;
    case CREATE_TOPICS: create_topics(); break;
    case DELETE_TOPICS: delete_topics(); break;
    case INIT_PRODUCER_ID: init_producer_id(); break;
    default: errx(1, "API %d is not served", key);
    }
    send_response(connection, self->appended > entries_before ? self->appended : 0);
}

// ---- Connections

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static int listen_on_loopback(int port) {
    struct sockaddr_in address = loopback(port);
    int listener = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    // Accepted sockets inherit it.
    setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, CONNECTIONS_MAX))
        err(1, "cannot listen on port %d", port);
    return listener;
}

static Connection *add_connection(int socket, bool is_server) {
    int slot = 0;
    while (slot < slots_used && connections[slot].socket) slot++;
    if (slot == CONNECTIONS_MAX) errx(1, "more than %d connections", CONNECTIONS_MAX);
    if (slot == slots_used) slots_used++;
    Connection *connection = &connections[slot];
    connection->socket = socket;
    connection->fetch_offsets = malloc(PARTITIONS_MAX * sizeof(int64_t));
    connection->input = malloc(REQUEST_BYTES_MAX);
    if (connection->socket < 0 || !connection->fetch_offsets || !connection->input) err(1, "cannot accept a connection");
    if (is_bulk) connection->stream = open_stream(socket, is_server);
    watch(EPOLL_CTL_ADD, socket, EPOLLIN, connection);
    return connection;
}

static void connect_to_peer(Node *peer) {
    struct sockaddr_in address = loopback(peer->peer_port);
    int link = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    setsockopt(link, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    if (connect(link, (struct sockaddr *)&address, sizeof address)) err(1, "cannot connect to port %d", peer->peer_port);
    link_peer(peer, add_connection(link, false));
    queue_frame(peer, PEER_HELLO, self - nodes, nullptr, 0);
}

static void close_connection(Connection *connection) {
    close(connection->socket);
    // Without a peer, nothing more is committed.
    if (connection->peer) connection->peer->link = nullptr;
    free(connection->responses.bytes);
    free(connection->held.bytes);
    free(connection->input);
    if (connection->stream) free_stream(connection->stream);
    free(connection->fetch_offsets);
    *connection = (Connection){0};
}

static void handle_frame(Connection *connection, char *start, const char *end) {
    in = start;
    int key = get(2);
    if (key < 0) handle_peer_frame(connection, key, end);
    else handle_request(connection, key);
}

// Receives a frame into the ring. Unless frames are kept, each takes the same place, which stays in the processor's cache.
static bool receive_bulk_frame(Connection *connection) {
    char length[4];
    if (!read_stream(connection->stream, length, sizeof length)) return false;
    uint32_t size = load_u32(length);
    if (size > FRAMES_BYTES) errx(1, "a frame has %u bytes", size);
    if (!keeps_frames) frames_end = 0;
    if (frames_end % FRAMES_BYTES + size > FRAMES_BYTES) frames_end += FRAMES_BYTES - frames_end % FRAMES_BYTES;
    frame_position = frames_end;
    frames_end += size;
    char *frame = ring + frame_position % FRAMES_BYTES;
    if (!read_stream(connection->stream, frame, size)) return false;
    handle_frame(connection, frame, frame + size);
    return true;
}

static void receive_bulk(Connection *connection) {
    while (receive_bulk_frame(connection))
        if (!has_buffered_input(connection->stream)) return;
    close_connection(connection);
}

static void receive(Connection *connection) {
    char *next = connection->input, *end = next + connection->input_size;
    // A request that exceeds the buffer ends as a receive of 0 bytes.
    ssize_t received = recv(connection->socket, end, REQUEST_BYTES_MAX - connection->input_size, 0);
    if (received <= 0) {
        close_connection(connection);
        return;
    }
    end += received;
    while (end - next >= 4 && end - next - 4 >= load_u32(next)) {
        char *start = next + 4;
        next = start + load_u32(next);
        handle_frame(connection, start, next);
    }
    connection->input_size = end - next;
    memmove(connection->input, next, connection->input_size);
}

// Returns the directory, or nullptr if the arguments are wrong.
static const char *parse_arguments(int count, char **arguments) {
    int id = 1;
    const char *pem = nullptr;
    for (int option; (option = getopt(count, arguments, "n:w:bt:")) != -1;) {
        if (option == 'n') id = atoi(optarg);
        else if (option == 'w') writes_max = atoi(optarg);
        else if (option == 'b') is_bulk = true;
        else if (option == 't') pem = optarg;
        else return nullptr;
    }
    node_count = count - optind - 1;
    if (id < 1 || id > node_count || node_count > NODES_MAX || writes_max < 1 || writes_max > WRITES_MAX) return nullptr;
    if (pem && !is_bulk) return nullptr;
    if (pem) use_tls(pem);
    self = &nodes[id - 1];
    leader_count = is_bulk ? 1 : node_count;
    keeps_frames = pem && self == nodes;
    for (int index = 0; index < node_count; index++) {
        Node *node = &nodes[index];
        if (sscanf(arguments[optind + 1 + index], "%d:%d", &node->port, &node->peer_port) < 1) return nullptr;
        if (!node->peer_port) node->peer_port = node->port;
    }
    return arguments[optind];
}

int main(int count, char **arguments) {
    const char *directory = parse_arguments(count, arguments);
    if (!directory) errx(2, "usage: floor [-n NODE] [-w WRITES] [-b [-t PEM]] DIRECTORY PORT[:PEER_PORT]...");
    if (chdir(directory)) err(1, "cannot enter %s", directory);
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});
    signal(SIGPIPE, SIG_IGN);
    open_log();

    poller = epoll_create1(0);
    for (Node *peer = nodes; peer < self; peer++) connect_to_peer(peer);
    int listener = listen_on_loopback(self->port);
    watch(EPOLL_CTL_ADD, listener, EPOLLIN, nullptr);
    for (;;) {
        struct epoll_event events[EVENTS_MAX];
        int ready = epoll_wait(poller, events, EVENTS_MAX, TICK_MS);
        for (int index = 0; index < ready; index++) {
            void *source = events[index].data.ptr;
            if (!source) add_connection(accept(listener, nullptr, nullptr), true);
            else if (source != &uring && events[index].events != EPOLLOUT) (is_bulk ? receive_bulk : receive)(source);
        }
        advance();
        for (int slot = 0; slot < slots_used; slot++)
            if (connections[slot].has_fetch) try_complete_fetch(&connections[slot]);
        for (int slot = 0; slot < slots_used; slot++)
            if (connections[slot].held.size) release_responses(&connections[slot]);
    }
}
