//! `server::boot`, for programs that run the workers themselves.

use crate::broker::{Broker, Directory};
use millstream::api::Endpoint;
use millstream::config::BrokerConfig;
use millstream::io::{Completion, Disk, Operation, Outcome, Task as _};
use millstream::server::{Event, Listening, Progress, boot};
use millstream::shard::Outbox;
use millstream::store::Task;
use millstream::sys::{self, Files};
use std::collections::VecDeque;
use std::sync::Arc;

#[test]
fn boot_loads_at_most_threads_max_logs_at_once_and_counts_them() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    broker.topic("loaded", 7);
    broker.stop();

    let data = directory.data();
    let settings = [("num.shards", "1"), ("log.dirs", data.to_str().unwrap())];
    let config = Arc::new(BrokerConfig::of(&settings).unwrap());
    let listener = Listening {
        socket: sys::listen(([127, 0, 0, 1], 0).into(), 1).unwrap(),
        advertised: Endpoint {
            host: "127.0.0.1".into(),
            port: 9092,
        },
    };
    let (now, progress) = (sys::clock(), Progress::default());
    let mut workers = boot(&config, &Files, 2, vec![listener], 1, now, &progress).unwrap();
    let (worker, mut out) = (&mut workers[0], Outbox::default());
    worker.start(now, &mut out);

    let (mut in_flight, mut loads_max) = (VecDeque::new(), 0);
    loop {
        worker.end_round(now, &mut out);
        in_flight.extend(out.operations.drain(..));
        let loads = in_flight
            .iter()
            .filter(|(_, operation)| matches!(operation, Operation::Task(Task::Load(_))));
        loads_max = loads_max.max(loads.count());
        let Some((token, operation)) = in_flight.pop_front() else {
            break;
        };
        let outcome = match operation {
            Operation::Task(task) => Outcome::Done(task.run(&Files)),
            Operation::Append {
                file,
                position,
                pieces,
            } => {
                let bytes: Vec<u8> = pieces.chunks().flatten().copied().collect();
                Outcome::Appended {
                    result: Files.write_at(&file, position, &bytes),
                    pieces,
                    took_ns: 0,
                }
            }
            _ => continue,
        };
        let completion = Event::Completion(Completion { token, outcome });
        worker.handle(now, completion, &mut out);
    }
    assert_eq!(format!("{progress:?}"), "Progress { open: 7, all: 7 }");
    assert_eq!(loads_max, 2);
    assert!(worker.is_ready());
}
