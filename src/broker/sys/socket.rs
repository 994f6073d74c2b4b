//! Sockets: listening, and the calls that never wait.

use super::arrivals::Control;
use super::files::close_descriptor;
use super::retry::retry;
use crate::io::{Closer, Socket};
use bytes::{Bytes, BytesMut};
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, getsockname, getsockopt,
    setsockopt, sockopt,
};
use rustix::io::retry_on_intr;
use rustix::net::{RecvFlags, SendFlags};
use std::io::{Error, Result};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, BorrowedFd, IntoRawFd, OwnedFd, RawFd};
use std::sync::Arc;

/// Opens a listening socket. SO_REUSEADDR, so that a restart need not wait for old connections to
/// leave TIME_WAIT, but not SO_REUSEPORT: a port in use must fail (EADDRINUSE). `[::]` takes IPv4
/// connections too, whatever sysctl `net.ipv6.bindv6only` says. The kernel bounds `backlog` by
/// `net.core.somaxconn`.
pub fn listen(address: SocketAddr, backlog: u32) -> Result<Socket> {
    let socket = stream_socket(address)?;
    setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
    }
    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    let backlog = Backlog::new(backlog.clamp(1, 65_535) as i32)?;
    nix::sys::socket::listen(&socket, backlog)?;
    Ok(wrap(socket))
}

/// Changes how many connections may wait for a listener, unless it has been shut down. Linux queues one more, and leaves further
/// ones unanswered.
pub(crate) fn set_backlog(listener: &Socket, backlog: u32) -> Result<()> {
    let socket = borrowed(listener.number());
    if getsockopt(&socket, sockopt::AcceptConn)? {
        nix::sys::socket::listen(&socket, Backlog::new(backlog.min(65_535) as i32)?)?;
    }
    Ok(())
}

/// Begins a connection without waiting for it: ready to write when it stands or has failed.
pub(super) fn connect(address: SocketAddr, buffers: Buffers) -> Result<Socket> {
    let socket = stream_socket(address)?;
    // Before the handshake, in which both sides tell how large a window may become.
    prepare(&socket, buffers);
    match nix::sys::socket::connect(socket.as_raw_fd(), &SockaddrStorage::from(address)) {
        Ok(()) => {}
        // Under way; so it is when a signal interrupts the call (connect(2)).
        Err(nix::errno::Errno::EINPROGRESS | nix::errno::Errno::EINTR) => {}
        Err(errno) => return Err(errno.into()),
    }
    Ok(wrap(socket))
}

/// Starts a non-blocking connection. The socket becomes writable when it is established or has failed.
pub fn connect_with_default_buffers(address: SocketAddr) -> Result<Socket> {
    connect(address, Buffers::default())
}

/// Where a socket is bound: tells the port that port 0 became.
pub fn local_address(socket: &Socket) -> Result<SocketAddr> {
    let storage: SockaddrStorage = getsockname(socket.number())?;
    if let Some(v4) = storage.as_sockaddr_in() {
        return Ok(SocketAddr::new(IpAddr::V4(v4.ip()), v4.port()));
    }
    match storage.as_sockaddr_in6() {
        Some(v6) => Ok(SocketAddr::new(IpAddr::V6(v6.ip()), v6.port())),
        None => Err(Error::from_raw_os_error(libc::EAFNOSUPPORT)),
    }
}

/// The addresses of this machine's network interfaces.
pub(crate) fn interface_addresses() -> Result<Vec<IpAddr>> {
    let addresses = nix::ifaddrs::getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    });
    Ok(addresses.collect())
}

fn stream_socket(address: SocketAddr) -> Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    Ok(nix::sys::socket::socket(
        family,
        SockType::Stream,
        flags,
        None,
    )?)
}

/// Sockets close at once: it takes a microsecond, and the peer should hear of it.
struct SocketCloser;

impl Closer for SocketCloser {
    fn close(&self, number: i32) {
        close_descriptor(number);
    }
}

pub(crate) fn wrap(socket: OwnedFd) -> Socket {
    Socket::new(socket.into_raw_fd(), Arc::new(SocketCloser))
}

/// What the sockets of connections get.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Buffers {
    pub send_bytes: Option<u32>,
    pub receive_bytes: Option<u32>,
    /// Whether receives can tell when their bytes arrived.
    pub has_timestamps: bool,
}

/// accept4(2) of one connection, non-blocking, with TCP_NODELAY and SO_KEEPALIVE. `WouldBlock` if none waits.
pub(super) fn accept(listener: RawFd, buffers: Buffers) -> Result<(Socket, SocketAddr)> {
    loop {
        let accepted = accept_descriptor(listener);
        match accepted {
            Ok((socket, peer)) => {
                prepare(&socket, buffers);
                return Ok((wrap(socket), peer));
            }
            Err(error) => match error.raw_os_error() {
                // That connection broke while it waited (accept(2): errors of the new socket are
                // passed on and mean "try the next one").
                Some(
                    libc::ECONNABORTED
                    | libc::EPROTO
                    | libc::ENETDOWN
                    | libc::ENOPROTOOPT
                    | libc::EHOSTDOWN
                    | libc::ENONET
                    | libc::EHOSTUNREACH
                    | libc::EOPNOTSUPP
                    | libc::ENETUNREACH,
                ) => continue,
                // EAGAIN: none waits. EMFILE, ENFILE, ENOBUFS, ENOMEM: later. EINVAL: the listener
                // is shut down. All for the submitter.
                _ => return Err(error),
            },
        }
    }
}

fn accept_descriptor(listener: RawFd) -> Result<(OwnedFd, SocketAddr)> {
    // SAFETY: all-zero bytes are a valid sockaddr_storage.
    let mut storage: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
    let mut length = size_of::<libc::sockaddr_storage>() as libc::socklen_t;
    let flags = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
    // SAFETY: pointer and length are those of `storage`.
    let descriptor = retry(|| unsafe {
        libc::accept4(listener, (&raw mut storage).cast(), &mut length, flags) as isize
    })?;
    // SAFETY: just opened, and owned by nobody else.
    let socket = unsafe { <OwnedFd as std::os::fd::FromRawFd>::from_raw_fd(descriptor as RawFd) };
    let storage = &raw const storage;
    let peer = match i32::from(
        // SAFETY: the storage is initialised.
        unsafe { (*storage).ss_family },
    ) {
        libc::AF_INET => {
            // SAFETY: the family says that it is this structure, which fits into the storage.
            let v4 = unsafe { &*storage.cast::<libc::sockaddr_in>() };
            let address = Ipv4Addr::from(u32::from_be(v4.sin_addr.s_addr));
            SocketAddr::new(address.into(), u16::from_be(v4.sin_port))
        }
        libc::AF_INET6 => {
            // SAFETY: as above.
            let v6 = unsafe { &*storage.cast::<libc::sockaddr_in6>() };
            let address = Ipv6Addr::from(v6.sin6_addr.s6_addr);
            SocketAddr::new(address.to_canonical(), u16::from_be(v6.sin6_port))
        }
        family => unreachable!("a TCP listener accepted family {family}"),
    };
    Ok((socket, peer))
}

/// A connection that is reset already refuses its options; the first receive tells of that.
fn prepare(socket: &OwnedFd, buffers: Buffers) {
    let mut results = vec![
        setsockopt(socket, sockopt::TcpNoDelay, &true),
        setsockopt(socket, sockopt::KeepAlive, &true),
    ];
    if let Some(bytes) = buffers.send_bytes {
        results.push(setsockopt(socket, sockopt::SndBuf, &(bytes as usize)));
    }
    if let Some(bytes) = buffers.receive_bytes {
        results.push(setsockopt(socket, sockopt::RcvBuf, &(bytes as usize)));
    }
    if buffers.has_timestamps {
        results.push(setsockopt(socket, sockopt::ReceiveTimestamp, &true));
    }
    for error in results.into_iter().filter_map(|result| result.err()) {
        debug!("option of a socket: {error}");
    }
}

/// Vectors of a receive or send that fit on the stack; a call with more of them is short.
pub(super) const STACK_VECTORS: usize = 64;

const NO_VECTOR: libc::iovec = libc::iovec {
    iov_base: std::ptr::null_mut(),
    iov_len: 0,
};

/// recv(2) or recvmsg(2) into the spare capacity of the buffers.
pub(super) fn receive(
    socket: RawFd,
    buffers: &mut [BytesMut],
    control: Option<&mut Control>,
) -> Result<usize> {
    if let [buffer] = buffers {
        return match control {
            None => receive_one(socket, buffer),
            Some(control) => receive_one_timed(socket, buffer, control),
        };
    }
    let mut vectors = [NO_VECTOR; STACK_VECTORS];
    let count = collect_into(&mut vectors, receive_vectors(buffers));
    assert!(count > 0, "{NO_ROOM}");
    let mut message = message(&mut vectors[..count]);
    if let Some(control) = control {
        control.attach(&mut message);
    }
    // SAFETY: the message points into the spare capacity of `buffers` and to `control`, borrowed mutably throughout.
    let received = retry(|| unsafe { libc::recvmsg(socket, &mut message, libc::MSG_DONTWAIT) })?;
    // SAFETY: the kernel has filled the spare capacities in order, `received` bytes in all.
    unsafe { note_received(buffers, received) };
    Ok(received)
}

/// The spare capacities that one receive fills.
pub(super) fn receive_vectors(buffers: &mut [BytesMut]) -> impl Iterator<Item = libc::iovec> {
    let spares = buffers.iter_mut().map(BytesMut::spare_capacity_mut);
    let vectors = spares
        .filter(|spare| !spare.is_empty())
        .map(|spare| libc::iovec {
            iov_base: spare.as_mut_ptr().cast(),
            iov_len: spare.len(),
        });
    vectors.take(STACK_VECTORS)
}

/// The parts that one send takes.
pub(super) fn send_vectors(parts: &[Bytes]) -> impl Iterator<Item = libc::iovec> {
    parts.iter().take(STACK_VECTORS).map(|part| libc::iovec {
        iov_base: part.as_ptr().cast_mut().cast(),
        iov_len: part.len(),
    })
}

pub(super) fn send_flags(parts: &[Bytes], more: bool) -> i32 {
    let more = more || parts.len() > STACK_VECTORS;
    libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL | if more { libc::MSG_MORE } else { 0 }
}

/// Returns the number of vectors.
fn collect_into(slots: &mut [libc::iovec], vectors: impl Iterator<Item = libc::iovec>) -> usize {
    let mut count = 0;
    for vector in vectors {
        slots[count] = vector;
        count += 1;
    }
    count
}

/// Lengthens the buffers, in order, by so many bytes in all.
///
/// # Safety
/// Those bytes of their spare capacities have been written.
pub(super) unsafe fn note_received(buffers: &mut [BytesMut], mut left: usize) {
    for buffer in buffers.iter_mut() {
        let here = left.min(buffer.capacity() - buffer.len());
        // SAFETY: the caller's promise.
        unsafe { buffer.set_len(buffer.len() + here) };
        left -= here;
        if left == 0 {
            break;
        }
    }
}

pub(super) const NO_ROOM: &str = "a receive without room would look like the peer's end";

/// Most receives: recv(2) spares the system from reading a header and a vector, and rustix calls it
/// without making the thread one that may be cancelled meanwhile, as glibc does.
fn receive_one(socket: RawFd, buffer: &mut BytesMut) -> Result<usize> {
    assert!(buffer.capacity() > buffer.len(), "{NO_ROOM}");
    let received = retry_on_intr(|| {
        let spare = buffer.spare_capacity_mut();
        let (_, count) = rustix::net::recv(borrowed(socket), spare, RecvFlags::DONTWAIT)?;
        Ok(count)
    })?;
    // SAFETY: the kernel has filled the first `received` bytes of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + received) };
    Ok(received)
}

/// The same with the time of arrival. syscall(2), unlike glibc's `recvmsg`, is no cancellation point.
fn receive_one_timed(socket: RawFd, buffer: &mut BytesMut, control: &mut Control) -> Result<usize> {
    let spare = buffer.spare_capacity_mut();
    assert!(!spare.is_empty(), "{NO_ROOM}");
    let mut vectors = [libc::iovec {
        iov_base: spare.as_mut_ptr().cast(),
        iov_len: spare.len(),
    }];
    let mut message = message(&mut vectors);
    control.attach(&mut message);
    // SAFETY: the message points into the spare capacity of `buffer` and to `control`, borrowed mutably throughout.
    let received = retry(|| unsafe {
        libc::syscall(
            libc::SYS_recvmsg,
            socket,
            &raw mut message,
            libc::MSG_DONTWAIT,
        ) as isize
    })?;
    // SAFETY: the kernel has filled the first `received` bytes of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + received) };
    Ok(received)
}

/// send(2) or sendmsg(2) of the parts, or of the first of them.
pub(super) fn send(socket: RawFd, parts: &[Bytes], more: bool) -> Result<usize> {
    if let [part] = parts {
        let mut flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        flags.set(SendFlags::MORE, more);
        let sent = retry_on_intr(|| rustix::net::send(borrowed(socket), part, flags))?;
        return Ok(sent);
    }
    let mut vectors = [NO_VECTOR; STACK_VECTORS];
    let count = collect_into(&mut vectors, send_vectors(parts));
    let (message, flags) = (message(&mut vectors[..count]), send_flags(parts, more));
    // SAFETY: the vectors point to the bytes of `parts`, which sendmsg only reads.
    retry(|| unsafe { libc::sendmsg(socket, &message, flags) })
}

/// The socket as rustix takes it.
pub(super) fn borrowed<'a>(socket: RawFd) -> BorrowedFd<'a> {
    // SAFETY: the caller holds a handle that keeps the descriptor open.
    unsafe { BorrowedFd::borrow_raw(socket) }
}

pub(super) fn message(vectors: &mut [libc::iovec]) -> libc::msghdr {
    // SAFETY: all-zero bytes are a valid msghdr: no name, no control data.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = vectors.as_mut_ptr();
    message.msg_iovlen = vectors.len() as _;
    message
}

/// sendfile(2). 0 means that the file ends before `position`.
pub(super) fn send_file(socket: RawFd, file: RawFd, position: u64, count: usize) -> Result<usize> {
    let mut offset = position as libc::off_t;
    // SAFETY: `offset` outlives the call; both descriptors are held open by the operation.
    retry(|| {
        offset = position as libc::off_t;
        // SAFETY: as above.
        unsafe { libc::sendfile(socket, file, &mut offset, count) }
    })
}

/// What is noted of a socket whose last segment is held back.
const CORKED: u8 = 1;

/// Holds the last segment back, if it is not full, until [`uncork`], for 200 ms at most (TCP_CORK, tcp(7)).
///
/// From fetch version 12 on three bytes follow the records. Sent by themselves they would cost both sides a
/// segment.
pub(super) fn cork(socket: &Socket) {
    if socket.note() != CORKED {
        set_cork(socket, true);
        socket.set_note(CORKED);
    }
}

/// Sends what was held back.
pub(super) fn uncork(socket: &Socket) {
    if socket.note() == CORKED {
        set_cork(socket, false);
        socket.set_note(0);
    }
}

/// A connection that is broken may refuse it; the next send tells of that.
fn set_cork(socket: &Socket, is_corked: bool) {
    let _ = rustix::net::sockopt::set_tcp_cork(borrowed(socket.number()), is_corked);
}

/// shutdown(2) both ways.
pub(super) fn shut_down(socket: &Socket) {
    match nix::sys::socket::shutdown(socket.number(), nix::sys::socket::Shutdown::Both) {
        Ok(()) => {}
        // The peer was faster.
        Err(nix::errno::Errno::ENOTCONN) => {}
        // A filter of system calls refuses it: the connection ends when its last holder drops it.
        Err(errno) => warn!("shutdown of a socket: {errno}"),
    }
}
