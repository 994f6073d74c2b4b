//! Attributes slow requests and page cache misses to clients, and gathers a shard's diagnostics.

use super::{Live, Worker};
use crate::api::pending::Pending;
use crate::mail::PartitionRange;
use crate::metrics::{
    ClientKey, ClientTable, Excess, FETCH_OF_FOLLOWER, Origin, OversizedLog, Requests,
    ShardDiagnostics, Snapshot,
};
use crate::net::Disconnect;
use crate::security::host_address;
use crate::server::requests::Request;
use crate::server::restart_trial::Cause;
use crate::types::{Now, PartitionId};
use crate::wire::ApiKey;
use millstream_client::diagnostics::{
    ApiLatency, ClientActivity, Diagnostics, Histogram, Sections, ShardLoad, SlowRequest,
    StageLatency, TopicTraffic, clip,
};
use millstream_client::internal::TRIAL_SECTION;

/// What a worker keeps for diagnostics outside of the request path.
#[derive(Default)]
pub(super) struct State {
    clients: ClientTable,
    oversized: OversizedLog,
}

impl State {
    pub(super) fn connection_closed(&mut self, now: Now, live: &Live) {
        let (session, usage) = (&live.session, live.session.activity.usage);
        self.clients.closed(now, live.client_key(), usage);
        // Before its first request, the peer may as well speak HTTP or TLS.
        if let Some(Disconnect::FrameLength { length, max }) = live.connection.disconnect()
            && let Ok(bytes @ 1..) = u64::try_from(*length)
            && let Some(client_id) = session.client_id.as_deref()
            && session.is_authenticated()
        {
            let excess = Excess {
                limit: "socket.request.max.bytes",
                limit_bytes: *max as u64,
                bytes,
            };
            self.oversized.record(now, excess, None, Some(client_id));
        }
    }
}

impl Live {
    /// Charges this connection with what happened while it was driven.
    #[cold]
    #[inline(never)]
    pub(super) fn attribute(&mut self, now: Now, metrics: &mut Requests) {
        let origin = self.origin(self.session.activity.last_partition);
        metrics.slow.attribute_sends(now, &origin);
        let misses = metrics.take_misses();
        if misses > 0 && !self.session.is_follower {
            let usage = &mut self.session.activity.usage;
            usage.page_cache_misses.record(now, misses);
        }
    }

    fn origin(&self, partition: Option<PartitionId>) -> Origin {
        Origin {
            client_id: self.session.client_id.clone(),
            host: self.session.peer,
            partition,
        }
    }

    fn client_key(&self) -> ClientKey {
        ClientKey {
            host: self.session.peer,
            listener: self.session.listener,
            client_id: clip(self.session.client_id.as_deref().unwrap_or_default()).to_owned(),
        }
    }
}

impl Worker {
    /// Offers a request to the slow log. `pending` is its state, unless it was answered at once.
    #[cold]
    #[inline(never)]
    pub(super) fn record_slow(&mut self, now: Now, request: Request, pending: Option<&Pending>) {
        let Some(live) = self.connections.get_mut(request.connection) else {
            return;
        };
        let meter = live.connection.meter(request.slot);
        let image = self.shard.image();
        let origin = || {
            live.origin(match pending {
                Some(Pending::SingleProduce(produce)) => produce.partition(image),
                Some(Pending::Produce(produce)) => produce.awaited_partition(),
                _ if meter.is_fetch() => live.session.activity.last_partition,
                _ => None,
            })
        };
        let key = (request.connection.0, request.slot.0);
        (self.metrics.slow).record(now, key, (meter, request.arrival), origin);
    }

    pub(super) fn diagnose(
        &mut self,
        now: Now,
        sections: Sections,
        group: Option<&str>,
        range: PartitionRange,
    ) -> Box<ShardDiagnostics> {
        let mut part = Box::new(ShardDiagnostics {
            shard: self.shard.id(),
            document: Diagnostics::default(),
            partitions: 0,
            health: None,
            share_partitions: Vec::new(),
            rejoins: Vec::new(),
            growths: Vec::new(),
        });
        (self.shard).diagnose_partitions(now, (sections, group), range, &mut part);
        if range.end.is_some() {
            return part;
        }
        self.shard
            .complete_diagnosis(now, (sections, group), &mut part);
        if let (Some(health), Some(registry)) = (&mut part.health, self.schema_registry.figures) {
            health.exhausted_registry_bytes = registry.exhausted_bytes;
        }
        if let Some(health) = part.health.as_mut().filter(|_| part.shard.0 == 0) {
            health.certificates =
                crate::server::certificates::expiries(self.shard.config(), now.wall);
            health.unrenewed_tickets =
                crate::server::kerberos_check::unrenewed_tickets(self.shard.config());
            health.restart_trial = self.restart_trials.as_ref().map(|trials| {
                if sections.contains(TRIAL_SECTION) {
                    trials.request(Cause::Operator);
                }
                trials.report(self.shard.image())
            });
            health.unusable_keytabs =
                crate::server::kerberos_check::unusable_keytabs(self.shard.config());
        }
        if sections.contains(Sections::REBALANCES) {
            part.rejoins.extend(self.metrics.rejoins.iter().cloned());
        }
        let (document, counters) = (&mut part.document, self.metrics.counters);
        document.shards.push(ShardLoad {
            busy_us: counters.worked_us,
            connections: self.connections.iter().count() as u64,
            partitions: part.partitions,
            requests: counters.frames,
            bytes_received: counters.bytes_received,
            bytes_sent: counters.bytes_sent + counters.bytes_sent_by_sendfile,
            page_cache_misses: counters.cold_ranges,
        });
        self.add_bytes_out(sections, document);
        if sections.contains(Sections::LATENCY) {
            self.add_latencies(document);
        }
        if sections.contains(Sections::SLOW_REQUESTS) {
            self.add_slow_requests(now, document);
        }
        if sections.contains(Sections::CLIENTS) {
            self.add_clients(now, document);
        }
        part
    }

    fn add_bytes_out(&mut self, sections: Sections, document: &mut Diagnostics) {
        let image = self.shard.image();
        let name = |id| Some(image.topic_by_id(id)?.name.clone());
        let (topics, gone) = self.metrics.bytes_out_by_topic(name);
        document.traffic.bytes_out = gone + topics.iter().map(|(_, bytes)| bytes).sum::<u64>();
        if sections.contains(Sections::TOPICS) {
            let topics = topics.into_iter().map(|(topic, bytes_out)| TopicTraffic {
                topic: topic.to_string(),
                bytes_out,
                ..TopicTraffic::default()
            });
            document.topics.extend(topics);
        }
    }

    fn add_latencies(&self, document: &mut Diagnostics) {
        let apis = self.metrics.apis().into_iter().map(|api| ApiLatency {
            api: api_name(api.key).to_owned(),
            errors: api.errors.iter().map(|(_, count)| count).sum(),
            latency: histogram(&api.total_us, 1_000),
        });
        document.apis.extend(apis);
        let rows = self.metrics.rows().into_iter().chain(self.shard.stages());
        document.stages.extend(rows.map(|row| StageLatency {
            stage: row.stage.to_owned(),
            class: row.class.to_owned(),
            latency: histogram(&row.values, row.unit_ns),
        }));
    }

    fn add_slow_requests(&self, now: Now, document: &mut Diagnostics) {
        let requests = self.metrics.slow.entries(now).map(|entry| {
            let origin = &entry.origin;
            let partition = origin.partition.and_then(|id| {
                let topic = self.shard.image().topic_by_id(id.topic)?;
                Some((topic.name.to_string(), id.index.0))
            });
            let (topic, partition) = partition.unzip();
            SlowRequest {
                at_ms: entry.at.0,
                api: api_name(entry.api()).to_owned(),
                shard: self.shard.id().0,
                client_id: origin.client_id.as_deref().unwrap_or_default().to_owned(),
                client_host: host_address(origin.host),
                topic,
                partition,
                total_us: entry.total_us(),
                queue_us: entry.queue_us,
                process_us: entry.process_us(),
                wait_us: entry.wait_us(),
                send_us: entry.send_us,
            }
        });
        document.slow_requests.extend(requests);
    }

    fn add_clients(&mut self, now: Now, document: &mut Diagnostics) {
        let open = self.connections.iter();
        let open = open.map(|live| (live.client_key(), live.session.activity.usage));
        let clients = self.diagnostics.clients.with_open(now, open);
        document.clients_truncated = clients.is_truncated;
        for (key, usage) in clients.usages {
            // Controller listeners come after these, and have no clients.
            let Some(listener) = self.config.listeners.get(key.listener) else {
                continue;
            };
            let endpoint = &self.identity.advertised[key.listener];
            document.clients.push(ClientActivity {
                client_id: key.client_id,
                client_host: host_address(key.host),
                listener: listener.name.clone(),
                advertised: if endpoint.host.contains(':') {
                    format!("[{}]:{}", endpoint.host, endpoint.port)
                } else {
                    format!("{}:{}", endpoint.host, endpoint.port)
                },
                is_active: usage.is_active,
                lookups: usage.lookups.count,
                first_lookup_at_ms: usage.lookups.first_ms,
                last_lookup_at_ms: usage.lookups.last_ms,
                page_cache_misses: usage.page_cache_misses.count,
                last_miss_at_ms: usage.page_cache_misses.last_ms,
            });
        }
        document
            .oversized
            .extend_from_slice(&self.diagnostics.oversized.entries);
    }
}

fn api_name(key: i16) -> &'static str {
    match key {
        FETCH_OF_FOLLOWER => "FetchFollower",
        key => ApiKey(key).name(),
    }
}

fn histogram(values: &Snapshot, unit_ns: u64) -> Histogram {
    let buckets = values.values();
    Histogram {
        buckets: buckets
            .map(|(bound, count)| (bound.saturating_mul(unit_ns), count))
            .collect(),
    }
}
