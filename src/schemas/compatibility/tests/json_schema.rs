//! JSON Schema's text, references and rules.

use super::{assert_invalid, assert_verdicts, conflicts, parse};
use crate::compatibility::SchemaType::Json;
use crate::compatibility::{Dependency, ParsedSchema};

pub const TREE: &str = r##"{
  "$schema": "https://json-schema.org/draft/2020-12/schema", "$id": "https://example.com/a/tree.json",
  "type": ["object", "null"], "required": ["size"], "unevaluatedProperties": false,
  "properties": {
    "size": {"type": "number", "minimum": 1.50, "exclusiveMaximum": 1e3, "multipleOf": 0.00000001},
    "kind": {"oneOf": [{"enum": ["a", {"b": 1}]}, {"not": {"const": 1}}, {"$ref": "#leaf"}]},
    "children": {"prefixItems": [{"$ref": "#"}, true], "items": {"$ref": "tree.json#/$defs/leaf"}}
  },
  "patternProperties": {"^x-\\w+": {"type": "string", "maxLength": 3}},
  "dependentRequired": {"kind": ["size"]},
  "$defs": {"leaf": {"$anchor": "leaf", "type": "string", "pattern": "^a"}}
}"##;

#[test]
fn text_is_compact_and_keeps_every_digit() {
    let schema = parse(
        Json,
        r#"{ "z": [1.50, 1e3, 0.00000001, -0.0, 123456789012345678901], "a": {"y": 1, "x": 2, "y": 3} }"#,
    );
    let numbers = "[1.50,1E+3,1E-8,0.0,123456789012345678901]";
    assert_eq!(
        schema.canonical(),
        format!(r#"{{"z":{numbers},"a":{{"y":3,"x":2}}}}"#)
    );
    assert_eq!(
        schema.normalized(),
        format!(r#"{{"a":{{"x":2,"y":3}},"z":{numbers}}}"#)
    );
}

#[test]
fn faults_that_other_registries_accept_are_refused_only_in_new_schemas() {
    for (text, part) in [
        (r#"{"type":"text"}"#, "text is not a type"),
        (
            r#"{"properties":{"a":{"required":true}}}"#,
            "required must be an array",
        ),
        (r#"{"properties":{"a":"string"}}"#, "not a schema"),
        (r#"{"minLength":"1"}"#, "minLength must be an integer"),
        (
            r##"{"$ref":"#/definitions/a"}"##,
            "neither the schema nor its references",
        ),
        (
            r#"{"$ref":"https://example.com/a.json"}"#,
            "no URL is fetched",
        ),
    ] {
        assert_invalid(Json, text, part);
        let stored = ParsedSchema::parse_stored(Json, text, &[]).unwrap();
        assert_eq!(conflicts(&stored, &stored), "");
    }
    assert_invalid(Json, "{\n\"a\":1,}", "line 2, column 7");
    parse(
        Json,
        r#"{"$ref":"http://json-schema.org/draft-07/schema#"}"#,
    );
    parse(Json, TREE);
}

#[test]
fn references_are_found_by_name_and_by_id() {
    for (id, reference, name) in [
        ("", "item.json", "item.json"),
        ("", "./item.json", "item.json"),
        ("https://example.com/a/b.json", "item.json", "item.json"),
        (
            "https://example.com/a/b.json",
            "../c/item.json",
            "https://example.com/c/item.json",
        ),
        ("", "urn:item", "other"),
    ] {
        let text = format!(r#"{{"$id":"{id}","items":{{"$ref":"{reference}#/$defs/a~1b"}}}}"#);
        let [narrow, wide] = ["integer", "number"].map(|kind| {
            let item = format!(r##"{{"$id":"urn:item","definitions":{{"a/b":{{"$ref":"#/c"}}}},"c":{{"type":"{kind}"}}}}"##);
            ParsedSchema::parse(Json, &text, &[Dependency { name, text: &item }]).unwrap()
        });
        assert_eq!(conflicts(&wide, &narrow), "");
        assert_eq!(conflicts(&narrow, &wide), "TYPE_NARROWED #/items");
    }
}

#[test]
fn bounds_may_only_be_loosened() {
    let table = r#"
        "type":"string" | "type":"integer" | TYPE_CHANGED #
        "type":"string" | |
        "maxLength":3,"pattern":"a" | "maxLength":4 |
        "maxLength":3 | "maxLength":2,"minLength":1 | MIN_LENGTH_ADDED #/minLength, MAX_LENGTH_DECREASED #/maxLength
        "pattern":"a" | "pattern":"b" | PATTERN_CHANGED #/pattern
        "exclusiveMinimum":-1 | "exclusiveMinimum":0 | EXCLUSIVE_MINIMUM_INCREASED #/exclusiveMinimum
        "multipleOf":0.3 | "multipleOf":0.10 |
        "multipleOf":1 | "multipleOf":0.25 |
        "multipleOf":2 | "multipleOf":4e1 | MULTIPLE_OF_EXPANDED #/multipleOf
        "multipleOf":2 | "multipleOf":3 | MULTIPLE_OF_CHANGED #/multipleOf
        "enum":[{"a":1,"b":2}] | "enum":[1,{"b":2,"a":1}] |
        "enum":[1,2] | "enum":[1] | ENUM_ARRAY_NARROWED #/enum
        "const":1 | "const":2 | ENUM_ARRAY_CHANGED #/const
        "not":{"type":"number"} | "not":{"type":"integer"} |
        "not":{"type":"integer"} | "not":{"type":"number"} | NOT_TYPE_EXTENDED #/not
    "#;
    assert_verdicts(Json, |it| format!("{{{it}}}"), table);
}

#[test]
fn properties_follow_the_content_model() {
    let table = r#"
        | ,"properties":{"a":{"type":"null"}} | OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a
        | ,"properties":{"a":true} |
        ,"properties":{"a":{"type":"null"}} | |
        ,"additionalProperties":false | ,"properties":{"a":{"type":"null"}} |
        ,"additionalProperties":false | ,"properties":{"a":{}},"required":["a"] | REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL #/properties/a
        ,"additionalProperties":false | ,"properties":{"a":{"default":1}},"required":["a"] |
        ,"properties":{"a":{}} | ,"properties":{"a":{}},"required":["a"] | REQUIRED_ATTRIBUTE_ADDED #/properties/a
        ,"properties":{"a":{}},"additionalProperties":false | ,"additionalProperties":false | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a
        | ,"additionalProperties":false | ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties
        ,"patternProperties":{"^a":{"type":"integer"}} | ,"properties":{"ab":{"type":"number"}} |
        ,"patternProperties":{"^a":{"type":"number"}} | ,"properties":{"ab":{"type":"integer"}} | PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL #/properties/ab
        ,"patternProperties":{"^(?!a)":{}} | ,"properties":{"b":{}} | TOO_COMPLEX
        ,"dependencies":{"a":["b"]} | ,"dependencies":{"a":["b","c"]} | DEPENDENCY_ARRAY_EXTENDED #/dependencies/a
    "#;
    assert_verdicts(Json, |it| format!(r#"{{"type":"object"{it}}}"#), table);
}

#[test]
fn modern_drafts_have_their_own_keywords() {
    let table = r##"
        "unevaluatedProperties":false | "properties":{"a":{"type":"null"}},"unevaluatedProperties":false |
        "prefixItems":[{}],"items":false | "prefixItems":[{},{"type":"null"}],"items":false |
        "prefixItems":[{}] | "prefixItems":[{},{"type":"null"}] | ITEM_ADDED_TO_OPEN_CONTENT_MODEL #/items/1
        "contains":{} | "contains":{},"minContains":2 | MIN_CONTAINS_INCREASED #/minContains
        "$ref":"#/a","a":{},"maximum":2 | "$ref":"#/a","a":{},"maximum":1 | COMBINED_TYPE_SUBSCHEMAS_CHANGED #/maximum
    "##;
    let draft = r#""$schema":"https://json-schema.org/draft/2020-12/schema""#;
    assert_verdicts(Json, |it| format!("{{{draft},{it}}}"), table);
}

#[test]
fn subschemas_are_matched_one_to_one_in_any_order() {
    let table = r#"
        "type":"string" | "type":["null","string"] |
        "type":["null","string"] | "type":["string"] | SUM_TYPE_NARROWED #
        "type":"string","enum":["a"] | "type":"string" |
        "type":"string","enum":["a","b"] | "type":"string","enum":["a"] | COMBINED_TYPE_SUBSCHEMAS_CHANGED #/enum
        "allOf":[{"minimum":1}] | "allOf":[{"minimum":1},{"maximum":2}] | PRODUCT_TYPE_EXTENDED #
        "anyOf":[{"const":1},{"const":2}] | "oneOf":[{"const":1},{"const":2}] | COMBINED_TYPE_CHANGED #
        "anyOf":[{"maximum":1},{"maximum":5}] | "anyOf":[{"maximum":9},{"maximum":2}] |
        "anyOf":[{"maximum":3},{"maximum":5}] | "anyOf":[{"maximum":9},{"maximum":2}] | COMBINED_TYPE_SUBSCHEMAS_CHANGED #/maximum
    "#;
    assert_verdicts(Json, |it| format!("{{{it}}}"), table);
}

#[test]
fn an_assumption_about_a_recursive_type_is_withdrawn_when_it_fails() {
    // Under x, b is compared while a still seems to hold, and the failure of a does not matter.
    let a = r##"{"$ref":"#/a"}"##;
    let lenient = format!(r#"{{"anyOf":[{a},true]}}"#);
    let [writer, reader] = [("number", a), ("integer", &lenient)].map(|(kind, x)| {
        let b = format!(r#"{{"properties":{{"a":{a}}}}}"#);
        let a = format!(r##"{{"properties":{{"b":{{"$ref":"#/b"}},"n":{{"type":"{kind}"}}}}}}"##);
        parse(
            Json,
            &format!(r##"{{"a":{a},"b":{b},"properties":{{"x":{x},"y":{{"$ref":"#/b"}}}}}}"##),
        )
    });
    assert_eq!(
        conflicts(&reader, &writer),
        "TYPE_NARROWED #/properties/y/properties/a/properties/n"
    );
}
