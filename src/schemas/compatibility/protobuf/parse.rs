//! Parses `.proto` text of the syntaxes proto2 and proto3.

use super::{
    Constant, Enum, Extend, Field, FieldType, File, Import, Label, Message, Method, NUMBER_MAX,
    Oneof, Reserved, Scope, Service, Setting, Size, Syntax, Value, is_identifier,
};
use crate::compatibility::limits::{PROTO_DEPTH_MAX, Strictness};
use crate::limits::NAME_BYTES_MAX;
use millstream_formats::internal::ColdSort;
use std::collections::HashMap;

type Result<T = ()> = std::result::Result<T, String>;

pub(super) fn file(text: &str, size: &mut Size, strictness: Strictness) -> Result<File> {
    let mut parser = Parser {
        rest: text.trim_start_matches('\u{feff}'),
        syntax: None,
        depth: 0,
        scope_bytes: 0,
        size,
        strictness,
    };
    parser.skip_blanks();
    parser.file().map_err(|error| {
        let line = text[..text.len() - parser.rest.len()].split('\n').count();
        format!("line {line}: {error}")
    })
}

struct Parser<'a> {
    /// An end of the text that begins with a token.
    rest: &'a str,
    syntax: Option<Syntax>,
    depth: usize,
    /// The length of the enclosing messages' names.
    scope_bytes: usize,
    size: &'a mut Size,
    strictness: Strictness,
}

impl<'a> Parser<'a> {
    fn file(&mut self) -> Result<File> {
        let mut file = File::default();
        if self.accept("syntax")? {
            self.expect("=")?;
            self.syntax = Some(match self.text()?.as_str() {
                "proto2" => Syntax::Proto2,
                "proto3" => Syntax::Proto3,
                other => return Err(format!("the syntax {other:.20} is not supported")),
            });
            self.expect(";")?;
        } else if self.peek() == "edition" {
            return Err("editions are not supported".into());
        }
        file.syntax = self.syntax;
        while !self.rest.is_empty() {
            if file.package.is_empty() && self.accept("package")? {
                file.package = self.type_name()?;
                if file.package.starts_with('.')
                    || file.package.split('.').count() > PROTO_DEPTH_MAX
                {
                    return Err(format!("{:.80} is not a package", file.package));
                }
                self.expect(";")?;
            } else if self.accept("import")? {
                let kind = match () {
                    () if self.accept("public")? => Import::Public,
                    () if self.accept("weak")? => Import::Weak,
                    () => Import::Plain,
                };
                file.imports.push((kind, self.text()?));
                self.expect(";")?;
            } else if self.accept("service")? {
                file.services.push(self.service()?);
            } else if !(self.accept(";")?
                || self.option(&mut file.options)?
                || self.declaration(&mut file.scope)?)
            {
                return Err(self.unexpected("a declaration"));
            }
        }
        file.imports.cold_sort_by_key(|(kind, _)| *kind);
        Ok(file)
    }

    /// Whether a message, an enum or an `extend` was next.
    fn declaration(&mut self, scope: &mut Scope) -> Result<bool> {
        if self.accept("message")? {
            let name = self.name()?;
            scope.messages.push(self.message(name)?);
        } else if self.accept("enum")? {
            scope.enums.push(self.enumeration()?);
        } else if self.accept("extend")? {
            let (message, mut fields) = (self.type_name()?, Vec::new());
            self.block(|it| it.field(false).map(|field| fields.push(field)))?;
            scope.extends.push(Extend { message, fields });
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn block(&mut self, mut statement: impl FnMut(&mut Self) -> Result) -> Result {
        self.expect("{")?;
        self.nested(|parser| {
            while !parser.accept("}")? {
                if !parser.accept(";")? {
                    statement(parser)?;
                }
            }
            Ok(())
        })
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.depth += 1;
        self.check_depth(0)?;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    fn check_depth(&self, more: usize) -> Result {
        // The canonical text puts repeated values into a list, so each level of an option can become two.
        let limit = match self.strictness {
            Strictness::New => PROTO_DEPTH_MAX,
            Strictness::Stored => 2 * PROTO_DEPTH_MAX,
        };
        match self.depth + more <= limit {
            true => Ok(()),
            false => Err(format!("it is nested deeper than {limit} levels")),
        }
    }

    fn message(&mut self, name: String) -> Result<Message> {
        self.scope_bytes += name.len();
        if self.scope_bytes > NAME_BYTES_MAX {
            return Err(format!("the full name of {name:.40} is too long"));
        }
        let mut message = Message {
            name,
            ..Message::default()
        };
        self.block(|parser| parser.member(&mut message))?;
        self.scope_bytes -= message.name.len();
        message.is_map_entry = message
            .options
            .iter()
            .any(|it| it.name == ["map_entry"] && it.is_word("true"));
        Ok(message)
    }

    fn member(&mut self, message: &mut Message) -> Result {
        if self.accept("reserved")? {
            message.reserved.push(self.ranges(NUMBER_MAX)?);
            self.expect(";")?;
        } else if self.accept("extensions")? {
            message
                .extensions
                .push((self.ranges(NUMBER_MAX)?, self.inline_options()?));
            self.expect(";")?;
        } else if self.accept("oneof")? {
            let mut oneof = Oneof {
                name: self.name()?,
                ..Oneof::default()
            };
            self.block(|parser| {
                if !parser.option(&mut oneof.options)? {
                    oneof.fields.push(parser.field(true)?);
                }
                Ok(())
            })?;
            message.oneofs.push(oneof);
        } else if !(self.option(&mut message.options)? || self.declaration(&mut message.scope)?) {
            message.fields.push(self.field(false)?);
        }
        Ok(())
    }

    fn field(&mut self, is_in_oneof: bool) -> Result<Field> {
        let label = Label::ALL
            .into_iter()
            .find(|it| it.keyword() == self.peek());
        if label.is_some() {
            self.next()?;
        }
        let mut kind = FieldType::Named(self.type_name()?);
        let is = |kind: &FieldType, word| matches!(kind, FieldType::Named(name) if name == word);
        if is(&kind, "map") && self.accept("<")? {
            let key = self.type_name()?;
            self.expect(",")?;
            kind = FieldType::Map(key, self.type_name()?);
            self.expect(">")?;
        }
        let name = self.name()?;
        let is_proto3 = self.syntax == Some(Syntax::Proto3);
        let has_no_label = is_in_oneof || matches!(kind, FieldType::Map(..));
        let problem = match label {
            Some(_) if has_no_label => Some("can have no label"),
            Some(Label::Required) if is_proto3 => Some("cannot be required in proto3"),
            None if !has_no_label && !is_proto3 => {
                Some("needs a label, because the syntax is proto2")
            }
            _ => None,
        };
        if let Some(problem) = problem {
            self.strictness
                .require(false, || format!("the field {name} {problem}"))?;
        }
        self.expect("=")?;
        let number = self.integer()?;
        let mut options = self.inline_options()?;
        options.cold_sort_by_key(|it| {
            ["default", "json_name"]
                .iter()
                .position(|name| it.name == [*name])
        });
        if is(&kind, "group") && self.peek() == "{" {
            kind = FieldType::Group(self.message(name.clone())?.into());
        } else {
            self.expect(";")?;
        }
        Ok(Field {
            label,
            kind,
            name,
            number,
            options,
        })
    }

    fn enumeration(&mut self) -> Result<Enum> {
        let mut it = Enum {
            name: self.name()?,
            ..Enum::default()
        };
        self.block(|parser| {
            if parser.option(&mut it.options)? {
                return Ok(());
            } else if parser.accept("reserved")? {
                it.reserved.push(parser.ranges(i32::MAX)?);
            } else {
                let name = parser.name()?;
                parser.expect("=")?;
                let (number, options) = (parser.integer()?, parser.inline_options()?);
                it.constants.push(Constant {
                    name,
                    number,
                    options,
                });
            }
            parser.expect(";")
        })?;
        Ok(it)
    }

    fn ranges(&mut self, max: i32) -> Result<Vec<Reserved>> {
        let mut ranges = Vec::new();
        while ranges.is_empty() || self.accept(",")? {
            if self.rest.starts_with(['"', '\'']) {
                ranges.push(Reserved::Name(self.text()?));
                continue;
            }
            let first = self.integer()?;
            let last = match self.accept("to")? {
                true if self.accept("max")? => Some(max),
                true => Some(self.integer()?),
                false => None,
            };
            ranges.push(Reserved::Numbers(first, last));
        }
        Ok(ranges)
    }

    fn service(&mut self) -> Result<Service> {
        let mut service = Service {
            name: self.name()?,
            ..Service::default()
        };
        self.block(|parser| {
            if parser.option(&mut service.options)? {
                return Ok(());
            }
            parser.expect("rpc")?;
            let (name, request) = (parser.name()?, parser.side()?);
            parser.expect("returns")?;
            let (sides, mut options) = ([request, parser.side()?], Vec::new());
            if !parser.accept(";")? {
                parser.block(|parser| match parser.option(&mut options)? {
                    true => Ok(()),
                    false => Err(parser.unexpected("an option")),
                })?;
            }
            service.methods.push(Method {
                name,
                sides,
                options,
            });
            Ok(())
        })?;
        Ok(service)
    }

    fn side(&mut self) -> Result<(String, bool)> {
        self.expect("(")?;
        let is_stream = self.accept("stream")?;
        let name = self.type_name()?;
        self.expect(")").map(|()| (name, is_stream))
    }

    /// Whether an `option` statement was next.
    fn option(&mut self, options: &mut Vec<Setting>) -> Result<bool> {
        let is_next = self.accept("option")?;
        if is_next {
            options.push(self.setting()?);
            self.expect(";")?;
        }
        Ok(is_next)
    }

    fn inline_options(&mut self) -> Result<Vec<Setting>> {
        let mut options = Vec::new();
        if self.accept("[")? {
            while !self.accept("]")? {
                options.push(self.setting()?);
                self.accept(",")?;
            }
        }
        Ok(options)
    }

    fn setting(&mut self) -> Result<Setting> {
        let mut name = Vec::new();
        while name.is_empty() || !self.accept("=")? {
            if self.accept("(")? {
                name.push(format!("({})", self.type_name()?));
                self.expect(")")?;
            } else {
                let word = self.word("the name of an option, or '='")?;
                let parts = word.split('.').filter(|it| !it.is_empty());
                name.extend(parts.map(str::to_owned));
            }
            // Normalization turns the parts into levels.
            self.check_depth(name.len())?;
        }
        if let Some(part) = name
            .iter()
            .find(|it| !it.starts_with('(') && !is_identifier(it))
        {
            return Err(format!("{part} is not a name"));
        }
        self.depth += name.len();
        let value = self.value()?;
        self.depth -= name.len();
        Ok(Setting { name, value })
    }

    /// In Protobuf's text format.
    fn value(&mut self) -> Result<Value> {
        if self.rest.starts_with(['"', '\'']) {
            self.bytes().map(Value::Bytes)
        } else if self.accept("{")? {
            self.nested(|it| it.message_value("}"))
        } else if self.accept("<")? {
            self.nested(|it| it.message_value(">"))
        } else if self.accept("[")? {
            let mut items = Vec::new();
            while !self.accept("]")? {
                items.push(self.nested(Self::value)?);
                self.accept(",")?;
            }
            Ok(Value::List(items))
        } else {
            let sign = if self.accept("-")? { "-" } else { "" };
            self.accept("+")?;
            Ok(Value::Word(format!("{sign}{}", self.word("a value")?)))
        }
    }

    /// The values of a name that is repeated become one list.
    fn message_value(&mut self, end: &str) -> Result<Value> {
        let (mut members, mut indexes) = (Vec::<(String, Value)>::new(), HashMap::new());
        while !self.accept(end)? {
            let name = if self.accept("[")? {
                let mut name = self.type_name()?;
                if self.accept("/")? {
                    name = format!("{name}/{}", self.type_name()?);
                }
                self.expect("]").map(|()| format!("[{name}]"))?
            } else {
                self.word("the name of a field")?.to_owned()
            };
            self.accept(":")?;
            let value = self.value()?;
            let index = *indexes.entry(name.clone()).or_insert(members.len());
            match members.get_mut(index) {
                Some((_, earlier)) => earlier.append(value),
                None => members.push((name, value)),
            }
            if !self.accept(",")? {
                self.accept(";")?;
            }
        }
        Ok(Value::Message(members))
    }

    fn name(&mut self) -> Result<String> {
        self.size.elements.add(1)?;
        match is_identifier(self.peek()) {
            true => self.word("a name").map(str::to_owned),
            false => Err(self.unexpected("a name")),
        }
    }

    fn type_name(&mut self) -> Result<String> {
        let mut name = self.word("a type")?.to_owned();
        while name.len() <= NAME_BYTES_MAX && (name.ends_with('.') || self.rest.starts_with('.')) {
            name += self.word("a name")?;
        }
        let mut parts = name.strip_prefix('.').unwrap_or(&name).split('.');
        match name.len() <= NAME_BYTES_MAX && parts.all(is_identifier) {
            true => Ok(name),
            false => Err(format!("{name:.80} is not a name")),
        }
    }

    fn integer(&mut self) -> Result<i32> {
        let sign = if self.accept("-")? { "-" } else { "" };
        let word = format!("{sign}{}", self.word("a number")?);
        let number = integer(&word).and_then(|it| it.try_into().ok());
        number.ok_or_else(|| format!("{word:.40} is not a 32-bit integer"))
    }

    fn text(&mut self) -> Result<String> {
        String::from_utf8(self.bytes()?).map_err(|_| "a string is not UTF-8".into())
    }

    /// Adjacent strings are one.
    fn bytes(&mut self) -> Result<Vec<u8>> {
        let mut bytes = None;
        while self.rest.starts_with(['"', '\'']) {
            let token = self.peek();
            let content = token
                .get(1..token.len() - 1)
                .ok_or("a string does not end")?;
            unescape(content, bytes.get_or_insert_default())
                .ok_or("a string has an invalid escape")?;
            self.next()?;
        }
        bytes.ok_or_else(|| self.unexpected("a string"))
    }

    fn word(&mut self, what: &str) -> Result<&'a str> {
        match self.peek() {
            word if word.len() > NAME_BYTES_MAX || !word.starts_with(is_in_word) => {
                Err(self.unexpected(what))
            }
            _ => self.next(),
        }
    }

    fn expect(&mut self, token: &str) -> Result {
        match self.accept(token)? {
            true => Ok(()),
            false => Err(self.unexpected(&format!("'{token}'"))),
        }
    }

    fn accept(&mut self, token: &str) -> Result<bool> {
        let is_next = self.rest.starts_with(token) && self.peek() == token;
        if is_next {
            self.next()?;
        }
        Ok(is_next)
    }

    fn unexpected(&self, what: &str) -> String {
        match self.peek() {
            "" => format!("expected {what}, found the end"),
            token => format!("expected {what}, found '{token:.40}'"),
        }
    }

    fn next(&mut self) -> Result<&'a str> {
        self.size.tokens.add(1)?;
        let token = self.peek();
        self.rest = &self.rest[token.len()..];
        self.skip_blanks();
        Ok(token)
    }

    /// A word, a string with its quotes, or one character, which is also all that remains of a string without an end.
    fn peek(&self) -> &'a str {
        let Some(first) = self.rest.chars().next() else {
            return "";
        };
        let (mut previous, mut is_escaped) = (first, false);
        let mut following = self.rest.char_indices().skip(1);
        let length = if is_in_word(first) {
            let is_number = first.is_ascii_digit() || first == '.';
            let end = following.find(|(_, it)| {
                let is_exponent = is_number && matches!((previous, it), ('e' | 'E', '+' | '-'));
                previous = *it;
                !is_in_word(*it) && !is_exponent
            });
            end.map_or(self.rest.len(), |(at, _)| at)
        } else if matches!(first, '"' | '\'') {
            let end = following.find(|(_, it)| {
                let is_end = *it == first && !is_escaped;
                is_escaped = *it == '\\' && !is_escaped;
                is_end
            });
            end.map_or(1, |(at, _)| at + 1)
        } else {
            first.len_utf8()
        };
        &self.rest[..length]
    }

    fn skip_blanks(&mut self) {
        self.rest = after_blanks(self.rest);
    }
}

/// The text after its leading whitespace and comments.
pub(super) fn after_blanks(mut rest: &str) -> &str {
    loop {
        rest = rest.trim_start();
        let length = match rest.as_bytes() {
            [b'/', b'/', ..] => rest.find('\n').or(Some(rest.len())),
            [b'/', b'*', ..] => rest[2..].find("*/").map(|at| at + 4),
            _ => None,
        };
        let Some(length) = length else { return rest };
        rest = &rest[length..];
    }
}

impl Value {
    /// Makes it a list that ends with the other value, or with its items.
    pub(super) fn append(&mut self, other: Value) {
        let items = |value| match value {
            Value::List(items) => items,
            single => vec![single],
        };
        let mut all = items(std::mem::replace(self, Value::List(Vec::new())));
        all.append(&mut items(other));
        *self = Value::List(all);
    }
}

fn is_in_word(symbol: char) -> bool {
    symbol.is_ascii_alphanumeric() || matches!(symbol, '_' | '.')
}

/// Decimal, hexadecimal or octal.
pub(super) fn integer(word: &str) -> Option<i128> {
    let digits = word.strip_prefix('-').unwrap_or(word);
    let magnitude = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&digits[2..], 16),
        [b'0', ..] => u64::from_str_radix(digits, 8),
        _ => digits.parse(),
    };
    let sign = if word.starts_with('-') { -1 } else { 1 };
    Some(sign * i128::from(magnitude.ok()?))
}

pub(super) fn unescape(mut rest: &str, bytes: &mut Vec<u8>) -> Option<()> {
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(plain.as_bytes());
        let kind = escape.chars().next()?;
        let (skipped, radix, digits_max) = match kind {
            '0'..='7' => (0, 8, 3),
            'x' | 'X' => (1, 16, 2),
            'u' => (1, 16, 4),
            'U' => (1, 16, 8),
            _ => {
                let control = "abtnvfr"
                    .find(kind)
                    .map(|index| char::from(7 + index as u8));
                bytes.extend(control.unwrap_or(kind).encode_utf8(&mut [0; 4]).as_bytes());
                rest = &escape[kind.len_utf8()..];
                continue;
            }
        };
        let digits = escape[skipped..].chars().take(digits_max);
        let end = skipped + digits.take_while(|it| it.is_digit(radix)).count();
        let code = u32::from_str_radix(&escape[skipped..end], radix).ok()?;
        match kind {
            'u' | 'U' => bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes()),
            _ => bytes.push(code.try_into().ok()?),
        }
        rest = &escape[end..];
    }
    bytes.extend(rest.as_bytes());
    Some(())
}
