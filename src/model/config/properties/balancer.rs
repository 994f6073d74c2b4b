//! The properties of the balancer in the active controller.

use super::super::property::{Property, boolean, double, int, list, long};
use super::LONGEST;

#[rustfmt::skip] // one property per two lines reads as a table
pub(super) const TABLE: &[Property] = &[
    boolean("millstream.balancer.enable").default("false").cluster_wide()
        .doc("Millstream: whether the controller moves replicas and leaders to heal the cluster and to even its load."),
    long("millstream.balancer.rebuild.timeout.ms").default("900000").at_least(-1).cluster_wide()
        .doc("Millstream: how long a broker may be away before the balancer rebuilds its replicas elsewhere; -1 never does."),
    int("millstream.balancer.disk.max.percent").default("80").between(10, 100).cluster_wide()
        .doc("Millstream: the disk usage above which the balancer drains a broker, and up to which it fills one."),
    list("millstream.balancer.excluded.topics").default("").cluster_wide()
        .doc("Millstream: the topics that move only off decommissioned and lost brokers. A name that ends with * is a prefix."),
    int("millstream.balancer.max.copies.per.broker").default("5").between(1, 100).cluster_wide()
        .doc("Millstream: how many of the balancer's copies a broker sends at a time, and how many it receives."),
    double("millstream.balancer.latency.ratio").default("1.5").between(1, 1000).cluster_wide()
        .doc("Millstream: by what factor the balancer's copies may raise the p99 of produce requests."),
    long("millstream.balancer.min.bytes.per.second").default("4194304").at_least(1024).cluster_wide()
        .doc("Millstream: the rate at which a broker's copies catch up, whatever the producers' latency."),
    long("millstream.balancer.max.bytes.per.second").default(LONGEST).at_least(1024).cluster_wide()
        .doc("Millstream: the highest rate at which a broker receives the balancer's copies. It is a fixed rate unless it exceeds the minimum."),
    list("millstream.decommission.brokers").default("").at_least(0).cluster_wide()
        .doc("Millstream: the ids of the brokers that are drained and get no new partitions. Only the dynamic default of the cluster counts."),
];
