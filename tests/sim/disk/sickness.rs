//! Failed reads, writes that hang, and bits that flip in place.

use super::{Inode, SimDisk, State, errno};
use crate::weather::DiskWeather;
use millstream::io::File;
use std::io::Result;
use std::path::Path;

impl SimDisk {
    /// Changes some of the delays and faults.
    pub fn change_weather(&self, change: impl FnOnce(&mut DiskWeather)) {
        change(&mut self.state().weather);
    }

    /// How many times the broker has seen EIO.
    pub fn io_errors(&self) -> u64 {
        self.state().io_errors
    }

    /// Whether a write to the file hangs now.
    pub fn hangs_at_file(&self, file: &File) -> bool {
        let state = self.state();
        state.weather.hanging.holds(state.now_us) && state.is_file_faulty(file)
    }

    /// Whether a change of that name hangs now.
    pub fn hangs_at_path(&self, path: &Path) -> bool {
        let state = self.state();
        state.weather.hanging.holds(state.now_us)
            && (state
                .find(path)
                .or_else(|_| Ok::<_, std::io::Error>(state.place(path)?.0)))
            .is_ok_and(|inode| state.is_faulty(inode))
    }

    /// Flips these bits of a byte, in the page cache and on the device.
    pub fn flip(&self, path: &Path, position: usize, bits: u8) {
        let mut state = self.state();
        let inode = state.find(path).expect("the file exists");
        let Some(Inode::File(file)) = state.inodes.get_mut(&inode) else {
            panic!("{path:?} is not a file");
        };
        file.written[position] ^= bits;
        if let Some(durable) = file.durable.get_mut(position) {
            *durable ^= bits;
        }
        *file.flips.entry(position).or_default() ^= bits;
    }

    /// The positions of a file that have flipped bits.
    pub fn flips(&self, path: &Path) -> Vec<(usize, u8)> {
        let state = self.state();
        match state.find(path).map(|inode| &state.inodes[&inode]) {
            Ok(Inode::File(file)) => file.flips.clone().into_iter().collect(),
            _ => Vec::new(),
        }
    }

    /// The content of a file as the broker has written it.
    pub fn content_without_flips(&self, path: &Path) -> Result<Vec<u8>> {
        let mut content = self.content(path)?;
        for (position, bits) in self.flips(path) {
            content[position] ^= bits;
        }
        Ok(content)
    }
}

impl State {
    pub(super) fn check_read(&mut self, file: &File) -> Result<()> {
        let is_due = self
            .weather
            .read_error_at_us
            .is_some_and(|at_us| at_us <= self.now_us);
        if !is_due || !self.is_file_faulty(file) {
            return Ok(());
        }
        self.weather.read_error_at_us = None;
        self.errors += 1;
        self.io_errors += 1;
        Err(errno(libc::EIO))
    }
}
