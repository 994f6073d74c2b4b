//! The Kafka client of Millstream's tools.
