//! Reads a single controller's metadata log from its disk. A decision is seen the moment it is durable, before any broker
//! can act on it, and none is skipped.

use super::cluster::LOG_DIRS;
use crate::disk::SimDisk;
use millstream::batch::scan;
use millstream::metadata::{DIRECTORY, Image, State, parse_snapshot_name};
use std::collections::BTreeMap;
use std::path::Path;

/// A position in the log, with the state at that position.
#[derive(Default)]
pub struct MetadataLog {
    state: State,
    /// Bytes replayed, by segment name.
    positions: BTreeMap<String, usize>,
}

impl MetadataLog {
    /// A reader at the end of a controller's log, or of a broker's copy of it.
    pub fn load(disk: &SimDisk) -> MetadataLog {
        let directory = Path::new(LOG_DIRS[0]).join(DIRECTORY);
        let names = disk.names(&directory).unwrap_or_default();
        let state = names.iter().rev().find_map(|name| {
            let position = parse_snapshot_name(name)?;
            let bytes = disk.durable_from(&directory.join(name), 0);
            State::from_snapshot(&bytes, position).ok()
        });
        let mut log = MetadataLog {
            state: state.unwrap_or_default(),
            positions: BTreeMap::new(),
        };
        log.poll(disk);
        log
    }

    /// The offset after the last record that was read.
    pub fn end(&self) -> i64 {
        self.state.position.end.0
    }

    /// The image at the current position.
    pub fn image(&self) -> &Image {
        &self.state.image
    }

    /// The image after each batch that has become durable since the last call.
    pub fn poll(&mut self, disk: &SimDisk) -> Vec<Image> {
        let directory = Path::new(LOG_DIRS[0]).join(DIRECTORY);
        let mut images = Vec::new();
        for name in disk.names(&directory).unwrap_or_default() {
            if !name.ends_with(".log") {
                continue;
            }
            let path = directory.join(&name);
            let position = self.positions.entry(name).or_default();
            let bytes = disk.durable_from(&path, *position);
            for (start, header) in scan(&bytes) {
                let replayed = self.state.replay_log(&bytes[start..start + header.size()]);
                if replayed.unwrap_or_else(|fault| panic!("{fault}")) == 0 {
                    break;
                }
                *position += header.size();
                images.push(self.state.image.clone());
            }
        }
        images
    }
}
