//! How a client finds its way in a cluster: a conversation with each broker, and who leads what, as Metadata tells.
//! Leaders of older epochs than those that are known are not believed, as in Kafka's clients. Brokers go by the number
//! of their host, which is their node id except on the spare machine.

use super::cluster::{BROKER_PORT, address, host_number};
use super::ledger::Ledger;
use super::plan::Plan;
use crate::conversation::{Answer, Conversation, News};
use crate::history::History;
use crate::network::Told;
use crate::world::Stage;
use millstream::types::Uuid;
use millstream::wire::{Body, MetadataRequest, MetadataResponse, MetadataTopic};
use std::collections::BTreeMap;

/// How long a client waits for an answer beyond what its request lets the broker wait.
const PATIENCE_US: u64 = 3_000_000;
/// The pause between two questions for the leaders.
const ASK_AGAIN_US: u64 = 200_000;

/// The pause before a lost connection is opened again.
const RECONNECT_US: u64 = 100_000;

/// What was asked.
pub enum Question<T> {
    /// Who leads.
    Leaders,
    /// Something that the client remembers.
    Own(T),
}

/// What has come of a broker.
pub enum Heard<T> {
    /// An answer.
    Answer(Answer<Question<T>>),
    /// It cannot be asked now, and what it was asked has no answer.
    Lost(i32),
}

/// The brokers of a cluster, as one client knows them.
pub struct Brokers<T> {
    conversations: BTreeMap<i32, Conversation<Question<T>>>,
    /// The leader of each partition, and its epoch.
    leaders: BTreeMap<i32, (i32, i32)>,
    /// The port that the client connects to.
    pub port: u16,
    /// The topic's id, once it is known.
    pub topic: Option<Uuid>,
    /// Brokers that serve, as the last one said that was asked for leaders.
    serving: usize,
    /// Brokers of the whole cluster.
    expected: usize,
    topic_name: &'static str,
    /// What the conversations may end with.
    excuses: History,
    asked_us: u64,
    /// When each broker may be called again.
    reconnect_us: BTreeMap<i32, u64>,
}

impl<T> Brokers<T> {
    /// Nothing is known of the topic yet.
    pub fn new(name: &str, plan: &Plan, topic_name: &'static str) -> Brokers<T> {
        let nodes = plan.brokers.start as i32 + 1..=plan.machines.len() as i32;
        let mut excuses = History::new();
        // Brokers are stopped in order, too.
        excuses.stopped_us = u64::MAX;
        Brokers {
            conversations: nodes
                .map(|node| (node, Conversation::new(name.to_owned())))
                .collect(),
            leaders: BTreeMap::new(),
            port: BROKER_PORT,
            topic: None,
            serving: 0,
            expected: plan.brokers.len(),
            topic_name,
            excuses,
            asked_us: 0,
            reconnect_us: BTreeMap::new(),
        }
    }

    /// Who leads a partition, and in which epoch.
    pub fn leader(&self, partition: i32) -> Option<(i32, i32)> {
        let leader = self.leaders.get(&partition).copied();
        leader.filter(|(node, _)| *node > 0)
    }

    /// How many partitions are known.
    pub fn partitions(&self) -> i32 {
        self.leaders.len() as i32
    }

    /// Whether all brokers serve.
    pub fn are_complete(&self) -> bool {
        self.serving == self.expected
    }

    /// Any broker.
    pub fn any(&self, stage: &mut Stage<'_>) -> i32 {
        let index = stage.random.below(self.conversations.len() as u64) as usize;
        *self.conversations.keys().nth(index).expect("a broker")
    }

    /// A connected broker without an outstanding request, if a few attempts find one.
    pub fn idle(&mut self, stage: &mut Stage<'_>) -> Option<i32> {
        (0..self.expected).find_map(|_| {
            let host = self.any(stage);
            (self.asked(host, stage) == Some(0)).then_some(host)
        })
    }

    /// Requests of a broker that have no answer yet, if it can be asked. It is called otherwise.
    pub fn asked(&mut self, node: i32, stage: &mut Stage<'_>) -> Option<usize> {
        let conversation = self.conversations.get_mut(&node).expect("a broker");
        if self
            .reconnect_us
            .get(&node)
            .is_none_or(|due_us| *due_us <= stage.now_us)
        {
            conversation.open_to(address(node, self.port), stage);
        }
        conversation.is_open().then(|| conversation.unanswered())
    }

    /// Asks a broker that can be asked.
    pub fn ask<'a, B: Body<'a>>(
        &mut self,
        node: i32,
        stage: &mut Stage<'_>,
        version: i16,
        body: &B,
        (wait_us, what): (u64, T),
    ) {
        let conversation = self.conversations.get_mut(&node).expect("a broker");
        conversation.ask(stage, version, body, wait_us, Question::Own(what));
    }

    /// Asks who leads, unless that was done just now.
    pub fn find_leaders(&mut self, stage: &mut Stage<'_>) {
        if stage.now_us < self.asked_us + ASK_AGAIN_US {
            return;
        }
        let Some(node) = self.idle(stage) else {
            return;
        };
        self.asked_us = stage.now_us;
        let request = MetadataRequest {
            topics: Some(vec![MetadataTopic {
                name: Some(self.topic_name.into()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let conversation = self.conversations.get_mut(&node).expect("a broker");
        conversation.ask(stage, 12, &request, 0, Question::Leaders);
    }

    /// Hangs up; callers that wait for an answer get none.
    pub fn hang_up(&mut self, node: i32, stage: &mut Stage<'_>) {
        let abruptly = stage.random.one_in(2);
        let conversation = self.conversations.get_mut(&node).expect("a broker");
        conversation.close(abruptly, stage);
    }

    /// Hangs up everywhere.
    pub fn leave(&mut self, stage: &mut Stage<'_>) {
        for node in self.conversations.keys().copied().collect::<Vec<_>>() {
            self.hang_up(node, stage);
        }
    }

    /// Hangs up on brokers that take too long; which those are.
    pub fn give_late_ones_up(&mut self, stage: &mut Stage<'_>) -> Vec<i32> {
        let conversations = self.conversations.iter();
        let late = conversations.filter(|(_, it)| it.is_late(stage, PATIENCE_US));
        let late: Vec<i32> = late.map(|(node, _)| *node).collect();
        for node in &late {
            self.hang_up(*node, stage);
        }
        late
    }

    /// Takes what the network tells.
    pub fn told(
        &mut self,
        told: Told,
        stage: &mut Stage<'_>,
        ledger: &mut Ledger,
    ) -> Vec<Heard<T>> {
        let mut conversations = self.conversations.iter_mut();
        let Some((node, conversation)) = conversations.find(|(_, it)| it.is_about(&told)) else {
            return Vec::new();
        };
        let node = *node;
        let (news, answers) = conversation.told(told, stage, &self.excuses);
        let mut heard = Vec::new();
        for answer in answers {
            match answer.asked.what {
                Question::Leaders => self.learn(&answer, ledger),
                Question::Own(_) => heard.push(Heard::Answer(answer)),
            }
        }
        if news == News::Over {
            self.reconnect_us.insert(node, stage.now_us + RECONNECT_US);
            heard.push(Heard::Lost(node));
        }
        heard
    }

    fn learn(&mut self, answer: &Answer<Question<T>>, ledger: &mut Ledger) {
        let body: MetadataResponse<'_> = answer.body();
        self.serving = body.brokers.len();
        let topic = &body.topics[0];
        if !topic.error_code.is_none() {
            return;
        }
        // The epochs of a topic that was made again begin anew.
        if self.topic.replace(topic.topic_id) != Some(topic.topic_id) {
            self.leaders.clear();
        }
        for partition in &topic.partitions {
            let (leader, epoch) = (partition.leader_id, partition.leader_epoch);
            let index = partition.partition_index;
            ledger.promises((topic.topic_id, index)).led(epoch, leader);
            let broker = body.brokers.iter().find(|broker| broker.node_id == leader);
            let leader = broker.map_or(-1, |broker| host_number(&broker.host));
            let known = self.leaders.entry(index).or_insert((-1, -1));
            if epoch >= known.1 {
                *known = (leader, epoch);
            }
        }
    }
}
