//! Faults that leave a process running: log directories that are full, hang or fail, and bits that flip.

use super::{Fleet, Step};
use crate::several::cluster::LOG_DIRS;
use crate::several::faults::{Fault, Symptom};
use crate::several::{TOPIC, stored};
use crate::weather::Window;
use millstream::batch::{HEADER_BYTES, scan};
use std::path::{Path, PathBuf};

impl Fleet<'_> {
    pub(super) fn infect(&mut self, machine: usize, log_dir: usize, symptom: Symptom, us: u64) {
        let (disk, now_us) = (&self.world.machines[machine].disk, self.world.now_us());
        let window = Window {
            from_us: now_us,
            until_us: now_us + us,
        };
        disk.confine_faults(Path::new(LOG_DIRS[log_dir]));
        disk.change_weather(|weather| match symptom {
            Symptom::Full => weather.full = window,
            Symptom::Hanging => weather.hanging = window,
            Symptom::WriteError => weather.write_error_at_us = Some(now_us),
            Symptom::SyncError => weather.sync_error_at_us = Some(now_us),
            Symptom::ReadError => weather.read_error_at_us = Some(now_us),
        });
        self.count(match symptom {
            Symptom::Full => "full disks",
            Symptom::Hanging => "hanging disks",
            _ => "failing disks",
        });
        self.schedule(us, Step::Restart(machine));
    }

    /// A process cannot end while it waits for a write, so a hang ends with it.
    pub(super) fn end_hang(&self, machine: usize) {
        self.world.machines[machine]
            .disk
            .change_weather(|weather| weather.hanging = Window::NEVER);
    }

    pub(super) fn cure(&mut self, machine: usize) {
        let real = &mut self.world.machines[machine];
        real.task_delay_us = 0;
        real.set_wall_offset(self.plan.machines[machine].1.wall_ms);
    }

    /// Whether its current or last process has.
    pub(super) fn has_seen_disk_error(&self, machine: usize) -> bool {
        self.world.machines[machine].disk.errors() > self.machines[machine].disk_errors.0
    }

    /// A failed log directory stays offline until a restart.
    pub(super) fn restart_after_io_error(&mut self, machine: usize) {
        if self.world.machines[machine].disk.io_errors() > self.machines[machine].disk_errors.1 {
            self.begin(machine, Fault::Stop(0));
        }
    }

    /// Flips a bit in a segment of [`TOPIC`], half of the time in a batch header, or in an offset index.
    pub(super) fn flip(&mut self, machine: usize) {
        let disk = self.world.machines[machine].disk.clone();
        let suffix = *self
            .random
            .pick(&[".log", ".log", ".log", ".log", ".index"]);
        let mut files = self.files(machine, suffix);
        files.retain(|(_, path, _)| {
            disk.content(path).is_ok_and(|content| !content.is_empty())
                && disk.flips(path).is_empty()
        });
        if files.is_empty() {
            return;
        }
        let (partition, path, _) = self.random.pick(&files);
        let content = disk.content(path).expect("just read");
        let starts: Vec<usize> = scan(&content).map(|(start, _)| start).collect();
        let position = if suffix == ".log" && !starts.is_empty() && self.random.one_in(2) {
            self.random.pick(&starts) + self.random.below(HEADER_BYTES as u64) as usize
        } else {
            self.random.below(content.len() as u64) as usize
        };
        if suffix == ".log"
            && let Some((_, header)) = scan(&content)
                .take_while(|(start, _)| *start <= position)
                .last()
            && !self
                .flipped_batches
                .insert((*partition, header.base_offset.0))
        {
            return;
        }
        let bits = 1 << self.random.below(8);
        self.world.note(format_args!(
            "disk {machine}: flip {bits:#x} at {position} of {path:?}, batches at {starts:?}"
        ));
        disk.flip(path, position, bits);
        self.machines[machine].has_flips = true;
        self.audit.ledger.borrow_mut().flipped.insert(*partition);
        self.count("flipped bits");
    }

    /// A closed segment that has not been repaired, in words.
    pub fn unrepaired(&mut self) -> Option<String> {
        (0..self.machines.len()).find_map(|machine| {
            let files = self.machines[machine]
                .has_flips
                .then(|| self.files(machine, ".log"))?;
            files.into_iter().find_map(|(_, path, is_closed)| {
                let flips = self.world.machines[machine].disk.flips(&path);
                (is_closed && !flips.is_empty())
                    .then(|| format!("{path:?} of machine {machine} is still corrupt at {flips:?}"))
            })
        })
    }

    /// The files of the open logs of [`TOPIC`] with that suffix: partition, path, and whether the segment is closed.
    fn files(&mut self, machine: usize, suffix: &str) -> Vec<(i32, PathBuf, bool)> {
        let (disk, mut files) = (self.world.machines[machine].disk.clone(), Vec::new());
        for log in self
            .world
            .logs(machine)
            .iter()
            .filter(|log| *log.topic == *TOPIC)
        {
            let directory = stored::directory(&disk, log);
            let mut names = disk.names(&directory).unwrap_or_default();
            names.retain(|name| name.ends_with(suffix));
            let last = names.last();
            files.extend(
                names
                    .iter()
                    .map(|name| (log.partition, directory.join(name), Some(name) != last)),
            );
        }
        files
    }
}
