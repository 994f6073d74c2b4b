"""Tiered storage in a directory, set up alike for Apache Kafka with Aiven's plugin and for the broker under test.

`tests/clients/setup.sh aiven` installs the plugin.
"""

from pathlib import Path

from .paths import CACHE


def properties(store: Path, replicas: int = 1, is_compressed: bool = False) -> dict[str, str]:
    """The broker properties for a store in that directory, which is created."""
    store.mkdir(parents=True, exist_ok=True)
    plugin = "io.aiven.kafka.tieredstorage"
    return {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": f"{plugin}.RemoteStorageManager",
        "remote.log.storage.manager.class.path": f"{CACHE}/aiven/*",
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rsm.config.storage.backend.class": f"{plugin}.storage.filesystem.FileSystemStorage",
        "rsm.config.storage.root": str(store),
        "rsm.config.chunk.size": str(4 << 20),
        "rsm.config.compression.enabled": str(is_compressed).lower(),
        "rlmm.config.remote.log.metadata.topic.num.partitions": "3",
        "rlmm.config.remote.log.metadata.topic.replication.factor": str(replicas),
        "rlmm.config.remote.log.metadata.topic.min.isr": str(min(replicas, 2)),
    }
