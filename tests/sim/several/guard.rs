//! Denies access to topics by ACLs, and checks that no broker forgets one, whatever happens to its node.

use super::TOPIC;
use super::brokers::{Brokers, Heard, Question};
use super::cluster::SASL_PORT;
use super::ledger::{Ledger, Phase};
use super::plan::Plan;
use crate::conversation::Answer;
use crate::network::Told;
use crate::world::{Actor, Stage};
use millstream::metadata::Resource;
use millstream::wire::{
    AclCreation, CreateAclsRequest, CreateAclsResponse, ErrorCode, MetadataRequest,
    MetadataResponse, MetadataTopic, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The guard's account, which is no super user.
pub const JAAS_CONFIG: &str =
    r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_guard="password";"#;
const PLAIN_TOKEN: &[u8] = b"\0guard\0password";

const ALL_OPERATIONS: i8 = 2;
const DENY: i8 = 2;

enum What {
    Handshake(i32),
    Authenticate(i32),
    Deny(u32),
    /// The host, and the topics that it had denied when it was asked.
    Describe(i32, BTreeSet<u32>),
}

/// See the module.
pub struct Guard {
    client: u32,
    hosts: Vec<i32>,
    /// The hosts whose current connection is authenticated.
    authenticated: BTreeSet<i32>,
    requested: u32,
    acknowledged: BTreeSet<u32>,
    /// The topics that each host has denied access to.
    denied: BTreeMap<i32, BTreeSet<u32>>,
    brokers: Brokers<What>,
    ledger: Rc<RefCell<Ledger>>,
}

fn topic(number: u32) -> String {
    format!("secret-{number}")
}

impl Guard {
    /// It is done when all brokers enforce every acknowledged ACL.
    pub fn new(client: u32, plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Guard {
        let hosts = plan
            .brokers
            .clone()
            .filter(|machine| plan.duplicated != Some(*machine));
        let mut brokers = Brokers::new("guard", plan, TOPIC);
        brokers.port = SASL_PORT;
        Guard {
            client,
            authenticated: BTreeSet::new(),
            hosts: hosts.map(|machine| machine as i32 + 1).collect(),
            requested: 0,
            acknowledged: BTreeSet::new(),
            denied: BTreeMap::new(),
            brokers,
            ledger,
        }
    }

    fn send(&mut self, host: i32, stage: &mut Stage<'_>) {
        if !self.authenticated.contains(&host) {
            let request = SaslHandshakeRequest {
                mechanism: "PLAIN".into(),
            };
            return self
                .brokers
                .ask(host, stage, 1, &request, (0, What::Handshake(host)));
        }
        if self.ledger.borrow().phase == Phase::Running && stage.random.one_in(8) {
            self.requested += 1;
            let request = CreateAclsRequest {
                creations: vec![AclCreation {
                    resource_type: Resource::TOPIC,
                    resource_name: topic(self.requested).into(),
                    principal: "User:*".into(),
                    host: "*".into(),
                    operation: ALL_OPERATIONS,
                    permission_type: DENY,
                    ..Default::default()
                }],
            };
            return self.brokers.ask(
                host,
                stage,
                3,
                &request,
                (1_000_000, What::Deny(self.requested)),
            );
        }
        let topics = (0..=self.requested).map(|number| MetadataTopic {
            name: Some(topic(number).into()),
            ..Default::default()
        });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let what = What::Describe(host, self.denied.get(&host).cloned().unwrap_or_default());
        self.brokers.ask(host, stage, 12, &request, (0, what));
    }

    fn on_response(&mut self, answer: &Answer<Question<What>>, stage: &mut Stage<'_>) {
        match &answer.asked.what {
            Question::Own(What::Handshake(host)) => {
                let request = SaslAuthenticateRequest {
                    auth_bytes: PLAIN_TOKEN.into(),
                };
                self.brokers
                    .ask(*host, stage, 2, &request, (0, What::Authenticate(*host)));
            }
            Question::Own(What::Authenticate(host)) => {
                let body: SaslAuthenticateResponse<'_> = answer.body();
                assert!(body.error_code.is_none(), "broker {host}: {body:?}");
                self.authenticated.insert(*host);
            }
            Question::Own(What::Deny(number)) => {
                if answer.body::<CreateAclsResponse<'_>>().results[0]
                    .error_code
                    .is_none()
                {
                    self.acknowledged.insert(*number);
                    self.ledger.borrow_mut().counts.add("ACLs", 1);
                }
            }
            Question::Own(What::Describe(host, before)) => {
                let body: MetadataResponse<'_> = answer.body();
                let is_denied = |number: &u32| {
                    body.topics.iter().any(|it| {
                        it.name.as_deref() == Some(&topic(*number))
                            && it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED
                    })
                };
                let denied: BTreeSet<u32> = (0..=self.requested).filter(is_denied).collect();
                assert!(
                    !denied.contains(&0),
                    "broker {host} denies access without an ACL"
                );
                assert!(
                    denied.is_superset(before),
                    "broker {host} has enforced the ACLs {before:?}, and now only {denied:?}"
                );
                self.denied.insert(*host, denied);
            }
            Question::Leaders => unreachable!("not asked here"),
        }
    }
}

impl Actor for Guard {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let all = self
            .brokers
            .told(told, stage, &mut self.ledger.borrow_mut());
        for heard in all {
            match heard {
                Heard::Answer(answer) => self.on_response(&answer, stage),
                Heard::Lost(host) => {
                    self.authenticated.remove(&host);
                }
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        let enforces_all = |host| {
            self.denied
                .get(host)
                .is_some_and(|denied| denied.is_superset(&self.acknowledged))
        };
        if self.ledger.borrow().phase == Phase::Finishing && self.hosts.iter().all(enforces_all) {
            self.ledger.borrow_mut().done.insert(self.client);
            return self.brokers.leave(stage);
        }
        for host in self.brokers.give_late_ones_up(stage) {
            self.authenticated.remove(&host);
        }
        if let Some(host) = self.brokers.idle(stage) {
            self.send(host, stage);
        }
        let pause_us = stage.random.magnitude(5_000, 300_000);
        stage.after(pause_us, 0);
    }
}
