//! No piece of work on a shard grows with the stored state: with ten times the topics, groups, transactional ids, ACLs,
//! quotas and users, the longest round of every API and the replay of every metadata record take at most twice the steps.
//!
//! The cases are in `requests.txt` and `records.txt`. `--nocapture` prints all figures.

// Other builds count no steps.
#![cfg(debug_assertions)]

mod broker;
mod decisions;
mod failovers;
#[allow(dead_code)]
#[path = "../../benches/machine/mod.rs"]
mod machine;
mod purges;
mod records;
#[allow(dead_code)]
#[path = "../../benches/machine/requests.rs"]
mod requests;
mod scrapes;
mod script;
mod turns;
mod work;

use broker::{Broker, schema};
use millstream::api::{APIS_OF_ALL_LISTENERS, Listeners};
use script::{Line, lines};

/// The smaller state. It nearly fills one turn of the work that is done in turns.
const SIZE: usize = 400;

fn read_script(name: &str) -> String {
    let path = format!("{}/tests/growth/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap()
}

/// `play` returns the longest piece of work of each line, with a state of the given size.
fn assert_bounded(lines: &[Line<'_>], play: impl Fn(usize) -> Vec<Result<u64, String>>) {
    let small = play(SIZE).into_iter();
    let failures: Vec<_> = small.clone().filter_map(Result::err).collect();
    assert!(failures.is_empty(), "{failures:#?}");
    let mut wrong = Vec::new();
    for (line, (small, large)) in lines.iter().zip(small.flatten().zip(play(10 * SIZE))) {
        let title = line.title;
        let large = large.unwrap();
        if !line.is_measured {
            continue;
        }
        wrong.extend(growth(title, small, large));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Prints the longest pieces of work with [`SIZE`] and with ten times as much. Returns a complaint if they grow.
fn growth(title: &str, small: u64, large: u64) -> Option<String> {
    println!("{small:8} {large:8}  {title}");
    // Chunks of maps differ in length, but whatever visits all entries takes a step for each.
    let grows = large > 2 * small && large - small > 8 * SIZE as u64;
    grows.then(|| format!("{title} grows from {small} to {large} steps"))
}

#[test]
fn every_api_has_a_case() {
    let script = read_script("requests.txt");
    let lines = lines(&script);
    for api in APIS_OF_ALL_LISTENERS {
        let is_case = |line: &Line<'_>| {
            line.is_measured
                && schema(line.message).is_some_and(|it| it.key == api.key)
                && line.option("@controller").is_some() == (api.listeners == Listeners::Controller)
        };
        assert!(
            lines.iter().any(is_case),
            "add a case of {} ({:?}) to requests.txt",
            api.file,
            api.key
        );
    }
}

#[test]
fn no_round_is_longer_with_ten_times_the_state() {
    let settings = [
        ("node.id", "1"),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        // Lets a client that is no super user create the ACLs.
        ("allow.everyone.if.no.acl.found", "true"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
    ];
    let script = read_script("requests.txt");
    let lines = lines(&script);
    assert_bounded(&lines, |size| {
        let mut broker = Broker::start(1, size, &settings);
        let play = |line| broker.play(line).map(|_| broker.rounds.longest);
        lines.iter().map(play).collect()
    });
}
