//! Finds the target of a `$ref` among a schema and its references. A URI is only a name here; nothing is fetched.

use crate::compatibility::document::Json;
use crate::compatibility::limits::Counter;
use crate::limits::NAME_BYTES_MAX;
use percent_encoding::percent_decode_str;
use std::collections::HashMap;
use std::rc::Rc;

pub const KEYWORDS: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Draft {
    V4,
    V6,
    V7,
    /// 2019-09 and 2020-12.
    Modern,
}

impl Draft {
    pub fn of(document: &Json) -> Option<Draft> {
        let uri = document.get("$schema")?.as_str()?;
        let (_, path) = uri.split_once("://json-schema.org/")?;
        match path.trim_end_matches('#') {
            "draft-04/schema" => Some(Draft::V4),
            "draft-06/schema" => Some(Draft::V6),
            "draft-07/schema" => Some(Draft::V7),
            "draft/2019-09/schema" | "draft/2020-12/schema" => Some(Draft::Modern),
            _ => None,
        }
    }

    pub fn id(self, schema: &Json) -> Option<&str> {
        schema
            .get(if self == Draft::V4 { "id" } else { "$id" })?
            .as_str()
    }
}

/// A part of a document.
#[derive(Clone, Copy)]
pub struct Located<'a> {
    pub json: &'a Json,
    pub draft: Draft,
}

#[derive(Default)]
pub struct References<'a> {
    /// Documents, and their parts that have an id or an anchor, by URI.
    targets: HashMap<String, Located<'a>>,
    /// By the address of each object that refers to another.
    scopes: HashMap<*const Json, Scope<'a>>,
}

#[derive(Clone)]
struct Scope<'a> {
    base: Rc<str>,
    document: Located<'a>,
}

impl<'a> References<'a> {
    /// Adds a document under the name of its reference, which may be relative to the id of the root.
    pub fn add(
        &mut self,
        name: &str,
        root_id: &str,
        document: Located<'a>,
        elements: &mut Counter,
    ) -> Result<(), String> {
        let base = join(root_id, without_fragment(name));
        for uri in [without_fragment(name), &base] {
            self.targets.entry(uri.to_owned()).or_insert(document);
        }
        let base = check_length(base)?.into();
        self.index(document.json, &Scope { base, document }, elements)
    }

    fn index(
        &mut self,
        json: &'a Json,
        outer: &Scope<'a>,
        elements: &mut Counter,
    ) -> Result<(), String> {
        if let Json::Array(items) = json {
            return items
                .iter()
                .try_for_each(|it| self.index(it, outer, elements));
        }
        let Json::Object(members) = json else {
            return Ok(());
        };
        let (mut scope, draft) = (outer.clone(), outer.document.draft);
        let mut anchors = Vec::new();
        if let Some(id) = draft.id(json) {
            let (uri, anchor) = id.split_once('#').unwrap_or((id, ""));
            scope.base = check_length(join(&outer.base, uri))?.into();
            anchors.push(anchor);
        }
        let named = ["$anchor", "$dynamicAnchor"].into_iter();
        anchors.extend(named.filter_map(|keyword| json.get(keyword)?.as_str()));
        for anchor in anchors.into_iter().filter(|it| !it.starts_with('/')) {
            elements.add(1)?;
            let uri = format!("{}#{anchor}", scope.base);
            let uri = uri.trim_end_matches('#').to_owned();
            self.targets.entry(uri).or_insert(Located { json, draft });
        }
        if KEYWORDS.iter().any(|keyword| json.get(keyword).is_some()) {
            self.scopes.insert(json, scope.clone());
        }
        (members.iter()).try_for_each(|it| self.index(&it.value, &scope, elements))
    }

    /// The target of a reference in the object `from`.
    pub fn resolve(&self, from: &Json, reference: &str) -> Option<Located<'a>> {
        let scope = self.scopes.get(&std::ptr::from_ref(from))?;
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let uri = join(&scope.base, name);
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.targets.get(&format!("{uri}#{fragment}")).copied();
        }
        // Many schemas give their parts ids, and still point from the top of their document.
        let fallback = match name {
            "" => Some(&scope.document),
            _ => self.targets.get(name),
        };
        let mut starts = self.targets.get(&uri).into_iter().chain(fallback);
        starts.find_map(|start| {
            let json = follow(start.json, &fragment)?;
            Some(Located { json, ..*start })
        })
    }
}

/// Follows a JSON Pointer. `$defs` also finds what is under `definitions`.
fn follow<'a>(start: &'a Json, pointer: &str) -> Option<&'a Json> {
    let steps = |start: &'a Json, pointer: &str| {
        pointer
            .split('/')
            .skip(1)
            .try_fold(start, |json, step| match json {
                Json::Array(items) => items.get(step.parse::<usize>().ok()?),
                _ => json.get(&step.replace("~1", "/").replace("~0", "~")),
            })
    };
    steps(start, pointer)
        .or_else(|| steps(start.get("definitions")?, pointer.strip_prefix("/$defs")?))
}

/// Resolves a URI without a fragment against a base, which may be relative too.
fn join(base: &str, uri: &str) -> String {
    let has_scheme = |uri: &str| uri.split('/').next().is_some_and(|it| it.contains(':'));
    if uri.is_empty() || has_scheme(uri) {
        return if uri.is_empty() { base } else { uri }.to_owned();
    }
    let (origin, path) = match base.split_once("://") {
        Some((scheme, _)) if uri.starts_with("//") => return format!("{scheme}:{uri}"),
        Some((scheme, rest)) => {
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            (format!("{scheme}://{host}/"), path)
        }
        None => (String::new(), base),
    };
    let mut segments: Vec<&str> = path.split('/').collect();
    segments.pop();
    if uri.starts_with('/') {
        segments.clear();
    }
    for segment in uri.trim_start_matches('/').split('/') {
        match segment {
            "." => {}
            ".." if segments.last().is_some_and(|it| *it != "..") => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    origin + &segments.join("/")
}

pub fn without_fragment(uri: &str) -> &str {
    uri.split_once('#').map_or(uri, |(it, _)| it)
}

fn check_length(uri: String) -> Result<String, String> {
    match uri.len() <= NAME_BYTES_MAX {
        true => Ok(uri),
        false => Err(format!("an id is longer than {NAME_BYTES_MAX} bytes")),
    }
}
