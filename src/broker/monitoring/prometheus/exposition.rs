//! Prometheus' text exposition format.

use super::spelling::Spelling;
use crate::metrics::Row;
use crate::metrics::table::{Family, Kind};
use crate::monitoring::audience::{Audience, pseudonym};
use std::fmt::{self, Display, Write};

/// Bounds of a histogram's buckets, in nanoseconds.
#[rustfmt::skip] // three per decade
const BOUNDS_NS: [u64; 25] = [
    100, 200, 500,
    1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
    1_000_000, 2_000_000, 5_000_000, 10_000_000, 20_000_000, 50_000_000,
    100_000_000, 200_000_000, 500_000_000,
    1_000_000_000, 2_000_000_000, 5_000_000_000, 10_000_000_000,
];

/// A page that is being written.
#[derive(Default)]
pub(super) struct Text {
    page: String,
    spelling: Spelling,
    audience: Audience,
    /// Of the current family.
    name: String,
    /// Each with whether its values are shown.
    labels: Vec<(&'static str, bool)>,
}

impl Text {
    pub(super) fn new(spelling: Spelling, audience: Audience) -> Text {
        Text {
            spelling,
            audience,
            ..Text::default()
        }
    }

    /// Writes a family under each of its names with the samples that `read` puts, or nothing if that returns `None`.
    pub(super) fn family(&mut self, family: &Family, read: impl Fn(&mut Text) -> Option<()>) {
        self.family_named(family.name, family, &read);
        if let Some(alias) = self.spelling.alias(family.name) {
            self.family_named(&alias, family, &read);
        }
    }

    fn family_named(
        &mut self,
        name: &str,
        family: &Family,
        read: &dyn Fn(&mut Text) -> Option<()>,
    ) {
        let (help, spelling, audience) = (family.help, self.spelling, self.audience);
        name.clone_into(&mut self.name);
        self.labels = family
            .label_names()
            .map(|it| (spelling.label(name, it), audience.sees_label(it)))
            .collect();
        let kind = match family.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => {
                self.labels.push(("le", true));
                "histogram"
            }
        };
        let start = self.page.len();
        self.page += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        if read(self).is_none() {
            self.page.truncate(start);
        }
    }

    pub(super) fn put(&mut self, labels: &[&dyn Display], value: impl Value) {
        value.write(self, labels);
    }

    pub(super) fn into_page(self) -> String {
        self.page
    }

    /// Writes a sample with as many of the family's labels as there are values for.
    fn line(&mut self, suffix: &str, labels: &[&dyn Display], value: &dyn Display) {
        let mut write = || {
            write!(self.page, "{}{suffix}", self.name)?;
            for (index, ((name, is_shown), value)) in self.labels.iter().zip(labels).enumerate() {
                let separator = if index == 0 { '{' } else { ',' };
                write!(self.page, "{separator}{name}=\"")?;
                match is_shown {
                    true => write!(Escaping(&mut self.page), "{value}")?,
                    false => self.page.push_str(&pseudonym(value)),
                }
                self.page.push('"');
            }
            let end = if labels.is_empty() { "" } else { "}" };
            writeln!(self.page, "{end} {value}")
        };
        write().expect("writing to a string cannot fail");
    }
}

/// What a reader may yield as the value of a sample.
pub(super) trait Value {
    fn write(self, text: &mut Text, labels: &[&dyn Display]);
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Value for $number {
            fn write(self, text: &mut Text, labels: &[&dyn Display]) {
                text.line("", labels, &self);
            }
        }
    )*};
}
numbers!(u8, i32, i64, u64, usize, f64);

impl Value for bool {
    fn write(self, text: &mut Text, labels: &[&dyn Display]) {
        text.put(labels, u8::from(self));
    }
}

/// `None` omits the sample.
impl<V: Value> Value for Option<V> {
    fn write(self, text: &mut Text, labels: &[&dyn Display]) {
        if let Some(value) = self {
            text.put(labels, value);
        }
    }
}

/// A value in a family that also has its total, as a sample without labels.
pub(super) enum Totalled {
    Total(u64),
    Part(u64),
}

impl Value for Totalled {
    fn write(self, text: &mut Text, labels: &[&dyn Display]) {
        match self {
            Totalled::Total(value) => text.put(&[], value),
            Totalled::Part(value) => text.put(labels, value),
        }
    }
}

/// The buckets, sum and count of a histogram, in seconds.
impl Value for &Row {
    fn write(self, text: &mut Text, labels: &[&dyn Display]) {
        let seconds = |ns: u64| ns as f64 / 1e9;
        let mut bucket = |le: &dyn Display, count: u64| {
            text.line("_bucket", &[labels, &[le]].concat(), &count);
        };
        for bound in BOUNDS_NS.into_iter().filter(|bound| *bound >= self.unit_ns) {
            bucket(
                &seconds(bound),
                self.values.count_up_to(bound / self.unit_ns),
            );
        }
        let count = self.values.count();
        bucket(&"+Inf", count);
        let sum = self.values.sum() as f64 * seconds(self.unit_ns);
        text.line("_sum", labels, &sum);
        text.line("_count", labels, &count);
    }
}

/// Writes a label's value, with backslashes, quotes and line feeds escaped.
struct Escaping<'a>(&'a mut String);

impl Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for symbol in text.chars() {
            match symbol {
                '\\' => self.0.push_str("\\\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str("\\n"),
                symbol => self.0.push(symbol),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_cannot_break_out_of_their_quotes() {
        let mut text = Text {
            name: "a".into(),
            labels: vec![("b", true), ("c", true)],
            ..Text::default()
        };
        text.put(&[&"x\"} 1\n\\", &"é"], 5);
        assert_eq!(text.page, "a{b=\"x\\\"} 1\\n\\\\\",c=\"é\"} 5\n");
    }
}
