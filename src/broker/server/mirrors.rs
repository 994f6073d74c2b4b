//! What a broker provides to its mirror service, which is a package of its own and runs on no shard.

use super::StartError;
use super::watch::Shards;
use crate::mail::{Answer, MirrorRequest};
use crate::metadata::Image;
use crate::shard::address_of;
use crate::types::{ReturnTo, ShardId};
use millstream_client::Config;
use millstream_client::internal::{
    MirrorCall, MirrorDefinition, MirrorHost, MirrorService, MirrorTopic, MirrorView,
    MirroredPartition, SecretProperties, mirror_topic,
};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Starts the mirror service of a broker.
pub type StartMirrors = fn(Arc<dyn MirrorHost>) -> io::Result<Arc<dyn MirrorService>>;

/// How long the service waits for a broker of its own cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

struct Host(Shards);

/// Called before the shards run.
pub(super) fn attach(shards: &Shards, start: StartMirrors) -> Result<(), StartError> {
    let service = start(Arc::new(Host(shards.clone())))
        .map_err(|error| StartError(format!("cannot start a thread: {error}")))?;
    for shard in shards.ids() {
        let (called, way_back) = (service.clone(), shards.clone());
        let submit = move |from: ReturnTo, request: MirrorRequest| {
            let way_back = way_back.clone();
            called.call(MirrorCall {
                document: request.document,
                may_alter: request.may_alter,
                respond: Box::new(move |reply| {
                    way_back.run(from.shard, move |_, _, out| {
                        out.answer(from, Answer::Mirrors(Box::new(reply)))
                    });
                }),
            });
        };
        let service = service.clone();
        shards.run(shard, move |worker, _, _| {
            worker.serve_mirrors_with(service, Box::new(submit))
        });
    }
    Ok(())
}

impl MirrorHost for Host {
    fn view(&self) -> Option<MirrorView> {
        if !self.0.has_started() {
            return None;
        }
        let (image, config, cluster_id) = self.0.query(ShardId(0), |worker, _| {
            let cluster_id = worker.cluster_id();
            let shard = worker.engine();
            (shard.image().clone(), shard.config().clone(), cluster_id)
        })?;
        if image.metadata_version() == 0 || image.is_stale() {
            return None;
        }
        let active = image
            .brokers()
            .filter(|it| it.is_active())
            .filter_map(|broker| {
                let address = address_of(&image, broker.id, &config.inter_broker_listener)?;
                Some((broker.id.0, address.to_string()))
            });
        let definitions =
            MirrorDefinition::names(image.cluster_config()).filter_map(|name| image.mirror(name));
        let mirrors = definitions.map(|definition| {
            let topics = topics_of(&image, &definition.name);
            (definition, topics)
        });
        Some(MirrorView {
            node: config.node_id.0,
            cluster_id: cluster_id.to_string(),
            active_brokers: active.collect(),
            registered_brokers: image.brokers().count(),
            default_replication_factor: config.replication_factor_default,
            settings: SecretProperties(image.cluster_config().clone().into_iter().collect()),
            next_producer_id: image.producer_ids().next,
            mirrors: mirrors.collect(),
        })
    }

    fn partitions(&self) -> Vec<MirroredPartition> {
        let reports = (self.0.ids()).filter_map(|shard| {
            self.0
                .query(shard, |worker, now| worker.mirrored_partitions(now))
        });
        reports.flatten().collect()
    }

    fn client_config(&self) -> Result<Config, String> {
        let config = self
            .0
            .query(ShardId(0), |worker, _| worker.engine().config().clone());
        Ok(Config {
            client_id: "millstream-mirror".into(),
            timeout: REQUEST_TIMEOUT,
            security: config
                .ok_or("the broker does not respond")?
                .own_client_security()?,
        })
    }
}

fn topics_of(image: &Image, mirror: &str) -> Vec<MirrorTopic> {
    let topics = image.topics().filter_map(|topic| {
        let settings = image.mirror_settings(&topic.name)?;
        (settings.get(mirror_topic::MIRROR)? == mirror).then(|| MirrorTopic {
            name: topic.name.to_string(),
            epochs: topic
                .partitions
                .values()
                .map(|it| it.leader_epoch.0)
                .collect(),
            settings: settings.clone(),
        })
    });
    topics.collect()
}
