//! A shard's part in the balancer: its measurements, and on shard 0 the active controller's status.

use crate::controller_host::active_slot::Call;
use crate::mail::{Outbox, ShardLoad};
use crate::metrics::Snapshot;
use crate::shard::Shard;
use crate::shard::control::SpaceReader;
use crate::types::{Now, ReturnTo};

impl Shard {
    pub(crate) fn measure_load(&self, produce_us: Snapshot, lists_replicas: bool) -> ShardLoad {
        let replicas = self.partitions.listed();
        let replicas = replicas.map(|(_, it)| (it.id, it.store.log().size(), it.traffic.bytes_in));
        ShardLoad {
            produce_us,
            copied_bytes: self.partitions.metrics().all_replicated().bytes_for_moves,
            replicas: lists_replicas.then(|| replicas.collect()),
        }
    }

    pub(crate) fn measure_disks(&mut self, now: Now, out: &mut Outbox) {
        let (env, reader) = (self.partitions.env_mut(), SpaceReader::Balancer);
        if !env.is_stopping() {
            self.control.space.measure(env, now, Some(reader), out);
        }
    }

    pub(crate) fn describe_balancer(
        &mut self,
        now: Now,
        from: ReturnTo,
        dry_run: bool,
        out: &mut Outbox,
    ) {
        let call = Call::DescribeBalancer { from, dry_run };
        (self.control).call_controller(self.partitions.env(), now, call, out);
    }
}
