//! The names that other configurations of the JMX exporter give Kafka's metrics (`millstream.metrics.names`).
//!
//! A family keeps its own name, and appears once more under the other. Only the case of labels has to be chosen.

/// Whose dashboards and alerts the page is also for.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Spelling {
    #[default]
    Default,
    /// Confluent's jmx-monitoring-stacks.
    Confluent,
    /// Grafana's kafka-mixin.
    Grafana,
    Strimzi,
}

/// The families whose `_total` stands for the count of one of Kafka's `PerSec` meters.
const METERS: [&str; 5] = [
    "kafka_controller_controllerstats_",
    "kafka_network_requestmetrics_",
    "kafka_server_brokertopicmetrics_",
    "kafka_server_fetchsessioncache_",
    "kafka_server_replicamanager_",
];

impl Spelling {
    pub(super) fn named(name: &str) -> Spelling {
        match name {
            "confluent" => Spelling::Confluent,
            "grafana" => Spelling::Grafana,
            "strimzi" => Spelling::Strimzi,
            _ => Spelling::Default,
        }
    }

    /// The second name of a family.
    pub(super) fn alias(self, name: &str) -> Option<String> {
        let is_meter = METERS.iter().any(|prefix| name.starts_with(prefix));
        let replacements: &[(&str, &str)] = match self {
            Spelling::Confluent | Spelling::Grafana if is_meter => &[("_total", "persec")],
            Spelling::Confluent => &[
                (
                    "handleravgidle_percent",
                    "handleravgidlepercent_oneminuterate",
                ),
                ("idle_percent", "idlepercent"),
                ("blockedpercent_count", "blockedpercent"),
                (
                    "socket_server_metrics_connections_software",
                    "socketservermetrics_connections",
                ),
                ("socket_server_metrics", "socketservermetrics"),
            ],
            Spelling::Strimzi => &[
                ("raft_metrics", "raftmetrics"),
                ("raft_channel_metrics", "raftchannelmetrics"),
            ],
            Spelling::Default | Spelling::Grafana => &[],
        };
        replacements.iter().find_map(|(ours, theirs)| {
            let (start, end) = name.rsplit_once(ours)?;
            (end.is_empty() || end.starts_with('_')).then(|| [start, theirs, end].concat())
        })
    }

    /// The name of a label in the family with that name or alias.
    pub(super) fn label(self, family: &str, label: &'static str) -> &'static str {
        match (self, label) {
            (Spelling::Confluent, "clientId") => "clientid",
            (Spelling::Confluent, "clientSoftwareName") => "client_software_name",
            (Spelling::Confluent, "clientSoftwareVersion") => "client_software_version",
            (Spelling::Confluent, "delayedOperation") => "delayedoperation",
            (Spelling::Confluent, "networkProcessor") => "network_processor",
            (Spelling::Strimzi, "state") if family.ends_with("raftmetrics_current_state") => {
                "current_state"
            }
            _ => label,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Spelling::*;

    #[test]
    fn only_the_end_of_a_meters_name_changes() {
        let requests = "kafka_server_brokertopicmetrics_totalfetchrequests_total";
        let alias = "kafka_server_brokertopicmetrics_totalfetchrequestspersec";
        assert_eq!(Grafana.alias(requests).as_deref(), Some(alias));
        for name in [
            "kafka_network_requestmetrics_totaltimems",
            "millstream_repairs_total",
        ] {
            assert_eq!(
                [Confluent, Grafana, Strimzi].map(|it| it.alias(name)),
                [None, None, None]
            );
        }
        assert_eq!(Default.alias(requests), None);
    }
}
