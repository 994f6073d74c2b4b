//! The settings of the source's share groups follow. Unlike a consumer's, they are kept by the cluster, and decide which
//! records a group gets.

use crate::Result;
use crate::link::{Link, TOPICS_PER_REQUEST};
use crate::offsets::list_groups;
use crate::timer::Timer;
use millstream_client::internal::{AdminClient, ConfigChange, GroupKind, To, resource};
use millstream_formats::wire::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);
const COPIED: [&str; 7] = [
    "errors.deadletterqueue.copy.record.enable",
    "errors.deadletterqueue.topic.name",
    "share.auto.offset.reset",
    "share.delivery.count.limit",
    "share.isolation.level",
    "share.partition.max.record.locks",
    "share.record.lock.duration.ms",
];

#[derive(Default)]
pub(crate) struct ShareGroups {
    pub(crate) timer: Timer,
    /// The settings that did not follow in the last round.
    pub(crate) notes: Vec<String>,
}

impl ShareGroups {
    pub(crate) fn follow(&mut self, link: &mut Link) -> Result<()> {
        if link.definition.groups.is_empty() || !self.timer.is_due() {
            return Ok(());
        }
        let mut gaps = Vec::new();
        let listed = list_groups(&mut link.source, &mut gaps).into_iter();
        let selected = listed
            .filter(|it| it.described_as() == GroupKind::Share && link.groups.is_match(&it.id));
        let mut ids = BTreeSet::from_iter(selected.map(|it| it.id));
        let configured = configured_groups(&mut link.source.admin).unwrap_or_default();
        ids.extend(configured.into_iter().filter(|id| link.groups.is_match(id)));
        self.notes.clear();
        for ids in Vec::from_iter(ids).chunks(TOPICS_PER_REQUEST) {
            self.copy(link, ids)?;
        }
        if gaps.is_empty() {
            self.timer.restart(INTERVAL);
        }
        Ok(())
    }

    fn copy(&mut self, link: &mut Link, ids: &[String]) -> Result<()> {
        let [wanted, here] = [&mut link.source, &mut link.local].map(|cluster| {
            cluster.call(|admin| admin.config_values(To::Any, resource::GROUP, ids, &COPIED))
        });
        let here = BTreeMap::from_iter(
            here?
                .into_iter()
                .filter_map(|(id, it)| Some((id, it.ok()?))),
        );
        for (id, outcome) in wanted? {
            let settings = match outcome.result() {
                Ok(settings) => settings,
                Err(code) => {
                    let code = code.name();
                    self.notes.push(format!("the settings of the share group {id:?} do not follow: the source answers {code}"));
                    continue;
                }
            };
            for (key, value) in settings
                .iter()
                .filter(|(key, _)| COPIED.contains(&key.as_str()))
            {
                if here.get(&id).and_then(|it| it.get(key)) == Some(value) {
                    continue;
                }
                let change = [(key.as_str(), ConfigChange::Set(value))];
                let outcome = link.local.call(|admin| {
                    admin.alter_configs(To::Any, resource::GROUP, &id, &change, false)
                })?;
                let refusal = outcome
                    .check(&format!("set {key} of the share group {id:?}"))
                    .err();
                self.notes.extend(refusal.map(|it| it.to_string()));
            }
        }
        Ok(())
    }
}

/// The groups that have settings, including those that never had a member. `None` before Kafka 4.1, and empty without
/// DescribeConfigs on the cluster.
fn configured_groups(admin: &mut AdminClient) -> Option<Vec<String>> {
    let request = ListConfigResourcesRequest {
        resource_types: vec![resource::GROUP],
    };
    let reply = admin.call(To::Any, &request).ok()?;
    let resources = reply
        .body::<ListConfigResourcesResponse<'_>>()
        .ok()?
        .config_resources;
    let groups = resources
        .iter()
        .filter(|it| it.resource_type == resource::GROUP);
    Some(groups.map(|it| it.resource_name.to_string()).collect())
}
