//! Prints `.proto` text in the layout of Confluent's registry, without comments.
//!
//! The default of a `bytes` field keeps its quotes here, so that the text can be parsed again.

use super::{
    Enum, Extend, Field, FieldType, File, Import, Message, NUMBER_MAX, Reserved, Scope, Service,
    Setting, Syntax, Value,
};
use std::fmt::Write;

pub(super) fn print(file: &File) -> String {
    let mut printer = Printer::default();
    printer.file(file);
    printer.text
}

#[derive(Default)]
struct Printer {
    text: String,
    level: usize,
}

impl Printer {
    fn file(&mut self, file: &File) {
        match file.syntax {
            Some(Syntax::Proto2) => self.put("syntax = \"proto2\";\n"),
            Some(Syntax::Proto3) => self.put("syntax = \"proto3\";\n"),
            None => {}
        }
        if !file.package.is_empty() {
            self.put(&format!("package {};\n", file.package));
        }
        self.section(0, &file.imports, |printer, (kind, name)| {
            let kind = match kind {
                Import::Plain => "",
                Import::Public => "public ",
                Import::Weak => "weak ",
            };
            printer.put(&format!("import {kind}{};\n", quoted(name.as_bytes())));
        });
        self.section(0, &file.options, Self::option);
        self.types(0, &file.scope);
        self.section(0, &file.scope.extends, Self::extend);
        self.section(0, &file.services, Self::service);
    }

    /// Indents blank lines too.
    fn put(&mut self, text: &str) {
        for line in text.split_inclusive('\n') {
            if self.text.ends_with('\n') {
                self.text.extend(std::iter::repeat_n("  ", self.level));
            }
            self.text.push_str(line);
        }
    }

    /// A line break and the items, `levels` deeper. The break ends the line that opens a block, or is a blank line.
    fn section<T>(
        &mut self,
        levels: usize,
        items: impl IntoIterator<Item = T>,
        mut print: impl FnMut(&mut Self, T),
    ) {
        for (index, item) in items.into_iter().enumerate() {
            if index == 0 {
                self.put("\n");
            }
            self.level += levels;
            print(self, item);
            self.level -= levels;
        }
    }

    fn types(&mut self, levels: usize, scope: &Scope) {
        let types = scope
            .messages
            .iter()
            .map(Ok)
            .chain(scope.enums.iter().map(Err));
        self.section(levels, types, |printer, it| match it {
            Ok(message) => {
                printer.put(&format!("message {}", message.name));
                printer.body(message);
            }
            Err(it) => printer.enumeration(it),
        });
    }

    fn body(&mut self, message: &Message) {
        let is_group = |it: &&Field| matches!(it.kind, FieldType::Group(_));
        self.put(" {");
        self.section(1, &message.reserved, |printer, it| {
            printer.ranges("reserved", it, NUMBER_MAX, &[])
        });
        self.section(1, &message.options, Self::option);
        self.section(
            1,
            message.fields.iter().filter(|it| !is_group(it)),
            Self::field,
        );
        self.section(1, &message.oneofs, |printer, oneof| {
            printer.put(&format!("oneof {} {{", oneof.name));
            printer.section(1, &oneof.options, Self::option);
            printer.section(
                1,
                oneof.fields.iter().filter(|it| !is_group(it)),
                Self::field,
            );
            printer.section(1, oneof.fields.iter().filter(is_group), Self::field);
            printer.put("}\n");
        });
        self.section(1, message.fields.iter().filter(is_group), Self::field);
        self.section(1, &message.extensions, |printer, (ranges, options)| {
            printer.ranges("extensions", ranges, NUMBER_MAX, options);
        });
        self.section(1, &message.scope.extends, Self::extend);
        self.types(1, &message.scope);
        self.put("}\n");
    }

    fn field(&mut self, field: &Field) {
        if let Some(label) = field.label {
            self.put(&format!("{} ", label.keyword()));
        }
        match &field.kind {
            FieldType::Named(name) => self.put(name),
            FieldType::Map(key, value) => self.put(&format!("map<{key}, {value}>")),
            FieldType::Group(_) => self.put("group"),
        }
        self.put(&format!(" {} = {}", field.name, field.number));
        self.inline_options(&field.options);
        match &field.kind {
            FieldType::Group(message) => self.body(message),
            _ => self.put(";\n"),
        }
    }

    fn enumeration(&mut self, it: &Enum) {
        self.put(&format!("enum {} {{", it.name));
        let is_empty = it.reserved.is_empty() && it.options.is_empty() && it.constants.is_empty();
        self.section(1, (!is_empty).then_some(it), |printer, it| {
            for ranges in &it.reserved {
                printer.ranges("reserved", ranges, i32::MAX, &[]);
            }
            it.options.iter().for_each(|option| printer.option(option));
            for constant in &it.constants {
                printer.put(&format!("{} = {}", constant.name, constant.number));
                printer.inline_options(&constant.options);
                printer.put(";\n");
            }
        });
        self.put("}\n");
    }

    fn ranges(&mut self, keyword: &str, ranges: &[Reserved], max: i32, options: &[Setting]) {
        let ranges = ranges.iter().map(|range| match range {
            Reserved::Name(name) => quoted(name.as_bytes()),
            Reserved::Numbers(first, None) => first.to_string(),
            Reserved::Numbers(first, Some(last)) if *last == max => format!("{first} to max"),
            Reserved::Numbers(first, Some(last)) => format!("{first} to {last}"),
        });
        self.put(&format!(
            "{keyword} {}",
            ranges.collect::<Vec<_>>().join(", ")
        ));
        self.inline_options(options);
        self.put(";\n");
    }

    fn extend(&mut self, extend: &Extend) {
        self.put(&format!("extend {} {{", extend.message));
        self.section(1, &extend.fields, Self::field);
        self.put("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.put(&format!("service {} {{", service.name));
        self.section(1, &service.options, Self::option);
        self.section(1, &service.methods, |printer, method| {
            let [request, response] = method.sides.each_ref().map(|(name, is_stream)| {
                format!("{}{name}", if *is_stream { "stream " } else { "" })
            });
            printer.put(&format!(
                "rpc {} ({request}) returns ({response})",
                method.name
            ));
            if !method.options.is_empty() {
                printer.put(" {");
                printer.section(1, &method.options, Self::option);
                printer.put("}");
            }
            printer.put(";\n");
        });
        self.put("}\n");
    }

    fn option(&mut self, option: &Setting) {
        self.put("option ");
        self.setting(option);
        self.put(";\n");
    }

    fn inline_options(&mut self, options: &[Setting]) {
        if !options.is_empty() {
            self.put(" ");
            self.bracketed(options, Self::setting);
        }
    }

    fn setting(&mut self, setting: &Setting) {
        self.put(&format!("{} = ", setting.name.join(".")));
        match &setting.value {
            Value::List(items) => self.bracketed(items, Self::value),
            value => self.value(value),
        }
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Word(word) => self.put(word),
            Value::Bytes(bytes) => self.put(&quoted(bytes)),
            Value::List(items) => self.lines(["[\n", "]"], items, Self::value),
            Value::Message(members) => {
                self.lines(["{\n", "}"], members, |printer, (name, value)| {
                    printer.put(&format!("{name}: "));
                    printer.value(value);
                })
            }
        }
    }

    /// A single item stays on its line.
    fn bracketed<T>(&mut self, items: &[T], print: fn(&mut Self, &T)) {
        let [single] = items else {
            return self.lines(["[\n", "]"], items, print);
        };
        self.put("[");
        print(self, single);
        self.put("]");
    }

    fn lines<T>(&mut self, [open, close]: [&str; 2], items: &[T], print: fn(&mut Self, &T)) {
        self.put(open);
        self.level += 1;
        for (index, item) in items.iter().enumerate() {
            print(self, item);
            self.put(if index + 1 < items.len() { ",\n" } else { "\n" });
        }
        self.level -= 1;
        self.put(close);
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", escaped(bytes))
}

pub(super) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for symbol in chunk.valid().chars() {
            match symbol {
                '\\' | '\'' | '"' => text.extend(['\\', symbol]),
                '\u{7}'..='\r' => text.extend(['\\', char::from(b"abtnvfr"[symbol as usize - 7])]),
                ..' ' => _ = write!(text, "\\{:03o}", u32::from(symbol)),
                _ => text.push(symbol),
            }
        }
        for byte in chunk.invalid() {
            _ = write!(text, "\\{byte:03o}");
        }
    }
    text
}
