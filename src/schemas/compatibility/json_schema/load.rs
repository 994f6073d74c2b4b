//! Validates a JSON Schema and turns it into nodes. Like Confluent's registry, it looks only at what the root reaches.

use super::references::{self, Draft, Located, References, without_fragment};
use super::{
    Allowed, Array, Combinator, Id, JsonSchema, Kind, Node, Number, Object, Others, Range, Text,
};
use crate::compatibility::document::{Decimal, Dialect, Documents, Json};
use crate::compatibility::limits::{BYTES_PER_STEP, Counter, STEPS_MAX, Strictness};
use crate::compatibility::{Dependency, in_reference};
use crate::limits::ELEMENTS_MAX;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The keywords that imply a type, and the draft that introduced them.
const IMPLIED_TYPES: [(&str, Draft, &str); 8] = [
    (
        "array",
        Draft::V4,
        "items additionalItems minItems maxItems uniqueItems",
    ),
    ("array", Draft::V6, "contains"),
    ("array", Draft::Modern, "prefixItems unevaluatedItems"),
    (
        "object",
        Draft::V4,
        "properties required minProperties maxProperties dependencies patternProperties additionalProperties",
    ),
    ("object", Draft::V6, "propertyNames"),
    (
        "object",
        Draft::Modern,
        "dependentRequired dependentSchemas unevaluatedProperties",
    ),
    (
        "number",
        Draft::V4,
        "minimum maximum multipleOf exclusiveMinimum exclusiveMaximum",
    ),
    ("string", Draft::V4, "minLength maxLength pattern"),
];

impl JsonSchema {
    pub fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<JsonSchema, String> {
        let mut documents = Documents::new(Dialect::JsonSchema, strictness);
        let document = documents.parse(text, strictness)?;
        let referenced = dependencies.iter().map(|it| {
            let parsed = documents.parse(it.text, Strictness::Stored);
            parsed.map_err(in_reference(it))
        });
        let referenced: Vec<Json> = referenced.collect::<Result<_, _>>()?;
        let mut loader = Loader {
            references: References::default(),
            nodes: Vec::new(),
            ids: HashMap::new(),
            pending: Vec::new(),
            elements: Counter::new(ELEMENTS_MAX, "subschemas", strictness),
            steps: Counter::new(STEPS_MAX, "steps to tell its subschemas apart", strictness),
            strictness,
        };
        let draft = Draft::of(&document).unwrap_or(Draft::V7);
        let root_id = without_fragment(draft.id(&document).unwrap_or(""));
        let names = dependencies.iter().map(|it| it.name);
        for (name, json) in std::iter::once(("", &document)).chain(names.zip(&referenced)) {
            let draft = Draft::of(json).unwrap_or(draft);
            let base = if name.is_empty() { "" } else { root_id };
            (loader.references).add(name, base, Located { json, draft }, &mut loader.elements)?;
        }
        let json = &document;
        let root = loader.id_of(Located { json, draft })?;
        while let Some((id, schema)) = loader.pending.pop() {
            loader.nodes[id] = loader.node(schema)?;
        }
        let mut nodes = loader.nodes;
        shorten_references(&mut nodes);
        Ok(JsonSchema {
            document,
            nodes,
            root,
        })
    }
}

struct Loader<'a> {
    references: References<'a>,
    nodes: Vec<Node>,
    /// By the address of the schema.
    ids: HashMap<*const Json, Id>,
    /// Schemas that have an id, and no node yet.
    pending: Vec<(Id, Located<'a>)>,
    elements: Counter,
    steps: Counter,
    strictness: Strictness,
}

impl<'a> Loader<'a> {
    fn id_of(&mut self, schema: Located<'a>) -> Result<Id, String> {
        if let Some(id) = self.ids.get(&std::ptr::from_ref(schema.json)) {
            return Ok(*id);
        }
        let id = self.add(Kind::Anything)?;
        self.ids.insert(schema.json, id);
        self.pending.push((id, schema));
        Ok(id)
    }

    fn add(&mut self, kind: Kind) -> Result<Id, String> {
        self.elements.add(1)?;
        self.nodes.push(Node {
            kind,
            has_default: false,
            is_connect_bytes: false,
        });
        Ok(self.nodes.len() - 1)
    }

    fn node(&mut self, schema: Located<'a>) -> Result<Node, String> {
        let json = schema.json;
        let kind = match json {
            Json::Object(_) => {
                let mut parts = self.parts(schema)?;
                match parts.len() {
                    0 | 1 => parts.pop().unwrap_or(Kind::Anything),
                    _ => self.combine(Combinator::All, parts)?,
                }
            }
            Json::Bool(false) => Kind::Nothing,
            _ => {
                let error =
                    || format!("{} is not a schema: an object or a boolean", json.excerpt());
                self.strictness.require(*json == Json::Bool(true), error)?;
                Kind::Anything
            }
        };
        for keyword in ["title", "description"] {
            self.read(schema, keyword, "a string", Json::as_str)?;
        }
        Ok(Node {
            kind,
            has_default: json.get("default").is_some(),
            is_connect_bytes: json.get("connect.type").and_then(Json::as_str) == Some("bytes"),
        })
    }

    fn combine(&mut self, combinator: Combinator, parts: Vec<Kind>) -> Result<Kind, String> {
        let ids = parts.into_iter().map(|kind| self.add(kind));
        Ok(Kind::Combined(combinator, ids.collect::<Result<_, _>>()?))
    }

    /// One for each concern of the schema.
    fn parts(&mut self, schema: Located<'a>) -> Result<Vec<Kind>, String> {
        let Located { json, draft } = schema;
        let mut parts = Vec::new();
        let count = if draft == Draft::Modern { 3 } else { 1 };
        for keyword in &references::KEYWORDS[..count] {
            if let Some(reference) = self.read(schema, keyword, "a string", Json::as_str)? {
                parts.push(self.reference(json, reference)?);
            }
        }
        // Up to draft 7, a reference replaces the keywords beside it.
        if draft < Draft::Modern && !parts.is_empty() {
            return Ok(parts);
        }
        if let Some(values) = self.read(schema, "enum", "an array", Json::as_array)? {
            let values = values.iter().map(|it| self.text_of(it));
            parts.push(Kind::Enum(values.collect::<Result<_, _>>()?));
        }
        for combinator in [Combinator::All, Combinator::Any, Combinator::One] {
            parts.extend(self.combined(schema, combinator)?);
        }
        parts.extend(self.subschema(schema, "not")?.map(Kind::Not));
        if let Some(value) = json.get("const").filter(|_| draft >= Draft::V6) {
            parts.push(Kind::Const(self.text_of(value)?));
        }
        self.types(schema, &mut parts)?;
        let mut is_conditional = false;
        for keyword in ["if", "then", "else"]
            .into_iter()
            .filter(|_| draft >= Draft::V7)
        {
            is_conditional |= self.subschema(schema, keyword)?.is_some();
        }
        parts.extend(is_conditional.then_some(Kind::Conditional));
        Ok(parts)
    }

    fn reference(&mut self, from: &Json, reference: &str) -> Result<Kind, String> {
        if let Some(target) = self.references.resolve(from, reference) {
            return self.id_of(target).map(Kind::Reference);
        }
        let is_meta_schema = (reference.split_once("://"))
            .is_some_and(|(_, rest)| rest.starts_with("json-schema.org/draft"));
        self.strictness.require(is_meta_schema, || {
            format!("the $ref {reference:.120} is in neither the schema nor its references; no URL is fetched")
        })?;
        Ok(Kind::External(reference.to_owned()))
    }

    fn combined(&mut self, schema: Located<'a>, how: Combinator) -> Result<Option<Kind>, String> {
        let Some(listed) = self.read(schema, how.keyword(), "an array", Json::as_array)? else {
            return Ok(None);
        };
        let (mut ids, mut seen) = (Vec::new(), HashSet::new());
        for json in listed {
            if listed.len() == 1 || seen.insert(self.text_of(json)?) {
                ids.push(self.id_of(Located { json, ..schema })?);
            }
        }
        Ok(Some(Kind::Combined(how, ids)))
    }

    /// The same for values that differ only in the order of their members.
    fn text_of(&mut self, value: &Json) -> Result<String, String> {
        let text = value.sorted().to_string();
        // A few bytes of JSON can be a value, whose copy costs a step.
        self.steps.add(4 * text.len() / BYTES_PER_STEP)?;
        Ok(text)
    }

    /// Adds the stated types, and those that other keywords imply.
    fn types(&mut self, schema: Located<'a>, parts: &mut Vec<Kind>) -> Result<(), String> {
        let stated = self.read(schema, "type", "a string or an array of strings", |it| {
            it.as_str()
                .map(|it| BTreeSet::from([it.to_owned()]))
                .or_else(|| names(it))
        })?;
        let mut kinds = Vec::new();
        for name in stated.iter().flatten() {
            kinds.push(self.typed(schema, name)?);
        }
        match schema.json.get("type") {
            Some(Json::Array(_)) => parts.push(self.combine(Combinator::Any, kinds)?),
            _ => parts.append(&mut kinds),
        }
        let has = |keyword| schema.json.get(keyword).is_some();
        let mut implied: Vec<&str> = (IMPLIED_TYPES.iter())
            .filter(|(_, since, keywords)| schema.draft >= *since && keywords.split(' ').any(has))
            .map(|(name, ..)| *name)
            .collect();
        implied.extend((schema.draft < Draft::Modern && has("format")).then_some("string"));
        implied.dedup();
        let stated = stated.unwrap_or_default();
        for name in implied {
            if !(stated.contains(name) || name == "number" && stated.contains("integer")) {
                parts.push(self.typed(schema, name)?);
            }
        }
        Ok(())
    }

    fn typed(&mut self, schema: Located<'a>, name: &str) -> Result<Kind, String> {
        Ok(match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "number" | "integer" => Kind::Number(self.number(schema, name == "integer")?.into()),
            "string" => Kind::String(Text {
                length: self.counts(schema, "Length")?,
                pattern: (self.read(schema, "pattern", "a string", Json::as_str)?).map(Into::into),
            }),
            "array" => Kind::Array(self.array(schema)?.into()),
            "object" => Kind::Object(self.object(schema)?.into()),
            _ => {
                self.strictness
                    .require(false, || format!("{name:.80} is not a type"))?;
                Kind::External(name.to_owned())
            }
        })
    }

    fn number(&self, schema: Located<'a>, is_integer: bool) -> Result<Number, String> {
        let bound = |keyword| self.read(schema, keyword, "a number", Json::as_number::<f64>);
        // In draft 4 they are flags, which Confluent's registry does not compare.
        let exclusive = |keyword| match schema.draft {
            Draft::V4 => self
                .read(schema, keyword, "a boolean", boolean)
                .map(|_| None),
            _ => bound(keyword),
        };
        Ok(Number {
            is_integer,
            inclusive: Range {
                min: bound("minimum")?,
                max: bound("maximum")?,
            },
            exclusive: Range {
                min: exclusive("exclusiveMinimum")?,
                max: exclusive("exclusiveMaximum")?,
            },
            multiple_of: self.read(schema, "multipleOf", "a number", |it| match it {
                Json::Number(text) => Decimal::parse(text),
                _ => None,
            })?,
        })
    }

    fn array(&mut self, schema: Located<'a>) -> Result<Array, String> {
        let is_modern = schema.draft == Draft::Modern;
        let prefix = self.read(schema, "prefixItems", "an array", Json::as_array);
        let prefix = if is_modern { prefix? } else { None };
        let tuple = prefix.or_else(|| schema.json.get("items")?.as_array());
        let items = match tuple {
            Some(_) => None,
            None => self.subschema(schema, "items")?,
        };
        let tuple = tuple.into_iter().flatten();
        let tuple = tuple.map(|json| self.id_of(Located { json, ..schema }));
        let tuple = tuple.collect::<Result<_, _>>()?;
        let additional = prefix.map_or("additionalItems", |_| "items");
        let mut contains = Range {
            min: None,
            max: None,
        };
        if schema.draft >= Draft::V6 && self.subschema(schema, "contains")?.is_some() && is_modern {
            contains = self.counts(schema, "Contains")?;
            contains.min = contains.min.or(Some(1.0));
        }
        Ok(Array {
            items,
            tuple,
            others: self.others(schema, additional, "unevaluatedItems")?,
            length: self.counts(schema, "Items")?,
            contains,
            is_unique: self.read(schema, "uniqueItems", "a boolean", boolean)? == Some(true),
        })
    }

    fn object(&mut self, schema: Located<'a>) -> Result<Object, String> {
        let (mut dependent_names, mut dependent_schemas) = (BTreeMap::new(), BTreeMap::new());
        let keywords = ["dependencies", "dependentRequired", "dependentSchemas"];
        for keyword in &keywords[..if schema.draft == Draft::Modern { 3 } else { 1 }] {
            for (name, json) in self.members(schema, keyword)? {
                if let Some(names) = names(json) {
                    dependent_names.insert(name.to_owned(), names);
                } else {
                    let id = self.id_of(Located { json, ..schema })?;
                    dependent_schemas.insert(name.to_owned(), id);
                }
            }
        }
        if schema.draft >= Draft::V6 {
            self.subschema(schema, "propertyNames")?;
        }
        let required = self.read(schema, "required", "an array of strings", names)?;
        Ok(Object {
            properties: self.subschemas(schema, "properties")?,
            patterns: self.subschemas(schema, "patternProperties")?,
            others: self.others(schema, "additionalProperties", "unevaluatedProperties")?,
            required: required.unwrap_or_default(),
            size: self.counts(schema, "Properties")?,
            dependent_names,
            dependent_schemas,
        })
    }

    fn others(
        &mut self,
        schema: Located<'a>,
        additional: &str,
        unevaluated: &str,
    ) -> Result<Others, String> {
        let mut allowed = |keyword| match schema.json.get(keyword) {
            None | Some(Json::Bool(true)) => Ok(Allowed::All),
            Some(Json::Bool(false)) => Ok(Allowed::None),
            Some(json) => self.id_of(Located { json, ..schema }).map(Allowed::Only),
        };
        Ok(Others {
            additional: allowed(additional)?,
            unevaluated: match schema.draft {
                Draft::Modern => allowed(unevaluated)?,
                _ => Allowed::All,
            },
        })
    }

    /// The keywords `min` and `max` with this suffix.
    fn counts(&self, schema: Located<'a>, suffix: &str) -> Result<Range, String> {
        let count = |prefix| {
            self.read(schema, &format!("{prefix}{suffix}"), "an integer", |it| {
                it.as_number().filter(|it: &f64| it.fract() == 0.0)
            })
        };
        Ok(Range {
            min: count("min")?,
            max: count("max")?,
        })
    }

    fn subschema(&mut self, schema: Located<'a>, keyword: &str) -> Result<Option<Id>, String> {
        let json = schema.json.get(keyword);
        json.map(|json| self.id_of(Located { json, ..schema }))
            .transpose()
    }

    fn subschemas<C: FromIterator<(String, Id)>>(
        &mut self,
        schema: Located<'a>,
        keyword: &str,
    ) -> Result<C, String> {
        let members = self.members(schema, keyword)?.into_iter();
        members
            .map(|(name, json)| Ok((name.to_owned(), self.id_of(Located { json, ..schema })?)))
            .collect()
    }

    fn members(
        &self,
        schema: Located<'a>,
        keyword: &str,
    ) -> Result<Vec<(&'a str, &'a Json)>, String> {
        let members = self.read(schema, keyword, "an object", |it| {
            it.is_object().then(|| it.members())
        });
        members.map(Option::unwrap_or_default)
    }

    /// The value of a keyword, which must be `what`. In a stored schema, any other counts as absent.
    fn read<T>(
        &self,
        schema: Located<'a>,
        keyword: &str,
        what: &str,
        convert: impl FnOnce(&'a Json) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let Some(value) = schema.json.get(keyword) else {
            return Ok(None);
        };
        let converted = convert(value);
        self.strictness.require(converted.is_some(), || {
            format!("{keyword} must be {what}, and is {}", value.excerpt())
        })?;
        Ok(converted)
    }
}

fn boolean(json: &Json) -> Option<bool> {
    matches!(json, Json::Bool(_)).then(|| *json == Json::Bool(true))
}

fn names(json: &Json) -> Option<BTreeSet<String>> {
    let items = json.as_array()?.iter();
    items.map(|it| it.as_str().map(str::to_owned)).collect()
}

/// Points every reference at the end of its chain. A cycle of references constrains nothing.
fn shorten_references(nodes: &mut [Node]) {
    for start in 0..nodes.len() {
        let (mut chain, mut end) = (Vec::new(), start);
        while let Kind::Reference(next) = nodes[end].kind {
            nodes[end].kind = Kind::Anything;
            chain.push(std::mem::replace(&mut end, next));
        }
        for id in chain.into_iter().filter(|id| *id != end) {
            nodes[id].kind = Kind::Reference(end);
        }
    }
}
