//! A store in a directory, whose paths are the keys.
//!
//! An object is written beside its place, synced and renamed, and then its folders are synced: the local segment may be
//! deleted as soon as `put` returns. The root is never created, so that a missing volume is not an empty bucket.

mod direct;

use super::{ObjectInfo, ObjectStore, Page, check_key, read_source};
use crate::keys::is_topic_folder;
use crate::{Error, ErrorKind, Result};
use direct::Transfer;
use millstream_formats::internal::ColdSort;
use std::fs::{self, File};
use std::io::{self, ErrorKind as IoKind, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Ends the name of an object that is being written. Deleting the object also deletes this file, which a crash leaves.
const PARTIAL: &str = ".partial";

/// Each page reads its folders again, so pages are large.
const PAGE_OBJECTS: usize = if cfg!(test) { 3 } else { 20_000 };

/// A deletion removes empty folders, and can do so between a writer's `mkdir` and `open`.
const CREATE_ATTEMPTS: u32 = 4;

/// The permissions of users who are neither a file's owner nor in its group.
const OTHERS: u32 = 0o007;

#[derive(Debug)]
pub(crate) struct DirectoryStore {
    root: PathBuf,
    /// The file system on which the root was first seen.
    device: OnceLock<u64>,
    /// The key prefix, below which the topics' folders are.
    prefix: String,
}

impl DirectoryStore {
    pub(crate) fn new(root: PathBuf, prefix: &str) -> DirectoryStore {
        DirectoryStore {
            root,
            device: OnceLock::new(),
            prefix: prefix.to_owned(),
        }
    }

    /// Takes other users' access to the topics that an earlier release has uploaded. Only a folder's owner can do that, so
    /// a failure is left to the broker that has created it.
    fn close_topics(&self) {
        let (parent, start) = self.prefix.rsplit_once('/').unwrap_or(("", &self.prefix));
        let entries = fs::read_dir(self.root.join(parent)).into_iter();
        for entry in entries.flatten().flatten() {
            let name = entry.file_name();
            let name = name.to_str().and_then(|it| it.strip_prefix(start));
            if name.is_some_and(is_topic_folder)
                && let Ok(folder) = entry.metadata()
                && folder.is_dir()
                && folder.mode() & OTHERS != 0
            {
                let closed = fs::Permissions::from_mode(folder.mode() & !OTHERS);
                let _ = fs::set_permissions(entry.path(), closed);
            }
        }
    }

    /// Fails if the root is gone, or has become the empty mount point of its volume.
    fn check_root(&self) -> Result<()> {
        let missing = |why: &str| {
            let message = format!(
                "the storage directory {} {why}; is its volume mounted?",
                self.root.display()
            );
            Err(Error::new(ErrorKind::MissingBucket, message))
        };
        let device = match fs::metadata(&self.root) {
            Ok(root) if root.is_dir() => root.dev(),
            Ok(_) => return missing("is not a directory"),
            Err(error) if is_absent(&error) => return missing("does not exist"),
            Err(error) => return Err(failure("open", &self.root, &error)),
        };
        let is_empty =
            || fs::read_dir(&self.root).is_ok_and(|mut entries| entries.next().is_none());
        let first_device = self.device.get_or_init(|| {
            self.close_topics();
            device
        });
        if *first_device != device && is_empty() {
            return missing("is now empty and on another file system");
        }
        Ok(())
    }

    fn path(&self, key: &str) -> Result<PathBuf> {
        check_key(key)?;
        self.check_root()?;
        Ok(self.root.join(key))
    }

    /// The folders of a key below the root, outermost first.
    fn folders<'a>(&'a self, key: &'a str) -> impl DoubleEndedIterator<Item = PathBuf> + 'a {
        key.match_indices('/')
            .map(|(end, _)| self.root.join(&key[..end]))
    }

    /// Opens an empty file for the object, which no other writer has.
    fn create(&self, key: &str, partial: &Path) -> io::Result<File> {
        let open = || {
            for folder in self.folders(key) {
                match fs::DirBuilder::new().mode(0o777 & !OTHERS).create(folder) {
                    Err(error) if error.kind() != IoKind::AlreadyExists => return Err(error),
                    _ => {}
                }
            }
            File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o666 & !OTHERS)
                .open(partial)
        };
        let mut attempts = 1;
        let file = loop {
            match open() {
                Err(error) if error.kind() == IoKind::NotFound && attempts < CREATE_ATTEMPTS => {
                    attempts += 1
                }
                opened => break opened?,
            }
        };
        // Some network file systems have no locks. Brokers never write one key twice, so that does no harm.
        let is_locked = matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock));
        if is_locked || file.metadata()?.ino() != fs::metadata(partial)?.ino() {
            return Err(io::Error::other("another upload is writing it"));
        }
        file.set_len(0)?;
        Ok(file)
    }

    fn sync_folders(&self, key: &str) -> io::Result<()> {
        let mut folders = self.folders(key).rev().chain([self.root.clone()]);
        folders.try_for_each(|folder| File::open(folder)?.sync_all())
    }

    /// Adds the objects in a folder, whose keys begin with `folder`, until the page is full.
    fn walk(
        &self,
        folder: &str,
        prefix: &str,
        after: &str,
        objects: &mut Vec<ObjectInfo>,
    ) -> io::Result<()> {
        let entries = match fs::read_dir(self.root.join(folder)) {
            Err(error) if is_absent(&error) => return Ok(()),
            entries => entries?,
        };
        let mut keys = Vec::new();
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name
                .to_str()
                .filter(|&name| !name.ends_with(PARTIAL) && name != "lost+found")
            else {
                continue;
            };
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            let key = format!("{folder}{name}{}", if is_folder { "/" } else { "" });
            if key.starts_with(prefix) && (*key > *after || is_folder && after.starts_with(&key)) {
                keys.push(key);
            }
        }
        keys.cold_sort();
        for key in keys {
            if objects.len() == PAGE_OBJECTS {
                break;
            }
            if key.ends_with('/') {
                self.walk(&key, prefix, after, objects)?;
                continue;
            }
            match fs::metadata(self.root.join(&key)) {
                Ok(file) => objects.push(ObjectInfo {
                    key,
                    size: file.len(),
                    modified_ms: file
                        .mtime()
                        .saturating_mul(1000)
                        .saturating_add(file.mtime_nsec() / 1_000_000),
                }),
                Err(error) if is_absent(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl ObjectStore for DirectoryStore {
    fn put(&self, key: &str, size: u64, source: &mut dyn Read) -> Result<()> {
        let path = self.path(key)?;
        let partial = self.root.join(format!("{key}{PARTIAL}"));
        let failed = |error| failure("write", &path, &error);
        let file = self.create(key, &partial).map_err(failed)?;
        let mut write = || {
            let (mut transfer, mut position) = (Transfer::new(&file, size), 0);
            while position < size {
                let part = transfer.buffer(size - position);
                read_source(source, part)?;
                let length = part.len();
                transfer.write(position, length).map_err(failed)?;
                position += length as u64;
            }
            file.sync_all().map_err(failed)?;
            fs::rename(&partial, &path).map_err(failed)
        };
        if let Err(error) = write() {
            let _ = fs::remove_file(&partial);
            return Err(error);
        }
        self.sync_folders(key).map_err(failed)
    }

    fn get(&self, key: &str, range: Option<Range<u64>>, sink: &mut dyn Write) -> Result<u64> {
        let path = self.path(key)?;
        let failed = |error| failure("read", &path, &error);
        let file = File::open(&path).map_err(|error| {
            if !is_absent(&error) {
                return failed(error);
            }
            let message = format!("cannot read {}: the object does not exist", path.display());
            Error::new(ErrorKind::MissingObject, message)
        })?;
        let range = range.unwrap_or(0..u64::MAX);
        let end = range.end.min(file.metadata().map_err(failed)?.len());
        let size = end.saturating_sub(range.start);
        let (mut transfer, mut position) = (Transfer::new(&file, size), range.start);
        while position < end {
            let part = transfer.read(position..end).map_err(failed)?;
            sink.write_all(part).map_err(Error::local)?;
            position += part.len() as u64;
        }
        Ok(size)
    }

    fn delete(&self, key: &str) -> Result<()> {
        let path = self.path(key)?;
        let ignore_absence = |result: io::Result<()>| match result {
            Err(error) if !is_absent(&error) => Err(failure("delete", &path, &error)),
            _ => Ok(()),
        };
        ignore_absence(fs::remove_file(self.root.join(format!("{key}{PARTIAL}"))))?;
        ignore_absence(fs::remove_file(&path).and_then(|()| self.sync_folders(key)))?;
        // Stops at the first folder that is not empty.
        let _ = self.folders(key).rev().try_for_each(fs::remove_dir);
        Ok(())
    }

    fn list(&self, prefix: &str, page: Option<&str>) -> Result<Page> {
        check_key(&format!("{prefix}*"))?;
        self.check_root()?;
        let folder = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
        let mut objects = Vec::new();
        self.walk(folder, prefix, page.unwrap_or(""), &mut objects)
            .map_err(|error| failure("list", &self.root.join(prefix), &error))?;
        Ok(Page::up_to(PAGE_OBJECTS, objects))
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), IoKind::NotFound | IoKind::NotADirectory)
}

fn failure(operation: &str, path: &Path, error: &io::Error) -> Error {
    let kind = match error.kind() {
        IoKind::PermissionDenied | IoKind::ReadOnlyFilesystem => ErrorKind::Denied,
        _ => ErrorKind::Retriable,
    };
    Error::new(
        kind,
        format!("cannot {operation} {}: {error}", path.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Scratch(DirectoryStore);

    impl Scratch {
        fn new(name: &str) -> Scratch {
            let root =
                std::env::temp_dir().join(format!("millstream-{}-{name}", std::process::id()));
            fs::create_dir(&root).unwrap();
            Scratch(DirectoryStore::new(root, ""))
        }

        fn put(&self, key: &str, bytes: &[u8]) -> Result<()> {
            self.0.put(key, bytes.len() as u64, &mut &*bytes)
        }

        fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
            let mut bytes = Vec::new();
            assert_eq!(self.0.get(key, range, &mut bytes)?, bytes.len() as u64);
            Ok(bytes)
        }

        fn keys(&self, prefix: &str) -> Vec<String> {
            let mut page = self.0.list(prefix, None).unwrap();
            let mut objects = page.objects;
            while let Some(next) = page.next {
                page = self.0.list(prefix, Some(&next)).unwrap();
                objects.extend(page.objects);
            }
            objects.into_iter().map(|object| object.key).collect()
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0.root);
        }
    }

    #[test]
    fn ranges_are_limited_to_the_object() {
        let store = Scratch::new("ranges");
        let bytes: Vec<u8> = (0..600_000).map(|n: u32| (n % 251) as u8).collect();
        store.put("a/b", &bytes).unwrap();
        assert_eq!(store.get("a/b", None).unwrap(), bytes);
        assert_eq!(store.get("a/b", Some(5..700_000)).unwrap(), bytes[5..]);
        for (start, end) in [
            (4095, 4097),
            (4096, 266_240),
            (1, 262_146),
            (599_999, 600_000),
        ] {
            let part = store.get("a/b", Some(start as u64..end as u64)).unwrap();
            assert_eq!(part, bytes[start..end]);
        }
        assert!(store.get("a/b", Some(700_000..700_001)).unwrap().is_empty());
        assert_eq!(
            store.get("a/c", None).unwrap_err().kind(),
            ErrorKind::MissingObject
        );
    }

    #[test]
    fn failed_upload_leaves_the_previous_object() {
        let store = Scratch::new("atomic");
        store.put("a/b", b"old").unwrap();
        assert_eq!(
            store
                .0
                .put("a/b", 9, &mut &b"short"[..])
                .unwrap_err()
                .kind(),
            ErrorKind::Local
        );
        assert_eq!(store.get("a/b", None).unwrap(), b"old");
        assert_eq!(fs::read_dir(store.0.root.join("a")).unwrap().count(), 1);
    }

    #[test]
    fn deletion_removes_an_interrupted_upload_and_empty_folders() {
        let store = Scratch::new("delete");
        drop(
            store
                .0
                .create("a/b/c", &store.0.root.join("a/b/c.partial"))
                .unwrap(),
        );
        assert!(store.keys("").is_empty());
        store.0.delete("a/b/c").unwrap();
        assert_eq!(fs::read_dir(&store.0.root).unwrap().count(), 0);
    }

    #[test]
    fn pages_are_in_the_byte_order_of_the_keys() {
        let store = Scratch::new("pages");
        let keys = ["a-b/1", "a.x", "a/1/x", "a/1/y", "a/10/x", "a/2", "a0", "b"];
        for key in keys.iter().rev() {
            store.put(key, b"").unwrap();
        }
        assert_eq!(store.keys(""), keys);
        assert_eq!(store.keys("a/1"), keys[2..5]);
        assert!(store.keys("c/").is_empty());
    }

    #[test]
    fn missing_root_is_not_an_empty_bucket() {
        let store = Scratch::new("missing");
        fs::remove_dir(&store.0.root).unwrap();
        let unmounted = Scratch::new("unmounted");
        unmounted.0.device.set(u64::MAX).unwrap();
        for store in [&store, &unmounted] {
            let results = [
                store.put("a/b", b""),
                store.get("a/b", None).map(drop),
                store.0.delete("a/b"),
                store.0.list("", None).map(drop),
            ];
            assert_eq!(
                results.map(|result| result.unwrap_err().kind()),
                [ErrorKind::MissingBucket; 4]
            );
        }
        assert!(!store.0.root.exists());
    }

    #[test]
    fn keys_stay_below_the_root() {
        let store = Scratch::new("escape");
        store.put("a/b", b"x").unwrap();
        for key in [
            "a/../a/b",
            "a//b",
            store.0.root.join("a/b").to_str().unwrap(),
        ] {
            assert_eq!(
                store.get(key, None).unwrap_err().kind(),
                ErrorKind::Unsupported
            );
        }
    }

    #[test]
    fn other_users_can_read_neither_new_objects_nor_earlier_topics() {
        let store = Scratch::new("modes");
        let earlier = format!("old-{}", "A".repeat(22));
        for name in [&earlier, "foreign"] {
            let folder = store.0.root.join(name);
            fs::create_dir(&folder).unwrap();
            fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).unwrap();
        }
        store.put("new/object", b"record").unwrap();
        let access = [&earlier, "new", "new/object", "foreign"]
            .map(|name| fs::metadata(store.0.root.join(name)).unwrap().mode() & OTHERS);
        assert_eq!(access, [0, 0, 0, 0o5]);
    }
}
