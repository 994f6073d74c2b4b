//! Keeps the data on the volume that another image would have used.

use super::translation::Translation;
use crate::config::load::{Note, Place};
use std::path::{Path, PathBuf};

/// `log.dirs` in the file of Millstream's image.
const OWN: &str = "/var/lib/millstream";

/// The data directory of each image, and the topmost path at which a volume for it is mounted.
const OF_IMAGES: [(&str, &str); 4] = [
    ("/var/lib/kafka/data", "/var/lib/kafka"),
    ("/bitnami/kafka/data", "/bitnami"),
    // apache/kafka uses the first with its default file, and the second once any variable is set.
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
];

/// The volume that apache/kafka and Confluent declare. Millstream's image cannot declare it too: it would hide the data
/// in a volume at `/var/lib/kafka`.
const DECLARED_BY_KAFKA: &str = "/var/lib/kafka/data";

/// The folder on the image's volume that stands for `/`, for any other directory without a volume. It is hidden, because the
/// volume may be a log directory too.
const ROOT_ON_OWN: &str = ".root";

/// Where apache/kafka's data goes if a volume is mounted at `/tmp`.
const BELOW_TMP: &str = "/tmp/kafka-logs";

/// A line of `/proc/self/mountinfo`.
pub(super) struct Mount {
    pub(super) point: PathBuf,
    /// A volume that the engine made for this container. The next container usually gets a new one.
    is_anonymous: bool,
    is_in_memory: bool,
    is_overlay: bool,
}

impl Mount {
    pub(super) fn parse(line: &str) -> Option<Mount> {
        let mut fields = line.split(' ').skip(3);
        let (root, point) = (fields.next()?, fields.next()?);
        let is_id = |name: &str| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
        let volume = root.rsplit_once("/volumes/").map(|(_, rest)| rest);
        Some(Mount {
            point: point.into(),
            is_anonymous: volume.is_some_and(|it| is_id(it.trim_end_matches("/_data"))),
            is_in_memory: line.contains(" - tmpfs "),
            is_overlay: line.contains(" - overlay "),
        })
    }
}

/// In a container, moves new directories that no volume would hold to the image's own, and warns of those that stay without
/// one. Some runtimes create no volume for an image that declares one.
pub(super) fn keep_on_volumes(translation: &mut Translation<'_>) {
    let root = translation.mount_at(Path::new("/"));
    if !translation.is_mount_point(Path::new(OWN)) && !root.is_some_and(|it| it.is_overlay) {
        return;
    }
    let has_log_dirs = translation.settings.explicit("log.dirs").is_some();
    let for_logs = if has_log_dirs { "log.dirs" } else { "log.dir" };
    for property in [for_logs, "metadata.log.dir"] {
        let Some(place) = translation.settings.place(property).cloned() else {
            continue;
        };
        let given: Vec<String> = (translation.list(property).into_iter())
            .map(str::to_owned)
            .collect();
        let kept: Vec<String> = (given.iter())
            .map(|directory| keep_on_volume(translation, directory))
            .collect();
        if kept != given {
            (translation.settings).set(place, property.into(), kept.join(","));
        }
    }
}

fn keep_on_volume(translation: &mut Translation<'_>, directory: &str) -> String {
    let path = Path::new(directory);
    // Where the data is while no volume is mounted for it.
    let below_own = match path.strip_prefix(DECLARED_BY_KAFKA) {
        Ok(rest) => Ok(rest.to_owned()),
        Err(_) => path
            .strip_prefix("/")
            .map(|rest| Path::new(ROOT_ON_OWN).join(rest)),
    };
    let substitute = below_own.ok().map(|rest| {
        let components = Path::new(OWN).components().chain(rest.components());
        components.collect::<PathBuf>().display().to_string()
    });
    let substitute = substitute.filter(|_| {
        translation.is_mount_point(Path::new(OWN)) && !has_data(translation, directory)
    });
    let mut below_root = path.ancestors().filter(|it| it.parent().is_some());
    if path.is_relative() || below_root.any(|it| translation.is_mount_point(it)) {
        if let Some(former) = substitute.filter(|it| has_data(translation, it)) {
            translation.notes.push(Note::Warn(format!(
                "{directory} is empty, and the data in {former} is not used: to keep it, remove the new volume's \
                 mount, or stop the node and move the data there"
            )));
        }
        return directory.to_owned();
    }
    if let Some(substitute) = substitute {
        translation.notes.push(Note::Info(format!(
            "no volume is mounted at {directory}: using {substitute}, on the image's volume"
        )));
        return substitute;
    }
    translation.notes.push(Note::Warn(format!(
        "{directory} is not on a volume: its data is lost when the container is recreated"
    )));
    directory.to_owned()
}

fn has_data(translation: &Translation<'_>, directory: &str) -> bool {
    let meta = Path::new(directory).join("meta.properties");
    translation.files.read(&meta).is_ok()
}

/// Whether the user has mounted a lasting volume at `/tmp`, and none in place of the image's.
fn is_tmp_for_data(translation: &Translation<'_>) -> bool {
    let at = |point: &str| translation.mount_at(Path::new(point));
    at(OWN).is_some_and(|own| own.is_anonymous)
        && at("/tmp").is_some_and(|tmp| !tmp.is_anonymous && !tmp.is_in_memory)
}

/// Unless `log.dirs` was chosen, sets it to the directory that has data, or else to the one on a volume.
pub(super) fn choose_directory(translation: &mut Translation<'_>) -> Result<(), String> {
    if !translation.is_image_default("log.dirs", OWN) {
        return Ok(());
    }
    let is_on_volume = |directory: &str, top: &str| {
        let ancestors = Path::new(directory).ancestors();
        (ancestors.take_while(|path| path.starts_with(top)))
            .any(|path| translation.is_mount_point(path))
    };
    // `log.dir` is only a candidate: Confluent's image ignores it.
    let log_dir = translation.settings.explicit("log.dir").map(str::to_owned);
    let mut provided: Vec<String> = log_dir.iter().cloned().collect();
    let mut all = provided.clone();
    for (directory, top) in OF_IMAGES {
        if log_dir.as_deref().map(Path::new) != Some(Path::new(directory)) {
            all.push(directory.to_owned());
            provided.extend(is_on_volume(directory, top).then(|| directory.to_owned()));
        }
    }
    if translation.settings.explicit("log.dirs").is_some() && !all.iter().any(|it| it == OWN) {
        all.push(OWN.to_owned());
    }
    if provided.is_empty() && is_tmp_for_data(translation) {
        provided.push(BELOW_TMP.to_owned());
    }
    all.retain(|directory| has_data(translation, directory));
    let (candidates, one, several) = match all.is_empty() {
        true => (provided.clone(), "is on a volume", "are provided for data"),
        false => (all, "has data", "have data"),
    };
    let chosen = match candidates.as_slice() {
        [] => return Ok(()),
        [only] => only,
        _ => {
            return Err(format!(
                "{} {several}: choose with KAFKA_LOG_DIRS",
                candidates.join(" and ")
            ));
        }
    };
    for unused in provided.iter().filter(|directory| *directory != chosen) {
        translation.notes.push(Note::Warn(format!(
            "{unused} is not used, because the data is in {chosen}: choose with KAFKA_LOG_DIRS"
        )));
    }
    if Some(chosen) == log_dir.as_ref() {
        translation.settings.remove("log.dirs");
    } else if chosen != OWN {
        let line = format!("no variable sets log.dirs: using {chosen}, which {one}");
        translation.notes.push(Note::Info(line));
        let settings = &mut translation.settings;
        settings.set(Place::Default, "log.dirs".into(), chosen.clone());
    }
    Ok(())
}
