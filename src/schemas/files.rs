//! A schema file, and the files that it takes types from. Only the command line reads files.

use crate::compatibility::SchemaType;
use crate::json_schema;
use crate::limits::{NEIGHBOURS_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use crate::schema::{ROOT_NAME, Source, check_size, guess_type};
use crate::{avro, json, protobuf};
use millstream_model::text::Decoder;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The schema's type, and its sources. The file itself is the last.
pub fn load(path: &Path) -> Result<(SchemaType, Vec<Source>), String> {
    let (schema_type, root) = load_alone(path, None)?;
    Ok((schema_type, with_neighbours(path, schema_type, root)?))
}

/// Without a type, it is told from the file's name or text.
pub fn load_alone(
    path: &Path,
    schema_type: Option<SchemaType>,
) -> Result<(SchemaType, Source), String> {
    let bytes = read_bytes(path)?;
    let schema_type =
        schema_type.unwrap_or_else(|| match path.extension().and_then(|it| it.to_str()) {
            Some("avsc") => SchemaType::Avro,
            Some("proto") => SchemaType::Protobuf,
            _ => guess_type(&String::from_utf8_lossy(&bytes)),
        });
    let root = Source {
        name: ROOT_NAME.to_owned(),
        text: decode(&bytes, schema_type)?,
    };
    Ok((schema_type, root))
}

pub fn with_neighbours(
    path: &Path,
    schema_type: SchemaType,
    root: Source,
) -> Result<Vec<Source>, String> {
    let path = std::path::absolute(path).map_err(|error| error.to_string())?;
    let mut loader = Loader {
        folder: path.parent().unwrap_or(&path),
        schema_type,
        seen: Vec::new(),
        sources: Vec::new(),
    };
    match schema_type {
        SchemaType::Avro => loader.add_avro(root)?,
        SchemaType::Protobuf | SchemaType::Json => loader.add(root)?,
    }
    Ok(loader.sources)
}

/// The names by which a Protobuf or JSON schema refers to files, each with that file's name as a source.
pub fn imports(schema_type: SchemaType, source: &Source) -> Result<Vec<(String, String)>, String> {
    Ok(match schema_type {
        SchemaType::Protobuf => (protobuf::imports(&source.name, &source.text)?.into_iter())
            .map(|name| (name.clone(), name))
            .collect(),
        _ => json_schema::referenced_files(source),
    })
}

struct Loader<'a> {
    folder: &'a Path,
    schema_type: SchemaType,
    seen: Vec<String>,
    sources: Vec<Source>,
}

impl Loader<'_> {
    /// Adds a source after the files that it names, as far as they exist.
    fn add(&mut self, source: Source) -> Result<(), String> {
        let levels = match self.schema_type {
            SchemaType::Protobuf => usize::MAX,
            _ => 1,
        };
        for (_, name) in imports(self.schema_type, &source)? {
            let folders = self.folder.ancestors().take(levels);
            let path = folders.map(|it| it.join(&name)).find(|it| it.is_file());
            if let Some(path) = path.filter(|_| !self.seen.contains(&name)) {
                let referenced = self.open(name, &path)?;
                self.add(referenced)?;
            }
        }
        self.sources.push(source);
        Ok(())
    }

    /// Avro names no files, so a missing type is looked for in all `.avsc` files of the folder.
    fn add_avro(&mut self, root: Source) -> Result<(), String> {
        let mut outlines = vec![avro::Outline::of(&root.text)];
        self.sources.push(root);
        let mut neighbours = None;
        while let Some(spellings) = avro::first_undefined(&outlines) {
            let neighbours = match &neighbours {
                Some(known) => known,
                None => neighbours.insert(self.avro_definitions()?),
            };
            let found = spellings.iter().find_map(|it| neighbours.get_key_value(it));
            let Some((name, files)) = found else {
                break;
            };
            let file = choose_file(name, files)?;
            let source = self.open(file.to_owned(), &self.folder.join(file))?;
            outlines.insert(0, avro::Outline::of(&source.text));
            self.sources.insert(0, source);
        }
        Ok(())
    }

    /// By the full name of a type: the files that define it, and how. Files that are no schemas are skipped.
    fn avro_definitions(&self) -> Result<BTreeMap<String, BTreeMap<String, String>>, String> {
        let entries = self.folder.read_dir().map_err(|error| error.to_string())?;
        let files = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let files = files.filter(|it| it.ends_with(".avsc") && self.folder.join(it).is_file());
        let mut definitions: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (count, file) in files.enumerate() {
            if count == NEIGHBOURS_MAX {
                return Err(format!("its folder has more than {NEIGHBOURS_MAX} schemas"));
            }
            let text = read(&self.folder.join(&file), SchemaType::Avro).unwrap_or_default();
            for (name, definition) in avro::Outline::of(&text).definitions {
                let files = definitions.entry(name).or_default();
                files.insert(file.clone(), definition);
            }
        }
        Ok(definitions)
    }

    fn open(&mut self, name: String, path: &Path) -> Result<Source, String> {
        self.seen.push(name.clone());
        if self.seen.len() > REFERENCES_MAX {
            return Err(format!(
                "the schema imports more than {REFERENCES_MAX} files"
            ));
        }
        let text = read(path, self.schema_type).map_err(|error| format!("{name}: {error}"))?;
        Ok(Source { name, text })
    }
}

/// The file that is named after the type, or any if all agree.
fn choose_file<'a>(name: &str, files: &'a BTreeMap<String, String>) -> Result<&'a str, String> {
    let short = name.rsplit('.').next().unwrap_or(name);
    let named = |stem: &str| files.get_key_value(&format!("{stem}.avsc"));
    let agree = files.values().min() == files.values().max();
    let found = named(name).or_else(|| named(short));
    let found = found.or(files.first_key_value().filter(|_| agree));
    found.map(|(file, _)| file.as_str()).ok_or_else(|| {
        let files: Vec<&str> = files.keys().take(10).map(String::as_str).collect();
        format!(
            "the type {name} differs between {}; put the right one in {name}.avsc",
            files.join(", ")
        )
    })
}

fn read(path: &Path, schema_type: SchemaType) -> Result<String, String> {
    decode(&read_bytes(path)?, schema_type)
}

/// Converts UTF-16 to UTF-8, and CR line ends to LF.
fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    let mut saved = Vec::new();
    let limit = SCHEMA_BYTES_MAX as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut saved));
    check_size(read.map_err(|error| error.to_string())?)?;
    let mut bytes = Vec::new();
    let decoded = Decoder::new(true).take(&saved, true, &mut bytes);
    decoded.map_err(|error| error.to_string())?;
    // Only LF ends a `//` comment, which would otherwise swallow the rest of the file.
    if !bytes.trim_ascii_end().contains(&b'\n') {
        (bytes.iter_mut().filter(|it| **it == b'\r')).for_each(|it| *it = b'\n');
    }
    Ok(bytes)
}

/// Comments may have any encoding. So may the strings of a `.proto` file, which do not affect the wire format.
fn decode(bytes: &[u8], schema_type: SchemaType) -> Result<String, String> {
    let text = String::from_utf8_lossy(bytes);
    let is_harmed = schema_type != SchemaType::Protobuf
        && str::from_utf8(bytes).is_err()
        && json::without_comments(&text).contains(char::REPLACEMENT_CHARACTER);
    match is_harmed {
        true => Err("the file is not UTF-8".into()),
        false => Ok(text.into_owned()),
    }
}
