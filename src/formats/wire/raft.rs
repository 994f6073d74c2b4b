//! What Millstream's metadata voters send each other, and what they keep in their journals.
//!
//! This is not an API of Kafka. Its key is far outside Kafka's range, and ApiVersions does not list it. Statuses and
//! bundles travel as bytes, so that they can gain tagged fields without a new version of the request.

use super::message::*;
use super::{ErrorCode, Octets, RegisteredEndpoint, RegisteredFeature, Str};
use crate::types::Uuid;

message! {
    /// The sender's status, and a part of a bundle of Raft messages if it has any.
    QuorumRequest<'a> key 19796 versions [0] flexible [none] {
        /// The sender's cluster.
        cluster_id:   Str<'a>     [0+];
        /// A [`QuorumStatus`].
        status:       Octets<'a>  [0+];
        /// Tells the parts of one [`RaftBundle`] from those of another.
        bundle_id:    i64         [0+];
        /// The size of the whole bundle; 0 without one.
        bundle_size:  i32         [0+];
        /// Where in the bundle this part begins.
        position:     i32         [0+];
        /// The part.
        part:         Octets<'a>  [0+];
    }
}

message! {
    /// The receiver's status. Raft's own responses are sent as requests.
    QuorumResponse<'a> key 19796 versions [0] flexible [none] {
        /// NOT_CONTROLLER from a node that runs no quorum.
        error_code:  ErrorCode   [0+];
        /// A [`QuorumStatus`]; empty while the receiver starts.
        status:      Octets<'a>  [0+];
    }
}

message! {
    /// What a controller says of itself.
    QuorumStatus<'a> versions [0] flexible [0+] {
        /// Who it is.
        member:          QuorumMember<'a>            [0+];
        /// Its process.
        incarnation_id:  Uuid                        [0+];
        /// The features that it supports.
        features:        Vec<RegisteredFeature<'a>>  [0+];
        /// Its quorum; zero if it belongs to none yet.
        quorum_id:       Uuid                        [0+];
        /// The highest epoch that it has seen.
        epoch:           i32                         [0+];
        /// The end of its metadata log.
        log_end:         i64                         [0+];
        /// The epoch of the last batch in it.
        log_epoch:       i32                         [0+];
        /// 0: unformatted; 1: formatted; 2: formatted with initial voters.
        format:          i8                          [0+];
        /// Whether its log directories hold partitions.
        has_partitions:  bool                        [0+];
        /// `controller.quorum.auto.join.enable`.
        auto_join:       bool                        [0+];
        /// The endpoints of the leader that it follows.
        leader:          Vec<RegisteredEndpoint<'a>> [0+];
    }

    /// A member of the quorum.
    struct QuorumMember<'a> {
        /// Drawn when its journal is created.
        member_id:     i64                          [0+];
        /// Its `node.id`.
        node_id:       i32                          [0+];
        /// Its metadata directory.
        directory_id:  Uuid                         [0+];
        /// Its controller listeners.
        endpoints:     Vec<RegisteredEndpoint<'a>>  [0+];
        /// 0: observer; 1: voter once it has caught up; 2: voter.
        role:          i8                           [0+];
    }
}

message! {
    /// The members of a quorum: the payload of a membership entry.
    QuorumMembers<'a> versions [0] flexible [0+] {
        /// All of them.
        members:  Vec<QuorumMember<'a>>  [0+];
    }
}

message! {
    /// The Raft log up to an index, as its result.
    QuorumCheckpoint<'a> versions [0] flexible [0+] {
        /// Drawn when the quorum is founded.
        quorum_id:   Uuid                   [0+];
        /// The index of the last entry that it covers.
        index:       i64                    [0+];
        /// The term of that entry.
        term:        i32                    [0+];
        /// The members at that index.
        members:     Vec<QuorumMember<'a>>  [0+];
        /// The end of the metadata log at that index.
        log_end:     i64                    [0+];
        /// The epoch of the last batch.
        log_epoch:   i32                    [0+];
        /// The metadata snapshot. Empty in a journal, which has the file beside it.
        snapshot:    Octets<'a>             [0+];
        /// The latest epochs of the metadata log, in order.
        epochs:      Vec<QuorumEpochStart>  [0+]  tag 0;
    }

    /// The first batch of a leader epoch.
    struct QuorumEpochStart {
        /// The epoch.
        epoch:   i32  [0+];
        /// The batch's base offset.
        offset:  i64  [0+];
        /// Its CRC.
        crc:     i32  [0+];
    }
}

message! {
    /// Raft messages for one member.
    RaftBundle<'a> versions [0] flexible [0+] {
        /// The member.
        to:        i64                   [0+];
        /// In order.
        messages:  Vec<RaftMessage<'a>>  [0+];
    }

    /// A message of the Raft library.
    struct RaftMessage<'a> {
        /// The library's message type.
        kind:         i8                  [0+];
        /// The sender's term.
        term:         i32                 [0+];
        /// A log index, by the type.
        index:        i64                 [0+];
        /// The term of that index.
        log_term:     i32                 [0+];
        /// The commit index.
        commit:       i64                 [0+];
        /// Its term.
        commit_term:  i32                 [0+];
        /// Whether the request was rejected.
        reject:       bool                [0+];
        /// Where the logs may agree.
        reject_hint:  i64                 [0+];
        /// Whether the leader has asked for this election.
        is_transfer:  bool                [0+];
        /// Entries to append.
        entries:      Vec<RaftEntry<'a>>  [0+];
        /// A [`QuorumCheckpoint`] to install.
        checkpoint:   Octets<'a>          [0+];
        /// The unsigned CRC of the first batch of `log_term`, if the sender knows it and has committed it; else -1.
        epoch_crc:    i64                 [0+]  tag 0 = -1;
    }

    /// An entry of the Raft log.
    struct RaftEntry<'a> {
        /// Its index.
        index:          i64         [0+];
        /// Its term.
        term:           i32         [0+];
        /// Whether the payload is [`QuorumMembers`]. Otherwise it is batches of the metadata log.
        is_membership:  bool        [0+];
        /// The payload.
        payload:        Octets<'a>  [0+];
    }
}

message! {
    /// One synced write to a voter's journal.
    QuorumJournalFrame<'a> versions [0] flexible [0+] {
        /// The member that the journal belongs to.
        member_id:   i64                 [0+];
        /// Its node, which tells a journal that was copied from another.
        node_id:     i32                 [0+];
        /// Its metadata directory.
        directory:   Uuid                [0+];
        /// In the first frame of a member of a quorum, a [`QuorumCheckpoint`].
        checkpoint:  Octets<'a>          [0+];
        /// The current term.
        term:        i32                 [0+];
        /// The member that got this one's vote in it, or 0.
        vote:        i64                 [0+];
        /// The commit index.
        commit:      i64                 [0+];
        /// Each replaces the entries from its index on.
        entries:     Vec<RaftEntry<'a>>  [0+];
    }
}
