//! Lines of comma-separated values (RFC 4180, one record a line), as `kafka-consumer-groups.sh --export`
//! writes them and `--from-file` reads them: `topic,partition,offset`, or with the group before it.
//! The reader also accepts what spreadsheets make of such a file.

use crate::client::Part;
use millstream::sorted::SortedMap;
use millstream::types::Offset;

/// A plan: by group, or of the only one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Plan {
    /// `topic,partition,offset`.
    OfOne(SortedMap<Part, Offset>),
    /// `group,topic,partition,offset`.
    OfSeveral(SortedMap<String, SortedMap<Part, Offset>>),
}

const DELIMITERS: [u8; 4] = *b",;\t|";

/// Reads the plan for `groups`. Also returns a warning for each row with content that is skipped.
///
/// # Errors
/// Names the first invalid line.
pub(super) fn parse(text: &str, groups: &[String]) -> Result<(Plan, Vec<String>), String> {
    let rows = rows(text)?;
    let header = rows.iter().find_map(Header::of);
    let mut one: SortedMap<Part, Offset> = SortedMap::new();
    let mut several: SortedMap<String, SortedMap<Part, Offset>> = SortedMap::new();
    let mut warnings = Vec::new();
    for row in &rows {
        let fields = match &header {
            Some(header) if row.fields == header.row.fields => continue,
            Some(header) => header.select(row),
            None => row.fields.iter().map(String::as_str).collect(),
        };
        let is_title = header
            .as_ref()
            .is_some_and(|header| row.line < header.row.line);
        let entry = match Entry::of(&fields, groups) {
            Ok(entry) => entry,
            Err(_) if is_title || row.text.starts_with('#') => {
                warnings.push(row.message("skipped as a title or comment"));
                continue;
            }
            Err(why) => return Err(row.message(why)),
        };
        let plan = match entry.group {
            Some(group) => {
                if !groups.contains(&group) {
                    warnings
                        .push(row.message(&format!("skipped, group '{group}' is not selected")));
                }
                several.entry(group).or_default()
            }
            None => &mut one,
        };
        if plan.insert(entry.part, entry.offset).is_some() {
            return Err(row.message("the partition stands there twice"));
        }
        if !one.is_empty() && !several.is_empty() {
            return Err(row.message("some lines name a group and others do not"));
        }
    }
    if one.is_empty() && several.is_empty() {
        warnings.push("no row has an offset".to_owned());
    }
    let plan = if several.is_empty() {
        Plan::OfOne(one)
    } else {
        Plan::OfSeveral(several)
    };
    Ok((plan, warnings))
}

/// A row that is not blank, without trailing empty fields.
struct Row<'a> {
    line: usize,
    text: &'a str,
    fields: Vec<String>,
}

impl Row<'_> {
    fn message(&self, what: &str) -> String {
        format!("line {}: {what}: {}", self.line, self.text)
    }
}

/// Splits at the delimiter that Excel's `sep=` line names, or else at the one that fits most rows.
fn rows(text: &str) -> Result<Vec<Row<'_>>, String> {
    let first = text.split(['\r', '\n']).next().unwrap_or_default();
    if let [b's', b'e', b'p', b'=', delimiter] = first
        .trim_matches(['"', ' '])
        .to_ascii_lowercase()
        .as_bytes()
    {
        return split(&text[first.len()..], *delimiter);
    }
    // Names may contain the other delimiters, so numbers are the best evidence.
    let fit = |rows: &[Row<'_>]| {
        let fields = || rows.iter().flat_map(|row| &row.fields);
        let numbers = fields().filter_map(|field| number(field)).count();
        (numbers, fields().count())
    };
    let mut best = Vec::new();
    // Spaces separate the columns of rpk's files, and only pad those of others.
    let space = (!text.contains([',', ';', '|'])).then_some(b' ');
    for delimiter in DELIMITERS.into_iter().chain(space) {
        let rows = split(text, delimiter)?;
        if rows.is_empty() {
            return Ok(rows);
        }
        if fit(&rows) > fit(&best) {
            best = rows;
        }
    }
    Ok(best)
}

fn split(text: &str, delimiter: u8) -> Result<Vec<Row<'_>>, String> {
    let reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(text.as_bytes());
    let mut rows = Vec::new();
    for record in reader.into_records() {
        let record = record.map_err(|error| error.to_string())?;
        let mut fields: Vec<String> = record.iter().map(str::to_owned).collect();
        if delimiter == b' ' {
            // Columns may be aligned, with spaces or with tabs.
            fields = Vec::from_iter(
                record
                    .iter()
                    .flat_map(str::split_whitespace)
                    .map(str::to_owned),
            );
        }
        while fields.pop_if(|field| field.trim().is_empty()).is_some() {}
        if let Some(position) = record.position()
            && !fields.is_empty()
        {
            // The position lies before the line ends that precede the record.
            let rest = text.get(position.byte() as usize..).unwrap_or_default();
            let content = rest.trim_start_matches(['\r', '\n']);
            let line_ends = rest[..rest.len() - content.len()].matches('\n').count();
            rows.push(Row {
                line: position.line() as usize + line_ends,
                text: content.split(['\r', '\n']).next().unwrap_or_default(),
                fields,
            });
        }
    }
    Ok(rows)
}

/// A row that names the columns.
struct Header<'a> {
    row: &'a Row<'a>,
    /// The columns of the group, if there is one, and of topic, partition and offset.
    columns: Vec<usize>,
}

impl<'a> Header<'a> {
    fn of(row: &'a Row<'a>) -> Option<Header<'a>> {
        let letters = |field: &String| {
            field
                .to_lowercase()
                .replace(|symbol: char| !symbol.is_alphabetic(), "")
        };
        let names: Vec<String> = row.fields.iter().map(letters).collect();
        let column = |wanted: &str| names.iter().position(|name| name == wanted);
        let group = names.iter().position(|name| name.contains("group"));
        let offset = column("newoffset").or_else(|| column("offset"))?;
        let columns = group
            .into_iter()
            .chain([column("topic")?, column("partition")?, offset]);
        let columns: Vec<usize> = columns.collect();
        // An unknown column before the topic may hold groups, whose rows must not be taken for those of one group.
        let is_clear = group.is_some()
            || names
                .iter()
                .enumerate()
                .take(columns[0])
                .all(|(index, name)| name.is_empty() || columns.contains(&index));
        is_clear.then_some(Header { row, columns })
    }

    /// Selects nothing from a row that is wider than the header, as one with an unquoted `1,500` is.
    fn select<'r>(&self, row: &'r Row<'_>) -> Vec<&'r str> {
        if row.fields.len() > self.row.fields.len() {
            return Vec::new();
        }
        let field = |column: &usize| row.fields.get(*column).map_or("", String::as_str);
        self.columns.iter().map(field).collect()
    }
}

/// The new offset of one partition.
struct Entry {
    group: Option<String>,
    part: Part,
    offset: Offset,
}

impl Entry {
    fn of(fields: &[&str], groups: &[String]) -> Result<Entry, &'static str> {
        let (group, topic, partition, offset) = match *fields {
            [topic, partition, offset] => (None, topic, partition, offset),
            [group, topic, partition, offset] => (Some(group), topic, partition, offset),
            _ => return Err("neither topic,partition,offset nor group,topic,partition,offset"),
        };
        // Spaces are legal in a group id, so an exact match comes first.
        let group = group.map(|name| {
            let exact = groups.iter().find(|id| *id == name);
            exact.map_or(name.trim(), String::as_str).to_owned()
        });
        let partition = number(partition).and_then(|index| i32::try_from(index).ok());
        Ok(Entry {
            group,
            part: (
                topic.trim().to_owned(),
                partition.ok_or("that is no partition")?,
            ),
            offset: Offset(number(offset).ok_or("that is no offset (write plain digits)")?),
        })
    }
}

/// A whole number from 0, also with one or two zero decimals. Three may be a group of thousands, and are refused.
fn number(field: &str) -> Option<i64> {
    let field = field.trim();
    let digits = match field.split_once(['.', ',']) {
        Some((whole, "0" | "00")) => whole,
        _ => field,
    };
    digits.parse().ok().filter(|number| *number >= 0)
}

/// Whether a spreadsheet may run a part of this name as a formula, with whichever separator it splits the line.
pub(super) fn has_formula(name: &str) -> bool {
    name.split([';', '\t', '\r', '\n']).any(|cell| {
        cell.trim_start_matches(|symbol: char| symbol.is_whitespace() || symbol == '"')
            .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
    })
}

/// One line, without its end.
pub(super) fn line(group: Option<&str>, (topic, index): &Part, offset: Offset) -> String {
    let (index, offset) = (index.to_string(), offset.to_string());
    let fields = group.into_iter().chain([topic.as_str(), &index, &offset]);
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(fields).expect("writes to memory");
    let line = writer.into_inner().expect("writes to memory");
    String::from_utf8_lossy(line.trim_ascii_end()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Plan, String> {
        super::parse(text, &[]).map(|(plan, _)| plan)
    }

    fn part(topic: &str, index: i32) -> Part {
        (topic.to_owned(), index)
    }

    #[test]
    fn a_file_is_of_one_group_or_of_several() {
        let one = parse("t,0,5\n\n\"with \"\"quotes\"\", and more\",1,6\r\n").unwrap();
        let expected = [
            (part("t", 0), Offset(5)),
            (part("with \"quotes\", and more", 1), Offset(6)),
        ];
        assert_eq!(one, Plan::OfOne(expected.into()));
        let several = parse("g,t,0,5\nh,t,0,7\n").unwrap();
        let of = |offset| SortedMap::from([(part("t", 0), Offset(offset))]);
        let expected = SortedMap::from([("g".to_owned(), of(5)), ("h".to_owned(), of(7))]);
        assert_eq!(several, Plan::OfSeveral(expected));
        assert_eq!(parse(""), Ok(Plan::OfOne(SortedMap::new())));
    }

    #[test]
    fn what_is_no_plan_is_refused_with_its_line() {
        for (text, why) in [
            ("t,0", "line 1: neither"),
            ("t,0,5\nt,x,5", "line 2: that is no partition"),
            ("t,-1,5", "line 1: that is no partition"),
            ("t,0,-5", "line 1: that is no offset"),
            ("t,0,5\ng,t,0,5", "line 2: some lines name a group"),
            ("t,0,5\nt,0,6", "line 2: the partition stands there twice"),
            ("\"t,0,5", "line 1: neither"),
            (
                "sep=;\r\n\r\nt;0;5\r\nt;1;1.000",
                "line 4: that is no offset",
            ),
            (
                "app,topic,partition,offset\ng,t,0,1",
                "line 1: that is no partition",
            ),
            ("t;0;1,5E+11", "line 1: that is no offset"),
            ("topic,partition,offset\nt,0,1,500", "line 2: neither"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(why), "{text:?}: {error}");
        }
    }

    #[test]
    fn a_line_is_read_again() {
        for topic in ["t", "a,b", "\"", "a\"b,", "ä"] {
            let part = part(topic, 3);
            let text = line(None, &part, Offset(9));
            let read = SortedMap::from([(part.clone(), Offset(9))]);
            assert_eq!(parse(&text), Ok(Plan::OfOne(read.clone())), "{text}");
            let text = line(Some("g,1"), &part, Offset(9));
            let several = SortedMap::from([("g,1".to_owned(), read)]);
            assert_eq!(parse(&text), Ok(Plan::OfSeveral(several)), "{text}");
        }
        assert_eq!(line(Some("g"), &part("t", 0), Offset(1)), "g,t,0,1");
    }

    #[test]
    fn files_saved_by_spreadsheets_are_read() {
        let expected = Plan::OfOne([(part("orders", 0), Offset(1500))].into());
        for text in [
            "orders;0;1500",
            "topic,partition,offset,remark\norders,0,1500,replay",
            "orders\t0\t1500\r",
            "orders,0,1500,",
            ",,\norders,0,1500\n,,\n",
            " orders , 0 , 1500 ",
            "sep=,\r\norders,0,1500",
            "\"sep=;\"\n\"orders\";\"0\";\"1500\";;",
            "orders;0,00;1500,00",
            "Plan,,\nTopic,Offset,Partition\norders,1500,0",
        ] {
            assert_eq!(parse(text).as_ref(), Ok(&expected), "{text:?}");
        }
    }

    #[test]
    fn group_ids_are_trimmed_and_skipped_rows_are_reported() {
        let groups = ["billing".to_owned(), " padded".to_owned()];
        let text = " billing ,t,0,5\n padded,t,0,6\n\nbiling,t,1,7";
        let (Plan::OfSeveral(plan), warnings) = super::parse(text, &groups).unwrap() else {
            panic!("the rows name groups")
        };
        assert!(groups.iter().all(|group| plan.contains_key(group)));
        assert_eq!(
            warnings,
            ["line 4: skipped, group 'biling' is not selected: biling,t,1,7"]
        );
    }
}
