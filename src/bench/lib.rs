//! Millstream's load generator.
