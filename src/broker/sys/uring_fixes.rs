//! Which of io_uring's bug fixes the running kernel has.
//!
//! The release number is only a lower bound: RHEL 9 has a recent io_uring under the number 5.14. The bugs themselves
//! cannot be probed safely, because one is a race and the other uses uninitialized kernel memory. So the ring is probed
//! for an operation that was added after both fixes. Without evidence of a fix, the shard avoids the feature.

use super::error::kernel_release;
use io_uring::{IoUring, Probe, opcode};
use millstream_client::internal::procfs;

/// The release that added IORING_OP_READ_MULTISHOT.
const READ_MULTISHOT_SINCE: (u32, u32) = (6, 7);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Fixes {
    /// MSG_RING wakes a DEFER_TASKRUN ring reliably, because the target's own task posts the message (Linux 6.3).
    /// Without it, the eventfd wakes the ring at the same cost.
    pub(super) msg_ring: bool,
    /// RECVMSG with POLL_FIRST and a provided buffer initializes its iterator (Linux 6.6, commit c21a8027ad8a).
    /// Without it, receives on the ring have no timestamps.
    pub(super) recvmsg: bool,
}

impl Fixes {
    pub(super) fn probe(ring: &IoUring) -> Fixes {
        let release = kernel_release().unwrap_or_default();
        Fixes::infer(&release, supports_read_multishot(ring))
    }

    fn infer(release: &str, supports_read_multishot: bool) -> Fixes {
        let probed = supports_read_multishot.then_some(READ_MULTISHOT_SINCE);
        let version = probed.max(procfs::kernel_version(release));
        Fixes {
            msg_ring: version >= Some((6, 3)),
            recvmsg: version >= Some((6, 6)),
        }
    }
}

fn supports_read_multishot(ring: &IoUring) -> bool {
    let mut probe = Probe::new();
    let registered = ring.submitter().register_probe(&mut probe);
    registered.is_ok() && probe.is_supported(opcode::ReadMulti::CODE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixes_need_the_probe_or_the_release_number_as_evidence() {
        for (release, probed, msg_ring, recvmsg) in [
            ("5.14.0-570.el9.x86_64", true, true, true),
            ("5.14.0-362.el9.x86_64", false, false, false),
            ("", true, true, true),
            ("", false, false, false),
            ("6.1.0-18-amd64", false, false, false),
            ("6.3.0", false, true, false),
            ("6.5.13", false, true, false),
            ("6.6.0", false, true, true),
            ("7.0", false, true, true),
        ] {
            let expected = Fixes { msg_ring, recvmsg };
            assert_eq!(Fixes::infer(release, probed), expected, "{release}");
        }
    }

    #[machine::needs(io_uring)]
    #[test]
    fn probe_finds_read_multishot_on_kernels_that_have_it() {
        let version = procfs::kernel_version(&kernel_release().unwrap());
        let is_found = supports_read_multishot(&IoUring::new(2).unwrap());
        assert!(is_found || version < Some(READ_MULTISHOT_SINCE));
    }
}
