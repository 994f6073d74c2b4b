//! The real broker on the simulated machine: production's rounds as nodes, its configuration from a plan.

use crate::disk::SimDisk;
use crate::scenario::Plan;
use crate::world::{Boot, Completions, Node, SimHost};
use crate::{shard_moves, staging};
use millstream::api::Endpoint;
use millstream::config::BrokerConfig;
use millstream::internal::{Batch, Command, Host, Round, Task};
use millstream::io::{Disk, Operation, Token};
use millstream::server::{self, Listening, Progress, Worker};
use millstream::types::{Now, ShardId};
use std::path::Path;
use std::sync::Arc;

impl Node for Round {
    type Booted = Worker;
    type Task = Task;
    type Mail = Batch;

    fn start(worker: Worker, host: &mut SimHost<'_, Round>) -> Round {
        Round::start(worker, host)
    }

    fn run(&mut self, host: &mut SimHost<'_, Round>, completions: &mut Completions<Round>) {
        let arrived = self.worker().partitions_arrived();
        let staged = self.worker().staged_appends();
        let counts = self.work_counts();
        Round::run(self, host, self.poll_timeout(), completions);
        if let Some(meter) = host.meter() {
            let us = meter.end_round(self.worker().shard(), counts, self.work_counts());
            self.add_work(us);
            host.occupy(us);
        }
        shard_moves::count(self.worker().partitions_arrived() - arrived);
        staging::count(self.worker().staged_appends() - staged);
    }

    fn poll_timeout(&self) -> Option<u64> {
        self.worker().poll_timeout()
    }

    fn is_stopped(&self) -> bool {
        self.worker().is_stopped()
    }

    fn as_worker(&self) -> Option<&Worker> {
        Some(self.worker())
    }

    fn log_dir_of(task: &Task) -> Option<usize> {
        task.log_dir()
    }
}

impl Host for SimHost<'_, Round> {
    fn now(&self) -> Now {
        SimHost::now(self)
    }

    fn monotonic_us(&self) -> u64 {
        SimHost::now(self).monotonic_us
    }

    fn submit(&mut self, token: Token, operation: Operation<Task>) {
        SimHost::submit(self, token, operation);
    }

    fn take_done(&mut self, completions: &mut Completions<Round>) {
        SimHost::take_done(self, completions);
    }

    fn send(&mut self, to: ShardId, batch: Batch) {
        if self.batches_mail() {
            SimHost::send(self, to, batch);
        } else {
            batch
                .split()
                .for_each(|single| SimHost::send(self, to, single));
        }
    }

    /// A batch is on its way as soon as it is sent.
    fn flush(&mut self) {}

    fn next_batch(&mut self) -> Option<(ShardId, Batch)> {
        self.next_mail()
    }

    fn next_command(&mut self) -> Option<Command> {
        let stop = self.take_stop().then(Command::stop);
        stop.or_else(|| shard_moves::next_command(self.world_us()))
    }
}

/// Boots the broker of a plan.
pub fn boot(plan: &Plan) -> Boot<Round> {
    boot_with(plan.shards, &settings(plan))
}

/// The settings of a plan's broker.
pub fn settings(plan: &Plan) -> Vec<(&str, &str)> {
    let mut settings = staging::settings(plan.seed);
    settings.push(shard_moves::setting(plan.seed));
    let drawn = plan.settings.iter();
    settings.extend(drawn.map(|(name, value)| (name.as_str(), value.as_str())));
    settings
}

/// Boots a broker with these settings.
pub fn boot_with(shards: u16, more: &[(&str, &str)]) -> Boot<Round> {
    let shards = shards.to_string();
    let settings = [
        ("num.shards", shards.as_str()),
        ("log.dirs", "/data"),
        ("auto.create.topics.enable", "false"),
        ("listeners", "PLAINTEXT://127.0.0.1:9092"),
    ];
    let config =
        BrokerConfig::of(&[&settings, more].concat()).unwrap_or_else(|error| panic!("{error}"));
    let config = Arc::new(config);
    Box::new(move |disk: &Arc<SimDisk>, sockets, seed, now| {
        // Where log.dirs points has to exist, as for Kafka's own.
        let exists = disk.list(Path::new("/data")).is_ok();
        let made = match exists {
            true => Ok(()),
            false => disk.create_directory(Path::new("/data")),
        };
        // Also where a crash came between the two.
        let durable = made.and_then(|()| disk.sync_directory(Path::new("/")));
        durable.map_err(|error| format!("/data: {error}"))?;
        let listeners = sockets
            .into_iter()
            .map(|socket| Listening {
                socket,
                advertised: Endpoint {
                    host: "127.0.0.1".to_owned(),
                    port: 9092,
                },
            })
            .collect();
        server::boot(
            &config,
            &**disk,
            usize::MAX,
            listeners,
            seed,
            now,
            &Progress::default(),
        )
        .map_err(|error| error.to_string())
    })
}
