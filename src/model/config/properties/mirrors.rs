//! The settings by which a topic belongs to a mirror. The mirror service and `millstream mirror` write them.

use super::super::property::{Property, boolean, int, long, string};
use millstream_client::internal::mirror_topic as key;

#[rustfmt::skip] // one property per two lines reads as a table
pub(super) const TABLE: &[Property] = &[
    string(key::MIRROR).topic(&[]).internal()
        .doc("The mirror that copies the topic, which is read-only meanwhile."),
    string(key::SOURCE_ID).topic(&[]).internal()
        .doc("The id of the topic at the mirror's source."),
    int(key::EPOCH).between(0, 2_000_000_000).topic(&[]).internal()
        .doc("The lowest leader epoch of a mirror topic."),
    boolean(key::SEALED).topic(&[]).internal()
        .doc("Set when the copying of a mirror topic has ended."),
    long(key::SINCE_MS).at_least(0).topic(&[]).internal()
        .doc("The time before which a mirror topic has missed no tombstone."),
    boolean(key::REALIGN).topic(&[]).internal()
        .doc("Set while a mirror topic is compared with its source."),
    string(key::CUTS).topic(&[]).internal()
        .doc("Where the partitions of a mirror topic diverge from its source."),
    string(key::SKIPS).topic(&[]).internal()
        .doc("Where the partitions of a mirror topic may skip records that its source has deleted."),
];
