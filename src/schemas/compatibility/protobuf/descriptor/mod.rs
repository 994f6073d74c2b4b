//! Converts between a file and its `FileDescriptorProto`, which clients other than Java's send and ask for.
//!
//! As in Confluent's registry, a descriptor keeps the standard options and those of `confluent/meta.proto`. Other custom
//! options exist only in text.

mod decode;
mod encode;

use prost_reflect::{DescriptorPool, MessageDescriptor};
use protox::file::File;
use std::sync::LazyLock;

pub(super) use decode::decode;
pub(super) use encode::encode;

/// The wire format of Confluent's options. `params` is a map, which as a list keeps its order.
const META: &str = r#"
    syntax = "proto3";
    package confluent;
    import "google/protobuf/descriptor.proto";
    message Meta {
        message Param { string key = 1; string value = 2; }
        string doc = 1; repeated Param params = 2; repeated string tags = 3; repeated Rule rules = 4;
    }
    message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
    extend google.protobuf.FileOptions { Meta file_meta = 1088; }
    extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
    extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
    extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
    extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }
"#;

/// Google's well-known types, and Confluent's options.
pub(super) static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::global();
    let meta = File::from_source("confluent/meta.proto", META).expect("META is valid text");
    pool.add_file_descriptor_proto(meta.into())
        .expect("META is a valid file");
    pool
});

/// An option in a form that a descriptor has only while it is compiled.
const UNINTERPRETED: &str = "uninterpreted_option";

/// A message of `descriptor.proto`.
fn message_type(name: &str) -> MessageDescriptor {
    let found = POOL.get_message_by_name(&format!("google.protobuf.{name}"));
    found.expect("descriptor.proto has this message")
}
