//! Prints an Avro schema as Java does: a named type is defined where it is first used.

use super::{Avro, Field, Id, Kind, Name, Naming, PRIMITIVES, Properties, Type};
use crate::compatibility::document::{Json, too_deep};
use crate::compatibility::limits::JSON_DEPTH_MAX;
use millstream_formats::internal::ColdSort;
use std::collections::HashSet;

const COMPLEX_TYPES: [&str; 6] = ["record", "enum", "array", "map", "union", "fixed"];

type Members<'a> = Vec<(&'a str, Json)>;

impl Avro {
    /// Fails if the text nests too deeply, as it can if types are used before their definitions.
    pub fn canonical(&self) -> Result<String, String> {
        self.print(false, &self.referenced)
    }

    /// Also sorts properties and aliases, and writes defaults in one way. A nested type without a namespace stays
    /// so, where Confluent's registry moves it into the enclosing one.
    pub fn normalized(&self) -> Result<String, String> {
        self.print(true, &self.referenced)
    }

    /// Either text with the definitions of the references.
    pub fn resolved(&self, normalizes: bool) -> Result<String, String> {
        self.print(normalizes, &[])
    }

    fn print(&self, normalizes: bool, known: &[Id]) -> Result<String, String> {
        let mut printer = Printer {
            types: &self.types,
            known: known.iter().copied().collect(),
            normalizes,
        };
        let json = printer.schema(self.root, "", 0)?;
        match json.depth() <= JSON_DEPTH_MAX {
            true => Ok(json.to_string()),
            false => Err(too_deep()),
        }
    }
}

struct Printer<'a> {
    types: &'a [Type],
    /// The named types that need no definition.
    known: HashSet<Id>,
    normalizes: bool,
}

impl<'a> Printer<'a> {
    fn schema(&mut self, id: Id, enclosing: &str, depth: usize) -> Result<Json, String> {
        if depth > JSON_DEPTH_MAX {
            return Err(too_deep());
        }
        let this = &self.types[id];
        let mut members = vec![("type", this.keyword().into())];
        let mut namespace = enclosing;
        if let Some(naming) = &this.naming {
            if !self.known.insert(id) {
                return Ok(relative(&naming.name, enclosing));
            }
            namespace = naming.name.namespace();
            self.naming(naming, enclosing, &mut members);
        }
        match &this.kind {
            Kind::Primitive(name) if this.properties.is_empty() => return Ok((*name).into()),
            Kind::Primitive(_) | Kind::Undefined => {}
            Kind::Union(branches) => {
                let mut printed = Vec::new();
                for id in branches {
                    printed.push(self.schema(*id, namespace, depth + 1)?);
                }
                return Ok(Json::Array(printed));
            }
            Kind::Array(id) => members.push(("items", self.schema(*id, namespace, depth + 1)?)),
            Kind::Map(id) => members.push(("values", self.schema(*id, namespace, depth + 1)?)),
            Kind::Fixed(size) => members.push(("size", Json::Number(size.to_string()))),
            Kind::Enum(it) => {
                members.push(("symbols", strings(&it.symbols)));
                members.extend(it.default.as_deref().map(|it| ("default", it.into())));
            }
            Kind::Record(record) => {
                let mut printed = Vec::new();
                for field in &record.fields {
                    let schema = self.schema(field.type_id, namespace, depth + 3)?;
                    printed.push(self.field(field, schema));
                }
                members.push(("fields", Json::Array(printed)));
            }
        }
        self.properties(&this.properties, leading_properties(this), &mut members);
        if let Some(naming) = this.naming.as_ref().filter(|it| !it.aliases.is_empty()) {
            let aliases = self.ordered(&naming.aliases).into_iter();
            let aliases = aliases.map(|it| match it.namespace() {
                // Java drops the dot, which moves the alias into the namespace.
                "" if !namespace.is_empty() => Json::String(format!(".{}", it.0)),
                _ => relative(it, namespace),
            });
            members.push(("aliases", Json::Array(aliases.collect())));
        }
        Ok(Json::object(members))
    }

    fn naming(&self, naming: &Naming, enclosing: &str, members: &mut Members<'a>) {
        members.push(("name", naming.name.simple().into()));
        if naming.name.namespace() != enclosing {
            members.push(("namespace", naming.name.namespace().into()));
        }
        let doc = naming.doc.as_deref();
        let doc = doc.filter(|it| !(self.normalizes && it.is_empty()));
        members.extend(doc.map(|it| ("doc", it.into())));
    }

    fn field(&self, field: &'a Field, schema: Json) -> Json {
        let mut members = vec![("name", field.name.as_str().into()), ("type", schema)];
        members.extend(field.doc.as_deref().map(|it| ("doc", it.into())));
        members.extend(field.default.as_ref().map(|it| match self.normalizes {
            true => ("default", self.normal_default(field.type_id, it)),
            false => ("default", it.clone()),
        }));
        members.extend(field.order.as_deref().map(|it| ("order", it.into())));
        if !field.aliases.is_empty() {
            members.push(("aliases", strings(self.ordered(&field.aliases))));
        }
        self.properties(&field.properties, &[], &mut members);
        Json::object(members)
    }

    /// When it normalizes, the properties called `leading` come first.
    fn properties(&self, properties: &'a Properties, leading: &[&str], members: &mut Members<'a>) {
        if !self.normalizes {
            return members.extend(properties.iter().map(|(name, it)| (&**name, it.clone())));
        }
        let mut sorted: Vec<_> = properties.iter().collect();
        sorted.cold_sort_by_key(|(name, _)| (!leading.contains(&name.as_str()), name));
        members.extend(sorted.iter().map(|(name, it)| (&**name, it.sorted())));
    }

    fn ordered<'b, T: Ord>(&self, aliases: &'b [T]) -> Vec<&'b T> {
        let mut aliases: Vec<&T> = aliases.iter().collect();
        if self.normalizes {
            aliases.cold_sort();
        }
        aliases
    }

    /// With sorted members, and with numbers as their types print them.
    fn normal_default(&self, id: Id, value: &Json) -> Json {
        let first = match &self.types[id].kind {
            Kind::Union(branches) => branches.first().copied(),
            _ => None,
        };
        let typed = match (&self.types[first.unwrap_or(id)].kind, value) {
            (Kind::Primitive("double"), _) => value.as_number::<f64>().map(Json::float),
            (Kind::Primitive("float"), _) => {
                let number = value.as_number::<f32>();
                number.filter(|it| it.is_finite()).map(Json::float)
            }
            (Kind::Array(id), Json::Array(items)) => {
                let items = items.iter().map(|it| self.normal_default(*id, it));
                Some(Json::Array(items.collect()))
            }
            (kind @ (Kind::Map(_) | Kind::Record(_)), Json::Object(members)) => {
                Some(Json::object(members.iter().map(|member| {
                    let id = match kind {
                        Kind::Record(it) => it.field(&member.name).map(|it| it.type_id),
                        Kind::Map(id) => Some(*id),
                        _ => None,
                    };
                    let typed = id.map(|id| self.normal_default(id, &member.value));
                    (&member.name, typed.unwrap_or_else(|| member.value.sorted()))
                })))
            }
            _ => None,
        };
        typed.unwrap_or_else(|| value.sorted())
    }
}

/// The properties that make up a logical type which Java knows.
fn leading_properties(of: &Type) -> &'static [&'static str] {
    let property = |name| of.properties.iter().find(|it| it.0 == name).map(|it| &it.1);
    let logical = property("logicalType").and_then(Json::as_str).unwrap_or("");
    let is_timestamp = matches!(
        logical.strip_prefix("local-").unwrap_or(logical),
        "timestamp-millis" | "timestamp-micros" | "timestamp-nanos"
    );
    let is_scaled = property("scale").and_then(Json::as_number::<i32>) > Some(0);
    match (of.keyword(), logical) {
        ("bytes" | "fixed", "decimal") if is_scaled => &["logicalType", "precision", "scale"],
        ("bytes" | "fixed", "decimal") => &["logicalType", "precision"],
        ("int", "date" | "time-millis")
        | ("long", "time-micros")
        | ("bytes", "big-decimal")
        | ("string" | "fixed", "uuid")
        | ("fixed", "duration") => &["logicalType"],
        ("long", _) if is_timestamp => &["logicalType"],
        _ => &[],
    }
}

/// The simple name, where that means the same.
fn relative(name: &Name, namespace: &str) -> Json {
    let simple = name.simple();
    let is_keyword = PRIMITIVES.contains(&simple) || COMPLEX_TYPES.contains(&simple);
    match name.namespace() == namespace && !is_keyword {
        true => simple.into(),
        false => name.0.as_str().into(),
    }
}

fn strings<'a>(items: impl IntoIterator<Item = &'a String>) -> Json {
    Json::Array(items.into_iter().map(|it| it.as_str().into()).collect())
}
