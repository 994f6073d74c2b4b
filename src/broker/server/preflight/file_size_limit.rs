//! The process's limit on the size of a file (RLIMIT_FSIZE).
//!
//! Partitions roll their segments within it (`shard_env::log_config`). Any other write beyond it fails with EFBIG.

use crate::config::BrokerConfig;
use crate::sys;

/// Notes the limit in the configuration, and warns if it is below the size that the settings give a file.
pub(super) fn apply(config: BrokerConfig) -> BrokerConfig {
    let Some(limit) = sys::rlimit::file_bytes() else {
        return config;
    };
    let segment_bytes = u64::from(config.topic_defaults.segment_bytes);
    let journal_bytes = (config.journal_bytes()).map_or(0, |it| it * u64::from(config.shards));
    let needs = [
        (
            config.is_broker() && limit < segment_bytes,
            format!("segments roll at that size instead of {segment_bytes} bytes"),
        ),
        (
            config.is_broker() && limit < journal_bytes,
            "a journal cannot reach millstream.journal.bytes for each shard".to_owned(),
        ),
        (
            config.is_controller() && limit < config.metadata_segment_bytes.into(),
            "the metadata log fails before it reaches metadata.log.segment.bytes".to_owned(),
        ),
    ];
    let effects = needs.into_iter().filter(|(applies, _)| *applies);
    let effects = Vec::from_iter(effects.map(|(_, effect)| effect));
    if !effects.is_empty() {
        warn!(
            "files are limited to {limit} bytes: {}. Raise the limit (ulimit -f, LimitFSIZE= of a systemd unit)",
            effects.join("; ")
        );
    }
    config.with_file_bytes_max(limit)
}
