//! When received bytes reached the kernel (SO_TIMESTAMP), so that the time before a shard reads them is known.
//!
//! The time is asked for only after a long poll or round, and only of sockets that this poll has reported: other bytes
//! have waited because their connection did not read. TCP tells the time of the last segment that a receive takes, so
//! a delay may be underestimated.

use super::clock::wall_offset_us;
use crate::io::Socket;

/// Bytes cannot have waited noticeably if polls end closer together, in microseconds.
const LATE_US: u64 = 1_000;

/// An arrival this close to the end of its poll is believed without reading the wall clock, in microseconds.
const PROMPT_US: u64 = 500;

/// The control message of a receive.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Control {
    header: libc::cmsghdr,
    time: libc::timeval,
}

impl Control {
    pub(super) fn new() -> Control {
        // SAFETY: all-zero bytes are valid for both fields.
        unsafe { std::mem::zeroed() }
    }

    /// Has a receive with this message write here.
    pub(super) fn attach(&mut self, message: &mut libc::msghdr) {
        self.header.cmsg_type = 0;
        message.msg_control = std::ptr::from_mut(self).cast();
        message.msg_controllen = size_of::<Control>() as _;
    }

    /// Microseconds since the epoch, if the receive has written a time.
    pub(super) fn wall_us(&self) -> Option<i64> {
        let kind = (self.header.cmsg_level, self.header.cmsg_type);
        (kind == (libc::SOL_SOCKET, libc::SCM_TIMESTAMP))
            .then(|| self.time.tv_sec * 1_000_000 + self.time.tv_usec)
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Arrivals {
    pub(super) is_enabled: bool,
    /// The number of the current poll.
    poll: u32,
    /// By descriptor: the last poll that has reported it.
    reported: Vec<u32>,
    /// When the current poll and the one before it ended, in microseconds.
    pub(super) polled_us: u64,
    polled_before_us: u64,
    /// Whether they are far apart.
    pub(super) is_late: bool,
    /// As last read. The wall clock may have been set since.
    wall_offset_us: i64,
    /// The earliest arrival since the current poll began.
    pub(super) earliest_us: Option<u64>,
}

impl Arrivals {
    #[inline]
    pub(super) fn begin_poll(&mut self) {
        self.poll = self.poll.wrapping_add(1);
        self.earliest_us = None;
    }

    #[inline]
    pub(super) fn end_poll(&mut self, now_us: u64) {
        self.polled_before_us = std::mem::replace(&mut self.polled_us, now_us);
        self.is_late = self.is_enabled && now_us - self.polled_before_us >= LATE_US;
    }

    /// Ends a poll whose wait last read the clock at `until_us`. Returns whether bytes may have waited noticeably since.
    #[inline]
    pub(super) fn end_wait(&mut self, until_us: u64, now_us: u64) -> bool {
        self.end_poll(now_us);
        self.is_late && now_us - until_us >= LATE_US
    }

    /// Sockets are reported within a round. The poll may not have watched them, so only later bytes count.
    pub(super) fn continue_poll(&mut self) {
        self.polled_before_us = self.polled_us;
    }

    /// The current poll reports this socket.
    #[inline]
    pub(super) fn report(&mut self, socket: &Socket) {
        let index = socket.number() as usize;
        if self.reported.len() <= index {
            self.reported.resize(index + 1, 0);
        }
        self.reported[index] = self.poll;
    }

    /// Whether the next receive of this socket is to tell its time.
    #[inline]
    pub(super) fn wants(&self, socket: &Socket) -> bool {
        self.is_late && self.reported.get(socket.number() as usize) == Some(&self.poll)
    }

    /// Takes the time of such a receive. One from before the previous poll is of a connection that did not read, or of
    /// a wall clock that has been set.
    #[inline]
    pub(super) fn note(&mut self, socket: &Socket, wall_us: Option<i64>) {
        let Some(wall_us) = wall_us else { return };
        if (wall_us - self.wall_offset_us).abs_diff(self.polled_us as i64) > PROMPT_US {
            self.wall_offset_us = wall_offset_us();
        }
        if let Ok(arrival_us) = u64::try_from(wall_us - self.wall_offset_us)
            && arrival_us >= self.polled_before_us
        {
            socket.set_arrival_us(arrival_us);
            self.earliest_us = Some(self.earliest_us.map_or(arrival_us, |it| it.min(arrival_us)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::{monotonic_us, socket};

    #[test]
    fn a_wall_clock_that_was_set_causes_no_false_delay() {
        let (socket, _peer) = std::os::unix::net::UnixStream::pair().unwrap();
        let socket = socket::wrap(socket.into());
        let now_us = monotonic_us();
        let mut arrivals = Arrivals {
            polled_us: now_us,
            polled_before_us: now_us - 200_000,
            wall_offset_us: wall_offset_us() + 100_000,
            ..Arrivals::default()
        };
        arrivals.note(&socket, Some(now_us as i64 + wall_offset_us()));
        let arrival_us = socket.take_arrival_us().unwrap();
        assert!(arrival_us.abs_diff(now_us) < 50_000);
    }
}
