"""Reads a broker's Prometheus metrics."""

import re
import urllib.request

BY_SHARD = r"shard=[^}]*"


def scrape(address: str) -> str:
    with urllib.request.urlopen(f"http://{address}/metrics", timeout=60) as page:
        return page.read().decode()


def samples(address: str, metric: str, labels: str = ".*") -> list[float]:
    """The values of the series that have no labels, or labels that match. Both arguments are regular expressions."""
    return list(map(float, re.findall(rf"^{metric}(?:{{{labels}}})? (\S+)$", scrape(address), re.MULTILINE)))
