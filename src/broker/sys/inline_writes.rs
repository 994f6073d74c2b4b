//! Shows another thread that a shard is blocked in an inline append, and lets that thread act for it.

use crate::io::Socket;
use std::io::{Error, Result};
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the beginnings and the ends of one shard's inline appends. Only that shard writes it, and it has a cache line of its own.
#[derive(Default, Debug)]
#[repr(align(128))]
pub(crate) struct InlineWrites(AtomicU64);

impl InlineWrites {
    /// Runs a write that may block.
    #[inline]
    pub(crate) fn during<T>(&self, write: impl FnOnce() -> T) -> T {
        let count = self.0.load(Ordering::Relaxed);
        self.0.store(count + 1, Ordering::Relaxed);
        let result = write();
        self.0.store(count + 2, Ordering::Relaxed);
        result
    }

    /// Identifies the write in progress, if there is one.
    pub(crate) fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|count| count % 2 == 1)
    }
}

/// Where a TCP header has its flags, and the flag that opens a connection.
const TCP_FLAGS_OFFSET: u32 = 13;
const SYN: u32 = 0x02;

/// Has a listener leave new connections unanswered, as a dead machine does, or answer them again.
pub(crate) fn ignore_connections(listener: &Socket, is_ignoring: bool) -> Result<()> {
    let instruction = |code: u32, jump_if_false: u8, k: u32| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: jump_if_false,
        k,
    };
    // Only SYN is dropped, because a connection that completes its handshake meanwhile inherits the filter.
    let mut instructions = [
        instruction(
            libc::BPF_LD | libc::BPF_B | libc::BPF_ABS,
            0,
            TCP_FLAGS_OFFSET,
        ),
        instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 1, SYN),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0),
        instruction(libc::BPF_RET | libc::BPF_K, 0, u32::MAX),
    ];
    let program = libc::sock_fprog {
        len: instructions.len() as u16,
        filter: instructions.as_mut_ptr(),
    };
    let option = if is_ignoring {
        libc::SO_ATTACH_FILTER
    } else {
        libc::SO_DETACH_FILTER
    };
    // SAFETY: `program` and the instructions that it points to outlive the call, which copies them.
    let result = unsafe {
        libc::setsockopt(
            listener.number(),
            libc::SOL_SOCKET,
            option,
            (&raw const program).cast(),
            size_of_val(&program) as libc::socklen_t,
        )
    };
    if result == 0 {
        Ok(())
    } else {
        Err(Error::last_os_error())
    }
}
