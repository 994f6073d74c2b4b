//! The connections that a broker makes, on the real kernel: one of them asks a real broker.

use crate::broker;
use bytes::Bytes;
use millstream::io::{Disk, Task, Token};
use millstream::metrics::Requests;
use millstream::net::{Budget, Caller, CallerContext, CallerSettings, Hangup, Heard, Pool};
use millstream::sys::{Files, Kernel, KernelConfig, TaskThreads, clock};
use millstream::wire::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
    decode_response, encode_request,
};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

#[derive(Debug)]
struct NoTask;

impl Task for NoTask {
    type Outcome = ();
    fn run(self, _: &dyn Disk) {}
}

/// A caller with a shard's kernel to itself.
struct Talk {
    kernel: Kernel<NoTask>,
    caller: Caller,
    pool: Pool,
    budget: Budget,
    metrics: Requests,
    heard: Vec<(u64, Heard)>,
    _tasks: TaskThreads<NoTask>,
}

impl Talk {
    fn with(port: u16) -> Talk {
        let tasks = TaskThreads::start(1, Arc::new(Files)).expect("threads");
        let settings = CallerSettings {
            connect_us: 10_000_000,
            request_timeout_us: 10_000_000,
            response_bytes_max: 1_000_000,
        };
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let mut talk = Talk {
            kernel: Kernel::new(KernelConfig::default(), &tasks).expect("a ring"),
            caller: Caller::new(1, address, settings, clock()),
            pool: Pool::new(8),
            budget: Budget::new(1_000_000),
            metrics: Requests::default(),
            heard: Vec::new(),
            _tasks: tasks,
        };
        talk.act(|caller, context| caller.start(context));
        talk
    }

    fn act(&mut self, act: impl FnOnce(&mut Caller, &mut CallerContext<'_, NoTask>)) {
        let mut operations = Vec::new();
        let mut context = CallerContext {
            now: clock(),
            pool: &mut self.pool,
            budget: &mut self.budget,
            metrics: &mut self.metrics,
            operations: &mut operations,
            heard: &mut self.heard,
        };
        act(&mut self.caller, &mut context);
        for (token, operation) in operations {
            self.kernel.submit(token, operation);
        }
    }

    /// Lets the kernel work until something is heard.
    fn hear(&mut self) -> Heard {
        while self.heard.is_empty() {
            let mut completions = Vec::new();
            let due_us = self.caller.poll_timeout();
            self.kernel.poll(due_us, &mut || false, &mut completions);
            for completion in completions {
                assert_eq!(completion.token, Token::Caller(1));
                self.act(|caller, context| caller.handle(completion.outcome, context));
            }
            self.act(|caller, context| caller.handle_timeout(context));
        }
        self.heard.remove(0).1
    }
}

#[machine::needs(io_uring)]
#[test]
fn a_caller_asks_a_broker() {
    let mut talk = Talk::with(broker::shared().port());
    let who = ApiVersionsRequest {
        client_software_name: "caller".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let versions = encode_request(3, 1, Some("caller"), &who);
    let metadata = encode_request(12, 2, Some("caller"), &MetadataRequest::default());
    for (number, frame) in [(1, versions), (2, metadata)] {
        let bytes: Bytes = frame.expect("it can be written").bytes.freeze();
        talk.act(|caller, context| caller.ask([bytes].into_iter().collect(), number, context));
    }
    assert!(matches!(talk.hear(), Heard::Connected));
    let mut answer = || match talk.hear() {
        Heard::Answer { frame, .. } => frame,
        other => panic!("{other:?}"),
    };
    let (first, second) = (answer(), answer());
    let versions = decode_response::<ApiVersionsResponse>(first.chunks(), 3);
    let (number, versions) = versions.expect("it is the answer");
    let mut keys = versions.api_keys.iter();
    assert!(number == 1 && keys.any(|api| api.api_key == ApiKey::FETCH.0));
    let metadata = decode_response::<MetadataResponse>(second.chunks(), 12);
    let (number, metadata) = metadata.expect("it is the answer");
    assert_eq!((number, metadata.brokers.len()), (2, 1));
}

#[machine::needs(io_uring)]
#[test]
fn a_caller_hears_that_nobody_listens() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("it is bound").port();
    drop(listener);
    let mut talk = Talk::with(port);
    let heard = talk.hear();
    assert!(
        matches!(heard, Heard::Ended(Hangup::Unreachable(_))),
        "{heard:?}"
    );
}
