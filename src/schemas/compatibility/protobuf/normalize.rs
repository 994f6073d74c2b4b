//! Gives a file full type names, and sorts everything whose order has no meaning.
//!
//! Messages keep their order, because records name them by index.

use super::symbols::{Symbol, Symbols, scalar};
use super::{
    Extend, Field, FieldType, File, Label, Message, Reserved, Scope, Setting, Syntax, Value, parse,
    qualify,
};
use millstream_formats::internal::ColdSort;
use std::collections::{BTreeMap, HashMap};

pub(super) fn file(mut file: File, symbols: &Symbols<'_>) -> File {
    let within = Within {
        symbols,
        scope: &file.package,
    };
    file.syntax = file.syntax.filter(|it| *it == Syntax::Proto3);
    file.imports.cold_sort();
    file.imports.dedup();
    within.options(&mut file.options);
    within.declarations(&mut file.scope);
    for service in &mut file.services {
        within.options(&mut service.options);
        for method in &mut service.methods {
            within.options(&mut method.options);
            method
                .sides
                .iter_mut()
                .for_each(|(name, _)| within.qualify(name));
        }
    }
    file
}

/// Normalizes what is declared in one scope.
#[derive(Clone, Copy)]
pub(super) struct Within<'a> {
    pub symbols: &'a Symbols<'a>,
    pub scope: &'a str,
}

impl Within<'_> {
    fn declarations(self, scope: &mut Scope) {
        scope.messages.retain(|it| it.as_map_entry().is_none());
        scope.messages.iter_mut().for_each(|it| self.message(it));
        for it in &mut scope.enums {
            self.options(&mut it.options);
            it.reserved = single_ranges(&it.reserved);
            // In proto3, zero must come first.
            it.constants
                .cold_sort_by_cached_key(|it| (it.number != 0, it.number, it.name.clone()));
            it.constants
                .iter_mut()
                .for_each(|it| self.options(&mut it.options));
        }
        let (mut merged, mut indexes) = (Vec::<Extend>::new(), HashMap::new());
        for mut extend in scope.extends.drain(..).filter(|it| !it.fields.is_empty()) {
            self.qualify(&mut extend.message);
            let index = *indexes
                .entry(extend.message.clone())
                .or_insert(merged.len());
            match merged.get_mut(index) {
                Some(earlier) => earlier.fields.append(&mut extend.fields),
                None => merged.push(extend),
            }
        }
        merged.iter_mut().for_each(|it| self.fields(&mut it.fields));
        scope.extends = merged;
    }

    fn message(self, message: &mut Message) {
        let scope = &qualify(self.scope, &message.name);
        let within = Within { scope, ..self };
        within.options(&mut message.options);
        message.reserved = single_ranges(&message.reserved);
        within.fields(&mut message.fields);
        message.oneofs.retain(|it| !it.fields.is_empty());
        for oneof in &mut message.oneofs {
            within.options(&mut oneof.options);
            within.fields(&mut oneof.fields);
        }
        message
            .oneofs
            .cold_sort_by_key(|it| it.fields.first().map(|it| it.number));
        for (ranges, mut options) in std::mem::take(&mut message.extensions) {
            within.options(&mut options);
            // Options are not copied to each range, which would take quadratic memory.
            match options.is_empty() {
                true => (message.extensions).extend(
                    single_ranges(&[ranges])
                        .into_iter()
                        .map(|it| (it, Vec::new())),
                ),
                false => message.extensions.push((ranges, options)),
            }
        }
        message.extensions.cold_sort_by(|a, b| a.0.cmp(&b.0));
        within.declarations(&mut message.scope);
    }

    fn fields(self, fields: &mut [Field]) {
        fields.cold_sort_by_key(|it| it.number);
        for field in fields {
            self.options(&mut field.options);
            match &mut field.kind {
                FieldType::Group(message) => self.message(message),
                FieldType::Map(_, value) => self.qualify(value),
                FieldType::Named(name) => match self.map_entry(name) {
                    Some(map) => (field.kind, field.label) = (map, None),
                    None => self.qualify(name),
                },
            }
        }
    }

    /// The map that a type is the entry of.
    fn map_entry(self, name: &str) -> Option<FieldType> {
        let resolved = scalar(name)
            .is_none()
            .then(|| self.symbols.resolve(self.scope, name));
        let (scope, Symbol::Message(entry, _)) = resolved?? else {
            return None;
        };
        let (key, value) = entry.as_map_entry()?;
        let mut value = value.to_owned();
        Within { scope, ..self }.qualify(&mut value);
        Some(FieldType::Map(key.to_owned(), value))
    }

    fn qualify(self, name: &mut String) {
        if scalar(name).is_none()
            && let Some((full, _)) = self.symbols.resolve(self.scope, name)
        {
            *name = format!(".{full}");
        }
    }

    /// Sorts them. The statements about a known extension become one, unless it is repeated.
    pub fn options(self, options: &mut Vec<Setting>) {
        let mut extensions = BTreeMap::<String, Vec<Setting>>::new();
        for mut option in std::mem::take(options) {
            let first = option.name.first().and_then(|it| parenthesized(it));
            let Some((full, field)) = first.and_then(|it| self.symbols.extension(self.scope, it))
            else {
                options.push(option);
                continue;
            };
            option.name[0] = format!("({full})");
            if field.is_some_and(|it| it.label == Some(Label::Repeated)) {
                options.push(option);
            } else {
                extensions
                    .entry(option.name.remove(0))
                    .or_default()
                    .push(option);
            }
        }
        options.extend(
            extensions
                .into_iter()
                .map(|(name, parts)| Setting::new(&name, merge(parts, true))),
        );
        options.cold_sort_by_cached_key(|it| it.name.join(".").replace(['(', ')'], ""));
        options
            .iter_mut()
            .for_each(|it| normalize_value(&mut it.value));
    }
}

pub(super) fn parenthesized(part: &str) -> Option<&str> {
    part.strip_prefix('(')?.strip_suffix(')')
}

/// The value that statements make up, whose names are relative to it. Several whole values are a list, unless `is_single`.
fn merge(parts: Vec<Setting>, is_single: bool) -> Value {
    let is_message =
        |it: &Setting| !it.name.is_empty() || is_single && matches!(it.value, Value::Message(_));
    if !parts.iter().any(is_message) {
        let mut values = parts.into_iter().map(|it| it.value);
        let mut merged = values.next().unwrap_or(Value::List(Vec::new()));
        values.for_each(|it| {
            if is_single {
                merged = it
            } else {
                merged.append(it)
            }
        });
        return merged;
    }
    let mut members = BTreeMap::<String, Vec<Setting>>::new();
    for mut part in parts {
        if !part.name.is_empty() {
            let first = part.name.remove(0);
            let name = parenthesized(&first).map(|it| format!("[{it}]"));
            members.entry(name.unwrap_or(first)).or_default().push(part);
        } else if let Value::Message(whole) = part.value {
            for (name, value) in whole {
                members.entry(name).or_default().push(Setting {
                    name: Vec::new(),
                    value,
                });
            }
        }
    }
    Value::Message(
        members
            .into_iter()
            .map(|(name, parts)| (name, merge(parts, false)))
            .collect(),
    )
}

pub(super) fn normalize_value(value: &mut Value) {
    match value {
        Value::Word(word) => {
            if let Some(number) = normal_number(word) {
                *word = number;
            }
        }
        Value::Bytes(_) => {}
        Value::List(items) => items.iter_mut().for_each(normalize_value),
        Value::Message(members) => {
            members.retain(|(_, it)| !matches!(it, Value::List(items) if items.is_empty()));
            members.cold_sort_by(|a, b| a.0.cmp(&b.0));
            for (_, member) in members {
                normalize_value(member);
                if let Value::List(items) = member
                    && items.len() == 1
                    && !matches!(items[0], Value::List(_))
                {
                    *member = items.remove(0);
                }
            }
        }
    }
}

fn normal_number(word: &str) -> Option<String> {
    if let Some(integer) = parse::integer(word) {
        return Some(integer.to_string());
    }
    let number = word.parse().ok().filter(|it: &f64| it.is_finite())?;
    Some(match number.abs() {
        0.0 => "0".into(),
        1e-9..1e15 => format!("{number}"),
        _ => format!("{number:e}"),
    })
}

/// One statement for each range or name.
fn single_ranges(statements: &[Vec<Reserved>]) -> Vec<Vec<Reserved>> {
    let single = statements.iter().flatten().map(|range| match range {
        Reserved::Numbers(first, last) => {
            vec![Reserved::Numbers(*first, last.filter(|it| it != first))]
        }
        name => vec![name.clone()],
    });
    let mut single: Vec<_> = single.collect();
    single.cold_sort();
    single
}
