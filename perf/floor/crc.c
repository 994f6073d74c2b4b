// CRC-32C. A large input runs three streams of the CRC instruction, beside four of carry-less multiplication where the
// processor has VPCLMULQDQ.

#include "floor.h"
#include <immintrin.h>
#include <string.h>

// A block has a part that is folded, and then the three streams.
enum { TURNS = 32, STREAM_BYTES = TURNS * 40, FOLDED_BYTES = TURNS * 128, BLOCK_BYTES = FOLDED_BYTES + 3 * STREAM_BYTES };

// The factors that move a sum past 128 bytes, past 16, and past one to three streams.
static uint64_t by_128[2], by_16[2], by_streams[3];
static bool has_wide_multiply;

static uint32_t power_of_x(int exponent) {
    uint32_t power = 1u << 31;
    while (exponent--) power = power >> 1 ^ (power & 1) * 0x82f63b78;
    return power;
}

[[gnu::constructor]] static void prepare(void) {
    __builtin_cpu_init();
    has_wide_multiply = __builtin_cpu_supports("vpclmulqdq") && __builtin_cpu_supports("avx2");
    for (int half = 0; half < 2; half++) {
        by_128[half] = power_of_x(8 * 128 + 31 - 64 * half);
        by_16[half] = power_of_x(8 * 16 + 31 - 64 * half);
    }
    for (int index = 0; index < 3; index++) by_streams[index] = power_of_x(8 * STREAM_BYTES * (index + 1) - 33);
}

static inline uint64_t load_word(const char *at) {
    uint64_t word;
    memcpy(&word, at, sizeof word);
    return word;
}

static inline uint32_t past_streams(uint64_t sum, int count) {
    __m128i product = _mm_clmulepi64_si128(_mm_cvtsi64_si128(sum), _mm_cvtsi64_si128(by_streams[count - 1]), 0);
    return _mm_crc32_u64(0, _mm_cvtsi128_si64(product));
}

[[gnu::target("avx2,vpclmulqdq")]] static uint32_t add_block(uint32_t sum, const char *at) {
    __m256i lanes[4], far = _mm256_broadcastsi128_si256(_mm_loadu_si128((void *)by_128));
    uint64_t first = 0, second = 0, third = 0;
    for (int lane = 0; lane < 4; lane++) lanes[lane] = _mm256_loadu_si256((void *)(at + 32 * lane));
    lanes[0] ^= _mm256_set_epi64x(0, 0, 0, sum);
    for (int turn = 0; turn < TURNS; turn++) {
        if (turn) {
#pragma GCC unroll 4
            for (int lane = 0; lane < 4; lane++)
                lanes[lane] = _mm256_clmulepi64_epi128(lanes[lane], far, 0) ^
                              _mm256_clmulepi64_epi128(lanes[lane], far, 0x11) ^
                              _mm256_loadu_si256((void *)(at + 128 * turn + 32 * lane));
        }
#pragma GCC unroll 5
        for (int word = 0; word < 5; word++) {
            const char *next = at + FOLDED_BYTES + 40 * turn + 8 * word;
            first = _mm_crc32_u64(first, load_word(next));
            second = _mm_crc32_u64(second, load_word(next + STREAM_BYTES));
            third = _mm_crc32_u64(third, load_word(next + 2 * STREAM_BYTES));
        }
    }
    __m128i near = _mm_loadu_si128((void *)by_16), rest = _mm_setzero_si128();
#pragma GCC unroll 8
    for (int half = 0; half < 8; half++)
        rest = _mm_clmulepi64_si128(rest, near, 0) ^ _mm_clmulepi64_si128(rest, near, 0x11) ^
               (half % 2 ? _mm256_extracti128_si256(lanes[half / 2], 1) : _mm256_castsi256_si128(lanes[half / 2]));
    uint64_t folded = _mm_crc32_u64(_mm_crc32_u64(0, rest[0]), rest[1]);
    return past_streams(folded, 3) ^ past_streams(first, 2) ^ past_streams(second, 1) ^ third;
}

uint32_t crc32c(const char *at, size_t size) {
    uint64_t sum = UINT32_MAX;
    for (; has_wide_multiply && size >= BLOCK_BYTES; at += BLOCK_BYTES, size -= BLOCK_BYTES) sum = add_block(sum, at);
    for (; size >= 3 * STREAM_BYTES; at += 3 * STREAM_BYTES, size -= 3 * STREAM_BYTES) {
        uint64_t second = 0, third = 0;
        for (int next = 0; next < STREAM_BYTES; next += 8) {
            sum = _mm_crc32_u64(sum, load_word(at + next));
            second = _mm_crc32_u64(second, load_word(at + STREAM_BYTES + next));
            third = _mm_crc32_u64(third, load_word(at + 2 * STREAM_BYTES + next));
        }
        sum = past_streams(sum, 2) ^ past_streams(second, 1) ^ third;
    }
    for (; size >= 8; at += 8, size -= 8) sum = _mm_crc32_u64(sum, load_word(at));
    while (size--) sum = _mm_crc32_u8(sum, *at++);
    return ~sum;
}
