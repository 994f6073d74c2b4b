//! The text of operations and events in the trace.

use super::{Event, Node};
use crate::network::Told;
use crate::trace::{digest, digest_parts};
use millstream::io::{Completion, Operation, Outcome, Task};
use std::fmt::{self, Debug};

/// Characters of a task or a message that are shown.
const ABRIDGED_CHARS: usize = 200;

/// The canonical text of what passes between the broker and the world: bytes as their digest.
pub(super) struct Show<'a, T>(pub(super) &'a T);

impl<T: Task> fmt::Display for Show<'_, Operation<T>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Operation::Accept { listener } => write!(f, "accept on {listener:?}"),
            Operation::Connect { address } => write!(f, "connect to {address}"),
            Operation::Poll { socket, interest } => write!(f, "poll {socket:?} {interest:?}"),
            Operation::Receive { socket, buffers } => {
                let room: usize = buffers.iter().map(|b| b.capacity() - b.len()).sum();
                write!(f, "receive {socket:?} room {room}")
            }
            Operation::Send {
                socket,
                parts,
                more,
            } => {
                let length: usize = parts.iter().map(|part| part.len()).sum();
                let digest = digest_parts(parts.iter().map(|part| &part[..]));
                write!(f, "send {socket:?} {length} #{digest:x}")?;
                f.write_str(if *more { " more" } else { "" })
            }
            Operation::SendFile {
                socket,
                range,
                more,
            } => {
                let (at, length) = (range.position, range.length);
                write!(f, "sendfile {socket:?} {:?} {at}+{length}", range.file)?;
                f.write_str(if *more { " more" } else { "" })
            }
            Operation::Fill { range } => {
                let (at, length) = (range.position, range.length);
                write!(f, "fill a pipe from {:?} {at}+{length}", range.file)
            }
            Operation::Drain {
                socket,
                pipe,
                bytes,
                more,
            } => {
                write!(f, "drain {pipe:?} into {socket:?} {bytes}")?;
                f.write_str(if *more { " more" } else { "" })
            }
            Operation::Shutdown { socket } => write!(f, "shutdown {socket:?}"),
            Operation::Append {
                file,
                position,
                pieces,
            } => {
                let digest = digest_parts(pieces.chunks());
                write!(f, "append {file:?} {position}+{} #{digest:x}", pieces.len())
            }
            Operation::Read {
                file,
                position,
                length,
                patience,
                ..
            } => write!(f, "read {file:?} {position}+{length} {patience:?}"),
            Operation::Task(task) => abridged(f, task),
        }
    }
}

impl<N: Node> fmt::Display for Show<'_, Event<N>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Event::Completion(Completion { token, outcome }) => {
                write!(f, "{token:?} ")?;
                match outcome {
                    Outcome::Received { result, .. } => write!(f, "received {}", Count(result)),
                    Outcome::Sent(result) => write!(f, "sent {}", Count(result)),
                    Outcome::SentFile(Ok(None)) => write!(f, "sent nothing: cold"),
                    Outcome::SentFile(Ok(Some(count))) => write!(f, "sent {count} of a file"),
                    Outcome::SentFile(Err(error)) => {
                        write!(f, "sent of a file: {:?}", error.kind())
                    }
                    Outcome::Appended { result, .. } => write!(f, "appended {}", Count(result)),
                    Outcome::Read { buffer, result } => {
                        write!(f, "read {} #{:x}", Count(result), digest(buffer))
                    }
                    Outcome::Accepted(Ok((socket, _))) => write!(f, "accepted {socket:?}"),
                    Outcome::Accepted(Err(error)) => write!(f, "accepted {:?}", error.kind()),
                    Outcome::Connecting(Ok(socket)) => write!(f, "connecting {socket:?}"),
                    Outcome::Connecting(Err(error)) => write!(f, "connecting {:?}", error.kind()),
                    Outcome::Ready(interest) => write!(f, "ready {interest:?}"),
                    Outcome::Filled(Ok(None)) => write!(f, "no pipe"),
                    Outcome::Filled(Ok(Some((pipe, count)))) => {
                        write!(f, "filled {pipe:?} {count}")
                    }
                    Outcome::Filled(Err(error)) => write!(f, "filled: {:?}", error.kind()),
                    Outcome::Drained { result, .. } => write!(f, "drained {}", Count(result)),
                    Outcome::ShutDown => write!(f, "shut down"),
                    Outcome::Done(outcome) => abridged(f, outcome),
                }
            }
            Event::Mail(from, mail) => write!(f, "from {} {}", from.0, Abridged(mail)),
            Event::Timeout => write!(f, "timeout"),
            Event::Stop => write!(f, "stop"),
        }
    }
}

/// The beginning of what may be long, and a digest of all of it.
struct Abridged<'a, T>(&'a T);

impl<T: Debug> fmt::Display for Abridged<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        abridged(f, self.0)
    }
}

fn abridged(f: &mut fmt::Formatter<'_>, of: &impl Debug) -> fmt::Result {
    let text = format!("{of:?}");
    match text.char_indices().nth(ABRIDGED_CHARS) {
        None => f.write_str(&text),
        Some((cut, _)) => write!(f, "{}... #{:x}", &text[..cut], digest(text.as_bytes())),
    }
}

struct Count<'a>(&'a std::io::Result<usize>);

impl fmt::Display for Count<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Ok(count) => write!(f, "{count}"),
            Err(error) => write!(f, "{:?}", error.kind()),
        }
    }
}

pub(super) struct ShowTold<'a>(pub(super) &'a Told);

impl fmt::Display for ShowTold<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Told::Received(link, bytes) => write!(f, "{link:?} received {}", bytes.len()),
            other => write!(f, "{other:?}"),
        }
    }
}
