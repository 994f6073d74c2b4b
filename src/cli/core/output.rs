//! What commands print: aligned columns for people, JSON for programs. Everything goes through one
//! buffer, so that a pipe closed early ends the command quietly.

use super::failure::Failure;
use super::text::for_terminal;
use serde_json::Value;
use std::borrow::Cow;
use std::io::{BufWriter, Write, stdout};

/// Bytes gathered before a write.
const BUFFER_BYTES: usize = 64 * 1024;

/// Where a command's results go.
pub struct Out {
    writer: BufWriter<Box<dyn Write>>,
    /// Whether a program reads them.
    pub json: bool,
}

impl Out {
    /// Standard output.
    pub fn new(json: bool) -> Out {
        Out::to(Box::new(stdout()), json)
    }

    /// Somewhere else.
    pub fn to(writer: Box<dyn Write>, json: bool) -> Out {
        Out {
            writer: BufWriter::with_capacity(BUFFER_BYTES, writer),
            json,
        }
    }

    /// A line for people, whatever the names in it are made of.
    pub fn line(&mut self, line: impl AsRef<str>) -> Result<(), Failure> {
        writeln!(self.writer, "{}", for_terminal(line.as_ref()))?;
        Ok(())
    }

    /// A table for people.
    pub fn table(&mut self, table: &Table) -> Result<(), Failure> {
        self.writer.write_all(table.text().as_bytes())?;
        Ok(())
    }

    /// A document for programs, over several lines.
    pub fn document(&mut self, value: &Value) -> Result<(), Failure> {
        writeln!(self.writer, "{value:#}")?;
        Ok(())
    }

    /// One of many objects, on a line of its own.
    pub fn object(&mut self, value: &Value) -> Result<(), Failure> {
        writeln!(self.writer, "{value}")?;
        Ok(())
    }

    /// Bytes as they are.
    pub fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.writer.write_all(bytes)?;
        Ok(())
    }

    /// Shows what was written so far.
    pub fn flush(&mut self) -> Result<(), Failure> {
        self.writer.flush()?;
        Ok(())
    }

    /// Ends a command that acts on several resources: prints the document if JSON is wanted, and reports all failures
    /// but the last, which is returned.
    pub fn conclude(
        mut self,
        document: impl FnOnce() -> Value,
        mut failures: Vec<Failure>,
    ) -> Result<(), Failure> {
        if self.json {
            self.document(&document())?;
        }
        self.flush()?;
        let last = failures.pop();
        for failure in failures {
            // The last failure decides the exit status.
            let _ = failure.report();
        }
        last.map_or(Ok(()), Err)
    }

    /// Ends a command whose result is one line, or the document if JSON is wanted.
    pub fn finish(mut self, line: impl AsRef<str>, document: &Value) -> Result<(), Failure> {
        match self.json {
            true => self.document(document)?,
            false => self.line(line)?,
        }
        self.flush()
    }
}

/// Rows under titles. Numbers stand at the right of their column, words at the left.
pub struct Table {
    titles: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these titles; one that begins with `>` has numbers under it.
    pub fn new(titles: &[&'static str]) -> Table {
        Table {
            titles: titles.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Starts a table with one row per item, which is then defined column by column.
    pub fn of<T: Copy>(items: impl IntoIterator<Item = T>) -> TableBuilder<T> {
        TableBuilder {
            titles: Vec::new(),
            rows: items.into_iter().map(|item| (item, Vec::new())).collect(),
        }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let shown = |cell: String| match for_terminal(&cell) {
            Cow::Owned(shown) => shown,
            Cow::Borrowed(_) => cell,
        };
        let row: Vec<String> = cells.into_iter().map(shown).collect();
        assert_eq!(row.len(), self.titles.len(), "a cell per column");
        self.rows.push(row);
    }

    /// Titles and rows, two spaces between columns, none at the ends of lines.
    pub fn text(&self) -> String {
        let titles = self.titles.iter().map(|it| it.trim_start_matches('>'));
        let titles: Vec<String> = titles.map(str::to_owned).collect();
        let lines: Vec<&Vec<String>> = [&titles].into_iter().chain(&self.rows).collect();
        let widths: Vec<usize> = (0..self.titles.len())
            .map(|at| {
                let widths = lines.iter().map(|row| width(&row[at]));
                let widths = widths.filter(|width| *width <= COLUMN_WIDTH_MAX);
                widths.max().unwrap_or(0)
            })
            .collect();
        let mut text = String::new();
        for row in lines {
            let mut line = String::new();
            for (at, cell) in row.iter().enumerate() {
                if at > 0 {
                    line.push_str("  ");
                }
                let space = " ".repeat(widths[at].saturating_sub(width(cell)));
                match self.titles[at].starts_with('>') {
                    false => line.extend([cell.as_str(), &space]),
                    true => line.extend([space.as_str(), cell]),
                }
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// The columns of a [`Table`], each defined by its title and the cell of an item.
pub struct TableBuilder<T> {
    titles: Vec<&'static str>,
    rows: Vec<(T, Vec<String>)>,
}

impl<T: Copy> TableBuilder<T> {
    /// Adds a column. A title that begins with `>` aligns it to the right.
    pub fn column<C: ToString>(mut self, title: &'static str, cell: impl Fn(T) -> C) -> Self {
        self.titles.push(title);
        for (item, cells) in &mut self.rows {
            cells.push(cell(*item).to_string());
        }
        self
    }

    /// Adds a column that shows a dash for `None`.
    pub fn optional<C: ToString>(self, title: &'static str, cell: impl Fn(T) -> Option<C>) -> Self {
        self.column(title, |item| or_none(cell(item)))
    }

    pub fn build(self) -> Table {
        let mut table = Table::new(&self.titles);
        for (_, cells) in self.rows {
            table.row(cells);
        }
        table
    }
}

/// Characters up to which a cell widens its column. A longer one moves what follows it in its own line
/// alone.
const COLUMN_WIDTH_MAX: usize = 100;

fn width(cell: &str) -> usize {
    cell.chars().count()
}

/// Numbers separated by commas; a dash if there are none.
pub fn list<T: ToString>(items: &[T]) -> String {
    if items.is_empty() {
        return "-".to_owned();
    }
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    items.join(",")
}

/// The noun for so many things.
pub fn plural(count: u64, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{noun}{ending}")
}

/// A count with its noun, such as `2 partitions`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {}", plural(count as u64, noun))
}

/// The number, or a dash where Kafka writes a negative one for "none".
pub fn known(number: i64) -> String {
    match number {
        0.. => number.to_string(),
        _ => "-".to_owned(),
    }
}

/// The number, or null where Kafka writes a negative one for "none".
pub fn known_json(number: i64) -> Value {
    match number {
        0.. => number.into(),
        _ => Value::Null,
    }
}

/// What it is, or a dash.
pub fn or_none<T: ToString>(it: Option<T>) -> String {
    it.map_or("-".to_owned(), |it| it.to_string())
}

/// The text, or a dash if it is empty.
pub fn or_dash(text: &str) -> String {
    or_none((!text.is_empty()).then_some(text))
}

/// Bytes in the unit that suits them.
pub fn size(bytes: u64) -> String {
    fractional_size(bytes as f64)
}

/// Milliseconds as seconds: with tenths below ten, whole beyond.
pub fn seconds(ms: i64) -> String {
    match ms {
        0 => "0".to_owned(),
        ..10_000 => format!("{:.1}", ms as f64 / 1e3),
        _ => (ms / 1000).to_string(),
    }
}

/// Bytes in the unit that suits them, powers of ten.
pub fn fractional_size(bytes: f64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let mut bytes = bytes;
    let mut unit = 0;
    while bytes >= 999.5 && unit + 1 < UNITS.len() {
        bytes /= 1000.0;
        unit += 1;
    }
    match (unit, bytes) {
        (0, _) | (_, 100.0..) => format!("{bytes:.0} {}", UNITS[unit]),
        (_, 10.0..) => format!("{bytes:.1} {}", UNITS[unit]),
        _ => format!("{bytes:.2} {}", UNITS[unit]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_thing_is_no_plural() {
        let words = [0, 1, 2].map(|count| plural(count, "record"));
        assert_eq!(words, ["records", "record", "records"]);
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["TOPIC", ">PARTITIONS", "NOTE"]);
        table.row(["orders".into(), "12".into(), String::new()]);
        table.row(["é".into(), "3".into(), "new".into()]);
        assert_eq!(
            table.text(),
            "TOPIC   PARTITIONS  NOTE\norders          12\né                3  new\n"
        );
    }

    #[test]
    fn a_cell_of_thousands_of_characters_widens_its_own_line_alone() {
        let mut table = Table::new(&["GROUP", "STATE"]);
        let long = "g".repeat(5_000);
        table.row(["g".into(), "Stable".into()]);
        table.row([long.clone(), "Empty".into()]);
        let expected = format!("GROUP  STATE\ng      Stable\n{long}  Empty\n");
        assert_eq!(table.text(), expected);
    }

    #[test]
    fn a_row_is_one_line_whatever_its_names_are_made_of() {
        let mut table = Table::new(&["GROUP", "STATE"]);
        table.row(["a\n\x1b[2J".into(), "Empty".into()]);
        let expected = "GROUP         STATE\na\\n\\u{1b}[2J  Empty\n";
        assert_eq!(table.text(), expected);
    }

    #[test]
    fn what_is_not_known_is_a_dash_or_null() {
        assert_eq!(known(-1), "-");
        assert_eq!(known_json(-1), Value::Null);
        assert_eq!(list::<i32>(&[]), "-");
        assert_eq!(list(&[1, 2]), "1,2");
    }

    #[test]
    fn seconds_have_tenths_while_they_are_few() {
        assert_eq!(seconds(0), "0");
        assert_eq!(seconds(40), "0.0");
        assert_eq!(seconds(9_940), "9.9");
        assert_eq!(seconds(61_900), "61");
    }
}
