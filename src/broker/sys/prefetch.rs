//! Memory on its way before it is needed.

/// Bytes that caches move at once, on every processor that has the instruction.
#[cfg(target_arch = "x86_64")]
const LINE_BYTES: usize = 64;
/// The lines of a long range are requested in whole groups, which spares the loop its remainder.
#[cfg(target_arch = "x86_64")]
const GROUP_LINES: usize = 8;

/// Has the processor bring these bytes into its caches while it goes on. A hint, which reads nothing: any
/// address will do. Without effect where the processor is not an x86-64.
pub fn prefetch(start: *const (), bytes: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: the instruction belongs to SSE, which every x86-64 has, and does not fault, whatever the address
        // (Intel SDM, PREFETCHh).
        let request =
            |at: usize| unsafe { _mm_prefetch::<_MM_HINT_T0>(start.wrapping_byte_add(at).cast()) };
        if bytes < GROUP_LINES * LINE_BYTES {
            let length = start.addr() % LINE_BYTES + bytes;
            return (0..length).step_by(LINE_BYTES).for_each(request);
        }
        for group in (0..)
            .map(|it| it * GROUP_LINES * LINE_BYTES)
            .take_while(|it| *it < bytes)
        {
            (0..GROUP_LINES).for_each(|at| request(group + at * LINE_BYTES));
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (start, bytes);
}
