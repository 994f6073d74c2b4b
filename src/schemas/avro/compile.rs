//! Turns a parsed schema into the tree for decoding and encoding: links references and applies logical types.

use super::logical::Logical;
use super::{Avro, Field, Type};
use crate::compatibility::avro::{self as parsed, Id, Kind, Lenient, check_distinct};
use crate::schema::Source;
use millstream_formats::internal::ColdCollect;
use std::collections::{BTreeMap, HashMap, HashSet};

impl Avro {
    /// Compiles the last source, which may use the types of the others.
    pub fn compile(sources: &[Source]) -> Result<Avro, String> {
        let texts: Vec<&str> = sources.iter().map(|it| it.text.as_str()).collect();
        let mut lenient = Lenient::default();
        let schema = parsed::Avro::parse_lenient(&texts, &mut lenient)?;
        let types = &schema.types[..];
        let named: Vec<Id> = (0..types.len())
            .filter(|id| types[*id].is_named())
            .collect();
        let mut indexes: BTreeMap<Id, usize> = named.iter().copied().zip(0..).cold_collect();
        // A forward reference means the last definition of its name.
        let by_name: HashMap<&str, usize> =
            named.iter().map(|id| types[*id].name()).zip(0..).collect();
        for (id, names) in &lenient.forward {
            let index = names.iter().find_map(|it| by_name.get(it.as_str()));
            let undefined = || format!("the type {} is not defined", names[0]);
            indexes.insert(*id, *index.ok_or_else(undefined)?);
        }
        let compiler = Compiler { types, indexes };
        types.iter().try_for_each(|it| compiler.check(&it.kind))?;
        let define = |id: Id| (types[id].name().to_owned(), compiler.definition(id));
        Ok(Avro {
            root: compiler.reference(schema.root),
            named: named.into_iter().map(define).collect(),
            elements: lenient.elements,
        })
    }
}

struct Compiler<'a> {
    types: &'a [parsed::Type],
    /// For named types and forward references, an index into `Avro::named`.
    indexes: BTreeMap<Id, usize>,
}

impl Compiler<'_> {
    /// Refuses duplicate fields, symbols and branches, and nested unions.
    fn check(&self, kind: &Kind) -> Result<(), String> {
        match kind {
            Kind::Record(it) => check_distinct("field", it.fields.iter().map(|it| &*it.name)),
            Kind::Enum(it) => check_distinct("symbol", it.symbols.iter().map(String::as_str)),
            Kind::Union(branches) if branches.len() > 1 => {
                let mut seen = HashSet::new();
                for id in branches {
                    let branch = &self.types[*id];
                    if matches!(&branch.kind, Kind::Union(inner) if inner.len() > 1) {
                        return Err("a union directly contains a union".into());
                    }
                    // Two definitions of one name are different branches, and so are bytes and a big decimal.
                    let is_big_decimal = matches!(branch.kind, Kind::Primitive("bytes"))
                        && matches!(Logical::of(branch, &Type::Bytes), Some(Logical::BigDecimal));
                    let named = self.indexes.contains_key(id).then_some(id);
                    if !seen.insert((branch.name(), named, is_big_decimal)) {
                        return Err(format!("the branch {} occurs twice", branch.name()));
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn reference(&self, id: Id) -> Type {
        let index = self.indexes.get(&id).copied();
        index.map_or_else(|| self.definition(id), Type::Named)
    }

    fn definition(&self, id: Id) -> Type {
        let field = |field: &parsed::Field| Field {
            name: field.name.clone(),
            kind: self.reference(field.type_id),
            default: (field.default.as_ref()).and_then(|it| it.as_str().map(str::to_owned)),
        };
        let base = match &self.types[id].kind {
            Kind::Primitive("boolean") => Type::Boolean,
            Kind::Primitive("int") => Type::Int,
            Kind::Primitive("long") => Type::Long,
            Kind::Primitive("float") => Type::Float,
            Kind::Primitive("double") => Type::Double,
            Kind::Primitive("bytes") => Type::Bytes,
            Kind::Primitive("string") => Type::String,
            Kind::Primitive(_) | Kind::Undefined => Type::Null,
            Kind::Fixed(size) => Type::Fixed(*size),
            Kind::Enum(it) => Type::Enum(it.symbols.clone()),
            Kind::Array(items) => Type::Array(Box::new(self.reference(*items))),
            Kind::Map(values) => Type::Map(Box::new(self.reference(*values))),
            Kind::Union(ids) => Type::Union(ids.iter().map(|id| self.reference(*id)).collect()),
            Kind::Record(it) => Type::Record(it.fields.iter().map(field).collect()),
        };
        match Logical::of(&self.types[id], &base) {
            Some(logical) => Type::Logical(logical, Box::new(base)),
            None => base,
        }
    }
}
