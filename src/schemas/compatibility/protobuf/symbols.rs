//! The types and extensions of a schema by their full names, and the checks that need them.

use super::{Field, FieldType, File, Message, NUMBER_MAX, Protobuf, Scope, descriptor, qualify};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

/// Types that Confluent's registry has built in, besides those of `descriptor::POOL`. Only their names matter.
const BUILT_IN_MESSAGES: [(&str, &str); 2] = [
    ("confluent.type", "Decimal Variant"),
    (
        "google.type",
        "Color Date DateTime Decimal Expr Fraction Interval LatLng Money PhoneNumber PhoneNumber.ShortCode \
         PostalAddress Quaternion TimeOfDay TimeZone",
    ),
];
const BUILT_IN_ENUMS: [&str; 3] = ["CalendarPeriod", "DayOfWeek", "Month"];

static BUILT_IN: LazyLock<HashMap<String, Symbol<'static>>> = LazyLock::new(|| {
    let pool = &descriptor::POOL;
    let messages = pool
        .all_messages()
        .map(|it| (it.full_name().to_owned(), Symbol::BuiltIn));
    let enums = pool
        .all_enums()
        .map(|it| (it.full_name().to_owned(), Symbol::Enum));
    let mut all: HashMap<_, _> = messages.chain(enums).collect();
    for (package, names) in BUILT_IN_MESSAGES {
        all.extend(
            names
                .split(' ')
                .map(|it| (qualify(package, it), Symbol::BuiltIn)),
        );
    }
    all.extend(BUILT_IN_ENUMS.map(|it| (qualify("google.type", it), Symbol::Enum)));
    all
});

#[derive(Clone, Copy)]
pub(super) enum Symbol<'a> {
    /// With its package.
    Message(&'a Message, &'a str),
    /// A message whose fields are not known.
    BuiltIn,
    Enum,
}

pub(super) struct Symbols<'a> {
    types: HashMap<String, Symbol<'a>>,
    extensions: HashMap<String, &'a Field>,
}

impl<'a> Symbols<'a> {
    pub fn new(schema: &'a Protobuf) -> Symbols<'a> {
        Symbols::of(&schema.file, &schema.referenced)
    }

    pub fn of(file: &'a File, referenced: &'a [File]) -> Symbols<'a> {
        let mut symbols = Symbols {
            types: HashMap::new(),
            extensions: HashMap::new(),
        };
        for file in referenced.iter().chain([file]) {
            symbols.add_scope(&file.scope, &file.package, &file.package);
        }
        symbols
    }

    fn add_scope(&mut self, scope: &'a Scope, name: &str, package: &'a str) {
        let enums = scope.enums.iter();
        self.types
            .extend(enums.map(|it| (qualify(name, &it.name), Symbol::Enum)));
        let extensions = scope.extends.iter().flat_map(|it| &it.fields);
        for message in scope.messages.iter().chain(groups(extensions.clone())) {
            self.add_message(message, name, package);
        }
        self.extensions
            .extend(extensions.map(|it| (qualify(name, &it.name), it)));
    }

    fn add_message(&mut self, message: &'a Message, scope: &str, package: &'a str) {
        let name = qualify(scope, &message.name);
        for group in groups(message.all_fields().map(|(it, _)| it)) {
            self.add_message(group, &name, package);
        }
        self.add_scope(&message.scope, &name, package);
        self.types.insert(name, Symbol::Message(message, package));
    }

    /// The full name and the meaning of a type's name in a scope.
    pub fn resolve(&self, scope: &str, name: &str) -> Option<(&str, Symbol<'a>)> {
        search(scope, name, |name| {
            let found = self
                .types
                .get_key_value(name)
                .or_else(|| BUILT_IN.get_key_value(name));
            found.map(|(name, symbol)| (name.as_str(), *symbol))
        })
    }

    /// The full name of an extension, and its field unless it is built in.
    pub fn extension(&self, scope: &str, name: &str) -> Option<(String, Option<&'a Field>)> {
        search(scope, name, |name| {
            let field = self.extensions.get(name).copied();
            let is_known =
                field.is_some() || descriptor::POOL.get_extension_by_name(name).is_some();
            is_known.then(|| (name.to_owned(), field))
        })
    }

    /// Checks that every type is known, and that names and numbers are unambiguous.
    pub fn validate(&self, file: &File) -> Result<(), String> {
        let methods = file.services.iter().flat_map(|it| &it.methods);
        for (name, _) in methods.flat_map(|it| &it.sides) {
            self.require_type(&file.package, name)?;
        }
        self.validate_scope(&file.scope, &file.package)
    }

    fn validate_scope(&self, scope: &Scope, name: &str) -> Result<(), String> {
        let mut seen = HashSet::new();
        let messages = scope.messages.iter().map(|it| &it.name);
        let mut names = messages.chain(scope.enums.iter().map(|it| &it.name));
        if let Some(twice) = names.find(|it| !seen.insert(*it)) {
            return Err(format!("{} is defined twice", qualify(name, twice)));
        }
        for extend in &scope.extends {
            self.require_type(name, &extend.message)?;
            extend
                .fields
                .iter()
                .try_for_each(|it| self.validate_field(it, name))?;
        }
        (scope.messages.iter()).try_for_each(|it| self.validate_message(it, name))
    }

    fn validate_message(&self, message: &Message, scope: &str) -> Result<(), String> {
        let name = qualify(scope, &message.name);
        let (mut names, mut numbers) = (HashSet::new(), HashSet::new());
        for (field, _) in message.all_fields() {
            if !names.insert(&field.name) {
                return Err(format!("{name} has two fields called {}", field.name));
            } else if !numbers.insert(field.number) {
                return Err(format!(
                    "{name} has two fields with the number {}",
                    field.number
                ));
            }
            self.validate_field(field, &name)?;
        }
        self.validate_scope(&message.scope, &name)
    }

    fn validate_field(&self, field: &Field, scope: &str) -> Result<(), String> {
        let Field { name, number, .. } = field;
        if !(1..=NUMBER_MAX).contains(number) {
            return Err(format!(
                "the number {number} of the field {name} is out of range"
            ));
        }
        match &field.kind {
            FieldType::Group(message) => self.validate_message(message, scope),
            FieldType::Map(key, _)
                if matches!(
                    scalar(key),
                    None | Some(Type::Float | Type::Double | Type::Bytes)
                ) =>
            {
                Err(format!("the map {name} cannot have keys of the type {key}"))
            }
            FieldType::Named(kind) | FieldType::Map(_, kind) if scalar(kind).is_none() => {
                self.require_type(scope, kind)
            }
            _ => Ok(()),
        }
    }

    fn require_type(&self, scope: &str, name: &str) -> Result<(), String> {
        let missing = || format!("the type {name} is in neither the schema nor its references");
        self.resolve(scope, name).map(drop).ok_or_else(missing)
    }
}

/// Looks for a name from the innermost scope outwards.
fn search<T>(scope: &str, name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
    if let Some(full) = name.strip_prefix('.') {
        return find(full);
    }
    let ends = scope.rmatch_indices('.').map(|(at, _)| at);
    let mut ends = [scope.len()].into_iter().chain(ends).chain([0]);
    ends.find_map(|end| find(&qualify(&scope[..end], name)))
}

pub(super) fn groups<'a>(
    fields: impl Iterator<Item = &'a Field>,
) -> impl Iterator<Item = &'a Message> {
    fields.filter_map(|field| match &field.kind {
        FieldType::Group(message) => Some(&**message),
        _ => None,
    })
}

pub(super) const SCALARS: [(&str, Type); 15] = [
    ("double", Type::Double),
    ("float", Type::Float),
    ("int32", Type::Int32),
    ("int64", Type::Int64),
    ("uint32", Type::Uint32),
    ("uint64", Type::Uint64),
    ("sint32", Type::Sint32),
    ("sint64", Type::Sint64),
    ("fixed32", Type::Fixed32),
    ("fixed64", Type::Fixed64),
    ("sfixed32", Type::Sfixed32),
    ("sfixed64", Type::Sfixed64),
    ("bool", Type::Bool),
    ("string", Type::String),
    ("bytes", Type::Bytes),
];

pub(super) fn scalar(name: &str) -> Option<Type> {
    SCALARS.iter().find(|it| it.0 == name).map(|it| it.1)
}
