//! The epoll back end, for systems on which io_uring is missing or forbidden. Files are left to `disk_workers`.
//!
//! Registrations are level-triggered and outlast a wait, so a connection that receives and waits again needs no
//! epoll_ctl(2). An interest is withdrawn when it is reported and nothing waits for it. Linux removes a socket's
//! registration when it closes.

use super::error::KernelError;
use super::inflight::{Finished, InFlight};
use super::socket::borrowed;
use super::waker::Waker;
use crate::io::{Interest, Socket, SocketIdentity};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use std::io::{Error, Result};
use std::os::fd::{AsRawFd, OwnedFd};
use std::ptr::{from_ref, null};

/// The events of one epoll_wait(2). Linux returns further ones first in the next call.
const EVENTS_MAX: usize = 1024;
/// The data of the waker's events. All others carry their descriptor.
const BELL: u64 = u64::MAX;
const READABLE: EventFlags = EventFlags::IN.union(EventFlags::RDHUP);
/// Reported whatever the interest. They end every wait: the next call on the socket tells the reason.
const BROKEN: EventFlags = EventFlags::ERR.union(EventFlags::HUP);

/// One shard's epoll instance.
pub(super) struct Epoll {
    instance: OwnedFd,
    /// By descriptor.
    registrations: Vec<Option<Registration>>,
    /// The operations in all registrations.
    waiting: usize,
    events: Box<[libc::epoll_event]>,
    finished: Vec<Finished>,
    /// A sleep has just fetched the events, so the next collection need not.
    is_current: bool,
    /// Whether epoll_pwait2(2) works: Linux 5.11, and a seccomp profile that knows it.
    has_pwait2: bool,
    waker: Waker,
}

struct Registration {
    /// Tells this socket from a later one with the same descriptor.
    socket: SocketIdentity,
    /// What epoll reports; empty if the socket is not in the instance.
    armed: EventFlags,
    /// With the events that each waits for.
    waiters: Vec<(EventFlags, InFlight)>,
}

impl Epoll {
    pub(super) fn new() -> std::result::Result<Epoll, KernelError> {
        let failed = |step| move |error: Error| KernelError::of_epoll(step, &error);
        let waker = Waker::new(-1).map_err(failed("make an eventfd"))?;
        let instance = epoll::create(CreateFlags::CLOEXEC).and_then(|instance| {
            // Every write is an edge, so the counter is never read.
            let (bell, flags) = (borrowed(waker.event_fd()), EventFlags::IN | EventFlags::ET);
            epoll::add(&instance, bell, EventData::new_u64(BELL), flags)?;
            Ok(instance)
        });
        let mut epoll = Epoll {
            instance: instance
                .map_err(Error::from)
                .map_err(failed("make an epoll instance"))?,
            registrations: Vec::new(),
            waiting: 0,
            events: vec![libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX].into(),
            finished: Vec::new(),
            is_current: false,
            has_pwait2: false,
            waker,
        };
        epoll.has_pwait2 = epoll.pwait2(&timespec(0)).is_ok();
        Ok(epoll)
    }

    pub(super) fn waker(&self) -> &Waker {
        &self.waker
    }

    pub(super) fn len(&self) -> usize {
        self.waiting + self.finished.len()
    }

    pub(super) fn start(&mut self, operation: InFlight) {
        let (socket, wanted) = match &operation {
            InFlight::Accept { listener, .. } => (listener, READABLE),
            InFlight::Poll(watched) => match watched.interest {
                Interest::Readable => (&watched.socket, READABLE),
                Interest::Writable => (&watched.socket, EventFlags::OUT),
            },
            _ => unreachable!("disk workers perform the operations on files"),
        };
        let descriptor = socket.number() as usize;
        if self.registrations.len() <= descriptor {
            self.registrations.resize_with(descriptor + 1, || None);
        }
        let slot = &mut self.registrations[descriptor];
        let registration = match slot {
            Some(registration) if registration.socket.is_of(socket) => registration,
            _ => slot.insert(Registration {
                socket: socket.identity(),
                armed: EventFlags::empty(),
                waiters: Vec::new(),
            }),
        };
        if !registration.armed.contains(wanted)
            && let Err(error) =
                registration.arm(&self.instance, socket, registration.wanted() | wanted)
        {
            // ENOMEM, or ENOSPC at fs.epoll.max_user_watches. Nothing would ever report this socket, so its connection
            // ends. A listener's acceptor gets the error.
            if let InFlight::Poll(_) = operation {
                warn!("failed to watch a connection with epoll, so it is closed: {error}");
                super::socket::shut_down(socket);
            }
            self.finished.push((operation, Err(error)));
            return;
        }
        registration.waiters.push((wanted, operation));
        self.waiting += 1;
    }

    pub(super) fn collect(&mut self, finished: &mut Vec<Finished>) {
        if !std::mem::take(&mut self.is_current) {
            let count = self.wait(0);
            self.dispatch(count);
        }
        finished.append(&mut self.finished);
    }

    pub(super) fn sleep(&mut self, timeout_us: Option<u64>) {
        if !self.finished.is_empty() {
            return;
        }
        let count = match timeout_us.map(timespec) {
            None => self.wait(-1),
            Some(timeout) if self.has_pwait2 => self.pwait2(&timeout),
            Some(timeout) => self.ppoll(&timeout).and_then(|_| self.wait(0)),
        };
        self.dispatch(count);
        self.is_current = true;
    }

    /// Finishes the waits that the first `count` events end.
    fn dispatch(&mut self, count: Result<usize>) {
        let count = match count {
            Ok(count) => count,
            // A signal came; ppoll(2) had no memory at this moment.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::ENOMEM)) => 0,
            // EBADF, EFAULT, EINVAL: the instance is not what we made.
            Err(error) => panic!("epoll_wait: {error}"),
        };
        for event in &self.events[..count] {
            let (descriptor, reported) = (event.u64, EventFlags::from_bits_retain(event.events));
            let Some(Some(registration)) = self.registrations.get_mut(descriptor as usize) else {
                debug_assert_eq!(descriptor, BELL);
                continue;
            };
            let wanted = registration.wanted();
            let is_unwanted = wanted.is_empty() || !(wanted | BROKEN).contains(reported);
            // Without a holder the socket is closing. A failure only leaves the event to be reported again.
            if is_unwanted && let Some(socket) = registration.socket.upgrade() {
                let _ = registration.arm(&self.instance, &socket, wanted);
            }
            let ended = registration
                .waiters
                .extract_if(.., |(wanted, _)| reported.intersects(*wanted | BROKEN));
            for (_, operation) in ended {
                self.waiting -= 1;
                self.finished.push((operation, Ok(0)));
            }
        }
    }

    fn wait(&mut self, timeout_ms: i32) -> Result<usize> {
        let (instance, events) = (self.instance.as_raw_fd(), self.events.as_mut_ptr());
        // SAFETY: `events` has room for EVENTS_MAX events.
        checked(unsafe { libc::epoll_wait(instance, events, EVENTS_MAX as i32, timeout_ms) }.into())
    }

    fn pwait2(&mut self, timeout: &libc::timespec) -> Result<usize> {
        let (instance, events) = (self.instance.as_raw_fd(), self.events.as_mut_ptr());
        let (timeout, mask) = (from_ref(timeout), null::<libc::sigset_t>());
        // SAFETY: `events` has room for EVENTS_MAX events, and the timeout outlives the call.
        checked(unsafe {
            libc::syscall(
                libc::SYS_epoll_pwait2,
                instance,
                events,
                EVENTS_MAX,
                timeout,
                mask,
                0usize,
            )
        })
    }

    /// Sleeps until the instance has events. Unlike epoll_wait(2), it does not round the timeout up to milliseconds.
    fn ppoll(&self, timeout: &libc::timespec) -> Result<usize> {
        let mut instance = libc::pollfd {
            fd: self.instance.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        // SAFETY: one descriptor and a timeout, which outlive the call.
        checked(unsafe { libc::ppoll(&raw mut instance, 1, timeout, null()) }.into())
    }
}

impl Registration {
    fn wanted(&self) -> EventFlags {
        self.waiters.iter().map(|(wanted, _)| *wanted).collect()
    }

    /// Has epoll report exactly these events of the socket.
    fn arm(&mut self, instance: &OwnedFd, socket: &Socket, events: EventFlags) -> Result<()> {
        let descriptor = borrowed(socket.number());
        let data = EventData::new_u64(socket.number() as u64);
        match (self.armed.is_empty(), events.is_empty()) {
            (true, true) => {}
            (true, false) => epoll::add(instance, descriptor, data, events)?,
            (false, false) => epoll::modify(instance, descriptor, data, events)?,
            (false, true) => epoll::delete(instance, descriptor)?,
        }
        self.armed = events;
        Ok(())
    }
}

fn checked(result: libc::c_long) -> Result<usize> {
    usize::try_from(result).map_err(|_| Error::last_os_error())
}

fn timespec(duration_us: u64) -> libc::timespec {
    libc::timespec {
        tv_sec: (duration_us / 1_000_000) as _,
        tv_nsec: (duration_us % 1_000_000 * 1_000) as _,
    }
}
