//! Producers and committers that retry through any outage and remember what was acknowledged.

use crate::broker::Topic;
use crate::client::{Client, PRODUCE, produce_request};
use crate::members::{COMMIT, FETCH_OFFSETS, ask, commit_request, fetch_topic, the_error, until};
use crate::records::{batch, seen};
use millstream::wire::{
    Body, OffsetCommitResponse, ProduceResponse, decode_response, encode_request,
};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

/// The numbers that were acknowledged, each with its offset.
type Acknowledged = Vec<(i64, i64)>;

/// A thread that sends ascending numbers. After a failure it turns to the next broker.
pub struct Writer {
    acknowledged: Arc<Mutex<Acknowledged>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub fn producer(ports: [u16; 3], topic: &Topic) -> Writer {
        let topic = topic.clone();
        Writer::start(ports, move |stream, number| {
            let request = produce_request(-1, &topic, vec![(0, batch(&[&number.to_string()]))]);
            let response: ProduceResponse = call(stream, PRODUCE, &request)?;
            let partition = &response.responses[0].partition_responses[0];
            partition
                .error_code
                .is_none()
                .then_some(partition.base_offset)
        })
    }

    /// Commits each number for a group of its own, so that a later commit cannot hide a lost one.
    pub fn committer(ports: [u16; 3], topic: &Topic) -> Writer {
        let topic = topic.clone();
        Writer::start(ports, move |stream, number| {
            let request = commit_request(&number.to_string(), &topic, &[(0, number)]);
            let response: OffsetCommitResponse = call(stream, COMMIT, &request)?;
            the_error(&response).is_none().then_some(number)
        })
    }

    fn start(
        ports: [u16; 3],
        send: impl Fn(&mut TcpStream, i64) -> Option<i64> + Send + 'static,
    ) -> Writer {
        let mut writer = Writer {
            acknowledged: Arc::default(),
            stop: Arc::default(),
            thread: None,
        };
        let (acknowledged, stop) = (writer.acknowledged.clone(), writer.stop.clone());
        writer.thread = Some(spawn(move || {
            let is_running = || !stop.load(Ordering::Relaxed);
            let mut number = 0;
            for port in ports.into_iter().cycle().take_while(|_| is_running()) {
                if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) {
                    while is_running()
                        && let Some(offset) = send(&mut stream, number)
                    {
                        acknowledged.lock().unwrap().push((number, offset));
                        number += 1;
                        // Leaves CPU time to the brokers, and bounds what has to be verified.
                        sleep(Duration::from_millis(1));
                    }
                }
                sleep(Duration::from_millis(2));
            }
        }));
        writer
    }

    pub fn wait_for_progress(&self) {
        let count = || self.acknowledged.lock().unwrap().len();
        let before = count();
        until(count, |now| *now >= before + 30);
    }

    pub fn finish(mut self) -> Acknowledged {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap();
        self.acknowledged.lock().unwrap().clone()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn call<'a, R: Body<'static>>(
    stream: &mut TcpStream,
    version: i16,
    request: &impl Body<'a>,
) -> Option<R> {
    stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
    stream
        .write_all(&encode_request(version, 0, None, request).unwrap().bytes)
        .ok()?;
    let mut size = [0; 4];
    stream.read_exact(&mut size).ok()?;
    let frame = vec![0; u32::from_be_bytes(size) as usize].leak();
    stream.read_exact(frame).ok()?;
    Some(decode_response([&*frame], version).unwrap().1)
}

/// Checks that the broker serves each acknowledged record at its offset.
pub fn assert_records(client: &mut Client, topic: &Topic, acknowledged: &Acknowledged) {
    let mut stored = BTreeMap::new();
    for (number, offset) in acknowledged {
        if !stored.contains_key(offset) {
            let records = until(
                || seen(client.fetch(topic, 0, *offset).records),
                |records| !records.is_empty(),
            );
            stored.extend(
                records
                    .into_iter()
                    .map(|record| (record.offset, record.value)),
            );
        }
        assert_eq!(
            stored[offset],
            number.to_string(),
            "{} at {offset}",
            topic.name
        );
    }
}

/// Checks that each group's coordinator has the acknowledged commit.
pub fn assert_commits(clients: &mut [Client], topic: &Topic, acknowledged: &Acknowledged) {
    for (group, offset) in acknowledged {
        let fetch = |client: &mut Client| {
            let topics = Some(vec![fetch_topic(topic, &[0])]);
            let (error, topics) = ask(client, FETCH_OFFSETS, &group.to_string(), topics);
            error
                .is_none()
                .then(|| topics[0].partitions[0].committed_offset)
        };
        let committed = until(|| clients.iter_mut().find_map(fetch), Option::is_some);
        assert_eq!(committed, Some(*offset), "group {group}");
    }
}
