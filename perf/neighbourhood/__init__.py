"""The parts of perf/neighbours."""
