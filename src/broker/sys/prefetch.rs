//! Memory on its way before it is needed.

/// Bytes that caches move at once. Some processors have longer lines.
const LINE_BYTES: usize = 64;
/// The lines of a long range are requested in whole groups, which spares the loop its remainder.
const GROUP_LINES: usize = 8;

/// Has the processor bring these bytes into its caches while it goes on. A hint, which reads nothing: any
/// address will do. Without effect where the processor is neither an x86-64 nor an arm64.
pub fn prefetch(start: *const (), bytes: usize) {
    let request = |at: usize| prefetch_line(start.wrapping_byte_add(at));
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

#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn prefetch_line(address: *const ()) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: the instruction belongs to SSE, which every x86-64 has, and does not fault, whatever the address
    // (Intel SDM, PREFETCHh).
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

/// Stable Rust has no intrinsic for PRFM.
#[cfg(target_arch = "aarch64")]
#[inline(always)]
fn prefetch_line(address: *const ()) {
    // SAFETY: every arm64 has the instruction, which changes no register and does not fault, whatever the address.
    unsafe {
        std::arch::asm!(
            "prfm pldl1keep, [{}]",
            in(reg) address,
            options(nostack, readonly, preserves_flags)
        );
    }
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn prefetch_line(_: *const ()) {}
