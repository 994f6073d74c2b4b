//! What the operator does, as docs/recovery.md, docs/tiered-storage.md and docs/operations.md describe it.

use super::damage::Damage;
use super::kinds::Kind;
use super::oracle::Record;
use super::run::Run;
use super::scenario::{ARCHIVE, KEYS, MIRROR, PLAIN};
use crate::disk::Crash;
use crate::several::balancer::DECOMMISSION;
use crate::several::cluster::{CONTROLLER, Copies, LOG_DIRS, copy, mount};
use crate::several::faults::SECOND_US;
use crate::several::replicas::partitions;
use millstream::metadata::{DIRECTORY, NO_LEADER, Resource};
use millstream::store::files;
use millstream_remote::METADATA_TOPIC;
use std::path::Path;

const TIERED: &str = "remote.storage.enable";
/// For so long the operator leaves a damaged node to mend itself.
const PATIENCE_US: u64 = 20 * SECOND_US;
/// A controller is paused for so many election timeouts, and this much longer.
const PAUSE: (u64, u64) = (4, 2 * SECOND_US);
/// The offset with which DeleteRecords deletes all records.
const HIGH_WATERMARK: i64 = -1;

impl Run<'_> {
    /// Plays an incident. The nodes have been started again when it returns.
    pub fn perform(&mut self, kind: Kind, damage: Damage) {
        let machine = self.any_machine();
        match kind {
            Kind::Restart => self.restart(machine),
            Kind::Pause => self.pause_controller(),
            Kind::Rebuild => self.rebuild(machine),
            Kind::Refetch => self.refetch(machine),
            Kind::Backup => self.restore_backup(machine),
            Kind::Recover => self.lose_controllers(),
            Kind::RecoverWithoutCopy => self.lose_all_metadata(),
            Kind::Tiering => self.toggle_tiering(),
            Kind::DeleteRecords => self.delete_old_records(),
            Kind::EmptyRemoteMetadata => self.empty_remote_metadata(machine),
            Kind::NoStore => self.run_without_store(machine),
            _ => self.damage(kind, damage),
        }
    }

    /// Waits for the cluster to heal, and replaces what a damaged node cannot mend.
    pub fn mend(&mut self) {
        let has_ended = |run: &mut Self| run.fleet.refusal().is_some() || run.unhealthy().is_none();
        let is_over = self.wait(PATIENCE_US, has_ended)
            || self.restore_topic_ids(self.victim) && self.wait(PATIENCE_US, has_ended);
        if let Some((machine, error)) = self.fleet.refusal() {
            self.note(format!("machine {machine} refuses to run: {error}"));
            self.count("refusals of damaged nodes", 1);
            if error.contains(DIRECTORY) && !self.is_single_controller(machine) {
                self.halt(&[machine], Some(Crash::Kill));
                self.remove_metadata(machine);
                self.fleet.resume(&[machine]);
            } else {
                self.rebuild(machine);
            }
        } else if !is_over && self.history.borrow().has_damage {
            self.note(format!("it does not heal: {:?}", self.unhealthy()));
            self.count("nodes that did not heal", 1);
            self.verify();
            self.rebuild(self.victim);
        }
        self.await_health();
    }

    /// Writes the topic ids that a node's replicas of offline partitions lack, and restarts it. Returns whether there were any.
    fn restore_topic_ids(&mut self, machine: usize) -> bool {
        let (disk, image) = (self.disk(machine), self.image());
        let mut missing = Vec::new();
        for (topic, (id, index), _) in partitions(&image).filter(|(.., it)| it.leader == NO_LEADER)
        {
            let text = format!("version: 0\ntopic_id: {id}");
            for log_dir in LOG_DIRS.map(Path::new) {
                let directory = log_dir.join(format!("{topic}-{index}"));
                let file = directory.join(files::PARTITION_METADATA);
                if disk.names(&directory).is_some()
                    && disk.content(&file).unwrap_or_default() != text.as_bytes()
                {
                    missing.push((file, text.clone()));
                }
            }
        }
        if missing.is_empty() {
            return false;
        }
        self.halt(&[machine], Some(Crash::Kill));
        for (file, text) in missing {
            self.note(format!("{} is written again", file.display()));
            let is_written =
                (0..100).any(|_| files::write_whole(&*disk, &file, text.as_bytes()).is_ok());
            assert!(is_written, "the disk takes no file");
        }
        self.fleet.resume(&[machine]);
        true
    }

    /// Any way in which a process may end without a loss; `None` is a controlled shutdown.
    pub fn any_end(&mut self) -> Option<Crash> {
        let ends = [None, Some(Crash::Kill), Some(Crash::PowerLoss)];
        *self
            .random
            .pick(&ends[..2 + usize::from(self.scenario.flushes)])
    }

    pub fn halt(&mut self, machines: &[usize], crash: Option<Crash>) {
        let how = crash.map_or("a shutdown".into(), |how| format!("{how:?}"));
        self.note(format!("machines {machines:?} end by {how}"));
        // Without their controller, brokers would wait for a timeout.
        let (last, first): (Vec<usize>, Vec<usize>) = machines
            .iter()
            .partition(|it| crash.is_none() && self.is_single_controller(**it));
        self.fleet.halt(&first, crash);
        self.fleet.halt(&last, crash);
    }

    fn restart(&mut self, machine: usize) {
        self.victim = machine;
        let machines = match self.random.one_in(2) {
            true => self.machines(),
            false => vec![machine],
        };
        let crash = self.any_end();
        self.halt(&machines, crash);
        self.fleet.resume(&machines);
    }

    /// Replaces the disks of halted nodes.
    fn replace_disks(&mut self, machines: &[usize], copies: &Copies) {
        self.destroy(machines, |run| {
            for &machine in machines {
                mount(&run.disk(machine), copies, 0);
                run.forget_voter(machine);
            }
        });
    }

    fn remove_metadata(&mut self, machine: usize) {
        self.note(format!("{DIRECTORY} is removed from machine {machine}"));
        self.disk(machine)
            .remove(&Path::new(LOG_DIRS[0]).join(DIRECTORY));
        self.forget_voter(machine);
    }

    fn forget_voter(&mut self, machine: usize) {
        if let Some(quorum) = &mut self.fleet.audit.quorum {
            quorum.forget(machine);
        }
    }

    fn recover(&mut self, machine: usize) {
        self.note(format!("cluster recover runs on machine {machine}"));
        self.fleet.recover(machine);
    }

    fn rebuild(&mut self, machine: usize) {
        self.victim = machine;
        let crash = self.any_end().map(|_| Crash::Kill);
        self.halt(&[machine], crash);
        self.note(format!("machine {machine} gets empty disks"));
        self.replace_disks(&[machine], &Copies::default());
        self.fleet.set_damaged(machine, false);
        if self.is_single_controller(machine) {
            self.recover(machine);
        }
        self.fleet.resume(&[machine]);
    }

    /// "While another replica is in sync, stop the broker and remove the partition's directory."
    fn refetch(&mut self, machine: usize) {
        self.victim = machine;
        let (node, image) = (self.scenario.plan.node(machine), self.image());
        let names = partitions(&image)
            .filter(|(.., it)| it.isr.contains(&node) && it.isr.len() > 1 && self.random.one_in(2))
            .map(|(topic, (_, index), _)| format!("{topic}-{index}"));
        let names: Vec<String> = names.collect();
        self.halt(&[machine], None);
        self.note(format!("{names:?} are removed from machine {machine}"));
        self.destroy(&[machine], |run| {
            for log_dir in LOG_DIRS.map(Path::new) {
                for name in &names {
                    run.disk(machine).remove(&log_dir.join(name));
                }
            }
        });
        self.fleet.resume(&[machine]);
    }

    fn restore_backup(&mut self, machine: usize) {
        self.victim = machine;
        self.halt(&[machine], None);
        self.note(format!("machine {machine} is backed up"));
        let backup = copy(&self.disk(machine));
        self.fleet.resume(&[machine]);
        self.mend();
        self.prefer(machine);
        self.fleet.run_for(2 * SECOND_US);
        let crash = self.any_end().map(|_| Crash::Kill);
        self.halt(&[machine], crash);
        self.note(format!("machine {machine} is restored"));
        self.replace_disks(&[machine], &backup);
        if self.is_single_controller(machine) {
            self.recover(machine);
        } else if self.scenario.plan.is_controller(machine) {
            // "Never restore a voter's metadata."
            self.remove_metadata(machine);
        }
        self.fleet.resume(&[machine]);
    }

    fn lose_controllers(&mut self) {
        let voters = self.scenario.plan.voters;
        let mut lost: Vec<usize> = (0..voters.max(1)).collect();
        let controllers = lost.clone();
        self.halt(&controllers, Some(Crash::Kill));
        self.victim = match voters {
            0 => CONTROLLER,
            _ => lost.remove(self.random.below(voters as u64) as usize),
        };
        if self.random.one_in(2) {
            self.note(format!("machines {lost:?} get empty disks"));
            self.replace_disks(&lost, &Copies::default());
        } else {
            lost.iter().for_each(|it| self.remove_metadata(*it));
        }
        self.recover(self.victim);
        self.fleet.resume(&controllers);
    }

    /// The clients wait until the lost settings are set again.
    fn lose_all_metadata(&mut self) {
        let (former, machines) = (self.image(), self.machines());
        self.history.borrow_mut().is_paused = true;
        let crash = self.any_end();
        self.halt(&machines, crash);
        machines.iter().for_each(|it| self.remove_metadata(*it));
        self.confirmed.clear();
        self.recover(CONTROLLER);
        self.fleet.resume(&machines);
        self.mend();
        let delay_us = self.random.below(2 * SECOND_US);
        self.fleet.run_for(delay_us);
        self.note("the settings are set again".into());
        self.configure_as(&former);
        self.await_metadata();
        self.history.borrow_mut().is_paused = false;
    }

    /// Runs until all shards have the controller's settings of topics and groups.
    fn await_metadata(&mut self) {
        self.require(PATIENCE_US, |run| {
            let machines = run.fleet.world.machines.iter();
            let mut images = machines
                .flat_map(|it| it.nodes())
                .map(|it| it.applied_image());
            let is_behind = images.any(|image| {
                let mut confirmed = run.confirmed.iter();
                confirmed.any(|((of, name), value)| image.config_value(of, name) != Some(value))
            });
            is_behind.then(|| format!("a node lacks some of {:?}", run.confirmed))
        });
    }

    fn toggle_tiering(&mut self) {
        for name in [ARCHIVE, MIRROR, PLAIN] {
            let topic = Resource::topic(name);
            if self.random.one_in(4) {
                continue;
            }
            if self.image().config_value(&topic, TIERED) == Some("true") {
                self.disable_tiering(name);
            } else {
                self.note(format!("tiering of {name} is turned on"));
                let is_confirmed = self.configure(&topic, &[(TIERED, "true")]);
                self.count("topics tiered", is_confirmed.into());
            }
        }
    }

    /// The user deletes "the records that are only remote", and those that local retention may make so at any moment.
    fn disable_tiering(&mut self, name: &'static str) {
        self.note(format!("tiering of {name} is turned off"));
        let (local, mut remote) = (self.on_disks(&self.machines()), self.in_bucket());
        let settings = [(TIERED, "false"), ("remote.log.delete.on.disable", "true")];
        if !self.configure(&Resource::topic(name), &settings) {
            return self.note("that is refused".into());
        }
        self.await_metadata();
        if name == ARCHIVE {
            remote.extend(self.in_bucket());
        } else {
            remote.retain(|record| !local.contains(record));
        }
        remote.retain(|((topic, _), ..)| *topic == name);
        self.oracle.borrow_mut().release(remote);
        self.count("topics untiered", 1);
    }

    fn delete_old_records(&mut self) {
        for topic in self.scenario.topics.iter().filter(|it| it.name != KEYS) {
            let target = (topic.name, 0);
            let mut records: Vec<Record> = self.oracle.borrow().acknowledged().collect();
            records.retain(|record| record.0 == target);
            if records.is_empty() || self.random.one_in(3) {
                continue;
            }
            let (_, offset, _) = *self.random.pick(&records);
            records.retain(|record| record.1 < offset);
            self.oracle.borrow_mut().release(records);
            let error = self.delete_records(target, offset);
            self.note(format!(
                "{} is deleted before {offset}: {error:?}",
                topic.name
            ));
            self.count("record deletions", error.is_none().into());
        }
    }

    /// The request may be refused. It deletes no record of a tiered topic.
    fn empty_remote_metadata(&mut self, machine: usize) {
        let count = self
            .image()
            .topic(METADATA_TOPIC)
            .map_or(0, |it| it.partitions.len());
        for index in 0..count as i32 {
            let error = self.delete_records((METADATA_TOPIC, index), HIGH_WATERMARK);
            self.note(format!("{METADATA_TOPIC}-{index} is emptied: {error:?}"));
        }
        self.restart(machine);
    }

    fn run_without_store(&mut self, machine: usize) {
        self.victim = machine;
        self.halt(&[machine], None);
        self.note(format!("machine {machine} starts without the store"));
        self.fleet.resume_without_store(machine);
        self.require(PATIENCE_US, |run| {
            let is_ready = run.fleet.world.is_ready(machine);
            (!is_ready)
                .then(|| format!("machine {machine} is not ready: {:?}", run.fleet.refusal()))
        });
        self.fleet.run_for(2 * SECOND_US);
        self.halt(&[machine], None);
        self.fleet.resume(&[machine]);
    }

    /// Switches [`MIRROR`] between two retention times that outlast the run: with one request to that node, or else at any.
    pub fn change_retention(&mut self, machine: Option<usize>) {
        let (topic, name) = (Resource::topic(MIRROR), "retention.ms");
        let is_unlimited = self.image().config_value(&topic, name) == Some("-1");
        let settings = [(name, if is_unlimited { "604800000" } else { "-1" })];
        let is_confirmed = match machine {
            Some(machine) => self.configure_at(machine, &topic, &settings).is_none(),
            None => self.configure(&topic, &settings),
        };
        self.note(format!(
            "{MIRROR} gets {settings:?}, confirmed: {is_confirmed}"
        ));
    }

    /// The setting changes while the controller is paused, and is changed back on a connection to that node.
    fn pause_controller(&mut self) {
        let quorum = self.fleet.audit.quorum.as_ref();
        let Some(machine) = quorum.map(|it| it.ledger.borrow().leader) else {
            return;
        };
        self.victim = machine;
        self.change_retention(Some(machine));
        self.await_metadata();
        let pause_us = PAUSE.0 * self.scenario.plan.timeout_us + PAUSE.1;
        let until_us = self.fleet.world.now_us() + pause_us;
        self.note(format!(
            "machine {machine} is paused for {} ms",
            pause_us / 1_000
        ));
        self.fleet.world.pause(machine, pause_us);
        // Otherwise its successor's messages are usually the first that it reads.
        self.fleet.isolate(machine, pause_us + SECOND_US);
        self.paused = Some(machine);
        self.fleet.run_for(pause_us - PAUSE.1);
        self.change_retention(None);
        self.change_retention(Some(machine));
        let left_us = (until_us + SECOND_US).saturating_sub(self.fleet.world.now_us());
        self.fleet.run_for(left_us);
        self.paused = None;
    }

    /// Decommissions a broker or takes that back, and moves a log between directories. It waits for neither.
    pub fn begin_moves(&mut self) {
        let machine = self.any_machine();
        let marked = match self.random.one_in(3) {
            true => String::new(),
            false => self.scenario.plan.node(machine).to_string(),
        };
        self.note(format!("{DECOMMISSION}={marked}"));
        self.configure(&Resource::cluster(), &[(DECOMMISSION, &marked)]);
        let (machine, target) = (self.any_machine(), *self.random.pick(&self.targets));
        let log_dir = *self.random.pick(&LOG_DIRS[..self.scenario.plan.log_dirs]);
        self.note(format!(
            "{target:?} of machine {machine} moves to {log_dir}"
        ));
        self.move_log(machine, target, log_dir);
        let delay_us = self.random.below(SECOND_US);
        self.fleet.run_for(delay_us);
    }
}
