//! Failed reads, writes that hang, bits that flip in place, and files that lose their end or vanish.

use super::{Inode, SECTOR, SimDisk, State, errno};
use crate::weather::DiskWeather;
use millstream::io::File;
use std::io::Result;
use std::path::{Path, PathBuf};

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

    /// Truncates a file that no process has open, in the page cache and on the device.
    pub fn shorten(&self, path: &Path, length: usize) {
        let mut state = self.state();
        let inode = state.find(path).expect("the file exists");
        let Some(Inode::File(file)) = state.inodes.get_mut(&inode) else {
            panic!("{path:?} is not a file");
        };
        file.written.truncate(length);
        file.durable.truncate(length);
        file.dirty.retain(|sector| sector * SECTOR < length);
        file.flips.split_off(&length);
    }

    /// Durably removes a file, or a directory with its contents, if it exists.
    pub fn remove(&self, path: &Path) {
        let mut state = self.state();
        let (parent, name) = state.place(path).expect("the parent exists");
        let parent = state.directory(parent).expect("a directory");
        parent.entries.remove(&name);
        parent.durable.remove(&name);
        for change in &mut parent.changes {
            change.retain(|(changed, _)| *changed != name);
        }
    }

    /// Durably moves a file or a directory within the file system, over any of that name. Its content is not synced.
    pub fn relink(&self, from: &Path, to: &Path) {
        let inode = self.state().find(from).expect("the source exists");
        self.remove(from);
        self.remove(to);
        let mut state = self.state();
        let (parent, name) = state.place(to).expect("the parent exists");
        let parent = state.directory(parent).expect("a directory");
        parent.entries.insert(name.clone(), inode);
        parent.durable.insert(name, inode);
    }

    /// All files at or below a path that exists.
    pub fn files(&self, path: &Path) -> Vec<PathBuf> {
        match self.names(path) {
            Some(names) => names
                .iter()
                .flat_map(|name| self.files(&path.join(name)))
                .collect(),
            None => vec![path.to_owned()],
        }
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
        if let Some(number) = self.next_read_errno.take() {
            return Err(errno(number));
        }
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
