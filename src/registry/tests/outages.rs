//! What remains when the topic is down, corrupt or short.

use super::*;

#[test]
fn ids_of_another_writer_are_not_given_again_after_a_loss_and_a_restart() {
    let (topic, client) = start();
    topic.log().id_floor = Some(0);
    store(&topic, "a", 1, 70, numbered(1));
    client.registry.follow().unwrap();
    topic.log().truncate(0);
    let restarted = || Client::new(topic.clone(), PATIENT);
    assert_eq!(restarted().register("b", &numbered(2)), 71);
    topic.log().truncate(0);
    topic.log().exists = false;
    assert_eq!(restarted().register("c", &numbered(3)), 72);
}

#[test]
fn corrupt_record_costs_one_schema_until_it_is_repaired() {
    for lost in 1..=3 {
        let (topic, client) = start();
        for id in 1..=3 {
            store(&topic, &format!("s{id}"), 1, id, numbered(id));
        }
        topic.log().corrupt = Some(lost - 1);
        let is_missing = |id: &i64| client.get(&format!("/schemas/ids/{id}")).0 != 200;
        assert_eq!(Vec::from_iter((1..=3).filter(is_missing)), [lost]);
        let generation = client.registry.stats().generation;
        client.registry.follow().unwrap();
        assert_eq!(client.registry.stats().generation, generation);
        assert_eq!(client.register("new", &numbered(4)), 4);

        topic.log().corrupt = None;
        client.registry.follow().unwrap();
        assert_eq!((1..=4).find(is_missing), None);
    }
}

#[test]
fn references_lookups_and_unchanged_registrations_are_served_during_an_outage() {
    let topic = Memory::default();
    let order = referring("Order", "money");
    store(&topic, "money", 1, 1, numbered(1));
    store(&topic, "orders", 1, 2, order.clone());
    let client = Client::new(topic.clone(), Duration::from_millis(50));
    client.registry.follow().unwrap();
    topic.log().is_down = true;
    assert_eq!(
        client.get("/subjects/money/versions/1?deleted=true").ok()["id"],
        1
    );
    assert_eq!(client.post("/subjects/orders", &order).ok()["id"], 2);
    assert_eq!(client.register("orders", &order), 2);

    // The topic may have more, so nothing is refused for good.
    client.get("/subjects/money/versions/2").fails(50001);
    client.post("/subjects/money", &numbered(2)).fails(50001);
    client.try_register("money", &demanding()).fails(50001);
    client
        .with_acls(&[])
        .try_register("orders", &order)
        .fails(50001);
}

#[test]
fn deletion_is_read_back_before_it_is_confirmed() {
    let (topic, client) = start();
    client.register("s", &numbered(1));
    client.purge("s");
    assert_eq!(client.registry.stats().next_offset, topic.log().end);
}

#[test]
fn id_that_was_chosen_before_a_failover_is_not_appended() {
    let (topic, client) = start();
    store(&topic, "a", 1, 1, numbered(1));
    topic.log().is_mirrored = true;
    assert_eq!(client.register("a", &numbered(1)), 1);
    client.try_register("b", &numbered(2)).fails(50001);
    topic.log().failover = Some(100);
    assert_eq!(client.register("b", &numbered(2)), 100);
}
