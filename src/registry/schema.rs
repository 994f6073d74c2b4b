//! A schema as the registry stores it: text that is parsed only when a request needs it.

use crate::contract::Contract;
use crate::limits::ENTRY_BYTES;
use md5::{Digest, Md5};
use millstream_schemas::SchemaType;
use std::borrow::Cow;
use std::sync::OnceLock;

pub use millstream_schemas::Reference;

pub type Guid = [u8; 16];

const TYPES: [(&str, SchemaType); 3] = [
    ("AVRO", SchemaType::Avro),
    ("JSON", SchemaType::Json),
    ("PROTOBUF", SchemaType::Protobuf),
];

/// The name of a schema's type. The topic may have others than ours, because Confluent's registry takes plugins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TypeName(Cow<'static, str>);

impl TypeName {
    pub fn new(name: Option<&str>) -> TypeName {
        let name = name.filter(|name| !name.is_empty()).unwrap_or("AVRO");
        let known = TypeName::supported().find(|known| *known == name);
        TypeName(known.map_or_else(|| name.to_owned().into(), Cow::Borrowed))
    }

    pub fn supported() -> impl Iterator<Item = &'static str> {
        TYPES.iter().map(|(name, _)| *name)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_avro(&self) -> bool {
        self.0 == "AVRO"
    }

    pub fn is_protobuf(&self) -> bool {
        self.0 == "PROTOBUF"
    }

    pub fn parser(&self) -> Result<SchemaType, String> {
        let known = TYPES.iter().find(|(name, _)| *name == self.0);
        let unknown = || format!("the type '{:.40}' is not AVRO, JSON or PROTOBUF", self.0);
        known.map(|(_, kind)| *kind).ok_or_else(unknown)
    }
}

/// What an id stands for.
#[derive(Clone, PartialEq, Debug)]
pub struct Content {
    pub kind: TypeName,
    pub text: String,
    pub references: Vec<Reference>,
    pub contract: Contract,
}

impl Content {
    /// The digest that Confluent's registry and clients compute.
    pub fn guid(&self) -> Guid {
        let mut md5 = Md5::new();
        md5.update(&self.text);
        for reference in &self.references {
            md5.update(&reference.name);
            md5.update(&reference.subject);
            md5.update(reference.version.to_be_bytes());
        }
        self.contract.hash(&mut md5);
        md5.finalize().into()
    }
}

/// Hashes of a schema's texts.
#[derive(Clone, Copy, Debug)]
pub struct Fingerprint {
    pub canonical: u64,
    pub normalized: u64,
    /// Of the normalized text with the types of its references, if it is Avro.
    pub resolved: Option<u64>,
    /// It tells only Protobuf schemas apart.
    pub meaning: MeaningHash,
}

/// Hashes of the parts of a [`millstream_schemas::Meaning`].
#[derive(Clone, Copy, Debug)]
pub struct MeaningHash {
    pub content: u64,
    pub order: u64,
}

/// Content that versions share.
#[derive(Debug)]
pub struct Schema {
    pub content: Content,
    /// Confluent stores it if it does not follow from the content, whose sensitive metadata is then encrypted.
    pub guid: Guid,
    /// Set by the first lookup that needs it.
    pub fingerprint: OnceLock<Fingerprint>,
    /// Its size in memory, by estimate.
    pub bytes: usize,
}

impl Schema {
    pub fn new(content: Content, guid: Option<Guid>) -> Schema {
        let references = content.references.iter();
        let references = references.map(|it| ENTRY_BYTES + it.name.len() + 2 * it.subject.len());
        let texts = content.text.len() + content.kind.as_str().len();
        Schema {
            guid: guid.unwrap_or_else(|| content.guid()),
            fingerprint: OnceLock::new(),
            bytes: texts + references.sum::<usize>() + content.contract.bytes(),
            content,
        }
    }
}

/// A subject's name without the prefix of the default context. `None` if it is in another context.
pub fn in_default_context(subject: &str) -> Option<&str> {
    let name = subject.strip_prefix(":.:").unwrap_or(subject);
    (!name.starts_with(":.")).then_some(name)
}
