//! Parses and validates an Avro schema.

use super::lenient::{self, Lenient};
use super::{Avro, Enum, Field, Id, Kind, Name, Naming, PRIMITIVES, Properties, Record, Type};
use crate::compatibility::document::{Dialect, Documents, Json, too_deep};
use crate::compatibility::limits::{Counter, JSON_DEPTH_MAX, STEPS_MAX, Strictness};
use crate::compatibility::{Dependency, in_reference};
use crate::limits::{ELEMENTS_MAX, NAME_BYTES_MAX};
use std::collections::{HashMap, HashSet};

const TYPE_ATTRIBUTES: [&str; 10] = [
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
];
const FIELD_ATTRIBUTES: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

impl Avro {
    pub fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<Avro, String> {
        let mut parser = Parser::new(strictness, None);
        let referenced = dependencies
            .iter()
            .map(|it| parser.document(it.text).map_err(in_reference(it)));
        let referenced = referenced.collect::<Result<_, _>>()?;
        parser.strictness = strictness;
        parser.unchecked.clear();
        let root = parser.document(text)?;
        parser.finish()?;
        Ok(Avro {
            types: parser.types,
            root,
            referenced,
        })
    }

    /// Parses the last text, which may use the types of the others. Forward references stay unresolved.
    pub fn parse_lenient(texts: &[&str], state: &mut Lenient) -> Result<Avro, String> {
        let mut parser = Parser::new(Strictness::Stored, Some(state));
        let mut roots = Vec::new();
        for text in texts {
            roots.push(parser.schema(&lenient::document(text)?, "")?);
        }
        Ok(Avro {
            types: parser.types,
            root: roots.pop().ok_or("there is no schema")?,
            referenced: roots,
        })
    }
}

struct Parser<'a> {
    documents: Documents,
    types: Vec<Type>,
    /// The named types that were defined or used.
    ids: HashMap<Name, Id>,
    /// Those whose definition has begun.
    defined: HashSet<Name>,
    /// The definitions whose defaults are checked once all types are known.
    unchecked: Vec<Id>,
    elements: Counter,
    steps: Counter,
    /// References are stored schemas.
    strictness: Strictness,
    lenient: Option<&'a mut Lenient>,
    enclosing_records: usize,
}

impl Parser<'_> {
    fn new(limits: Strictness, lenient: Option<&mut Lenient>) -> Parser<'_> {
        Parser {
            documents: Documents::new(Dialect::Avro, limits),
            types: Vec::new(),
            ids: HashMap::new(),
            defined: HashSet::new(),
            unchecked: Vec::new(),
            elements: Counter::new(ELEMENTS_MAX, "types, fields and symbols", limits),
            steps: Counter::new(STEPS_MAX, "steps to check its defaults", limits),
            strictness: Strictness::Stored,
            lenient,
            enclosing_records: 0,
        }
    }

    fn document(&mut self, text: &str) -> Result<Id, String> {
        let schema = self.documents.parse(text, self.strictness)?;
        self.schema(&schema, "")
    }

    fn schema(&mut self, schema: &Json, namespace: &str) -> Result<Id, String> {
        if let Some(lenient) = &mut self.lenient {
            lenient.count(self.enclosing_records)?;
        }
        let may_be_type = self.lenient.is_none() || schema.get("type").is_some();
        let keyword = match schema {
            Json::String(name) => name,
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) if may_be_type => match member(schema, "type")? {
                // Other parsers than Java's accept a whole schema there.
                inner @ (Json::Object(_) | Json::Array(_))
                    if self.strictness == Strictness::Stored =>
                {
                    return self.schema(inner, namespace);
                }
                _ => text(schema, "type")?,
            },
            _ => return Err(format!("{} is not a type", schema.excerpt())),
        };
        let primitive = PRIMITIVES.into_iter().find(|it| *it == keyword);
        let kind = match (primitive, keyword) {
            (Some(name), _) => Kind::Primitive(name),
            _ if !schema.is_object() => return self.reference(keyword, namespace),
            (_, "array") => Kind::Array(self.schema(member(schema, "items")?, namespace)?),
            (_, "map") => Kind::Map(self.schema(member(schema, "values")?, namespace)?),
            (_, "record" | "error" | "enum" | "fixed") => {
                return self.definition(schema, keyword, namespace);
            }
            _ => return self.reference(keyword, namespace),
        };
        Ok(self.add(kind, properties(schema, &TYPE_ATTRIBUTES)))
    }

    fn add(&mut self, kind: Kind, properties: Properties) -> Id {
        self.types.push(Type {
            kind,
            naming: None,
            properties,
        });
        self.types.len() - 1
    }

    fn union(&mut self, branches: &[Json], namespace: &str) -> Result<Id, String> {
        self.elements.add(branches.len())?;
        let mut ids = Vec::with_capacity(branches.len());
        for branch in branches {
            let is_union = branch.as_array().is_some();
            self.strictness
                .require(!is_union, || "a union directly contains a union".into())?;
            ids.push(self.schema(branch, namespace)?);
        }
        self.require_distinct("branch", ids.iter().map(|id| self.types[*id].name()))?;
        Ok(self.add(Kind::Union(ids), Vec::new()))
    }

    fn reference(&mut self, name: &str, namespace: &str) -> Result<Id, String> {
        let error = || format!("the type {name:.80} begins with a dot");
        self.strictness.require(!name.starts_with('.'), error)?;
        let (inner, outer) = (self.full_name(name, namespace)?, self.full_name(name, "")?);
        if let Some(lenient) = &mut self.lenient
            && !self.defined.contains(&inner)
        {
            lenient.forward.insert(self.types.len(), [inner.0, outer.0]);
            return Ok(self.add(Kind::Undefined, Vec::new()));
        }
        let is_outer = !self.defined.contains(&inner) && self.defined.contains(&outer);
        self.id_of(if is_outer { outer } else { inner })
    }

    fn full_name(&self, name: &str, namespace: &str) -> Result<Name, String> {
        let full = Name::new(name, namespace);
        if self.lenient.is_none() {
            return check_length(&full.0).map(|()| full);
        }
        check_length(name).and(check_length(namespace))?;
        Ok(name.strip_prefix('.').map_or(full, |it| Name(it.into())))
    }

    fn id_of(&mut self, name: Name) -> Result<Id, String> {
        if let Some(id) = self.ids.get(&name) {
            return Ok(*id);
        }
        self.elements.add(1)?;
        let id = self.add(Kind::Undefined, Vec::new());
        self.ids.insert(name.clone(), id);
        self.types[id].naming = Some(Naming {
            name,
            doc: None,
            aliases: Vec::new(),
        });
        Ok(id)
    }

    fn definition(&mut self, schema: &Json, keyword: &str, namespace: &str) -> Result<Id, String> {
        let naming = self.naming(schema, namespace)?;
        if let Some(lenient) = &mut self.lenient {
            lenient.define(&naming.name, schema);
            self.ids.remove(&naming.name);
            self.defined.remove(&naming.name);
        }
        let id = self.id_of(naming.name.clone())?;
        let is_first = self.defined.insert(naming.name.clone());
        let mut properties = properties(schema, &TYPE_ATTRIBUTES);
        let kind = match keyword {
            "enum" => {
                properties.retain(|(name, _)| name != "default");
                Kind::Enum(self.enumeration(schema)?)
            }
            "fixed" => {
                let size = member(schema, "size")?.as_number::<usize>();
                let size = size.filter(|it| self.lenient.is_some() || i32::try_from(*it).is_ok());
                Kind::Fixed(size.ok_or_else(|| format!("{} has an invalid size", naming.name.0))?)
            }
            _ => {
                self.enclosing_records += 1;
                let fields = self.fields(schema, naming.name.namespace())?;
                self.enclosing_records -= 1;
                Kind::Record(Record::new(fields, keyword == "error"))
            }
        };
        let defined = Type {
            kind,
            naming: Some(naming),
            properties,
        };
        if is_first {
            self.types[id] = defined;
            self.unchecked.push(id);
        } else if self.strictness == Strictness::New && !self.is_same(&self.types[id], &defined) {
            return Err(format!("{} has two different definitions", defined.name()));
        }
        Ok(id)
    }

    fn naming(&mut self, schema: &Json, enclosing: &str) -> Result<Naming, String> {
        let namespace = match schema.get("namespace") {
            None | Some(Json::Null) => None,
            Some(_) if self.lenient.is_some() => Some(text(schema, "namespace")?),
            Some(namespace) => namespace.as_str(),
        };
        let name = self.full_name(text(schema, "name")?, namespace.unwrap_or(enclosing))?;
        for part in name.0.split('.') {
            self.require_identifier(part)?;
        }
        if self.lenient.is_none() && PRIMITIVES.contains(&name.0.as_str()) {
            return Err(format!("{} is the name of a primitive type", name.0));
        }
        let mut aliases = Vec::new();
        for alias in self.aliases(schema)? {
            let alias = self.full_name(&alias, name.namespace())?;
            self.require_identifier(alias.simple())?;
            aliases.push(alias);
        }
        Ok(Naming {
            name,
            doc: doc(schema),
            aliases: distinct(aliases),
        })
    }

    fn fields(&mut self, record: &Json, namespace: &str) -> Result<Vec<Field>, String> {
        let listed = array(record, "fields")?;
        self.elements.add(listed.len())?;
        let mut fields = Vec::with_capacity(listed.len());
        for field in listed {
            let type_id = self.schema(member(field, "type")?, namespace)?;
            fields.push(self.field(field, type_id)?);
        }
        self.require_distinct("field", fields.iter().map(|it| it.name.as_str()))?;
        Ok(fields)
    }

    fn field(&mut self, field: &Json, type_id: Id) -> Result<Field, String> {
        let name = text(field, "name")?;
        self.require_identifier(name)?;
        let order = field.get("order").map(Json::as_str);
        let order = order.map(|it| it.unwrap_or_default().to_ascii_lowercase());
        let is_special = matches!(order.as_deref(), Some("descending" | "ignore"));
        let is_order = is_special || order.as_ref().is_none_or(|it| it == "ascending");
        self.strictness.require(is_order, || {
            format!("the field {name} has an invalid order")
        })?;
        let is_float = matches!(
            self.types[type_id].kind,
            Kind::Primitive("float" | "double")
        );
        let default = field.get("default").map(|default| {
            let quoted = default
                .as_str()
                .filter(|_| is_float && self.lenient.is_none());
            let quoted = quoted.and_then(quoted_float);
            quoted.map_or_else(|| default.clone(), Json::float)
        });
        Ok(Field {
            name: name.to_owned(),
            type_id,
            doc: doc(field),
            default,
            order: order.filter(|_| is_special),
            aliases: distinct(self.aliases(field)?),
            properties: properties(field, &FIELD_ATTRIBUTES),
        })
    }

    fn enumeration(&mut self, schema: &Json) -> Result<Enum, String> {
        let listed = array(schema, "symbols")?;
        self.elements.add(listed.len())?;
        let mut symbols = Vec::with_capacity(listed.len());
        for symbol in listed {
            self.lenient.as_mut().map_or(Ok(()), |it| it.count(0))?;
            let symbol = symbol.as_str().ok_or("a symbol is not a string")?;
            self.require_identifier(symbol)?;
            symbols.push(symbol.to_owned());
        }
        self.require_distinct("symbol", symbols.iter().map(String::as_str))?;
        let default = schema.get("default").and_then(Json::as_str);
        let default = default.map(str::to_owned);
        if let Some(default) = &default {
            self.strictness.require(symbols.contains(default), || {
                format!("the default {default:.80} is not a symbol of its enum")
            })?;
        }
        Ok(Enum { symbols, default })
    }

    fn aliases(&mut self, schema: &Json) -> Result<Vec<String>, String> {
        let Some(listed) = schema.get("aliases").filter(|_| self.lenient.is_none()) else {
            return Ok(Vec::new());
        };
        let items = listed.as_array().unwrap_or_default();
        self.elements.add(items.len())?;
        let aliases = items.iter().filter_map(Json::as_str);
        let aliases: Vec<String> = aliases.map(str::to_owned).collect();
        let is_valid = listed.as_array().is_some() && aliases.len() == items.len();
        self.strictness.require(is_valid, || {
            format!("the aliases {} are not a list of names", listed.excerpt())
        })?;
        aliases.iter().try_for_each(|it| check_length(it))?;
        Ok(aliases)
    }

    fn require_identifier(&self, name: &str) -> Result<(), String> {
        check_length(name)?;
        let is_valid = name.starts_with(|it: char| !it.is_ascii_digit())
            && name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '_');
        self.strictness.require(is_valid, || {
            format!("{name:?} is not a name: a letter or _, followed by letters, digits and _")
        })
    }

    fn require_distinct<'a>(
        &self,
        what: &str,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<(), String> {
        match self.strictness {
            Strictness::New => check_distinct(what, names),
            Strictness::Stored => Ok(()),
        }
    }

    /// Whether two definitions agree, apart from their documentation and aliases.
    fn is_same(&self, a: &Type, b: &Type) -> bool {
        let same = |a: Id, b: Id| {
            let (first, second) = (&self.types[a], &self.types[b]);
            a == b
                || first.naming.is_none() && second.naming.is_none() && self.is_same(first, second)
        };
        let same_properties = |a: &Properties, b: &Properties| {
            a.len() == b.len() && Json::object(a.clone()) == Json::object(b.clone())
        };
        let same_fields = |(a, b): (&Field, &Field)| {
            (&a.name, &a.default, &a.order) == (&b.name, &b.default, &b.order)
                && same_properties(&a.properties, &b.properties)
                && same(a.type_id, b.type_id)
        };
        same_properties(&a.properties, &b.properties)
            && match (&a.kind, &b.kind) {
                (Kind::Primitive(a), Kind::Primitive(b)) => a == b,
                (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
                (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
                (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same(*a, *b),
                (Kind::Union(a), Kind::Union(b)) => {
                    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(*a, *b))
                }
                (
                    Kind::Record(Record { fields: a, .. }),
                    Kind::Record(Record { fields: b, .. }),
                ) => a.len() == b.len() && a.iter().zip(b).all(same_fields),
                _ => false,
            }
    }

    fn finish(&mut self) -> Result<(), String> {
        let is_undefined = |it: &&Type| matches!(it.kind, Kind::Undefined);
        if let Some(undefined) = self.types.iter().find(is_undefined) {
            return Err(format!("the type {} is not defined", undefined.name()));
        }
        if self.strictness == Strictness::Stored {
            return Ok(());
        }
        for id in &self.unchecked {
            let Kind::Record(record) = &self.types[*id].kind else {
                continue;
            };
            for field in &record.fields {
                if let Some(default) = &field.default
                    && !is_quoted_non_finite(&self.types[field.type_id], default)
                    && !fits(&self.types, field.type_id, default, 0, &mut self.steps)?
                {
                    return Err(format!(
                        "the default {} of the field {}.{} does not fit its type, {}",
                        default.excerpt(),
                        self.types[*id].name(),
                        field.name,
                        self.types[field.type_id].name()
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Whether a default has the JSON type for an Avro type. Java checks neither symbols nor sizes.
fn fits(
    types: &[Type],
    id: Id,
    value: &Json,
    depth: usize,
    steps: &mut Counter,
) -> Result<bool, String> {
    steps.add(1)?;
    // A record's default takes its missing fields from their own defaults, which can form a cycle.
    if depth > JSON_DEPTH_MAX {
        return Err(format!("a default is recursive, or {}", too_deep()));
    }
    let mut inner = |id: Id, value: &Json| fits(types, id, value, depth + 1, steps);
    // The search ends at the first error too.
    let is_not = |expected: bool| move |it: &Result<bool, String>| *it != Ok(expected);
    let misfit = match (&types[id].kind, value) {
        (Kind::Union(branches), _) => {
            let mut tried = branches.iter().map(|id| inner(*id, value));
            return tried.find(is_not(false)).unwrap_or(Ok(false));
        }
        (Kind::Array(id), Json::Array(items)) => {
            items.iter().map(|it| inner(*id, it)).find(is_not(true))
        }
        (Kind::Map(id), Json::Object(members)) => {
            let mut values = members.iter().map(|it| inner(*id, &it.value));
            values.find(is_not(true))
        }
        (Kind::Record(record), Json::Object(_)) => {
            let mut fields =
                record
                    .fields
                    .iter()
                    .map(|field| match (value.get(&field.name), &field.default) {
                        (None, Some(it)) if is_quoted_non_finite(&types[field.type_id], it) => {
                            inner(field.type_id, &Json::float(0.0))
                        }
                        (Some(it), _) | (None, Some(it)) => inner(field.type_id, it),
                        (None, None) => Ok(false),
                    });
            fields.find(is_not(true))
        }
        (Kind::Primitive("int"), _) => return Ok(value.as_number::<i32>().is_some()),
        (Kind::Primitive("long"), _) => return Ok(value.as_number::<i64>().is_some()),
        (Kind::Primitive("null"), Json::Null)
        | (Kind::Primitive("boolean"), Json::Bool(_))
        | (Kind::Primitive("float" | "double"), Json::Number(_))
        | (Kind::Primitive("string" | "bytes") | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => {
            None
        }
        _ => return Ok(false),
    };
    misfit.unwrap_or(Ok(true))
}

/// Java reads a string as a number only where it is the whole default of a `float` or a `double`.
fn quoted_float(text: &str) -> Option<f64> {
    let number: f64 = text.trim().parse().ok()?;
    let is_named = crate::json::non_finite(number) == Some(text);
    (is_named || text.contains(|it: char| it.is_ascii_digit())).then_some(number)
}

fn is_quoted_non_finite(of: &Type, default: &Json) -> bool {
    matches!(of.kind, Kind::Primitive("float" | "double"))
        && matches!(default.as_str(), Some("NaN" | "Infinity" | "-Infinity"))
}

pub fn check_distinct<'a>(
    what: &str,
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), String> {
    let mut seen = HashSet::new();
    match names.find(|name| !seen.insert(*name)) {
        Some(name) => Err(format!("the {what} {name} occurs twice")),
        None => Ok(()),
    }
}

fn check_length(name: &str) -> Result<(), String> {
    match name.len() <= NAME_BYTES_MAX {
        true => Ok(()),
        false => Err(format!("a name is longer than {NAME_BYTES_MAX} bytes")),
    }
}

fn distinct<T: Clone + Eq + std::hash::Hash>(mut items: Vec<T>) -> Vec<T> {
    let mut seen = HashSet::new();
    items.retain(|it| seen.insert(it.clone()));
    items
}

fn properties(object: &Json, attributes: &[&str]) -> Properties {
    let members = object.members().into_iter();
    members
        .filter(|(name, _)| !attributes.contains(name))
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect()
}

fn doc(object: &Json) -> Option<String> {
    object.get("doc")?.as_str().map(str::to_owned)
}

fn member<'a>(object: &'a Json, name: &str) -> Result<&'a Json, String> {
    let missing = || format!("\"{name}\" is missing in {}", object.excerpt());
    object.get(name).ok_or_else(missing)
}

fn text<'a>(object: &'a Json, name: &str) -> Result<&'a str, String> {
    let invalid = || format!("\"{name}\" is not a string in {}", object.excerpt());
    member(object, name)?.as_str().ok_or_else(invalid)
}

fn array<'a>(object: &'a Json, name: &str) -> Result<&'a [Json], String> {
    let invalid = || format!("\"{name}\" is not an array in {}", object.excerpt());
    member(object, name)?.as_array().ok_or_else(invalid)
}
