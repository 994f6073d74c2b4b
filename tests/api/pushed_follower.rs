//! A real follower of a scripted leader, which pushes what it must not.

use crate::broker::Topic;
use crate::compaction::log_bytes;
use crate::members::until;
use crate::open_push::{CONFIRM, HEARTBEAT, JOIN, JOINED, RECORDS};
use crate::other_brokers::{GUEST, Guest};
use crate::records::{batch, placed};
use crate::three::{partition, reassign, topic_on};
use bytes::{Buf, BufMut, Bytes};
use millstream::wire::*;
use millstream_formats::internal::{OpenPushRequest, OpenPushResponse};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

const LEAVE: u8 = 6;
const PATIENCE: Duration = Duration::from_secs(60);

fn read_frame(stream: &mut TcpStream) -> Option<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).ok()?;
    Some(frame.into())
}

/// Offers push and responds to fetches without records. Returns the connection if it becomes a link.
fn serve(mut stream: TcpStream) -> Option<TcpStream> {
    loop {
        let frame = read_frame(&mut stream)?;
        let mut reader = Reader::new([&frame[..]]);
        let header = RequestHeader::decode(&mut reader).unwrap();
        let (version, id) = (header.api_version, header.correlation_id);
        let response = match header.api_key {
            ApiKey::API_VERSIONS => {
                let api_keys = vec![ApiVersion {
                    api_key: OpenPushRequest::KEY.0,
                    ..Default::default()
                }];
                encode_response(
                    version,
                    id,
                    &ApiVersionsResponse {
                        api_keys,
                        ..Default::default()
                    },
                )
            }
            ApiKey::FETCH => {
                thread::sleep(Duration::from_millis(10));
                let request = FetchRequest::decode(&mut reader, version).unwrap();
                let topics = request.topics.iter().map(|topic| FetchTopicResponse {
                    topic_id: topic.topic_id,
                    partitions: [FetchPartitionResponse::default()].into_iter().collect(),
                    ..Default::default()
                });
                encode_response(
                    version,
                    id,
                    &FetchResponse {
                        responses: topics.collect(),
                        ..Default::default()
                    },
                )
            }
            OpenPushRequest::KEY => encode_response(version, id, &OpenPushResponse::default()),
            _ => return None,
        };
        stream.write_all(&response.unwrap().bytes).ok()?;
        if header.api_key == OpenPushRequest::KEY {
            return Some(stream);
        }
    }
}

/// The leader's end of a link.
struct Link {
    stream: TcpStream,
    frame: Bytes,
    /// To a thread that sends heartbeats in between.
    frames: mpsc::Sender<Vec<u8>>,
}

impl Link {
    fn accept(listener: TcpListener) -> Link {
        let (sender, links) = mpsc::channel();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let sender = sender.clone();
                thread::spawn(move || serve(stream).map(|link| sender.send(link)));
            }
        });
        let stream = links.recv_timeout(PATIENCE).unwrap();
        let (mut writer, (frames, unsent)) = (stream.try_clone().unwrap(), mpsc::channel());
        // The follower speaks first.
        stream.peek(&mut [0]).unwrap();
        thread::spawn(move || -> std::io::Result<()> {
            loop {
                let frame = unsent
                    .recv_timeout(Duration::from_millis(20))
                    .unwrap_or(vec![HEARTBEAT]);
                writer.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat())?;
            }
        });
        Link {
            stream,
            frame: Bytes::new(),
            frames,
        }
    }

    /// The fields of the next message of that kind.
    fn receive(&mut self, wanted: u8) -> Bytes {
        let next = || {
            if self.frame.is_empty() {
                self.frame = read_frame(&mut self.stream).expect("the link is open");
            }
            while let Ok(kind) = self.frame.try_get_u8() {
                let fields = self.frame.split_to(match kind {
                    HEARTBEAT => 0,
                    JOIN => 60,
                    CONFIRM => 24,
                    _ => 8,
                });
                if kind == wanted {
                    return Some(fields);
                }
            }
            None
        };
        until(next, Option::is_some).unwrap()
    }

    /// Returns the follower's handle.
    fn accept_join(&mut self, topic: &Topic) -> Bytes {
        let join = self.receive(JOIN);
        assert_eq!(join[8..24], topic.id.0);
        self.frames
            .send([&[JOINED], &join[..8], &[0; 4]].concat())
            .unwrap();
        join.slice(..8)
    }

    fn push(&self, handle: &[u8], base: i64, batch: &[u8]) {
        let mut frame = [&[RECORDS], handle].concat();
        for offset in [base, base + 1, 0, 0] {
            frame.put_i64(offset);
        }
        frame.put_u32(batch.len() as u32);
        frame.put_slice(batch);
        self.frames.send(frame).unwrap();
    }
}

#[test]
fn follower_appends_neither_a_deposed_leaders_records_nor_misplaced_or_corrupt_ones() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let guest = Guest::join_at(
        3_600_000,
        listener.local_addr().unwrap().port(),
        &["num.shards=1"],
    );
    let mut client = guest.host.client();
    let at = |offset| placed(batch(&["x"]), offset, 0);
    let batches = |topic| log_bytes(&guest.host.partition(topic, 0)) / at(0).len() as u64;
    let lost = topic_on(&mut client, "lost", &[GUEST, 1]);
    let mut link = Link::accept(listener);
    let deposed = link.accept_join(&lost);
    let kept = topic_on(&mut client, "kept", &[GUEST, 1]);
    let mut handle = link.accept_join(&kept);

    assert_eq!(reassign(&mut client, &lost, Some(&[1])), ErrorCode::NONE);
    until(
        || partition(&mut client, &lost).unwrap().leader_id,
        |id| *id == 1,
    );
    link.push(&deposed, 0, &at(0));
    link.push(&[0xff; 8], 0, &at(0));
    link.push(&handle, 0, &at(0));
    assert_eq!(link.receive(CONFIRM)[8..16], 1_i64.to_be_bytes());
    assert_eq!(client.append(&lost, 0, batch(&["own"])), 0);

    let mut corrupt = at(1);
    *corrupt.last_mut().unwrap() ^= 1;
    for (base, batch) in [(0, at(0)), (2, at(2)), (1, at(5)), (1, corrupt)] {
        link.push(&handle, base, &batch);
        link.receive(LEAVE);
        handle = link.accept_join(&kept);
        assert_eq!(batches(&kept), 1);
    }
    link.frames.send(vec![RECORDS; 60]).unwrap();
    until(|| read_frame(&mut link.stream), Option::is_none);
    until(
        || guest.host.said(),
        |log| log.contains("has pushed a malformed frame"),
    );
}
