//! A fetch outside a session reads and then registers its wait in a second message. Changes between the two wake it.

use crate::alone::{Alone, PARTITION, disk, partition};
use millstream::log::Isolation;
use millstream::shard::{Mail, in_epoch};
use millstream::types::{Desk, Few, LeaderEpoch, Offset, ReturnTo, ShardId};

/// Whether a fetch that has read the empty log in this epoch is woken as it registers.
fn is_woken(alone: &mut Alone, epoch: LeaderEpoch) -> bool {
    let watch = Mail::Watch {
        from: ReturnTo {
            shard: ShardId(0),
            desk: Desk::Requests,
            ticket: 0,
        },
        isolation: Isolation::ReadUncommitted,
        seen: Few::from_buf([(PARTITION, in_epoch(Offset(0), epoch))]),
        bytes: 1,
    };
    alone.shard.handle_mail(alone.now, watch, &mut alone.out);
    let mut sent = alone.out.mail.drain(..);
    sent.any(|(_, mail)| matches!(mail, Mail::Moved { .. }))
}

#[test]
fn a_leader_epoch_that_begins_between_read_and_wait_wakes_the_fetch() {
    let mut alone = Alone::new(disk());
    alone.install();
    alone.take_records(&[partition(&[1], &[1], 1, 1)]);
    alone.settle();
    assert!(is_woken(&mut alone, LeaderEpoch(0)));
    assert!(!is_woken(&mut alone, LeaderEpoch(1)));
    assert!(!is_woken(&mut alone, LeaderEpoch::UNKNOWN));
}
